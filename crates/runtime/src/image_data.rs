//! Finds where a running task keeps what it writes to its image's own volumes. See `shim::image_volumes` for the layout.

use std::fs;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use crate::error::SystemError;
use crate::mount::Root;
use crate::records::{self, TASK_FILE};
use crate::spec::TaskSpec;
use crate::task::TaskProcess;

impl TaskProcess {
    /// The path of each `VOLUME` of the task's image, with a directory that has what was written there, outside the job's mounts.
    ///
    /// # Errors
    /// If the task's record cannot be read.
    pub fn image_volumes(&self) -> Result<Vec<(PathBuf, OwnedFd)>, SystemError> {
        let spec: Option<TaskSpec> = records::read(&self.handle().dir.join(TASK_FILE))?;
        let Some(image) = spec.and_then(|spec| spec.image).filter(|image| !image.volumes.is_empty()) else { return Ok(Vec::new()) };
        image_volume_dirs(&image.scratch)
    }
}

/// Like [`TaskProcess::image_volumes`], for the scratch directory of a task that need not run. A task that has not started has none.
///
/// # Errors
/// If the directory cannot be opened.
pub fn image_volume_dirs(scratch: &Path) -> Result<Vec<(PathBuf, OwnedFd)>, SystemError> {
    if scratch.is_symlink() || !scratch.is_dir() {
        return Ok(Vec::new());
    }
    let root = Root::open(scratch)?;
    let names = (0..).map(|number| format!("volume{number}"));
    let declared = names.map_while(|name| Some((fs::read_link(scratch.join(&name).with_extension("path")).ok()?, name)));
    // The root directory is no volume, although an image may declare it.
    let places = declared.filter(|(path, _)| path.parent().is_some()).flat_map(|(path, name)| {
        let changed = Path::new("upper").join(path.strip_prefix("/").unwrap_or(&path));
        [(path.clone(), PathBuf::from(name)), (path, changed)]
    });
    // Only one of a volume's two places has files.
    Ok(places.filter_map(|(path, place)| Some((path, root.find_no_follow(&place).ok()?))).collect())
}

/// The directory with a container's changes to its image, in the scratch directory of a task. A task that has not started has none.
///
/// # Errors
/// If the directory cannot be opened.
pub fn changed_files(scratch: &Path) -> Result<Option<OwnedFd>, SystemError> {
    if scratch.is_symlink() || !scratch.is_dir() {
        return Ok(None);
    }
    Ok(Root::open(scratch)?.find_no_follow(Path::new("upper")).ok())
}
