//! Job diffs, in the format that API clients receive.

use crate::generate::{self, basic, canonical, full, job_with, set};
use floe_model::{
    Job, JobType,
    canonical::canonicalize,
    change::{needs_replacement, spec_changed},
    diff::{DesiredUpdates, DiffType, FieldDiff, JobDiff, ObjectDiff},
};
use floe_scheduler::diff::{annotate, diff};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

fn base() -> Job {
    job_with(&[])
}

/// Every field and object that differs, as lines: `group front -> task server -> Env[A]: Added "" "1"`.
fn lines(diff: &JobDiff) -> Vec<String> {
    let mut out = Vec::new();
    push_fields(&mut out, "", &diff.fields, &diff.objects);
    for group in &diff.task_groups {
        let prefix = format!("group {} -> ", group.name);
        push_added_or_deleted(&mut out, &prefix, group.diff_type);
        push_fields(&mut out, &prefix, &group.fields, &group.objects);
        for task in &group.tasks {
            let prefix = format!("{prefix}task {} -> ", task.name);
            push_added_or_deleted(&mut out, &prefix, task.diff_type);
            push_fields(&mut out, &prefix, &task.fields, &task.objects);
        }
    }
    out
}

fn push_added_or_deleted(out: &mut Vec<String>, prefix: &str, diff_type: DiffType) {
    if matches!(diff_type, DiffType::Added | DiffType::Deleted) {
        out.push(format!("{prefix}{diff_type}"));
    }
}

fn push_fields(out: &mut Vec<String>, prefix: &str, fields: &[FieldDiff], objects: &[ObjectDiff]) {
    let differing = fields.iter().filter(|f| f.diff_type != DiffType::None);
    out.extend(differing.map(|f| format!("{prefix}{}: {} {:?} {:?}", f.name, f.diff_type, f.old, f.new)));
    for object in objects {
        let prefix = format!("{prefix}{} {} -> ", object.diff_type, object.name);
        if object.fields.is_empty() && object.objects.is_empty() {
            out.push(prefix.clone());
        }
        push_fields(out, &prefix, &object.fields, &object.objects);
    }
}

fn diff_of(changes: &[(&str, Value)]) -> Vec<String> {
    lines(&diff(Some(&base()), Some(&job_with(changes))))
}

#[test]
fn equal_jobs_do_not_differ() {
    let mut later = base();
    (later.version, later.modify_index, later.submit_time, later.stable) = (7, 9, 11, true);
    let same = diff(Some(&base()), Some(&later));
    assert_eq!((same.diff_type, same.id.as_str(), lines(&same)), (DiffType::None, "web", vec![]));
    assert_eq!(same.task_groups.len(), 1, "unchanged groups are listed, to carry their annotations");
    assert_eq!(same.task_groups[0].tasks[0].diff_type, DiffType::None);
}

#[test]
fn each_change_appears_only_at_its_path() {
    let g = "group front -> ";
    let t = "group front -> task server -> ";
    let table: &[(&str, Value, String)] = &[
        ("/Priority", json!(70), r#"Priority: Edited "50" "70""#.to_owned()),
        ("/Meta", json!({"a": "b"}), r#"Meta[a]: Added "" "b""#.to_owned()),
        ("/Meta", json!({"a": ""}), r#"Meta[a]: Added "" """#.to_owned()),
        ("/TaskGroups/0/Count", json!(3), format!(r#"{g}Count: Edited "1" "3""#)),
        ("/TaskGroups/0/Networks/0/Mode", json!("host"), format!(r#"{g}Edited Network -> Mode: Edited "bridge" "host""#)),
        (
            "/TaskGroups/0/Networks/0/DynamicPorts/0/To",
            json!(81),
            format!(r#"{g}Edited Network -> Edited Dynamic Port -> To: Edited "80" "81""#),
        ),
        ("/TaskGroups/0/Tasks/0/User", json!("nobody"), format!(r#"{t}User: Added "" "nobody""#)),
        ("/TaskGroups/0/Tasks/0/KillTimeout", json!("6s"), format!(r#"{t}KillTimeout: Edited "5000000000" "6000000000""#)),
        ("/TaskGroups/0/Tasks/0/Env", json!({"A": "1"}), format!(r#"{t}Env[A]: Added "" "1""#)),
        ("/TaskGroups/0/Tasks/0/Config/args/0", json!("61"), format!(r#"{t}Edited Config -> args[0]: Edited "60" "61""#)),
        ("/TaskGroups/0/Tasks/0/Config/args", json!("60"), format!(r#"{t}Edited Config -> args: Added "" "60""#)),
        ("/TaskGroups/0/Tasks/0/Resources/MemoryMB", json!(65), format!(r#"{t}Edited Resources -> MemoryMB: Edited "64" "65""#)),
        ("/TaskGroups/0/Tasks/0/Templates/0/EmbeddedTmpl", json!("y"), format!(r#"{t}Edited Template -> EmbeddedTmpl: Edited "x" "y""#)),
    ];
    for (pointer, value, line) in table {
        let found = diff_of(&[(pointer, value.clone())]);
        assert!(found.contains(line), "{pointer}: {found:#?}");
        let more = usize::from(*pointer == "/TaskGroups/0/Tasks/0/Config/args");
        assert_eq!(found.len(), 1 + more, "{pointer}: {found:#?}");
    }
}

#[test]
fn lists_are_compared_as_sets_unless_only_order_differs() {
    let job = |list: Value| job_with(&[("/Datacenters", list)]);
    let diff_of = |a: Value, b: Value| lines(&diff(Some(&job(a)), Some(&job(b))));
    assert_eq!(
        diff_of(json!(["a", "b"]), json!(["b", "c"])),
        [r#"Edited Datacenters -> Datacenters: Deleted "a" """#, r#"Edited Datacenters -> Datacenters: Added "" "c""#]
    );
    assert_eq!(diff_of(json!(["a"]), json!(["a", "a"])), [r#"Edited Datacenters -> Datacenters: Added "" "a""#]);
    assert_eq!(
        diff_of(json!(["a", "b"]), json!(["b", "a"])),
        [r#"Edited Datacenters -> Datacenters[0]: Edited "a" "b""#, r#"Edited Datacenters -> Datacenters[1]: Edited "b" "a""#]
    );
}

#[test]
fn blocks_are_matched_by_name() {
    let job = |services: &[&str]| {
        let list: Vec<Value> =
            services.iter().map(|text| json!({"Name": text.trim_end_matches('!'), "Tags": [text.len().to_string()]})).collect();
        job_with(&[("/TaskGroups/0/Services", json!(list))])
    };
    let diff_of = |a: &[&str], b: &[&str]| lines(&diff(Some(&job(a)), Some(&job(b))));
    assert_eq!(
        diff_of(&["a", "b"], &["b!", "a"]),
        [
            r#"group front -> Services[order]: Edited "a, b" "b, a""#,
            r#"group front -> Edited Service -> Edited Tags -> Tags: Deleted "1" """#,
            r#"group front -> Edited Service -> Edited Tags -> Tags: Added "" "2""#,
        ]
    );
    let deleted = diff_of(&["a", "b"], &["b"]);
    assert!(deleted.contains(&r#"group front -> Deleted Service -> Name: Deleted "a" """#.to_owned()), "{deleted:#?}");
    assert!(deleted.iter().all(|l| l.starts_with("group front -> Deleted Service")), "{deleted:#?}");
    // An edited block includes its unchanged fields for context.
    let edited = diff(Some(&job(&["a", "b"])), Some(&job(&["a", "b!"])));
    let [service] = edited.task_groups[0].objects.as_slice() else { panic!("{edited:#?}") };
    let name = service.fields.iter().find(|f| f.name == "Name").unwrap();
    assert_eq!((name.diff_type, name.old.as_str(), name.new.as_str()), (DiffType::None, "b", "b"));
}

#[test]
fn changed_constraint_is_deleted_and_added() {
    let job = |value: &str| job_with(&[("/Constraints", json!([{"LTarget": "${attr.kernel.name}", "RTarget": value, "Operand": "="}]))]);
    let types: Vec<_> = diff(Some(&job("linux")), Some(&job("plan9"))).objects.iter().map(|o| (o.name.clone(), o.diff_type)).collect();
    assert_eq!(types, [("Constraint".to_owned(), DiffType::Deleted), ("Constraint".to_owned(), DiffType::Added)]);
}

#[test]
fn new_and_removed_objects_are_added_and_deleted_whole() {
    let new = diff(None, Some(&base()));
    assert_eq!(
        (new.diff_type, new.task_groups[0].diff_type, new.task_groups[0].tasks[0].diff_type),
        (DiffType::Added, DiffType::Added, DiffType::Added)
    );
    let all = lines(&new);
    assert!(
        all.contains(&r#"Datacenters: Added "" "*""#.to_owned()) || all.iter().any(|l| l.ends_with(r#"Datacenters: Added "" "*""#)),
        "{all:#?}"
    );
    for server_field in ["Status:", "Version:", "ModifyIndex:", "CreateIndex:", "SubmitTime:", "Stable:"] {
        assert!(!all.iter().any(|l| l.starts_with(server_field)), "{server_field} {all:#?}");
    }
    assert!(!all.iter().any(|l| l.ends_with(r#""" """#)), "empty fields are not added: {all:#?}");
    let deleted = diff(Some(&base()), None);
    assert_eq!((deleted.diff_type, deleted.id.as_str()), (DiffType::Deleted, "web"));
    let mut two = basic(JobType::Service);
    set(
        &mut two,
        "/TaskGroups/1",
        json!({"Name": "back", "Tasks": [{"Name": "worker", "Driver": "exec", "Config": {"command": "/bin/true"}}]}),
    );
    let two = canonical(two);
    let more = diff(Some(&base()), Some(&two));
    let types: Vec<_> = more.task_groups.iter().map(|g| (g.name.as_str(), g.diff_type)).collect();
    assert_eq!((more.diff_type, types), (DiffType::Edited, vec![("front", DiffType::None), ("back", DiffType::Added)]));
    let fewer = diff(Some(&two), Some(&base()));
    assert_eq!(fewer.task_groups.iter().map(|g| g.diff_type).collect::<Vec<_>>(), [DiffType::None, DiffType::Deleted]);
}

/// Applies the changes, and returns the first task's annotations, the count's annotations and the group's updates.
fn annotations(changes: &[(&str, Value)], desired: DesiredUpdates) -> (Vec<String>, Vec<String>, BTreeMap<String, u64>) {
    let (old, new) = (base(), job_with(changes));
    let mut found = diff(Some(&old), Some(&new));
    annotate(&mut found, Some(&old), &new, &BTreeMap::from([("front".to_owned(), desired)]));
    let group = &found.task_groups[0];
    let count = group.fields.iter().find(|f| f.name == "Count").map(|f| f.annotations.clone()).unwrap_or_default();
    (group.tasks[0].annotations.clone(), count, group.updates.clone())
}

#[test]
fn changes_are_annotated_with_their_effect() {
    let no_updates = DesiredUpdates::default;
    assert_eq!(annotations(&[], DesiredUpdates { ignore: 2, ..no_updates() }), (vec![], vec![], [("ignore".to_owned(), 2)].into()));
    let env = annotations(
        &[("/TaskGroups/0/Tasks/0/Env", json!({"A": "1"}))],
        DesiredUpdates { destructive_update: 1, ignore: 1, ..no_updates() },
    );
    assert_eq!(env.0, ["forces create/destroy update"]);
    assert_eq!(env.2, [("create/destroy update".to_owned(), 1), ("ignore".to_owned(), 1)].into());
    let in_place =
        annotations(&[("/TaskGroups/0/Tasks/0/KillTimeout", json!("9s"))], DesiredUpdates { in_place_update: 1, ..no_updates() });
    assert_eq!((in_place.0, in_place.2), (vec!["forces in-place update".to_owned()], [("in-place update".to_owned(), 1)].into()));
    let more = annotations(&[("/TaskGroups/0/Count", json!(3))], DesiredUpdates { place: 2, ..no_updates() });
    assert_eq!((more.0, more.1), (vec![], vec!["forces create".to_owned()]));
    let fewer = annotations(&[("/TaskGroups/0/Count", json!(0))], DesiredUpdates { stop: 1, migrate: 1, canary: 1, ..no_updates() });
    assert_eq!(fewer.1, ["forces destroy"]);
    assert_eq!(fewer.2, [("canary".to_owned(), 1), ("destroy".to_owned(), 1), ("migrate".to_owned(), 1)].into());
    let mut new = diff(None, Some(&base()));
    annotate(&mut new, None, &base(), &BTreeMap::new());
    assert_eq!(new.task_groups[0].tasks[0].annotations, ["forces create"]);
    assert_eq!(new.task_groups[0].fields.iter().find(|f| f.name == "Count").unwrap().annotations, ["forces create"]);
}

/// Collects the JSON pointers of all scalars in a document.
fn collect_scalars(value: &Value, path: &str, found: &mut Vec<String>) {
    match value {
        Value::Object(map) => map.iter().for_each(|(k, v)| collect_scalars(v, &format!("{path}/{}", k.replace('/', "~1")), found)),
        Value::Array(items) => items.iter().enumerate().for_each(|(i, v)| collect_scalars(v, &format!("{path}/{i}"), found)),
        _ => found.push(path.to_owned()),
    }
}

#[test]
fn every_changed_field_appears_by_name() {
    let document = full();
    let mut all = Vec::new();
    collect_scalars(&document, "", &mut all);
    let (old, mut tested) = (floe_model::wire::from_value::<Job>(document.clone()).unwrap().value, 0);
    // Test each kind of field once, because repeated fields are compared in the same way. The ID identifies the job and is skipped.
    let mut kinds = BTreeSet::new();
    let kind =
        |pointer: &str| pointer.rsplit('/').filter(|part| part.parse::<usize>().is_err()).take(2).map(str::to_owned).collect::<Vec<_>>();
    all.retain(|pointer| pointer != "/ID" && kinds.insert(kind(pointer)));
    for pointer in &all {
        let mut edited = document.clone();
        let target = edited.pointer_mut(pointer).unwrap();
        *target = match &*target {
            Value::Bool(b) => json!(!b),
            Value::Number(n) => json!(n.as_i64().unwrap_or(1) + 1),
            Value::String(s) => json!(format!("{s}x")),
            other => other.clone(),
        };
        // Enum values and times do not accept arbitrary text.
        let Ok(new) = floe_model::wire::from_value::<Job>(edited) else { continue };
        let found = diff(Some(&old), Some(&new.value));
        if !spec_changed(&old, &new.value) {
            assert_eq!(lines(&found), Vec::<String>::new(), "{pointer}");
            continue;
        }
        let key = pointer.rsplit('/').find(|part| part.parse::<usize>().is_err()).unwrap();
        let diff_lines = lines(&found);
        // A renamed block is a different block: it is deleted and added as a whole.
        let renamed = diff_lines.iter().any(|l| l.contains("Added") || l.contains("Deleted"));
        assert!(diff_lines.iter().any(|l| l.contains(key)) || renamed, "{pointer} is not in {diff_lines:#?}");
        assert!(renamed || diff_lines.len() == 1, "{pointer}: {diff_lines:#?}");
        tested += 1;
    }
    assert!(tested > 150, "only {tested} of {} fields could be changed", all.len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn diff_agrees_with_spec_changed(mut a in generate::job(), mut b in generate::job()) {
        canonicalize(&mut a);
        canonicalize(&mut b);
        b.id = a.id.clone();
        let same = diff(Some(&a), Some(&a));
        prop_assert_eq!((same.diff_type, lines(&same)), (DiffType::None, vec![]));
        let found = diff(Some(&a), Some(&b));
        prop_assert_eq!(found.diff_type != DiffType::None, spec_changed(&a, &b));
        prop_assert_eq!(found.diff_type == DiffType::None, lines(&found).is_empty());
        prop_assert_eq!(lines(&found).len(), lines(&diff(Some(&b), Some(&a))).len(), "the reverse diff has the same size");
    }

    #[test]
    fn destructive_annotation_implies_needs_replacement(mut new in generate::job()) {
        let old = base();
        canonicalize(&mut new);
        new.id = old.id.clone();
        let mut found = diff(Some(&old), Some(&new));
        annotate(&mut found, Some(&old), &new, &BTreeMap::new());
        for group in found.task_groups.iter().filter(|g| matches!(g.diff_type, DiffType::None | DiffType::Edited)) {
            let forced = group.tasks.iter().any(|t| t.annotations.contains(&"forces create/destroy update".to_owned()));
            prop_assert!(!forced || needs_replacement(&old, &new, &group.name).is_some());
        }
    }
}
