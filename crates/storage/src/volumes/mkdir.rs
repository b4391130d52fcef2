//! The built-in `mkdir` plugin: a volume is a directory named after its ID. Its size is limited only by the disk.

use floe_model::{StringMap, host_volume::is_plugin_name};
use std::{
    fs::{self, DirBuilder, Permissions},
    io::ErrorKind,
    os::unix::fs::{DirBuilderExt, PermissionsExt, chown},
    path::{Path, PathBuf},
};

/// The default mode of a volume directory.
const DEFAULT_MODE: u32 = 0o700;

/// The mode and ownership from a volume's parameters.
#[derive(Debug, PartialEq, Eq)]
struct Ownership {
    mode: u32,
    uid: Option<u32>,
    gid: Option<u32>,
}

impl Ownership {
    fn parse(parameters: &StringMap) -> Result<Self, String> {
        let mut owner = Ownership { mode: DEFAULT_MODE, uid: None, gid: None };
        for (name, value) in parameters {
            let id =
                || value.parse::<u32>().map(Some).map_err(|_| format!("parameter {name} {value:?} must be a number, such as \"1000\""));
            match name.as_str() {
                "uid" => owner.uid = id()?,
                "gid" => owner.gid = id()?,
                "mode" => {
                    let mode = u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o7777);
                    owner.mode = mode.ok_or_else(|| format!("parameter mode {value:?} must be octal, such as \"0755\""))?;
                }
                _ => return Err(format!("plugin mkdir has no parameter {name:?}: it takes mode, uid and gid")),
            }
        }
        Ok(owner)
    }
}

/// Creates a volume's directory, or updates the mode and ownership of the existing one.
pub(super) fn create(volumes: &Path, id: &str, parameters: &StringMap) -> Result<PathBuf, String> {
    let owner = Ownership::parse(parameters)?;
    let path = volume_path(volumes, id)?;
    let fail = |what: &str, error: std::io::Error| format!("{what} {}: {error}", path.display());
    // Require the volumes directory to exist, so that a disk that is not mounted yet is not mistaken for an empty one.
    floe_runtime::open_volume(volumes).map_err(|error| floe_errors::chain(&error))?;
    match DirBuilder::new().mode(DEFAULT_MODE).create(&path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(fail("make", error)),
        _ => {}
    }
    floe_runtime::open_volume(&path).map_err(|error| floe_errors::chain(&error))?;
    chown(&path, owner.uid, owner.gid).map_err(|e| fail("change the owner of", e))?;
    // Set the mode explicitly, regardless of the umask.
    fs::set_permissions(&path, Permissions::from_mode(owner.mode)).map_err(|e| fail("change the mode of", e))?;
    floe_os::sync(volumes).map_err(|e| fail("write", e))?;
    Ok(path)
}

/// Removes a volume's directory with its contents. A missing directory is not an error.
pub(super) fn remove(volumes: &Path, id: &str) -> Result<(), String> {
    let path = volume_path(volumes, id)?;
    floe_os::remove_dir_all(&path).map_err(|error| format!("remove {}: {error}", path.display()))
}

/// A volume's path. The ID comes from a server, and must not escape the volumes directory.
fn volume_path(volumes: &Path, id: &str) -> Result<PathBuf, String> {
    if is_plugin_name(id) { Ok(volumes.join(id)) } else { Err(format!("{id:?} is not a volume ID")) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::MetadataExt;

    fn parameters(list: &[(&str, &str)]) -> StringMap {
        list.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn dir_is_created_with_ownership_and_removed_with_its_content() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = dir.path().canonicalize().unwrap().join("volumes");
        assert!(create(&volumes, "1", &parameters(&[])).unwrap_err().contains("does not exist: create the directory, or mount"));
        fs::create_dir(&volumes).unwrap();
        let path = create(&volumes, "1", &parameters(&[])).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
        assert_eq!((path.as_path(), mode(&path)), (volumes.join("1").as_path(), 0o700));
        fs::write(path.join("kept"), "x").unwrap();
        create(&volumes, "1", &parameters(&[("mode", "2775"), ("uid", "1000"), ("gid", "1001")])).unwrap();
        let found = fs::metadata(&path).unwrap();
        assert_eq!((mode(&path), found.uid(), found.gid()), (0o2775, 1000, 1001));
        assert!(path.join("kept").exists(), "creating it again keeps its content");
        remove(&volumes, "1").unwrap();
        assert!(!path.exists());
        remove(&volumes, "1").unwrap();
    }

    #[test]
    fn invalid_parameters_and_ids_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = dir.path().canonicalize().unwrap();
        for (list, expected) in
            [([("mode", "9")], "such as \"0755\""), ([("uid", "web")], "must be a number"), ([("size", "1")], "no parameter \"size\"")]
        {
            let error = create(&volumes, "1", &parameters(&list)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        for id in ["", "..", "a/b", ".x"] {
            assert!(create(&volumes, id, &parameters(&[])).is_err() && remove(&volumes, id).is_err(), "{id}");
        }
        fs::create_dir(volumes.join("real")).unwrap();
        std::os::unix::fs::symlink(volumes.join("real"), volumes.join("link")).unwrap();
        assert!(create(&volumes, "link", &parameters(&[])).unwrap_err().contains("symbolic link"));
        assert!(remove(&volumes, "link").is_err() || volumes.join("real").exists(), "the symlink's target is kept");
    }
}
