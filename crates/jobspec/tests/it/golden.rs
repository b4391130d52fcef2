//! Golden tests. Each file in `golden/` is parsed, and the result (the job's JSON without empty fields, or the errors) must match the file
//! of the same name plus `.out`. To accept changes, run `FLOE_ACCEPT=1 cargo test -p floe-jobspec --test it golden`.

use floe_jobspec::{Format, MemoryFiles, ParseInput, parse};
use serde_json::Value;
use std::path::Path;

/// Removes empty and zero values, so that the output shows only what the file set.
fn compact(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.values_mut().for_each(compact);
            map.retain(|_, v| !is_empty_value(v));
        }
        Value::Array(items) => items.iter_mut().for_each(compact),
        _ => {}
    }
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(n) => n.as_i64() == Some(0),
        Value::String(s) => s.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
        Value::Bool(true) => false,
    }
}

fn render_result(source: &str, name: &str) -> String {
    let files = MemoryFiles([("motd.txt".to_owned(), b"welcome\n".to_vec()), ("conf/a.conf".to_owned(), b"a".to_vec())].into());
    match parse(&ParseInput { files: &files, ..ParseInput::text(source, name, Format::from_path(name)) }) {
        Ok(parsed) => {
            let mut job = serde_json::to_value(&parsed.job).unwrap();
            compact(&mut job);
            let warnings: String = parsed.warnings.iter().map(|w| format!("warning: {w}\n")).collect();
            warnings + &serde_json::to_string_pretty(&job).unwrap() + "\n"
        }
        Err(errors) => format!("{errors}\n"),
    }
}

#[test]
fn output_matches_golden_files() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let mut names: Vec<String> = std::fs::read_dir(&dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|n| !n.ends_with(".out"));
    names.sort();
    assert!(names.len() >= 20, "only {} files in {}", names.len(), dir.display());
    let accept = std::env::var_os("FLOE_ACCEPT").is_some();
    let mut mismatches = Vec::new();
    for name in names {
        let actual = render_result(&std::fs::read_to_string(dir.join(&name)).unwrap(), &name);
        let golden = dir.join(format!("{name}.out"));
        if accept {
            std::fs::write(&golden, &actual).unwrap();
        } else if std::fs::read_to_string(&golden).unwrap_or_default() != actual {
            mismatches.push(format!("{name} gives\n{actual}"));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
