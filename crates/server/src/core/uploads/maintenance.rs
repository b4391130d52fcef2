//! Keeps a server's blobs in line with the state: copies the missing ones and deletes the unused ones.

use super::{
    Pending, StoreError, Uploads,
    files::{blob_name, file_name},
};
use floe_model::upload::Upload;
use floe_state::State;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

/// The time between passes while the table does not change.
pub(crate) const INTERVAL: Duration = Duration::from_secs(60);
/// How long an upload in progress protects its blobs.
const PENDING_TTL: Duration = Duration::from_secs(3600);
/// How long a file that no row has listed is kept, so that an interrupted upload can resume and a snapshot can be restored.
const UNLISTED_TTL: Duration = Duration::from_secs(24 * 3600);

pub(super) fn file_names(upload: &Upload) -> impl Iterator<Item = String> {
    upload.blobs.iter().filter_map(|blob| file_name(&upload.namespace, &blob.digest).ok())
}

/// Decides when files are deleted.
#[derive(Default)]
pub(crate) struct Sweeper {
    /// When each file may be deleted, if nothing lists it then.
    deadlines: BTreeMap<String, Instant>,
    /// The index of the last restore. A restore may be undone by the next one, so the rows that it removed do not count as deleted.
    restored: u64,
}

impl Sweeper {
    /// Returns the files that were once listed and are not any more, and those that have never been for [`UNLISTED_TTL`].
    fn expired(&mut self, files: &BTreeSet<String>, listed: &BTreeSet<String>, restored: u64, now: Instant) -> Vec<String> {
        let is_same_history = std::mem::replace(&mut self.restored, restored) == restored;
        self.deadlines.retain(|file, _| is_same_history && files.contains(file));
        self.deadlines.extend(listed.iter().map(|file| (file.clone(), now)));
        let unlisted = files.difference(listed);
        unlisted.filter(|file| *self.deadlines.entry((*file).clone()).or_insert(now + UNLISTED_TTL) <= now).cloned().collect()
    }
}

impl Uploads {
    pub(crate) async fn maintain(self: &Arc<Self>, sweeper: &mut Sweeper) -> Result<(), StoreError> {
        let (state, files) = (self.consensus.view(), self.on_disk(|this| Ok(this.files.list()?)).await?);
        let stored = state.clone();
        self.on_disk(move |this| {
            let is_stored =
                |p: &Pending| stored.upload(&p.upload.namespace, &p.upload.digest).is_some_and(|row| row.modify_index > p.index);
            this.pending.lock().retain(|p| p.since.elapsed() < PENDING_TTL && !is_stored(p));
            Ok(())
        })
        .await?;
        let listed = |state: &State| state.uploads().flat_map(|upload| file_names(upload)).collect::<BTreeSet<_>>();
        let mut expired = sweeper.expired(&files, &listed(&state), state.restored().index, Instant::now());
        // This server's state may be behind, so only a linearizable read justifies a deletion.
        if !expired.is_empty()
            && let Ok(current) = self.consensus.linearizable().await
            && current.restored().index == state.restored().index
        {
            self.on_disk(move |this| {
                let pending = this.pending.lock();

                // The lock keeps a new upload from counting on a file that is about to be deleted.
                let mut kept = listed(&current);
                kept.extend(pending.iter().flat_map(|p| file_names(&p.upload)));
                expired.retain(|file| !kept.contains(blob_name(file)));
                Ok(expired.iter().try_for_each(|file| std::fs::remove_file(this.files.dir.join(file)))?)
            })
            .await?;
        }

        self.copy_missing(&state, &files).await;
        Ok(())
    }

    pub(super) async fn copy_missing(self: &Arc<Self>, state: &State, files: &BTreeSet<String>) {
        let incomplete: Vec<_> = state.uploads().filter(|upload| file_names(upload).any(|file| !files.contains(&file))).cloned().collect();
        let mut failures = Vec::new();
        for upload in incomplete {
            if let Err(error) = self.copy(&upload).await {
                failures.push(format!("{} {} in namespace {}: {error}", upload.kind, upload.name, upload.namespace));
            }
        }
        let problem = failures.first().map(|first| match failures.len() {
            1 => first.clone(),
            count => format!("{count} uploads, such as {first}"),
        });
        if let Some(problem) = problem.as_ref().filter(|_| problem != self.problem()) {
            tracing::warn!("failed to copy {problem}");
        }
        *self.problem.lock() = problem;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_uploads_go_at_once_and_unknown_files_after_a_day() {
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let (mut sweeper, start, files) = (Sweeper::default(), Instant::now(), set(&["a", "b", "c.part"]));
        assert_eq!(sweeper.expired(&files, &set(&["a", "b"]), 0, start), [""; 0]);
        assert_eq!(sweeper.expired(&files, &set(&["b"]), 0, start), ["a"]);
        assert_eq!(sweeper.expired(&files, &set(&["b"]), 0, start + UNLISTED_TTL), ["a", "c.part"]);
        assert_eq!(sweeper.expired(&files, &set(&[]), 7, start + UNLISTED_TTL), [""; 0], "a restore removed the row");
        assert_eq!(sweeper.expired(&files, &set(&[]), 7, start + 2 * UNLISTED_TTL).len(), 3);
    }
}
