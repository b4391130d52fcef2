//! Strings: heredocs, templates, escapes and run-time references.

use super::parse_hcl;

fn eval_string(expression: &str) -> String {
    parse_hcl(&format!("job \"j\" {{\n  name = {expression}\n}}\n")).unwrap_or_else(|e| panic!("{e}")).job.name
}

#[test]
fn heredocs_keep_their_lines() {
    assert_eq!(eval_string("<<EOF\n  a\nb\nEOF"), "  a\nb\n");
    assert_eq!(eval_string("<<-EOF\n    a\n      b\n\n    c\n    EOF"), "a\n  b\n\nc\n");
    assert_eq!(eval_string("<<EOF\n$${x} %%{y} \\n \"q\"\nEOF"), "${x} %{y} \\n \"q\"\n");
    assert_eq!(eval_string("<<EOF\na EOF b\nEOF"), "a EOF b\n");
}

#[test]
fn directives_inside_heredocs() {
    assert_eq!(eval_string("<<-EOF\n  %{ if true ~}\n  yes\n  %{ else ~}\n  no\n  %{ endif ~}\n  end\n  EOF"), "  yes\n  end\n");
    assert_eq!(eval_string("<<-EOF\n  %{ for x in [1, 2] ~}\n    - ${x}\n  %{ endfor ~}\n  EOF"), "    - 1\n    - 2\n");
    assert_eq!(eval_string("\"%{ for x in [\"a\", \"b\"] }<${x}>%{ endfor }\""), "<a><b>");
    assert_eq!(eval_string("\"%{ if false }x%{ endif }y\""), "y");
}

#[test]
fn runtime_references_are_kept_verbatim() {
    for text in [
        "${attr.kernel.name}",
        "${attr.driver.docker.version} and ${node.unique.name}",
        "${NOMAD_PORT_http}",
        "${NOMAD_META_some-key}",
        "${env[\"HOME\"]}",
        "${meta.rack}",
        "${ device.attr.memory }",
        "${secret.db.password}",
        "${BASE}-${JOB}",
        "${attr.unique.network.ip-address}:${NOMAD_ADDR_my_port}",
    ] {
        assert_eq!(eval_string(&format!("\"{text}\"")), text);
        assert_eq!(eval_string(&format!("<<E\n{text}\nE")), format!("{text}\n"));
    }
    assert_eq!(eval_string("node.unique.name"), "${node.unique.name}");
    assert_eq!(eval_string("upper(meta.rack)"), "${META.RACK}");
}

#[test]
fn escapes() {
    assert_eq!(eval_string(r#""a\tb\\c\u00e9\U0001F600\"""#), "a\tb\\cé😀\"");
    assert_eq!(eval_string(r#""$${attr.x} $$ % %% $5""#), "${attr.x} $$ % %% $5");
}

#[test]
fn a_lone_interpolation_keeps_its_type() {
    let job = parse_hcl("locals {\n  n = [1]\n}\njob \"j\" {\n  priority = \"${length(local.n)}\"\n  datacenters = \"${[\"a\"]}\"\n}\n")
        .unwrap()
        .job;
    assert_eq!((job.priority, job.datacenters), (Some(1), vec!["a".to_owned()]));
}

#[test]
fn byte_order_mark_is_ignored() {
    assert!(parse_hcl("\u{feff}job \"j\" {}\n").is_ok());
}
