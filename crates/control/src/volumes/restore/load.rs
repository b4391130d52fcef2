//! Finds the job that loads a dump.

use super::choose::origin;
use crate::volumes::{
    presets::Rigor,
    scratch_job::{self, Purpose, writer},
    select::{PlanError, capable_node},
};
use floe_model::{
    Job,
    backup_policy::PROBES_ATTRIBUTE,
    ids::short,
    release::JobRelease,
    scratch::Scratch,
    volume_backup::{IMPORTED_DUMP, SavedVolume},
    volume_operation::VolumeRef,
};
use floe_state::State;

/// The scratch task that loads `backup` into `target`; `None` for a backup of files. `given` is a job that is not registered yet.
pub fn loader(
    state: &State,
    given: Option<&Job>,
    rigor: Rigor,
    backup: &SavedVolume,
    target: &VolumeRef,
) -> Result<Option<Scratch>, PlanError> {
    let labels = &backup.labels;
    if labels.dump.is_empty() {
        return Ok(None);
    }
    let namespace = &target.namespace;
    let mut jobs: Vec<&Job> =
        state.jobs().filter(|job| job.namespace == *namespace && job.parent_id.is_empty()).map(|job| &**job).collect();
    jobs.sort_by_key(|job| (job.stop, job.id != *labels.job));
    // A stopped job may have been garbage-collected.
    let mut releases: Vec<_> = state.releases().filter(|release| release.namespace == *namespace).collect();
    releases.sort_by_key(|release| std::cmp::Reverse(release.create_index));
    let mark = |job: &Job, app: &str| Job { release: Some(JobRelease { app: app.to_owned(), ..JobRelease::default() }), ..job.clone() };
    let released = || releases.iter().flat_map(|release| release.specs().map(|job| mark(job, &release.app)));
    let original = origin(backup);
    let find = |volume| {
        let is_owner = |job: &Job| {
            let makes_dumps = |group: &floe_model::TaskGroup| group.backup.as_ref().is_some_and(|block| block.dump_kind().is_some());
            writer(job, volume).is_some_and(|(group, _)| job.id == *labels.job || makes_dumps(group))
        };
        let registered = || jobs.iter().copied().find(|job| is_owner(job)).cloned();
        given.cloned().or_else(registered).or_else(|| released().find(is_owner)).map(|job| (job, volume))
    };
    let (job, volume) = find(target).or_else(|| find(&original)).ok_or_else(|| {
        let advice = "deploy the database's job first, or read the dump with `floe volume dump`";
        if backup.id.is_empty() {
            return PlanError::Invalid(format!(
                "namespace {namespace:?} has no job with a database on volume {:?}: deploy that first",
                labels.name
            ));
        }
        PlanError::Invalid(format!(
            "backup {} is a dump, and namespace {namespace:?} has no job that could load it: {advice}",
            short(&backup.id)
        ))
    })?;
    let node = capable_node(state, target, true).map_err(PlanError::Invalid)?;
    let is_imported = labels.consistency == IMPORTED_DUMP;
    // An earlier client drops what a successful command reports, so the errors would pass in silence.
    if rigor == Rigor::IgnoreErrors && !node.attributes.contains_key(PROBES_ATTRIBUTE) {
        return Err(PlanError::Invalid(format!(
            "node {} runs a version of floe that cannot list the errors of a load: upgrade it",
            node.name
        )));
    }
    let purpose = Purpose { volumes: vec![(volume, &target.name)], dump: &labels.dump, is_drill: false, rigor, is_imported, node };
    scratch_job::plan(&job, &purpose).map(Some).map_err(PlanError::Invalid)
}
