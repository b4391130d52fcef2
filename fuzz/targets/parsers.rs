//! Feeds arbitrary input to the parser selected by `FLOE_FUZZ`. All parsers share one binary, because instrumented builds are slow.
#![no_main]

use floe_jobspec::{Format, ParseInput};
use floe_state::State;
use std::sync::LazyLock;

static TARGET: LazyLock<String> = LazyLock::new(|| std::env::var("FLOE_FUZZ").expect("FLOE_FUZZ names the parser"));

/// Parses a job as the server does. Errors are formatted too, because formatting slices the source text.
fn job(text: &str, format: Format) {
    match floe_jobspec::parse(&ParseInput::text(text, "job", format)) {
        Ok(mut parsed) => floe_model::canonical::canonicalize(&mut parsed.job),
        Err(errors) => drop(errors.to_string()),
    }
}

fn filter(text: &str) {
    let row = serde_json::json!({"Name": "web", "Port": 80, "Stop": false, "Tags": ["a", "é"], "Meta": {"a.b": "c"}, "Job": null});
    let verdict = floe_api::Filter::parse(text).and_then(|filter| {
        let mut selection = filter.selection();
        selection.keeps(&row)?;
        selection.finish()
    });
    drop(verdict.map_err(|error| error.to_string()));
}

fn state(bytes: &[u8]) {
    if let Ok(state) = State::decode(bytes) {
        State::decode(&state.encode()).expect("what was encoded decodes");
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    match TARGET.as_str() {
        "hcl" => job(&text, Format::Hcl2),
        "hcl1" => drop(floe_jobspec::parse_hcl1(&text, "agent").map_err(|errors| errors.to_string())),
        "nix" => job(&text, Format::Nix),
        "filter" => filter(&text),
        "state" => state(bytes),
        other => panic!("there is no parser {other:?}"),
    }
});
