//! Removes secret values from the text that a node reports about an allocation.

use crate::{
    Input,
    events::{WAITING_FOR_ADDRESS, WAITING_FOR_EXIT, WAITING_FOR_WRITER},
};
use floe_model::{phrase::Phrase, secret::UNUSABLE};
use std::ops::Range;

const REDACTED: &str = "[redacted]";
/// Shorter values occur in any text.
const MIN_BYTES: usize = 4;
/// Shorter values are removed only as whole words.
const MIN_EMBEDDED_BYTES: usize = 8;
/// How much of a value must be left where a cut has split it.
const MIN_CUT_BYTES: usize = 6;
/// A word of this length is also removed without the rest of its value.
const MIN_WORD_BYTES: usize = 16;
/// Servers recognize these beginnings, so a password such as `secret` must not change them.
const KEPT_PREFIXES: [&str; 5] = [UNUSABLE, Phrase::MissingInput.as_str(), WAITING_FOR_ADDRESS, WAITING_FOR_EXIT, WAITING_FOR_WRITER];

/// Replaces the values in `text`, also where quoting or a URL has changed them.
pub fn redact<'a>(text: &str, values: impl IntoIterator<Item = &'a str>) -> String {
    let (prefix, text) = text.split_at(KEPT_PREFIXES.iter().find(|prefix| text.starts_with(**prefix)).map_or(0, |prefix| prefix.len()));
    let (plain, origins): (Vec<u8>, Vec<Range<usize>>) = decode(text).unzip();
    let mut is_hidden = vec![false; text.len()];
    for part in values.into_iter().flat_map(parts).flat_map(|part| [Some(part.to_owned()), as_url_path(part)]).flatten() {
        let needle: Vec<u8> = decode(&part).map(|(byte, _)| byte).collect();
        for origin in find(&plain, &needle).into_iter().filter_map(|found| origins.get(found)).flatten() {
            is_hidden.get_mut(origin.clone()).unwrap_or_default().fill(true);
        }
    }
    let mut result = prefix.to_owned();
    for (at, character) in text.char_indices() {
        if is_hidden.get(at) == Some(&false) {
            result.push(character);
        } else if !result.ends_with(REDACTED) {
            result.push_str(REDACTED);
        }
    }
    result
}

/// The lines of a value, its long words, and the passwords of its URLs.
fn parts(value: &str) -> impl Iterator<Item = &str> {
    let words = value.split(|c: char| c.is_whitespace() || ":=,;@\"'".contains(c)).filter(|word| word.len() >= MIN_WORD_BYTES);
    let passwords = value.split("://").skip(1).filter_map(|rest| Some(rest.split_once('@')?.0.split_once(':')?.1));
    value.split(char::is_control).map(str::trim).chain(words).chain(passwords)
}

/// What a URL's path keeps of a value, unless that is the same.
fn as_url_path(value: &str) -> Option<String> {
    Some(value.split(['?', '#']).next()?.replace('\\', "/")).filter(|path| path != value)
}

/// The bytes of a text without case, backslashes and percent-encoding, each with its place in the text.
fn decode(text: &str) -> impl Iterator<Item = (u8, Range<usize>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let start = at;
        loop {
            let literal = *text.as_bytes().get(at)?;
            let encoded = text.get(at + 1..at + 3).filter(|_| literal == b'%').and_then(|digits| u8::from_str_radix(digits, 16).ok());
            at += if encoded.is_some() { 3 } else { 1 };
            let byte = encoded.unwrap_or(literal);
            if byte != b'\\' {
                return Some((byte.to_ascii_lowercase(), start..at));
            }
        }
    })
}

fn find(text: &[u8], needle: &[u8]) -> Vec<Range<usize>> {
    if needle.len() < MIN_BYTES {
        return Vec::new();
    }
    let is_in_word = |at: usize| text.get(at).is_some_and(u8::is_ascii_alphanumeric);
    let is_word = |found: &Range<usize>| !found.start.checked_sub(1).is_some_and(is_in_word) && !is_in_word(found.end);
    let whole = text.windows(needle.len()).enumerate().filter(|(_, window)| *window == needle).map(|(at, _)| at..at + needle.len());
    let mut found: Vec<_> = whole.filter(|found| needle.len() >= MIN_EMBEDDED_BYTES || is_word(found)).collect();
    // A response is cut at its end. A command's output is cut at its start, and follows the message's first colon.
    let output_start = text.windows(2).position(|pair| pair == b": ").map_or(0, |at| at + 2);
    for length in MIN_CUT_BYTES..needle.len().min(text.len() + 1) {
        if text.ends_with(needle.split_at(length).0) {
            found.push(text.len() - length..text.len());
        }
        if text.get(output_start..output_start + length).is_some_and(|start| needle.ends_with(start)) {
            found.push(output_start..output_start + length);
        }
    }
    found
}

impl Input {
    /// The text that a task, its configuration or another program may have supplied.
    pub fn text_mut(&mut self) -> Option<&mut String> {
        match self {
            Input::PrepareFailed(text)
            | Input::SetupMessage(text)
            | Input::RegistrationFailed(text)
            | Input::PrefetchFailed { error: text, .. }
            | Input::StartFailed { error: text, .. }
            | Input::DownloadFailed { error: text, .. }
            | Input::DriverMessage { message: text, .. }
            | Input::Pulling { message: text, .. }
            | Input::Token { message: text, .. }
            | Input::Template { message: text, .. }
            | Input::ScriptSucceeded { message: text, .. }
            | Input::ScriptFailed { message: text, .. } => Some(text),
            Input::Exited { exit, .. } => exit.error.as_mut(),
            Input::Condition { message, .. } => message.as_mut(),
            Input::Checked { result, .. } => Some(&mut result.output),
            Input::Prepared
            | Input::Prefetched
            | Input::Started { .. }
            | Input::Downloading { .. }
            | Input::OomKills { .. }
            | Input::Restart { .. }
            | Input::RestartImmediately { .. }
            | Input::RestartTasks { .. }
            | Input::RestartAll(_)
            | Input::Pause(_)
            | Input::Signaled { .. }
            | Input::Stop { .. }
            | Input::SkipShutdownDelay
            | Input::Disconnected { .. }
            | Input::DiskExceeded { .. }
            | Input::DiskPressure { .. }
            | Input::Updated(_)
            | Input::Cleaned
            | Input::Tick => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::redact;

    #[test]
    fn values_go_in_each_form() {
        let values = ["p\"é ss/W0rd", "postgres://app:hunter2@db", "line-one\nline-two", "secret", "80", "swordfish9", "fish9-and-chips"];
        for (text, expected) in [
            (r#"run "tool p\"é ss/W0rd"."#, r#"run "tool [redacted]"."#),
            ("GET /p%22%C3%A9%20ss%2Fw0rd failed", "GET /[redacted] failed"),
            ("wrong password hunter2", "wrong password [redacted]"),
            (r"line-one\nline-two", r"[redacted]\n[redacted]"),
            ("-pswordfish9-and-chips!", "-p[redacted]!"),
            ("exit code 1: rdfish9 and swordfi", "exit code 1: [redacted] and [redacted]"),
            ("cannot use secret in secrets/80: secret", "cannot use secret in secrets/80: [redacted]"),
        ] {
            assert_eq!(redact(text, values), expected);
        }
        assert_eq!(redact("http://a/one/two: not found", [r"one\two?three"]), "http://a/[redacted]: not found");
    }
}
