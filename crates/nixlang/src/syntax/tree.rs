//! The syntax tree of one file. It is an arena, so long operator chains are never dropped recursively. Strings are unescaped and names are
//! interned, but variables are not resolved yet.

use super::ast::{BinaryOp, Span, Symbol};
use super::strings::Segment;

/// The index of a node in the [`Tree`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeId(u32);

#[derive(Debug)]
pub(super) enum Node {
    Int(i64),
    Float(f64),
    Str(Vec<Segment<NodeId>>),
    Name(Symbol),
    /// A path as written: relative, absolute or home-relative.
    Path(Vec<Segment<NodeId>>),
    SearchPath(String),
    CurrentPosition,
    List(Vec<NodeId>),
    Set(Bindings),
    Let(Bindings, NodeId),
    With(NodeId, NodeId),
    Assert(NodeId, NodeId),
    If(NodeId, NodeId, NodeId),
    Lambda(Parameter, NodeId),
    Apply(NodeId, NodeId),
    Not(NodeId),
    Negate(NodeId),
    Binary(BinaryOp, NodeId, NodeId),
    Select(NodeId, Vec<Attr>, Option<NodeId>),
    HasAttr(NodeId, Vec<Attr>),
}

#[derive(Debug)]
pub(super) struct Bindings {
    pub(super) recursive: bool,
    pub(super) entries: Vec<Entry>,
}

#[derive(Debug)]
pub(super) enum Entry {
    Inherit { from: Option<NodeId>, names: Vec<Attr> },
    Binding { path: Vec<Attr>, span: Span, value: NodeId },
}

/// A component of an attribute path.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attr {
    pub(super) span: Span,
    pub(super) name: AttrName,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum AttrName {
    /// A name that is known at parse time, including `"a"` and `${"a"}`.
    Static(Symbol),
    Dynamic(NodeId),
}

#[derive(Debug)]
pub(super) enum Parameter {
    Name(Symbol),
    Pattern(Pattern),
}

#[derive(Debug, Default)]
pub(super) struct Pattern {
    pub(super) formals: Vec<Formal>,
    pub(super) has_ellipsis: bool,
    pub(super) whole: Option<Formal>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Formal {
    pub(super) name: Symbol,
    pub(super) span: Span,
    pub(super) default: Option<NodeId>,
}

/// All nodes of one file, each with its span and height.
#[derive(Debug, Default)]
pub(super) struct Tree {
    nodes: Vec<Node>,
    spans: Vec<Span>,
    heights: Vec<u32>,
}

impl Tree {
    pub(super) fn add(&mut self, node: Node, span: Span, height: u32) -> NodeId {
        // The conversion cannot overflow: every node has at least one token, and the token count fits in 32 bits.
        let id = NodeId(u32::try_from(self.nodes.len()).unwrap_or(u32::MAX));
        self.nodes.push(node);
        self.spans.push(span);
        self.heights.push(height);
        id
    }

    pub(super) fn node(&self, id: NodeId) -> &Node {
        self.nodes.get(id.0 as usize).expect("invariant: a NodeId comes from `add`")
    }

    pub(super) fn span(&self, id: NodeId) -> Span {
        self.spans.get(id.0 as usize).copied().unwrap_or_default()
    }

    /// The number of nodes on the longest path down from this node, inclusive.
    pub(super) fn height(&self, id: NodeId) -> u32 {
        self.heights.get(id.0 as usize).copied().unwrap_or(0)
    }
}
