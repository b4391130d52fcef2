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
        let scratch = Root::open(&image.scratch)?;
        let names = (0..).map(|number| format!("volume{number}"));
        let own =
            names.map_while(|name| Some((fs::read_link(image.scratch.join(&name).with_extension("path")).ok()?, PathBuf::from(name))));
        let changed = image.volumes.iter().map(|path| (path.clone(), Path::new("upper").join(path.strip_prefix("/").unwrap_or(path))));
        // Only one of a volume's two places exists.
        Ok(own.chain(changed).filter_map(|(path, place)| Some((path, scratch.find_no_follow(&place).ok()?))).collect())
    }
}
