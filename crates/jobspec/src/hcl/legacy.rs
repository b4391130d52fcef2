//! A parser for HCL1, the syntax of Nomad's agent configuration. HCL1 has no expressions, but allows quoted keys, commas and several keys
//! on a line.

use serde_json::{Map, Value, json};

use super::lexer::{Kind, Token, tokens};
use crate::{
    ParseErrors,
    diagnostic::{Fallible, report_file},
    limits::MAX_DEPTH,
};

/// Reads HCL1 as JSON. Labels become nested objects, a repeated block becomes a list, and the last of a repeated attribute wins.
///
/// # Errors
/// If the file has a syntax error.
pub fn parse_hcl1(source: &str, name: &str) -> Result<Value, ParseErrors> {
    parse(source, Repeated::LastWins).map_err(|error| report_file(error, name, source))
}

/// What happens to an attribute that is set twice.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeated {
    LastWins,
    Refused,
}

pub(crate) fn parse(source: &str, repeated: Repeated) -> Fallible<Value> {
    let mut tokens = tokens(source)?;
    tokens.retain(|token| !matches!(token.kind, Kind::Newline | Kind::Comment));
    Parser { rest: &tokens, repeated }.body(None, 0)
}

struct Parser<'a> {
    rest: &'a [Token<'a>],
    repeated: Repeated,
}

impl<'a> Parser<'a> {
    fn eat(&mut self, text: &str) -> bool {
        self.rest.first().is_some_and(|token| token.text == text) && self.rest.split_off_first().is_some()
    }

    fn next(&mut self, within: &Token<'_>) -> Fallible<&'a Token<'a>> {
        self.rest.split_off_first().ok_or_else(|| within.error("the file ends before this is complete"))
    }

    fn body(&mut self, brace: Option<&Token<'_>>, depth: usize) -> Fallible<Value> {
        let mut body = Map::new();
        while let Some(first) = self.rest.split_off_first() {
            if brace.is_some() && first.text == "}" {
                return Ok(body.into());
            }
            let mut path = vec![self.key(first)?];
            while let Some(label) = self.rest.first().filter(|t| matches!(t.kind, Kind::Word | Kind::Quoted)) {
                self.next(label)?;
                path.push(self.key(label)?);
            }
            if !(path.len() == 1 && self.eat("=")) && self.rest.first().is_none_or(|token| token.text != "{") {
                return Err(first.error("expected = or { after this key"));
            }
            let replaced = insert(&mut body, &path, self.value(first, depth + path.len())?);
            if !replaced.is_null() && self.repeated == Repeated::Refused {
                return Err(first.error("this attribute is set twice: remove one"));
            }
            self.eat(",");
        }
        brace.map_or(Ok(body.into()), |brace| Err(brace.error("this block is not closed")))
    }

    fn key(&mut self, token: &Token<'_>) -> Fallible<String> {
        match token.kind {
            Kind::Quoted => unquote(token),
            Kind::Word => {
                let mut key = token.text.to_owned();
                while self.eat(".") {
                    key.extend([".", self.next(token)?.text]);
                }
                Ok(key)
            }
            _ => Err(token.error("expected a key")),
        }
    }

    fn value(&mut self, key: &Token<'_>, depth: usize) -> Fallible<Value> {
        let token = self.next(key)?;
        let literal = |text: &str| serde_json::from_str(text).map_err(|_| token.error("expected a value; strings need quotes"));
        match (token.kind, token.text) {
            _ if depth > MAX_DEPTH => Err(token.error(&format!("blocks nest deeper than {MAX_DEPTH} levels"))),
            (Kind::Quoted, _) => unquote(token).map(Value::from),
            (Kind::Heredoc, text) => Ok(heredoc(text).into()),
            (_, "{") => self.body(Some(token), depth),
            (_, "[") => {
                let mut items = Vec::new();
                while !self.eat("]") {
                    items.push(self.value(token, depth + 1)?);
                    self.eat(",");
                }
                Ok(items.into())
            }
            (_, "-") => literal(&format!("-{}", self.next(token)?.text)),
            // The lexer splits a hexadecimal number after its zero.
            (_, "0") => {
                let digits = self.rest.first().and_then(|word| word.text.strip_prefix(['x', 'X']));
                match digits.and_then(|digits| i64::from_str_radix(digits, 16).ok()) {
                    Some(number) => self.next(token).map(|_| Value::from(number)),
                    None => Ok(Value::from(0)),
                }
            }
            (_, text) if text.starts_with('0') => i64::from_str_radix(text, 8).map_or_else(|_| literal(text), |octal| Ok(octal.into())),
            (_, text) => literal(text),
        }
    }
}

fn unquote(token: &Token<'_>) -> Fallible<String> {
    serde_json::from_str(&token.text.replace('\t', "\\t")).map_err(|_| token.error("this string has an invalid escape or character"))
}

/// Returns a heredoc's content. With `<<-`, the closing delimiter's indentation is removed from each line.
fn heredoc(text: &str) -> String {
    let mut lines = text.split_inclusive('\n');
    let closing = lines.next_back().filter(|_| text.starts_with("<<-")).unwrap_or_default();
    let indent = closing.strip_suffix(closing.trim_start()).unwrap_or_default();
    lines.skip(1).map(|line| line.strip_prefix(indent).unwrap_or(line)).collect()
}

/// Returns the value that this one replaces, or `null`.
fn insert(body: &mut Map<String, Value>, path: &[String], value: Value) -> Value {
    let Some((key, labels)) = path.split_first() else { return Value::Null };
    let labelled = |value| labels.iter().rfold(value, |inner: Value, label| json!({ label: inner }));
    match body.entry(key).or_insert(Value::Null) {
        Value::Object(inner) if !labels.is_empty() => return insert(inner, labels, value),
        Value::Array(blocks) if value.is_object() => blocks.push(labelled(value)),
        first if first.is_object() && value.is_object() => *first = Value::Array(vec![first.take(), value]),
        slot => return std::mem::replace(slot, labelled(value)),
    }
    Value::Null
}
