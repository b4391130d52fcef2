//! The filter lexer.

use super::SpannedError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// One of `( ) { } [ ] ,`, `==` and `!=`, or one of `<`, `<=`, `>` and `>=`, which are lexed only to report them as unsupported.
    Sign(&'static str),
    /// A run of letters, digits and `_ - . / : +`.
    Word(String),
    /// A quoted string, without its quotes.
    Text(String),
    End,
}

#[derive(Clone, Debug)]
pub(super) struct Token {
    pub(super) kind: Kind,
    /// Byte range in the expression.
    pub(super) span: (usize, usize),
}

impl Token {
    pub(super) fn unexpected(&self, expected: &str) -> SpannedError {
        let found = match &self.kind {
            Kind::Sign(operator @ ("<" | "<=" | ">" | ">=")) => {
                return SpannedError::new(self.span.0, format!("not supported: operator {operator}"));
            }
            Kind::Sign(sign) => format!("{sign:?}"),
            Kind::Word(word) => format!("{word:?}"),
            Kind::Text(_) => "a quoted string".to_owned(),
            Kind::End => "the end".to_owned(),
        };
        SpannedError::new(self.span.0, format!("expected {expected}, found {found}"))
    }
    pub(super) fn is_sign(&self, sign: &str) -> bool {
        matches!(self.kind, Kind::Sign(s) if s == sign)
    }
    pub(super) fn is_word(&self, word: &str) -> bool {
        matches!(&self.kind, Kind::Word(w) if w == word)
    }
    pub(super) fn word(&self) -> Option<&str> {
        if let Kind::Word(w) = &self.kind { Some(w) } else { None }
    }
}

const SIGNS: &[&str] = &["==", "!=", "<=", ">=", "<", ">", "(", ")", "{", "}", "[", "]", ","];

/// Splits `text` into tokens. The last token is always `End`.
pub(super) fn tokens(text: &str) -> Result<Vec<Token>, SpannedError> {
    let mut tokens = Vec::new();
    let mut offset = 0;
    while let Some(rest) = text.get(offset..).filter(|r| !r.is_empty()) {
        let trimmed = rest.trim_start_matches([' ', '\t', '\r', '\n']);
        if trimmed.len() < rest.len() {
            offset += rest.len() - trimmed.len();
            continue;
        }
        let (kind, length) = token(rest, offset)?;
        tokens.push(Token { kind, span: (offset, offset + length) });
        offset += length;
    }
    tokens.push(Token { kind: Kind::End, span: (text.len(), text.len()) });
    Ok(tokens)
}

/// Returns the first token of `rest` and its length in bytes.
fn token(rest: &str, offset: usize) -> Result<(Kind, usize), SpannedError> {
    if let Some(sign) = SIGNS.iter().find(|s| rest.starts_with(**s)) {
        return Ok((Kind::Sign(sign), sign.len()));
    }
    let word = rest.find(|c: char| !(c.is_ascii_alphanumeric() || "_-./:+".contains(c))).unwrap_or(rest.len());
    if let Some(word) = rest.get(..word).filter(|w| !w.is_empty()) {
        return Ok((Kind::Word(word.to_owned()), word.len()));
    }
    match rest.chars().next() {
        Some('`') => {
            let raw = rest.get(1..).and_then(|r| r.split_once('`')).ok_or_else(|| SpannedError::new(offset, "unterminated string"))?.0;
            Ok((Kind::Text(raw.to_owned()), raw.len() + 2))
        }
        Some('"') => quoted(rest, offset),
        Some('=') => Err(SpannedError::new(offset, "unexpected \"=\": equality is ==")),
        Some(other) => {
            Err(SpannedError::new(offset, format!("unexpected {other:?}; a value with such characters is written in double quotes")))
        }
        None => Err(SpannedError::new(offset, "expected an expression")),
    }
}

/// Lexes a double-quoted string, with the escapes that Go and JSON share.
fn quoted(rest: &str, offset: usize) -> Result<(Kind, usize), SpannedError> {
    let mut text = String::new();
    let mut chars = rest.char_indices().skip(1);
    while let Some((i, c)) = chars.next() {
        text.push(match c {
            '"' => return Ok((Kind::Text(text), i + 1)),
            '\\' => match chars.next() {
                Some((_, 'n')) => '\n',
                Some((_, 't')) => '\t',
                Some((_, 'r')) => '\r',
                Some((_, escaped @ ('\\' | '"'))) => escaped,
                _ => {
                    return Err(SpannedError::new(offset + i, "unknown escape; write \\\\ for a backslash, or put the text in backquotes"));
                }
            },
            c => c,
        });
    }
    Err(SpannedError::new(offset, "unterminated string"))
}
