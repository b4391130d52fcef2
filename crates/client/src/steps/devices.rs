//! Adds a task's devices to its spec.

use super::step::{Launch, Step, TaskHook};
use crate::{devices, host::Host, task::error::LaunchError};
use floe_model::container::uses_unreserved_gpus;
use floe_runtime::TaskSpec;
use std::sync::Arc;

pub(super) struct Devices {
    pub(super) host: Arc<Host>,
}

impl Step for Devices {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let (host, task) = (self.host.clone(), &launch.draft.task);
            let selects_gpus = uses_unreserved_gpus(task);
            let assigned = launch.alloc.allocated_resources.tasks.get(&task.name).map(|t| t.devices.clone()).unwrap_or_default();
            let assign = move |spec: &mut TaskSpec| {
                let assigned = if selects_gpus { devices::visible_gpus(spec, &host.config.cdi_dirs) } else { assigned };
                // The error is retryable, because the devices come back soon if their driver is just being replaced.
                devices::assign(&assigned, &host.config.cdi_dirs, spec).map_err(LaunchError::retryable)
            };
            Ok(launch.update_spec(assign).await?)
        })
    }
}
