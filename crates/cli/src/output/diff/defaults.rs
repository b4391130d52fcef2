//! Removes default values from the added and deleted blocks of a diff.
//!
//! The defaults are read from canonicalized empty jobs, so they cannot differ from the ones that a server of this version fills in.

use floe_model::{
    Job, JobType,
    canonical::{canonicalize, mark_default_disks},
    diff::{DiffType, FieldDiff, JobDiff, ObjectDiff},
};
use floe_scheduler::diff::diff;
use serde_json::{Value, json};

/// Blocks that default to a block of the enclosing job or group, each with the name that it has there.
const INHERITED: [(&str, &str); 4] =
    [("Update", "Update"), ("Migrate", "Migrate"), ("ReschedulePolicy", "Reschedule"), ("RestartPolicy", "RestartPolicy")];

/// Returns `changes` without default values. An edited block stays whole, because a change to a default value is still a change.
pub(super) fn hide(changes: &JobDiff, job_type: JobType) -> JobDiff {
    let job = |groups: Value| json!({ "ID": changes.id, "Type": job_type, "TaskGroups": groups });
    let implicit = Defaults::of(job(json!([{ "Name": "g", "Tasks": [{ "Name": "t" }] }])));
    let mut all = job(json!([group_with_all_blocks()]));
    if let Some(fields) = all.as_object_mut() {
        fields.extend(["Periodic", "ParameterizedJob"].map(|name| (name.to_owned(), json!({}))));
    }
    let all = Defaults::of(all);
    let mut shown = changes.clone();
    let [job_defaults, group_defaults, task_defaults] = [0, 1, 2].map(|n| Level { all: all.0.get(n), implicit: implicit.0.get(n) });
    job_defaults.prune(shown.diff_type, &mut shown.fields, &mut shown.objects, &[]);
    for group in &mut shown.task_groups {
        for task in &mut group.tasks {
            task_defaults.prune(task.diff_type, &mut task.fields, &mut task.objects, &group.objects);
        }
        group_defaults.prune(group.diff_type, &mut group.fields, &mut group.objects, &changes.objects);
    }
    shown
}

/// A group with one empty block of each common kind. The network mode is not a real one, so that every mode is shown.
fn group_with_all_blocks() -> Value {
    let services = json!([{ "Checks": [{ "Type": "http", "CheckRestart": {} }], "CheckRestart": {} }]);
    json!({
        "Name": "g",
        "Networks": [{ "Mode": "-", "DynamicPorts": [{}], "ReservedPorts": [{}] }],
        "Services": services,
        "Volumes": { "": {} },
        "Disconnect": {},
        "Tasks": [{
            "Name": "t",
            "Services": services,
            "Templates": [{ "ChangeScript": {} }],
            "Artifacts": [{}],
            "VolumeMounts": [{}],
            "Lifecycle": {},
            "Vault": {},
            "Identities": [{}],
            "Identity": {},
        }],
    })
}

/// The content of a canonical job, its first group and its first task.
struct Defaults(Vec<ObjectDiff>);

impl Defaults {
    fn of(job: Value) -> Self {
        let mut job: Job = serde_json::from_value(job).expect("invariant: the literals in this file are jobs");
        mark_default_disks(&mut job);
        canonicalize(&mut job);
        let added = diff(None, Some(&job));
        let block = |fields, objects| ObjectDiff { fields, objects, ..ObjectDiff::default() };
        let mut levels = vec![block(added.fields, added.objects)];
        for group in added.task_groups {
            levels.push(block(group.fields, group.objects));
            levels.extend(group.tasks.into_iter().map(|task| block(task.fields, task.objects)));
        }
        Self(levels)
    }
}

/// The defaults of a job, group, task or block.
#[derive(Clone, Copy)]
struct Level<'a> {
    /// Its default fields, and those of the blocks that it may have.
    all: Option<&'a ObjectDiff>,
    /// The blocks that it has even if the job file omits them.
    implicit: Option<&'a ObjectDiff>,
}

impl Level<'_> {
    /// Prunes the content of a block. `enclosing` has the blocks from which this one's blocks may inherit.
    fn prune(self, diff_type: DiffType, fields: &mut Vec<FieldDiff>, objects: &mut Vec<ObjectDiff>, enclosing: &[ObjectDiff]) {
        if is_one_sided(diff_type) {
            // The items of a list share a name, and none of them is a default on its own.
            let is_list = fields.len() > 1 && fields.iter().all(|field| fields.first().is_some_and(|first| first.name == field.name));
            fields.retain(|field| is_list || !field.annotations.is_empty() || !self.is_default(field));
        }
        objects.retain_mut(|object| {
            let inherited = INHERITED
                .iter()
                .find(|(name, _)| *name == object.name)
                .and_then(|(_, outer)| enclosing.iter().find(|block| block.name == *outer && block.diff_type == object.diff_type));
            let level = Level { all: inherited.or(child(self.all, &object.name)), implicit: child(self.implicit, &object.name) };
            level.prune(object.diff_type, &mut object.fields, &mut object.objects, &[]);
            // Every HTTP check has a `Header` block.
            let is_implicit = is_one_sided(diff_type) && (level.implicit.is_some() || object.name == "Header");
            !(is_implicit && object.fields.is_empty() && object.objects.is_empty())
        });
    }

    fn is_default(self, field: &FieldDiff) -> bool {
        // The type of a job or check selects its defaults, and is not one itself. Only a job's `service` may be omitted.
        let is_type = field.name == "Type" && value(field) != JobType::Service.as_str();
        let mut defaults = self.all.iter().flat_map(|block| &block.fields);
        !is_type && defaults.any(|default| default.name == field.name && value(default) == value(field))
    }
}

fn child<'a>(block: Option<&'a ObjectDiff>, name: &str) -> Option<&'a ObjectDiff> {
    block?.objects.iter().find(|child| child.name == name)
}

fn is_one_sided(diff_type: DiffType) -> bool {
    matches!(diff_type, DiffType::Added | DiffType::Deleted)
}

fn value(field: &FieldDiff) -> &str {
    if field.diff_type == DiffType::Deleted { &field.old } else { &field.new }
}
