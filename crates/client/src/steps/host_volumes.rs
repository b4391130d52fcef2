//! Adds a task's host volume mounts to its spec.

use super::step::{Launch, Step, TaskHook};
use floe_model::disconnect::group_of;
use floe_runtime::TaskSpec;
use floe_storage::volumes::{VolumeSet, task_volumes};
use std::sync::Arc;
use tokio::sync::watch;

pub(super) struct HostVolumes {
    pub(super) offered: watch::Receiver<Arc<VolumeSet>>,
}

impl Step for HostVolumes {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            if launch.draft.task.volume_mounts.is_empty() {
                return Ok(());
            }
            let (offered, alloc) = (self.offered.borrow().clone(), launch.alloc.clone());
            let (task, env) = (launch.draft.task.clone(), launch.draft.env.clone());
            let add = move |spec: &mut TaskSpec| {
                let Some(group) = group_of(&alloc) else { return Ok(()) };
                spec.volumes = task_volumes(&offered, &alloc, (group, &task), &env)?;
                Ok(())
            };
            Ok(launch.update_spec(add).await?)
        })
    }
}
