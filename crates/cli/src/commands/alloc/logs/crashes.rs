//! Shows the last output of a task that failed while a submission is monitored, once per distinct failure.

use super::{
    merge::NODE_TIMEOUT,
    reader::{Line, Options, Reader, Source, is_not_started, status},
};
use crate::output::{self, Progress};
use floe_api::{ApiClient, node::LogKind, types::AllocationListStub};
use floe_model::{
    Timestamp,
    alloc::{TaskEvent, event},
};
use std::collections::{BTreeMap, BTreeSet};

/// The number of lines shown from each stream. They are separate, so that output flushed at exit cannot displace a traceback.
const LINES: [(LogKind, usize); 2] = [(LogKind::Stdout, 10), (LogKind::Stderr, 30)];
/// Longer lines are cut.
const MAX_LINE_CHARS: usize = 500;
/// How many failures of one task are examined. This bounds the requests for a group with many allocations.
const MAX_FAILURES: usize = 10;

/// How many lines of later runs may follow the failed one when its output is read.
const LATER_LINES: usize = 200;

/// How many lines are searched for a task's error. A trace may follow it.
const TRACE_LINES: usize = 500;

/// The times between which one run of a task wrote its output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Run {
    since: Option<Timestamp>,
    until: Option<Timestamp>,
}

impl Run {
    /// The run to which the event at `position` belongs.
    pub(crate) fn of(events: &[TaskEvent], position: usize) -> Self {
        let mut earlier = events.iter().take(position).rev().skip_while(|e| e.event_type != event::STARTED);
        // The shim reads a run's last output after it has taken the exit's time, but before the restart is decided.
        let since = earlier.find(|e| [event::TERMINATED, event::RESTARTING].contains(&e.event_type.as_str()));
        let until = events.iter().skip(position).find(|e| e.event_type == event::RESTARTING);
        Self { since: since.map(|e| Timestamp(e.time)), until: until.map(|e| Timestamp(e.time)) }
    }
}

/// What has been shown for one task of a group.
#[derive(Default)]
struct Shown {
    failures: usize,
    /// The lines, as returned by `normalize`.
    lines: BTreeSet<String>,
}

#[derive(Default)]
pub(crate) struct CrashOutput {
    /// By group and task.
    shown: BTreeMap<(String, String), Shown>,
    /// The nodes whose logs could not be read. They are not asked again, because each attempt delays the monitor.
    failed_nodes: BTreeSet<String>,
    is_denied: bool,
}

impl CrashOutput {
    /// Prints what `task` wrote in a failed run, unless the same output has been shown before.
    pub(crate) async fn show(&mut self, client: &ApiClient, progress: &mut Progress, alloc: &AllocationListStub, task: &str, run: Run) {
        let shown = self.shown.entry((alloc.task_group.clone(), task.to_owned())).or_default();
        if self.is_denied || shown.failures >= MAX_FAILURES || self.failed_nodes.contains(alloc.node_id.as_str()) {
            return;
        }
        shown.failures += 1;
        let id = output::id(alloc.id.as_str(), false);
        let lines = match last_output(client, alloc, task, run).await {
            Ok(lines) => lines,
            Err(error) if error.downcast_ref().is_some_and(is_not_started) => return,
            Err(error) if status(&error) == Some(403) => {
                self.is_denied = true;
                return progress.println("  the task's output is not shown: the token lacks the read-logs capability");
            }
            Err(error) => {
                self.failed_nodes.insert(alloc.node_id.to_string());
                return progress.println(&format!("  cannot read the output of task {task:?} of {id}: {error}"));
            }
        };
        // Standard error identifies the failure, if there is any: standard output also has unrelated lines.
        let has_stderr = lines.iter().any(|(kind, _)| *kind == LogKind::Stderr);
        let identifying = lines.iter().filter(|(kind, _)| !has_stderr || *kind == LogKind::Stderr);
        let known = shown.lines.len();
        // The empty line makes the first failure new even if there is no output.
        shown.lines.extend(identifying.map(|(_, line)| normalize(line)).chain([String::new()]));
        if shown.lines.len() == known {
            return;
        }
        if lines.is_empty() {
            return progress.println(&format!("  task {task:?} of {id} wrote no output"));
        }
        let region = output::region_flag(client.region());
        progress.println(&format!("  last output of task {task:?} (for more: floe logs{region} {id} {task}):"));
        for (_, line) in &lines {
            let text = String::from_utf8_lossy(&line.bytes);
            let mut chars = text.trim_end().chars();
            let start: String = chars.by_ref().take(MAX_LINE_CHARS).collect();
            progress.println(&format!("    | {start}{}", if chars.next().is_some() { "..." } else { "" }));
        }
    }
}

/// The line of a task's last output that says best why it has failed.
pub(crate) async fn own_error(client: &ApiClient, alloc: &AllocationListStub, task: &str) -> Option<String> {
    for kind in [LogKind::Stderr, LogKind::Stdout] {
        let options = Options { tail_lines: Some(TRACE_LINES), whole_lines: true, timeout: Some(NODE_TIMEOUT), ..Options::default() };
        let mut lines = Vec::new();
        let keep = |line: Line| {
            lines.push(String::from_utf8_lossy(&line.bytes).trim_end().to_owned());
            Ok(())
        };
        Reader::new(client, Source::new(alloc, task, kind), options).backlog(keep).await.ok()?;
        if let Some(line) = most_telling(&lines) {
            return Some(output::one_line(&line.chars().take(MAX_LINE_CHARS).collect::<String>()));
        }
    }
    None
}

/// The last line that names an error, or else the last one. Python puts that after its trace, and Ruby and Java before. The lines of a
/// trace are indented, or start with a path.
fn most_telling(lines: &[String]) -> Option<&String> {
    let names_error = |line: &&String| {
        let lower = line.to_lowercase();
        !line.starts_with([' ', '\t', '/']) && ["error", "exception", "fatal", "panic"].iter().any(|word| lower.contains(word))
    };
    lines.iter().rfind(names_error).or_else(|| lines.iter().rfind(|line| !line.is_empty()))
}

/// The run's last lines of both streams, in order of time.
async fn last_output(client: &ApiClient, alloc: &AllocationListStub, task: &str, run: Run) -> anyhow::Result<Vec<(LogKind, Line)>> {
    let mut lines = Vec::new();
    for (kind, count) in LINES {
        let tail_lines = Some(count + LATER_LINES);
        let options = Options { tail_lines, since: run.since, whole_lines: true, timeout: Some(NODE_TIMEOUT), ..Options::default() };
        let mut stream = Vec::new();
        let keep = |line| {
            stream.push((kind, line));
            Ok(())
        };
        Reader::new(client, Source::new(alloc, task, kind), options).backlog(keep).await?;
        let own = stream.partition_point(|(_, line)| run.until.is_none() || line.time <= run.until);
        // If later runs have displaced all of it, theirs is the best output there is.
        if own > 0 || stream.len() < count + LATER_LINES {
            stream.truncate(own);
        }
        lines.extend(stream.split_off(stream.len().saturating_sub(count)));
    }
    lines.sort_by_key(|(_, line)| line.time);
    Ok(lines)
}

/// Drops the words with digits, such as times, process IDs and addresses, which differ between repeats of one failure.
fn normalize(line: &Line) -> String {
    let text = String::from_utf8_lossy(&line.bytes);
    text.split_whitespace().filter(|word| !word.contains(|c: char| c.is_ascii_digit())).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_is_found_before_or_after_its_trace() {
        for (output, expected) in [
            ("Traceback:\n  File \"errors.py\"\nKeyError: 'A'", Some("KeyError: 'A'")),
            (
                "PG::UndefinedColumn: ERROR: no column\n/app/errors.rb:12:in 'raise'\nTasks: TOP => db:migrate",
                Some("PG::UndefinedColumn: ERROR: no column"),
            ),
            ("starting\nsh: migrate: not found\n", Some("sh: migrate: not found")),
            ("", None),
        ] {
            assert_eq!(most_telling(&output.lines().map(str::to_owned).collect::<Vec<_>>()).map(String::as_str), expected);
        }
    }
}
