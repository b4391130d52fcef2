//! Rules for volume locations. A volume must not contain or lie inside the agent's data directory, which holds keys. The exception is the
//! dedicated volumes directory within it.

use super::DynamicVolume;

use floe_runtime::{VolumeError, open_volume};
use std::{
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// The agent's volume-related directories.
#[derive(Clone, Debug)]
pub struct VolumeDirs {
    /// The agent's data directory.
    pub(super) data: PathBuf,
    /// The directory in which volumes are created and may be registered.
    pub(super) volumes: PathBuf,
    /// The directory of host volume plugins.
    pub(super) plugins: PathBuf,
}

impl VolumeDirs {
    /// Uses the configured directories, or the defaults inside the data directory.
    pub fn new(data: &Path, volumes: Option<&Path>, plugins: Option<&Path>) -> Self {
        let data = std::fs::canonicalize(data).unwrap_or_else(|_| data.to_owned());
        let or_default = |given: Option<&Path>, name: &str| given.map_or_else(|| data.join(name), Path::to_owned);
        Self { volumes: or_default(volumes, "host_volumes"), plugins: or_default(plugins, "host_volume_plugins"), data }
    }

    /// The agent's data directory, without symbolic links.
    pub(crate) fn data_dir(&self) -> &Path {
        &self.data
    }

    /// Creates the volumes directory if it is inside the data directory. A directory elsewhere is not created: if it is missing, its disk
    /// may not be mounted yet.
    pub fn create_volumes_dir(&self) -> std::io::Result<()> {
        if !self.volumes.starts_with(&self.data) {
            return Ok(());
        }
        floe_os::create_private_dir(&self.volumes)
    }

    /// Checks that a path can currently be used as a volume.
    ///
    /// # Errors
    /// The reason why it cannot.
    pub(super) fn check(&self, path: &Path) -> Result<(), String> {
        self.open(path, open_volume).map(drop)
    }

    /// Opens a path, provided that it is allowed as a volume.
    pub(crate) fn open(&self, path: &Path, open: fn(&Path) -> Result<OwnedFd, VolumeError>) -> Result<OwnedFd, String> {
        if self.overlaps_data_dir(path) {
            let (path, data) = (path.display(), self.data.display());
            return Err(format!("{path} overlaps the agent's data directory {data}: choose another path"));
        }
        open(path).map_err(|error| floe_errors::chain(&error))
    }

    fn overlaps_data_dir(&self, path: &Path) -> bool {
        let is_in_volumes_dir = self.is_in_volumes_dir(path) && !self.data.starts_with(&self.volumes);
        self.data.starts_with(path) || (path.starts_with(&self.data) && !is_in_volumes_dir)
    }

    /// The volume as it is persisted. A path inside the volumes directory becomes relative, so that it stays valid if that directory is
    /// moved.
    pub(super) fn to_stored(&self, volume: &DynamicVolume) -> DynamicVolume {
        let inside = volume.path.strip_prefix(&self.volumes);
        DynamicVolume { path: inside.unwrap_or(&volume.path).to_owned(), ..volume.clone() }
    }

    /// The inverse of [`Self::to_stored`].
    pub fn resolve_stored(&self, stored: DynamicVolume) -> DynamicVolume {
        DynamicVolume { path: self.volumes.join(&stored.path), ..stored }
    }

    /// Whether a path is strictly inside the volumes directory.
    pub(super) fn is_in_volumes_dir(&self, path: &Path) -> bool {
        path.starts_with(&self.volumes) && path != self.volumes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_paths_follow_a_moved_volumes_dir() {
        let at = |data: &str| VolumeDirs::new(Path::new(data), None, None);
        for (path, want) in [("/no/a/host_volumes/1", "/no/b/host_volumes/1"), ("/srv/1", "/srv/1")] {
            let volume = DynamicVolume { id: "1".into(), name: "data".to_owned(), path: path.into() };
            assert_eq!(at("/no/b").resolve_stored(at("/no/a").to_stored(&volume)).path, Path::new(want));
        }
    }

    #[test]
    fn only_the_volumes_dir_is_allowed_inside_the_data_dir() {
        let overlaps = |volumes: Option<&str>, path: &str| {
            VolumeDirs::new(Path::new("/no/floe"), volumes.map(Path::new), None).overlaps_data_dir(Path::new(path))
        };
        for path in ["/no/floe", "/no", "/no/floe/client/x", "/no/floe/host_volumes", "/no/floe/host_volumes_2/x"] {
            assert!(overlaps(None, path), "{path}");
        }
        assert!(!overlaps(None, "/no/floe/host_volumes/1") && !overlaps(None, "/srv/data") && !overlaps(None, "/no/floes"));
        // A volumes directory above the data directory does not expose anything inside the latter.
        assert!(overlaps(Some("/no"), "/no/floe/client") && !overlaps(Some("/no"), "/no/1"));
    }
}
