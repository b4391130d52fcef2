//! Runs a backup's `before` and `after` commands inside the task, like `floe alloc exec`.

use crate::{exec, registry::Registry};
use floe_api::rpc::StepCommand;
use std::path::PathBuf;

/// Runs the command until it exits or times out. Errors omit its arguments, which may hold secrets.
pub(crate) async fn run(registry: Registry, exe: PathBuf, step: StepCommand) -> Result<(), String> {
    let StepCommand { name, alloc, task, command, timeout } = step;
    let subject = format!("the {name} command in task {task:?}");
    let process = match registry.get(&alloc) {
        Some(entry) => entry.runner.processes().await.remove(&task),
        None => None,
    };
    let process = process.ok_or_else(|| format!("{subject} was not run: the task is not running"))?;
    let one_line = |output: String| output.replace(char::is_control, " ");
    match exec::run_with_timeout(process, command, exe, timeout.to_std()).await {
        Ok((Some(0), _)) => Ok(()),
        Ok((Some(code), output)) => Err(format!("{subject} ended with exit code {code}{}", one_line(output))),
        Ok((None, output)) => Err(format!("{subject} took longer than its timeout of {timeout} and was killed{}", one_line(output))),
        Err(reason) => Err(format!("{subject} was not run: {reason}")),
    }
}
