//! Checks a task's service names once their variables are known.

use super::step::{Launch, Step, TaskHook};
use crate::host::Host;
use floe_model::{Allocation, Task, service::Service, service_name};
use floe_tasks::env::{Paths, Source, TaskEnv};
use std::sync::Arc;

/// How many characters of an invalid service name an error shows.
const MAX_SHOWN_NAME_CHARS: usize = 100;

pub(super) struct ServiceNames {
    pub(super) host: Arc<Host>,
}

impl Step for ServiceNames {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move { Ok(check_names(&self.host, &launch.alloc, &launch.draft.task, &launch.draft.env)?) })
    }
}

/// Refuses to start a task if one of its services, or one of its group's, interpolates to a name that the servers would not register.
fn check_names(host: &Host, alloc: &Allocation, task: &Task, env: &TaskEnv) -> Result<(), String> {
    let check = |services: &[Service], env: &TaskEnv| {
        services.iter().filter(|service| service.name.contains("${")).try_for_each(|service| match env.substitute(&service.name) {
            name if service_name::is_valid_interpolated(&name) => Ok(()),
            name => Err(format!(
                "service name {:?} becomes {:?}, but may have only letters, digits, dashes and underscores: change the variable or the name",
                service.name,
                name.chars().take(MAX_SHOWN_NAME_CHARS).collect::<String>()
            )),
        })
    };
    check(&task.services, env)?;
    let Some((job, group)) = alloc.job.as_deref().and_then(|job| Some((job, job.group(&alloc.task_group)?))) else { return Ok(()) };
    if !group.services.iter().any(Service::has_variables) {
        return Ok(());
    }
    let source = Source { node: &host.node(), alloc, job, group, task: &Task::default(), region: &host.config.region, path: "" };
    check(&group.services, &TaskEnv::new(source, &Paths::default()))
}
