//! Runs a template's `change_script` inside the task, like `floe alloc exec`: with the task's privileges, files and limits.

use crate::{events::ScriptOutcome, exec};
use floe_model::task::{ChangeScript, DEFAULT_SCRIPT_TIMEOUT};
use floe_runtime::TaskProcess;
use std::{path::Path, sync::Arc};

/// Runs a script until it exits or times out.
pub(super) async fn run(process: &Arc<TaskProcess>, script: &ChangeScript, exe: &Path) -> ScriptOutcome {
    let timeout = script.timeout.unwrap_or(DEFAULT_SCRIPT_TIMEOUT);
    // Mention only the command name in messages, because arguments may hold secrets.
    let name = &script.command;
    let command = [std::slice::from_ref(name), &script.args].concat();
    let (message, succeeded) = match exec::run_with_timeout(process.clone(), command, exe.to_owned(), timeout.to_std()).await {
        Ok((Some(0), _)) => (format!("change_script {name:?} succeeded"), true),
        Ok((Some(code), output)) => (format!("change_script {name:?} ended with exit code {code}{output}"), false),
        Ok((None, output)) => (format!("change_script {name:?} took longer than its timeout of {timeout} and was killed{output}"), false),
        Err(reason) => (format!("change_script {name:?} was not run: {reason}"), false),
    };
    // A script dies with the task's process. The restart policy decides what follows, and the next process may be running already.
    let process = process.clone();
    let is_running = floe_node::spawn_blocking(move || process.is_running()).await.unwrap_or(true);
    ScriptOutcome { message, failed: (!succeeded).then_some(is_running && script.fail_on_error == Some(true)) }
}
