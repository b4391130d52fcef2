//! Reads one stream of one task: first its existing output, then new output.
//!
//! These are separate requests, so that existing output can be sorted before anything is followed. A later request overlaps the earlier
//! one, and the overlap is dropped by position. The same rule resumes an interrupted stream, and works with nodes that record no times.

use crate::output;
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError,
    node::{LogKind, TimedLogChunk},
    types::AllocationListStub,
};
use floe_model::{Timestamp, phrase::Phrase};
use futures::{StreamExt, stream::BoxStream};
use std::{io, time::Duration};

/// Error context for an interrupted log stream, which carries no reason of its own.
const INTERRUPTED: &str = "the logs broke off: the agent is unreachable, or the token was revoked";
/// How long an unterminated line waits for its end while following.
const PARTIAL_LINE_WAIT: Duration = Duration::from_secs(1);
/// Longer lines are split, which bounds memory.
const MAX_LINE_BYTES: usize = 1 << 20;
/// Older nodes cannot count lines. They are asked for this many bytes per line, and for at least `MAX_LINE_BYTES`.
const FALLBACK_BYTES_PER_LINE: usize = 64 << 10;

type Frames = BoxStream<'static, Result<Vec<TimedLogChunk>, ApiError>>;

/// One stream of one task.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) alloc: String,
    pub(super) node: String,
    pub(super) task: String,
    pub(super) kind: LogKind,
    /// The sort key of output without times.
    pub(super) created: Timestamp,
}

impl Source {
    pub(super) fn new(alloc: &AllocationListStub, task: &str, kind: LogKind) -> Self {
        let created = Timestamp(alloc.create_time);
        Self { alloc: alloc.id.to_string(), node: alloc.node_name.clone(), task: task.to_owned(), kind, created }
    }

    pub(super) fn short_id(&self) -> String {
        output::id(&self.alloc, false)
    }
}

/// What to read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options {
    pub(super) tail_lines: Option<usize>,
    pub(super) tail_bytes: Option<u64>,
    pub(super) since: Option<Timestamp>,
    pub(super) follow: bool,
    /// Return whole lines rather than chunks as they arrive.
    pub(super) whole_lines: bool,
    /// How long the node may be silent while it sends existing output.
    pub(super) timeout: Option<Duration>,
}

/// A line with its newline, if it has one; or any chunk, without `Options::whole_lines`.
#[derive(Clone, Debug, Default)]
pub(super) struct Line {
    pub(super) time: Option<Timestamp>,
    pub(super) bytes: Vec<u8>,
}

pub(super) struct Reader<'a> {
    client: &'a ApiClient,
    pub(super) source: Source,
    options: Options,
    /// The open request that follows new output.
    frames: Option<Frames>,
    /// The file number and offset up to which the log has been read.
    position: Option<(u64, u64)>,
    last_time: Option<Timestamp>,
    /// The line count that still applies to following, because the existing output could not be requested.
    unapplied_tail: Option<usize>,
    partial: Line,
    has_untimed_output: bool,
    is_finished: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(client: &'a ApiClient, source: Source, options: Options) -> Self {
        let partial = Line::default();
        Self {
            client,
            source,
            options,
            frames: None,
            position: None,
            last_time: None,
            unapplied_tail: None,
            partial,
            has_untimed_output: false,
            is_finished: false,
        }
    }

    pub(super) fn has_untimed_output(&self) -> bool {
        self.has_untimed_output
    }

    /// Passes the existing output to `emit`. A task that has not started is an error, unless it will be followed.
    pub(super) async fn backlog(&mut self, mut emit: impl FnMut(Line) -> io::Result<()>) -> anyhow::Result<()> {
        let Options { tail_lines, tail_bytes, follow, timeout, .. } = self.options;
        if follow && tail_bytes.is_some() {
            // A position in bytes cannot be resumed, so the request that follows also reads the existing output.
            return Ok(());
        }
        // Read at least one line, to learn where the log ends.
        let response = within(timeout, self.request(false, tail_lines.map(|count| count.max(1)))).await;
        let (has_times, mut frames) = match response {
            Ok(Err(error)) if follow && is_not_started(&error) => return Ok(()),
            Ok(Ok(response)) => response,
            failed => {
                self.unapplied_tail = tail_lines;
                failed??
            }
        };
        let trim_to = tail_lines.filter(|count| !has_times || *count == 0);
        let mut untrimmed = Vec::new();
        while let Some(chunks) = within(timeout, frames.next()).await? {
            for line in self.accept(chunks.context(INTERRUPTED)?) {
                if trim_to.is_some() {
                    untrimmed.extend(line.bytes);
                } else {
                    self.split(line).into_iter().try_for_each(&mut emit)?;
                }
            }
        }
        let mut rest =
            trim_to.map(|count| self.split(Line { time: None, bytes: last_lines(&untrimmed, count).to_vec() })).unwrap_or_default();
        if !follow {
            rest.extend(self.take_partial());
        }
        Ok(rest.into_iter().try_for_each(emit)?)
    }

    /// Waits for new output. Returns `None` once the allocation has finished, or at once if the log is not followed. After an error, the
    /// next call resumes where this one stopped.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Vec<Line>>> {
        if self.is_finished || !self.options.follow {
            return Ok(None);
        }
        let mut frames = match self.frames.take() {
            Some(frames) => frames,
            None => self.request(true, self.unapplied_tail.filter(|_| self.position.is_none())).await?.1,
        };
        let lines = match within((!self.partial.bytes.is_empty()).then_some(PARTIAL_LINE_WAIT), frames.next()).await {
            Ok(Some(chunks)) => self.accept(chunks.context(INTERRUPTED)?).into_iter().flat_map(|line| self.split(line)).collect(),
            Ok(None) => {
                if self.position.is_none() {
                    // Fails if the task ended without ever starting.
                    drop(self.request(false, Some(1)).await?);
                }
                self.is_finished = true;
                self.take_partial().into_iter().collect()
            }
            Err(_) => self.take_partial().into_iter().collect(),
        };
        self.frames = Some(frames);
        Ok(Some(lines))
    }

    async fn request(&self, follow: bool, tail_lines: Option<usize>) -> Result<(bool, Frames), ApiError> {
        let Source { alloc, task, kind, .. } = &self.source;
        let mut query = vec![("task", task.clone()), ("type", kind.as_str().to_owned()), ("follow", follow.to_string())];
        let fallback = self.options.tail_lines.map(|count| count.saturating_mul(FALLBACK_BYTES_PER_LINE).max(MAX_LINE_BYTES) as u64);
        if let Some(bytes) = self.options.tail_bytes.or(fallback) {
            query.extend([("origin", "end".to_owned()), ("offset", bytes.to_string())]);
        }
        if self.options.tail_bytes.is_none() {
            query.push(("timestamps", "true".to_owned()));
            query.extend(tail_lines.map(|count| ("tail_lines", count.to_string())));
            query.extend(self.last_time.or(self.options.since).map(|since| ("since", since.0.to_string())));
        }
        self.client.log_frames(alloc, &query).await
    }

    /// Drops what has been read before, and advances the position.
    fn accept(&mut self, chunks: Vec<TimedLogChunk>) -> Vec<Line> {
        let mut fresh = Vec::new();
        for TimedLogChunk { chunk, time } in chunks {
            let number = chunk.file.rsplit('.').next().and_then(|number| number.parse().ok()).unwrap_or(0);
            let Options { tail_lines, tail_bytes, since, .. } = self.options;
            if self.position.is_none() && number > 0 && tail_lines.is_none() && tail_bytes.is_none() && since.is_none() {
                let Source { alloc, task, kind, .. } = &self.source;
                let (id, kind) = (crate::output::id(alloc, false), kind.as_str());
                crate::output::warning(&format!("earlier {kind} of task {task:?} of {id} was deleted by log rotation (logs.max_files)"));
            }
            let new_bytes = match self.position {
                Some(position) if (number, chunk.offset) <= position => continue,
                Some((file, offset)) if file == number => usize::try_from(chunk.offset - offset).unwrap_or(usize::MAX),
                _ => usize::MAX,
            };
            fresh.push(Line { time, bytes: chunk.data.slice(chunk.data.len().saturating_sub(new_bytes)..).to_vec() });
            (self.position, self.last_time) = (Some((number, chunk.offset)), time.or(self.last_time));
            self.has_untimed_output |= time.is_none();
        }
        fresh
    }

    /// Returns the lines that `chunk` completes.
    fn split(&mut self, chunk: Line) -> Vec<Line> {
        if !self.options.whole_lines {
            return vec![chunk];
        }
        let mut lines = Vec::new();
        for part in chunk.bytes.split_inclusive(|byte| *byte == b'\n') {
            self.partial.time = chunk.time;
            self.partial.bytes.extend_from_slice(part);
            if part.ends_with(b"\n") || self.partial.bytes.len() >= MAX_LINE_BYTES {
                lines.extend(self.take_partial());
            }
        }
        lines
    }

    fn take_partial(&mut self) -> Option<Line> {
        Some(std::mem::take(&mut self.partial)).filter(|line| !line.bytes.is_empty())
    }
}

async fn within<T>(timeout: Option<Duration>, future: impl Future<Output = T>) -> anyhow::Result<T> {
    let Some(timeout) = timeout else { return Ok(future.await) };
    tokio::time::timeout(timeout, future).await.ok().with_context(|| format!("the node did not respond within {} s", timeout.as_secs()))
}

/// Whether the task has no log because it has not started. Released nodes give no machine-readable reason.
pub(super) fn is_not_started(error: &ApiError) -> bool {
    error.is_not_found() && Phrase::NotStarted.is_in(&error.to_string())
}

/// The HTTP status of a refused request.
pub(super) fn status(error: &anyhow::Error) -> Option<u16> {
    match error.downcast_ref() {
        Some(ApiError::Refused { status, .. }) => Some(*status),
        _ => None,
    }
}

/// Returns the last `count` lines of `text`.
pub(crate) fn last_lines(text: &[u8], count: usize) -> &[u8] {
    let length: usize = text.split_inclusive(|byte| *byte == b'\n').rev().take(count).map(<[u8]>::len).sum();
    text.get(text.len() - length..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_lines_returns_tail() {
        let text = b"one\ntwo\nthree\n";
        assert_eq!(last_lines(text, 0), b"");
        assert_eq!(last_lines(text, 2), b"two\nthree\n");
        assert_eq!(last_lines(text, 9), text);
        assert_eq!(last_lines(b"a\nno end", 1), b"no end");
        assert_eq!(last_lines(b"", 3), b"");
    }
}
