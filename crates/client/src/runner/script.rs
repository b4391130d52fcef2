//! Scripts that a changed template asks for. They run inside the task, as what `floe alloc exec` runs: with its rights, its files and its limits.

use crate::exec;
use floe_model::task::{ChangeScript, DEFAULT_SCRIPT_TIMEOUT};
use floe_runtime::TaskProcess;
use std::{path::Path, sync::Arc};

/// How a script ended.
#[derive(Debug)]
pub(crate) struct Ended {
    /// Which, and how, for the events.
    pub(super) message: String,
    /// It failed, and whether the task fails with it.
    pub(super) failed: Option<bool>,
}

/// Runs a script until it ends or its time is over.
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
