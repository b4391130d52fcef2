//! Source text to expressions: rnix tokenizes, the parser builds a `tree`, and lowering turns that into the [`ast`]. No rnix types are
//! exposed outside this module.

mod ast;
mod attributes;
mod bindings;
mod functions;
mod lower;
mod operators;
mod parser;
mod scan;
mod strings;
mod suggest;
mod tree;

pub(crate) use ast::{BinaryOp, BindValue, Bindings, Expr, ExprId, Key, Lambda, Param, Part, Pattern, Program, Span, Symbol};
pub(crate) use suggest::{escape_hint, nearest};

use lower::Lowering;

use crate::error::{ErrorKind, Failure, Fallible};
use crate::files::NixPath;
use crate::limits::Limits;
use crate::value::Value;

/// A file to parse, with its source index and the base directory for its relative paths.
pub(crate) struct SourceUnit<'a> {
    pub(crate) file: u32,
    pub(crate) text: &'a str,
    pub(crate) dir: NixPath,
}

/// The text of each relative path in `text`; none if it cannot be tokenized.
pub(crate) fn relative_path_tokens(text: &str) -> Vec<&str> {
    let tokens = scan::tokens(text, 0).unwrap_or_default();
    let paths = tokens.iter().filter(|token| token.kind == rnix::SyntaxKind::TOKEN_PATH_REL);
    paths.filter_map(|token| text.get(token.start as usize..token.end as usize)).collect()
}

/// Parses `unit` into `program`. `globals` resolves names in the global scope.
pub(crate) fn parse(
    program: &mut Program,
    unit: &SourceUnit<'_>,
    globals: &dyn Fn(&str) -> Option<Value>,
    limits: &Limits,
) -> Fallible<ExprId> {
    let start = Span { file: unit.file, start: 0, end: 0 };
    if unit.text.len() > limits.source_bytes {
        let message = format!("the source has {} bytes, limit source_bytes is {}", unit.text.len(), limits.source_bytes);
        return Err(Failure::new(ErrorKind::Limit, start, message));
    }
    // Reject a byte order mark because Nix does, and host configurations must also work with Nix.
    if unit.text.starts_with('\u{feff}') {
        let message = "the file starts with a byte order mark (BOM), which Nix does not accept: save it as UTF-8 without a BOM";
        return Err(Failure::new(ErrorKind::Syntax, start, message));
    }
    let tokens = scan::tokens(unit.text, unit.file)?;
    let (tree, root) = parser::Parser::new(program, unit, &tokens).file()?;
    Lowering::new(program, unit, &tree, globals).expr(root)
}
