//! Annotates a diff with its effects: allocation counts per group, and the update that each task or count change forces.

use super::types::{DesiredUpdates, DiffType, JobDiff, TaskDiff, TaskGroupDiff};
use crate::{Job, change};
use std::collections::BTreeMap;

string_enum! {
    /// The kind of update to an allocation. API clients match these strings.
    pub enum UpdateKind {
        Ignore = "ignore",
        Create = "create",
        Destroy = "destroy",
        Migrate = "migrate",
        Canary = "canary",
        InPlace = "in-place update",
        Destructive = "create/destroy update",
    }
}

impl UpdateKind {
    /// The annotation for a change that forces this kind of update.
    fn annotation(self) -> String {
        format!("forces {self}")
    }
}

/// Adds annotations to `diff`, which compares `old` and `new`. `desired` holds the scheduler's planned updates per group.
pub fn annotate(diff: &mut JobDiff, old: Option<&Job>, new: &Job, desired: &BTreeMap<String, DesiredUpdates>) {
    for group in &mut diff.task_groups {
        group.updates = desired.get(&group.name).map(updates).unwrap_or_default();
        annotate_count(group);
        for task in &mut group.tasks {
            let kind = task_update_kind(old, new, &group.name, group.diff_type, task);
            task.annotations = kind.map(UpdateKind::annotation).into_iter().collect();
        }
    }
}

impl DesiredUpdates {
    /// The number of allocations per update kind, in display order.
    pub fn counts(&self) -> [(UpdateKind, u64); 7] {
        [
            (UpdateKind::Create, self.place),
            (UpdateKind::Destructive, self.destructive_update),
            (UpdateKind::InPlace, self.in_place_update),
            (UpdateKind::Migrate, self.migrate),
            (UpdateKind::Destroy, self.stop),
            (UpdateKind::Canary, self.canary),
            (UpdateKind::Ignore, self.ignore),
        ]
    }
}

fn updates(desired: &DesiredUpdates) -> BTreeMap<String, u64> {
    desired.counts().into_iter().filter(|(_, n)| *n > 0).map(|(kind, n)| (kind.to_string(), n)).collect()
}

fn annotate_count(group: &mut TaskGroupDiff) {
    for field in group.fields.iter_mut().filter(|f| f.name == "Count" && f.diff_type != DiffType::None) {
        let [old, new] = [&field.old, &field.new].map(|text| text.parse::<i64>().unwrap_or(0));
        let kind = if new > old { UpdateKind::Create } else { UpdateKind::Destroy };
        field.annotations = vec![kind.annotation()];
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
