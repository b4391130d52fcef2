//! The allocation file system API: directory listings, file metadata and content.
//!
//! Every path is resolved inside the allocation directory ([`open`]). Reads block, so they run on blocking threads, one chunk at
//! a time. At most [`MAX_READERS`] files are read concurrently.

mod info;
mod open;
mod read;
#[cfg(test)]
mod tests;

use crate::runner::RunnerHandle;
use floe_api::node::{AllocFileInfo, FileEvent, FilePiece, FileRead, NodeError};
use futures::{StreamExt, stream, stream::BoxStream};
use read::{Cursor, Look};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of concurrent file reads per node. Further requests are rejected.
pub(crate) const MAX_READERS: usize = 128;
/// How often a followed file is polled for new data.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// Limits the number of concurrent file readers on this node. Clones share the limit.
#[derive(Clone, Debug)]
pub(crate) struct Readers(Arc<Semaphore>);

impl Default for Readers {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_READERS)))
    }
}

impl Readers {
    fn enter(&self) -> Result<OwnedSemaphorePermit, NodeError> {
        let full =
            |_| NodeError::Busy(format!("{MAX_READERS} files are being read on this node, and no more are allowed: try again later"));
        self.0.clone().try_acquire_owned().map_err(full)
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, NodeError> + Send + 'static) -> Result<T, NodeError> {
    tokio::task::spawn_blocking(work).await.map_err(|e| NodeError::Failed(format!("access files: {e}")))?
}

/// Lists a directory under `root`.
pub(crate) async fn list(readers: Readers, root: PathBuf, path: String) -> Result<Vec<AllocFileInfo>, NodeError> {
    let _turn = readers.enter()?;
    blocking(move || info::list(&root, &path)).await
}

/// Returns the metadata of a file or directory under `root`.
pub(crate) async fn info(readers: Readers, root: PathBuf, path: String) -> Result<AllocFileInfo, NodeError> {
    let _turn = readers.enter()?;
    blocking(move || info::info(&root, &path)).await
}

/// Streams a file under `root` as requested. Following stops once the allocation's runner has ended.
pub(crate) async fn read(
    readers: Readers,
    root: PathBuf,
    runner: RunnerHandle,
    wish: FileRead,
) -> Result<BoxStream<'static, Result<FilePiece, NodeError>>, NodeError> {
    let turn = readers.enter()?;
    let follow = wish.follow;
    let cursor = blocking(move || Cursor::open(&root, &wish.file.path, wish.offset, wish.from_end, wish.limit)).await?;
    let begin = Some((cursor, runner, turn));
    let pieces = stream::try_unfold(begin, move |state| async move {
        let Some((mut cursor, runner, turn)) = state else { return Ok(None) };
        loop {
            // Check before reading, so that everything written before the end is still read.
            let ended = runner.has_ended();
            let (back, look) = blocking(move || {
                let look = if follow { cursor.follow() } else { cursor.read() };
                look.map(|look| (cursor, look))
            })
            .await?;
            cursor = back;
            match look {
                Look::Piece(piece) if piece.event == Some(FileEvent::Deleted) => return Ok(Some((piece, None))),
                Look::Piece(piece) => return Ok(Some((piece, Some((cursor, runner, turn))))),
                Look::AtEnd if follow && !ended => tokio::time::sleep(LOOK_AGAIN).await,
                Look::AtEnd | Look::Over => return Ok(None),
            }
        }
    });
    Ok(pieces.boxed())
}
