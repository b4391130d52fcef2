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
fn a_policy_says_the_same_in_every_syntax() {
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
    let found = parse(HCL, Format::Hcl2).unwrap();
    assert_eq!(parse(&json.to_string(), Format::Json), Ok(found.clone()));
    assert_eq!(parse(nix, Format::Nix), Ok(found.clone()));
    assert_eq!(found.check(), Ok(()));
    let default = found.namespaces.get("default").unwrap();
    assert_eq!(
        (default.policy, default.capabilities.as_slice()),
        (Some(Level::Read), [Capability::SubmitJob, Capability::ReadLogs].as_slice())
    );
    let path = default.variables.as_ref().unwrap().paths.get("app/*").unwrap();
    assert_eq!(path.capabilities, [VariableCapability::Read, VariableCapability::List]);
    let again = wire::from_value::<Rules>(serde_json::to_value(&found).unwrap()).unwrap();
    assert_eq!(again.value, found);
}

#[test]
fn what_is_wrong_is_said_with_its_place() {
    for (text, why) in [
        ("namespace \"a\" {\n policy = \"raed\"\n}", "unknown value \"raed\""),
        ("namespace \"a\" {\n capabilities = [\"submit-jobs\"]\n}", "submit-jobs"),
        ("namespaces \"a\" {}", "namespaces"),
        ("namespace {\n policy = \"read\"\n}", "label"),
        ("operator {\n capabilities = [\"snapshot-save\"]\n}", "not supported yet"),
        ("node \"a\" {}", "no label"),
        ("node {", ""),
    ] {
        let error = parse(text, Format::Hcl2).unwrap_err();
        assert!(error.contains(why), "{text}: {error}");
    }
}
