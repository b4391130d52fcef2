//! The allocation file system API: directory listings, file metadata and content.
//!
//! Every path is resolved inside the allocation directory ([`open`]). Reads block, so they run on blocking threads, one chunk at
//! a time. At most [`MAX_READERS`] files are read concurrently.

mod info;
mod open;
mod read;
#[cfg(test)]
mod tests;

use crate::registry::RunnerHandle;
use floe_api::node::{AllocFileInfo, FileEvent, FilePiece, FileRead, NodeError};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use read::{Cursor, ReadOutcome};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of concurrent file reads per node. Further requests are rejected.
pub(crate) const MAX_READERS: usize = 128;
/// How often a followed file is polled for new data.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Limits the number of concurrent file readers on this node. Clones share the limit.
#[derive(Clone, Debug)]
pub(crate) struct ReadLimiter(Arc<Semaphore>);

impl Default for ReadLimiter {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_READERS)))
    }
}

impl ReadLimiter {
    fn acquire(&self) -> Result<OwnedSemaphorePermit, NodeError> {
        let full =
            |_| NodeError::Busy(format!("{MAX_READERS} files are being read on this node, and no more are allowed: try again later"));
        self.0.clone().try_acquire_owned().map_err(full)
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, NodeError> + Send + 'static) -> Result<T, NodeError> {
    floe_node::spawn_blocking(work).await.map_err(|e| NodeError::Failed(format!("access files: {e}")))?
}

/// Lists a directory under `root`.
pub(crate) async fn list(limiter: ReadLimiter, root: PathBuf, path: String) -> Result<Vec<AllocFileInfo>, NodeError> {
    let _permit = limiter.acquire()?;
    blocking(move || info::list(&root, &path)).await
}

/// Returns the metadata of a file or directory under `root`.
pub(crate) async fn info(limiter: ReadLimiter, root: PathBuf, path: String) -> Result<AllocFileInfo, NodeError> {
    let _permit = limiter.acquire()?;
    blocking(move || info::info(&root, &path)).await
}

/// Streams a file under `root` as requested. Following stops once the allocation's runner has ended.
pub(crate) async fn read(
    limiter: ReadLimiter,
    root: PathBuf,
    runner: RunnerHandle,
    request: FileRead,
) -> Result<BoxStream<'static, Result<FilePiece, NodeError>>, NodeError> {
    let permit = limiter.acquire()?;
    let follow = request.follow;
    let cursor = blocking(move || Cursor::open(&root, &request.file.path, request.offset, request.from_end, request.limit)).await?;
    let initial = Some((cursor, runner, permit));
    let chunks = stream::try_unfold(initial, move |state| async move {
        let Some((mut cursor, runner, permit)) = state else { return Ok(None) };
        loop {
            // Check before reading, so that data written just before the runner finished is still read.
            let is_finished = runner.is_finished();
            let (returned, outcome) = blocking(move || {
                let outcome = if follow { cursor.follow() } else { cursor.read() };
                outcome.map(|outcome| (cursor, outcome))
            })
            .await?;
            cursor = returned;
            match outcome {
                ReadOutcome::Chunk(chunk) if chunk.event == Some(FileEvent::Deleted) => return Ok(Some((chunk, None))),
                ReadOutcome::Chunk(chunk) => return Ok(Some((chunk, Some((cursor, runner, permit))))),
                ReadOutcome::Eof if follow && !is_finished => tokio::time::sleep(POLL_INTERVAL).await,
                ReadOutcome::Eof | ReadOutcome::LimitReached => return Ok(None),
            }
        }
    });
    Ok(chunks.boxed())
}
