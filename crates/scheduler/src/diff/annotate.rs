//! Annotates a diff with its effects: allocation counts per group, and the update that each task or count change forces.

use floe_model::diff::{DesiredUpdates, DiffType, JobDiff, TaskDiff, TaskGroupDiff, UpdateKind};
use floe_model::{Job, change};
use std::collections::BTreeMap;

/// The annotation for a change that forces this kind of update.
fn annotation(kind: UpdateKind) -> String {
    format!("forces {kind}")
}

/// Adds annotations to `diff`, which compares `old` and `new`. `desired` holds the scheduler's planned updates per group.
pub fn annotate(diff: &mut JobDiff, old: Option<&Job>, new: &Job, desired: &BTreeMap<String, DesiredUpdates>) {
    for group in &mut diff.task_groups {
        group.updates = desired.get(&group.name).map(updates).unwrap_or_default();
        annotate_count(group);
        for task in &mut group.tasks {
            let kind = task_update_kind(old, new, &group.name, group.diff_type, task);
            task.annotations = kind.map(annotation).into_iter().collect();
        }
    }
}

fn updates(desired: &DesiredUpdates) -> BTreeMap<String, u64> {
    desired.counts().into_iter().filter(|(_, n)| *n > 0).map(|(kind, n)| (kind.to_string(), n)).collect()
}

fn annotate_count(group: &mut TaskGroupDiff) {
    for field in group.fields.iter_mut().filter(|f| f.name == "Count" && f.diff_type != DiffType::None) {
        let [old, new] = [&field.old, &field.new].map(|text| text.parse::<i64>().unwrap_or(0));
        let kind = if new > old { UpdateKind::Create } else { UpdateKind::Destroy };
        field.annotations = vec![annotation(kind)];
    }
}

/// The update that a task's change forces; `None` if the task is unchanged.
fn task_update_kind(old: Option<&Job>, new: &Job, group: &str, group_type: DiffType, task: &TaskDiff) -> Option<UpdateKind> {
    match (group_type, task.diff_type) {
        (_, DiffType::None) => None,
        (DiffType::Added, _) => Some(UpdateKind::Create),
        (DiffType::Deleted, _) => Some(UpdateKind::Destroy),
        // Adding or removing a task replaces the allocation.
        (_, DiffType::Added | DiffType::Deleted) => Some(UpdateKind::Destructive),
        (_, DiffType::Edited) => {
            let replaces = old.and_then(|old| change::task_needs_replacement(old, new, group, &task.name)).is_some();
            Some(if replaces { UpdateKind::Destructive } else { UpdateKind::InPlace })
        }
    }
}
