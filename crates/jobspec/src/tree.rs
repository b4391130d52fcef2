//! The syntax-independent tree: bodies of attributes and blocks, with source locations.

use std::rc::Rc;

use crate::{diagnostic::Location, value::Value};

/// `name = value`.
#[derive(Clone, Debug)]
pub(crate) struct Attribute {
    pub(crate) name: Rc<str>,
    pub(crate) name_at: Location,
    pub(crate) value: Value,
    pub(crate) value_at: Location,
}

/// `kind "label" { ... }`.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    pub(crate) kind: Rc<str>,
    pub(crate) kind_at: Location,
    pub(crate) labels: Vec<Label>,
    pub(crate) body: Body,
}

/// A block's label.
#[derive(Clone, Debug)]
pub(crate) struct Label {
    pub(crate) text: Rc<str>,
    pub(crate) at: Location,
}

/// The content of a file or block. Blocks and attributes keep their source order.
#[derive(Clone, Debug)]
pub(crate) struct Body {
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) blocks: Vec<Block>,
    pub(crate) at: Location,
}

impl Body {
    pub(crate) fn new(at: Location) -> Self {
        Self { attributes: Vec::new(), blocks: Vec::new(), at }
    }
    pub(crate) fn attribute(&self, name: &str) -> Option<&Attribute> {
        self.attributes.iter().find(|a| &*a.name == name)
    }
}
