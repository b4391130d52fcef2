//! Streams a task's log for the API, optionally following new output.

use crate::{log_files::Cursor, registry::Entry};
use floe_api::node::{LogError, LogPiece, LogRequest};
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
    let tasks = floe_node::task_names(&entry.alloc);
    if !tasks.contains(&request.task) {
        return Err(LogError::UnknownTask { alloc: request.alloc, task: request.task, tasks: tasks.join(", ") });
    }
    let stem = format!("{}.{}", file_name(&request.task), request.kind.as_str());
    let task = request.task.clone();
    let io_error = move |source| LogError::Io { task: task.clone(), source };
    let cursor = loop {
        let (root, stem) = (paths.root.clone(), stem.clone());
        let open = tokio::task::spawn_blocking(move || Cursor::open(&root, LOGS, stem, request.offset, request.from_end)).await;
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
                let (returned, chunk) = tokio::task::spawn_blocking(move || {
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
