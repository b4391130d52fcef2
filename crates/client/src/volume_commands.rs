//! Runs the commands of a `backup` block inside the task, like `floe alloc exec`.

use crate::{exec, registry::Registry};
use floe_api::rpc::StepCommand;
use floe_storage::operations::CommandPipe;
use std::path::PathBuf;

/// Runs the command until it exits or times out. Errors omit its arguments, which may hold secrets.
pub(crate) async fn run(registry: Registry, exe: PathBuf, step: StepCommand, pipe: Option<CommandPipe>) -> Result<(), String> {
    let StepCommand { name, alloc, task, command, timeout } = step;
    let subject = format!("the {name} command in task {task:?}");
    let not_running = || format!("{subject} was not run: the task is not running");
    let runner = registry.get(&alloc).ok_or_else(not_running)?.runner;
    let process = runner.processes().await.remove(&task).ok_or_else(not_running)?;
    let (failure, output) = match exec::run_piped(process, command, exe, timeout.to_std(), pipe).await {
        Ok((Some(0), _)) => return Ok(()),
        Ok((Some(code), output)) => (format!("ended with exit code {code}"), output),
        Ok((None, output)) => (format!("took longer than its timeout of {timeout} and was killed"), output),
        Err(reason) => ("was not run".to_owned(), format!(": {reason}")),
    };
    let output = runner.redact(output).await.replace(char::is_control, " ");
    Err(format!("{subject} {failure}{output}"))
}
