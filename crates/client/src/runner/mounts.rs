//! Parses the mount and device blocks of an image task's `config`.

use super::image::{MOST_MODE, block, size};
use crate::paths::AllocPaths;
use floe_model::{Value, bind_mount::BindMount};
use floe_runtime::{Bind, DeviceNode, Tmpfs};
use floe_tasks::env::TaskEnv;
use std::path::{Component, Path, PathBuf};

/// A `mount` block: a bind mount, a tmpfs or a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mounted {
    Bind(BindMount),
    Memory(Tmpfs),
    /// A named or anonymous volume, which `engine_mounts` adds.
    Volume,
}

pub(super) fn mount(fields: &Value, env: &TaskEnv) -> Result<Mounted, String> {
    let text = |key: &str| fields.get(key).and_then(Value::as_str).map(|s| env.interpolate(s)).unwrap_or_default();
    let destination = text("target");
    if !destination.starts_with('/') {
        return Err(format!("target {destination:?} must be an absolute path"));
    }
    if floe_model::container::needs::is_volume(fields) {
        return Ok(Mounted::Volume);
    }
    if text("type") == "tmpfs" {
        let options = fields.get("tmpfs_options").map(block).transpose()?.flatten();
        let number = |key: &str| options.and_then(|options| options.get(key)).filter(|value| !value.is_null());
        let bytes = number("size").map(|value| size(value).filter(|n| *n > 0).ok_or("size must be a number of bytes")).transpose()?;
        let mode =
            number("mode").map(|value| value.as_u64().filter(|m| *m <= u64::from(MOST_MODE)).ok_or("mode must be a number up to 1023"));
        let mode = mode.transpose()?.and_then(|mode| u32::try_from(mode).ok()).unwrap_or(MOST_MODE);
        return Ok(Mounted::Memory(Tmpfs { destination: PathBuf::from(destination), bytes, mode }));
    }
    let read_only = fields.get("readonly") == Some(&Value::Bool(true));
    let options = fields.get("bind_options").map(block).transpose()?.flatten();
    let follows_node = options
        .and_then(|options| options.get("propagation"))
        .is_some_and(|mode| ["slave", "rslave", "shared", "rshared"].iter().any(|name| mode == name));
    Ok(Mounted::Bind(BindMount { source: text("source"), destination, read_only, no_exec: false, follows_node }))
}

/// Locates the source of a bind mount: in the task directory, in the allocation's shared one, or on the host if `host_paths` allows that.
pub(super) fn bind(mount: &BindMount, paths: &AllocPaths, task: &str, host_paths: bool) -> Result<Bind, String> {
    let BindMount { source, destination, read_only, no_exec, follows_node } = mount.clone();
    if !destination.starts_with('/') {
        return Err(format!("{destination:?} must be an absolute path"));
    }
    let bind = Bind { destination: destination.into(), read_only, no_exec, follows_node, ..Bind::default() };
    if source.starts_with('/') {
        if !host_paths {
            return Err(format!("{source} is a path of the host, which client.images.host_paths does not allow on this node"));
        }
        return Ok(Bind { source: source.into(), ..bind });
    }
    let path: PathBuf = Path::new(&source).components().filter(|part| *part != Component::CurDir).collect();
    let of_task = ["local", "secrets", "tmp"].map(|name| (name, paths.task(task).join(name)));
    for (name, dir) in of_task.into_iter().chain([("alloc", paths.shared()), ("../alloc", paths.shared())]) {
        if let Ok(rest) = path.strip_prefix(name) {
            return Ok(Bind { source: rest.to_owned(), below: Some(dir), ..bind });
        }
    }
    if source.is_empty() || path.components().any(|part| part == Component::ParentDir) {
        return Err(format!("{source:?} must be in the task directory or below ../alloc/"));
    }
    if path.starts_with("private") || path.starts_with("image") {
        return Err(format!("{source:?} is in a directory that the agent reserves (private/, image/): use another name"));
    }
    Ok(Bind { source: path, below: Some(paths.task(task)), ..bind })
}

/// Parses a `devices` block, or its string form `host_path[:container_path[:permissions]]`.
pub(super) fn device(fields: &Value, env: &TaskEnv) -> Result<DeviceNode, String> {
    let short: Vec<&str> = fields.as_str().map(|text| text.splitn(3, ':').collect()).unwrap_or_default();
    let place = |key: &str| ["host_path", "container_path", "cgroup_permissions"].iter().position(|name| *name == key);
    let said = |key: &str| fields.get(key).and_then(Value::as_str).or_else(|| short.get(place(key)?).copied());
    let text = |key: &str| said(key).map(|s| env.interpolate(s)).filter(|s| !s.is_empty());
    let host_path = text("host_path").ok_or("host_path is missing")?;
    let may = text("cgroup_permissions").unwrap_or_else(|| "rwm".to_owned());
    if let Some(odd) = may.chars().find(|c| !"rwm".contains(*c)) {
        return Err(format!("cgroup_permissions: {odd:?} is not one of r, w and m"));
    }
    Ok(DeviceNode {
        path: text("container_path").unwrap_or_else(|| host_path.clone()).into(),
        host_path: host_path.into(),
        node_type: None,
        numbers: None,
        mode: None,
        uid: None,
        gid: None,
        read: may.contains('r'),
        write: may.contains('w'),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn mounts_are_folders_or_in_memory() {
        let of = |fields: Value| mount(&fields, &TaskEnv::default());
        let bind = of(json!({ "type": "bind", "source": "local/a", "target": "/a", "readonly": true })).unwrap();
        assert_eq!(bind, Mounted::Bind(BindMount::parse("local/a:/a:ro").unwrap()));
        let slave = of(json!({ "type": "bind", "source": "/", "target": "/a", "bind_options": [{ "propagation": "rslave" }] })).unwrap();
        assert_eq!(slave, Mounted::Bind(BindMount::parse("/:/a:rslave").unwrap()));
        let memory = |bytes, mode| Mounted::Memory(Tmpfs { destination: "/t".into(), bytes, mode });
        assert_eq!(of(json!({ "type": "tmpfs", "target": "/t" })).unwrap(), memory(None, 0o1777));
        let options = json!([{ "size": 4096, "mode": 448 }]);
        assert_eq!(of(json!({ "type": "tmpfs", "target": "/t", "tmpfs_options": options })).unwrap(), memory(Some(4096), 0o700));
        assert!(of(json!({ "type": "bind", "source": "local/a", "target": "a" })).unwrap_err().contains("absolute"));
        assert!(of(json!({ "type": "tmpfs", "target": "/t", "tmpfs_options": { "size": 0 } })).is_err());
    }

    #[test]
    fn a_device_has_its_own_path_and_all_rights_unless_it_says_otherwise() {
        let of = |fields: Value| device(&fields, &TaskEnv::default());
        let plain = of(json!({ "host_path": "/dev/fuse" })).unwrap();
        assert_eq!((plain.path, plain.read, plain.write), ("/dev/fuse".into(), true, true));
        let other = of(json!({ "host_path": "/dev/ttyUSB0", "container_path": "/dev/modem", "cgroup_permissions": "r" })).unwrap();
        assert_eq!((other.path, other.host_path, other.read, other.write), ("/dev/modem".into(), "/dev/ttyUSB0".into(), true, false));
        let short = of(json!("/dev/dri:/dev/gpu:rw")).unwrap();
        assert_eq!((short.path, short.host_path, short.read, short.write), ("/dev/gpu".into(), "/dev/dri".into(), true, true));
        assert_eq!(of(json!("/dev/fuse")).unwrap(), of(json!({ "host_path": "/dev/fuse" })).unwrap());
        assert!(of(json!({})).is_err() && of(json!({ "host_path": "/dev/x", "cgroup_permissions": "x" })).is_err());
    }
}
