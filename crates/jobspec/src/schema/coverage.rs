//! Checks the schema tables against the model: the model knows every key they produce, and every model field can be set from a job file.
#![allow(clippy::unwrap_used, clippy::panic)]

use floe_model::{Job, wire};
use serde_json::Value as Json;

use super::{Attr, JOB_FILE, Kind, Label, Schema};
use crate::{
    budget::Budget,
    convert::{Converter, Syntax},
    diagnostic::{Errors, Location, Sources},
    limits::Limits,
    tree::{self, Attribute, Block, Body},
    value::{Number, Value},
};

const AT: Location = Location::File(0);

/// A non-default value of the given kind.
fn sample(kind: Kind, budget: &Budget) -> Value {
    let text = |text: &str| Value::text(text, budget).unwrap();
    let int = |n: i64| Value::Number(Number::Int(n));
    let list = |item: Value| Value::list(vec![item], budget).unwrap();
    let map = |item: Value| Value::map([("key".into(), item)].into(), budget).unwrap();
    match kind {
        Kind::Text => text("x"),
        Kind::Int(min, max) => int(7.clamp(min, max)),
        Kind::Bool => Value::Bool(true),
        Kind::Duration => text("7s"),
        Kind::TextList => list(text("x")),
        Kind::IntList(min, max) => list(int(7.clamp(min, max))),
        Kind::TextMap => map(text("x")),
        Kind::TextListMap => map(list(text("x"))),
        Kind::Untyped => map(int(7)),
        Kind::Enum(check) => {
            let candidates = [
                "batch",
                "delay",
                "fibonacci",
                "task_states",
                "poststop",
                "signal",
                "exited",
                "stop_first",
                "complete",
                "snapshot",
                "postgres",
                "primary",
            ];
            text(candidates.into_iter().find(|w| check(w).is_ok()).unwrap())
        }
        Kind::Unsupported(_) => Value::Null,
    }
}

/// Builds a body with every attribute and block in the schema, except shorthands (temporary `~` JSON keys) and `crons`, which conflict with
/// other attributes.
fn full_body(schema: &Schema, budget: &Budget) -> Body {
    let conflicts = |a: &&Attr| a.wire.starts_with('~') || a.name == "crons";
    let mut body = Body::new(AT);
    for attr in schema.attrs.iter().filter(|a| !conflicts(a)) {
        let value = sample(attr.kind, budget);
        body.attributes.push(Attribute { name: attr.name.into(), name_at: AT, value, value_at: AT });
    }
    for child in schema.children {
        let labels = match child.label {
            Label::None => Vec::new(),
            Label::Key(_) | Label::Unique(_) => vec![tree::Label { text: "cpu".into(), at: AT }],
        };
        // Skip job-level tasks: each would become a group whose name is already taken. `stages` is no part of the model.
        if !["~tasks", super::STAGES_KEY].contains(&child.wire) {
            body.blocks.push(Block { kind: child.name.into(), kind_at: AT, labels, body: full_body(child.schema, budget) });
        }
    }
    body
}

fn job_of(body: &Body) -> wire::Decoded<Job> {
    let mut errors = Errors::default();
    let mut out = Converter { syntax: Syntax::Data, errors: &mut errors }.body(&JOB_FILE, body);
    assert!(errors.is_empty(), "{}", errors.report(&Sources::default()));
    let job = out.remove("Jobs").unwrap().as_array().unwrap().first().cloned().unwrap();
    wire::from_value(job).unwrap_or_else(|e| panic!("{e}"))
}

fn collect_unset(value: &Json, path: &str, out: &mut Vec<String>) {
    match value {
        Json::Object(map) if !map.is_empty() => map.iter().for_each(|(key, v)| collect_unset(v, &format!("{path}.{key}"), out)),
        Json::Array(items) if !items.is_empty() => items.iter().for_each(|v| collect_unset(v, path, out)),
        Json::Null | Json::Bool(false) | Json::Object(_) | Json::Array(_) => out.push(path.to_owned()),
        Json::String(s) if s.is_empty() => out.push(path.to_owned()),
        Json::Number(n) if n.as_i64() == Some(0) => out.push(path.to_owned()),
        _ => {}
    }
}

/// Model fields that the sample job leaves unset: those set by servers and agents, and legacy aliases of other fields.
const EXPECTED_UNSET: &[&str] = &[
    ".CreateIndex",
    ".DispatchIdempotencyToken",
    ".Dispatched",
    ".JobModifyIndex",
    ".ModifyIndex",
    ".NomadTokenID",
    ".ParentID",
    ".Payload",
    ".Periodic.Specs",
    ".Stable",
    ".StatusDescription",
    ".Stop",
    ".SubmitTime",
    ".Version",
    ".VersionTag",
    ".Connect.SidecarService.Proxy.Expose.Path",
    ".Connect.SidecarService.Proxy.ExposeConfig",
    ".Connect.Gateway.Mesh",
    ".Scaling.ID",
    ".Scaling.Namespace",
    ".Scaling.Target",
    ".Scaling.CreateIndex",
    ".Scaling.ModifyIndex",
    ".ScalingPolicies.ID",
    ".ScalingPolicies.Namespace",
    ".ScalingPolicies.Target",
    ".ScalingPolicies.CreateIndex",
    ".ScalingPolicies.ModifyIndex",
    // One sample cannot cover both alternatives: a port is reserved or dynamic, and an identity is named or unnamed.
    ".DynamicPorts",
    ".Tasks.Identity",
];

#[test]
fn schema_covers_every_model_field() {
    let budget = Budget::new(Limits::default());
    let decoded = job_of(&full_body(&JOB_FILE, &budget));
    assert_eq!(decoded.unknown, Vec::<String>::new());
    let mut missing = Vec::new();
    collect_unset(&serde_json::to_value(&decoded.value).unwrap(), "", &mut missing);
    missing.retain(|path| {
        !EXPECTED_UNSET.iter().any(|known| {
            path == known
                || (path.ends_with(known) && known.matches('.').count() > 1)
                || (*known == ".DynamicPorts" && path.ends_with(known))
        })
    });
    missing.sort();
    missing.dedup();
    assert_eq!(missing, Vec::<String>::new(), "not writable in a job file");
}

#[test]
fn names_are_unique() {
    fn check(schema: &Schema) {
        let mut names: Vec<&str> = schema.names().collect();
        names.sort_unstable();
        let count = names.len();
        names.dedup();
        assert_eq!(names.len(), count, "{names:?}");
        schema.required.iter().for_each(|r| assert!(schema.attr(r).is_some(), "{r}"));
        schema.children.iter().for_each(|c| check(c.schema));
    }
    check(&JOB_FILE);
}

#[test]
fn reference_page_matches_schema_names() {
    let job = JOB_FILE.child("job").unwrap().schema;
    let mut checked = 0;
    for section in include_str!("../../../../docs/reference/jobs.md").split("\n## `").skip(1) {
        let path = section.split('`').next().unwrap();
        let schema = path.split('.').filter(|name| *name != "job").fold(job, |schema, name| schema.child(name).unwrap().schema);
        for row in section.lines().filter_map(|line| line.strip_prefix("| `")) {
            let mut cells = row.split('`').step_by(2);
            let (name, json) = (cells.next().unwrap().rsplit('.').next().unwrap(), cells.next().unwrap());
            let wire = schema.attr(name).map(|a| a.wire).or_else(|| schema.child(name).map(|c| c.wire));
            assert!(wire.is_some_and(|wire| wire == json || wire.starts_with('~')), "{path}.{name} is {wire:?}, not {json}");
            checked += 1;
        }
    }
    assert!(checked > 200, "only {checked} rows were found");
}
