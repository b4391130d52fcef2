//! What is kept of the output of a `backup` block's command: its warnings, and the first and last of its other lines.
//!
//! A database's client names the cause in its first line, and a script in its last. Lines are kept longer than they are shown, so that
//! secrets can be replaced before a cut could split one.

use floe_model::Timestamp;
use floe_storage::operations::Findings;
use std::collections::VecDeque;

/// Starts a line that reports a finding.
const WARNING_PREFIX: &str = "floe-warning: ";
/// Starts the line with the source of a recovery, `archive` or `backup`, and the nanoseconds that its data has reached.
const REACHED_PREFIX: &str = "floe-reached: ";
const KEPT_LINE_BYTES: usize = 4096;
const SHOWN_LINE_CHARS: usize = 300;
const FIRST_LINES: usize = 2;
const LAST_LINES: usize = 2;
const MAX_WARNINGS: usize = 20;
/// An operation's message has 2 KiB in all.
const WARNING_BYTES: usize = 1500;
const WARNING_BYTES_IN_ERROR: usize = 700;

#[derive(Default)]
pub(super) struct Transcript {
    unfinished: Vec<u8>,
    first: Vec<String>,
    last: VecDeque<String>,
    has_gap: bool,
    warnings: Vec<String>,
    warning_count: usize,
    reached: Option<Timestamp>,
    is_from_backup: bool,
}

fn shown(line: &str) -> String {
    let mut chars = line.chars().map(|c| if c.is_control() { ' ' } else { c });
    let start: String = chars.by_ref().take(SHOWN_LINE_CHARS).collect();
    if chars.next().is_some() { start + "..." } else { start }
}

impl Transcript {
    pub(super) fn push(&mut self, data: &[u8]) {
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            self.unfinished.extend(part.iter().take(KEPT_LINE_BYTES.saturating_sub(self.unfinished.len())));
            if part.ends_with(b"\n") {
                self.finish();
            }
        }
    }

    /// Ends the current line.
    pub(super) fn finish(&mut self) {
        let line = String::from_utf8_lossy(&std::mem::take(&mut self.unfinished)).trim().to_owned();
        if let Some(warning) = line.strip_prefix(WARNING_PREFIX) {
            self.warning_count += 1;
            self.warnings.extend((self.warnings.len() < MAX_WARNINGS).then(|| warning.to_owned()));
        } else if let Some((source, time)) = line.strip_prefix(REACHED_PREFIX).and_then(|rest| rest.split_once(' ')) {
            // The first counts, because a dump's own output follows it.
            if self.reached.is_none() {
                (self.reached, self.is_from_backup) = (time.parse().ok().map(Timestamp), source == "backup");
            }
        } else if !line.is_empty() && self.first.len() < FIRST_LINES {
            self.first.push(line);
        } else if !line.is_empty() {
            self.last.push_back(line);
            self.has_gap |= self.last.len() > LAST_LINES && self.last.pop_front().is_some();
        }
    }

    pub(super) fn lines_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.first.iter_mut().chain(&mut self.last).chain(&mut self.warnings)
    }

    pub(super) fn findings(&self) -> Findings {
        Findings { warning: self.warnings_within(WARNING_BYTES), reached: self.reached, is_from_backup: self.is_from_backup }
    }

    fn warnings_within(&self, limit: usize) -> String {
        let (mut listed, mut bytes) = (Vec::new(), 0);
        for warning in self.warnings.iter().map(|line| shown(line)) {
            bytes += warning.len() + 2;
            if bytes > limit && !listed.is_empty() {
                break;
            }
            listed.push(warning);
        }
        let rest = self.warning_count - listed.len();
        listed.extend((rest > 0).then(|| format!("and {rest} more")));
        listed.join("; ")
    }

    /// What explains a failure, with a leading `": "`; empty if the command has printed nothing.
    pub(super) fn explanation(&self) -> String {
        let (first, last) = (self.first.iter().map(|line| shown(line)), self.last.iter().map(|line| shown(line)));
        let output = first.chain(self.has_gap.then(|| "...".to_owned())).chain(last).collect::<Vec<_>>().join(" ");
        let parts = [output, self.warnings_within(WARNING_BYTES_IN_ERROR)];
        parts.iter().filter(|part| !part.is_empty()).map(|part| format!(": {part}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Transcript {
        let mut transcript = Transcript::default();
        text.as_bytes().chunks(7).for_each(|chunk| transcript.push(chunk));
        transcript.finish();
        transcript
    }

    #[test]
    fn a_failure_keeps_its_first_line_whole() {
        let noise = "CONTEXT: a long line of context\n".repeat(100);
        let transcript = of(&format!("ERROR: function unaccent(text) does not exist\nLINE 1\n{noise}\x1b[1mthe end"));
        let expected = ": ERROR: function unaccent(text) does not exist LINE 1 ... CONTEXT: a long line of context  [1mthe end";
        assert_eq!(transcript.explanation(), expected);
        assert_eq!([of("").explanation(), of("a\n\nb\nc\nd\n").explanation()], ["", ": a b c d"]);
    }

    #[test]
    fn warnings_are_listed_up_to_a_limit_and_then_counted() {
        assert_eq!(of("noise\nfloe-warning: one\nfloe-warning: two").findings().warning, "one; two");
        assert_eq!(of("floe-warning: one\nfailed\n").explanation(), ": failed: one");
        assert!(of(&"floe-warning: w\n".repeat(MAX_WARNINGS)).findings().warning.ends_with("w; w"));
        assert!(of(&"floe-warning: w\n".repeat(MAX_WARNINGS + 1)).findings().warning.ends_with("w; and 1 more"));
        let long = of(&format!("floe-warning: {}\n", "é".repeat(9000)).repeat(5)).findings().warning;
        assert!(long.len() <= WARNING_BYTES && long.ends_with("é...; and 3 more"), "{long}");
    }
}
