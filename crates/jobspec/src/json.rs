//! A JSON parser that records source locations, rejects duplicate keys and limits nesting.

use std::{collections::BTreeSet, rc::Rc};

use crate::{
    data::{Data, Entry, Node},
    diagnostic::{Error, Fallible, Location, Span},
    limits::{MAX_DEPTH, MAX_TOKENS},
    value::Number,
};

/// Parses a complete JSON document.
pub(crate) fn parse(text: &str, source: u32) -> Fallible<Data> {
    let mut parser = Parser { text, source, pos: 0, depth: 0, tokens: 0 };
    parser.skip_whitespace();
    let data = parser.value()?;
    parser.skip_whitespace();
    if parser.pos < text.len() {
        return Err(parser.error(parser.pos, 1, "expected the end of the file"));
    }
    Ok(data)
}

struct Parser<'a> {
    text: &'a str,
    source: u32,
    pos: usize,
    depth: usize,
    tokens: usize,
}

impl Parser<'_> {
    fn rest(&self) -> &str {
        self.text.get(self.pos..).unwrap_or("")
    }
    fn byte(&self) -> Option<u8> {
        self.text.as_bytes().get(self.pos).copied()
    }
    fn location(&self, start: usize, end: usize) -> Location {
        Location::Text(Span::new(self.source, start..end))
    }
    fn error(&self, start: usize, len: usize, message: impl Into<String>) -> Box<Error> {
        Error::new(&self.location(start, start + len), message)
    }
    fn skip_whitespace(&mut self) {
        self.pos += self.rest().bytes().take_while(|b| matches!(b, b' ' | b'\t' | b'\r' | b'\n')).count();
    }

    fn value(&mut self) -> Fallible<Data> {
        let start = self.pos;
        self.tokens += 1;
        if self.tokens > MAX_TOKENS {
            let location = self.location(start, start + 1);
            return Err(Error::fatal(&location, format!("the file has more than {MAX_TOKENS} values, the limit")));
        }
        let node = match self.byte() {
            Some(b'{') => self.nested(Self::object)?,
            Some(b'[') => self.nested(Self::array)?,
            Some(b'"') => Node::Text(self.string()?.into()),
            Some(b'-' | b'0'..=b'9') => self.number()?,
            Some(b't') => self.keyword("true", Node::Bool(true))?,
            Some(b'f') => self.keyword("false", Node::Bool(false))?,
            Some(b'n') => self.keyword("null", Node::Null)?,
            Some(_) => return Err(self.error(start, 1, "expected a JSON value: { [ \" a number, true, false or null")),
            None => return Err(self.error(start, 1, "unexpected end of JSON")),
        };
        Ok(Data { at: self.location(start, self.pos), node })
    }

    fn nested(&mut self, parse: fn(&mut Self) -> Fallible<Node>) -> Fallible<Node> {
        if self.depth >= MAX_DEPTH {
            let location = self.location(self.pos, self.pos + 1);
            return Err(Error::fatal(&location, format!("nested deeper than {MAX_DEPTH} levels, the limit")));
        }
        self.depth += 1;
        self.pos += 1;
        let node = parse(self)?;
        self.depth -= 1;
        Ok(node)
    }

    /// Consumes the separator after an element. Returns true if another element follows, false at the closing bracket.
    fn has_next(&mut self, close: u8) -> Fallible<bool> {
        self.skip_whitespace();
        match self.byte() {
            Some(b',') => {
                self.pos += 1;
                self.skip_whitespace();
                if self.byte() == Some(close) {
                    return Err(self.error(self.pos, 1, "JSON does not allow a trailing comma: remove it"));
                }
                Ok(true)
            }
            Some(byte) if byte == close => {
                self.pos += 1;
                Ok(false)
            }
            Some(_) => Err(self.error(self.pos, 1, format!("expected , or {}", char::from(close)))),
            None => Err(self.error(self.pos, 1, format!("unexpected end of JSON: {} is missing", char::from(close)))),
        }
    }

    fn eat_close(&mut self, close: u8) -> bool {
        self.skip_whitespace();
        let empty = self.byte() == Some(close);
        if empty {
            self.pos += 1;
        }
        empty
    }

    fn array(&mut self) -> Fallible<Node> {
        let mut items = Vec::new();
        if self.eat_close(b']') {
            return Ok(Node::List(items));
        }
        loop {
            self.skip_whitespace();
            items.push(self.value()?);
            if !self.has_next(b']')? {
                return Ok(Node::List(items));
            }
        }
    }

    fn object(&mut self) -> Fallible<Node> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut seen: BTreeSet<Rc<str>> = BTreeSet::new();
        if self.eat_close(b'}') {
            return Ok(Node::Map(entries));
        }
        loop {
            self.skip_whitespace();
            let start = self.pos;
            if self.byte() != Some(b'"') {
                return Err(self.error(start, 1, "expected a key in double quotes"));
            }
            let key: Rc<str> = self.string()?.into();
            let key_at = self.location(start, self.pos);
            if !seen.insert(key.clone()) {
                return Err(Error::new(&key_at, format!("the key {key:?} is set twice: remove one")));
            }
            self.skip_whitespace();
            if self.byte() != Some(b':') {
                return Err(self.error(self.pos, 1, "expected : after the key"));
            }
            self.pos += 1;
            self.skip_whitespace();
            let value = self.value()?;
            entries.push(Entry { key, key_at, value });
            if !self.has_next(b'}')? {
                return Ok(Node::Map(entries));
            }
        }
    }

    fn keyword(&mut self, keyword: &str, node: Node) -> Fallible<Node> {
        if !self.rest().starts_with(keyword) {
            return Err(self.error(self.pos, 1, format!("expected {keyword}; strings need double quotes")));
        }
        self.pos += keyword.len();
        Ok(node)
    }

    fn number(&mut self) -> Fallible<Node> {
        let start = self.pos;
        let len = self.rest().bytes().take_while(|b| matches!(b, b'0'..=b'9' | b'.' | b'-' | b'+' | b'e' | b'E')).count();
        let text = self.rest().get(..len).unwrap_or("");
        // serde_json checks the number grammar (no leading zeros, digits on both sides of the point).
        let number = serde_json::from_str::<serde_json::Number>(text).ok().and_then(|_| Number::parse(text));
        match number {
            Some(number) => {
                let node = if Number::is_long_integer(text) { Node::Text(text.into()) } else { Node::Number(number) };
                self.pos += len;
                Ok(node)
            }
            None => Err(self.error(start, len.max(1), "this JSON number is invalid or too large")),
        }
    }

    fn string(&mut self) -> Fallible<String> {
        let start = self.pos;
        let bytes = self.text.as_bytes();
        let mut end = self.pos + 1;
        loop {
            match bytes.get(end) {
                Some(b'"') => break,
                Some(b'\\') => end += 2,
                Some(b'\n') | None => return Err(self.error(start, 1, "this string has no closing \" on its line")),
                Some(_) => end += 1,
            }
        }
        let raw = self.text.get(start..=end).unwrap_or("");
        match serde_json::from_str::<String>(raw) {
            Ok(text) => {
                self.pos = end + 1;
                Ok(text)
            }
            Err(_) => Err(self.error(start, raw.len().max(1), "this string has an escape or a character that JSON does not allow")),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    fn error_message(text: &str) -> String {
        parse(text, 0).unwrap_err().message
    }

    #[test]
    fn errors_name_the_expected_token() {
        assert!(error_message("{\"a\": 1,}").contains("does not allow a trailing comma"));
        assert!(error_message("{\"a\" 1}").contains("expected :"));
        assert!(error_message("{a: 1}").contains("double quotes"));
        assert!(error_message("{\"a\": 1, \"a\": 2}").contains("set twice"));
        assert!(error_message("[1 2]").contains("expected , or ]"));
        assert!(error_message("[1").contains("] is missing"));
        assert!(error_message("").contains("unexpected end of JSON"));
        assert!(error_message("[01]").contains("JSON number is invalid"));
        assert!(error_message("\"a\nb\"").contains("no closing"));
        assert!(error_message("nul").contains("expected null"));
        assert!(error_message("{} x").contains("end of the file"));
    }

    #[test]
    fn depth_is_bounded() {
        let nested = |n: usize| format!("{}{}", "[".repeat(n), "]".repeat(n));
        assert!(parse(&nested(MAX_DEPTH), 0).is_ok());
        assert!(error_message(&nested(MAX_DEPTH + 1)).contains("deeper than 32"));
    }

    #[test]
    fn values_are_bounded() {
        let list = |n: usize| format!("[{}1]", "1,".repeat(n - 2));
        assert!(parse(&list(MAX_TOKENS), 0).is_ok());
        assert!(error_message(&list(MAX_TOKENS + 1)).contains("more than 200000 values"));
    }

    /// Equality that treats 1.0 and 1 as equal.
    fn json_eq(a: &serde_json::Value, b: &serde_json::Value) -> bool {
        use serde_json::Value as Json;
        match (a, b) {
            (Json::Number(a), Json::Number(b)) => a.as_f64() == b.as_f64(),
            (Json::String(a), Json::Number(_)) => Number::is_long_integer(a),
            (Json::Array(a), Json::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| json_eq(a, b)),
            (Json::Object(a), Json::Object(b)) => a.len() == b.len() && a.iter().zip(b).all(|((k, a), (l, b))| k == l && json_eq(a, b)),
            _ => a == b,
        }
    }

    proptest! {
        #[test]
        fn agrees_with_serde_json(text in "[\\[\\]{}\",:0-9a-e.\\\\utrnfl \\-]{0,40}") {
            let ours = parse(&text, 0).map(|d| d.to_json());
            if let (Ok(ours), Ok(theirs)) = (&ours, serde_json::from_str::<serde_json::Value>(&text)) {
                prop_assert!(json_eq(ours, &theirs), "{ours} {theirs}");
            }
            if ours.is_ok() {
                prop_assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok());
            }
        }
    }
}
