//! Converts a job read from Nomad's API into one that can be submitted to floe.

use serde_json::Value;

/// Constraints that Nomad adds to jobs by itself, as (`LTarget` prefix, `RTarget`). floe's nodes would fail them.
const IMPLICIT_CONSTRAINTS: &[(&str, &str)] = &[
    ("${attr.vault.version}", ">= 0.6.1"),
    ("${attr.consul.version}", ">= 1.8.0"),
    ("${attr.nomad.version}", ">= 1.4.0"),
    ("${attr.plugins.cni.version.", ">= 0.4.0"),
];

fn is_implicit(constraint: &Value) -> bool {
    let text = |field: &str| constraint.get(field).and_then(Value::as_str).unwrap_or_default();
    let is_listed = IMPLICIT_CONSTRAINTS.iter().any(|(target, value)| text("LTarget").starts_with(target) && text("RTarget") == *value);
    (is_listed && text("Operand") == "semver") || text("LTarget") == "${attr.os.signals}"
}

fn items<'v>(value: &'v mut Value, field: &str) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    value.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
}

fn remove_implicit_constraints(owner: &mut Value) {
    if let Some(Value::Array(constraints)) = owner.get_mut("Constraints") {
        constraints.retain(|constraint| !is_implicit(constraint));
    }
}

/// Removes the fields and constraints that Nomad derived. Marks the job as stopped unless `start` is set and the job is active in Nomad.
pub(super) fn prepare(job: &mut Value, start: bool) {
    let Some(fields) = job.as_object_mut() else { return };
    // Drop the job-level update block: Nomad keeps only part of it here, and copies all of it into each group.
    fields.remove("Update");
    // The target cluster has its own region.
    fields.remove("Region");
    if !start || fields.get("Status").is_some_and(|status| status == "dead") {
        fields.insert("Stop".to_owned(), true.into());
    }
    for group in items(job, "TaskGroups") {
        remove_implicit_constraints(group);
        items(group, "Tasks").for_each(remove_implicit_constraints);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_implicit_constraints_are_removed() {
        let constraint = |target: &str, value: &str| json!({"LTarget": target, "RTarget": value, "Operand": "semver"});
        let explicit = constraint("${attr.consul.version}", ">= 1.15.0");
        let implicit = [constraint("${attr.consul.version}", ">= 1.8.0"), constraint("${attr.plugins.cni.version.bridge}", ">= 0.4.0")];
        let mut job =
            json!({"Status": "running", "Update": {}, "TaskGroups": [{"Constraints": [explicit], "Tasks": [{"Constraints": implicit}]}]});
        prepare(&mut job, true);
        assert_eq!(job, json!({"Status": "running", "TaskGroups": [{"Constraints": [explicit], "Tasks": [{"Constraints": []}]}]}));
    }

    #[test]
    fn dead_job_is_imported_stopped() {
        let mut job = json!({"Status": "dead", "Stop": false});
        prepare(&mut job, true);
        assert_eq!(job, json!({"Status": "dead", "Stop": true}));
    }
}
