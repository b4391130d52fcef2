//! The HCL lexer for the formatter and the HCL1 parser. A string or heredoc, including its interpolations, is one token.

use crate::{
    diagnostic::{Error, Fallible, Location, Span},
    limits::MAX_DEPTH,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Newline,
    Comment,
    /// An identifier or a number.
    Word,
    Quoted,
    Heredoc,
    Symbol,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'a> {
    pub(crate) kind: Kind,
    pub(crate) text: &'a str,
    offset: usize,
}

impl Token<'_> {
    pub(crate) fn error(&self, message: &str) -> Box<Error> {
        Error::new(&Location::Text(Span::new(0, self.offset..self.offset + self.text.len())), message)
    }
}

pub(crate) fn tokens(source: &str) -> Fallible<Vec<Token<'_>>> {
    let (mut tokens, mut rest) = (Vec::new(), source);
    loop {
        rest = rest.trim_start_matches([' ', '\t']);
        if rest.is_empty() {
            return Ok(tokens);
        }
        let offset = source.len() - rest.len();
        let unclosed = || Error::new(&Location::Text(Span::new(0, offset..offset + 1)), "this string, heredoc or comment is not closed");
        let (kind, tail) = next(rest, 0).ok_or_else(unclosed)?;
        tokens.push(Token { kind, text: rest.split_at(rest.len() - tail.len()).0, offset });
        rest = tail;
    }
}

/// Returns the kind of the first token in `text`, and the text after that token.
fn next(text: &str, depth: usize) -> Option<(Kind, &str)> {
    let mut chars = text.chars();
    let first = chars.next()?;
    let after = |prefixes: &[&str]| prefixes.iter().find_map(|prefix| text.strip_prefix(prefix));
    Some(if let Some(rest) = after(&["\n", "\r\n"]) {
        (Kind::Newline, rest)
    } else if after(&["#", "//"]).is_some() {
        (Kind::Comment, text.get(text.lines().next()?.len()..)?)
    } else if let Some(rest) = after(&["/*"]) {
        (Kind::Comment, rest.split_once("*/")?.1)
    } else if let Some(rest) = after(&["<<-", "<<"]) {
        (Kind::Heredoc, skip_heredoc(rest)?)
    } else if first == '"' {
        (Kind::Quoted, skip_string(chars.as_str(), depth)?)
    } else if first.is_ascii_digit() {
        (Kind::Word, skip_number(text))
    } else if first.is_alphabetic() || first == '_' {
        (Kind::Word, text.trim_start_matches(|c: char| c.is_alphanumeric() || !c.is_ascii() || c == '_' || c == '-'))
    } else {
        (Kind::Symbol, after(&["...", "==", "!=", "<=", ">=", "&&", "||", "=>", "::"]).unwrap_or(chars.as_str()))
    })
}

fn skip_number(text: &str) -> &str {
    fn digits(text: &str) -> Option<&str> {
        Some(text.trim_start_matches(|c: char| c.is_ascii_digit())).filter(|rest| rest.len() < text.len())
    }
    let rest = digits(text).unwrap_or(text);
    let rest = rest.strip_prefix('.').and_then(digits).unwrap_or(rest);
    rest.strip_prefix(['e', 'E']).and_then(|exponent| digits(exponent.trim_start_matches(['+', '-']))).unwrap_or(rest)
}

fn skip_heredoc(text: &str) -> Option<&str> {
    let (delimiter, mut rest) = text.split_once('\n')?;
    loop {
        let line = rest.lines().next()?;
        if line.trim() == delimiter.trim() {
            return rest.get(line.len()..);
        }
        rest = rest.split_once('\n')?.1;
    }
}

fn skip_string(mut rest: &str, depth: usize) -> Option<&str> {
    loop {
        let mut chars = rest.chars();
        rest = match chars.next().filter(|_| depth <= MAX_DEPTH)? {
            '"' => return Some(chars.as_str()),
            '\n' => return None,
            '\\' => chars.next().map(|_| chars.as_str())?,
            _ if rest.starts_with("$${") || rest.starts_with("%%{") => rest.get(3..)?,
            '$' | '%' if chars.as_str().starts_with('{') => skip_interpolation(rest.get(2..)?, depth + 1)?,
            _ => chars.as_str(),
        };
    }
}

fn skip_interpolation(mut rest: &str, depth: usize) -> Option<&str> {
    let mut open = 1_usize;
    while open > 0 {
        open = open + usize::from(rest.starts_with('{')) - usize::from(rest.starts_with('}'));
        rest = next(rest, depth)?.1;
    }
    Some(rest)
}
