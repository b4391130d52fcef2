//! Volumes that lack their data, and stale copies that may have newer writes.

use super::volumes::{finding, last_backup};
use crate::{Finding, Kind};
use floe_model::{
    TaskGroup,
    data_volume::DataVolume,
    ids::short,
    problem::Severity,
    volume_mark::{VolumeMark, accept_command},
    volume_operation::{VolumeKey, VolumeRef},
};
use floe_state::{State, known_volumes::KnownVolume};
use std::collections::BTreeSet;

pub(super) fn check(state: &State) -> Vec<Finding> {
    let marked = state.volume_marks().filter(|row| row.is_missing() || row.is_diverged).map(|row| row.record.volume.key());
    // The claims on a moved volume pass with its operation, unless only its node knew of that.
    let held = state.volume_holds().filter(|hold| hold.operation_id.is_empty()).map(|hold| hold.volume.key());
    let is_reachable = |key: &VolumeKey| state.node(&key.node).is_some_and(|node| !node.status.is_unreachable());
    let suspects: BTreeSet<_> = marked.chain(held).filter(is_reachable).collect();
    suspects.iter().filter_map(|key| examine(state, &state.known_volume(key)?, state.volume_mark(key).map(|row| &**row))).collect()
}

/// Whether a job that writes a volume of this name waits for a placement.
fn is_wanted(state: &State, volume: &VolumeRef) -> bool {
    let is_volume = |data: &DataVolume| data.name == volume.name && data.is_named == volume.is_named();
    let writes = |group: &TaskGroup| DataVolume::of_group(group, "").iter().any(is_volume);
    state.jobs().any(|job| !job.stop && state.open_evals_of_job(&job.key()).next().is_some() && job.task_groups.iter().any(writes))
}

/// What the directory holds instead of its data, or where that may be.
fn explain(row: &VolumeMark) -> Option<String> {
    const HIDDEN: &str = "If it was written while its disk was not mounted, those files are hidden below the mount point.";
    let Some(found) = &row.record.found else {
        return (row.awaited.is_none() && !row.record.predecessors.is_empty()).then(|| HIDDEN.to_owned());
    };
    let id = short(&found.id);
    Some(if found.id == row.expected()?.id {
        format!("This copy may have writes that its replacement lacks. {HIDDEN}")
    } else if row.record.has_given_up(Some(found)) {
        format!("The data {id} from before the last acceptance is back. {HIDDEN}")
    } else {
        format!("It now holds the data {id}.")
    })
}

/// Whether the node has found data in the directory, or knows the volume and cannot mark it.
fn has_files(row: &VolumeMark) -> bool {
    row.record.found.is_some() || (row.record.expected.is_none() && !row.record.last_order.is_empty())
}

/// Names a copy that `volume` has replaced, and that is still intact.
fn older_copy(state: &State, volume: &VolumeRef) -> Option<String> {
    let mut intact = state.volume_marks().filter(|row| has_files(row) && !row.is_missing()).map(|row| &row.record.volume);
    let old = intact.find(|old| state.live_successor(&old.key()).is_some_and(|live| live.key() == volume.key()))?;
    Some(format!("Node {} has an older copy. To go back to it, run {}", old.node_name, accept_command(old)))
}

fn examine(state: &State, known: &KnownVolume, row: Option<&VolumeMark>) -> Option<Finding> {
    let volume = &known.volume;
    let users = known.users.iter().map(|user| user.job.clone());
    let writers = row.into_iter().flat_map(|row| &row.record.writers).map(|writer| writer.job_key());
    let job = users.chain(writers).find(|job| job.namespace == volume.namespace).unwrap_or_default().id;
    let found = |kind, severity, what: &str| finding(volume, &job, kind, severity, &format!("The {volume} {what}"));
    // The data may have moved on since it left this copy.
    let latest = |next: &VolumeRef| state.live_successor(&volume.key()).unwrap_or_else(|| next.clone());
    let (finding, next) = match known.hold.as_ref().and_then(|hold| hold.moved_to.as_ref()) {
        Some(live) if known.users.iter().any(|user| user.is_claimed) => (
            found(Kind::VolumeDataMissing, Severity::Critical, "is a stale copy").cause(format!("The data went to {live}.")),
            "Bring that node back, or accept this copy without the later writes.",
        ),
        Some(live) if row?.is_diverged && has_files(row?) => (
            found(Kind::VolumeDiverged, Severity::Warning, "may have writes that the live copy lacks")
                .cause(format!("Its jobs now use {}, which did not get the last content of this copy.", latest(live)))
                .cause(format!("Its files are in {}.", row?.record.path)),
            "Save what you need and run floe volume delete -force, or go back to this copy.",
        ),
        None if !known.users.is_empty() || is_wanted(state, volume) => {
            let place = |row: &VolumeMark| {
                Some(format!("The data {} was in {} on node {}.", short(&row.expected()?.id), row.record.path, volume.node_name))
            };
            let finding =
                found(Kind::VolumeDataMissing, Severity::Critical, row.and_then(VolumeMark::mismatch).unwrap_or("lacks its data"))
                    .causes(row.and_then(place))
                    .causes(row.and_then(explain))
                    .cause("No task starts on the volume, and it is not backed up.")
                    .cause(last_backup(known.status.as_deref()))
                    .causes(older_copy(state, volume));
            if row.is_some_and(|row| row.record.found.is_some()) {
                (finding, "Check which disk is mounted. A restore would overwrite these files; to use them, accept them.")
            } else {
                (finding, "Mount its disk. If that is lost, run floe volume restore. Accept the volume only to go on without the data.")
            }
        }
        _ => return None,
    };
    Some(finding.next(next, accept_command(volume)))
}
