//! Results compared with Nomad 2.0, OpenSSL and libxcrypt.

use super::{eval_to_json, parse_hcl};
use floe_jobspec::{Format, ParseInput, RandomOnly, format_hcl, parse, parse_hcl_text_with};

fn eval_string(expression: &str) -> Result<String, String> {
    let source = format!("job \"j\" {{\n name = {expression}\n}}\n");
    parse_hcl_text_with(&source, "", &RandomOnly(|| [0; 16])).map(|parsed| parsed.job.name).map_err(|error| error.to_string())
}

#[test]
fn functions_and_heredocs_give_nomads_results() {
    for (expression, expected) in [
        (r#"md5("a")"#, "0cc175b9c0f1b6a831c399e269772661"),
        (r#"sha1("a")"#, "86f7e437faa5a7fce15d1ddcb9eaeaea377667b8"),
        ("uuidv4()", "00000000-0000-4000-8000-000000000000"),
        (r#"bcrypt("secret", 4)"#, "$2a$04$....................../dCAsp4PpJoDgv6BeaLP6BKrXlBV1oi"),
        (r#"index(["a", "b"], 1)"#, "b"),
        (r#"reverse("abc")"#, "cba"),
        (r#"join("", [for k, v in setunion(["b"], ["a"]) : k])"#, "ab"),
        (
            r#"yamlencode({ a = [1, { b = null, c = [] }], d = { e = "x\ny" } })"#,
            "\"a\":\n- 1\n- \"b\": null\n  \"c\": []\n\"d\":\n  \"e\": |-\n    x\n    y\n",
        ),
        (r#"yamldecode("a: &x {b: yes}\nc:\n  <<: *x").c.b"#, "true"),
        ("<<-E\n#!/bin/sh\ncurl ${A} \\\n  ${B}\n  E", "#!/bin/sh\ncurl ${A} \\\n  ${B}\n"),
        ("<<-E\n    a\n \n    b\n  E", "a\n \nb\n"),
        ("<<E\na:\n%{ for x in [1, 2] ~}\n  - ${x}\n%{ endfor ~}\nE", "a:\n  - 1\n  - 2\n"),
    ] {
        assert_eq!(eval_string(expression).unwrap(), expected, "{expression}");
    }
    assert!(eval_string(r#"bcrypt("a", 15)"#).unwrap_err().contains("at most 14"));
    assert_eq!(eval_to_json(r#"fileset(".", "**/[ax].{txt,conf}")"#).unwrap(), r#"["a.txt","conf/x.conf"]"#);
}

#[test]
fn yaml_round_trips_awkward_strings() {
    let strings = r#"{ "a: b" = ["", "no", " x\ny", "a \nb", "x\n\n", "é\t\"\\😀\u0001", "- a\n# b\n---\n"] }"#;
    assert_eq!(eval_to_json(&format!("yamldecode(yamlencode({strings}))")).unwrap(), eval_to_json(strings).unwrap());
}

#[test]
fn rsadecrypt_reverses_openssl() {
    // A throwaway key, generated for this test.
    let key = "-----BEGIN RSA PRIVATE KEY-----
MIIBOwIBAAJBAMWKXn18TpsZoZoDqyNPhfbkcqOD5jo0kzXQR40MRjocr1sOImPP
vVDG5h3G24YNhCJYa60cs4gTDLyfPkPZEWECAwEAAQJAUvcjama8CO5B7hKeXQ04
QZJ/B2gNWOLd9RsOAhJmqF7HjVhLtZ/rI2MmTX+mEbX36zi3F/6lpjizEoj/IET1
wQIhAP22tUYg57rI/oL0WnVoYi1OkyWH3iWK5oQV1YiBtwn5AiEAx1ITOd0a4JSK
YgVnC7Xa8Xn3kaQ1scdugB7i6vleXKkCIQDurXRJHemCAVXVMjTrIKDDiJjLBM9K
OCp1dejku0rLWQIgYkvXr3GbD6YxmKWRa/UDRJMhxHF3CXWQyR5ySe8w2gECIQC9
JmkvD5WPecjJlf/0TYumIAN9vQI8QTUOlzxaRHtaJw==
-----END RSA PRIVATE KEY-----";
    let decrypt = |ciphertext: &str, key: &str| eval_string(&format!("rsadecrypt({ciphertext:?}, {key:?})"));
    assert_eq!(decrypt("nCcnyn+gZJqv1VaGs3vk3THogS6v7NGO1Bw905wmHwMh6W2op00OTqE/eiKpmlflCVUYCFxJDsRX9+ANYdlR4Q==", key).unwrap(), "hello");
    assert!(decrypt("AAAB", key).unwrap_err().contains("not encrypted for this key"));
    assert!(decrypt("AAAB", &key[..100]).unwrap_err().contains("PEM"));
}

#[test]
fn bare_name_is_deferred_to_runtime_with_a_warning() {
    let parsed = parse_hcl("job \"j\" {\n datacenters = [PEER, a.b[0], NOMAD_DC]\n}").unwrap();
    assert_eq!(parsed.job.datacenters, ["${PEER}", "${a.b[0]}", "${NOMAD_DC}"]);
    assert_eq!(parsed.warnings.len(), 2);
}

#[test]
fn lowercase_api_json_is_distinguished_from_the_job_language() {
    for source in [r#"{"job": {"id": "id", "taskGroups": []}}"#, r#"{"job": {"id": {"type": "batch"}}}"#] {
        assert_eq!(parse(&ParseInput::text(source, "j.json", Format::Json)).unwrap().job.id, "id");
    }
}

#[test]
fn a_nix_job_and_its_json_rendering_are_the_same_job() {
    let job = |source: &str, format| parse(&ParseInput::text(source, "j", format)).map(|parsed| parsed.job);
    for literal in ["echo ${PORT:-80} ${HOME}", "${#list[@]}", "curl -w %{http_code}", "${NOMAD_PORT_http}", "${"] {
        let nix = format!("{{ job.a.meta.m = \"{}\"; }}", literal.replace("${", "\\${"));
        let mut json = serde_json::json!({ "job": { "a": { "meta": { "m": literal } } } });
        assert_eq!(job(&json.to_string(), Format::Json).unwrap(), job(&nix, Format::Nix).unwrap(), "{literal}");
        json["locals"] = serde_json::json!({ "l": 1 });
        assert_eq!(job(&json.to_string(), Format::Json).is_ok(), literal == "${NOMAD_PORT_http}", "{literal}");
    }
}

#[test]
fn formatting_changes_only_the_space_between_tokens() {
    let messy = "job \"j\"{\n\ta=[ 1,-2 ]# one\nlong=f( \"${ \"}\" }  \" ,3-1) // two\n  \nm=[{\nd=<<-E\n   x  =  {\n E\n}]\n    }\n";
    let formatted = "job \"j\" {\n  a    = [1, -2]                # one\n  long = f(\"${ \"}\" }  \", 3 - 1) // two\n\n  m = [{\n    d = <<-E\n   x  =  {\n E\n  }]\n}\n";
    assert_eq!(format_hcl(messy, "f").unwrap(), formatted);
    assert_eq!(format_hcl(formatted, "f").unwrap(), formatted);
    assert_eq!(format_hcl(&messy.replace('\n', "\r\n"), "f").unwrap(), formatted.replace('\n', "\r\n"));
    assert!(format_hcl("a = {", "f").is_err());
}
