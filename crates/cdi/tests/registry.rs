//! CDI specifications: parsing, error messages, and precedence between files.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use floe_cdi::{Format, MAX_DEVICES, MAX_FILE_BYTES, MAX_LIST_LEN, MAX_TEXT_BYTES, NodeType, Registry, SpecDir, Specification};
use proptest::prelude::*;
use serde_json::{Value, json};

fn parse(text: &str) -> Result<Specification, String> {
    floe_cdi::parse(text, Format::Json)
}

fn device(name: &str, node: &str) -> Value {
    json!({"name": name, "containerEdits": {"deviceNodes": [{"path": node}]}})
}

fn file(kind: &str, devices: &[Value]) -> Value {
    json!({"cdiVersion": "0.6.0", "kind": kind, "devices": devices})
}

fn spec_dir(files: &[Value]) -> SpecDir {
    files.iter().enumerate().map(|(i, f)| (format!("f{i}.json"), parse(&f.to_string()))).collect()
}

fn names(registry: &Registry) -> Vec<String> {
    registry.devices().map(|d| format!("{}={}", d.kind, d.name)).collect()
}

/// Parses a minimal file with `key` set to `value` in the object at `pointer`.
fn parse_with(pointer: &str, key: &str, value: Value) -> Result<(), String> {
    let mut file = file("vendor.com/class", &[device("0", "/dev/d0")]);
    file.pointer_mut(pointer).unwrap().as_object_mut().unwrap().insert(key.to_owned(), value);
    parse(&file.to_string()).map(drop)
}

/// Abridged output of NVIDIA's generator for a machine with two GPUs.
fn nvidia() -> Value {
    let gpu = |names: &[&str]| json!({"deviceNodes": names.iter().map(|n| json!({"path": n, "hostPath": n})).collect::<Vec<_>>()});
    json!({
        "cdiVersion": "0.5.0",
        "kind": "nvidia.com/gpu",
        "devices": [
            {"name": "all", "containerEdits": gpu(&["/dev/nvidia0", "/dev/nvidia1"])},
            {"name": "0", "containerEdits": gpu(&["/dev/nvidia0"])},
            {"name": "GPU-11", "containerEdits": gpu(&["/dev/nvidia0"])},
            {"name": "1", "containerEdits": gpu(&["/dev/nvidia1"])},
        ],
        "containerEdits": {
            "env": ["NVIDIA_VISIBLE_DEVICES=void"],
            "deviceNodes": [{"path": "/dev/nvidiactl"}],
            "hooks": [{"hookName": "createContainer", "path": "/nix/store/x/bin/nvidia-cdi-hook", "args": ["nvidia-cdi-hook", "update-ldcache"]}],
            "mounts": [{"hostPath": "/run/opengl-driver", "containerPath": "/run/opengl-driver", "options": ["ro", "nosuid", "nodev", "bind"]}],
        },
    })
}

#[test]
fn device_with_several_names_is_listed_once() {
    let registry = Registry::new(&[spec_dir(&[nvidia()])]);
    assert_eq!(names(&registry), ["nvidia.com/gpu=0", "nvidia.com/gpu=1"]);
    assert_eq!(registry.problems, Vec::<String>::new());
    // Partitions of one device share a node but are separate devices.
    let part = |name: &str, n: u8| {
        let nodes = json!([{"path": "/dev/nvidia0"}, {"path": format!("/dev/nvidia-caps/nvidia-cap{n}")}]);
        json!({"name": name, "containerEdits": {"deviceNodes": nodes}})
    };
    let registry = Registry::new(&[spec_dir(&[file("nvidia.com/gpu", &[part("0:0", 1), part("0:1", 2)])])]);
    assert_eq!(names(&registry).len(), 2);
}

#[test]
fn edits_of_several_devices_are_combined() {
    let registry = Registry::new(&[spec_dir(&[nvidia()])]);
    let devices: Vec<_> = registry.devices().collect();
    let edits = registry.edits(devices.iter().map(|d| (&d.kind, d.name.as_str()))).unwrap();
    let nodes: Vec<&str> = edits.nodes.iter().map(|n| n.host_path.as_str()).collect();
    assert_eq!(nodes, ["/dev/nvidiactl", "/dev/nvidia0", "/dev/nvidia1"]);
    assert_eq!((edits.hooks.len(), edits.mounts.len(), edits.env["NVIDIA_VISIBLE_DEVICES"].as_str()), (1, 1, "void"));
    assert!(edits.mounts[0].read_only && edits.nodes[0].read && edits.nodes[0].write);
    let one = registry.edits([(&devices[1].kind, "1")]).unwrap();
    assert_eq!(one.nodes.iter().map(|n| n.path.as_str()).collect::<Vec<_>>(), ["/dev/nvidiactl", "/dev/nvidia1"]);
    assert_eq!(registry.edits([(&devices[0].kind, "7")]).unwrap_err(), "device nvidia.com/gpu=7: no CDI file defines it any more");
}

#[test]
fn the_last_edit_wins_and_outer_mounts_come_first() {
    let mut file = file("v.com/c", &[device("0", "/dev/d0"), device("1", "/dev/d1")]);
    let mounts = [("/1", "/a/b/c"), ("/2", "/a"), ("/3", "/a/b/c")].map(|(from, to)| json!({"hostPath": from, "containerPath": to}));
    file["containerEdits"] = json!({ "mounts": mounts });
    for i in 0..2 {
        file["devices"][i]["containerEdits"]["env"] = json!([format!("DEVICE={i}")]);
    }
    file["devices"][1]["containerEdits"]["deviceNodes"][0]["permissions"] = json!("none");
    let registry = Registry::new(&[spec_dir(&[file])]);
    let edits = registry.edits(registry.devices().map(|d| (&d.kind, d.name.as_str()))).unwrap();
    assert_eq!(edits.mounts.iter().map(|m| m.host_path.as_str()).collect::<Vec<_>>(), ["/2", "/3"]);
    assert_eq!((edits.env["DEVICE"].as_str(), edits.nodes[1].read, edits.nodes[1].write), ("1", false, false));
}

#[test]
fn later_dir_wins_and_conflicts_within_a_dir_are_dropped() {
    let (old, new) = (file("v.com/c", &[device("0", "/dev/old"), device("1", "/dev/one")]), file("v.com/c", &[device("0", "/dev/new")]));
    let registry = Registry::new(&[spec_dir(std::slice::from_ref(&old)), spec_dir(std::slice::from_ref(&new))]);
    assert_eq!(names(&registry), ["v.com/c=0", "v.com/c=1"]);
    let zero = registry.devices().next().unwrap();
    assert_eq!(registry.host_paths(zero).collect::<Vec<_>>(), ["/dev/new"]);
    // Within one directory, a device that both files define is dropped.
    let registry = Registry::new(&[spec_dir(&[old, new])]);
    assert_eq!(names(&registry), ["v.com/c=1"]);
    assert_eq!(registry.problems, ["f1.json and f0.json both have device v.com/c=0: neither is used"]);
}

#[test]
fn invalid_file_is_reported_and_others_are_used() {
    let mut files = spec_dir(&[file("v.com/c", &[device("0", "/dev/d0")])]);
    files.push(("broken.json".to_owned(), parse("{\"cdiVersion\": \"1.0.0\"")));
    let registry = Registry::new(&[files]);
    assert_eq!(names(&registry), ["v.com/c=0"]);
    let [problem] = registry.problems.as_slice() else { panic!("{:?}", registry.problems) };
    assert!(problem.starts_with("broken.json is not a CDI specification: EOF while parsing"), "{problem}");
}

#[test]
fn yaml_and_json_parse_identically() {
    // In the format that nvidia-ctk writes.
    let yaml = r#"---
cdiVersion: 0.5.0
containerEdits:
  env:
  - NVIDIA_VISIBLE_DEVICES=void
  mounts:
  - containerPath: /usr/bin/nvidia-smi
    hostPath: /usr/bin/nvidia-smi
    options:
    - ro
    - nosuid
devices:
- containerEdits:
    deviceNodes:
    - path: /dev/nvidia0
      major: 195
      fileMode: 438
  name: "0"
kind: nvidia.com/gpu
"#;
    let json = json!({
        "cdiVersion": "0.5.0",
        "kind": "nvidia.com/gpu",
        "containerEdits": {
            "env": ["NVIDIA_VISIBLE_DEVICES=void"],
            "mounts": [{"containerPath": "/usr/bin/nvidia-smi", "hostPath": "/usr/bin/nvidia-smi", "options": ["ro", "nosuid"]}],
        },
        "devices": [{"name": "0", "containerEdits": {"deviceNodes": [{"path": "/dev/nvidia0", "major": 195, "fileMode": 438}]}}],
    });
    assert_eq!(floe_cdi::parse(yaml, Format::Yaml), parse(&json.to_string()));
    assert_eq!(floe_cdi::parse(&yaml.replace("195", "\"195\""), Format::Yaml), parse(&json.to_string()));
    let parse_error = |text: &str| floe_cdi::parse(text, Format::Yaml).unwrap_err();
    for text in ["", "kind: x", "kind: [", "cdiVersion: 0.5.0\nkind: v.com/c\ndevices: []\nbelongsTo: me\n"] {
        let error = parse_error(text);
        assert!(error.starts_with("is not a CDI specification: ") && !error.contains('\n'), "{error}");
    }
    // Aliases that would expand exponentially ("billion laughs") must be rejected.
    let lists =
        (1..30).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}, *a{0}, *a{0}, *a{0}, *a{0}, *a{0}, *a{0}]\n", n - 1)).collect::<String>();
    parse_error(&format!("a0: &a0 [x]\n{lists}"));
}

#[test]
fn unsupported_edits_are_reported_per_device() {
    let unsupported_reason = |pointer: &str, key: &str, value: Value| {
        let mut file = file("v.com/c", &[device("0", "/dev/d0"), device("1", "/dev/d1")]);
        let shared = pointer == "/containerEdits";
        if shared {
            file["containerEdits"] = json!({});
        }
        file.pointer_mut(pointer).unwrap().as_object_mut().unwrap().insert(key.to_owned(), value);
        let registry = Registry::new(&[spec_dir(&[file])]);
        let found: Vec<_> = registry.devices().map(|d| d.unsupported_reason.clone()).collect();
        assert_eq!((found[1].is_some(), found.len()), (shared, 2), "{found:?}");
        let reason = found[0].clone().unwrap();
        let kind = registry.devices().next().unwrap().kind.clone();
        assert_eq!(registry.edits([(&kind, "0")]).unwrap_err(), format!("device v.com/c=0: {reason}"));
        reason
    };
    let own = "/devices/0/containerEdits";
    assert_eq!(unsupported_reason("/containerEdits", "intelRdt", json!({"closID": "x"})), "not supported yet: intelRdt");
    assert_eq!(
        unsupported_reason(own, "netDevices", json!([{"hostInterfaceName": "eth0", "name": "eth1"}])),
        "not supported yet: netDevices"
    );
    for name in ["prestart", "createRuntime", "startContainer", "poststart", "poststop"] {
        let want = format!("not supported yet: hook {name} (\"/bin/h\"); floe only runs createContainer");
        assert_eq!(unsupported_reason(own, "hooks", json!([{"hookName": name, "path": "/bin/h"}])), want);
    }
    let mount = |extra: Value| {
        let mut mount = json!({"hostPath": "/a", "containerPath": "/b"});
        mount.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        json!([mount])
    };
    assert_eq!(unsupported_reason(own, "mounts", mount(json!({"type": "tmpfs"}))), "mount \"/b\": not supported yet: type \"tmpfs\"");
    assert_eq!(unsupported_reason(own, "mounts", mount(json!({"options": ["sync"]}))), "mount \"/b\": not supported yet: option \"sync\"");
    let node = |node: Value| json!([node, {"path": "/dev/d0"}]);
    assert_eq!(
        unsupported_reason(own, "deviceNodes", node(json!({"path": "/dev/p", "type": "p"}))),
        "device node \"/dev/p\": not supported yet: pipes"
    );
    assert_eq!(
        unsupported_reason(own, "deviceNodes", node(json!({"path": "/x"}))),
        "device node \"/x\": not supported yet: device nodes outside of /dev"
    );
    assert_eq!(
        unsupported_reason(own, "deviceNodes", node(json!({"path": "/dev/p", "major": -1}))),
        "device node \"/dev/p\": its numbers must not be negative"
    );
}

#[test]
fn every_field_is_parsed() {
    let full = json!({
        "cdiVersion": "1.1.0", "kind": "vendor.com/net-class_1", "annotations": {"model": "X", "a": "1"},
        "devices": [{"name": "0.1:b-c_d", "annotations": {"a": "2"}, "containerEdits": {
            "env": ["A=b=c"],
            "deviceNodes": [{"path": "/dev/x", "hostPath": "/dev/y", "type": "b", "major": 7, "fileMode": 432, "permissions": "r", "uid": 1, "gid": 2}],
            "mounts": [{"hostPath": "/a", "containerPath": "/b", "options": ["rbind", "rprivate", "noexec"], "type": "bind"}],
            "hooks": [{"hookName": "createContainer", "path": "/h", "args": ["h", "x"], "env": ["C=d"], "timeout": 3}],
            "additionalGids": [0, 44],
        }}],
    });
    let registry = Registry::new(&[spec_dir(&[full])]);
    let device = registry.devices().next().unwrap();
    assert_eq!((device.annotations["a"].as_str(), device.annotations["model"].as_str()), ("2", "X"));
    let edits = registry.edits([(&device.kind, device.name.as_str())]).unwrap();
    let node = &edits.nodes[0];
    assert_eq!(
        (node.node_type, node.numbers, node.mode, node.owner),
        (Some(NodeType::Block), Some((7, 0)), Some(0o660), (Some(1), Some(2)))
    );
    assert!(node.read && !node.write);
    let mount = &edits.mounts[0];
    assert!(mount.no_exec && !mount.read_only);
    let hook = &edits.hooks[0];
    assert_eq!((hook.args.len(), hook.env.len(), hook.timeout_s), (2, 1, Some(3)));
    assert_eq!((edits.groups, edits.env["A"].as_str()), (vec![44], "b=c"));
}

#[test]
fn malformed_files_are_rejected_with_a_reason() {
    let edits = "/devices/0/containerEdits";
    for (pointer, key, value, want) in [
        ("", "cdiVersion", json!("0.2.0"), "cdiVersion \"0.2.0\" is not supported: use 0.3.0 to 1.1.0"),
        ("", "cdiVersion", json!("1.2.0"), "cdiVersion \"1.2.0\" is not supported: use 0.3.0 to 1.1.0"),
        ("", "cdiVersion", json!("1.0"), "cdiVersion \"1.0\" is not supported: use 0.3.0 to 1.1.0"),
        ("", "kind", json!("gpu"), "kind \"gpu\" must be vendor/class, for example \"nvidia.com/gpu\""),
        ("", "kind", json!("1v/c"), "kind \"1v/c\" must be vendor/class, for example \"nvidia.com/gpu\""),
        ("", "devices", json!([]), "has no devices"),
        ("", "devices", json!([{"name": "a"}, {"name": "a"}]), "device \"a\": is defined more than once"),
        ("/devices/0", "name", json!("a/b"), "device \"a/b\": its name must be letters, digits, and _ - . : between them"),
        (edits, "env", json!(["A"]), "device \"0\": env \"A\" must be NAME=value"),
        (edits, "deviceNodes", json!([{"path": "dev"}]), "device \"0\": path of a device node \"dev\" must be absolute, without '..'"),
        (
            edits,
            "deviceNodes",
            json!([{"path": "/dev/../x"}]),
            "device \"0\": path of a device node \"/dev/../x\" must be absolute, without '..'",
        ),
        (
            edits,
            "deviceNodes",
            json!([{"path": "/dev/x", "type": "z"}]),
            "device \"0\": device node \"/dev/x\": type \"z\" must be b, c, u or p",
        ),
        (
            edits,
            "deviceNodes",
            json!([{"path": "/dev/x", "permissions": "rx"}]),
            "device \"0\": device node \"/dev/x\": permissions \"rx\" must be of r, w and m",
        ),
        (edits, "hooks", json!([{"hookName": "later", "path": "/h"}]), "device \"0\": hook \"later\" is unknown"),
        (
            edits,
            "hooks",
            json!([{"hookName": "createContainer", "path": "/h", "timeout": 0}]),
            "device \"0\": hook \"/h\": timeout must be more than 0 seconds",
        ),
    ] {
        assert_eq!(parse_with(pointer, key, value).unwrap_err(), want);
    }
    let unknown = parse_with(edits, "deviceNode", json!([])).unwrap_err();
    assert!(unknown.starts_with("is not a CDI specification: unknown field `deviceNode`"), "{unknown}");
}

#[test]
fn limits_are_enforced_exactly() {
    let edits = "/devices/0/containerEdits";
    parse_with(edits, "env", json!(vec!["A=b"; MAX_LIST_LEN])).unwrap();
    assert!(parse_with(edits, "env", json!(vec!["A=b"; MAX_LIST_LEN + 1])).unwrap_err().contains("env must be at most"));
    parse_with(edits, "env", json!([format!("A={}", "x".repeat(MAX_TEXT_BYTES - 2))])).unwrap();
    assert!(
        parse_with(edits, "env", json!([format!("A={}", "x".repeat(MAX_TEXT_BYTES - 1))]))
            .unwrap_err()
            .contains("must be at most 4096 bytes")
    );
    let text = file("v.com/c", &[device("0", "/dev/d0")]).to_string();
    let padded = |n: usize| format!("{text}{}", " ".repeat(n - text.len()));
    parse(&padded(MAX_FILE_BYTES)).unwrap();
    assert!(parse(&padded(MAX_FILE_BYTES + 1)).unwrap_err().contains("is larger than"));
    let devices =
        |n: usize, kind: &str| file(kind, &(0..n).map(|i| device(&format!("{i:04}"), &format!("/dev/{kind}{i}"))).collect::<Vec<_>>());
    let at_limit = Registry::new(&[spec_dir(&[devices(MAX_DEVICES, "a.com/c")])]);
    assert_eq!((at_limit.devices().count(), at_limit.problems.len()), (MAX_DEVICES, 0));
    let over_limit = Registry::new(&[spec_dir(&[devices(MAX_DEVICES, "a.com/c"), devices(1, "b.com/c")])]);
    assert_eq!(over_limit.problems, ["1 devices are skipped: a node has at most 1024"]);
    assert_eq!(over_limit.devices().count(), MAX_DEVICES);
}

proptest! {
    /// No input causes a panic or an empty error message.
    #[test]
    fn arbitrary_text_is_parsed_or_rejected(text in "\\PC{0,200}") {
        if let Err(error) = parse(&text) {
            prop_assert!(!error.is_empty());
        }
    }

    /// No assignable device's nodes are a subset of another's.
    #[test]
    fn no_device_is_listed_under_two_names(sets in prop::collection::vec(prop::collection::btree_set(0..4u8, 0..4), 1..8)) {
        let devices: Vec<Value> = sets.iter().enumerate().map(|(i, nodes)| {
            let nodes: Vec<Value> = nodes.iter().map(|n| json!({"path": format!("/dev/d{n}")})).collect();
            json!({"name": format!("n{i}"), "containerEdits": {"deviceNodes": nodes}})
        }).collect();
        let registry = Registry::new(&[spec_dir(&[file("v.com/c", &devices)])]);
        let kept: Vec<std::collections::BTreeSet<&str>> = registry.devices().map(|d| registry.host_paths(d).collect()).collect();
        for (i, a) in kept.iter().enumerate() {
            for b in kept.iter().skip(i + 1).filter(|b| !b.is_empty() && !a.is_empty()) {
                prop_assert!(!a.is_subset(b) && !b.is_subset(a), "{a:?} {b:?}");
            }
        }
    }
}
