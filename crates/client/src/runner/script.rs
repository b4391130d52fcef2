//! Runs a template's `change_script` inside the task, like `floe alloc exec`: with the task's privileges, files and limits.

use crate::exec;
use floe_model::task::{ChangeScript, DEFAULT_SCRIPT_TIMEOUT};
use floe_runtime::TaskProcess;
use std::{path::Path, sync::Arc};

/// The outcome of a script.
#[derive(Debug)]
pub(crate) struct Ended {
    /// A description for the task's events.
    pub(super) message: String,
    /// `None` on success. Otherwise, whether the failure also fails the task.
    pub(super) failed: Option<bool>,
}

/// Runs a script until it exits or times out.
pub(super) async fn run(process: &Arc<TaskProcess>, script: &ChangeScript, exe: &Path) -> Ended {
    let within = script.timeout.unwrap_or(DEFAULT_SCRIPT_TIMEOUT);
    // Arguments may hold secrets.
    let name = &script.command;
    let command = [std::slice::from_ref(name), &script.args].concat();
    let (message, is_well) = match exec::alone(process.clone(), command, exe.to_owned(), within.to_std()).await {
        Ok((Some(0), _)) => (format!("change_script {name:?} succeeded"), true),
        Ok((Some(code), said)) => (format!("change_script {name:?} ended with exit code {code}{said}"), false),
        Ok((None, said)) => (format!("change_script {name:?} took longer than its timeout of {within} and was killed{said}"), false),
        Err(why) => (format!("change_script {name:?} was not run: {why}"), false),
    };
    Ended { message, failed: (!is_well).then(|| script.fail_on_error == Some(true)) }
}
