//! Compares every function with Nomad.
//!
//! Each line of `nomad.jsonl` has a template and the file that Nomad 2.0 (consul-template 0.42.1) rendered from it over the values below: a string,
//! an array of bytes, or null for an error. Where floe differs, the line also has floe's result and the reason. Nomad had `executeTemplate`
//! removed from its `function_denylist`.

use super::*;
use serde_json::{Value as Json, json};

fn cases() -> Vec<Json> {
    include_str!("nomad.jsonl").lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn cluster_values() -> Values {
    let tags = vec!["main".to_owned(), "b".to_owned()];
    let db = ServiceRegistration {
        service_name: "db".into(),
        job_id: "db".into(),
        datacenter: "dc1".into(),
        address: "127.0.0.1".into(),
        port: 5432,
        tags: tags.clone(),
        ..ServiceRegistration::default()
    };
    let tree = |path: &str, pairs: &[(&str, &[u8])]| {
        (Dependency::Tree(path.into()), Found::Tree(Arc::new(pairs.iter().map(|(k, v)| ((*k).to_owned(), v.to_vec())).collect())))
    };
    let found = [
        variable("nomad/jobs", &[("user", "bo"), ("port", "80"), ("empty", ""), ("db/host", "a<b")]),
        (Dependency::Variable("nomad/jobs/web".into()), Found::Absent),
        (Dependency::Service("db".into()), Found::Service(Arc::new(vec![db]))),
        (Dependency::Service("none".into()), Found::Service(Arc::default())),
        (Dependency::Services, Found::Services(Arc::new(vec![ServiceName { name: "db".into(), tags }]))),
        (Dependency::File("local/input.txt".into()), Found::File("two\nlines\n".into())),
        listing("", &["nomad/jobs"]),
        listing("nomad", &["nomad/jobs"]),
        listing("nomad/jobs", &["nomad/jobs"]),
        key("app/size", "7"),
        key("app/blank", ""),
        (Dependency::Key("app/none".into()), Found::Absent),
        (Dependency::Key("bin/store".into()), Found::Key(b"\xfe\xed\0a".as_slice().into())),
        tree("app", &[("size", b"7"), ("blank", b""), ("db/host", b"h")]),
        tree("bin", &[("store", b"\xfe\xed\0a")]),
    ];
    Values {
        env: [("NAME".into(), "floe".into()), ("EMPTY".into(), String::new())].into(),
        has_vault_token: false,
        prefers_variable_keys: false,
        stores: [(Store::Consul, vec![String::new()])].into(),
        found: found.into(),
    }
}

#[test]
fn templates_render_as_in_nomad() {
    let mut failures = Vec::new();
    for case in cases() {
        let expected = case.get("floe").unwrap_or(&case["nomad"]);
        assert_eq!(*expected != case["nomad"], case["why"].is_string(), "{case}");
        // Also render with a comment that mentions nomadVar. That enables the rewriting of field accesses, which must not change the
        // result.
        for prefix in ["", "{{/* nomadVar */}}"] {
            let result = render(&format!("{prefix}{}", case["template"].as_str().unwrap()), &RenderOptions::default(), &cluster_values());
            let actual = result.clone().map_or(Json::Null, |r| r.binary.map_or_else(|| json!(r.text.unwrap()), |bytes| json!(bytes)));
            if actual != *expected {
                failures.push(format!("{case}\n  got {actual} {:?}", result.err()));
            }
        }
    }
    failures.dedup();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn every_function_has_a_case() {
    let cases = cases();
    let agreed = cases.iter().filter(|case| !case["nomad"].is_null() && case["why"].is_null());
    let actions =
        agreed.map(|case| case["template"].as_str().unwrap()).chain(crate::sprig::tests::RESULTS.iter().map(|(action, _)| *action));
    let words: BTreeSet<&str> = actions.flat_map(|action| action.split([' ', '(', ')'])).collect();
    // Exclude `service` and `services`, because Nomad's results were recorded without Consul.
    let recorded = functions::all().map(|(name, _)| *name).filter(|name| !matches!(*name, "service" | "services"));
    let uncovered: Vec<&str> = recorded.filter(|name| !words.contains(name)).collect();
    // These need Vault, a cluster or a machine, or only fail, so they have tests of their own.
    assert_eq!(uncovered, ["secret", "secrets", "pkiCert", "node", "nodes", "datacenters", "timestamp", "sockaddr", "sprig_fail"]);
}

#[test]
fn a_truncated_action_is_a_parse_error() {
    for case in cases() {
        let source = case["template"].as_str().unwrap();
        for (end, _) in source.char_indices().skip(2).take_while(|(at, _)| *at <= source.find("}}").unwrap()) {
            assert!(matches!(run(&source[..end]), Err(TemplateError::Parse(_))), "{}", &source[..end]);
        }
    }
    assert!(render_error(&format!("{{{{ {}", "(".repeat(100_000)), vec![]).contains("nested too deeply"));
}

#[test]
fn errors_point_into_the_source() {
    for call in ["nonsense", "mustEnv \"NONE\""] {
        let message = render_error(&format!("{{{{ `a\nb` }}}}\n{{{{ 2.0 }}}}{{{{ {call} }}}}"), vec![]);
        assert!(message.contains("line 3, column 13"), "{message}");
    }
}

#[test]
fn a_value_may_be_as_large_as_the_output_and_the_limit_is_named() {
    let render_size = |bytes| render_with_stores("{{ key `app/a` }}", vec![key("app/a", &"x".repeat(bytes))]);
    assert!(render_size(MAX_OUTPUT_BYTES).is_ok());
    assert!(render_size(MAX_OUTPUT_BYTES + 1).unwrap_err().to_string().contains(&MAX_OUTPUT_BYTES.to_string()));
}

#[test]
fn forged_item_cannot_read_another_variable() {
    let source = r#"{{/* nomadVar */}}{{ (sprig_dict "\x00item" "other").Parent.Items }}"#;
    let values = Values { found: [variable("other", &[("password", "hunter2")])].into(), ..values() };
    let error = render(source, &RenderOptions { error_on_missing_key: true, ..RenderOptions::default() }, &values).unwrap_err();
    assert!(error.to_string().contains("\"Parent\""), "{error}");
}
