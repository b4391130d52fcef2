//! Creates a named volume on first use, with the content, owners and modes of the image's directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use crate::error::{Context, SystemError};
use crate::ids::IdMap;
use crate::mount::{Root, fd_path};
use crate::spec::TaskSpec;

/// Creates the task's named volumes that do not exist yet. Must run before anything else is mounted in `image`, so that only the image's
/// own files are copied.
pub(super) fn create_missing(spec: &TaskSpec, image: &Root) -> Result<(), SystemError> {
    for (path, from) in spec.options.named_volumes.iter().filter(|(path, _)| !path.exists()) {
        let source = from.as_ref().and_then(|dir| image.find(dir).ok());
        let content = source.as_ref().map(|fd| fd_path(fd).join(".")).filter(|dir| dir.is_dir());
        create(path, content, IdMap(spec.host_root_id())).context(|| format!("create the named volume {}", path.display()))?;
    }
    Ok(())
}

/// Creates the volume atomically, even if two tasks start at once.
fn create(path: &Path, content: Option<PathBuf>, ids: IdMap) -> io::Result<()> {
    let parent = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    floe_os::create_private_dir(parent)?;
    let lock = File::open(parent)?;
    lock.lock()?;
    if path.exists() {
        return Ok(());
    }
    let staging = parent.join(".new");
    if staging.exists() {
        fs::remove_dir_all(&staging)?;
    }
    match content {
        Some(from) => copy_tree(from, staging.clone(), ids)?,
        None => fs::create_dir(&staging).and_then(|()| fs::set_permissions(&staging, fs::Permissions::from_mode(0o755)))?,
    }
    fs::rename(staging, path)?;
    lock.sync_all()
}

fn copy_tree(from: PathBuf, to: PathBuf, ids: IdMap) -> io::Result<()> {
    let mut pending = vec![(from, to)];
    while let Some((from, to)) = pending.pop() {
        let metadata = from.symlink_metadata()?;
        if metadata.is_dir() {
            fs::create_dir(&to)?;
            for entry in fs::read_dir(&from)? {
                let name = entry?.file_name();
                pending.push((from.join(&name), to.join(name)));
            }
        } else if metadata.is_symlink() {
            symlink(fs::read_link(&from)?, &to)?;
        } else if metadata.is_file() {
            fs::copy(&from, &to)?;
        } else {
            continue;
        }
        lchown(&to, ids.to_container(metadata.uid()), ids.to_container(metadata.gid()))?;
        if !metadata.is_symlink() {
            fs::set_permissions(&to, metadata.permissions())?;
        }
    }
    Ok(())
}
