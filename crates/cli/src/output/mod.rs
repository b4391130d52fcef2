//! Terminal output: views and their renderers, colours, short IDs and one-line errors.

pub(crate) mod diff;
mod escape;
pub(crate) mod layout;
mod progress;
mod region;
mod render;
pub(crate) mod template;
mod text;
mod view;

pub(crate) use escape::{for_terminal, one_line};
pub(crate) use floe_os::unix_nanos as now_nanos;
pub(crate) use layout::Layout;
pub(crate) use progress::Progress;
pub(crate) use region::{REGION, choose_region, in_region, region_flag};
pub(crate) use text::{Text, ToText, either, floe_only, maybe, nomad_only, optional, or_dash, when};
pub(crate) use view::{Sink, View, pairs, row, table};

use crate::args::Global;
use escape::Style;
use floe_model::{Timestamp, ids};
use std::io::{IsTerminal, Write};

const BOLD: Style = Style(1);
const DIM: Style = Style(2);
const RED: Style = Style(31);
const GREEN: Style = Style(32);
const YELLOW: Style = Style(33);

/// Sets the global colour mode from flags and the environment.
pub(crate) fn choose_colours(global: &Global) {
    let off = global.no_color || std::env::var_os("NOMAD_CLI_NO_COLOR").is_some();
    if off {
        anstream::ColorChoice::Never.write_global();
    } else if global.force_color || std::env::var_os("NOMAD_CLI_FORCE_COLOR").is_some() {
        anstream::ColorChoice::Always.write_global();
    }
}

/// Whether standard output is a terminal.
pub(crate) fn is_terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Prints a line. Exits quietly with status 0 if the write fails, such as on a closed pipe.
pub(crate) fn line(text: impl AsRef<str>) {
    if writeln!(anstream::stdout(), "{}", for_terminal(text.as_ref())).is_err() {
        std::process::exit(0);
    }
}

/// Prints a question, and reads whether the answer is yes.
pub(crate) fn ask(question: &str) -> std::io::Result<bool> {
    raw(format!("{question} [y/N] ").as_bytes());
    read_yes()
}

/// Reads the answer to a question.
pub(crate) fn read_yes() -> std::io::Result<bool> {
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// An error that scripts written for Nomad recognize by another text.
pub(crate) fn either_error(floe: impl Into<anyhow::Error>, nomad: &str) -> anyhow::Error {
    Layout::current().pick(floe.into(), anyhow::anyhow!("{nomad}"))
}

/// Prints bytes unmodified.
pub(crate) fn raw(bytes: &[u8]) {
    let mut out = std::io::stdout();
    if out.write_all(bytes).and_then(|()| out.flush()).is_err() {
        std::process::exit(0);
    }
}

/// Prints an error with its causes.
pub(crate) fn error(error: &anyhow::Error) {
    let mut text = error.to_string();
    // An unreachable agent's error has the root cause and the next step; the HTTP library's layers below it add nothing.
    let is_last = |error: &(dyn std::error::Error + 'static)| {
        matches!(error.downcast_ref::<floe_api::ApiError>(), Some(floe_api::ApiError::Unreachable { .. }))
    };
    if error.downcast_ref().is_some_and(floe_api::ApiError::is_unknown_route) {
        text.insert_str(0, "the agent does not support this command, and may need an upgrade: ");
    }
    for (_, cause) in error.chain().zip(error.chain().skip(1)).take_while(|(parent, _)| !is_last(*parent)) {
        let cause = cause.to_string();
        if !text.ends_with(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
    }
    note(&format!("{RED}Error:{RED:#} {text}"));
}

/// Prints a warning.
pub(crate) fn warning(text: &str) {
    note(&format!("{YELLOW}Warning:{YELLOW:#} {text}"));
}

/// Prints a hint or other side note to standard error.
pub(crate) fn note(text: &str) {
    // A failed write to standard error cannot be reported.
    let _ = writeln!(anstream::stderr(), "{}", for_terminal(text));
}

/// Formats text in bold.
pub(crate) fn bold(text: &str) -> String {
    format!("{BOLD}{text}{BOLD:#}")
}

/// Colours a status by its severity.
pub(crate) fn status(word: &str) -> String {
    let style = match word {
        "running" | "ready" | "complete" | "successful" | "succeeded" | "healthy" | "eligible" | "passing" => GREEN,
        "pending" | "blocked" | "initializing" | "starting" | "unknown" | "disconnected" | "warning" | "degraded" => YELLOW,
        "failed" | "lost" | "down" | "dead" | "unhealthy" | "cancelled" | "canceled" | "ineligible" | "critical" => RED,
        _ => return word.to_owned(),
    };
    format!("{style}{word}{style:#}")
}

/// Formats text as dimmed.
pub(crate) fn dim(text: &str) -> String {
    format!("{DIM}{text}{DIM:#}")
}

/// Quotes a word for a POSIX shell, if it needs that.
pub(crate) fn quote(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Formats an ID: shortened, or in full if `verbose`.
pub(crate) fn id(full: &(impl ToString + ?Sized), verbose: bool) -> String {
    if verbose { full.to_string() } else { ids::short(&full.to_string()).to_owned() }
}

/// Unix nanoseconds as a timestamp in whole seconds, or a placeholder if unset.
pub(crate) fn time(nanos: i64) -> Text {
    if nanos <= 0 { either("-", "N/A") } else { Timestamp(nanos / 1_000_000_000 * 1_000_000_000).to_text() }
}

/// Formats a [`time`] for use in a sentence.
pub(crate) fn timestamp(nanos: i64) -> String {
    View::line(time(nanos)).into_lines().concat()
}

/// Formats the present age of a timestamp.
pub(crate) fn age(nanos: i64) -> String {
    ago(nanos, now_nanos())
}

/// An [`age`], which Nomad's layout replaces with the time if `verbose`.
pub(crate) fn age_or_time(nanos: i64, verbose: bool) -> Text {
    if verbose { either(age(nanos), time(nanos)) } else { age(nanos).to_text() }
}

/// Formats the age of a timestamp in its two largest non-zero units.
pub(crate) fn ago(nanos: i64, now_nanos: i64) -> String {
    if nanos <= 0 {
        return "-".to_owned();
    }
    let seconds = (now_nanos.saturating_sub(nanos) / 1_000_000_000).max(0);
    let units = [(86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
    let mut rest = seconds;
    let mut text = String::new();
    let mut shown = 0;
    for (size, name) in units {
        let n = rest / size;
        rest %= size;
        if (n > 0 || (name == "s" && shown == 0)) && shown < 2 {
            text.push_str(&format!("{n}{name}"));
            shown += 1;
        }
    }
    format!("{text} ago")
}

/// Formats a byte count with a binary unit.
pub(crate) fn bytes(amount: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let (mut rest, mut unit) = (amount as f64, "B");
    for next in units {
        if rest < 1024.0 {
            break;
        }
        (rest, unit) = (rest / 1024.0, next);
    }
    if unit == "B" { format!("{amount} B") } else { format!("{rest:.1} {unit}") }
}

/// Prints data as JSON, or through the template of `-t`.
pub(crate) fn json(data: &impl serde::Serialize) -> anyhow::Result<()> {
    View::json(data)?.print();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_the_shell() {
        assert_eq!(["db-1", "db[0]", "it's $HOME", ""].map(quote), ["db-1", "'db[0]'", r"'it'\''s $HOME'", "''"]);
    }

    #[test]
    fn byte_counts_have_units() {
        assert_eq!([0, 1023, 1024, 1536, 5 << 30].map(bytes), ["0 B", "1023 B", "1.0 KiB", "1.5 KiB", "5.0 GiB"]);
        assert_eq!(bytes(u64::MAX), "16.0 EiB");
    }

    #[test]
    fn ages_are_short() {
        let s = 1_000_000_000;
        assert_eq!(ago(10 * s, 10 * s), "0s ago");
        assert_eq!(ago(10 * s, 100 * s), "1m30s ago");
        assert_eq!(ago(s, s + 90_061 * s), "1d1h ago");
        assert_eq!(ago(20 * s, 10 * s), "0s ago", "the clock went backwards");
        assert_eq!(ago(0, s), "-");
    }
}
