//! Downloads a blob to disk, retrying for as long as it makes progress.

use crate::{blob::PartialBlob, error::ImageError, manifest::Blob, origin::Origin, store::Store};

/// Maximum consecutive attempts without progress per layer.
const MAX_ATTEMPTS: u32 = 5;

/// Downloads a blob into the store, resuming an earlier partial download.
pub(crate) async fn fetch(store: &Store, origin: &Origin, blob: &Blob, on_progress: impl Fn(u64)) -> Result<(), ImageError> {
    let file_id = origin.file_id(blob);
    let dest = store.blob_path(&file_id);
    if tokio::fs::try_exists(&dest).await.unwrap_or(false) {
        on_progress(blob.size);
        return Ok(());
    }
    let (part, size) = (store.partial_path(&file_id), blob.size);
    let mut partial = blocking(move || PartialBlob::open(&part, size)).await?;
    on_progress(partial.bytes());
    let mut attempts = 1;
    while partial.bytes() < blob.size {
        let before = partial.bytes();
        let (returned, outcome) = append(origin, blob, partial, &on_progress).await?;
        partial = returned;
        match outcome {
            Ok(()) => {}
            Err(error) if attempts == MAX_ATTEMPTS || error.is_fatal() => return Err(error),
            Err(error) => {
                tracing::debug!(%error, digest = %blob.digest, "resuming a layer download");
                // Progress resets the attempt count.
                attempts = if partial.bytes() > before { 1 } else { attempts + 1 };
            }
        }
    }
    let found = partial.digest();
    if found == blob.digest {
        return blocking(move || partial.commit(&dest)).await;
    }
    // Delete the corrupt file so that the next attempt does not resume from it.
    partial.discard();
    Err(ImageError::Digest { image: origin.image(), what: format!("layer {}", blob.digest), found, expected: blob.digest })
}

/// Requests the rest of a blob and appends the response to `partial`.
async fn append(
    origin: &Origin,
    blob: &Blob,
    mut partial: PartialBlob,
    on_progress: &impl Fn(u64),
) -> Result<(PartialBlob, Result<(), ImageError>), ImageError> {
    let mut body = match origin.layer(blob, partial.bytes()).await {
        Ok(body) => body,
        Err(error) => return Ok((partial, Err(error))),
    };
    if !body.is_resumed() && partial.bytes() > 0 {
        partial.restart()?;
    }
    loop {
        let chunk = match body.next_chunk().await {
            Ok(Some(chunk)) => chunk,
            Ok(None) if partial.bytes() < blob.size => return Ok((partial, Err(origin.truncated(blob)))),
            Ok(None) => return Ok((partial, Ok(()))),
            Err(error) => return Ok((partial, Err(error))),
        };
        let length = u64::try_from(chunk.len()).unwrap_or(u64::MAX);
        if partial.bytes().saturating_add(length) > blob.size {
            partial.discard();
            return Err(origin.too_long(blob));
        }
        partial = blocking(move || partial.write(&chunk).map(|()| partial)).await?;
        on_progress(length);
    }
}

/// Runs blocking disk work off the async worker threads.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, ImageError> + Send + 'static) -> Result<T, ImageError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(outcome) => outcome,
        Err(error) => Err(ImageError::Io { what: "work on an image".to_owned(), source: std::io::Error::other(error) }),
    }
}
