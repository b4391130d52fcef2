//! Lowers the [`Tree`] to [`Expr`], resolving variables to slots. The tree's height limit bounds the recursion.

use std::collections::HashMap;
use std::rc::Rc;

use super::ast::{Expr, ExprId, Key, Lambda, Param, Part, Pattern, Program, Span, Symbol};
use super::bindings::SetBuilder;
use super::strings::Segment;
use super::tree::{self, Attr, AttrName, Node, NodeId, Parameter, Tree};
use super::{SourceUnit, nearest};
use crate::error::{ErrorKind, Failure, Fallible};
use crate::value::Value;

/// The state for lowering one file.
pub(super) struct Lowering<'a> {
    pub(super) program: &'a mut Program,
    pub(super) tree: &'a Tree,
    unit: &'a SourceUnit<'a>,
    globals: &'a dyn Fn(&str) -> Option<Value>,
    /// The `(level, slot)` bindings of each name, innermost last.
    bound: HashMap<Symbol, Vec<(u32, u32)>>,
    /// The number of enclosing environments.
    level: u32,
    /// The levels of the enclosing `with`s, innermost first.
    withs: Rc<[u32]>,
}

impl<'a> Lowering<'a> {
    pub(super) fn new(
        program: &'a mut Program,
        unit: &'a SourceUnit<'a>,
        tree: &'a Tree,
        globals: &'a dyn Fn(&str) -> Option<Value>,
    ) -> Self {
        Self { program, tree, unit, globals, bound: HashMap::new(), level: 0, withs: Rc::from([]) }
    }

    pub(super) fn syntax_error(&self, span: Span, message: impl Into<String>) -> Box<Failure> {
        Failure::new(ErrorKind::Syntax, span, message)
    }

    pub(super) fn expr(&mut self, id: NodeId) -> Fallible<ExprId> {
        self.named(id, None)
    }

    /// Lowers the node `id`, whose value is bound to `name`.
    pub(super) fn named(&mut self, id: NodeId, name: Option<Symbol>) -> Fallible<ExprId> {
        let span = self.tree.span(id);
        let lowered = match self.tree.node(id) {
            Node::Int(int) => Expr::Const(Value::Int(*int)),
            Node::Float(float) => Expr::Const(Value::Float(*float)),
            Node::Name(name) => self.variable(*name, span)?,
            Node::SearchPath(path) => search_path(path),
            Node::CurrentPosition => unsupported("__curPos"),
            Node::Str(segments) => self.string(segments)?,
            Node::Path(segments) => self.path(segments)?,
            Node::List(items) => Expr::List(self.exprs(items)?.into()),
            Node::Set(bindings) => {
                let builder = SetBuilder::new(self, bindings, span)?;
                Expr::Attrs(Rc::new(builder.lower(self)?))
            }
            Node::Let(bindings, body) => self.let_in(bindings, *body, span)?,
            Node::With(namespace, body) => self.with(*namespace, *body)?,
            Node::Lambda(parameter, body) => self.lambda(parameter, *body, name, span)?,
            other => self.compound(other)?,
        };
        Ok(self.program.add(lowered, span))
    }

    /// Lowers the nodes that only combine subexpressions.
    fn compound(&mut self, node: &Node) -> Fallible<Expr> {
        Ok(match node {
            Node::Apply(function, arg) => Expr::Apply(self.expr(*function)?, self.expr(*arg)?),
            Node::If(condition, then_expr, else_expr) => Expr::If(self.expr(*condition)?, self.expr(*then_expr)?, self.expr(*else_expr)?),
            Node::Assert(condition, body) => Expr::Assert(self.expr(*condition)?, self.expr(*body)?),
            Node::Not(operand) => Expr::Not(self.expr(*operand)?),
            Node::Negate(operand) => Expr::Negate(self.expr(*operand)?),
            Node::Binary(op, left, right) => Expr::Binary(*op, self.expr(*left)?, self.expr(*right)?),
            Node::Select(from, path, default) => {
                let from = self.expr(*from)?;
                let keys = self.keys(path)?;
                Expr::Select(from, keys, default.map(|default| self.expr(default)).transpose()?)
            }
            Node::HasAttr(from, path) => Expr::HasAttr(self.expr(*from)?, self.keys(path)?),
            _ => Expr::Unsupported("this expression is not supported".into()),
        })
    }

    pub(super) fn exprs(&mut self, nodes: &[NodeId]) -> Fallible<Vec<ExprId>> {
        nodes.iter().map(|&node| self.expr(node)).collect()
    }

    fn keys(&mut self, path: &[Attr]) -> Fallible<Rc<[Key]>> {
        let key = |attr: &Attr| match attr.name {
            AttrName::Static(name) => Ok(Key::Static(name)),
            AttrName::Dynamic(expr) => self.expr(expr).map(Key::Dynamic),
        };
        path.iter().map(key).collect()
    }

    fn string(&mut self, segments: &[Segment<NodeId>]) -> Fallible<Expr> {
        let mut parts = self.parts(segments)?;
        Ok(match (parts.pop(), parts.is_empty()) {
            (None, _) => Expr::Const(Value::Str("".into())),
            (Some(Part::Text(text)), true) => Expr::Const(Value::Str(text)),
            (Some(last), _) => {
                parts.push(last);
                Expr::Interpolation(parts.into())
            }
        })
    }

    /// Merges adjacent text segments and drops empty ones.
    fn parts(&mut self, segments: &[Segment<NodeId>]) -> Fallible<Vec<Part>> {
        let mut parts = Vec::new();
        let mut text = String::new();
        for segment in segments {
            match segment {
                Segment::Text(segment) => text.push_str(segment),
                Segment::Interpolation(inner) => {
                    if !text.is_empty() {
                        parts.push(Part::Text(std::mem::take(&mut text).into()));
                    }
                    parts.push(Part::Expr(self.expr(*inner)?));
                }
            }
        }
        if !text.is_empty() {
            parts.push(Part::Text(text.into()));
        }
        Ok(parts)
    }

    fn path(&mut self, segments: &[Segment<NodeId>]) -> Fallible<Expr> {
        let parts = self.parts(segments)?;
        let dir = &self.unit.dir;
        Ok(match parts.as_slice() {
            [Part::Text(text)] => match dir.join(text) {
                Ok(path) => Expr::Const(Value::Path(Rc::new(path))),
                Err(error) => Expr::BadPath(error.to_string().into()),
            },
            _ => Expr::PathJoin(Rc::new(dir.clone()), parts.into()),
        })
    }

    /// Resolves a name: lexical bindings first, then globals, then `with`.
    pub(super) fn variable(&mut self, symbol: Symbol, span: Span) -> Fallible<Expr> {
        if let Some(&(level, slot)) = self.bound.get(&symbol).and_then(|bindings| bindings.last()) {
            return Ok(Expr::Var { depth: self.level - level, slot });
        }
        let name = self.program.name(symbol);
        if let Some(value) = (self.globals)(&name) {
            return Ok(Expr::Const(value));
        }
        if !self.withs.is_empty() {
            return Ok(Expr::WithVar { name: symbol, level: self.level, withs: Rc::clone(&self.withs) });
        }
        if let Some(feature) = crate::builtins::unsupported_global(&name) {
            return Ok(unsupported(feature));
        }
        let names = self.names_in_scope();
        let suggestion = nearest(&name, names.iter().map(|name| &**name));
        let hint = suggestion.map(|suggestion| format!("; did you mean '{suggestion}'?")).unwrap_or_default();
        let escape = super::escape_hint(&name).unwrap_or_default();
        Err(self.syntax_error(span, format!("undefined variable '{name}'{hint}{escape}")))
    }

    fn names_in_scope(&self) -> Vec<Rc<str>> {
        let bound = self.bound.iter().filter(|(_, bindings)| !bindings.is_empty());
        let mut names: Vec<Rc<str>> = bound.map(|(&name, _)| self.program.name(name)).collect();
        names.sort();
        names
    }

    /// Runs `inner` with `names` bound to slots 0, 1, ... of a new environment.
    pub(super) fn scope<T>(&mut self, names: &[Symbol], inner: impl FnOnce(&mut Self) -> Fallible<T>) -> Fallible<T> {
        self.level += 1;
        for (slot, &name) in (0..).zip(names) {
            self.bound.entry(name).or_default().push((self.level, slot));
        }
        let result = inner(self);
        for name in names {
            self.bound.get_mut(name).and_then(Vec::pop);
        }
        self.level -= 1;
        result
    }

    fn let_in(&mut self, bindings: &tree::Bindings, body: NodeId, span: Span) -> Fallible<Expr> {
        let builder = SetBuilder::new(self, bindings, span)?;
        if let Some(span) = builder.dynamic_span() {
            return Err(self.syntax_error(span, "dynamic attributes are not allowed in 'let'"));
        }
        let (bindings, body) = builder.lower_with(self, |lowering| lowering.expr(body))?;
        Ok(Expr::Let(Rc::new(bindings), body))
    }

    fn with(&mut self, namespace: NodeId, body: NodeId) -> Fallible<Expr> {
        let namespace = self.expr(namespace)?;
        let outer = Rc::clone(&self.withs);
        let level = self.level + 1;
        self.withs = std::iter::once(level).chain(outer.iter().copied()).collect();
        let body = self.scope(&[], |lowering| lowering.expr(body));
        self.withs = outer;
        Ok(Expr::With(namespace, body?))
    }

    fn lambda(&mut self, parameter: &Parameter, body: NodeId, name: Option<Symbol>, span: Span) -> Fallible<Expr> {
        let (param, body) = match parameter {
            Parameter::Name(symbol) => (Param::Name(*symbol), self.scope(&[*symbol], |lowering| lowering.expr(body))?),
            Parameter::Pattern(pattern) => {
                let (pattern, body) = self.pattern(pattern, body)?;
                (Param::Pattern(pattern), body)
            }
        };
        Ok(Expr::Lambda(Rc::new(Lambda { name, param, body, span })))
    }

    fn pattern(&mut self, pattern: &tree::Pattern, body: NodeId) -> Fallible<(Pattern, ExprId)> {
        let mut sorted = pattern.formals.clone();
        sorted.sort_by_key(|formal| formal.name);
        let names: Vec<Symbol> = sorted.iter().chain(pattern.whole.as_ref()).map(|formal| formal.name).collect();
        self.scope(&names, |lowering| {
            let mut formals = Vec::with_capacity(sorted.len());
            for formal in &sorted {
                let default = formal.default.map(|default| lowering.named(default, Some(formal.name))).transpose()?;
                formals.push((formal.name, default));
            }
            let pattern = Pattern { formals, has_ellipsis: pattern.has_ellipsis, binds_whole: pattern.whole.is_some() };
            Ok((pattern, lowering.expr(body)?))
        })
    }
}

fn unsupported(feature: &str) -> Expr {
    Expr::Unsupported(crate::builtins::unsupported_message(feature).into())
}

fn search_path(path: &str) -> Expr {
    if path == "<nixpkgs/lib>" {
        let message = "there is no <nixpkgs/lib> here: write the file as a function '{ lib, ... }: ...', \
                       which is given the part of nixpkgs' lib that floe has";
        return Expr::Unsupported(message.into());
    }
    unsupported(&format!("the search path {path}"))
}
