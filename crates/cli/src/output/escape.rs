//! Prevents text from jobs, tasks and nodes from controlling the terminal.
//!
//! Text is escaped just before printing, when it is already mixed with floe's own colour codes. Until then those codes carry a random
//! marker, so untrusted text cannot forge them.

use std::{
    fmt::{self, Write},
    hash::{BuildHasher, RandomState},
    sync::LazyLock,
};

/// The prefix of floe's own colour codes: the start of an ANSI escape sequence, followed by a random number. The result is still a valid
/// sequence, so code that measures or strips colours needs no special case.
static MARKER: LazyLock<String> = LazyLock::new(|| format!("\u{1b}[{};", RandomState::new().hash_one(0)));

/// A text colour or weight, identified by its ANSI SGR code. Formatting with `{}` starts the style, and `{:#}` resets it.
#[derive(Clone, Copy)]
pub(super) struct Style(pub(super) u8);

impl fmt::Display for Style {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}m", *MARKER, if f.alternate() { 0 } else { self.0 })
    }
}

/// Control characters, line separators and bidirectional controls.
fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Appends `c`, escaped in JSON notation if necessary, so that escaping a JSON document does not change its meaning.
fn push_escaped(out: &mut String, c: char) {
    match c {
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        // Writing to a string cannot fail.
        c if is_unsafe(c) => _ = write!(out, "\\u{:04x}", u32::from(c)),
        c => out.push(c),
    }
}

/// Escapes unsafe characters including line breaks, for text that must stay on one line. floe's own colour codes keep their marker.
pub(crate) fn one_line(text: &str) -> String {
    let escape = |part: &str| {
        let mut out = String::with_capacity(part.len());
        part.chars().for_each(|c| push_escaped(&mut out, c));
        out
    };
    text.split(MARKER.as_str()).map(escape).collect::<Vec<_>>().join(&MARKER)
}

/// Escapes text for printing: only floe's colours, line breaks and tabs take effect.
pub(crate) fn for_terminal(text: &str) -> String {
    let escape = |part: &str| {
        let (mut out, mut chars) = (String::with_capacity(part.len()), part.chars().peekable());
        while let Some(c) = chars.next() {
            match c {
                '\n' | '\t' => out.push(c),
                '\r' if chars.peek() == Some(&'\n') => out.push(c),
                c => push_escaped(&mut out, c),
            }
        }
        out
    };
    text.split(MARKER.as_str()).map(escape).collect::<Vec<_>>().join("\u{1b}[")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_own_colours_reach_the_terminal() {
        let red = Style(31);
        let text = format!("{red}a{red:#} \u{1b}[31m\u{1b}]0;x\u{7}\u{9b}\u{202e}é\r.\r\n\t");
        let start = "\u{1b}[31ma\u{1b}[0m \\u001b[31m\\u001b]0;x\\u0007\\u009b\\u202eé\\r.";
        assert_eq!(for_terminal(&text), format!("{start}\r\n\t"));
        assert_eq!(for_terminal(&one_line(&one_line(&text))), format!("{start}\\r\\n\\t"));
    }

    #[test]
    fn json_keeps_its_meaning() {
        let value = serde_json::json!({ "a": "\u{1b}\u{7f}\u{9b}\u{2028}\n\\" });
        assert_eq!(serde_json::from_str::<serde_json::Value>(&for_terminal(&format!("{value:#}"))).unwrap(), value);
    }
}
