//! Applies changes to the tags and `stable` flag of job versions.

use super::writer::Writer;
use crate::{
    command::{Outcome, Refusal},
    rollout::{MAX_VERSION_TAGS, RolloutRefusal, VersionAction},
};
use floe_model::{EvalId, Job, JobKey, job::JobVersionTag};
use std::sync::Arc;

fn has_tag(job: &Job, name: &str) -> bool {
    job.version_tag.as_ref().is_some_and(|tag| tag.name == name)
}

impl Writer<'_> {
    pub(super) fn change_version(&mut self, key: &JobKey, version: Option<u64>, action: &VersionAction) -> Result<Outcome, Refusal> {
        let current = self.state.job(key).cloned().ok_or_else(|| Refusal::JobNotFound(key.clone()))?;
        let version = version.unwrap_or(current.version);
        let mut job = (**self.state.job_version(key, version).ok_or(RolloutRefusal::NoVersion(version))?).clone();
        match action {
            VersionAction::SetStable(stable) => job.stable = *stable,
            VersionAction::Tag { name, description } => {
                let mut others = self.state.job_versions(key);
                others.retain(|other| other.version != version && other.version_tag.is_some());
                if let Some(other) = others.iter().find(|other| has_tag(other, name)) {
                    return Err(RolloutRefusal::TagInUse(name.clone(), other.version).into());
                }
                if others.len() >= MAX_VERSION_TAGS {
                    return Err(RolloutRefusal::TooManyTags.into());
                }
                job.version_tag = Some(JobVersionTag { name: name.clone(), description: description.clone(), tagged_time: self.now.0 });
            }
        }
        Ok(self.put_version(&current, job))
    }

    pub(super) fn untag_version(&mut self, key: &JobKey, name: &str) -> Result<Outcome, Refusal> {
        let current = self.state.job(key).cloned().ok_or_else(|| Refusal::JobNotFound(key.clone()))?;
        let tagged = self.state.job_versions(key).into_iter().find(|job| has_tag(job, name));
        let tagged = tagged.ok_or_else(|| RolloutRefusal::NoTag(name.to_owned()))?;
        Ok(self.put_version(&current, Job { version_tag: None, ..(*tagged).clone() }))
    }

    /// Writes one version of a job. The current version is always rewritten too, because blocking queries on the job history watch its
    /// index.
    fn put_version(&mut self, current: &Job, job: Job) -> Outcome {
        if job.version == current.version {
            self.put_job(job);
        } else {
            self.state.job_versions.insert((job.key(), job.version), Arc::new(Job { modify_index: self.index, ..job }));
            self.put_job(current.clone());
        }
        Outcome::Job { eval_id: EvalId::default(), job_modify_index: current.job_modify_index }
    }
}
