//! Parses the mount and device blocks of an image task's `config`.

use super::config::MAX_TMPFS_MODE;
use crate::task::config::{block, size};
use floe_model::{Value, bind_mount::BindMount};
use floe_node::paths::AllocPaths;
use floe_runtime::{Bind, DeviceNode, Tmpfs};
use floe_tasks::env::TaskEnv;
use std::path::{Component, Path, PathBuf};

/// A `mount` block: a bind mount, a tmpfs or a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MountBlock {
    Bind(BindMount),
    Tmpfs(Tmpfs),
    /// A named or anonymous volume, which `engine_mounts` adds.
    Volume,
}

pub(super) fn mount(fields: &Value, env: &TaskEnv) -> Result<MountBlock, String> {
    let text = |key: &str| fields.get(key).and_then(Value::as_str).map(|s| env.interpolate(s)).unwrap_or_default();
    let destination = text("target");
    if !destination.starts_with('/') {
        return Err(format!("target {destination:?} must be an absolute path"));
    }
    if floe_model::container::requirements::is_volume(fields) {
        return Ok(MountBlock::Volume);
    }
    if text("type") == "tmpfs" {
        let options = fields.get("tmpfs_options").map(block).transpose()?.flatten();
        let number = |key: &str| options.and_then(|options| options.get(key)).filter(|value| !value.is_null());
        let bytes = number("size").map(|value| size(value).filter(|n| *n > 0).ok_or("size must be a number of bytes")).transpose()?;
        let mode = number("mode")
            .map(|value| value.as_u64().filter(|m| *m <= u64::from(MAX_TMPFS_MODE)).ok_or("mode must be a number up to 1023"));
        let mode = mode.transpose()?.and_then(|mode| u32::try_from(mode).ok()).unwrap_or(MAX_TMPFS_MODE);
        return Ok(MountBlock::Tmpfs(Tmpfs { destination: PathBuf::from(destination), bytes, mode }));
    }
    let read_only = fields.get("readonly") == Some(&Value::Bool(true));
    let options = fields.get("bind_options").map(block).transpose()?.flatten();
    let propagate_from_host = options
        .and_then(|options| options.get("propagation"))
        .is_some_and(|mode| ["slave", "rslave", "shared", "rshared"].iter().any(|name| mode == name));
    Ok(MountBlock::Bind(BindMount { source: text("source"), destination, read_only, no_exec: false, propagate_from_host }))
}

/// Locates the source of a bind mount: in the task directory, in the allocation's shared one, or on the host if `host_paths` allows that.
pub(super) fn bind(mount: &BindMount, paths: &AllocPaths, task: &str, host_paths: bool) -> Result<Bind, String> {
    let BindMount { source, destination, read_only, no_exec, propagate_from_host } = mount.clone();
    if !destination.starts_with('/') {
        return Err(format!("{destination:?} must be an absolute path"));
    }
    let bind = Bind { destination: destination.into(), read_only, no_exec, follows_node: propagate_from_host, ..Bind::default() };
    if source.starts_with('/') {
        if !host_paths {
            return Err(format!("{source} is a path of the host, which client.images.host_paths does not allow on this node"));
        }
        return Ok(Bind { source: source.into(), ..bind });
    }
    let path: PathBuf = Path::new(&source).components().filter(|part| *part != Component::CurDir).collect();
    let task_dirs = ["local", "secrets", "tmp"].map(|name| (name, paths.task(task).join(name)));
    for (name, dir) in task_dirs.into_iter().chain([("alloc", paths.shared()), ("../alloc", paths.shared())]) {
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
    let position = |key: &str| ["host_path", "container_path", "cgroup_permissions"].iter().position(|name| *name == key);
    let field = |key: &str| fields.get(key).and_then(Value::as_str).or_else(|| short.get(position(key)?).copied());
    let text = |key: &str| field(key).map(|s| env.interpolate(s)).filter(|s| !s.is_empty());
    let host_path = text("host_path").ok_or("host_path is missing")?;
    let permissions = text("cgroup_permissions").unwrap_or_else(|| "rwm".to_owned());
    if let Some(invalid) = permissions.chars().find(|c| !"rwm".contains(*c)) {
        return Err(format!("cgroup_permissions: {invalid:?} is not one of r, w and m"));
    }
    Ok(DeviceNode {
        path: text("container_path").unwrap_or_else(|| host_path.clone()).into(),
        host_path: host_path.into(),
        node_type: None,
        numbers: None,
        mode: None,
        uid: None,
        gid: None,
        read: permissions.contains('r'),
        write: permissions.contains('w'),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn bind_and_tmpfs_mounts_are_parsed() {
        let parse = |fields: Value| mount(&fields, &TaskEnv::default());
        let bind = parse(json!({ "type": "bind", "source": "local/a", "target": "/a", "readonly": true })).unwrap();
        assert_eq!(bind, MountBlock::Bind(BindMount::parse("local/a:/a:ro").unwrap()));
        let slave = parse(json!({ "type": "bind", "source": "/", "target": "/a", "bind_options": [{ "propagation": "rslave" }] })).unwrap();
        assert_eq!(slave, MountBlock::Bind(BindMount::parse("/:/a:rslave").unwrap()));
        let memory = |bytes, mode| MountBlock::Tmpfs(Tmpfs { destination: "/t".into(), bytes, mode });
        assert_eq!(parse(json!({ "type": "tmpfs", "target": "/t" })).unwrap(), memory(None, 0o1777));
        let options = json!([{ "size": 4096, "mode": 448 }]);
        assert_eq!(parse(json!({ "type": "tmpfs", "target": "/t", "tmpfs_options": options })).unwrap(), memory(Some(4096), 0o700));
        assert!(parse(json!({ "type": "bind", "source": "local/a", "target": "a" })).unwrap_err().contains("absolute"));
        assert!(parse(json!({ "type": "tmpfs", "target": "/t", "tmpfs_options": { "size": 0 } })).is_err());
    }

    #[test]
    fn device_defaults_to_its_host_path_and_full_access() {
        let parse = |fields: Value| device(&fields, &TaskEnv::default());
        let plain = parse(json!({ "host_path": "/dev/fuse" })).unwrap();
        assert_eq!((plain.path, plain.read, plain.write), ("/dev/fuse".into(), true, true));
        let other = parse(json!({ "host_path": "/dev/ttyUSB0", "container_path": "/dev/modem", "cgroup_permissions": "r" })).unwrap();
        assert_eq!((other.path, other.host_path, other.read, other.write), ("/dev/modem".into(), "/dev/ttyUSB0".into(), true, false));
        let short = parse(json!("/dev/dri:/dev/gpu:rw")).unwrap();
        assert_eq!((short.path, short.host_path, short.read, short.write), ("/dev/gpu".into(), "/dev/dri".into(), true, true));
        assert_eq!(parse(json!("/dev/fuse")).unwrap(), parse(json!({ "host_path": "/dev/fuse" })).unwrap());
        assert!(parse(json!({})).is_err() && parse(json!({ "host_path": "/dev/x", "cgroup_permissions": "x" })).is_err());
    }
}
