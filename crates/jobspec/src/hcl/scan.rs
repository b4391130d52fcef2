//! A pre-parse scan of HCL text that checks bracket matching and enforces nesting and count limits.
//!
//! The scan is needed because the hcl-edit parser takes quadratic time (it compares each object key with all the others), and stops at
//! depth 64 without reporting which bracket is open. The scan recognises strings, heredocs, templates and comments exactly as the parser
//! does, so the parser never sees code that the scan treated as text.

use crate::{
    diagnostic::{Error, Fallible, Location, Span},
    limits::{MAX_DEPTH, MAX_ENTRIES, MAX_TOKENS},
};

enum Mode<'a> {
    /// Inside `{`, `[` or `(`, or `${` and `%{`: code until the byte `close`.
    Code { close: u8, entries: usize },
    /// Inside quotes.
    Quote,
    /// Inside a heredoc.
    Heredoc { delimiter: &'a str },
}

struct Frame<'a> {
    mode: Mode<'a>,
    start: usize,
}

struct Scanner<'a> {
    text: &'a str,
    source: u32,
    pos: usize,
    stack: Vec<Frame<'a>>,
    depth: usize,
    tokens: usize,
}

/// Checks a whole file.
pub(crate) fn check(text: &str, source: u32) -> Fallible<()> {
    Scanner { text, source, pos: 0, stack: Vec::new(), depth: 0, tokens: 0 }.run()
}

/// Checks a bare template, such as the content of a JSON string.
pub(crate) fn check_template(text: &str, source: u32) -> Fallible<()> {
    // A bare template follows the rules of an unterminated heredoc: the only escapes are `$${` and `%%{`.
    let stack = vec![Frame { mode: Mode::Heredoc { delimiter: "" }, start: 0 }];
    Scanner { text, source, pos: 0, stack, depth: 0, tokens: 0 }.run()
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-' || byte >= 0x80
}

impl<'a> Scanner<'a> {
    fn run(mut self) -> Fallible<()> {
        while self.pos < self.text.len() {
            match self.stack.last().map(|frame| &frame.mode) {
                None | Some(Mode::Code { .. }) => self.code()?,
                Some(Mode::Quote) => self.quote()?,
                Some(Mode::Heredoc { delimiter }) => self.heredoc(delimiter)?,
            }
        }
        match self.stack.pop() {
            None => Ok(()),
            Some(Frame { mode: Mode::Heredoc { delimiter: "" }, .. }) => Ok(()),
            Some(frame) => Err(self.unclosed(&frame)),
        }
    }

    fn rest(&self) -> &'a str {
        self.text.get(self.pos..).unwrap_or("")
    }
    fn byte(&self, offset: usize) -> u8 {
        self.text.as_bytes().get(self.pos + offset).copied().unwrap_or(0)
    }
    fn span(&self, start: usize, len: usize) -> Location {
        Location::Text(Span::new(self.source, start..start + len))
    }

    fn unclosed(&self, frame: &Frame<'_>) -> Box<Error> {
        let (len, message) = match &frame.mode {
            Mode::Code { close: b'}', .. } => (1, "this { is never closed: add } where the block ends".to_owned()),
            Mode::Code { close, .. } => (1, format!("this bracket is never closed: add {}", char::from(*close))),
            Mode::Quote => (1, "this string is never closed: add \" at its end".to_owned()),
            Mode::Heredoc { delimiter } => (2, format!("this heredoc is never closed: add a line with only {delimiter} at its end")),
        };
        Error::new(&self.span(frame.start, len), message)
    }

    fn count_token(&mut self) -> Fallible<()> {
        self.tokens += 1;
        if self.tokens > MAX_TOKENS {
            return Err(Error::fatal(&self.span(self.pos, 1), format!("the file has more than {MAX_TOKENS} tokens, the limit")));
        }
        Ok(())
    }

    fn open(&mut self, mode: Mode<'a>, len: usize) -> Fallible<()> {
        self.count_token()?;
        if matches!(mode, Mode::Code { .. }) {
            self.depth += 1;
            if self.depth > MAX_DEPTH {
                return Err(Error::fatal(&self.span(self.pos, len), format!("nested deeper than {MAX_DEPTH} levels, the limit")));
            }
        }
        self.stack.push(Frame { mode, start: self.pos });
        self.pos += len;
        Ok(())
    }

    fn close(&mut self) -> Fallible<()> {
        let found = self.byte(0);
        self.count_token()?;
        match self.stack.pop() {
            Some(Frame { mode: Mode::Code { close, .. }, .. }) if close == found => {
                self.depth = self.depth.saturating_sub(1);
                self.pos += 1;
                Ok(())
            }
            None => Err(Error::new(&self.span(self.pos, 1), format!("{} closes nothing: remove it", char::from(found)))),
            Some(frame) => Err(self.mismatched(&frame, found)),
        }
    }

    fn mismatched(&self, frame: &Frame<'_>, found: u8) -> Box<Error> {
        let line = self.text.get(..frame.start).unwrap_or("").matches('\n').count() + 1;
        let expected = match frame.mode {
            Mode::Code { close, .. } => char::from(close),
            _ => '"',
        };
        let message = format!("expected {expected} to close the bracket that was opened on line {line}, found {}", char::from(found));
        Error::new(&self.span(self.pos, 1), message)
    }

    fn count_entry(&mut self) -> Fallible<()> {
        let location = self.span(self.pos, 1);
        if let Some(Frame { mode: Mode::Code { close: b'}', entries }, .. }) = self.stack.last_mut() {
            *entries += 1;
            if *entries > MAX_ENTRIES {
                return Err(Error::fatal(&location, format!("more than {MAX_ENTRIES} entries in one {{ }}, the limit")));
            }
        }
        Ok(())
    }

    fn code(&mut self) -> Fallible<()> {
        let next = self.byte(1);
        match self.byte(0) {
            b'#' => self.skip_line(),
            b'/' if next == b'/' => self.skip_line(),
            b'/' if next == b'*' => self.skip_comment()?,
            b'"' => self.open(Mode::Quote, 1)?,
            b'\'' => {
                return Err(Error::new(&self.span(self.pos, 1), "strings need double quotes: write \" instead of '"));
            }
            b'{' => self.open(Mode::Code { close: b'}', entries: 0 }, 1)?,
            b'[' => self.open(Mode::Code { close: b']', entries: 0 }, 1)?,
            b'(' => self.open(Mode::Code { close: b')', entries: 0 }, 1)?,
            b'}' | b']' | b')' => self.close()?,
            b'<' if next == b'<' => self.heredoc_start()?,
            b'=' | b'!' | b'<' | b'>' if next == b'=' => self.symbol(2)?,
            b'=' if next == b'>' => self.symbol(2)?,
            b'=' | b':' => {
                self.count_entry()?;
                self.symbol(1)?;
            }
            byte if is_word(byte) => {
                self.count_token()?;
                self.pos += self.rest().bytes().take_while(|b| is_word(*b)).count();
            }
            b' ' | b'\t' | b'\r' | b'\n' => self.pos += 1,
            _ => self.symbol(1)?,
        }
        Ok(())
    }

    fn symbol(&mut self, len: usize) -> Fallible<()> {
        self.count_token()?;
        self.pos += len;
        Ok(())
    }

    fn skip_line(&mut self) {
        self.pos += self.rest().find('\n').unwrap_or(self.rest().len());
    }

    fn skip_comment(&mut self) -> Fallible<()> {
        match self.rest().get(2..).and_then(|rest| rest.find("*/")) {
            Some(len) => {
                self.pos += len + 4;
                Ok(())
            }
            None => Err(Error::new(&self.span(self.pos, 2), "this comment is never closed: add */")),
        }
    }

    fn heredoc_start(&mut self) -> Fallible<()> {
        let head = self.rest().get(2..).unwrap_or("");
        let head = head.strip_prefix('-').unwrap_or(head);
        let delimiter = head.get(..head.bytes().take_while(|b| is_word(*b)).count()).unwrap_or("");
        let tail = head.get(delimiter.len()..).unwrap_or("");
        if delimiter.is_empty() || !(tail.starts_with('\n') || tail.starts_with("\r\n")) {
            let message = "expected a word and a line break after <<, for example <<EOF";
            return Err(Error::new(&self.span(self.pos, 2), message));
        }
        let line = self.rest().find('\n').map_or(self.rest().len(), |index| index + 1);
        let start = self.pos;
        self.open(Mode::Heredoc { delimiter }, line)?;
        if self.heredoc_end(delimiter) {
            // Reject an empty heredoc. The parser would continue to the next occurrence of the delimiter, so it and the scan would disagree
            // on what is code.
            return Err(Error::new(&self.span(start, 2), "this text is empty: write \"\" instead of a heredoc"));
        }
        Ok(())
    }

    /// Ends the heredoc if the current line is its closing delimiter, and returns whether it did. Must be called at the start of a line.
    fn heredoc_end(&mut self, delimiter: &str) -> bool {
        let line = self.rest().trim_start_matches([' ', '\t']);
        let ends = !delimiter.is_empty() && line.strip_prefix(delimiter).is_some_and(|tail| !tail.bytes().next().is_some_and(is_word));
        if ends {
            self.pos += self.rest().len() - line.len() + delimiter.len();
            self.stack.pop();
        }
        ends
    }

    /// Consumes an escape or the start of an interpolation, and returns whether there was one.
    fn eat_template_marker(&mut self) -> Fallible<bool> {
        let rest = self.rest();
        if rest.starts_with("$${") || rest.starts_with("%%{") {
            self.pos += 3;
            return Ok(true);
        }
        if rest.starts_with("${") || rest.starts_with("%{") {
            self.open(Mode::Code { close: b'}', entries: 0 }, 2)?;
            return Ok(true);
        }
        Ok(false)
    }

    fn heredoc(&mut self, delimiter: &'a str) -> Fallible<()> {
        if self.eat_template_marker()? {
            return Ok(());
        }
        let line_break = self.byte(0) == b'\n';
        self.pos += 1;
        if line_break {
            self.heredoc_end(delimiter);
        }
        Ok(())
    }

    fn quote(&mut self) -> Fallible<()> {
        if self.eat_template_marker()? {
            return Ok(());
        }
        match self.byte(0) {
            b'\\' => self.pos += 2,
            b'"' => {
                self.pos += 1;
                self.stack.pop();
            }
            b'\n' => {
                let start = self.stack.last().map_or(self.pos, |frame| frame.start);
                let message = "this string has no closing \" on its line: close it, or write a multi-line string as <<EOF ... EOF";
                return Err(Error::new(&self.span(start, 1), message));
            }
            _ => self.pos += 1,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn error_message(text: &str) -> String {
        check(text, 0).unwrap_err().message
    }

    #[test]
    fn text_and_comments_are_not_code() {
        for text in [
            "a = \"}{)(\" # }\n// {\n/* ( */ b = 1\n",
            "a = <<EOF\n } ] ${ x({a = 1}) } $${ %%{\n  EOFX\nEOF\n",
            "a = <<-EOF\n  }\n  EOF\nb = \"\\\"{ ${ \"${x}\" } \"\n",
            "a = b <= c ? 1 : 2\n",
        ] {
            assert!(check(text, 0).is_ok(), "{text}: {:?}", check(text, 0));
        }
    }

    #[test]
    fn errors_name_the_unclosed_construct() {
        assert!(error_message("job \"x\" {\n").contains("this { is never closed"));
        assert!(error_message("a = [1\n}\n").contains("expected ] to close the bracket that was opened on line 1, found }"));
        assert!(error_message("a = \"x\nb = 1\n").contains("no closing \""));
        assert!(error_message("a = <<EOF\nx\n").contains("only EOF"));
        assert!(error_message("a = <<EOF\nEOF\n").contains("this text is empty"));
        assert!(error_message("}\n").contains("closes nothing"));
        assert!(error_message("/* x").contains("never closed"));
        assert!(error_message("a = 'x'").contains("double quotes"));
        assert!(error_message("a = \"${\"").contains("never closed"));
    }

    #[test]
    fn depth_is_bounded() {
        let nested = |n: usize| format!("a = {}1{}\n", "[".repeat(n), "]".repeat(n));
        assert!(check(&nested(MAX_DEPTH), 0).is_ok());
        assert!(error_message(&nested(MAX_DEPTH + 1)).contains("deeper than 32 levels"));
    }

    #[test]
    fn entries_are_bounded() {
        let object = |n: usize| format!("a = {{{}}}\n", (0..n).map(|i| format!("k{i} = 1,")).collect::<String>());
        assert!(check(&object(MAX_ENTRIES), 0).is_ok());
        assert!(error_message(&object(MAX_ENTRIES + 1)).contains("more than 1024 entries"));
    }

    #[test]
    fn tokens_are_bounded() {
        let words = |n: usize| "x ".repeat(n);
        assert!(check(&words(MAX_TOKENS), 0).is_ok());
        assert!(error_message(&words(MAX_TOKENS + 1)).contains("more than 200000"));
    }
}
