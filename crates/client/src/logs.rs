//! Streams a task's log for the API, optionally following new output.

use crate::{
    log_files::{Cursor, TimedCursor},
    registry::Entry,
};
use floe_api::node::{LogError, LogEvent, LogPiece, LogRequest, LogStart};
use floe_node::paths::{AllocPaths, LOGS, file_name};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use std::{io, time::Duration};

/// How often a following reader polls for new output.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Streams a task's log as requested.
pub(crate) async fn read(
    entry: Entry,
    paths: AllocPaths,
    request: LogRequest,
) -> Result<BoxStream<'static, Result<LogPiece, LogError>>, LogError> {
    let stem = file_stem(&entry, &request)?;
    let task = request.task.clone();
    let io_error = move |source| LogError::Io { task: task.clone(), source };
    let cursor = loop {
        let (root, stem) = (paths.root.clone(), stem.clone());
        let open = floe_node::spawn_blocking(move || Cursor::open(&root, LOGS, stem, request.offset, request.from_end)).await;
        match open.map_err(io::Error::other).and_then(|r| r) {
            Ok(Some(cursor)) => break cursor,
            Ok(None) | Err(_) if request.follow && !entry.runner.is_finished() => tokio::time::sleep(POLL_INTERVAL).await,
            Ok(None) => return Err(LogError::NotStarted { alloc: request.alloc, task: request.task }),
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(LogError::NotStarted { alloc: request.alloc, task: request.task }),
            Err(e) => return Err(io_error(e)),
        }
    };
    let follow = request.follow;
    let chunks = stream::try_unfold((cursor, entry), move |(mut cursor, entry)| {
        let io_error = io_error.clone();
        async move {
            loop {
                // Checked before the read, so that output written just before the exit is picked up by one more iteration.
                let is_finished = entry.runner.is_finished();
                let (returned, chunk) = floe_node::spawn_blocking(move || {
                    let chunk = cursor.read();
                    (cursor, chunk)
                })
                .await
                .map_err(|e| io_error(io::Error::other(e)))?;
                cursor = returned;
                match chunk.map_err(&io_error)? {
                    Some(chunk) => return Ok(Some((chunk, (cursor, entry)))),
                    None if !follow || is_finished => return Ok(None),
                    None => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
        }
    });
    Ok(chunks.boxed())
}

/// Streams a task's log with its times. When following, the stream starts at once, even if the task has not.
pub(crate) async fn read_timed(
    entry: Entry,
    paths: AllocPaths,
    request: LogRequest,
    start: LogStart,
) -> Result<BoxStream<'static, Result<LogEvent, LogError>>, LogError> {
    let stem = file_stem(&entry, &request)?;
    let mut reader = TimedReader { entry, paths, stem, request, cursor: None, is_caught_up: false };
    reader.open(start).await?;
    if reader.cursor.is_none() && (!reader.request.follow || reader.entry.runner.is_finished()) {
        return Err(LogError::NotStarted { alloc: reader.request.alloc, task: reader.request.task });
    }
    Ok(stream::try_unfold(reader, |mut reader| async move { Ok(reader.next().await?.map(|event| (event, reader))) }).boxed())
}

struct TimedReader {
    entry: Entry,
    paths: AllocPaths,
    stem: String,
    request: LogRequest,
    /// `None` until the task has a log.
    cursor: Option<TimedCursor>,
    is_caught_up: bool,
}

impl TimedReader {
    async fn open(&mut self, start: LogStart) -> Result<(), LogError> {
        let (root, stem) = (self.paths.root.clone(), self.stem.clone());
        self.cursor = blocking(&self.request.task, move || TimedCursor::open(&root, LOGS, &stem, start)).await?;
        Ok(())
    }

    async fn next(&mut self) -> Result<Option<LogEvent>, LogError> {
        loop {
            if self.is_caught_up && !self.request.follow {
                return Ok(None);
            }
            // Checked before the read, so that output written just before the exit is picked up by one more iteration.
            let is_finished = self.entry.runner.is_finished();
            if self.is_caught_up && self.cursor.is_none() {
                // A log that appears after the request is all new output.
                self.open(LogStart::default()).await?;
            }
            // Existing output ends where the log ended at the request, so that a task that never pauses cannot prolong it.
            if let Some(mut cursor) = self.cursor.take_if(|cursor| self.is_caught_up || !cursor.is_caught_up()) {
                let (chunks, cursor) = blocking(&self.request.task, move || Ok((cursor.read()?, cursor))).await?;
                self.cursor = Some(cursor);
                if !chunks.is_empty() {
                    return Ok(Some(LogEvent::Output(chunks)));
                }
            }
            if !std::mem::replace(&mut self.is_caught_up, true) {
                return Ok(Some(LogEvent::CaughtUp));
            }
            if is_finished {
                return Ok(None);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

async fn blocking<T: Send + 'static>(task: &str, work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, LogError> {
    let result = floe_node::spawn_blocking(work).await.map_err(io::Error::other).and_then(|result| result);
    result.map_err(|source| LogError::Io { task: task.to_owned(), source })
}

/// The name of the requested log's files, without their number.
fn file_stem(entry: &Entry, request: &LogRequest) -> Result<String, LogError> {
    let tasks = floe_node::task_names(&entry.alloc);
    if !tasks.contains(&request.task) {
        return Err(LogError::UnknownTask { alloc: request.alloc.clone(), task: request.task.clone(), tasks: tasks.join(", ") });
    }
    Ok(format!("{}.{}", file_name(&request.task), request.kind.as_str()))
}
