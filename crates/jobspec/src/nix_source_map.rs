//! Maps attribute paths to spans in a Nix file, because evaluated data has no source positions. An attribute that is written literally gets
//! its own span; a computed one gets that of the nearest enclosing attribute.
//!
//! This is a token-level scan, not a parser. Where it loses track it records nothing, and errors show only the path.

use std::{collections::BTreeMap, ops::Range};

/// Maximum length of a recorded path, in bytes.
const MAX_PATH_BYTES: usize = 512;
/// Maximum number of recorded spans.
const MAX_SPANS: usize = 50_000;

/// The spans of attribute names by path, such as `job.web.group.g.network[0].mode`.
#[derive(Debug, Default)]
pub(crate) struct SourceMap {
    spans: BTreeMap<String, Range<usize>>,
}

impl SourceMap {
    pub(crate) fn scan(text: &str) -> Self {
        let expect = Expect::Value(Some(String::new()));
        let mut scanner = Scanner { text, pos: 0, stack: Vec::new(), expect, out: SourceMap::default() };
        while scanner.pos < text.len() {
            scanner.step();
        }
        scanner.out
    }

    /// All recorded paths.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> {
        self.spans.keys().map(String::as_str)
    }

    /// The span of `path`, or of its nearest recorded ancestor.
    pub(crate) fn find(&self, path: &str) -> Option<Range<usize>> {
        let mut path = path;
        loop {
            if let Some(span) = self.spans.get(path) {
                return Some(span.clone());
            }
            path = path.get(..path.rfind(['.', '['])?)?;
        }
    }
}

/// An open construct that encloses the current token. A path is `None` if it is unknown.
enum Frame {
    /// An attribute set or function pattern, with its path.
    Set(Option<String>),
    /// The bindings between `let` and `in`, with the path of the value that follows.
    Let(Option<String>),
    /// A list, with its path and the number of elements seen so far.
    List(Option<String>, usize),
    /// Parentheses or an interpolation.
    Other,
    /// A string, with its closing quotes.
    Quote(&'static str),
}

/// What the scanner expects next.
enum Expect {
    /// `name = ...;` of a set or `let`.
    Binding,
    /// The value of the attribute with this path.
    Value(Option<String>),
    /// The rest of an expression.
    Rest,
}

struct Scanner<'a> {
    text: &'a str,
    pos: usize,
    stack: Vec<Frame>,
    expect: Expect,
    out: SourceMap,
}

fn is_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'\'')
}

fn join_path(outer: &str, name: &str) -> Option<String> {
    let path = if outer.is_empty() { name.to_owned() } else { format!("{outer}.{name}") };
    (path.len() <= MAX_PATH_BYTES).then_some(path)
}

impl<'a> Scanner<'a> {
    fn rest(&self) -> &'a str {
        self.text.get(self.pos..).unwrap_or("")
    }
    fn peek(&self) -> u8 {
        self.rest().bytes().next().unwrap_or(0)
    }
    /// Advances by one character.
    fn advance(&mut self) {
        self.pos += self.rest().chars().next().map_or(1, char::len_utf8);
    }
    fn name(&self) -> &'a str {
        let len = self.rest().bytes().take_while(|b| is_name(*b)).count();
        self.rest().get(..len).unwrap_or("")
    }

    fn skip_trivia(&mut self) {
        loop {
            let trimmed = self.rest().trim_start();
            self.pos += self.rest().len() - trimmed.len();
            if trimmed.starts_with('#') {
                self.pos += trimmed.find('\n').unwrap_or(trimmed.len());
            } else if trimmed.starts_with("/*") {
                self.pos += trimmed.find("*/").map_or(trimmed.len(), |end| end + 2);
            } else {
                return;
            }
        }
    }

    fn step(&mut self) {
        if let Some(Frame::Quote(end)) = self.stack.last() {
            return self.quote(end);
        }
        self.skip_trivia();
        if matches!(self.expect, Expect::Binding) {
            return self.binding();
        }
        match self.peek() {
            b'{' | b'[' => self.open(),
            b'(' => self.enter(Frame::Other, 1),
            b'"' => self.enter(Frame::Quote("\""), 1),
            b'\'' if self.rest().starts_with("''") => self.enter(Frame::Quote("''"), 2),
            b'$' if self.rest().starts_with("${") => self.enter(Frame::Other, 2),
            b'}' | b']' | b')' => self.close(),
            b';' => {
                self.pos += 1;
                self.expect = match self.stack.last() {
                    Some(Frame::Set(_) | Frame::Let(_)) => Expect::Binding,
                    // A top-level `;` ends `with x;` or `assert x;`, so the file's value follows.
                    None => Expect::Value(Some(String::new())),
                    Some(_) => Expect::Rest,
                };
            }
            b':' => {
                self.pos += 1;
                // The body of a top-level function is the file's value.
                self.expect = if self.stack.is_empty() { Expect::Value(Some(String::new())) } else { Expect::Rest };
            }
            byte if is_name(byte) => self.word(),
            _ => {
                self.advance();
                self.other_token();
            }
        }
    }

    /// Handles a token that does not start a set or list. Stops tracking the enclosing list's path, because its element indexes are unknown
    /// from here on.
    fn other_token(&mut self) {
        self.expect = Expect::Rest;
        if let Some(Frame::List(path, _)) = self.stack.last_mut() {
            *path = None;
        }
    }

    fn enter(&mut self, frame: Frame, len: usize) {
        self.other_token();
        self.stack.push(frame);
        self.pos += len;
    }

    fn close(&mut self) {
        self.stack.pop();
        self.pos += 1;
        self.expect = Expect::Rest;
    }

    /// Handles `{` or `[`, which starts an attribute value, a list element or a value with an unknown path.
    fn open(&mut self) {
        let path = match (&mut self.expect, self.stack.last_mut()) {
            (Expect::Value(path), _) => path.take(),
            (_, Some(Frame::List(path, count))) => {
                *count += 1;
                path.as_ref().map(|path| format!("{path}[{}]", *count - 1)).filter(|path| path.len() <= MAX_PATH_BYTES)
            }
            _ => None,
        };
        let is_set = self.peek() == b'{';
        self.pos += 1;
        if is_set {
            self.stack.push(Frame::Set(path));
            self.expect = Expect::Binding;
        } else {
            self.stack.push(Frame::List(path, 0));
            self.expect = Expect::Rest;
        }
    }

    fn word(&mut self) {
        let name = self.name();
        self.pos += name.len();
        match (name, &mut self.expect) {
            ("rec", Expect::Value(_)) => {}
            ("let", Expect::Value(path)) => {
                let path = path.take();
                self.stack.push(Frame::Let(path));
                self.expect = Expect::Binding;
            }
            ("let", _) => {
                self.other_token();
                self.stack.push(Frame::Let(None));
                self.expect = Expect::Binding;
            }
            _ => self.other_token(),
        }
    }

    fn binding(&mut self) {
        match self.name() {
            "in" if matches!(self.stack.last(), Some(Frame::Let(_))) => {
                self.pos += 2;
                let path = if let Some(Frame::Let(path)) = self.stack.pop() { path } else { None };
                self.expect = Expect::Value(path);
            }
            "inherit" => {
                self.pos += "inherit".len();
                self.inherit();
            }
            _ => self.attribute(),
        }
    }

    /// The path of the enclosing set.
    fn enclosing_path(&self) -> Option<String> {
        match self.stack.last() {
            Some(Frame::Set(path)) => path.clone(),
            _ => None,
        }
    }

    fn record(&mut self, path: Option<&String>, span: Range<usize>) {
        if let Some(path) = path
            && self.out.spans.len() < MAX_SPANS
        {
            self.out.spans.entry(path.clone()).or_insert(span);
        }
    }

    /// Records the names after `inherit`. The `inherit (source) ...` form is skipped.
    fn inherit(&mut self) {
        let outer = self.enclosing_path();
        self.skip_trivia();
        if self.peek() == b'(' {
            self.expect = Expect::Rest;
            return;
        }
        while !self.name().is_empty() {
            let (name, start) = (self.name(), self.pos);
            self.pos += name.len();
            let path = outer.as_ref().and_then(|outer| join_path(outer, name));
            self.record(path.as_ref(), start..self.pos);
            self.skip_trivia();
        }
        self.expect = Expect::Rest;
    }

    /// Records each component of `a.b."c" =`. Anything else, such as a function pattern or the end of the set, is not a binding.
    fn attribute(&mut self) {
        let mut path = self.enclosing_path();
        let mut parts = Vec::new();
        loop {
            let start = self.pos;
            let part = match self.rest().strip_prefix('"') {
                Some(tail) => tail.split('"').next().unwrap_or("").to_owned(),
                None => self.name().to_owned(),
            };
            let quotes = if self.peek() == b'"' { 2 } else { 0 };
            if (part.is_empty() && quotes == 0) || part.contains(['$', '\\']) {
                self.expect = Expect::Rest;
                return;
            }
            self.pos = (self.pos + part.len() + quotes).min(self.text.len());
            path = path.and_then(|outer| join_path(&outer, &part));
            parts.push((path.clone(), start..self.pos));
            self.skip_trivia();
            if self.peek() != b'.' {
                break;
            }
            self.pos += 1;
            self.skip_trivia();
        }
        if self.peek() != b'=' || self.rest().starts_with("==") {
            self.expect = Expect::Rest;
            return;
        }
        self.pos += 1;
        for (path, span) in parts {
            self.record(path.as_ref(), span);
        }
        self.expect = Expect::Value(path);
    }

    /// Advances inside a string, handling escapes, interpolations and the closing quotes.
    fn quote(&mut self, end: &'static str) {
        let rest = self.rest();
        if rest.starts_with("${") {
            self.stack.push(Frame::Other);
            self.pos += 2;
            self.expect = Expect::Rest;
        } else if end == "\"" && rest.starts_with('\\') {
            self.pos += 1;
            self.advance();
        } else if end == "''" && (rest.starts_with("'''") || rest.starts_with("''$") || rest.starts_with("''\\")) {
            self.pos += 3;
        } else if rest.starts_with(end) {
            self.stack.pop();
            self.pos += end.len();
            self.expect = Expect::Rest;
        } else {
            self.advance();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use proptest::prelude::*;

    fn line(text: &str, path: &str) -> Option<usize> {
        SourceMap::scan(text).find(path).map(|span| text[..span.start].matches('\n').count() + 1)
    }

    #[test]
    fn attributes_are_found_where_they_are_written() {
        let text = "# { a = 1; }\n{ lib, n ? { a = 2; } }:\nlet x = { job = 1; }; in\nwith lib; {\n  job.web = {\n    type = \"a ${\n      b { type = 1; } }\";\n    group.g = rec {\n      network = [\n        { mode = 1; }\n        {\n          mode = ''}{ ''${ ${ x.y } '''x'';\n          mode2 = 1; } ];\n      inherit count;\n      \"a b\".c =\n        let y = 1; in { d = [ x { e = 1; } ]; };\n    };\n  };\n}\n";
        for (path, expected) in [
            ("job", 5),
            ("job.web", 5),
            ("job.web.type", 6),
            ("job.web.group", 8),
            ("job.web.group.g.network[0].mode", 10),
            ("job.web.group.g.network[1].mode", 12),
            ("job.web.group.g.network[1].mode2", 13),
            ("job.web.group.g.count", 14),
            ("job.web.group.g.a b.c", 15),
            ("job.web.group.g.a b.c.d", 16),
            // A computed attribute maps to the nearest enclosing one.
            ("job.web.group.g.a b.c.d[1].e", 16),
            ("job.web.group.g.task.x.driver", 8),
        ] {
            assert_eq!(line(text, path), Some(expected), "{path}");
        }
        assert_eq!(line(text, "other"), None);
        assert_eq!(line("{ a }: a", "a"), None);
    }

    #[test]
    fn paths_are_bounded() {
        let text = |n: usize| format!("{{ {} = 1; }}", "a".repeat(n));
        assert!(SourceMap::scan(&text(MAX_PATH_BYTES)).find(&"a".repeat(MAX_PATH_BYTES)).is_some());
        assert!(SourceMap::scan(&text(MAX_PATH_BYTES + 1)).find(&"a".repeat(MAX_PATH_BYTES + 1)).is_none());
        let many: String = (0..=MAX_SPANS).map(|i| format!("a{i}=1;")).collect();
        assert_eq!(SourceMap::scan(&format!("{{{many}}}")).spans.len(), MAX_SPANS);
    }

    proptest! {
        #[test]
        fn any_text_yields_valid_spans(text in "[a-c{}\\[\\]()\"'$=;:.,# é\\\\\n]{0,80}") {
            let map = SourceMap::scan(&text);
            for span in map.spans.values() {
                prop_assert!(text.get(span.clone()).is_some());
            }
        }
    }
}
