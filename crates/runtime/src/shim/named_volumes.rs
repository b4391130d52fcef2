//! Creates a named volume on first use, with the content, owners and modes of the image's directory.
//!
//! A task that restarts with a new volume at a `VOLUME` of its image also brings along what it has written there.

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
pub(super) fn create_missing(spec: &TaskSpec, image: &Root, user: (u32, u32)) -> Result<(), SystemError> {
    for (path, from) in spec.options.named_volumes.iter().filter(|(path, _)| spec.options.fills_empty_volumes || !path.exists()) {
        let source = from.as_ref().and_then(|dir| image.find(dir).ok());
        let written = from.as_deref().and_then(super::image_volumes::earlier_dir);
        let content = written.or_else(|| source.as_ref().map(|fd| fd_path(fd).join(".")).filter(|dir| dir.is_dir()));
        let owner = spec.options.owned_volumes.contains(path).then_some(user);
        create(path, content, owner, spec).context(|| format!("create the named volume {}", path.display()))?;
    }
    Ok(())
}

/// Creates the volume atomically, even if two tasks start at once.
fn create(path: &Path, content: Option<PathBuf>, owner: Option<(u32, u32)>, spec: &TaskSpec) -> io::Result<()> {
    let (ids, fills_empty) = (IdMap(spec.host_root_id()), spec.options.fills_empty_volumes);
    let parent = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    floe_os::create_private_dir(parent)?;
    let lock = File::open(parent)?;
    lock.lock()?;
    let exists = path.exists();
    if exists && !(fills_empty && content.is_some() && fs::read_dir(path)?.next().is_none()) {
        return Ok(());
    }
    let staging = parent.join(".new");
    if staging.exists() {
        fs::remove_dir_all(&staging)?;
    }
    match content {
        Some(from) => {
            // The volume may become the only copy of files that the task has written, so they reach the disk before its name does.
            if copy_tree(from, staging.clone(), ids)? && spec.image.is_some() && super::image_volumes::has_earlier_run() {
                nix::unistd::syncfs(&lock)?;
            }
        }
        None => fs::create_dir(&staging).and_then(|()| fs::set_permissions(&staging, fs::Permissions::from_mode(0o755)))?,
    }
    owner.map_or(Ok(()), |owner| give_away(staging.clone(), owner))?;
    if exists {
        move_content(&staging, path)?;
    } else {
        fs::rename(staging, path)?;
    }
    lock.sync_all()
}

/// Gives root's files to the task's user. Those of other users stay: an image that starts as root may have chosen them.
fn give_away(top: PathBuf, (uid, gid): (u32, u32)) -> io::Result<()> {
    let mut pending = vec![top];
    while let Some(path) = pending.pop() {
        let metadata = path.symlink_metadata()?;
        if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
        if metadata.uid() == 0 && uid != 0 {
            lchown(&path, Some(uid), Some(gid))?;
        }
    }
    Ok(())
}

/// Fills a volume in place, because other tasks may have mounted it.
fn move_content(from: &Path, volume: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = volume.join(entry.file_name());
        // Another task may have written it meanwhile.
        if target.symlink_metadata().is_err() {
            fs::rename(entry.path(), target)?;
        }
    }
    let like = from.metadata()?;
    if volume.metadata()?.uid() == 0 && like.uid() != 0 {
        lchown(volume, Some(like.uid()), Some(like.gid()))?;
        fs::set_permissions(volume, like.permissions())?;
    }
    fs::remove_dir_all(from)
}

/// Returns whether it has copied a file.
fn copy_tree(from: PathBuf, to: PathBuf, ids: IdMap) -> io::Result<bool> {
    let (mut pending, mut has_files) = (vec![(from, to)], false);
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
            File::open(&to)?.set_modified(metadata.modified()?)?;
            has_files = true;
        } else {
            continue;
        }
        lchown(&to, ids.to_container(metadata.uid()), ids.to_container(metadata.gid()))?;
        if !metadata.is_symlink() {
            fs::set_permissions(&to, metadata.permissions())?;
        }
    }
    Ok(has_files)
}
