//! The leader's decisions about volume backups, restores and moves.

pub mod backup;
pub mod facts;
pub mod fetch;
pub mod inspection;
pub mod last_copy;
pub mod operation;
#[cfg(test)]
mod operation_tests;
pub mod presets;
pub mod restore;
pub mod retention;
pub mod schedule;
pub mod scratch;
pub mod scratch_job;
pub mod select;
pub mod sets;

use floe_model::volume_operation::OperationPhase;

/// An operation's error for problems and releases, which reach receivers and tokens that get no task output. That of a command quotes it.
pub fn error_without_output(error: &str, phase: Option<OperationPhase>) -> String {
    match phase {
        Some(phase) if quotes_command(phase) => format!("The {phase} command failed; floe volume status shows why."),
        _ => error.to_owned(),
    }
}

/// Whether the error of this phase can quote a task's output.
pub fn quotes_command(phase: OperationPhase) -> bool {
    matches!(phase, OperationPhase::Before | OperationPhase::After | OperationPhase::Dump | OperationPhase::Load)
}
