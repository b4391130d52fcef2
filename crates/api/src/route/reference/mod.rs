//! Generates docs/reference/api.md and the OpenAPI document from the route table, and tests that they are current.
//!
//! This runs in a test, and the server embeds the result, so release builds compile no schema code.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

mod openapi;
mod probe;
pub(super) mod schema;

use super::{Route, RouteSpec, specs};
use std::{fs, path::Path};

const REGENERATE: &str = "ACCEPT=1 cargo test -p floe-api --lib reference";

fn assert_current(file: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    if fs::read_to_string(&path).unwrap() != text {
        assert!(std::env::var_os("ACCEPT").is_some(), "{file} is stale: run {REGENERATE}");
        fs::write(path, text).unwrap();
    }
}

fn row(spec: &RouteSpec) -> String {
    let options = spec.options;
    let limit = format!("body up to {} MiB", options.max_body >> 20);
    let notes = [
        (options.list, "list"),
        (options.idempotent, "idempotency token"),
        (options.max_body != crate::MAX_BODY_BYTES, &limit),
        (spec.is_restricted(), "not forwarded"),
    ];
    let notes = notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect::<Vec<_>>().join(", ");
    let path = spec.path.replace('{', ":").replace(['*', '}'], "");
    format!("| `{} {path}` | {} | {} | {notes} |\n", spec.method.as_str(), spec.summary, spec.permission)
}

#[test]
fn api_reference_is_current() {
    let mut text = include_str!("intro.md").to_owned();
    let mut seen = std::collections::BTreeSet::new();
    for section in specs().map(|spec| spec.section).filter(|section| seen.insert(*section)) {
        text += &format!("\n## {section}\n\n| Route | Description | ACL | Notes |\n|---|---|---|---|\n");
        text.extend(specs().filter(|spec| spec.section == section).map(row));
    }
    text += &format!("\n<!-- Generated from crates/api/src/route/table: {REGENERATE} -->\n");
    assert_current("docs/reference/api.md", &text);
}

#[test]
fn openapi_document_is_current() {
    assert_current("crates/server/src/http/openapi.json", &openapi::document());
}

#[test]
fn every_documented_path_reaches_its_own_route() {
    for spec in specs() {
        for &(method, path) in [(spec.method, spec.path)].iter().chain(spec.options.aliases) {
            let route = Route::parse(method, &RouteSpec { path, ..*spec }.path_with(&["a/plan %"; 4])).unwrap();
            assert_eq!(route.spec().name, spec.name, "{path}");
            assert_eq!(format!("{route:?}").matches("\"a/plan %\"").count(), path.matches('{').count(), "{path}");
        }
    }
}
