//! Reads and writes the cluster's record of declared jobs.

use crate::{args::JobReconcileArgs, commands::reconcile};
use anyhow::Context;
use floe_api::{ApiClient, ApiError, types::Variable};
use floe_control::declarations::{PATH_PREFIX, Record};
use floe_model::{Job, Timestamp, declared::Owner};
use floe_pki::Fingerprint;
use std::path::{Path, PathBuf};

/// A digest of the job files in a directory, and of the file of objects.
pub(super) fn revision(directory: &Path, objects: Option<&PathBuf>) -> anyhow::Result<String> {
    let digest = |file: &PathBuf| {
        std::fs::read(file).map(|bytes| Fingerprint::of(&bytes).to_string()).with_context(|| format!("read {}", file.display()))
    };
    let digests = reconcile::job_files(directory)?.iter().chain(objects).map(digest).collect::<anyhow::Result<String>>()?;
    Ok(Fingerprint::of(digests.as_bytes()).to_string().chars().take(16).collect())
}

pub(super) fn job_digest(job: &Job) -> String {
    Fingerprint::of(serde_json::json!(job).to_string().as_bytes()).to_string().chars().take(16).collect()
}

pub(super) struct Store<'a> {
    client: &'a ApiClient,
    path: String,
}

impl<'a> Store<'a> {
    pub(super) fn new(client: &'a ApiClient, jobs: &JobReconcileArgs) -> anyhow::Result<Self> {
        Ok(Self { client, path: format!("{PATH_PREFIX}{}", Owner::new(&jobs.owner)?.name().replace('.', "~")) })
    }

    pub(super) async fn read(&self) -> anyhow::Result<Record> {
        Ok(self.read_with_index().await?.0)
    }

    async fn read_with_index(&self) -> anyhow::Result<(Record, u64)> {
        match self.client.variable(&self.path).await {
            Ok(found) => {
                let record = Record::from_items(&found.items, Timestamp(found.modify_time));
                Ok((record.with_context(|| format!("variable {0} is malformed: floe var purge {0}", self.path))?, found.modify_index))
            }
            Err(error) if error.is_not_found() => Ok((Record::default(), 0)),
            Err(error) => Err(error.into()),
        }
    }

    /// Applies a change, again if another server writes first.
    pub(super) async fn update(&self, change: impl Fn(&mut Record)) -> anyhow::Result<()> {
        loop {
            let (mut record, index) = self.read_with_index().await?;
            let before = record.to_items();
            change(&mut record);
            let variable = Variable { path: self.path.clone(), items: record.to_items(), ..Variable::default() };
            if variable.items == before {
                return Ok(());
            }
            match self.client.put_variable(&variable, Some(index)).await {
                Err(ApiError::Refused { status: 409, .. }) if self.read_with_index().await?.1 != index => {}
                written => return written.map(drop).context("record the declared jobs"),
            }
        }
    }
}
