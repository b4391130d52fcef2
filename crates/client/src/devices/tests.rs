//! Device fingerprinting and assignment from a directory of CDI files.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
use super::*;
use floe_model::resources::AllocatedDeviceResource;
use floe_runtime::{Driver, LogSpec, TaskDirs, TaskSpec};
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

/// Creates a specification directory that only its owner can write.
fn spec_dir(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    for (name, text) in files {
        write(dir.path(), name, text);
    }
    dir
}

fn write(dir: &Path, name: &str, text: &str) {
    fs::write(dir.join(name), text).unwrap();
    fs::set_permissions(dir.join(name), PermissionsExt::from_mode(0o644)).unwrap();
}

const TWO_GPUS: &str = r#"{
  "cdiVersion": "0.6.0", "kind": "acme.com/gpu", "annotations": {"model": "A1", "memory": "80 GiB"},
  "devices": [
    {"name": "0", "annotations": {"slot": "1"}, "containerEdits": {"deviceNodes": [{"path": "/dev/acme0", "hostPath": "/dev/null"}]}},
    {"name": "1", "annotations": {"slot": "2"}, "containerEdits": {"deviceNodes": [{"path": "/dev/acme1", "hostPath": "/dev/acme-is-gone"}]}}
  ],
  "containerEdits": {"env": ["ACME=yes"]}
}"#;

fn spec() -> TaskSpec {
    let dirs = TaskDirs { alloc: "/a".into(), local: "/l".into(), secrets: "/s".into(), tmp: "/t".into() };
    TaskSpec::new("x", Driver::Exec, "/bin/true", dirs, LogSpec::new("/a/logs", "x"))
}

fn allocated(id: &str) -> AllocatedDeviceResource {
    let text = str::to_owned;
    AllocatedDeviceResource { vendor: text("acme"), device_type: text("gpu"), name: text("A1"), device_ids: vec![id.to_owned()] }
}

#[test]
fn groups_have_the_common_attributes_of_their_devices() {
    let dir = spec_dir(&[("acme.json", TWO_GPUS)]);
    let found = Fingerprint::read(&[dir.path().to_owned()], &Nvidia::default());
    let mut node = Node::default();
    found.apply_to(&mut node);
    let [group] = node.node_resources.devices.as_slice() else { panic!("{:?}", node.node_resources.devices) };
    assert_eq!((group.vendor.as_str(), group.device_type.as_str(), group.name.as_str()), ("acme", "gpu", "A1"));
    let keys: Vec<&str> = group.attributes.keys().map(String::as_str).collect();
    assert_eq!((keys, group.attributes["memory"].unit.as_str()), (vec!["cdi_kind", "memory"], "GiB"));
    let health: Vec<_> = group.instances.iter().map(|i| (i.id.as_str(), i.healthy, i.health_description.as_str())).collect();
    assert_eq!(health, [("0", true, ""), ("1", false, "/dev/acme-is-gone is not a device on this machine")]);
    assert!(!node.attributes.contains_key(PROBLEMS_ATTRIBUTE));
}

#[test]
fn invalid_files_are_reported_and_others_are_used() {
    let dir =
        spec_dir(&[("acme.json", TWO_GPUS), ("broken.json", "{"), ("other.yaml", "kind: x"), ("loose.json", TWO_GPUS), ("README.md", "")]);
    fs::set_permissions(dir.path().join("loose.json"), PermissionsExt::from_mode(0o664)).unwrap();
    let mut node = Node::default();
    let dirs = ["/floe-has-no-such-folder".into(), dir.path().to_owned()];
    Fingerprint::read(&dirs, &Nvidia::default()).apply_to(&mut node);
    assert_eq!(node.node_resources.devices.len(), 1);
    let problems: Vec<&str> = node.attributes[PROBLEMS_ATTRIBUTE].split("; ").collect();
    assert_eq!(problems.len(), 3, "{problems:?}");
    assert!(problems[0].contains("broken.json is not a CDI specification"), "{problems:?}");
    assert!(problems[1].ends_with("loose.json is writable by non-root users: chmod go-w"), "{problems:?}");
    assert!(problems[2].contains("other.yaml is not a CDI specification: "), "{problems:?}");
    // Once the problems are fixed, the attribute is removed.
    Fingerprint::default().apply_to(&mut node);
    assert!(node.attributes.is_empty() && node.node_resources.devices.is_empty());
}

#[test]
fn world_writable_dir_is_ignored() {
    let dir = spec_dir(&[("acme.json", TWO_GPUS)]);
    fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o777)).unwrap();
    let found = Fingerprint::read(&[dir.path().to_owned()], &Nvidia::default());
    assert!(found.groups.is_empty() && found.problems.contains("is writable by non-root"), "{found:?}");
}

#[test]
fn task_gets_the_edits_of_its_devices() {
    let dir = spec_dir(&[("acme.json", TWO_GPUS)]);
    let dirs = [dir.path().to_owned()];
    let mut assigned = spec();
    assigned.env.insert("ACME".to_owned(), "the job's".to_owned());
    assign(&[allocated("0")], &dirs, &mut assigned).unwrap();
    assert_eq!((assigned.env["ACME"].as_str(), assigned.devices.nodes.len()), ("yes", 1));
    assert_eq!(assigned.devices.nodes[0].path, Path::new("/dev/acme0"));
    let error = assign(&[allocated("7")], &dirs, &mut spec()).unwrap_err();
    assert_eq!(error, format!("device acme/gpu \"7\" no longer exists: no file in {} defines it", dir.path().display()));
    let mut unchanged = spec();
    assign(&[], &dirs, &mut unchanged).unwrap();
    assert_eq!(unchanged, spec());
}

#[tokio::test]
async fn monitor_publishes_only_changes() {
    let dir = spec_dir(&[]);
    let dirs = vec![dir.path().to_owned()];
    let mut node = Node::default();
    let known = initial_scan(&dirs, &Nvidia::default(), &mut node).await;
    let (sender, mut nodes) = watch::channel(Arc::new(node));
    let stop = CancellationToken::new();
    let monitor_task = tokio::spawn(monitor((dirs, Nvidia::default()), known, Duration::from_millis(1), sender, stop.clone()));
    write(dir.path(), "acme.json", TWO_GPUS);
    nodes.changed().await.unwrap();
    assert_eq!(nodes.borrow_and_update().node_resources.devices.len(), 1);
    fs::remove_file(dir.path().join("acme.json")).unwrap();
    nodes.changed().await.unwrap();
    assert!(nodes.borrow_and_update().node_resources.devices.is_empty());
    stop.cancel();
    monitor_task.await.unwrap();
    assert!(!nodes.has_changed().unwrap_or(false));
}

#[test]
fn files_per_dir_are_limited() {
    let dir = spec_dir(&[]);
    for i in 0..spec_dirs::MAX_FILES {
        write(dir.path(), &format!("{i:03}.json"), &TWO_GPUS.replace("acme.com", &format!("v{i}.com")));
    }
    let at_limit = Fingerprint::read(&[dir.path().to_owned()], &Nvidia::default());
    assert_eq!(at_limit.problems, "");
    write(dir.path(), "one-more.json", TWO_GPUS);
    let over_limit = Fingerprint::read(&[dir.path().to_owned()], &Nvidia::default());
    assert!(over_limit.problems.ends_with("has 129 files; only the first 128 are read"), "{}", over_limit.problems);
    assert_eq!(over_limit.groups, at_limit.groups);
}
