//! Interprets restic's output: progress and the summary on stdout, errors on stderr.

use crate::{Progress, error::ErrorKind, repository::Summary};
use serde_json::Value;
use std::{
    collections::{BTreeSet, VecDeque},
    time::{Duration, Instant},
};

/// How many of the last error lines are kept, and how much of each.
const MAX_LINES: usize = 8;
const MAX_LINE_BYTES: usize = 2_048;
/// How many skipped snapshots are remembered.
const MAX_SKIPPED: usize = 1_000;
/// How long restic may retry while it opens the repository. By itself, restic 0.17 and later retries for 15 minutes.
const OPEN_RETRY_LIMIT: Duration = Duration::from_secs(3);
/// How long it may retry later, when giving up costs more.
const RETRY_LIMIT: Duration = Duration::from_secs(300);
/// A longer pause between failures means that requests succeeded in between, which restic 0.14 does not report.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(150);
const ENOENT: u64 = 2;

/// Reports the progress in a line of stdout, and returns the summary if the line is one.
pub(crate) fn read_status(line: &str, progress: Progress<'_>) -> Option<Summary> {
    let message: Value = serde_json::from_str(line).ok()?;
    let number = |key: &str| message.get(key).and_then(Value::as_u64);
    if message.get("message_type")?.as_str()? == "status" {
        progress(number("bytes_done").or_else(|| number("bytes_restored")).unwrap_or(0), number("total_bytes").unwrap_or(0));
    }
    let snapshot = message.get("snapshot_id")?.as_str()?.to_owned();
    Some(Summary { snapshot, bytes: number("total_bytes_processed")?, bytes_added: number("data_added").unwrap_or(0) })
}

/// What restic printed on stderr.
#[derive(Debug, Default)]
pub(crate) struct Errors {
    lines: VecDeque<String>,
    /// The number of files that could not be read or restored.
    pub(crate) failed_files: u64,
    /// The first of them, with the reason.
    pub(crate) first_failed_file: String,
    /// The number of files that a task deleted before restic read them.
    pub(crate) vanished_files: u64,
    /// The short IDs of the snapshots that restic could not load, which does not make it fail.
    pub(crate) skipped_snapshots: BTreeSet<String>,
}

/// What a line of stderr means for the running restic.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Unchanged,
    /// A request failed. Give up unless one succeeds within this time.
    Failing(Duration),
    Recovered,
}

/// A series of failed requests.
#[derive(Clone, Copy)]
pub(crate) struct Failing {
    first: Instant,
    last: Instant,
}

impl Failing {
    /// Records a verdict, and returns whether to give up.
    pub(crate) fn update(series: &mut Option<Self>, verdict: Verdict, now: Instant) -> bool {
        if verdict == Verdict::Recovered {
            *series = None;
        }
        let Verdict::Failing(limit) = verdict else { return false };
        let first = series.filter(|series| now - series.last <= MAX_RETRY_PAUSE).map_or(now, |series| series.first);
        *series = Some(Self { first, last: now });
        now - first >= limit
    }
}

impl Errors {
    pub(crate) fn read(&mut self, line: &str) -> Verdict {
        let message: Value = serde_json::from_str(line).unwrap_or_default();
        let text = |pointer: &str| message.pointer(pointer).and_then(Value::as_str);
        if let Some(item) = text("/item").filter(|_| text("/during") != Some("restore")) {
            let errno = message.pointer("/error/Err").and_then(Value::as_u64);
            let reason = text("/error/message").map(str::to_owned).or_else(|| describe_errno(errno?)).unwrap_or_default();
            match text("/during") {
                // The scan only estimates the total.
                Some("scan") => {}
                _ if errno == Some(ENOENT) || reason.ends_with("no such file or directory") => self.vanished_files += 1,
                _ => self.fail_file(item, reason.rsplit(": ").next().unwrap_or_default()),
            }
            return Verdict::Unchanged;
        }
        let line = text("/error/message").or_else(|| text("/message")).unwrap_or(line);
        if self.skipped_snapshots.len() < MAX_SKIPPED {
            self.skipped_snapshots.extend(skipped_snapshot(line).map(str::to_owned));
        }
        if line.contains("operation successful after") {
            // Errors that restic has overcome must not be taken for the cause of a later failure.
            self.lines.clear();
            return Verdict::Recovered;
        }
        let is_restore_error = text("/during") == Some("restore") || line.starts_with("ignoring error for ");
        self.failed_files += u64::from(is_restore_error);
        self.push(line);
        match (line.split_once("returned error, retrying"), ErrorKind::of(line)) {
            (None, ErrorKind::Full) if is_restore_error => Verdict::Failing(Duration::ZERO),
            (None, _) => Verdict::Unchanged,
            (Some(_), ErrorKind::Full | ErrorKind::Denied) => Verdict::Failing(OPEN_RETRY_LIMIT),
            (Some((request, _)), _) if request.contains("<config") => Verdict::Failing(OPEN_RETRY_LIMIT),
            (Some(_), _) => Verdict::Failing(RETRY_LIMIT),
        }
    }

    fn fail_file(&mut self, item: &str, reason: &str) {
        if self.failed_files == 0 {
            let path = item.split_once("/volume/").map_or(item, |(_, inside)| inside);
            self.first_failed_file = format!("{:?} {reason}", shorten(path, 200)).trim_end().to_owned();
        }
        self.failed_files += 1;
    }

    pub(crate) fn push(&mut self, text: &str) {
        let text = text.lines().filter(|line| !is_stack_frame(line)).collect::<Vec<_>>().join("\n");
        // These two lines only repeat the location.
        let text = text.split("Is there a repository at").next().unwrap_or_default().trim();
        if !text.is_empty() {
            self.lines.push_back(shorten(text, MAX_LINE_BYTES).to_owned());
            self.lines.drain(..self.lines.len().saturating_sub(MAX_LINES));
        }
    }

    /// The cause, and the lines that show it.
    pub(crate) fn cause(&self) -> (ErrorKind, String) {
        let all = self.lines.iter().map(String::as_str).collect::<Vec<_>>().join("; ");
        let kind = ErrorKind::of(&all);
        let matching = self.lines.iter().filter(|line| kind != ErrorKind::Other && ErrorKind::of(line) == kind);
        // The last line counts, but ssh knows more than restic, which sees only that the session ended.
        let line = matching.max_by_key(|line| line.starts_with("subprocess ssh"));
        (kind, line.cloned().unwrap_or(all))
    }

    pub(crate) fn contains(&self, fragment: &str) -> bool {
        self.lines.iter().any(|line| line.contains(fragment))
    }
}

fn skipped_snapshot(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("Ignoring \"").or_else(|| line.strip_prefix("could not load snapshot "))?;
    rest.get(..8).filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Whether a line is a function or a source position in a Go stack trace, which would push the cause out of the kept lines.
fn is_stack_frame(line: &str) -> bool {
    let line = line.trim();
    let is_function = ["main.", "runtime.", "github.com/", "golang.org/"].iter().any(|package| line.starts_with(package));
    !line.contains(' ') && (is_function || line.contains(".go:") || line.contains(".s:"))
}

fn describe_errno(errno: u64) -> Option<String> {
    Some(nix::errno::Errno::from_raw(i32::try_from(errno).ok()?).desc().to_lowercase())
}

pub(crate) fn shorten(text: &str, max_bytes: usize) -> &str {
    text.get(..text.floor_char_boundary(max_bytes)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_files_are_not_unreadable_ones() {
        let mut errors = Errors::default();
        for line in [
            r#"{"message_type":"error","error":{"Op":"lstat","Path":"volume/a","Err":2},"during":"archival","item":"/r/volume/a"}"#,
            r#"{"message_type":"error","error":{"message":"open volume/b: no such file or directory"},"during":"archival","item":"volume/b"}"#,
            r#"{"message_type":"error","error":{"message":"read volume/c: input/output error"},"during":"scan","item":"/r/volume/c"}"#,
            r#"{"message_type":"error","error":{"message":"read volume/c: input/output error"},"during":"archival","item":"/r/volume/c"}"#,
        ] {
            assert_eq!(errors.read(line), Verdict::Unchanged);
        }
        assert_eq!((errors.vanished_files, errors.failed_files, errors.first_failed_file.as_str()), (2, 1, "\"c\" input/output error"));
    }

    #[test]
    fn a_stack_trace_does_not_hide_the_cause() {
        let cause = "Remove(<snapshot/120aef5bc1>) failed: unexpected HTTP response (403): 403 Forbidden";
        let frames = "main.init\n\t/restic/cmd/restic/cmd_forget.go:67\nruntime.doInit1\n\truntime/proc.go:8103\nruntime.doInit\n\
                      \truntime/proc.go:8070\nruntime.main\n\truntime/proc.go:258\nruntime.goexit\n\truntime/asm_amd64.s:1771";
        let mut errors = Errors::default();
        for line in format!("{cause}\nfailed to remove one or more snapshots\n{frames}").lines() {
            errors.read(line);
        }
        assert_eq!((errors.cause(), errors.lines.len()), ((ErrorKind::Denied, cause.to_owned()), 2));
    }

    #[test]
    fn the_message_of_ssh_is_preferred() {
        let mut errors = Errors::default();
        let ssh = "subprocess ssh: ssh: connect to host box.example port 23: Connection refused";
        errors.push(ssh);
        errors.push("Fatal: unable to open repository: unable to start the sftp session, error: EOF");
        assert_eq!(errors.cause(), (ErrorKind::Unreachable, ssh.to_owned()));
    }

    #[test]
    fn only_an_unbroken_series_of_failures_ends_a_run() {
        let start = Instant::now();
        let gives_up = |seconds: &[u64]| {
            let mut series = None;
            seconds.iter().any(|s| Failing::update(&mut series, Verdict::Failing(RETRY_LIMIT), start + Duration::from_secs(*s)))
        };
        assert!(gives_up(&[0, 100, 200, 300]) && !gives_up(&[0, 100, 200, 299]) && !gives_up(&[0, 100, 400, 500]));
    }

    #[test]
    fn retries_are_limited_and_memory_is_bounded() {
        let mut errors = Errors::default();
        let refused = |request: &str| format!("{request} returned error, retrying after 2.5s: dial tcp: connect: connection refused");
        assert_eq!(errors.read(&refused("Stat(<config/>)")), Verdict::Failing(OPEN_RETRY_LIMIT));
        for _ in 0..100 {
            assert_eq!(errors.read(&refused("Save(<data/92>)")), Verdict::Failing(RETRY_LIMIT));
        }
        assert_eq!((errors.lines.len(), errors.cause().0), (MAX_LINES, ErrorKind::Unreachable));
        assert_eq!(errors.read("Save(<data/92>) operation successful after 3 retries"), Verdict::Recovered);
        assert_eq!(errors.read("ignoring error for /volume/a: write a: no space left on device"), Verdict::Failing(Duration::ZERO));
        assert_eq!((errors.failed_files, errors.cause().0), (1, ErrorKind::Full));
    }
}
