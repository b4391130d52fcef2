//! Docker-style mounts of image tasks that need more than a plain bind mount: named volumes, shared propagation, and mounts in `/dev`.

use floe_model::{
    Task, Value,
    bind_mount::{BindMount, is_engine_path},
    container::{
        blocks, compose::volume_option, config_strings, image_setting, is_valid_name, network_volume::is_network_volume, requirements,
    },
};
use floe_runtime::{Bind, TaskSpec};
use floe_tasks::env::TaskEnv;
use std::path::{Path, PathBuf};

/// Adds these mounts to the task's spec. `volumes_dir` holds the named volumes of the job's namespace.
pub(in crate::steps) fn apply(spec: &mut TaskSpec, task: &Task, env: &TaskEnv, volumes_dir: &Path) -> Result<(), String> {
    for text in config_strings(task, "volumes").into_iter().map(|text| env.interpolate(text)) {
        let mount = BindMount::parse(&text)?;
        if BindMount::is_shared(&text) {
            spec.options.shared_mounts.push(mount.destination.into());
        } else if image_setting(task, "volume_driver").is_some() && is_valid_name(&mount.source) {
            spec.binds.retain(|bind| bind.destination != Path::new(&mount.destination));
            add_volume(spec, mount, volumes_dir, true)?;
        }
    }
    for block in ["mount", "mounts"].into_iter().filter_map(|key| task.config.get(key)).flat_map(blocks) {
        let text = |key: &str| env.interpolate(block.get(key).and_then(Value::as_str).unwrap_or_default());
        let is_on = |block: &Value, key: &str| block.get(key) == Some(&Value::Bool(true));
        // A later step mounts network volumes.
        if requirements::is_volume(block) && !is_network_volume(block) {
            let mount = BindMount {
                source: text("source"),
                destination: text("target"),
                read_only: is_on(block, "readonly"),
                ..BindMount::default()
            };
            let no_copy = block.get("volume_options").into_iter().flat_map(blocks).any(|options| is_on(options, "no_copy"));
            let subpath = volume_option(block, "subpath").map(|path| env.interpolate(path));
            add_volume(spec, mount, volumes_dir, !no_copy && subpath.is_none())?;
            spec.options
                .owned_volumes
                .extend(spec.binds.last().filter(|_| requirements::is_chowned(block)).map(|bind| bind.source.clone()));
            if let Some((bind, subpath)) = spec.binds.last_mut().zip(subpath) {
                bind.below = Some(std::mem::replace(&mut bind.source, subpath.into()));
            }
        } else if requirements::propagation(block).ends_with("shared") {
            spec.options.shared_mounts.push(text("target").into());
        }
    }
    replace_missing_engine_paths(spec);
    convert_dev_mounts(spec, env)
}

/// The image's volumes that the job mounts nothing at, above or in.
pub(super) fn unmounted_volumes(spec: &TaskSpec, task: &Task, env: &TaskEnv) -> Vec<String> {
    let Some(image) = &spec.image else { return Vec::new() };
    let mount_blocks = ["mount", "mounts"].into_iter().filter_map(|key| task.config.get(key)).flat_map(blocks);
    let mounted: Vec<PathBuf> = (mount_blocks.filter_map(|block| block.get("target")?.as_str()))
        .chain(task.volume_mounts.iter().map(|mount| mount.destination.as_str()))
        .map(|destination| Path::new("/").join(env.interpolate(destination)))
        .chain(spec.binds.iter().map(|bind| bind.destination.clone()))
        .chain(image.tmpfs.iter().map(|tmpfs| tmpfs.destination.clone()))
        .collect();
    let unmounted = image.volumes.iter().filter(|volume| !mounted.iter().any(|path| volume.starts_with(path) || path.starts_with(volume)));
    unmounted.map(|volume| volume.display().to_string()).collect()
}

/// Mounts an empty directory of the task in place of a container engine's missing socket or log directory. Creating it on the node would
/// leave a directory where a daemon later needs its socket.
fn replace_missing_engine_paths(spec: &mut TaskSpec) {
    let task_dir = spec.dirs.local.parent().map(Path::to_owned);
    let is_missing = |path: &Path| path.to_str().is_some_and(is_engine_path) && path.symlink_metadata().is_err();
    for bind in spec.binds.iter_mut().filter(|bind| bind.create && is_missing(&bind.source)) {
        let destination = std::mem::take(&mut bind.destination);
        *bind = Bind { source: ".no-engine".into(), below: task_dir.clone(), destination, read_only: bind.read_only, ..Bind::default() };
    }
}

pub(super) fn add_volume(spec: &mut TaskSpec, mount: BindMount, volumes_dir: &Path, copy: bool) -> Result<(), String> {
    let source = match &spec.image {
        // An anonymous volume lives as long as the allocation.
        Some(image) if mount.source.is_empty() => image.scratch.join(format!("anonymous{}", spec.binds.len())),
        _ if is_valid_name(&mount.source) => volumes_dir.join(&mount.source),
        _ => return Err(format!("config: mount: {:?} is not a volume name; use letters, digits, '_', '.' and '-'", mount.source)),
    };
    let destination = PathBuf::from(mount.destination);
    spec.options.named_volumes.insert(source.clone(), copy.then(|| destination.clone()));
    spec.binds.push(Bind { source, destination, read_only: mount.read_only, no_exec: mount.no_exec, ..Bind::default() });
    Ok(())
}

/// Converts bind mounts of host devices into device nodes, and a tmpfs at `/dev/shm` into the shared memory size.
fn convert_dev_mounts(spec: &mut TaskSpec, env: &TaskEnv) -> Result<(), String> {
    let has_all_devices = spec.is_privileged();
    let is_device =
        |bind: &mut Bind| [&bind.source, &bind.destination].iter().all(|path| path.starts_with("/dev") && !path.starts_with("/dev/shm"));
    for bind in spec.binds.extract_if(.., is_device).filter(|bind| !(has_all_devices && bind.destination == Path::new("/dev"))) {
        let access = if bind.read_only { "r" } else { "rw" };
        let block = serde_json::json!({ "host_path": bind.source, "container_path": bind.destination, "cgroup_permissions": access });
        spec.devices.nodes.push(super::mounts::device(&block, env)?);
    }
    if let Some(image) = &mut spec.image {
        for tmpfs in image.tmpfs.extract_if(.., |tmpfs| tmpfs.destination == Path::new("/dev/shm")) {
            image.shm_bytes = tmpfs.bytes.unwrap_or(spec.resources.memory_bytes);
        }
    }
    Ok(())
}
