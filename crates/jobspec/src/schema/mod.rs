//! The job language schema: each block's attributes and child blocks, and their API JSON names (`wire`).
//!
//! The tables in this directory define the language's names; [`crate::convert`] interprets them. A JSON name that starts with `~` is a
//! temporary key that is not part of the API. It usually holds a value for a `finish` hook.

mod acl;
mod connect;
#[cfg(test)]
mod coverage;
pub(crate) mod csi;
mod group;
mod job;
mod network;
mod policy;
mod service;
mod task;
pub(crate) mod tenancy;
mod volume;

pub(crate) use acl::ACL_POLICY_FILE;
pub(crate) use job::{APP_KEY, GENERATE_KEY, JOB_FILE, STAGES_KEY, UPGRADE_KEY};
pub(crate) use volume::HOST_VOLUME_FILE;

use crate::convert::{FinishContext, Output};

/// The type of an attribute's value.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// A string. Numbers and booleans are converted, as in HCL.
    Text,
    /// An integer within these bounds.
    Int(i64, i64),
    Bool,
    /// A duration like `"30s"`, converted to nanoseconds in API JSON.
    Duration,
    /// A list of strings.
    TextList,
    /// A list of integers within these bounds.
    IntList(i64, i64),
    /// A map of strings.
    TextMap,
    /// A map of string lists.
    TextListMap,
    /// A map with arbitrary content, such as driver configuration.
    Untyped,
    /// An enum value. The function validates it and returns the error message.
    Enum(fn(&str) -> Result<(), String>),
    /// A recognised but rejected attribute, with the reason and the alternative.
    Unsupported(&'static str),
}

/// The schema of an attribute: `name = value`.
pub(crate) struct Attr {
    pub(crate) name: &'static str,
    pub(crate) wire: &'static str,
    pub(crate) kind: Kind,
}

pub(crate) const fn attr(name: &'static str, wire: &'static str, kind: Kind) -> Attr {
    Attr { name, wire, kind }
}

/// How often a block may appear in its parent, and its JSON representation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cardinality {
    /// At most once: an object.
    One,
    /// Any number: a list.
    Many,
    /// Any number, with distinct labels: an object keyed by label.
    ByLabel,
}

/// The label that a block takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Label {
    None,
    /// One label, stored under this JSON key.
    Key(&'static str),
    /// Like `Key`, but labels must be distinct.
    Unique(&'static str),
}

/// The schema of a child block: `name "label" { ... }`.
pub(crate) struct Child {
    pub(crate) name: &'static str,
    pub(crate) wire: &'static str,
    pub(crate) cardinality: Cardinality,
    pub(crate) label: Label,
    pub(crate) schema: &'static Schema,
}

pub(crate) const fn one(name: &'static str, wire: &'static str, schema: &'static Schema) -> Child {
    Child { name, wire, cardinality: Cardinality::One, label: Label::None, schema }
}
pub(crate) const fn many(name: &'static str, wire: &'static str, schema: &'static Schema) -> Child {
    Child { name, wire, cardinality: Cardinality::Many, label: Label::None, schema }
}
pub(crate) const fn named(name: &'static str, wire: &'static str, key: &'static str, schema: &'static Schema) -> Child {
    Child { name, wire, cardinality: Cardinality::Many, label: Label::Unique(key), schema }
}
pub(crate) const fn labelled(name: &'static str, wire: &'static str, key: &'static str, schema: &'static Schema) -> Child {
    Child { name, wire, cardinality: Cardinality::Many, label: Label::Key(key), schema }
}
pub(crate) const fn by_label(name: &'static str, wire: &'static str, key: &'static str, schema: &'static Schema) -> Child {
    Child { name, wire, cardinality: Cardinality::ByLabel, label: Label::Unique(key), schema }
}

/// The schema of a block body.
pub(crate) struct Schema {
    pub(crate) attrs: &'static [Attr],
    pub(crate) children: &'static [Child],
    /// Required attributes.
    pub(crate) required: &'static [&'static str],
    /// Post-processing hook for conversions that go beyond renaming.
    pub(crate) finish: fn(&mut Output, &mut FinishContext<'_>),
}

/// The empty schema, the base of the others.
pub(crate) const EMPTY: Schema = Schema { attrs: &[], children: &[], required: &[], finish: |_, _| {} };

impl Schema {
    pub(crate) fn attr(&self, name: &str) -> Option<&'static Attr> {
        self.attrs.iter().find(|a| a.name == name)
    }
    pub(crate) fn child(&self, name: &str) -> Option<&'static Child> {
        self.children.iter().find(|c| c.name == name)
    }
    /// All attribute and block names allowed in this body.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.attrs.iter().map(|a| a.name).chain(self.children.iter().map(|c| c.name))
    }
}

impl Kind {
    /// Whether this is a map, which may also be written as a block: `env { A = "b" }` or `env = { A = "b" }`.
    pub(crate) fn is_map(self) -> bool {
        matches!(self, Kind::TextMap | Kind::TextListMap | Kind::Untyped)
    }
}

/// Any `i64`.
pub(crate) const INT: Kind = Kind::Int(i64::MIN, i64::MAX);
/// A non-negative integer.
pub(crate) const COUNT: Kind = Kind::Int(0, i64::MAX);
/// A port.
pub(crate) const PORT: Kind = Kind::Int(0, 65_535);
/// Any `u32`.
pub(crate) const U32: Kind = Kind::Int(0, u32::MAX as i64);
/// An affinity or spread weight.
pub(crate) const WEIGHT: Kind = Kind::Int(-100, 100);

/// Checks that `text` is a value of the model's enum `T`.
pub(crate) fn check_enum<T: std::str::FromStr<Err = String>>(text: &str) -> Result<(), String> {
    text.parse::<T>().map(|_| ())
}
