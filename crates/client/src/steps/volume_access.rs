//! Checks that a task's host and CSI volumes can be mounted, and chooses the user IDs that it accesses them with.

use super::step::{Launch, Step, TaskHook};
use crate::{
    events::{Event, send},
    task::error::LaunchError,
};
use floe_runtime::TaskSpec;
use floe_storage::volumes;

pub(super) struct VolumeAccess {
    /// Whether containers may join the host's user namespace.
    pub(super) host_namespaces: bool,
}

impl Step for VolumeAccess {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let host_namespaces = self.host_namespaces;
            // A failure is retryable, because the disk may be in the middle of a remount.
            let check = move |spec: &mut TaskSpec| {
                volumes::check(&spec.volumes).and_then(|()| volumes::choose_user_ids(spec, host_namespaces)).map_err(LaunchError::retryable)
            };
            if let Some(message) = launch.update_spec(check).await? {
                send(&launch.events, Event::DriverMessage(launch.draft.task.name.clone(), message)).await;
            }
            Ok(())
        })
    }
}
