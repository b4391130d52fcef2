//! Malicious input: amplification attacks hit a limit, and mutated files never cause a panic.

use std::time::{Duration, Instant};

use floe_jobspec::{Format, Limits, MemoryFiles, ParseInput, VariableFile, Variables, limits, parse};
use proptest::prelude::*;

use super::parse_hcl;

/// The limits allow at most a few seconds of work, and unoptimised builds are about ten times slower.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A tenth of the default step and memory limits, so that unoptimised builds reach them quickly. Unbounded growth exceeds any limit, so the
/// tests lose nothing.
fn limits() -> Limits {
    Limits { steps: limits::MAX_STEPS / 10, allocated_bytes: limits::MAX_ALLOCATED_BYTES / 10, ..Limits::default() }
}

#[track_caller]
fn assert_hits_limit(source: &str) {
    let start = Instant::now();
    let input = ParseInput { limits: limits(), ..ParseInput::text(source, "job.hcl", Format::Hcl2) };
    let error = parse(&input).expect_err("the file must exceed a limit").to_string();
    assert!(error.contains("the limit") || error.contains("levels"), "{error}");
    assert!(start.elapsed() < TIMEOUT, "{:?}", start.elapsed());
}

fn job_with_doubling_locals(line: impl Fn(usize) -> String) -> String {
    let lines: String = (1..60).map(|i| format!("  l{i} = {}\n", line(i - 1))).collect();
    format!("locals {{\n  l0 = \"0123456789\"\n{lines}}}\njob \"j\" {{}}\n")
}

#[test]
fn doubling_by_locals_hits_a_limit() {
    assert_hits_limit(&job_with_doubling_locals(|i| format!("\"${{local.l{i}}}${{local.l{i}}}\"")));
    assert_hits_limit(&job_with_doubling_locals(|i| format!("[local.l{i}, local.l{i}]")));
    assert_hits_limit(&job_with_doubling_locals(|i| format!("{{ a = local.l{i}, b = local.l{i} }}")));
    assert_hits_limit(&job_with_doubling_locals(|i| format!("join(local.l{i}, [local.l{i}, local.l{i}])")));
    assert_hits_limit(&job_with_doubling_locals(|i| format!("replace(local.l{i}, \"0\", local.l{i})")));
    assert_hits_limit(&job_with_doubling_locals(|i| format!("jsonencode([local.l{i}, local.l{i}])")));
    assert_hits_limit(&job_with_doubling_locals(|i| format!("format(\"%s%s\", local.l{i}, local.l{i})")));
    assert_hits_limit(
        &job_with_doubling_locals(|i| format!("flatten([[local.l{i}], [local.l{i}]])")).replace("l0 = \"0123456789\"", "l0 = [1]"),
    );
    assert_hits_limit(&job_with_doubling_locals(|i| format!("concat(local.l{i}, local.l{i})")).replace("l0 = \"0123456789\"", "l0 = [1]"));
    assert_hits_limit(&job_with_doubling_locals(|i| format!("<<E\n${{local.l{i}}}${{local.l{i}}}\nE")));
}

#[test]
fn nested_loops_hit_a_limit() {
    let nested = |inner: &str| format!("locals {{\n  x = {inner}\n}}\njob \"j\" {{}}\n");
    assert_hits_limit(&nested("[for a in range(60000) : [for b in range(60000) : a]]"));
    assert_hits_limit(&nested("[for a in range(60000) : length([for b in range(60000) : a])]"));
    assert_hits_limit(&nested("\"%{ for a in range(60000) }%{ for b in range(60000) }x%{ endfor }%{ endfor }\""));
    assert_hits_limit(&nested("\"%{ for a in range(60000) }%{ for b in range(60000) }%{ endfor }%{ endfor }\""));
    assert_hits_limit(&nested("[for a in range(60000) : sha256(join(\"\", [for b in range(500) : \"xxxxxxxxxx\"]))]"));
    assert_hits_limit(&nested("[for a in range(60000) : regex_replace(\"a\", \"(a{100}){100}\", \"b\")]"));
    let variables: String = (0..2_000).map(|i| format!("variable \"v{i}\" {{\n  default = 1\n}}\n")).collect();
    assert_hits_limit(&(variables + &nested("[for a in range(60000) : can(var.none)]")));
    assert_hits_limit(&nested("distinct([for a in range(60000) : a])"));
    assert_hits_limit(&nested("indent(8000000, \"\\n\\n\\n\")"));
    assert_hits_limit(
        "job \"j\" {\n  dynamic \"group\" {\n    for_each = range(60000)\n    labels = [group.value]\n    content {}\n  }\n}\n",
    );
}

#[test]
fn file_reads_count_against_limits() {
    let files = MemoryFiles([("big".to_owned(), vec![b'x'; 4 << 20])].into());
    let source = "locals {\n  x = [for a in range(60000) : sha256(file(\"big\"))]\n}\njob \"j\" {}\n";
    let error = parse(&ParseInput { files: &files, limits: limits(), ..ParseInput::text(source, "job.hcl", Format::Hcl2) }).unwrap_err();
    assert!(error.to_string().contains("the limit"), "{error}");
    let files = MemoryFiles([("big".to_owned(), vec![b'x'; (4 << 20) + 1])].into());
    let source = "job \"j\" {\n  name = file(\"big\")\n}\n";
    let error = parse(&ParseInput { files: &files, ..ParseInput::text(source, "job.hcl", Format::Hcl2) }).unwrap_err();
    assert!(error.to_string().contains("more than 4194304 bytes"), "{error}");
}

#[test]
fn large_files_parse_in_time() {
    let start = Instant::now();
    let groups: String = (0..1_000).map(|i| format!("  group \"g{i}\" {{\n    task \"t\" {{\n      driver = \"exec\"\n      config {{\n        command = \"/bin/x\"\n      }}\n    }}\n  }}\n")).collect();
    assert_eq!(parse_hcl(&format!("job \"j\" {{\n{groups}}}\n")).unwrap().job.task_groups.len(), 1_000);
    let text = format!("job \"j\" {{\n  meta {{\n    a = <<E\n{}E\n  }}\n}}\n", "0123456789 {{ env \"A\" }} $\n".repeat(20_000));
    assert_eq!(parse_hcl(&text).unwrap().job.meta["a"].len(), 20_000 * 27);
    let objects = format!(
        "locals {{\n  x = [{}]\n}}\njob \"j\" {{}}\n",
        format!("{{{}}},", (0..1_000).map(|i| format!("k{i}=1,")).collect::<String>()).repeat(4)
    );
    assert!(parse_hcl(&objects).is_ok());
    assert!(start.elapsed() < TIMEOUT, "{:?}", start.elapsed());
}

const SEEDS: &[(&str, Format)] = &[
    (include_str!("../../golden/language.hcl"), Format::Hcl2),
    (include_str!("../../golden/sugar.hcl"), Format::Hcl2),
    (include_str!("../../../../../examples/hello.hcl"), Format::Hcl2),
    (include_str!("../../golden/language.json"), Format::Json),
    (include_str!("../../golden/error-wire.json"), Format::Json),
];

const FRAGMENTS: &[&str] = &[
    "{",
    "}",
    "[",
    "]",
    "(",
    ")",
    "\"",
    "${",
    "%{",
    "$${",
    "<<EOF\n",
    "<<-E\n",
    "\n",
    "=",
    ",",
    ".",
    "*",
    "...",
    "for",
    " in ",
    "if",
    "null",
    "é",
    "\\",
    "#",
    "/*",
    "var.",
    "local.",
    "dynamic",
    "~}",
    "-",
    "1e999",
    "99999999999999999999",
    "\u{feff}",
    "\0",
    "? 1 :",
    "[*]",
    "endfor",
    ":",
];

fn mutate(source: &str, edits: &[(prop::sample::Index, prop::sample::Index, u8)]) -> String {
    let mut chars: Vec<char> = source.chars().collect();
    for (position, fragment, kind) in edits {
        let at = position.index(chars.len().max(1)).min(chars.len());
        let fragment = FRAGMENTS[fragment.index(FRAGMENTS.len())];
        match kind % 4 {
            0 => drop(chars.splice(at..at, fragment.chars())),
            1 => drop(chars.drain(at..(at + 1 + usize::from(*kind) / 8).min(chars.len()))),
            2 => chars.truncate(at.max(1)),
            _ => {
                let copy: Vec<char> = chars[at..(at + usize::from(*kind)).min(chars.len())].to_vec();
                drop(chars.splice(at..at, copy));
            }
        }
    }
    chars.into_iter().collect()
}

fn edits() -> impl Strategy<Value = Vec<(prop::sample::Index, prop::sample::Index, u8)>> {
    prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), any::<u8>()), 1..6)
}

/// Parses `source` and checks that every error has a message and either points into the text or applies to a whole file.
fn check_parse(source: &str, format: Format) {
    let files = MemoryFiles::default();
    let variables =
        Variables { files: vec![VariableFile { name: "v".to_owned(), text: "image = \"x\"\n".to_owned() }], ..Variables::default() };
    if let Err(errors) = parse(&ParseInput { files: &files, variables, ..ParseInput::text(source, "job", format) }) {
        assert!(!errors.errors.is_empty());
        for error in &errors.errors {
            assert!(!error.message.is_empty(), "{source}");
            if let (Some(position), "job") = (&error.position, error.file.as_str()) {
                assert!(position.line <= source.lines().count() + 1, "{error}");
            }
        }
        let _ = errors.to_string();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn mutated_files_never_panic(seed in 0..SEEDS.len(), edits in edits()) {
        let (source, format) = SEEDS[seed];
        check_parse(&mutate(source, &edits), format);
    }

    #[test]
    fn arbitrary_text_never_panics(text in "\\PC{0,80}") {
        check_parse(&text, Format::Hcl2);
        check_parse(&text, Format::Json);
        prop_assert!(matches!(Format::sniff(&text), Format::Hcl2 | Format::Json | Format::Nix));
    }

    #[test]
    fn random_fragments_never_panic(fragments in prop::collection::vec(prop::sample::select(FRAGMENTS), 0..30)) {
        check_parse(&format!("job \"j\" {{\n  name = {}\n}}\n", fragments.concat()), Format::Hcl2);
        check_parse(&format!("{{\"job\": {{\"j\": {{\"name\": {}}}}}}}", serde_json::Value::from(fragments.concat())), Format::Json);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn mutated_nix_never_panics(edits in edits()) {
        check_parse(&mutate(include_str!("../../golden/plain.nix"), &edits), Format::Nix);
    }
}
