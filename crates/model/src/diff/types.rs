//! The diff types, with Nomad's JSON names.

use std::collections::BTreeMap;

string_enum! {
    /// How an item changed between two versions.
    pub enum DiffType { None = "None", Added = "Added", Deleted = "Deleted", Edited = "Edited" }
}

wire! {
    /// The diff between two versions of a job.
    pub struct JobDiff {
        "Type" diff_type: DiffType,
        "ID" id: String,
        "Fields" fields: Vec<FieldDiff>,
        "Objects" objects: Vec<ObjectDiff>,
        /// All groups of both versions; unchanged ones have the type `None`.
        "TaskGroups" task_groups: Vec<TaskGroupDiff>,
    }

    /// The diff between two versions of a group.
    pub struct TaskGroupDiff {
        "Type" diff_type: DiffType,
        "Name" name: String,
        "Fields" fields: Vec<FieldDiff>,
        "Objects" objects: Vec<ObjectDiff>,
        /// All tasks of both versions; unchanged ones have the type `None`.
        "Tasks" tasks: Vec<TaskDiff>,
        /// Allocation counts, keyed by the strings of [`super::UpdateKind`].
        "Updates" updates: BTreeMap<String, u64>,
    }

    /// The diff between two versions of a task.
    pub struct TaskDiff {
        "Type" diff_type: DiffType,
        "Name" name: String,
        "Fields" fields: Vec<FieldDiff>,
        "Objects" objects: Vec<ObjectDiff>,
        "Annotations" annotations: Vec<String>,
    }

    /// The diff of a block. An edited block also lists its unchanged fields (with the type `None`), so that readers can identify it.
    pub struct ObjectDiff {
        "Type" diff_type: DiffType,
        "Name" name: String,
        "Fields" fields: Vec<FieldDiff>,
        "Objects" objects: Vec<ObjectDiff>,
    }

    /// The diff of a field, with its values as text.
    pub struct FieldDiff {
        "Type" diff_type: DiffType,
        "Name" name: String,
        "Old" old: String,
        "New" new: String,
        "Annotations" annotations: Vec<String>,
    }

    /// The changes that the scheduler plans for a group's allocations.
    pub struct DesiredUpdates {
        /// Left unchanged for now.
        "Ignore" ignore: u64,
        /// New allocations, including those that cannot be placed.
        "Place" place: u64,
        /// Stopped, and placed elsewhere.
        "Migrate" migrate: u64,
        /// Stopped without a replacement.
        "Stop" stop: u64,
        "InPlaceUpdate" in_place_update: u64,
        /// Stopped and replaced, including those that keep running until there is capacity.
        "DestructiveUpdate" destructive_update: u64,
        "Canary" canary: u64,
        "Preemptions" preemptions: u64,
        "Disconnect" disconnect: u64,
        "Reconnect" reconnect: u64,
        /// Failed allocations that are replaced now; also counted in `Place`.
        "RescheduleNow" reschedule_now: u64,
        "RescheduleLater" reschedule_later: u64,
    }
}

impl DesiredUpdates {
    /// Whether no allocation is affected.
    pub fn is_noop(&self) -> bool {
        DesiredUpdates { ignore: 0, ..self.clone() } == DesiredUpdates::default()
    }
}
