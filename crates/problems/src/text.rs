//! Helpers for the text of problems.

use floe_model::{Job, Namespace, Nanos, Timestamp, ids::DEFAULT_NAMESPACE};

/// Maximum number of characters in one line of a problem.
const MAX_LINE_CHARS: usize = 400;

/// Makes text one line of bounded length, with control and other invisible characters escaped. Long text is cut between words, so that no
/// part of a secret survives that redaction would miss.
pub fn one_line(text: &str) -> String {
    let (mut line, mut length) = (String::new(), 0);
    for word in text.split_whitespace() {
        length += word.chars().count() + 1;
        line.push_str(if line.is_empty() { "" } else { " " });
        if length > MAX_LINE_CHARS {
            return line + "...";
        }
        line.push_str(&escape(word));
    }
    line
}

/// Escapes control characters and those that reorder text.
pub(crate) fn escape(text: &str) -> String {
    let is_unsafe = |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().fold(String::new(), |mut escaped, c| {
        match is_unsafe(c) {
            true => escaped.extend(c.escape_default()),
            false => escaped.push(c),
        }
        escaped
    })
}

/// Quotes a word for a POSIX shell, if it needs that.
pub(crate) fn shell_word(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// A command that takes the job as its argument.
pub(crate) fn job_command(command: &str, job: &Job) -> String {
    command_in(command, &job.namespace, job.id.as_str())
}

pub(crate) fn command_in(command: &str, namespace: &Namespace, argument: &str) -> String {
    let namespace = if *namespace == DEFAULT_NAMESPACE { String::new() } else { format!(" -namespace {namespace}") };
    let separator = if argument.starts_with('-') { " --" } else { "" };
    format!("floe {command}{namespace}{separator} {}", shell_word(argument))
}

pub(crate) fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A time in whole seconds.
pub(crate) fn time(at: Timestamp) -> Timestamp {
    Timestamp(at.0 - at.0 % 1_000_000_000)
}

/// A duration in whole seconds.
pub(crate) fn duration(span: Nanos) -> Nanos {
    Nanos::from_secs(span.as_millis().max(0) / 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_becomes_one_bounded_line_without_control_characters() {
        assert_eq!(one_line(" a\r\nBcc: b\u{1b}[2J \u{202e}é "), r"a Bcc: b\u{1b}[2J \u{202e}é");
        let longest = "x".repeat(MAX_LINE_CHARS - 1);
        assert_eq!(one_line(&longest), longest);
        assert_eq!(one_line(&format!("a {longest}")), "a ...");
    }

    #[test]
    fn job_ids_stay_one_argument() {
        let command =
            |namespace: &str, id: &str| job_command("logs", &Job { namespace: namespace.into(), id: id.into(), ..Job::default() });
        assert_eq!(command("default", "shop"), "floe logs shop");
        assert_eq!(command("team", "-a'$(b)"), r"floe logs -namespace team -- '-a'\''$(b)'");
    }
}
