//! The few jobs and allocations that a write must examine even if it does not name them.

use crate::State;
use floe_model::{
    AllocId, Allocation, Job, JobKey, Namespace,
    container::compose::is_compose,
    data_volume::DataVolume,
    disconnect::group_of,
    service::{Service, connect::upstreams, requirements::group_services, routes::services},
};
use imbl::OrdSet;
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Subsets {
    /// The system and sysbatch jobs that are not stopped.
    pub(crate) system_jobs: OrdSet<JobKey>,
    /// The jobs that declare a host name, or that `auto_revert` may return to another version.
    pub(crate) site_jobs: OrdSet<JobKey>,
    /// The allocations that have a host name, and have not ended.
    pub(crate) site_allocs: OrdSet<AllocId>,
    volume_jobs: OrdSet<JobKey>,
    upstream_jobs: OrdSet<JobKey>,
    compose_jobs: OrdSet<JobKey>,
    app_jobs: OrdSet<(Arc<str>, JobKey)>,
}

impl State {
    /// The jobs that write a volume, and are not stopped.
    pub fn jobs_that_write_volumes(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.derived.subsets.volume_jobs.iter().filter_map(|key| self.job(key))
    }

    /// The jobs that have a `connect` upstream.
    pub fn jobs_with_upstreams(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.derived.subsets.upstream_jobs.iter().filter_map(|key| self.job(key))
    }

    /// The jobs of Compose services, also stopped ones.
    pub fn compose_jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.derived.subsets.compose_jobs.iter().filter_map(|key| self.job(key))
    }

    /// The registered jobs of an app, without their children.
    pub fn jobs_of_app<'a>(&'a self, namespace: &'a Namespace, app: &'a str) -> impl Iterator<Item = &'a Arc<Job>> {
        let from_first = self.derived.subsets.app_jobs.range((Arc::from(app), JobKey::new(namespace.clone(), ""))..);
        from_first.take_while(move |(name, key)| **name == *app && key.namespace == *namespace).filter_map(|(_, key)| self.job(key))
    }
}

fn has_hostname(service: &Service) -> bool {
    service.all_hostnames().next().is_some()
}

impl Subsets {
    pub(super) fn change_job(&mut self, old: Option<&Job>, new: Option<&Job>) {
        let may_revert = |job: &Job| !job.stable && job.task_groups.iter().any(|group| group.auto_reverts());
        let writes = |job: &Job| job.task_groups.iter().any(|group| !DataVolume::written(group, "").is_empty());
        track(&mut self.volume_jobs, [old, new], |job| (!job.stop && writes(job)).then(|| job.key()));
        track(&mut self.upstream_jobs, [old, new], |job| job.task_groups.iter().flat_map(upstreams).next().map(|_| job.key()));
        track(&mut self.compose_jobs, [old, new], |job| job.task_groups.iter().any(is_compose).then(|| job.key()));
        track(&mut self.app_jobs, [old, new], |job| job.app().filter(|_| job.parent_id.is_empty()).map(|app| (app.into(), job.key())));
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
    if old != new {
        super::track_id(set, old.as_ref(), None);
        set.extend(new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn job(key: &JobKey, app: &str, [stop, is_system, has_volume, has_service]: [bool; 4]) -> Arc<Job> {
        let connect = json!({ "SidecarService": { "Proxy": { "Upstreams": [{ "DestinationName": "db" }] } } });
        let group = json!({
            "Volumes": has_volume.then(|| json!({ "v": { "Type": "host", "Source": "data" } })),
            "Services": has_service.then(|| json!([{ "Hostnames": ["a.example"], "Connect": connect }])),
            "Tasks": [{ "VolumeMounts": [{ "Volume": "v" }] }],
        });
        let job = json!({
            "ID": key.id, "Namespace": key.namespace, "Stop": stop, "Type": is_system.then_some("system"), "Release": { "App": app },
            "TaskGroups": [group],
        });
        Arc::new(floe_model::wire::from_value(job).expect("a job").value)
    }

    proptest! {
        #[test]
        fn job_subsets_agree_with_a_scan(steps in prop::collection::vec(("[mn]", "[jk]", "[ab]?", any::<Option<[bool; 4]>>()), 0..20)) {
            let mut state = State::default();
            for (namespace, id, app, features) in steps {
                let key = JobKey::new(namespace, id);
                match features {
                    Some(features) => state.set_job(job(&key, &app, features)),
                    None => _ = state.unset_job(&key),
                }
            }
            let scan = |is_member: &dyn Fn(&Job) -> bool| -> OrdSet<JobKey> { state.jobs().filter(|job| is_member(job)).map(|job| job.key()).collect() };
            let subsets = &state.derived.subsets;
            assert_eq!(subsets.system_jobs, scan(&|job| !job.stop && job.job_type.is_system()));
            assert_eq!(subsets.site_jobs, scan(&|job| !job.stop && services(job).count() > 0));
            assert_eq!(subsets.upstream_jobs, scan(&|job| services(job).count() > 0));
            assert_eq!(subsets.volume_jobs, scan(&|job| !job.stop && job.task_groups.iter().any(|group| !group.volumes.is_empty())));
            for (namespace, app) in [("m", "a"), ("n", "a"), ("n", "b")] {
                let expected = scan(&|job| job.namespace == namespace && job.app() == Some(app));
                assert_eq!(expected, state.jobs_of_app(&namespace.into(), app).map(|job| job.key()).collect());
            }
        }
    }
}
