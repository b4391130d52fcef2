//! Keeps a running database from being converted, in either direction, when it could not start again.

use crate::request::Cluster;
use floe_model::{Job, RECOVERY_SINCE, TaskGroup, data_volume::DataVolume};

/// Returns warnings for a canonical job.
pub(crate) fn check(job: &Job, cluster: &Cluster<'_>) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    for group in &job.task_groups {
        check_slots(group, cluster.state.cluster_version())?;
        let stored = cluster.stored(job).and_then(|stored| Some((stored, stored.group(&group.name)?)));
        if let Some((stored, old)) = stored.filter(|(_, old)| old.is_replicated_database() && !group.is_replicated_database()) {
            check_way_back(stored, old, group)?;
        }
        let Some(shortage) = lacks_nodes(job, group, cluster) else { continue };
        if stored.is_some_and(|(stored, old)| !stored.stop && !old.is_replicated_database()) {
            return Err(format!("{shortage}; the database goes on as it is"));
        }
        warnings.push(shortage);
    }
    Ok(warnings)
}

/// A node that is down does not count, because a member cannot start there.
fn lacks_nodes(job: &Job, group: &TaskGroup, cluster: &Cluster<'_>) -> Option<String> {
    let nodes = crate::mentions::nodes(job, cluster.state).count();
    (group.is_replicated_database() && (1..group.count() as usize).contains(&nodes)).then(|| {
        format!(
            "group {:?} needs a node for each of its {} members, and the job's datacenters and node pool have {nodes} that are not down",
            group.name,
            group.count()
        )
    })
}

/// Only a running database can make its first member the primary. Any other member would come up read-only, and may lack commits.
fn check_way_back(stored: &Job, old: &TaskGroup, new: &TaskGroup) -> Result<(), String> {
    let volume = old.database_volume().map(|volume| volume.name);
    if DataVolume::of_group(new, "").iter().all(|own| Some(&own.name) != volume.as_ref()) {
        return Ok(());
    }
    match (stored.stop, new.count()) {
        (true, _) => {
            Err(format!("group {:?} is a replicated database, and is stopped: start it, and then deploy it without failover", new.name))
        }
        (false, 2..) => Err(format!("without failover, the members of group {:?} would be separate databases; set count = 1", new.name)),
        (false, _) => Ok(()),
    }
}

/// A server of 0.5.0 would drop the declaration, and its Patroni then the slot.
fn check_slots(group: &TaskGroup, cluster_version: u32) -> Result<(), String> {
    if group.failover.as_ref().is_some_and(|block| !block.slots.is_empty()) && cluster_version < RECOVERY_SINCE {
        return Err(format!("group {:?} declares a slot, which needs a finalized upgrade; see floe operator upgrade status", group.name));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_slot_needs_cluster_version_18() {
        let group = floe_model::wire::from_value(serde_json::json!({ "Failover": { "Slots": [{ "Name": "feed" }] } })).unwrap().value;
        assert_eq!([RECOVERY_SINCE - 1, RECOVERY_SINCE].map(|version| check_slots(&group, version).is_ok()), [false, true]);
    }
}
