//! Rules for volume locations. A volume must not contain or lie inside the agent's data directory, which holds keys. The exception is the
//! dedicated
//! volumes directory within it.

use super::MadeVolume;

use floe_runtime::{VolumeError, open_volume};
use std::{
    fs::DirBuilder,
    os::{fd::OwnedFd, unix::fs::DirBuilderExt},
    path::{Path, PathBuf},
};

/// The agent's volume-related directories.
#[derive(Clone, Debug)]
pub(crate) struct Folders {
    /// The agent's data directory.
    pub(super) data: PathBuf,
    /// The directory in which volumes are created and may be registered.
    pub(super) volumes: PathBuf,
    /// The directory of host volume plugins.
    pub(super) plugins: PathBuf,
}

impl Folders {
    /// Uses the configured directories, or the defaults inside the data directory.
    pub(crate) fn new(data: &Path, volumes: Option<&Path>, plugins: Option<&Path>) -> Self {
        let data = std::fs::canonicalize(data).unwrap_or_else(|_| data.to_owned());
        let or_own = |given: Option<&Path>, name: &str| given.map_or_else(|| data.join(name), Path::to_owned);
        Self { volumes: or_own(volumes, "host_volumes"), plugins: or_own(plugins, "host_volume_plugins"), data }
    }

    /// Creates the volumes directory if it is inside the data directory. One elsewhere either exists or is on a disk that is not mounted
    /// yet.
    pub(crate) fn make_own(&self) -> std::io::Result<()> {
        if !self.volumes.starts_with(&self.data) {
            return Ok(());
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.volumes)
    }

    /// Checks that a path can currently be used as a volume.
    ///
    /// # Errors
    /// The reason why it cannot.
    pub(super) fn look_at(&self, path: &Path) -> Result<(), String> {
        self.open(path, open_volume).map(drop)
    }

    /// Opens a path, provided that it is allowed as a volume.
    pub(super) fn open(&self, path: &Path, open: fn(&Path) -> Result<OwnedFd, VolumeError>) -> Result<OwnedFd, String> {
        if self.is_own(path) {
            let (path, data) = (path.display(), self.data.display());
            return Err(format!("{path} overlaps the agent's data directory {data}: choose another path"));
        }
        open(path).map_err(|error| floe_errors::chain(&error))
    }

    fn is_own(&self, path: &Path) -> bool {
        let is_for_volumes = self.is_for_volumes(path) && !self.data.starts_with(&self.volumes);
        self.data.starts_with(path) || (path.starts_with(&self.data) && !is_for_volumes)
    }

    /// The volume as it is persisted. A path inside the volumes directory becomes relative, so that it stays valid if that directory is
    /// moved.
    pub(super) fn kept(&self, volume: &MadeVolume) -> MadeVolume {
        let inside = volume.path.strip_prefix(&self.volumes);
        MadeVolume { path: inside.unwrap_or(&volume.path).to_owned(), ..volume.clone() }
    }

    /// The inverse of [`Self::to_stored`].
    pub(crate) fn found(&self, kept: MadeVolume) -> MadeVolume {
        MadeVolume { path: self.volumes.join(&kept.path), ..kept }
    }

    /// Whether a path is strictly inside the volumes directory.
    pub(super) fn is_for_volumes(&self, path: &Path) -> bool {
        path.starts_with(&self.volumes) && path != self.volumes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_lies_where_volumes_are_goes_along_with_that_folder() {
        let at = |data: &str| Folders::new(Path::new(data), None, None);
        for (path, want) in [("/no/a/host_volumes/1", "/no/b/host_volumes/1"), ("/srv/1", "/srv/1")] {
            let volume = MadeVolume { id: "1".into(), name: "data".to_owned(), path: path.into() };
            assert_eq!(at("/no/b").found(at("/no/a").kept(&volume)).path, Path::new(want));
        }
    }

    #[test]
    fn only_what_is_below_the_folder_of_volumes_may_lie_in_the_agents_own() {
        let own =
            |volumes: Option<&str>, path: &str| Folders::new(Path::new("/no/floe"), volumes.map(Path::new), None).is_own(Path::new(path));
        for path in ["/no/floe", "/no", "/no/floe/client/x", "/no/floe/host_volumes", "/no/floe/host_volumes_2/x"] {
            assert!(own(None, path), "{path}");
        }
        assert!(!own(None, "/no/floe/host_volumes/1") && !own(None, "/srv/data") && !own(None, "/no/floes"));
        // A volumes directory above the data directory does not expose anything inside the latter.
        assert!(own(Some("/no"), "/no/floe/client") && !own(Some("/no"), "/no/1"));
    }
}
