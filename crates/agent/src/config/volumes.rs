//! Host volumes: node directories that jobs may mount.

use super::HostVolumeBlock;
use anyhow::bail;
use floe_client::HostVolume;
use floe_model::validate::MAX_NAME_BYTES;
use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

/// Maximum static host volumes per node. Each is checked every ten seconds and sent with every node registration.
pub(super) const MAX_HOST_VOLUMES: usize = 1_024;

/// Validates the volume blocks. Whether the directories exist is checked at run time.
pub(super) fn configured(blocks: &BTreeMap<String, HostVolumeBlock>) -> anyhow::Result<BTreeMap<String, HostVolume>> {
    if blocks.len() > MAX_HOST_VOLUMES {
        bail!("client.host_volume: there are {} volumes, and at most {MAX_HOST_VOLUMES} are allowed", blocks.len());
    }
    blocks.iter().map(|(name, block)| Ok((name.clone(), parse_volume(name, block)?))).collect()
}

fn parse_volume(name: &str, block: &HostVolumeBlock) -> anyhow::Result<HostVolume> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.chars().any(char::is_control) {
        bail!("client.host_volume {name:?}: use a name of 1 to {MAX_NAME_BYTES} bytes, without control characters");
    }
    if block.path.is_empty() {
        bail!("client.host_volume {name:?}: path is missing: name the directory");
    }
    let path = absolute(&format!("client.host_volume {name:?}: path"), &block.path)?;
    Ok(HostVolume { path, read_only: block.read_only.unwrap_or(false), shared: block.shared })
}

/// Parses `client.host_volumes_dir`. Inside the data directory, only the default location is allowed.
pub(super) fn dynamic_dir(text: &str, data_dir: Option<&Path>) -> anyhow::Result<Option<PathBuf>> {
    let path = optional_dir("client.host_volumes_dir", text)?;
    let is_inside = |path: &PathBuf| data_dir.is_some_and(|data_dir| path.starts_with(data_dir) && *path != data_dir.join("host_volumes"));
    if path.as_ref().is_some_and(is_inside) {
        bail!(
            "client.host_volumes_dir {text:?} is reserved for the agent: use a directory outside data_dir, or omit it for the default \
            inside data_dir"
        );
    }
    Ok(path)
}

/// Parses an optional directory path.
pub(super) fn optional_dir(option: &str, text: &str) -> anyhow::Result<Option<PathBuf>> {
    if text.is_empty() { Ok(None) } else { absolute(option, text).map(Some) }
}

fn absolute(option: &str, text: &str) -> anyhow::Result<PathBuf> {
    let path = Path::new(text);
    let is_plain = path.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    if !path.is_absolute() || !is_plain || path == Path::new("/") || text.contains('\0') {
        bail!("{option} {text:?} must be an absolute path of a directory, without \"..\", and not /");
    }
    // Normalizes the path: "//a/./b/" becomes /a/b.
    Ok(path.components().collect())
}
