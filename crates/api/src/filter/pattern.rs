//! Regular expressions for `matches`, with Go's character classes and a predictable cost.
//!
//! Worst-case matching time is proportional to the compiled size times the text length. Each byte of text therefore costs one step per
//! [`STEP_BYTES`] of compiled pattern.

use super::MAX_PATTERN_BYTES;
use regex::{Regex, RegexBuilder};

/// Matching one byte of text costs one step per this many bytes of compiled pattern. A step was measured at no more than about 60 ns.
const STEP_BYTES: usize = 512;

/// A compiled pattern.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    regex: Regex,
    steps_per_byte: usize,
}

impl Pattern {
    /// # Errors
    /// Returns a message if the pattern is invalid or larger than [`MAX_PATTERN_BYTES`].
    pub(super) fn compile(text: &str) -> Result<Pattern, String> {
        let text = with_ascii_classes(text);
        let mut size = STEP_BYTES;
        loop {
            match RegexBuilder::new(&text).size_limit(size).dfa_size_limit(MAX_PATTERN_BYTES).build() {
                Ok(regex) => return Ok(Pattern { regex, steps_per_byte: size / STEP_BYTES }),
                Err(regex::Error::CompiledTooBig(_)) if size < MAX_PATTERN_BYTES => size *= 2,
                Err(regex::Error::CompiledTooBig(_)) => return Err(format!("the pattern needs more than {MAX_PATTERN_BYTES} bytes")),
                // The error's last line has the reason; the earlier lines repeat the pattern.
                Err(other) => {
                    let message = other.to_string();
                    let reason = message.lines().last().unwrap_or(&message).trim().trim_start_matches("error: ");
                    return Err(format!("invalid pattern: {reason}"));
                }
            }
        }
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// The cost of matching `text`, in steps.
    pub(super) fn steps(&self, text: &str) -> u64 {
        u64::try_from(text.len().saturating_mul(self.steps_per_byte)).unwrap_or(u64::MAX)
    }
}

/// Rewrites `\w`, `\d`, `\s` and `\b` to be ASCII-only, as in Go. Rust's Unicode classes are a hundred times larger.
fn with_ascii_classes(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 16);
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next() {
            Some('d') => out.push_str("[0-9]"),
            Some('D') => out.push_str("[^0-9]"),
            Some('w') => out.push_str("[0-9A-Za-z_]"),
            Some('W') => out.push_str("[^0-9A-Za-z_]"),
            Some('s') => out.push_str(r"[\t\n\f\r ]"),
            Some('S') => out.push_str(r"[^\t\n\f\r ]"),
            Some('b') => out.push_str(r"(?-u:\b)"),
            Some('B') => out.push_str(r"(?-u:\B)"),
            other => {
                out.push('\\');
                out.extend(other);
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn character_classes_match_go() {
        for (pattern, text, expected) in [
            (r"^\w+$", "web_1", true),
            (r"^\w+$", "wéb", false),
            (r"^[\w-]+$", "web-1", true),
            (r"^[^\w-]+$", "web-1", false),
            (r"^\d$", "٣", false),
            (r"^\D$", "é", true),
            (r"^\S\s\S$", "a b", true),
            (r"^\S\s\S$", "a\u{a0}b", false),
            (r"\bb\b", "a b", true),
            (r"a\Bb", "ab", true),
            (r"^\\w$", r"\w", true),
            (r"^.$", "é", true),
            (r"(?i)^WEB$", "web", true),
        ] {
            assert_eq!(Pattern::compile(pattern).unwrap().is_match(text), expected, "{pattern} on {text}");
        }
        assert_eq!(Pattern::compile("\\").unwrap_err(), "invalid pattern: incomplete escape sequence, reached end of pattern prematurely");
    }

    #[test]
    fn cost_grows_with_compiled_size() {
        let steps = |pattern: &str| Pattern::compile(pattern).unwrap().steps("0123456789");
        assert_eq!(steps("^web"), 10);
        assert!((20..=80).contains(&steps(r"^(web|db|cache)-[0-9a-f]{8}$")));
        let largest = steps("(?:[01]*1){200}");
        assert!((160..=640).contains(&largest), "{largest}");
        assert_eq!(Pattern::compile("(?:[01]*1){2000}").unwrap_err(), format!("the pattern needs more than {MAX_PATTERN_BYTES} bytes"));
    }
}
