//! The derived index of a job's children.

use super::{Index, IndexEntry, edit};
use floe_model::{Job, JobKey, JobStatus, job::JobChildrenSummary};
use imbl::OrdMap;

/// The children of one job.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Children {
    pub(crate) counts: JobChildrenSummary,
    pub(crate) by_token: OrdMap<String, JobKey>,
}

impl IndexEntry for Children {
    fn is_empty(&self) -> bool {
        self.counts == JobChildrenSummary::default()
    }
}

impl Children {
    fn count(&mut self, child: &Job, delta: i64) {
        match child.status {
            JobStatus::Pending => self.counts.pending += delta,
            JobStatus::Running => self.counts.running += delta,
            JobStatus::Dead => self.counts.dead += delta,
        }
        let token = &child.dispatch_idempotency_token;
        if delta < 0 {
            self.by_token.remove(token);
        } else if !token.is_empty() {
            self.by_token.insert(token.clone(), child.key());
        }
    }
}

impl Index {
    pub(crate) fn children(&self, parent: &JobKey) -> Option<&Children> {
        self.children.get(parent).map(|children| &**children)
    }

    /// Records that a job's row changes from `old` to `new`.
    pub(crate) fn change_job(&mut self, old: Option<&Job>, new: Option<&Job>) {
        self.subsets.change_job(old, new);
        for (job, delta) in [(old, -1), (new, 1)] {
            if let Some((job, parent)) = job.filter(|job| !job.is_console()).zip(job.and_then(Job::parent_key)) {
                edit(&mut self.children, parent, |children| children.count(job, delta));
            }
        }
    }
}
