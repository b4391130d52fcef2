//! What a cluster remembers of the jobs that its servers declare, and whether a server's declaration is a deployment.
//!
//! A revision is a digest of the job files. The record is a variable, so it needs no cluster version. Earlier releases keep only its
//! revisions.

use floe_model::{Deployment, Job, JobId, JobKey, Namespace, StringMap, Timestamp, declared::owner_of, phrase::Phrase, wire};
use floe_state::State;
use std::collections::BTreeMap;

/// With the owner's name, in which `~` replaces `.`, the path of the record.
pub const PATH_PREFIX: &str = "floe/declared-jobs/";
/// Submits the declared jobs of the server on which it runs.
pub const SUBMIT_COMMAND: &str = "sh /etc/floe/cluster-jobs -force";
/// Maximum number of stored revisions.
const MAX_REVISIONS: usize = 1000;
/// Maximum number of stored job digests. Further jobs count as changed.
const MAX_JOB_DIGESTS: usize = 1000;
/// Notes are shortened to this size, so that the record fits into a variable.
const MAX_NOTES_BYTES: usize = 24 << 10;

wire! {
    /// A job that differs from its declaration.
    pub struct UnappliedJob {
        "Namespace" namespace: Namespace,
        "ID" id: JobId,
        /// The job's modify index at that time; 0 if it did not exist.
        "Index" index: u64,
        /// Whether the declaration has dropped the job.
        "Removed" is_removed: bool,
        /// Whether it is that of an older generation, which nothing will submit.
        "Older" is_older: bool,
        "Reason" reason: String,
    }

    /// The jobs whose declaration has not taken effect.
    pub struct Notes {
        /// Those of the current revision whose submission failed.
        "Refused" refused: Vec<UnappliedJob>,
        /// Those that a server declares and has not submitted, by its name.
        "Withheld" withheld: BTreeMap<String, Vec<UnappliedJob>>,
    }
}

impl UnappliedJob {
    /// The job's key.
    pub fn key(&self) -> JobKey {
        JobKey { namespace: self.namespace.clone(), id: self.id.clone() }
    }
}

/// The deployments of one owner.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Record {
    /// The submitted revisions, oldest first.
    pub revisions: Vec<String>,
    /// The digests of the last one's jobs. A plain switch submits only other jobs, so manual changes to these stay.
    pub job_digests: Vec<String>,
    /// When the operator deployed the last one.
    pub deploy_time: Timestamp,
    /// What has not taken effect since.
    pub notes: Notes,
}

/// How a server's declaration relates to the cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It was submitted last.
    Current,
    /// It was deployed later, and must be submitted.
    Newer,
    /// The server has booted or returned to an older generation, or was left out of a deployment.
    Older,
}

/// Which of its jobs a server submits after a plain switch or a boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    /// None, because the cluster has newer ones.
    None,
    /// Those that the last deployment left unfinished.
    Unfinished,
    /// Those, and the jobs whose declaration has changed. Manual changes to the others stay.
    Redeclared,
    /// All, because the record does not say which have changed.
    All,
}

impl Record {
    /// Reads the items of the variable, which was last written at `modify_time`.
    ///
    /// # Errors
    /// If an item is malformed.
    pub fn from_items(items: &StringMap, modify_time: Timestamp) -> Result<Self, serde_json::Error> {
        let list = |name: &str| -> Vec<String> {
            items.get(name).into_iter().flat_map(|list| list.split_whitespace()).map(str::to_owned).collect()
        };
        Ok(Self {
            revisions: list("revisions"),
            job_digests: list("jobs"),
            deploy_time: items.get("time").map(|text| serde_json::from_str(text)).transpose()?.map_or(modify_time, Timestamp),
            notes: items.get("notes").map(|text| serde_json::from_str(text)).transpose()?.unwrap_or_default(),
        })
    }

    /// The items of the variable.
    pub fn to_items(&self) -> StringMap {
        let mut notes = self.notes.clone();
        let mut text = serde_json::json!(notes).to_string();
        while text.len() > MAX_NOTES_BYTES {
            let Some(longest) = notes.withheld.values_mut().chain([&mut notes.refused]).max_by_key(|jobs| jobs.len()) else { break };
            longest.truncate(longest.len() / 2);
            notes.withheld.retain(|_, jobs| !jobs.is_empty());
            text = serde_json::json!(notes).to_string();
        }
        let jobs = self.job_digests.get(..MAX_JOB_DIGESTS).unwrap_or(&self.job_digests).join(" ");
        let items = [("jobs", jobs), ("revisions", self.revisions.join(" ")), ("time", self.deploy_time.0.to_string()), ("notes", text)];
        items.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Whether the revision was submitted last.
    pub fn is_current(&self, revision: &str) -> bool {
        self.revisions.last().is_some_and(|last| last == revision)
    }

    /// Judges the revision of a system that was deployed at `deploy_time`. That is `None` for a system that is no NixOS generation.
    pub fn standing(&self, revision: &str, deploy_time: Option<Timestamp>, now: Timestamp) -> Standing {
        if self.is_current(revision) {
            return Standing::Current;
        }
        let is_newer = match deploy_time {
            // A clock that was ahead must not block later deployments.
            Some(time) if self.deploy_time <= now && !self.revisions.is_empty() => time > self.deploy_time,
            _ => self.revisions.iter().all(|known| known != revision),
        };
        if is_newer { Standing::Newer } else { Standing::Older }
    }

    /// The jobs that a server of this standing submits.
    pub fn selection(&self, standing: Standing) -> Selection {
        match standing {
            Standing::Older => Selection::None,
            Standing::Current => Selection::Unfinished,
            Standing::Newer if self.job_digests.is_empty() => Selection::All,
            Standing::Newer => Selection::Redeclared,
        }
    }

    /// Makes a revision the current one.
    pub fn deploy(&mut self, revision: &str, time: Timestamp, refused: Vec<UnappliedJob>) {
        self.revisions.retain(|known| known != revision);
        self.revisions.push(revision.to_owned());
        self.revisions.drain(..self.revisions.len().saturating_sub(MAX_REVISIONS));
        self.deploy_time = time;
        self.notes = Notes { refused, withheld: BTreeMap::new() };
    }
}

/// Whether a deployment has failed and reverted its job. As in Nomad, only its stored description records that.
pub fn has_reverted(deployment: &Deployment) -> bool {
    Phrase::Reverted.is_in(&deployment.status_description)
}

/// The declared job that still runs the version to which this failed deployment has reverted it.
pub fn reverted_job<'s>(state: &'s State, deployment: &Deployment) -> Option<&'s Job> {
    if !has_reverted(deployment) {
        return None;
    }
    let job = state.job(&deployment.job_key())?;
    let is_unchanged = job.create_index == deployment.job_create_index && job.version == deployment.job_version + 1;
    (is_unchanged && !job.stop && owner_of(&job.meta).is_some()).then_some(job)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{Standing::*, *};

    #[test]
    fn a_generation_made_after_the_last_deployment_is_one() {
        let released = StringMap::from([("revisions".to_owned(), "a b".to_owned())]);
        let record = Record::from_items(&released, Timestamp(10)).unwrap();
        let standings =
            |time: Option<i64>, now| ["a", "b", "c"].map(|revision| record.standing(revision, time.map(Timestamp), Timestamp(now)));
        assert_eq!(standings(Some(11), 20), [Newer, Current, Newer]);
        assert_eq!(standings(Some(9), 20), [Older, Current, Older]);
        assert_eq!(standings(None, 20), [Older, Current, Newer]);
        assert_eq!(standings(Some(4), 5), [Older, Current, Newer]);
        assert_eq!(Record::from_items(&record.to_items(), Timestamp(30)).unwrap(), record);
    }

    #[test]
    fn only_a_deployment_submits_jobs_that_were_accepted_before() {
        let selections = |record: Record| [Older, Current, Newer].map(|standing| record.selection(standing));
        assert_eq!(selections(Record::default()), [Selection::None, Selection::Unfinished, Selection::All]);
        let record = Record { job_digests: vec!["a".to_owned()], ..Record::default() };
        assert_eq!(selections(record), [Selection::None, Selection::Unfinished, Selection::Redeclared]);
    }

    #[test]
    fn stored_notes_are_read() {
        let job = r#"[{"Namespace":"a","ID":"b","Index":3,"Removed":true,"Older":true,"Reason":"c"}]"#;
        let items = StringMap::from([("notes".to_owned(), format!(r#"{{"Refused":{job},"Withheld":{{"one":{job}}}}}"#))]);
        let jobs = vec![UnappliedJob {
            namespace: "a".into(),
            id: "b".into(),
            index: 3,
            is_removed: true,
            is_older: true,
            reason: "c".to_owned(),
        }];
        let expected = Notes { refused: jobs.clone(), withheld: [("one".to_owned(), jobs)].into() };
        assert_eq!(Record::from_items(&items, Timestamp(1)).unwrap().notes, expected);
    }

    #[test]
    fn a_full_record_fits_into_a_variable() {
        let mut record = Record::default();
        (0..=MAX_REVISIONS).chain([5]).for_each(|n| record.deploy(&format!("{n:016}"), Timestamp(1), Vec::new()));
        assert_eq!(record.revisions.len(), MAX_REVISIONS);
        assert!(record.is_current("0000000000000005") && record.revisions.starts_with(&["0000000000000001".to_owned()]));
        let jobs = vec![UnappliedJob { reason: "x".repeat(400), ..UnappliedJob::default() }; 1000];
        record.notes = Notes { refused: jobs.clone(), withheld: [("one".to_owned(), jobs)].into() };
        record.job_digests = vec!["0".repeat(16); 2 * MAX_JOB_DIGESTS];
        floe_model::variable::check_items(&record.to_items()).unwrap();
        let notes = Record::from_items(&record.to_items(), Timestamp(1)).unwrap().notes;
        assert!(!notes.refused.is_empty() && notes.withheld.len() == 1);
    }
}
