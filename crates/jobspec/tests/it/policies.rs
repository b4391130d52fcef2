//! ACL policies in all three syntaxes.

use floe_jobspec::{Format, ParseInput, parse_policy};
use floe_model::{
    acl::{Capability, Level, Rules, VariableCapability},
    wire,
};
use serde_json::json;

const HCL: &str = r#"
# Developers.
namespace "default" {
  policy       = "read"
  capabilities = ["submit-job", "read-logs"]
  variables {
    path "app/*" {
      capabilities = ["read", "list"]
    }
  }
}
namespace "prod-*" {
  policy = "deny"
}
host_volume "data" {
  policy = "write"
}
node {
  policy = "read"
}
"#;

fn parse(text: &str, format: Format) -> Result<Rules, String> {
    parse_policy(&ParseInput::text(text, "policy", format)).map_err(|e| e.to_string())
}

#[test]
fn all_syntaxes_give_the_same_policy() {
    let json = json!({
        "namespace": {
            "default": {
                "policy": "read",
                "capabilities": ["submit-job", "read-logs"],
                "variables": { "path": { "app/*": { "capabilities": ["read", "list"] } } },
            },
            "prod-*": { "policy": "deny" },
        },
        "host_volume": { "data": { "policy": "write" } },
        "node": { "policy": "read" },
    });
    let nix = r#"{
      namespace.default = {
        policy = "read";
        capabilities = [ "submit-job" "read-logs" ];
        variables.path."app/*".capabilities = [ "read" "list" ];
      };
      namespace."prod-*".policy = "deny";
      host_volume.data.policy = "write";
      node.policy = "read";
    }"#;
    let rules = parse(HCL, Format::Hcl2).unwrap();
    assert_eq!(parse(&json.to_string(), Format::Json), Ok(rules.clone()));
    assert_eq!(parse(nix, Format::Nix), Ok(rules.clone()));
    assert_eq!(rules.check(), Ok(()));
    let default = rules.namespaces.get("default").unwrap();
    assert_eq!(
        (default.policy, default.capabilities.as_slice()),
        (Some(Level::Read), [Capability::SubmitJob, Capability::ReadLogs].as_slice())
    );
    let path = default.variables.as_ref().unwrap().paths.get("app/*").unwrap();
    assert_eq!(path.capabilities, [VariableCapability::Read, VariableCapability::List]);
    let round_tripped = wire::from_value::<Rules>(serde_json::to_value(&rules).unwrap()).unwrap();
    assert_eq!(round_tripped.value, rules);
}

#[test]
fn invalid_policies_are_rejected() {
    for (text, expected) in [
        ("namespace \"a\" {\n policy = \"raed\"\n}", "unknown value \"raed\""),
        ("namespace \"a\" {\n capabilities = [\"submit-jobs\"]\n}", "submit-jobs"),
        ("namespaces \"a\" {}", "namespaces"),
        ("namespace {\n policy = \"read\"\n}", "label"),
        ("operator {\n capabilities = [\"snapshot-save\"]\n}", "not supported yet"),
        ("node \"a\" {}", "no label"),
        ("node {", ""),
    ] {
        let error = parse(text, Format::Hcl2).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn hcl1_allows_several_items_on_a_line() {
    let compact = r#"
namespace "default" { policy = "read" capabilities = ["submit-job", "read-logs"] variables { path "app/*" { capabilities = ["read", "list"] } } }
namespace "prod-*" { policy = "deny", } host_volume "data" { "policy" = "write" } node { policy = "read" }
"#;
    assert_eq!(parse(compact, Format::Hcl2).unwrap(), parse(HCL, Format::Hcl2).unwrap());
    assert!(parse(&compact.replace("\"deny\"", "\"dney\""), Format::Hcl2).unwrap_err().contains("dney"));
    assert!(parse("node {\n policy = \"deny\"\n policy = \"write\"\n}", Format::Hcl2).unwrap_err().contains("set twice"));
    assert!(parse("node { policy = \"deny\" policy = \"write\" }", Format::Hcl2).is_err());
}
