//! Consoles. A console is a child job with one task of its parent. Its node sets the task up but does not start its program, and the user
//! enters it with an exec session.

use crate::{
    Job, JobType, Nanos, Task, TaskGroup, Timestamp,
    canonical::{default_reschedule, default_restart},
    group::{Constraint, ReschedulePolicy, RestartPolicy},
    service::Service,
    task::ChangeMode,
    validate::runs_images,
};

/// The text that follows the parent's ID in the ID of a console.
pub const CONSOLE_INFIX: &str = "/console-";
/// The attribute of nodes that can run consoles. Others would start the task's program.
pub const CONSOLE_ATTRIBUTE: &str = "floe.consoles";
/// How long a console outlives its last renewal.
pub const LEASE: Nanos = Nanos::from_secs(45);
/// Maximum number of consoles of one job.
pub const MAX_CONSOLES: usize = 16;
/// The name under which a console keeps its `connect` upstreams.
const SERVICE_NAME: &str = "floe-console";

impl Job {
    /// Whether the job is a console of its parent.
    pub fn is_console(&self) -> bool {
        is_console(self.id.as_str(), &self.parent_id)
    }

    /// When a console is removed. Its submit time is that of its last renewal.
    pub fn lease_end(&self) -> Timestamp {
        Timestamp(self.submit_time).plus(LEASE)
    }
}

/// Whether the job with this ID and parent is a console.
pub fn is_console(id: &str, parent: &str) -> bool {
    !parent.is_empty() && id.strip_prefix(parent).is_some_and(|rest| rest.starts_with(CONSOLE_INFIX))
}

/// The named task or, without names, the job's only main task.
///
/// # Errors
/// If there is none or several, or its driver runs no commands.
pub fn select<'j>(job: &'j Job, group: &str, task: &str) -> Result<(&'j TaskGroup, &'j Task), String> {
    let all = || job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
    let is_meant = |(g, t): &(&TaskGroup, &Task)| {
        (group.is_empty() || g.name == group) && if task.is_empty() { t.hook().is_none() } else { t.name == task }
    };
    let [(group, task)] = all().filter(is_meant).collect::<Vec<_>>()[..] else {
        let choices: Vec<_> = all().map(|(group, task)| format!("-group {} -task {}", group.name, task.name)).collect();
        return Err(format!("choose one task of job {:?}: {}", job.id, choices.join(", or ")));
    };
    if !runs_images(&task.driver) && !["exec", "raw_exec", "nix", "java"].contains(&task.driver.as_str()) {
        return Err(format!("the driver {:?} has no console", task.driver));
    }
    Ok((group, task))
}

/// A copy of `job` that has only this task, once, and that nothing routes to, restarts or waits for.
pub fn reduce(job: &Job, group: &TaskGroup, task: &Task) -> Job {
    let restart_policy = Some(RestartPolicy { attempts: Some(0), ..default_restart(JobType::Batch) });
    let mut task = Task {
        lifecycle: None,
        after: Vec::new(),
        services: Vec::new(),
        restart_policy: restart_policy.clone(),
        dispatch_payload: None,
        csi_plugin_config: None,
        shutdown_delay: Nanos::ZERO,
        kill_signal: "SIGKILL".to_owned(),
        ..task.clone()
    };
    task.config.retain(|key, _| !["ipv4_address", "ipv6_address", "mac_address", "network_aliases"].contains(&key.as_str()));
    task.templates.iter_mut().for_each(|template| (template.change_mode, template.change_script) = (ChangeMode::Noop.into(), None));
    task.vault.iter_mut().for_each(|vault| vault.change_mode = Some(ChangeMode::Noop));
    task.identity.iter_mut().chain(&mut task.identities).for_each(|own| (own.change_mode, own.change_signal) = Default::default());
    task.constraints.push(equals(&format!("${{attr.{CONSOLE_ATTRIBUTE}}}"), "true"));
    let upstreams = group.services.iter().filter(|service| service.connect.is_some()).map(|service| Service {
        name: SERVICE_NAME.to_owned(),
        provider: service.provider.clone(),
        port_label: service.port_label.clone(),
        connect: service.connect.clone(),
        ..Service::default()
    });
    let mut group = TaskGroup {
        name: group.name.clone(),
        count: Some(1),
        constraints: group.constraints.clone(),
        volumes: group.volumes.clone(),
        restart_policy,
        reschedule_policy: default_reschedule(JobType::Batch).map(|policy| ReschedulePolicy { attempts: Some(0), ..policy }),
        ephemeral_disk: group.ephemeral_disk.clone(),
        networks: group.networks.clone(),
        meta: group.meta.clone(),
        services: upstreams.collect(),
        consul: group.consul.clone(),
        nomad_defaults: group.nomad_defaults,
        ..TaskGroup::default()
    };
    // A `raw_exec` task uses its volumes without mounting them.
    group.volumes.retain(|label, _| task.driver == "raw_exec" || task.volume_mounts.iter().any(|mount| mount.volume == *label));
    group.ephemeral_disk.iter_mut().for_each(|disk| (disk.sticky, disk.migrate) = (Some(false), Some(false)));
    for network in &mut group.networks {
        network.dynamic_ports.append(&mut network.reserved_ports);
        network.dynamic_ports.iter_mut().for_each(|port| port.value = 0);
    }
    group.tasks.push(task);
    let (update, migrate, reschedule, periodic, parameterized_job, multiregion) = Default::default();
    let task_groups = vec![group];
    Job {
        job_type: JobType::Batch,
        stop: false,
        task_groups,
        update,
        migrate,
        reschedule,
        periodic,
        parameterized_job,
        multiregion,
        ..job.clone()
    }
}

/// The constraint that `target` has this value.
pub fn equals(target: &str, value: &str) -> Constraint {
    Constraint { l_target: target.to_owned(), r_target: value.to_owned(), operand: "=".to_owned() }
}
