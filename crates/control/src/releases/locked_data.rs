//! Recognizes the failure of an app that locks its own data, and names the setting that it needs.

use floe_model::{
    Allocation,
    crash_loop::crashes,
    data_volume::shared_volumes,
    release::{Release, ReleaseJob},
};
use floe_state::State;

/// The advice for a failed job whose new instance has crashed beside another that has the same shared volume and keeps running.
///
/// floe cannot see such a lock: an embedded queue or index takes one, and the second instance only exits. With several instances that all ran
/// before, the app evidently shares its data.
pub(super) fn advice(state: &State, release: &Release, own: &ReleaseJob) -> Option<String> {
    let key = release.job_key(&own.id);
    own.spec.as_ref()?.task_groups.iter().filter(|group| group.may_overlap_with(group, false)).find_map(|group| {
        let volume = shared_volumes(group).into_iter().next()?;
        let allocs: Vec<&Allocation> = state.allocs_of_job(&key).map(|alloc| &**alloc).filter(|a| a.task_group == group.name).collect();
        let has_crashed = |alloc: &Allocation| alloc.task_states.unpack().values().any(|task| task.failed || crashes(task) > 0);
        let is_new = |alloc: &Allocation| alloc.create_index > own.submit_index;
        let crashed = allocs.iter().find(|alloc| is_new(alloc) && has_crashed(alloc))?;
        let is_holder = |other: &&&Allocation| other.id != crashed.id && other.node_id == crashed.node_id && other.up_since().is_some();
        (!floe_scheduler::volumes::is_single_writer(state, crashed) && allocs.iter().filter(is_holder).filter(|other| !is_new(other) || !has_crashed(other)).count() == 1).then(|| {
            format!(
                "another instance was using volume {volume:?}: if the app locks its data, set web.exclusive = true, or in the long form \
                 count = 1 and update.order = \"stop_first\""
            )
        })
    })
}
