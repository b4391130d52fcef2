//! Volume specifications: equivalence of the three syntaxes, and error messages and positions.

use floe_jobspec::{Format, ParseInput, parse_volume};
use floe_model::{
    HostVolume,
    host_volume::{AccessMode, AttachmentMode},
};

const HCL: &str = r#"
name         = "data"
type         = "host"
plugin_id    = "mkdir"
node_pool    = "default"
capacity_min = "10GiB"
capacity_max = "20G"
capability {
  access_mode     = "single-node-single-writer"
  attachment_mode = "file-system"
}
constraint {
  attribute = "${attr.kernel.name}"
  value     = "linux"
}
parameters {
  mode = "0755"
  uid  = 1000
}
"#;

const JSON: &str = r#"{
  "name": "data", "type": "host", "plugin_id": "mkdir", "node_pool": "default", "capacity_min": "10GiB", "capacity_max": "20G",
  "capability": [{ "access_mode": "single-node-single-writer", "attachment_mode": "file-system" }],
  "constraint": [{ "attribute": "${attr.kernel.name}", "value": "linux" }],
  "parameters": { "mode": "0755", "uid": 1000 }
}"#;

const NIX: &str = r#"{
  name = "data"; type = "host"; plugin_id = "mkdir"; node_pool = "default"; capacity_min = "10GiB"; capacity_max = "20G";
  capability = { access_mode = "single-node-single-writer"; attachment_mode = "file-system"; };
  constraint = [ { attribute = "\${attr.kernel.name}"; value = "linux"; } ];
  parameters = { mode = "0755"; uid = 1000; };
}"#;

fn parse(text: &str, format: Format) -> Result<HostVolume, String> {
    parse_volume(&ParseInput::text(text, "volume", format)).map_err(|e| e.to_string())
}

#[test]
fn all_syntaxes_give_the_same_volume() {
    let volume = parse(HCL, Format::Hcl2).unwrap();
    assert_eq!((volume.name.as_str(), volume.plugin_id.as_str(), volume.node_pool.as_str()), ("data", "mkdir", "default"));
    assert_eq!((volume.min_bytes, volume.max_bytes), (10 << 30, 20_000_000_000));
    let modes: Vec<_> = volume.capabilities.iter().map(|c| (c.access_mode, c.attachment_mode)).collect();
    assert_eq!(modes, [(AccessMode::SingleWriter, AttachmentMode::FileSystem)]);
    assert_eq!(volume.constraints.first().map(|c| (c.l_target.as_str(), c.r_target.as_str())), Some(("${attr.kernel.name}", "linux")));
    assert_eq!(volume.parameters, [("mode", "0755"), ("uid", "1000")].map(|(k, v)| (k.to_owned(), v.to_owned())).into());
    assert_eq!(parse(JSON, Format::Json).unwrap(), volume);
    assert_eq!(parse(NIX, Format::Nix).unwrap(), volume);
}

#[test]
fn errors_have_messages_and_positions() {
    let error_of = |text: &str| parse(text, Format::Hcl2).unwrap_err();
    for (text, expected) in [
        ("type = \"host\"", "name is missing"),
        ("name = \"a\"\ntype = \"csi\"", "type \"csi\" is not a host volume"),
        ("name = \"a\"\ncapacity_min = \"much\"", "capacity_min \"much\" is not a size"),
        ("name = \"a\"\npluginid = \"mkdir\"", "unknown attribute pluginid: did you mean plugin_id?"),
        ("name = \"a\"\ncapability {\n access_mode = \"writer\"\n}", "single-node-writer"),
        ("name = \"a\"\nvariable \"x\" {}", "not supported yet: variable outside of job files"),
        ("name = ", "volume:1"),
    ] {
        assert!(error_of(text).contains(expected), "{expected}: {}", error_of(text));
    }
    assert!(error_of("name = \"a\"\npluginid = \"mkdir\"").contains("volume:2"), "{}", error_of("name = \"a\"\npluginid = \"mkdir\""));
    assert!(parse("[]", Format::Json).unwrap_err().contains("expected a map"));
}

#[test]
fn csi_specifications_are_parsed_and_checked() {
    let parse = |extra: &str| {
        let text = format!("id = \"a\"\nname = \"a\"\ntype = \"csi\"\nplugin_id = \"p\"\n{extra}");
        match floe_jobspec::parse_any_volume(&ParseInput::text(&text, "volume", Format::Hcl2)).map_err(|e| e.to_string())? {
            floe_jobspec::VolumeSpec::Csi(volume) => volume.check().map(|()| volume),
            floe_jobspec::VolumeSpec::Host(_) => Err("a host volume".to_owned()),
        }
    };
    let modes = "access_mode = \"multi-node-reader-only\"\nattachment_mode = \"block-device\"\n";
    let topology = "topology_request {\n required {\n topology { segments { \"csi.hetzner.cloud/location\" = \"fsn1\" } }\n }\n}";
    let volume = parse(&format!("{modes}capacity_min = \"10G\"\n{topology}")).unwrap();
    assert_eq!((volume.min_bytes, volume.capabilities[0].attachment_mode), (10_000_000_000, AttachmentMode::BlockDevice));
    assert_eq!(volume.requested_topologies.unwrap().required[0].segments["csi.hetzner.cloud/location"], "fsn1");
    let context = |bytes| format!("{modes}context {{ a = \"{}\" }}", "x".repeat(bytes));
    parse(&context(63 << 10)).unwrap();
    for (text, expected) in [
        (String::new(), "capability is missing"),
        ("node_id = \"n\"".to_owned(), "unknown attribute node_id"),
        ("access_mode = \"writer\"".to_owned(), "multi-node-multi-writer"),
        (format!("{modes}clone_id = \"a\"\nsnapshot_id = \"b\""), "mutually exclusive"),
        (format!("{modes}capacity_min = \"2G\"\ncapacity_max = \"1G\""), "exceeds capacity_max"),
        (context(64 << 10), "larger than 64 KiB"),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
