//! Job validation.

mod backup;
mod bounds;
mod constraints;
mod job;
mod network;
mod order;
mod policies;
mod tasks;

use crate::generate::job_with;
use floe_admission::rules::validate;
use floe_model::Job;
use serde_json::Value;

fn problems(job: &Job) -> Vec<String> {
    validate(job).err().map(|e| e.0).unwrap_or_default()
}

/// Asserts that each change to the basic test job causes exactly the given error.
fn assert_invalid(cases: &[(&str, Value, &str)]) {
    for (pointer, value, want) in cases {
        let found = problems(&job_with(&[(pointer, value.clone())]));
        assert_eq!(found, [*want], "{pointer} = {}", value.to_string().chars().take(80).collect::<String>());
    }
}

fn assert_valid(cases: &[(&str, Value)]) {
    for (pointer, value) in cases {
        let found = problems(&job_with(&[(pointer, value.clone())]));
        assert_eq!(found, Vec::<String>::new(), "{pointer} = {}", value.to_string().chars().take(80).collect::<String>());
    }
}
