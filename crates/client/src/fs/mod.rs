//! Files of allocations, for those who look at them from outside: lists, facts, content.
//!
//! Every path begins at the allocation's folder and stays below it ([`open`]). Reading blocks, so it is done on blocking threads, a piece at
//! a time; at most [`MAX_READERS`] files are read at once.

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

/// How many files of a node are read at once; at the bound further readers are refused.
pub(crate) const MAX_READERS: usize = 128;
/// How often a reader that follows looks for more.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// Who reads files of this node now. Clones share the bound.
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

/// The entries of a folder below `root`.
pub(crate) async fn list(readers: Readers, root: PathBuf, path: String) -> Result<Vec<AllocFileInfo>, NodeError> {
    let _turn = readers.enter()?;
    blocking(move || info::list(&root, &path)).await
}

/// What is known of one file or folder below `root`.
pub(crate) async fn info(readers: Readers, root: PathBuf, path: String) -> Result<AllocFileInfo, NodeError> {
    let _turn = readers.enter()?;
    blocking(move || info::info(&root, &path)).await
}

/// A file below `root` as it was asked for. Once the runner has ended nothing new is waited for.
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
            // Asked before the read: what is written until the end is then read in one more turn.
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
