//! The lowered expressions that the evaluator runs: variables are resolved to slots, sets are merged and strings are unescaped. Each has a
//! span for errors.

use std::collections::HashMap;
use std::rc::Rc;

use crate::error::Source;
use crate::files::NixPath;
use crate::value::Value;

/// A byte range in one source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Span {
    pub(crate) file: u32,
    pub(crate) start: u32,
    pub(crate) end: u32,
}

/// An interned name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Symbol(pub(crate) u32);

/// The index of an expression in the [`Program`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ExprId(pub(crate) u32);

/// An expression. It is cloned on every evaluation, so its large parts are reference-counted.
#[derive(Debug, Clone)]
pub(crate) enum Expr {
    Const(Value),
    Interpolation(Rc<[Part]>),
    /// A path with `${}` parts, relative to the given directory.
    PathJoin(Rc<NixPath>, Rc<[Part]>),
    /// An unsupported feature, which fails only if it is evaluated.
    Unsupported(Rc<str>),
    /// A disallowed path, which fails only if it is evaluated.
    BadPath(Rc<str>),
    /// The variable in `slot` of the environment `depth` levels up.
    Var {
        depth: u32,
        slot: u32,
    },
    /// A name that only an enclosing `with` can bind. `level` is the scope nesting level of this expression, and `withs` holds the levels
    /// of the enclosing `with`s, innermost first. The environment of `withs[i]` is `level - withs[i]` levels up.
    WithVar {
        name: Symbol,
        level: u32,
        withs: Rc<[u32]>,
    },
    List(Rc<[ExprId]>),
    Attrs(Rc<Bindings>),
    Let(Rc<Bindings>, ExprId),
    With(ExprId, ExprId),
    Lambda(Rc<Lambda>),
    Apply(ExprId, ExprId),
    If(ExprId, ExprId, ExprId),
    Assert(ExprId, ExprId),
    Not(ExprId),
    Negate(ExprId),
    Binary(BinaryOp, ExprId, ExprId),
    Select(ExprId, Rc<[Key]>, Option<ExprId>),
    HasAttr(ExprId, Rc<[Key]>),
}

/// A part of an interpolated string.
#[derive(Debug, Clone)]
pub(crate) enum Part {
    Text(Rc<str>),
    Expr(ExprId),
}

/// A component of an attribute path.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Key {
    Static(Symbol),
    Dynamic(ExprId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BinaryOp {
    Add,
    Sub,
    Mul,
    Div,
    Concat,
    Update,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    And,
    Or,
    Implies,
}

/// The bindings of a set or `let`. If they are recursive, `fields` are the slots of a new environment, in order.
#[derive(Debug)]
pub(crate) struct Bindings {
    pub(crate) recursive: bool,
    /// Sorted by symbol.
    pub(crate) fields: Vec<(Symbol, BindValue)>,
    /// Key and value of `${key} = value`.
    pub(crate) dynamic: Vec<(ExprId, ExprId)>,
    /// The sources of `inherit (source) ...`.
    pub(crate) inherit_from: Vec<ExprId>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum BindValue {
    /// `name = value`: evaluated in the bindings' own scope if they are recursive, otherwise in the enclosing scope.
    Plain(ExprId),
    /// `inherit name`: evaluated in the enclosing scope.
    Inherit(ExprId),
    /// `inherit (source) name`: the index of the source, and a placeholder expression with the name's span.
    InheritFrom(usize, ExprId),
}

#[derive(Debug)]
pub(crate) struct Lambda {
    /// The name that the function is bound to, for traces.
    pub(crate) name: Option<Symbol>,
    pub(crate) param: Param,
    pub(crate) body: ExprId,
    pub(crate) span: Span,
}

#[derive(Debug)]
pub(crate) enum Param {
    /// A single named parameter, which takes one slot.
    Name(Symbol),
    Pattern(Pattern),
}

/// A set pattern, `{ a, b ? 1, ... } @ whole`. It takes one environment slot for each formal (named parameter), then one for `whole`.
#[derive(Debug)]
pub(crate) struct Pattern {
    /// The formals and their defaults, sorted by symbol.
    pub(crate) formals: Vec<(Symbol, Option<ExprId>)>,
    pub(crate) has_ellipsis: bool,
    pub(crate) binds_whole: bool,
}

/// All expressions, names and sources of one evaluation.
#[derive(Debug, Default)]
pub(crate) struct Program {
    exprs: Vec<Expr>,
    spans: Vec<Span>,
    pub(crate) sources: Vec<Source>,
    names: Vec<Rc<str>>,
    symbols: HashMap<Rc<str>, Symbol>,
}

impl Program {
    /// Adds an expression. IDs are 32-bit; the source and memory limits stop a program long before they overflow.
    pub(crate) fn add(&mut self, expr: Expr, span: Span) -> ExprId {
        let id = ExprId(u32::try_from(self.exprs.len()).unwrap_or(u32::MAX));
        self.exprs.push(expr);
        self.spans.push(span);
        id
    }

    pub(crate) fn expr(&self, id: ExprId) -> Expr {
        self.exprs.get(id.0 as usize).expect("invariant: an ExprId comes from `add`").clone()
    }

    pub(crate) fn peek(&self, id: ExprId) -> &Expr {
        self.exprs.get(id.0 as usize).expect("invariant: an ExprId comes from `add`")
    }

    pub(crate) fn span(&self, id: ExprId) -> Span {
        self.spans.get(id.0 as usize).copied().unwrap_or_default()
    }

    /// The source text of an expression.
    pub(crate) fn text(&self, id: ExprId) -> &str {
        let span = self.span(id);
        let source = self.sources.get(span.file as usize);
        source.and_then(|source| source.text.get(span.start as usize..span.end as usize)).unwrap_or("")
    }

    pub(crate) fn intern(&mut self, name: &str) -> Symbol {
        if let Some(&symbol) = self.symbols.get(name) {
            return symbol;
        }
        let symbol = Symbol(u32::try_from(self.names.len()).unwrap_or(u32::MAX));
        let shared: Rc<str> = name.into();
        self.names.push(Rc::clone(&shared));
        self.symbols.insert(shared, symbol);
        symbol
    }

    /// The symbol for `name`, if it has been interned.
    pub(crate) fn lookup(&self, name: &str) -> Option<Symbol> {
        self.symbols.get(name).copied()
    }

    pub(crate) fn name(&self, symbol: Symbol) -> Rc<str> {
        Rc::clone(self.names.get(symbol.0 as usize).expect("invariant: a Symbol comes from `intern`"))
    }

    pub(crate) fn add_source(&mut self, name: String, text: Rc<str>) -> u32 {
        self.sources.push(Source { name, text });
        u32::try_from(self.sources.len() - 1).unwrap_or(u32::MAX)
    }
}
