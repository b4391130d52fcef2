//! The CSI volumes in an app's status. The app's row does not record them, so they are found in its jobs and releases.

use floe_api::apps::AppVolume;
use floe_control::apps::written_csi_mounts;
use floe_model::{
    Job, Timestamp,
    app::{Mount, csi_mounts},
    volume_operation::VolumeKey,
};
use floe_state::{State, apps::App};

/// Those that the app's `members` have written.
pub(super) fn volumes(state: &State, app: &App, members: &[&Job]) -> Vec<AppVolume> {
    let of_job = |job: &&Job| written_csi_mounts(state, job).iter().map(|mount| volume(state, app, job, mount)).collect::<Vec<_>>();
    members.iter().flat_map(of_job).collect()
}

fn volume(state: &State, app: &App, job: &Job, mount: &Mount) -> AppVolume {
    let has_mount = |job: &Job| csi_mounts(job).iter().any(|own| own.is_same(mount));
    let releases = || state.releases_of(&app.namespace, &app.name).filter(|release| release.specs().any(has_mount));
    let key = (app.namespace.clone(), mount.volume.clone());
    let attached = state.csi_volume(&key).into_iter().flat_map(|row| row.attachments.keys());
    let status = state.volume_status(&VolumeKey::of_csi(key.clone()));
    let mut volume = AppVolume::default();
    volume.name.clone_from(&mount.volume);
    volume.job_id = mount.job.clone();
    volume.path.clone_from(&mount.path);
    volume.nodes = attached.filter_map(|id| state.node(id)).map(|node| node.name.clone()).collect();
    volume.first_release = releases().last().map_or(0, |release| release.number);
    volume.last_release = releases().next().map_or(0, |release| release.number);
    volume.is_in_use = !job.stop && has_mount(job);
    volume.drill = status.and_then(|status| status.drill.clone());
    // The error may quote the task's output, which a reader of jobs may not see.
    volume.drill.iter_mut().filter(|drill| !drill.error.is_empty()).for_each(|drill| drill.error = "see floe volume status".to_owned());
    volume.last_backup_time = status.and_then(|status| status.last_backup.as_ref()).map_or(Timestamp::NEVER, |backup| backup.end_time);
    volume
}
