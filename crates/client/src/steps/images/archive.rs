//! `config.load`: an image archive in the task's `local` directory.

use crate::task::{
    error::{LaunchError, blocking},
    spec::Draft,
};
use floe_node::paths::NodePaths;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

/// A private copy of an archive, which no task can replace while it is read. Its name is random, so other jobs cannot refer to it.
pub(super) struct StagedArchive(PathBuf);

impl StagedArchive {
    /// Copies the file `name`, which must not lead out of `local`, into `staging`.
    pub(super) fn new(local: &Path, name: &str, staging: &Path) -> io::Result<Self> {
        let how = OpenHow::new().flags(OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_IN_ROOT);
        let file = File::from(openat2(File::open(local)?, name, how)?);
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        floe_os::create_private_dir(staging)?;
        let staged = Self(staging.join(uuid::Uuid::new_v4().to_string()));
        io::copy(&mut file.take(metadata.len()), &mut File::create_new(&staged.0)?)?;
        Ok(staged)
    }

    /// The image reference of the copy.
    pub(super) fn reference(&self) -> String {
        format!("docker-archive:{}", self.0.display())
    }
}

impl Drop for StagedArchive {
    fn drop(&mut self) {
        // Ignore errors: the next agent start removes any leftovers.
        drop(fs::remove_file(&self.0));
    }
}

/// Stages the task's archive, if it has one.
pub(super) async fn stage(paths: &NodePaths, draft: &Draft) -> Result<Option<StagedArchive>, LaunchError> {
    let Some(name) = floe_model::container::image_setting(&draft.task, "load").map(|name| draft.env.interpolate(name)) else {
        return Ok(None);
    };
    let (local, staging) = (draft.spec.dirs.local.clone(), paths.staged_archives());
    blocking(move || StagedArchive::new(&local, &name, &staging).map_err(|error| format!("config: load: local/{name}: {error}").into()))
        .await
        .map(Some)
}
