//! Keeps a leader of the previous floe version from starting a second writer during a rolling upgrade.

use floe_model::{DATA_SAFETY_SINCE, Job, JobType, data_volume::DataVolume, host_volume::AccessMode, rollout::UpdateOrder};

/// States `order = "stop_first"` for each group in which a Nix task writes a named volume that is not shared.
///
/// A leader of 0.5.0 starts such a task's replacement first. An update of the flake changes floe and the database's package together, so the
/// first upgraded server submits that job while such a leader may still schedule it.
pub(crate) fn state_stop_first(job: &mut Job, cluster_version: u32) -> Vec<String> {
    if cluster_version >= DATA_SAFETY_SINCE || job.job_type != JobType::Service {
        return Vec::new();
    }
    for group in job.task_groups.iter_mut().filter(|group| group.tasks.iter().any(|task| task.driver == "nix")) {
        let is_unshared = |(volume, mode): &(DataVolume, AccessMode)| volume.is_named && *mode != AccessMode::MultiWriter;
        if group.update_order() == UpdateOrder::Auto
            && DataVolume::written(group, "").iter().any(is_unshared)
            && let Some(update) = &mut group.update
        {
            update.order = Some(UpdateOrder::StopFirst);
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::json;

    #[test]
    fn a_package_with_a_volume_stops_first_under_any_leader() {
        let mount = json!({ "type": "volume", "source": "data", "target": "/data" });
        let task = json!({ "Name": "t", "Driver": "nix", "Config": { "command": "postgres", "mount": [mount] } });
        let group = json!({ "Name": "g", "Services": [{ "Name": "db" }], "Update": {}, "Tasks": [task] });
        let job: Job = floe_model::wire::from_value(json!({ "ID": "db", "Type": "service", "TaskGroups": [group] })).unwrap().value;
        assert!(!job.task_groups[0].may_overlap_with(&job.task_groups[0], true));
        for (version, order) in [(DATA_SAFETY_SINCE - 1, UpdateOrder::StopFirst), (DATA_SAFETY_SINCE, UpdateOrder::Auto)] {
            let mut job = job.clone();
            state_stop_first(&mut job, version);
            assert_eq!(job.task_groups[0].update_order(), order);
        }
    }
}
