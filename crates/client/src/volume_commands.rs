//! Runs the commands of a `backup` block inside the task, like `floe alloc exec`.

mod transcript;

use crate::{
    exec::{self, Unattended},
    registry::Registry,
};
use floe_api::rpc::{StepCommand, StepVolume, StepVolumeKind};
use floe_model::{AllocId, app::mount_targets, data_volume::DataVolume, disconnect::group_of};
use floe_runtime::TaskProcess;
use floe_storage::operations::{CommandError, Findings, Invocation};
use std::{path::PathBuf, sync::Arc};
use transcript::Transcript;

async fn running_task(registry: &Registry, alloc: &AllocId, task: &str) -> Option<Arc<TaskProcess>> {
    registry.get(alloc)?.runner.processes().await.remove(task)
}

/// Runs the command until it exits or times out. Errors omit its arguments, which may hold secrets.
pub(crate) async fn run(registry: Registry, exe: PathBuf, invocation: Invocation) -> Result<Findings, CommandError> {
    let Invocation { command: StepCommand { name, alloc, task, command, timeout }, pipe, network_of } = invocation;
    let subject = format!("the {name} command in task {task:?}");
    let not_running = || format!("{subject} was not run: the task is not running");
    let runner = registry.get(&alloc).ok_or_else(not_running)?.runner;
    let process = running_task(&registry, &alloc, &task).await.ok_or_else(not_running)?;
    let network_of = match network_of {
        Some((alloc, task)) => Some(running_task(&registry, &alloc, &task).await.ok_or_else(not_running)?),
        None => None,
    };
    let mut transcript = Transcript::default();
    let unattended = Unattended { process, command, timeout: timeout.to_std(), pipe, network_of };
    let result = exec::run_piped(unattended, exe, |data| transcript.push(data)).await;
    transcript.finish();
    for line in transcript.lines_mut() {
        *line = runner.redact(std::mem::take(line)).await;
    }
    let failure = match &result {
        Ok(Some(0)) => return Ok(transcript.findings()),
        Ok(Some(code)) => format!("ended with exit code {code}{}", transcript.explanation()),
        Ok(None) => format!("took longer than its timeout of {timeout} and was killed{}", transcript.explanation()),
        Err(reason) => format!("was not run: {}", runner.redact(reason.clone()).await.replace(char::is_control, " ")),
    };
    Err(CommandError { message: format!("{subject} {failure}"), has_exited: matches!(result, Ok(Some(_))) })
}

/// The running tasks that mount a volume, with their names.
pub(crate) async fn tasks_of(registry: Registry, volume: StepVolume) -> Vec<(String, Arc<TaskProcess>)> {
    let is_volume = |data: &DataVolume| {
        (&data.name, data.is_named, data.is_csi) == (&volume.name, volume.kind == StepVolumeKind::Named, volume.kind == StepVolumeKind::Csi)
    };
    let entries: Vec<_> = registry.read().values().filter(|entry| entry.alloc.namespace == volume.namespace).cloned().collect();
    let mut found = Vec::new();
    for entry in entries {
        let Some(group) = group_of(&entry.alloc) else { continue };
        // Mounts are looked up by the names that the first instance has.
        let mut volumes = DataVolume::with_csi(group, &entry.alloc.name).into_iter().zip(DataVolume::with_csi(group, ""));
        let Some((_, first)) = volumes.find(|(own, _)| is_volume(own)) else { continue };
        let mounts_it = |name: &str| group.task(name).is_some_and(|task| !mount_targets(group, task, &first).is_empty());
        found.extend(entry.runner.processes().await.into_iter().filter(|(name, _)| mounts_it(name)));
    }
    found
}
