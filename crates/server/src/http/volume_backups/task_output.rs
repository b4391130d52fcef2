//! Keeps the output of a `backup` block's commands from callers that may not read logs. A failed dump or load quotes rows, and the
//! redaction knows only the task's own secrets, not those in the data.

use crate::http::Ctx;
use floe_control::volumes::quotes_command;
use floe_model::{
    Namespace,
    acl::Capability,
    backup_policy::BackupPolicy,
    volume_operation::{DataOperation, OperationKind, VolumeBackupStatus},
};
use floe_state::State;
use std::borrow::Cow;

const ERROR: &str = "a command of the backup block failed; its output needs read-logs";
const DRILL_ERROR: &str = "the drill failed; the reason needs read-logs";
const WARNING: &str = "there is a warning, which needs read-logs";

fn may_read(ctx: &Ctx, namespace: &Namespace) -> bool {
    ctx.check_capability(namespace, Capability::ReadLogs).is_ok()
}

/// An empty text stays empty, because callers tell success by that.
fn withhold(text: &mut String, substitute: &str) {
    if !text.is_empty() {
        substitute.clone_into(text);
    }
}

fn runs_commands(op: &DataOperation) -> bool {
    op.scratch.is_some() || !op.dump.is_empty() || op.policy.as_ref().is_some_and(BackupPolicy::has_commands)
}

/// Whether the caller may see all of a running operation, whatever happens to it next. In a set, it gets the errors of the others.
pub(super) fn stays_readable(ctx: &Ctx, state: &State, op: &DataOperation) -> bool {
    let is_silent = op.error.is_empty() && op.warning.is_empty() && !runs_commands(op);
    may_read(ctx, &op.volume.namespace) || (is_silent && !state.rest_of_set(op).any(|other| runs_commands(other)))
}

/// The operation as the caller may see it.
pub(super) fn operation<'o>(ctx: &Ctx, op: &'o DataOperation) -> Cow<'o, DataOperation> {
    let mut shown = Cow::Borrowed(op);
    if !may_read(ctx, &op.volume.namespace) {
        if op.failed_phase.is_some_and(quotes_command) {
            withhold(&mut shown.to_mut().error, ERROR);
        }
        // An operation forgets its scratch task once that has stopped.
        if runs_commands(op) || matches!(op.kind, OperationKind::Restore | OperationKind::Drill) {
            withhold(&mut shown.to_mut().warning, WARNING);
        }
    }
    shown
}

/// A volume's status as the caller may see it. That of a static volume may come from another namespace's job.
pub(super) fn status(ctx: &Ctx, mut status: VolumeBackupStatus) -> VolumeBackupStatus {
    if !may_read(ctx, &status.volume.namespace) {
        if status.failed_phase.is_some_and(quotes_command) {
            withhold(&mut status.error, ERROR);
        }
        status.drill.iter_mut().for_each(|drill| withhold(&mut drill.error, DRILL_ERROR));
        let last = status.last_backup.iter_mut().filter(|backup| backup.has_commands || !backup.dump.is_empty());
        last.for_each(|backup| withhold(&mut backup.warning, WARNING));
    }
    status
}
