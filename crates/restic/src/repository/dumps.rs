//! Dumps of databases, which pass through pipes that the agent does not read.

use super::{Backup, Call, Repository, Source, Summary, backup_call, checked_id};
use crate::{
    Error, Progress, VolumeLabels,
    labels::{CONFIRMS_KEY, OFFERS_KEY},
};
use floe_model::ids::short;
use std::os::fd::OwnedFd;

/// The only file of a dump's snapshot.
const DUMP_ENTRY: &str = "dump";

impl Repository {
    /// Saves what `pipe` delivers. It counts as a backup only after [`Self::confirm_dump`].
    pub async fn save_dump(&self, pipe: OwnedFd, labels: &VolumeLabels, progress: Progress<'_>) -> Result<Summary, Error> {
        let mut call = Call { progress, stdin: Some(pipe), ..backup_call(&labels.node_name, &crate::labels::tags_of(labels)) };
        call.args.extend(["--stdin".into(), format!("--stdin-filename={DUMP_ENTRY}").into()]);
        // restic takes its lock before it reads, so a second attempt gets the whole input.
        self.run(&call).await?.summary()
    }

    /// Records that a dump is whole. It adds a snapshot, because an append-only store allows no change.
    pub async fn confirm_dump(&self, id: &str, host: &str) -> Result<(), Error> {
        self.mark_dump(CONFIRMS_KEY, id, host).await
    }

    /// Like [`Self::confirm_dump`], for a dump that is to be restored only by its ID.
    ///
    /// # Errors
    /// If restic fails.
    pub async fn offer_dump(&self, id: &str, host: &str) -> Result<(), Error> {
        self.mark_dump(OFFERS_KEY, id, host).await
    }

    async fn mark_dump(&self, key: &str, id: &str, host: &str) -> Result<(), Error> {
        let source = Source::Stdin { name: "confirmation", data: "complete\n".into() };
        self.backup(&Backup { source, host, tags: &[format!("{key}={}", short(id))] }, &|_, _| {}).await.map(drop)
    }

    /// Writes a dump to `pipe`, and closes that.
    pub async fn read_dump(&self, id: &str, pipe: OwnedFd) -> Result<(), Error> {
        self.run_once(&Call { stdout: Some(pipe), ..Call::new(["dump", "--no-lock", checked_id(id)?, DUMP_ENTRY]) }).await?.check()
    }
}
