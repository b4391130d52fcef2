//! Locking and permissions of the data directory.

use floe_store::{DataDir, DataDirError};
use std::os::unix::fs::PermissionsExt;

#[test]
fn lock_error_names_the_holder() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("deep/data");
    let data_dir = DataDir::open(&path).unwrap();
    let clone = data_dir.clone();
    drop(data_dir);
    let error = DataDir::open(&path).unwrap_err();
    let DataDirError::InUse { pid, .. } = &error else { panic!("{error:?}") };
    assert_eq!(*pid, std::process::id().to_string());
    let text = error.to_string();
    assert!(text.contains(&format!("data directory {} is in use by process {pid} (", path.display())), "{text}");
    drop(clone);
    DataDir::open(&path).unwrap();
}

#[test]
fn data_dir_is_private() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(&dir.path().join("data")).unwrap();
    for path in [data_dir.path().to_owned(), data_dir.server().unwrap(), data_dir.client().unwrap()] {
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700, "{}", path.display());
    }
}

#[test]
fn creation_error_names_the_path() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    let error = DataDir::open(&file.join("data")).unwrap_err();
    assert!(matches!(error, DataDirError::Io { .. }) && error.to_string().contains("file/data"), "{error}");
}
