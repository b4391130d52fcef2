//! Pushed images and Nix closures: which exist, which jobs use them, and when they are garbage-collected.

use crate::State;
use floe_model::{
    Job, JobId, Namespace, Nanos, Timestamp,
    upload::{ARCHITECTURE_ATTRIBUTE, MAX_TAGS, Upload, references},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of uploads in a namespace.
pub const MAX_UPLOADS: usize = 2_000;

/// See [`crate::Command::Uploads`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum UploadChange {
    /// Records an upload whose blobs are stored, and moves its tags to it.
    Put(Upload),
    /// Removes an upload that no job uses.
    Remove {
        /// The upload's namespace.
        namespace: Namespace,
        /// Its digest.
        digest: String,
        /// If the upload has other tags too, only this one is removed.
        tag: Option<String>,
    },
    /// Applies [`State::upload_collection`].
    Collect(Retention),
}

/// How long unused uploads are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// For images with a tag.
    pub tagged: Nanos,
    /// For other images, and closures.
    pub untagged: Nanos,
}

/// Why a change to an upload was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum UploadRefusal {
    /// The namespace, upload or tag does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// The listed jobs use the upload.
    #[error("it is used by a running or revertible version of job {0}; it is garbage-collected after that version is gone")]
    InUse(String),
    /// The namespace is at [`MAX_UPLOADS`].
    #[error("the namespace already has {MAX_UPLOADS} images and closures; remove some (floe image list -all)")]
    TooMany,
    /// The image is at [`MAX_TAGS`].
    #[error("the image already has {MAX_TAGS} tags; remove some (floe image remove)")]
    TooManyTags,
}

/// The jobs that use each upload, by the upload's key.
pub type UploadUsers = BTreeMap<(Namespace, String), BTreeSet<JobId>>;

/// What garbage collection does to an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Collection {
    /// Sets `unused_since`.
    Mark(Option<Timestamp>),
    /// Removes the row.
    Remove,
}

impl State {
    /// All uploads, in order of namespace and digest.
    pub fn uploads(&self) -> impl Iterator<Item = &Arc<Upload>> {
        self.uploads.values()
    }

    /// The uploads of a namespace.
    pub fn uploads_in<'a>(&'a self, namespace: &'a Namespace) -> impl Iterator<Item = &'a Arc<Upload>> {
        self.uploads.range((namespace.clone(), String::new())..).map(|(_, row)| row).take_while(move |row| row.namespace == *namespace)
    }

    /// The upload with this manifest digest.
    pub fn upload(&self, namespace: &Namespace, digest: &str) -> Option<&Arc<Upload>> {
        self.uploads.get(&(namespace.clone(), digest.to_owned()))
    }

    /// Finds the users of all uploads: every stored job version, those of releases, and the version of every allocation that has not ended.
    pub fn upload_users(&self) -> UploadUsers {
        let running = self.allocs().filter(|alloc| !alloc.client_status.is_terminal()).filter_map(|alloc| alloc.job.as_ref());
        let (mut users, mut seen) = (UploadUsers::new(), BTreeSet::<*const Job>::new());
        let stored = self.jobs().chain(self.job_versions.values()).chain(running).filter(|job| seen.insert(Arc::as_ptr(job)));
        for job in stored.map(|job| &**job).chain(self.releases_in_use().flat_map(|release| release.specs())) {
            let id = if job.parent_id.is_empty() { job.id.clone() } else { job.parent_id.as_str().into() };
            for digest in references(job).filter_map(|reference| reference.digest) {
                users.entry((job.namespace.clone(), digest.to_owned())).or_default().insert(id.clone());
            }
        }
        users
    }

    /// The changes that garbage collection makes at `now`. An upload's retention starts when it is first found unused.
    pub fn upload_collection(&self, now: Timestamp, retention: Retention) -> Vec<(Arc<Upload>, Collection)> {
        let users = if self.uploads().next().is_none() { UploadUsers::new() } else { self.upload_users() };
        let collect = |upload: &Arc<Upload>| {
            let kept_for = if upload.tags.is_empty() { retention.untagged } else { retention.tagged };
            let change = match (users.contains_key(&upload.key()), upload.unused_since) {
                (true, since) => since.map(|_| Collection::Mark(None)),
                (false, since) if now.since(since.unwrap_or(now)) >= kept_for => Some(Collection::Remove),
                (false, since) => since.is_none().then_some(Collection::Mark(Some(now))),
            };
            Some((upload.clone(), change?))
        };
        self.uploads().filter_map(collect).collect()
    }

    /// The CPU architectures of the nodes, commonest first.
    pub fn architectures(&self) -> Vec<String> {
        let mut counts = BTreeMap::<&String, usize>::new();
        for architecture in self.nodes().filter_map(|node| node.attributes.get(ARCHITECTURE_ATTRIBUTE)) {
            *counts.entry(architecture).or_default() += 1;
        }
        let mut sorted: Vec<_> = counts.into_iter().collect();
        sorted.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        sorted.into_iter().map(|(architecture, _)| architecture.clone()).collect()
    }

    /// Why no node can run an upload. There is no such reason while the cluster has no nodes, or the autoscaler may add other ones.
    pub fn architecture_mismatch(&self, upload: &Upload) -> Option<String> {
        let available = self.architectures();
        let may_run = upload.architecture.is_empty() || available.is_empty() || available.contains(&upload.architecture);
        (!may_run && self.scaled_pools().next().is_none()).then(|| {
            let (kind, built, available) = (upload.kind, &upload.architecture, available.join(" and "));
            format!("the {kind} is built for the architecture {built}, but the nodes are {available}: build it for {available}")
        })
    }
}
