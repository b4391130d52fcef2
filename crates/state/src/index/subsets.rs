//! The few jobs and allocations that a write must examine even if it does not name them.

use floe_model::{
    AllocId, Allocation, Job, JobKey,
    disconnect::group_of,
    service::{Service, requirements::group_services, routes::services},
};
use imbl::OrdSet;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Subsets {
    /// The system and sysbatch jobs that are not stopped.
    pub(crate) system_jobs: OrdSet<JobKey>,
    /// The jobs that declare a host name, or that `auto_revert` may return to another version.
    pub(crate) site_jobs: OrdSet<JobKey>,
    /// The allocations that have a host name, and have not ended.
    pub(crate) site_allocs: OrdSet<AllocId>,
}

fn has_hostname(service: &Service) -> bool {
    service.all_hostnames().next().is_some()
}

impl Subsets {
    pub(super) fn change_job(&mut self, old: Option<&Job>, new: Option<&Job>) {
        let may_revert = |job: &Job| !job.stable && job.task_groups.iter().any(|group| group.auto_reverts());
        track(&mut self.system_jobs, [old, new], |job| (!job.stop && job.job_type.is_system()).then(|| job.key()));
        track(&mut self.site_jobs, [old, new], |job| {
            (!job.stop && (services(job).any(has_hostname) || may_revert(job))).then(|| job.key())
        });
    }

    pub(super) fn change_alloc(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        track(&mut self.site_allocs, [old, new], |alloc| {
            (!alloc.client_status.is_terminal() && group_services(group_of(alloc)?).any(has_hostname)).then(|| alloc.id.clone())
        });
    }
}

/// `member` returns the key of a row that belongs to the set.
fn track<R, K: Ord + Clone>(set: &mut OrdSet<K>, rows: [Option<&R>; 2], member: impl Fn(&R) -> Option<K>) {
    let [old, new] = rows.map(|row| row.and_then(&member));
    super::track_id(set, old.as_ref(), new.as_ref());
}
