//! Job-level validation.

use super::{assert_invalid, assert_valid, problems};
use crate::generate::{self, canonical, job_with, set};
use floe_admission::rules::validate;
use floe_model::{
    JobType,
    validate::{MAX_DEVICE_COUNT, MAX_DEVICES},
};
use serde_json::{Value, json};

#[test]
fn validates_job_fields() {
    assert_invalid(&[
        ("/ID", json!("my web"), "job: id \"my web\" must not contain spaces; write - instead"),
        ("/Name", json!("a\u{7}"), "job: name \"a\\u{7}\" must not contain control characters; remove them"),
        ("/Priority", json!(101), "job: priority must be at most 100 (it is 101)"),
        ("/Priority", json!(-1), "job: priority must be at least 1 (it is -1)"),
        ("/NodePool", json!("a b"), "job: node_pool \"a b\" may only contain letters, digits, - and _; rename it"),
        ("/Datacenters", json!([""]), "job: a datacenter is missing; give it a name"),
        ("/TaskGroups", json!([]), "job: a job needs at least one group; add a group with a task"),
        ("/Meta", json!({"": "x"}), "job: meta has a value without a name; name it"),
        ("/UI", json!({"Links": [{"Label": "a"}]}), "ui -> link \"a\": url is missing; set the link target"),
        (
            "/Periodic",
            json!({"Spec": "@daily"}),
            "periodic: periodic is only for jobs of type batch and sysbatch (this is service); remove it or set the type",
        ),
    ]);
    assert_valid(&[("/Priority", json!(1)), ("/Priority", json!(100)), ("/ID", json!("a/b/c")), ("/Datacenters", json!(["*", "fsn*"]))]);
}

#[test]
fn all_errors_are_reported_in_file_order() {
    let job = job_with(&[
        ("/Priority", json!(500)),
        ("/TaskGroups/0/Count", json!(-1)),
        ("/TaskGroups/0/Tasks/0/Resources/MemoryMB", json!(5)),
        ("/TaskGroups/0/Tasks/0/Driver", json!("")),
    ]);
    let want = [
        "job: priority must be at most 100 (it is 500)",
        "group \"front\": count must be at least 0 (it is -1)",
        "group \"front\" -> task \"server\": driver is missing; set it to \"exec\", \"raw_exec\", \"nix\" or \"docker\"",
        "group \"front\" -> task \"server\" -> resources: memory must be at least 10 MB (it is 5)",
    ];
    assert_eq!(problems(&job), want);
    let text = validate(&job).unwrap_err().to_string();
    assert_eq!(text, format!("the job is not valid:\n* {}", want.join("\n* ")));
}

#[test]
fn names_are_unique_among_siblings() {
    let mut job = generate::basic(JobType::Service);
    let group = job["TaskGroups"][0].clone();
    set(&mut job, "/TaskGroups/1", group.clone());
    set(&mut job, "/TaskGroups/2", group);
    assert_eq!(problems(&canonical(job)), ["job: group \"front\" is defined more than once; use unique names"]);
    let tasks = json!([1, 2].map(|_| json!({"Name": "server", "Driver": "x", "Leader": true})));
    let found = problems(&job_with(&[("/TaskGroups/0/Tasks", tasks)]));
    assert_eq!(
        found,
        [
            "group \"front\": task \"server\" is defined more than once; use unique names",
            "group \"front\": only one task may be the leader; remove leader from the others"
        ]
    );
}

#[test]
fn validates_volumes_scaling_actions_and_batch_blocks() {
    let check = |changes: &[(&str, Value)], want: &[&str]| assert_eq!(problems(&job_with(changes)), want, "{changes:?}");
    let volume = |value: Value| ("/TaskGroups/0/Volumes", json!({ "v": value }));
    let at = "group \"front\" -> volume \"v\"";
    check(
        &[volume(json!({}))],
        &[&format!("{at}: type is missing; set it to \"host\" or \"csi\""), &format!("{at}: source is missing; name the volume")],
    );
    check(
        &[volume(json!({"Type": "hots", "Source": "s"}))],
        &[&format!("{at}: type \"hots\" is unknown; did you mean \"host\"? use one of: host, csi")],
    );
    check(
        &[volume(json!({"Type": "csi", "Source": "s"}))],
        &[
            &format!("{at}: access_mode is missing; a CSI volume needs one"),
            &format!("{at}: attachment_mode is missing; a CSI volume needs one"),
        ],
    );
    check(&[volume(json!({"Type": "host", "Source": "s", "PerAlloc": true}))], &[]);
    check(
        &[volume(json!({"Type": "host", "Source": "s", "AccessMode": "single-node-writr"}))],
        &[&format!(
            "{at}: access_mode \"single-node-writr\" is unknown; did you mean \"single-node-writer\"? use one of: single-node-writer, \
             single-node-reader-only, single-node-single-writer, single-node-multi-writer"
        )],
    );
    check(
        &[volume(json!({"Type": "host", "Source": "s", "AccessMode": "single-node-reader-only"}))],
        &[&format!("{at}: access_mode \"single-node-reader-only\" and read_only = false are mutually exclusive; set read_only, too")],
    );
    let mut system = generate::basic(JobType::System);
    set(&mut system, "/TaskGroups/0/Volumes/v", json!({"Type": "host", "Source": "s", "PerAlloc": true}));
    assert_eq!(problems(&canonical(system)), [format!("{at}: per_alloc is not allowed for jobs of type system; remove it")]);

    let order =
        "group \"front\" -> scaling: task group count must not be greater than maximum count in scaling policy (min 1, count 5, max 3)";
    check(&[("/TaskGroups/0/Count", json!(5)), ("/TaskGroups/0/Scaling", json!({"Min": 1, "Max": 3}))], &[order]);
    check(&[("/TaskGroups/0/Count", json!(3)), ("/TaskGroups/0/Scaling", json!({"Min": 1, "Max": 3}))], &[]);
    let device = json!([{"Name": "gpu", "Count": 0}]);
    let want = "group \"front\" -> task \"server\" -> resources -> device \"gpu\": count must be at least 1 (it is 0); remove the device if none is needed";
    check(&[("/TaskGroups/0/Tasks/0/Resources/Devices", device)], &[want]);
    let actions = json!([{"Name": "a", "Command": "x"}, {"Name": "a", "Command": "x"}]);
    let want = "group \"front\" -> task \"server\": action \"a\" is defined more than once; use unique names";
    check(&[("/TaskGroups/0/Tasks/0/Actions", actions)], &[want]);
    let batch = |pointer: &str, value: Value| {
        let mut job = generate::basic(JobType::Batch);
        set(&mut job, pointer, value);
        problems(&canonical(job))
    };
    assert_eq!(batch("/Periodic", json!({"Spec": "a", "Specs": ["b"]})), ["periodic: cron and crons are both set; keep one of them"]);
    let twice = json!({"MetaRequired": ["a"], "MetaOptional": ["a"]});
    assert_eq!(batch("/ParameterizedJob", twice), ["parameterized: metadata key \"a\" is defined more than once; use unique names"]);
}

/// Device names, counts and constraints, at and past their limits.
#[test]
fn validates_devices() {
    let check = |changes: &[(&str, Value)], want: &[&str]| assert_eq!(problems(&job_with(changes)), want, "{changes:?}");
    const POINTER: &str = "/TaskGroups/0/Tasks/0/Resources/Devices";
    let at = "group \"front\" -> task \"server\" -> resources";
    let full = json!([{"Name": "nvidia/gpu/H100", "Count": MAX_DEVICE_COUNT,
        "Constraints": [{"LTarget": "${device.attr.memory}", "Operand": ">=", "RTarget": "40 GiB"}],
        "Affinities": [{"LTarget": "${device.model}", "Operand": "=", "RTarget": "H100", "Weight": 50}]}]);
    check(&[(POINTER, full)], &[]);
    check(&[(POINTER, json!(vec![json!({"Name": "gpu"}); MAX_DEVICES]))], &[]);
    let many =
        format!("{at}: at most {MAX_DEVICES} devices are allowed (there are {}); split them over several jobs or groups", MAX_DEVICES + 1);
    check(&[(POINTER, json!(vec![json!({"Name": "gpu"}); MAX_DEVICES + 1]))], &[&many]);
    let more = format!("{at} -> device \"gpu\": count must be at most {MAX_DEVICE_COUNT} (it is {})", MAX_DEVICE_COUNT + 1);
    check(&[(POINTER, json!([{"Name": "gpu", "Count": MAX_DEVICE_COUNT + 1}]))], &[&more]);
    let form =
        format!("{at} -> device \"nvidia/\": name must be \"type\", \"vendor/type\" or \"vendor/type/name\", for example \"nvidia/gpu\"");
    check(&[(POINTER, json!([{"Name": "nvidia/"}]))], &[&form]);
    let target = format!(
        "{at} -> device \"gpu\": attribute \"${{attr.kernel.name}}\" is not a device attribute; use ${{device.model}}, ${{device.vendor}}, \
         ${{device.type}}, ${{device.ids}} or ${{device.attr.NAME}}"
    );
    let constraint = json!([{"LTarget": "${attr.kernel.name}", "Operand": "=", "RTarget": "linux"}]);
    check(&[(POINTER, json!([{"Name": "gpu", "Constraints": constraint}]))], &[&target]);
}
