//! Files that an operator names to the CLI or the agent: bounded reads, private writes and private directories.
#![forbid(unsafe_code)]

use anyhow::Context;
use floe_jobspec::FilesError;
use std::{
    fs,
    io::{Read, Write},
    path::Path,
};

/// Classifies a failure to read a file.
pub fn read_error(error: std::io::Error) -> FilesError {
    match error.kind() {
        std::io::ErrorKind::NotFound => FilesError::NotFound,
        std::io::ErrorKind::IsADirectory => FilesError::IsDir,
        _ => FilesError::Other(error.to_string()),
    }
}

/// Reads a file of at most `max_bytes`. The limit also bounds reads from endless devices.
pub fn read_bounded(path: &Path, max_bytes: usize) -> Result<Vec<u8>, FilesError> {
    let mut bytes = Vec::new();
    fs::File::open(path).map_err(read_error)?.take(max_bytes as u64 + 1).read_to_end(&mut bytes).map_err(read_error)?;
    if bytes.len() > max_bytes { Err(FilesError::TooLarge(max_bytes)) } else { Ok(bytes) }
}

/// Like [`read_bounded`], for a UTF-8 text file. The result has no byte order mark.
pub fn read_text(path: &Path, max_bytes: usize) -> Result<String, FilesError> {
    floe_jobspec::decode_text(read_bounded(path, max_bytes)?)
}

/// Whether the file name ends in one of these extensions, in any case.
pub fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|found| extensions.iter().any(|extension| found.eq_ignore_ascii_case(extension)))
}

/// Writes a file atomically and durably, readable only by its owner. Fails if the file exists, unless `overwrite` is set.
pub fn write_atomic(path: &Path, bytes: &[u8], overwrite: bool) -> anyhow::Result<()> {
    let dir = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let context = || format!("write {}", path.display());
    // Its name is random, because the directory is the operator's. It is removed on any failure.
    let mut file = tempfile::Builder::new().prefix(".floe-").suffix(".tmp").tempfile_in(dir).with_context(context)?;
    file.write_all(bytes).and_then(|()| file.as_file().sync_all()).with_context(context)?;
    let persisted = if overwrite { file.persist(path) } else { file.persist_noclobber(path) };
    persisted.map_err(|e| e.error).with_context(context)?;
    floe_os::sync(dir).with_context(context)
}

/// Creates a directory that only its owner can enter. An existing directory keeps its mode, which may be deliberate. Missing parents are
/// created according to the umask.
///
/// The directory's contents also restrict their own permissions. Tasks that run as other users are unaffected: they use their mounts and
/// never traverse this path.
pub fn create_private_dir(path: &Path) -> std::io::Result<()> {
    if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
        fs::create_dir_all(parent)?;
    }
    floe_os::create_private_dir(path)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn new_dir_is_private_and_existing_dir_keeps_its_mode() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let new = dir.path().join("a/b");
        create_private_dir(&new).unwrap();
        assert_eq!(mode(&new), 0o700);
        assert_ne!(mode(&dir.path().join("a")), 0o700, "parent directories are not restricted");
        fs::set_permissions(&new, fs::Permissions::from_mode(0o750)).unwrap();
        create_private_dir(&new).unwrap();
        assert_eq!(mode(&new), 0o750);
        fs::write(dir.path().join("file"), "x").unwrap();
        assert!(create_private_dir(&dir.path().join("file")).is_err());
    }

    #[test]
    fn atomic_write_is_private_and_leaves_no_temp_file() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.snap");
        write_atomic(&path, b"one", false).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(write_atomic(&path, b"two", false).is_err(), "an existing file is not overwritten");
        assert_eq!(fs::read(&path).unwrap(), b"one");
        write_atomic(&path, b"two", true).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing else is left");
        assert!(write_atomic(&dir.path().join("no/a.snap"), b"x", false).is_err());
    }
}
