//! Diffs two versions of a job, in the format of a plan response.
//!
//! Jobs are compared in their wire form, so a new model field is diffed under its API name without any change here. Server-set fields are
//! excluded. Both jobs must be canonical, or defaults show up as differences.
//!
//! ```text
//! diff(old, new) is of type None  <=>  !change::spec_changed(old, new)
//! ```
//!
//! | module | contents |
//! |---|---|
//! | `values` | compares two JSON values: fields, objects, lists |
//! | `pairs` | matches the items of two lists |
//! | `annotate` | annotates a diff with its effect on allocations |

mod annotate;
mod pairs;
mod values;

pub use annotate::annotate;

use floe_model::diff::{DiffType, JobDiff, TaskDiff, TaskGroupDiff};
use floe_model::{Job, change::clear_server_fields};
use pairs::pairs;
use serde_json::{Map, Value};
use values::{Differences, UnchangedFields, diff_order};

/// Fields excluded from the diff: those that the server sets (see [`clear_server_fields`]), and the ID, which both jobs share.
const NOT_COMPARED: &[&str] = &[
    "ID",
    "NomadTokenID",
    "Status",
    "StatusDescription",
    "Stable",
    "Version",
    "SubmitTime",
    "CreateIndex",
    "ModifyIndex",
    "JobModifyIndex",
    "VersionTag",
    "Release",
    "SecretIndexes",
];
const GROUPS: &str = "TaskGroups";
const TASKS: &str = "Tasks";
const NAME: &str = "Name";

/// Diffs two canonical versions of a job; `None` stands for a missing job. All groups and tasks are included, even unchanged ones.
pub fn diff(old: Option<&Job>, new: Option<&Job>) -> JobDiff {
    let id = new.or(old).map(|job| job.id.to_string()).unwrap_or_default();
    let (mut old, mut new) = (JsonObject::from_job(old), JsonObject::from_job(new));
    let [old_groups, new_groups] = [old.take(GROUPS), new.take(GROUPS)];
    let mut changes = old.compare(&new);
    let task_groups: Vec<TaskGroupDiff> =
        pairs(NAME, &old_groups, &new_groups).map(|(a, b)| diff_group(JsonObject::from_value(a), JsonObject::from_value(b))).collect();
    changes.fields.extend(diff_order(GROUPS, &old_groups, &new_groups));
    let changed = !changes.is_empty() || task_groups.iter().any(|g| g.diff_type != DiffType::None);
    JobDiff { diff_type: old.diff_type(&new, changed), id, fields: changes.fields, objects: changes.objects, task_groups }
}

fn diff_group(mut old: JsonObject, mut new: JsonObject) -> TaskGroupDiff {
    let name = new.name().or(old.name()).unwrap_or_default();
    // The server sets this in every new group, so it is shown only if it changes.
    if let (None, Some(group)) | (Some(group), None) = (&mut old.0, &mut new.0) {
        group.remove("NomadDefaults");
    }
    let [old_tasks, new_tasks] = [old.take(TASKS), new.take(TASKS)];
    let mut changes = old.without_name().compare(&new.without_name());
    let tasks: Vec<TaskDiff> =
        pairs(NAME, &old_tasks, &new_tasks).map(|(a, b)| diff_task(JsonObject::from_value(a), JsonObject::from_value(b))).collect();
    changes.fields.extend(diff_order(TASKS, &old_tasks, &new_tasks));
    let changed = !changes.is_empty() || tasks.iter().any(|t| t.diff_type != DiffType::None);
    let diff_type = old.diff_type(&new, changed);
    TaskGroupDiff { diff_type, name, fields: changes.fields, objects: changes.objects, tasks, updates: std::collections::BTreeMap::new() }
}

fn diff_task(old: JsonObject, new: JsonObject) -> TaskDiff {
    let name = new.name().or(old.name()).unwrap_or_default();
    let changes = old.without_name().compare(&new.without_name());
    let diff_type = old.diff_type(&new, !changes.is_empty());
    TaskDiff { diff_type, name, fields: changes.fields, objects: changes.objects, annotations: Vec::new() }
}

/// A job, group or task as JSON; `None` if it is missing from that version.
#[derive(Clone)]
struct JsonObject(Option<Map<String, Value>>);

impl JsonObject {
    fn from_job(job: Option<&Job>) -> Self {
        let mut job = job.cloned();
        job.iter_mut().for_each(clear_server_fields);
        let Some(Ok(Value::Object(mut map))) = job.map(serde_json::to_value) else { return JsonObject(None) };
        map.retain(|key, _| !NOT_COMPARED.contains(&key.as_str()));
        JsonObject(Some(map))
    }
    fn from_value(value: Option<&Value>) -> Self {
        JsonObject(value.and_then(Value::as_object).cloned())
    }
    /// Removes and returns a list of child objects.
    fn take(&mut self, key: &str) -> Vec<Value> {
        match self.0.as_mut().and_then(|map| map.remove(key)) {
            Some(Value::Array(items)) => items,
            _ => Vec::new(),
        }
    }
    fn name(&self) -> Option<String> {
        self.0.as_ref()?.get(NAME)?.as_str().map(str::to_owned)
    }
    fn without_name(&self) -> Self {
        let mut object = self.clone();
        object.0.iter_mut().for_each(|map| drop(map.remove(NAME)));
        object
    }
    fn compare(&self, new: &JsonObject) -> Differences {
        let empty = Map::new();
        let unchanged = if self.0.is_some() && new.0.is_some() { UnchangedFields::Omit } else { UnchangedFields::OneSided };
        let [old, new] = [self, new].map(|object| object.0.as_ref().unwrap_or(&empty));
        values::diff_members(old, new, unchanged)
    }
    fn diff_type(&self, new: &JsonObject, changed: bool) -> DiffType {
        match (&self.0, &new.0) {
            (None, Some(_)) => DiffType::Added,
            (Some(_), None) => DiffType::Deleted,
            _ if changed => DiffType::Edited,
            _ => DiffType::None,
        }
    }
}
