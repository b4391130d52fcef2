//! A recursive descent parser from rnix's tokens to a [`Tree`].
//!
//! rnix's own parser is not used because its work cannot be bounded. The cache in rowan's tree builder hashes nodes recursively whenever it
//! grows, so a source of 99,000 minus signs takes minutes, and the parser cannot be interrupted. Here every node records its height, and
//! the first node over the limit ends the parse.

use rnix::SyntaxKind as Kind;

use super::ast::{Program, Span};
use super::scan::Token;
use super::strings::{self, Segment};
use super::tree::{Attr, AttrName, Bindings, Node, NodeId, Tree};
use super::{SourceUnit, operators};
use crate::error::{ErrorKind, Failure, Fallible};
use crate::limits::MAX_EXPRESSION_DEPTH;

/// The parser state.
pub(super) struct Parser<'a> {
    pub(super) program: &'a mut Program,
    text: &'a str,
    file: u32,
    pub(super) tokens: &'a [Token],
    pub(super) pos: usize,
    depth: u32,
    pub(super) tree: Tree,
}

impl<'a> Parser<'a> {
    pub(super) fn new(program: &'a mut Program, unit: &SourceUnit<'a>, tokens: &'a [Token]) -> Self {
        Self { program, text: unit.text, file: unit.file, tokens, pos: 0, depth: 0, tree: Tree::default() }
    }

    /// Parses a whole file, which is a single expression.
    pub(super) fn file(mut self) -> Fallible<(Tree, NodeId)> {
        if self.tokens.is_empty() {
            return Err(self.syntax_error(self.next_span(), "the file holds no expression"));
        }
        let root = self.expr()?;
        match self.peek() {
            None => Ok((self.tree, root)),
            Some(_) => Err(self.unexpected("the end of the file")),
        }
    }

    // ---- tokens --------------------------------------------------------------

    pub(super) fn peek(&self) -> Option<Kind> {
        self.peek_at(0)
    }

    pub(super) fn peek_at(&self, ahead: usize) -> Option<Kind> {
        self.tokens.get(self.pos + ahead).map(|token| token.kind)
    }

    pub(super) fn next_if(&mut self, kind: Kind) -> bool {
        let is_next = self.peek() == Some(kind);
        self.pos += usize::from(is_next);
        is_next
    }

    pub(super) fn expect(&mut self, kind: Kind) -> Fallible<()> {
        if self.next_if(kind) { Ok(()) } else { Err(self.unexpected(operators::describe(kind))) }
    }

    /// The span of the next token, or an empty span after the last token at the end of input.
    pub(super) fn next_span(&self) -> Span {
        match self.tokens.get(self.pos) {
            Some(token) => self.span(token.start, token.end),
            None => {
                let end = self.tokens.last().map_or(0, |token| token.end);
                self.span(end, end)
            }
        }
    }

    pub(super) fn span(&self, start: u32, end: u32) -> Span {
        Span { file: self.file, start, end }
    }

    /// The span from `start` to the end of the last consumed token.
    pub(super) fn span_since(&self, start: Span) -> Span {
        let end = self.pos.checked_sub(1).and_then(|last| self.tokens.get(last)).map_or(start.end, |token| token.end);
        self.span(start.start, end.max(start.start))
    }

    pub(super) fn text_of(&self, span: Span) -> &'a str {
        self.text.get(span.start as usize..span.end as usize).unwrap_or("")
    }

    /// Consumes the next token and returns its text.
    pub(super) fn bump(&mut self) -> &'a str {
        let text = self.text_of(self.next_span());
        self.pos += 1;
        text
    }

    // ---- errors --------------------------------------------------------------

    pub(super) fn syntax_error(&self, span: Span, message: impl Into<String>) -> Box<Failure> {
        Failure::new(ErrorKind::Syntax, span, message)
    }

    pub(super) fn unexpected(&self, expected: &str) -> Box<Failure> {
        let span = self.next_span();
        let found: String = self.text_of(span).chars().take(MAX_QUOTED_CHARS).collect();
        let found = if found.is_empty() { "end of file".into() } else { format!("'{found}'") };
        self.syntax_error(span, format!("unexpected {found}, expected {expected}"))
    }

    fn too_deep(&self, span: Span) -> Box<Failure> {
        let message = format!("the expression is nested more than {MAX_EXPRESSION_DEPTH} deep");
        Failure::new(ErrorKind::Limit, span, message)
    }

    // ---- nodes ---------------------------------------------------------------

    /// Adds a node whose height is one more than that of its highest child.
    pub(super) fn add(&mut self, node: Node, span: Span, children: &[NodeId]) -> Fallible<NodeId> {
        let child_height = children.iter().map(|&child| self.tree.height(child)).max().unwrap_or(0);
        self.add_with_height(node, span, child_height + 1)
    }

    fn add_with_height(&mut self, node: Node, span: Span, height: u32) -> Fallible<NodeId> {
        if height > MAX_EXPRESSION_DEPTH {
            return Err(self.too_deep(span));
        }
        Ok(self.tree.add(node, span, height))
    }

    pub(super) fn height_of_attrs(&self, attrs: &[Attr]) -> u32 {
        let dynamic = attrs.iter().filter_map(|attr| match attr.name {
            AttrName::Dynamic(expr) => Some(self.tree.height(expr)),
            AttrName::Static(_) => None,
        });
        dynamic.max().unwrap_or(0)
    }

    /// Runs `inner` one level of recursion deeper.
    pub(super) fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> Fallible<T>) -> Fallible<T> {
        if self.depth >= MAX_EXPRESSION_DEPTH {
            return Err(self.too_deep(self.next_span()));
        }
        self.depth += 1;
        let result = inner(self);
        self.depth -= 1;
        result
    }

    // ---- expressions ---------------------------------------------------------

    pub(super) fn expr(&mut self) -> Fallible<NodeId> {
        self.nested(|parser| {
            let start = parser.next_span();
            match parser.peek() {
                Some(Kind::TOKEN_LET) => parser.let_in(start),
                Some(Kind::TOKEN_WITH) => {
                    let (namespace, body) = parser.clause()?;
                    parser.add(Node::With(namespace, body), parser.span_since(start), &[namespace, body])
                }
                Some(Kind::TOKEN_ASSERT) => {
                    let (condition, body) = parser.clause()?;
                    parser.add(Node::Assert(condition, body), parser.span_since(start), &[condition, body])
                }
                Some(Kind::TOKEN_IF) => parser.if_else(start),
                _ if parser.is_lambda() => parser.lambda(start),
                _ => parser.operation(operators::LOWEST),
            }
        })
    }

    fn let_in(&mut self, start: Span) -> Fallible<NodeId> {
        self.pos += 1;
        if self.peek() == Some(Kind::TOKEN_L_BRACE) {
            return Err(self.syntax_error(start, "'let { ... }' is not supported: write 'let ... in ...'"));
        }
        let (entries, height) = self.bindings(Kind::TOKEN_IN)?;
        let body = self.expr()?;
        let height = height.max(self.tree.height(body)) + 1;
        let bindings = Bindings { recursive: true, entries };
        self.add_with_height(Node::Let(bindings, body), self.span_since(start), height)
    }

    /// Parses `with expr; body` or `assert expr; body`, and returns both expressions.
    fn clause(&mut self) -> Fallible<(NodeId, NodeId)> {
        self.pos += 1;
        let head = self.expr()?;
        self.expect(Kind::TOKEN_SEMICOLON)?;
        Ok((head, self.expr()?))
    }

    fn if_else(&mut self, start: Span) -> Fallible<NodeId> {
        self.pos += 1;
        let condition = self.expr()?;
        self.expect(Kind::TOKEN_THEN)?;
        let then_expr = self.expr()?;
        self.expect(Kind::TOKEN_ELSE)?;
        let else_expr = self.expr()?;
        self.add(Node::If(condition, then_expr, else_expr), self.span_since(start), &[condition, then_expr, else_expr])
    }

    /// Parses an expression whose operators have a precedence of at least `min_level`.
    fn operation(&mut self, min_level: u8) -> Fallible<NodeId> {
        let start = self.next_span();
        let mut left = self.nested(Self::unary)?;
        // After a non-associative operator, only operators of lower precedence may follow.
        let mut level_limit = u8::MAX;
        while let Some(operator) = self.peek().and_then(operators::infix) {
            if operator.level < min_level {
                break;
            }
            if operator.level >= level_limit {
                return Err(self.syntax_error(self.next_span(), "this operator cannot follow another of its kind: use parentheses"));
            }
            let operator_span = self.next_span();
            self.pos += 1;
            left = match operator.op {
                None if operator.level == operators::LOWEST => {
                    let message = "pipe operators are an experiment of Nix and not supported: write 'f x'";
                    return Err(Failure::new(ErrorKind::Unsupported, operator_span, message));
                }
                None => {
                    let path = self.attr_path()?;
                    let height = self.height_of_attrs(&path).max(self.tree.height(left)) + 1;
                    self.add_with_height(Node::HasAttr(left, path), self.span_since(start), height)?
                }
                Some(op) => {
                    let right = self.nested(|parser| parser.operation(operator.right_level()))?;
                    self.add(Node::Binary(op, left, right), self.span_since(start), &[left, right])?
                }
            };
            level_limit = if operator.is_non_associative() { operator.level } else { u8::MAX };
        }
        Ok(left)
    }

    fn unary(&mut self) -> Fallible<NodeId> {
        let start = self.next_span();
        if self.next_if(Kind::TOKEN_SUB) {
            let operand = self.nested(|parser| parser.operation(operators::NEGATE))?;
            return self.add(Node::Negate(operand), self.span_since(start), &[operand]);
        }
        if self.next_if(Kind::TOKEN_INVERT) {
            let operand = self.nested(|parser| parser.operation(operators::NOT))?;
            return self.add(Node::Not(operand), self.span_since(start), &[operand]);
        }
        self.application()
    }

    fn application(&mut self) -> Fallible<NodeId> {
        let start = self.next_span();
        let mut function = self.selection()?;
        while self.peek().is_some_and(operators::starts_operand) {
            let arg = self.selection()?;
            function = self.add(Node::Apply(function, arg), self.span_since(start), &[function, arg])?;
        }
        Ok(function)
    }

    /// Parses `primary`, `primary.path` or `primary.path or default`.
    fn selection(&mut self) -> Fallible<NodeId> {
        self.nested(|parser| {
            let start = parser.next_span();
            let from = parser.primary(start)?;
            if !parser.next_if(Kind::TOKEN_DOT) {
                return Ok(from);
            }
            let path = parser.attr_path()?;
            let default = match parser.next_if(Kind::TOKEN_OR) {
                true => Some(parser.selection()?),
                false => None,
            };
            let child_height = default.map_or(0, |default| parser.tree.height(default));
            let height = parser.height_of_attrs(&path).max(parser.tree.height(from)).max(child_height) + 1;
            parser.add_with_height(Node::Select(from, path, default), parser.span_since(start), height)
        })
    }

    fn primary(&mut self, start: Span) -> Fallible<NodeId> {
        match self.peek() {
            Some(Kind::TOKEN_IDENT) => self.name(start),
            Some(Kind::TOKEN_INTEGER | Kind::TOKEN_FLOAT | Kind::TOKEN_URI) => self.literal(start),
            Some(Kind::TOKEN_STRING_START) => {
                let segments = self.string()?;
                self.add_segments(Node::Str, segments, start)
            }
            Some(Kind::TOKEN_PATH_REL | Kind::TOKEN_PATH_ABS | Kind::TOKEN_PATH_HOME) => self.path(start),
            Some(Kind::TOKEN_PATH_SEARCH) => {
                let text = self.bump().to_owned();
                self.add(Node::SearchPath(text), start, &[])
            }
            Some(Kind::TOKEN_L_PAREN) => {
                self.pos += 1;
                let inner = self.expr()?;
                self.expect(Kind::TOKEN_R_PAREN)?;
                Ok(inner)
            }
            Some(Kind::TOKEN_L_BRACK) => self.list(start),
            Some(Kind::TOKEN_REC) => {
                self.pos += 1;
                self.expect(Kind::TOKEN_L_BRACE)?;
                self.set(start, true)
            }
            Some(Kind::TOKEN_L_BRACE) => {
                self.pos += 1;
                self.set(start, false)
            }
            _ => Err(self.unexpected("an expression")),
        }
    }

    fn name(&mut self, start: Span) -> Fallible<NodeId> {
        let node = match self.bump() {
            "__curPos" => Node::CurrentPosition,
            name => Node::Name(self.program.intern(name)),
        };
        self.add(node, start, &[])
    }

    fn literal(&mut self, start: Span) -> Fallible<NodeId> {
        let kind = self.peek();
        let text = self.bump();
        let node = match kind {
            // A negative number is a minus sign and a literal, so `i64::MIN` has no literal.
            Some(Kind::TOKEN_INTEGER) => match text.parse() {
                Ok(int) => Node::Int(int),
                Err(_) => return Err(self.syntax_error(start, "the integer does not fit into 64 bits")),
            },
            Some(Kind::TOKEN_FLOAT) => match text.parse() {
                Ok(float) if f64::is_finite(float) => Node::Float(float),
                _ => return Err(self.syntax_error(start, "the number is too large for a float")),
            },
            _ => Node::Str(vec![Segment::Text(text.to_owned())]),
        };
        self.add(node, start, &[])
    }

    pub(super) fn add_segments(
        &mut self,
        node: fn(Vec<Segment<NodeId>>) -> Node,
        segments: Vec<Segment<NodeId>>,
        start: Span,
    ) -> Fallible<NodeId> {
        let height = segments.iter().map(|segment| match segment {
            Segment::Text(_) => 0,
            Segment::Interpolation(inner) => self.tree.height(*inner),
        });
        let height = height.max().unwrap_or(0) + 1;
        self.add_with_height(node(segments), self.span_since(start), height)
    }

    pub(super) fn string(&mut self) -> Fallible<Vec<Segment<NodeId>>> {
        let is_indented = self.bump() == "''";
        let mut raw = Vec::new();
        loop {
            match self.peek() {
                Some(Kind::TOKEN_STRING_CONTENT) => raw.push(Segment::Text(self.bump().to_owned())),
                Some(Kind::TOKEN_INTERPOL_START) => raw.push(Segment::Interpolation(self.interpolation()?)),
                _ => break,
            }
        }
        self.expect(Kind::TOKEN_STRING_END)?;
        Ok(if is_indented { strings::indented(raw) } else { strings::plain(raw) })
    }

    pub(super) fn interpolation(&mut self) -> Fallible<NodeId> {
        self.pos += 1;
        let inner = self.expr()?;
        self.expect(Kind::TOKEN_INTERPOL_END)?;
        Ok(inner)
    }

    /// Parses a path, whose text and interpolations follow each other without whitespace.
    fn path(&mut self, start: Span) -> Fallible<NodeId> {
        let mut segments = vec![Segment::Text(self.bump().to_owned())];
        while self.next_span().start == self.span_since(start).end {
            match self.peek() {
                Some(Kind::TOKEN_INTERPOL_START) => segments.push(Segment::Interpolation(self.interpolation()?)),
                Some(Kind::TOKEN_PATH_REL | Kind::TOKEN_PATH_ABS | Kind::TOKEN_PATH_HOME) => {
                    segments.push(Segment::Text(self.bump().to_owned()));
                }
                _ => break,
            }
        }
        self.add_segments(Node::Path, segments, start)
    }

    fn list(&mut self, start: Span) -> Fallible<NodeId> {
        self.pos += 1;
        let mut items = Vec::new();
        while self.peek().is_some_and(operators::starts_operand) {
            items.push(self.selection()?);
        }
        if !self.next_if(Kind::TOKEN_R_BRACK) {
            return Err(self.unexpected("']' or another element (put parentheses around a call or an operator)"));
        }
        let height = items.iter().map(|&item| self.tree.height(item)).max().unwrap_or(0) + 1;
        self.add_with_height(Node::List(items), self.span_since(start), height)
    }

    fn set(&mut self, start: Span, recursive: bool) -> Fallible<NodeId> {
        let (entries, height) = self.bindings(Kind::TOKEN_R_BRACE)?;
        self.add_with_height(Node::Set(Bindings { recursive, entries }), self.span_since(start), height + 1)
    }
}

/// The maximum number of characters of an unexpected token quoted in an error.
const MAX_QUOTED_CHARS: usize = 40;
