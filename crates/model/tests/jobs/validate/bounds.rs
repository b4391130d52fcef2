//! Size limits, at the limit and one past it.

use super::problems;
use crate::generate::{self, canonical, job_with, set};
use floe_admission::rules::validate;
use floe_model::{
    JobType,
    canonical::canonicalize,
    validate::{
        MAX_AMOUNT, MAX_ARGUMENT_BYTES, MAX_GROUPS, MAX_JOB_BYTES, MAX_JOB_COUNT, MAX_JOB_ID_BYTES, MAX_LIST, MAX_NAME_BYTES, MAX_PATTERNS,
        MAX_TASKS, MAX_UI_DESCRIPTION_CHARS,
    },
};
use proptest::prelude::*;
use serde_json::{Value, json};

/// Asserts that `build(n)` is accepted at the limit and rejected one past it.
fn assert_limit(limit: usize, message: &str, build: impl Fn(usize) -> Vec<(&'static str, Value)>) {
    let at = problems(&job_with(&build(limit)));
    assert!(!at.iter().any(|l| l.contains(message)), "at {limit}: {at:#?}");
    let past = problems(&job_with(&build(limit + 1)));
    assert!(past.iter().any(|l| l.contains(message)), "past {limit}: {past:#?}");
}

#[test]
fn limits_are_enforced_exactly() {
    let text = |n: usize| json!("a".repeat(n));
    assert_limit(MAX_JOB_ID_BYTES, "id must be at most", |n| vec![("/ID", text(n))]);
    assert_limit(MAX_JOB_ID_BYTES, "name must be at most", |n| vec![("/Name", text(n))]);
    assert_limit(MAX_NAME_BYTES, "name must be at most", |n| vec![("/TaskGroups/0/Name", text(n))]);
    assert_limit(MAX_NAME_BYTES, "name must be at most", |n| vec![("/TaskGroups/0/Tasks/0/Name", text(n))]);
    assert_limit(MAX_GROUPS, "groups are allowed", |n| {
        let group = |i| json!({"Name": format!("g{i}"), "Tasks": [{"Name": "t", "Driver": "x"}]});
        vec![("/TaskGroups", Value::Array((0..n).map(group).collect()))]
    });
    assert_limit(MAX_TASKS, "tasks are allowed", |n| {
        vec![("/TaskGroups/0/Tasks", Value::Array((0..n).map(|i| json!({"Name": format!("t{i}"), "Driver": "x"})).collect()))]
    });
    assert_limit(MAX_LIST, "constraints are allowed", |n| {
        vec![("/Constraints", Value::Array(vec![json!({"LTarget": "a", "RTarget": "b", "Operand": "="}); n]))]
    });
    let patterns = |n: usize, pattern: &str| Value::Array(vec![json!({"LTarget": "a", "RTarget": pattern, "Operand": "regexp"}); n]);
    for pointer in ["/Constraints", "/TaskGroups/0/Constraints", "/TaskGroups/0/Tasks/0/Constraints", "/Affinities"] {
        assert_limit(MAX_PATTERNS, "regular expressions are allowed", |n| vec![(pointer, patterns(n, "^x$"))]);
    }
    assert_limit(MAX_LIST, "after are allowed", |n| {
        let other = json!({ "Name": "other", "Driver": "exec", "Config": { "command": "/bin/true" } });
        vec![("/TaskGroups/0/Tasks/1", other), ("/TaskGroups/0/Tasks/0/After", json!(vec![json!({ "Task": "other" }); n]))]
    });
    assert_limit(MAX_LIST, "meta may have at most", |n| vec![("/Meta", (0..n).map(|i| (format!("k{i}"), json!("v"))).collect())]);
    assert_limit(MAX_LIST, "args may have at most", |n| vec![("/TaskGroups/0/Tasks/0/Config/args", json!(vec!["a"; n]))]);
    assert_limit(MAX_ARGUMENT_BYTES, "args must be at most", |n| vec![("/TaskGroups/0/Tasks/0/Config/args", json!([text(n)]))]);
    assert_limit(MAX_ARGUMENT_BYTES, "env \"AB\" must be at most", |n| vec![("/TaskGroups/0/Tasks/0/Env", json!({"AB": text(n - 3)}))]);
    assert_limit(MAX_UI_DESCRIPTION_CHARS, "description must be at most", |n| vec![("/UI", json!({"Description": "é".repeat(n)}))]);
    assert_limit(usize::try_from(MAX_JOB_COUNT).unwrap(), "must be at most 50000", |n| vec![("/TaskGroups/0/Count", json!(n))]);
    assert_limit(usize::try_from(MAX_AMOUNT).unwrap(), "cpu must be at most", |n| vec![("/TaskGroups/0/Tasks/0/Resources/CPU", json!(n))]);
    assert_limit(1_000, "max_files must be at most", |n| {
        vec![("/TaskGroups/0/Tasks/0/LogConfig", json!({"MaxFiles": n, "Disabled": true}))]
    });
}

#[test]
fn oversized_patterns_are_refused_quickly() {
    // Each pattern would compile to gigabytes.
    let oversized = json!({"LTarget": "a", "RTarget": "((a{1000}){1000}){1000}", "Operand": "regexp"});
    let found = problems(&job_with(&[("/Constraints", Value::Array(vec![oversized; MAX_PATTERNS]))]));
    assert_eq!(found.len(), MAX_PATTERNS);
    assert!(found[0].contains("is not a regular expression: "), "{}", found[0]);
    let deep = json!([{"LTarget": "a", "RTarget": "(".repeat(100_000), "Operand": "regexp"}]);
    assert_eq!(problems(&job_with(&[("/Constraints", deep)])).len(), 1);
}

#[test]
fn counts_are_bounded_over_all_groups() {
    let with = |second: i64| {
        let mut job = generate::basic(JobType::Service);
        set(&mut job, "/TaskGroups/0/Count", json!(MAX_JOB_COUNT - 1));
        set(&mut job, "/TaskGroups/1", json!({"Name": "b", "Count": second, "Tasks": [{"Name": "t", "Driver": "x"}]}));
        problems(&canonical(job))
    };
    assert_eq!(with(1), Vec::<String>::new());
    assert_eq!(with(2), ["job: the counts of all groups must be at most 50000 together (they are 50001); split the job"]);
}

#[test]
fn a_job_is_bounded_in_bytes() {
    let mut job = job_with(&[]);
    let padding = MAX_JOB_BYTES - serde_json::to_vec(&job).unwrap().len();
    job.status_description = "a".repeat(padding);
    assert_eq!(problems(&job), Vec::<String>::new());
    job.status_description.push('a');
    let found = problems(&job);
    assert_eq!(found.len(), 1);
    assert!(found[0].contains("at most 4194304 bytes of JSON (it is 4194305)"), "{found:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn arbitrary_jobs_never_panic(job in generate::job()) {
        _ = validate(&job);
        let mut job = job;
        canonicalize(&mut job);
        if let Err(e) = validate(&job) {
            prop_assert!(!e.0.is_empty());
            for line in e.0 {
                prop_assert!(!line.contains(char::is_control), "{:?}", line);
            }
        }
    }
}
