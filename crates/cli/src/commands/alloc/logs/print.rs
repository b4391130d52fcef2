//! Prints log lines with their prefixes and times. On a terminal, control characters are escaped.

use super::reader::{Line, Source};
use crate::output;
use floe_api::node::LogKind;
use floe_model::Timestamp;
use std::{
    borrow::Cow,
    io::{IsTerminal, Write},
};

/// The width of a formatted time.
const TIME_WIDTH: usize = "2026-01-31T06:00:00.000Z".len();
/// The amount of buffered output that causes a write.
const BUFFER_BYTES: usize = 64 << 10;

pub(super) struct Printer {
    /// The width of the task names in prefixes, or `None` for no prefixes.
    task_width: Option<usize>,
    timestamps: bool,
    /// Whether a task's standard error goes to standard error.
    is_split: bool,
    stdout_is_terminal: bool,
    stderr_is_terminal: bool,
    buffer: Vec<u8>,
}

impl Printer {
    /// For one task.
    pub(super) fn plain(timestamps: bool, is_split: bool) -> Self {
        let (stdout_is_terminal, stderr_is_terminal) = (output::is_terminal(), std::io::stderr().is_terminal());
        Self { task_width: None, timestamps, is_split, stdout_is_terminal, stderr_is_terminal, buffer: Vec::new() }
    }

    /// For several tasks.
    pub(super) fn prefixed(timestamps: bool) -> Self {
        Self { task_width: Some(0), ..Self::plain(timestamps, false) }
    }

    pub(super) fn shows_times(&self) -> bool {
        self.timestamps
    }

    /// Widens the prefixes to fit this task's name.
    pub(super) fn align(&mut self, task: &str) {
        self.task_width = self.task_width.map(|width| width.max(task.chars().count()));
    }

    /// Prints a line. Standard output is buffered until `flush`.
    pub(super) fn print(&mut self, source: &Source, line: &Line) {
        let mut text = Vec::new();
        if self.timestamps {
            text.extend(format!("{:TIME_WIDTH$} ", line.time.map_or_else(|| "-".to_owned(), format_time)).bytes());
        }
        if let Some(width) = self.task_width {
            let stream = if source.kind == LogKind::Stderr { "err" } else { "out" };
            text.extend(format!("{} {:width$} {stream} | ", source.short_id(), output::one_line(&source.task)).bytes());
        }
        let has_prefix = !text.is_empty();
        text.extend(&line.bytes);
        if has_prefix && !text.ends_with(b"\n") {
            text.push(b'\n');
        }
        if self.is_split && source.kind == LogKind::Stderr {
            self.flush();
            // Ignore write errors, so that a closed standard error does not end standard output.
            let _ = std::io::stderr().write_all(&escape_if(self.stderr_is_terminal, &text));
        } else {
            self.buffer.extend_from_slice(&escape_if(self.stdout_is_terminal, &text));
            if self.buffer.len() >= BUFFER_BYTES {
                self.flush();
            }
        }
    }

    pub(super) fn flush(&mut self) {
        output::raw(&std::mem::take(&mut self.buffer));
    }
}

pub(super) fn escape_if(is_terminal: bool, bytes: &[u8]) -> Cow<'_, [u8]> {
    if is_terminal { output::for_terminal(&String::from_utf8_lossy(bytes)).into_bytes().into() } else { bytes.into() }
}

/// RFC 3339 with a fixed number of digits, so that lines align and sort.
fn format_time(time: Timestamp) -> String {
    format!("{}.{:03}Z", output::timestamp(time.0).trim_end_matches('Z'), time.0 / 1_000_000 % 1_000)
}

pub(super) fn no_times_warning(source: &Source) -> String {
    format!(
        "allocation {} has {} of task {:?} without times, as from an older floe version; it may be out of order, or older than -since",
        source.short_id(),
        source.kind.as_str(),
        source.task
    )
}
