//! The filter syntax tree.

use super::pattern::Pattern;

/// A boolean expression. Chains of `and` and `or` are flattened, so only parentheses and quantifier bodies nest.
#[derive(Clone, Debug)]
pub(super) enum Expression {
    And(Vec<Expression>),
    Or(Vec<Expression>),
    Not(Box<Expression>),
    Match { selector: Selector, test: Test },
    Each { quantifier: Quantifier, over: Selector, names: Bindings, body: Box<Expression> },
}

/// The test applied to a selected value. Negated operators wrap it in `Not`.
#[derive(Clone, Debug)]
pub(super) enum Test {
    Equals(Literal),
    Contains(Literal),
    IsEmpty,
    IsNil,
    Matches(Pattern),
}

/// A literal. Its type depends on the value it is compared with.
#[derive(Clone, Debug)]
pub(super) struct Literal {
    pub(super) text: String,
    /// Byte offset in the expression.
    pub(super) offset: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quantifier {
    Any,
    All,
}

/// The number of names that `any` or `all` binds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bindings {
    One,
    Two,
}

/// A path to a value.
#[derive(Clone, Debug)]
pub(super) struct Selector {
    pub(super) base: Base,
    pub(super) path: Vec<String>,
    /// Byte range in the expression.
    pub(super) span: (usize, usize),
}

/// The root of a selector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Base {
    /// The object being filtered.
    Object,
    /// The first or second name bound by the quantifier at `depth` (zero is the outermost).
    Name { depth: usize, second: bool },
}
