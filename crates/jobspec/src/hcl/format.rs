//! The HCL formatter. It normalises indentation, spacing and alignment, and never changes tokens or line breaks.

use super::lexer::{Kind, Token, tokens};
use crate::{ParseErrors, diagnostic::report_file};

/// Formats an HCL2 file, keeping its comments.
///
/// # Errors
/// If the file has a syntax error.
pub fn format_hcl(source: &str, name: &str) -> Result<String, ParseErrors> {
    let source = source.strip_prefix('\u{feff}').unwrap_or(source);
    let tokens = super::parse_body(source, 0).and_then(|_| tokens(source)).map_err(|error| report_file(error, name, source))?;
    let mut open = Vec::new();
    let mut lines: Vec<Line<'_>> = tokens.split_inclusive(|t| t.kind == Kind::Newline).map(|line| Line::new(line, &mut open)).collect();
    align(&mut lines, |line| line.assignment.as_deref());
    align(&mut lines, |line| line.comment);
    Ok(lines.into_iter().map(|line| line.text + line.ending).collect())
}

/// Columns are not aligned beyond this width, so that one long line cannot multiply the output.
const MAX_ALIGNED_WIDTH: usize = 512;

struct Line<'a> {
    text: String,
    /// The `= value` part of the line. `None` if there is none or the value continues on the next line.
    assignment: Option<String>,
    comment: Option<&'a str>,
    ending: &'a str,
}

impl<'a> Line<'a> {
    fn new(tokens: &[Token<'a>], open: &mut Vec<isize>) -> Self {
        let (tokens, ending) = match tokens {
            [rest @ .., last] if last.kind == Kind::Newline => (rest, last.text),
            all => (all, ""),
        };
        let (tokens, comment) = match tokens {
            [rest @ .., last] if last.kind == Kind::Comment && !rest.is_empty() && !last.text.starts_with("/*") => (rest, Some(last.text)),
            all => (all, None),
        };
        let indent = if tokens.is_empty() { 0 } else { indentation(balance(tokens), open) };
        let split = tokens.iter().position(|t| t.text == "=").map(|at| tokens.split_at(at)).filter(|(_, value)| balance(value) == 0);
        let text = "  ".repeat(indent) + &join(split.map_or(tokens, |(key, _)| key));
        Self { text, assignment: split.map(|(_, value)| join(value)), comment, ending }
    }
}

fn bracket_delta(token: &Token<'_>) -> isize {
    isize::from(matches!(token.text, "{" | "[" | "(")) - isize::from(matches!(token.text, "}" | "]" | ")"))
}

fn balance(tokens: &[Token<'_>]) -> isize {
    tokens.iter().map(bracket_delta).sum()
}

/// Returns a line's indentation level. `open` holds the unclosed bracket count per level: a line adds one level however many brackets it
/// opens.
fn indentation(mut balance: isize, open: &mut Vec<isize>) -> usize {
    if balance > 0 {
        open.push(balance);
        return open.len() - 1;
    }
    while balance < 0
        && let Some(unclosed) = open.pop()
    {
        balance += unclosed;
    }
    open.extend(Some(balance).filter(|left| *left > 0));
    open.len()
}

fn join(tokens: &[Token<'_>]) -> String {
    let (mut text, mut before, mut left) = (String::new(), None, None);
    for right in tokens {
        if left.is_some_and(|left| needs_space(before, left, right)) {
            text.push(' ');
        }
        text.push_str(right.text);
        (before, left) = (left, Some(right));
    }
    text
}

fn needs_space(before: Option<&Token<'_>>, left: &Token<'_>, right: &Token<'_>) -> bool {
    match (left.text, right.text) {
        ("." | "::" | "!", _) | (_, "." | "::" | "," | "...") | ("{", "}") => false,
        (_, "(") if left.kind == Kind::Word => false,
        ("in", _) if before.is_some_and(|t| t.kind == Kind::Word) => true,
        (_, "[") if left.kind == Kind::Word || bracket_delta(left) < 0 => false,
        // Put a space after a minus only if it is a binary operator, meaning that it follows an operand.
        ("-", _) => before.is_some_and(|t| t.kind != Kind::Symbol || bracket_delta(t) < 0),
        ("," | "{", _) | (_, "}") => true,
        _ => bracket_delta(left) <= 0 && bracket_delta(right) >= 0,
    }
}

/// Appends the part that `cell` selects (assignment or comment) to each line that has one, aligned in one column across consecutive lines.
fn align(lines: &mut [Line<'_>], cell: for<'l> fn(&'l Line<'_>) -> Option<&'l str>) {
    for run in lines.split_mut(|line| cell(line).is_none()) {
        let width = run.iter().map(|line| line.text.chars().count()).filter(|width| *width <= MAX_ALIGNED_WIDTH).max().unwrap_or(0);
        for line in run {
            line.text = format!("{:width$} {}", line.text, cell(line).unwrap_or_default());
        }
    }
}
