//! Merges real directories.

#![allow(clippy::unwrap_used)]

use super::merge::Volume;
use std::{fs, path::Path};

fn write(dir: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = dir.join("content").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

fn deploy(volume: &Path, files: &[(&str, &str)]) -> Vec<String> {
    let layer = tempfile::tempdir().unwrap();
    write(layer.path(), files);
    Volume::lock(volume, "content".to_owned()).unwrap().merge(layer.path(), "image").unwrap()[0].clone()
}

fn read(volume: &Path, names: &str) -> String {
    names
        .split(' ')
        .map(|name| fs::read_to_string(volume.join("content").join(name)).unwrap_or("-".to_owned()))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn changes_are_applied_and_undone_around_what_the_app_wrote() {
    let dir = tempfile::tempdir().unwrap();
    let volume = &dir.path().join("v");
    let first = [("a/page", "1"), ("both", "1"), ("old", "1"), ("installer", "1"), ("edited", "1")];
    assert!(deploy(volume, &first).is_empty());
    write(volume, &[("both", "app"), ("upload", "app"), ("edited", "app")]);
    fs::remove_file(volume.join("content/installer")).unwrap();
    assert_eq!(deploy(volume, &[("a/page", "2"), ("both", "2"), ("upload", "2"), ("installer", "1"), ("new", "2")]), ["/both", "/upload"]);
    let all = "a/page both old installer edited upload new";
    assert_eq!(read(volume, all), "2 app - - app app 2");
    assert_eq!(read(&fs::read_dir(volume.join("removed")).unwrap().next().unwrap().unwrap().path(), "old"), "1");
    deploy(volume, &first);
    assert_eq!(read(volume, all), "1 app 1 - app app -");
}

#[test]
fn a_database_is_copied_once_and_never_mixed_with_another_copy() {
    let dir = tempfile::tempdir().unwrap();
    let volume = &dir.path().join("v");
    deploy(volume, &[("pg/PG_VERSION", "15"), ("pg/base/1", "1"), ("pg/base/2", "1"), ("a.db", "1"), ("b.db", "1")]);
    write(volume, &[("a.db-wal", "app")]);
    deploy(volume, &[("pg/PG_VERSION", "15"), ("pg/base/1", "2"), ("pg/base/3", "2"), ("a.db", "2"), ("b.db", "1"), ("b.db-wal", "2")]);
    assert_eq!(read(volume, "pg/base/1 pg/base/2 pg/base/3 a.db b.db-wal"), "1 1 - 1 -");
}

#[test]
fn a_link_of_the_app_is_not_followed() {
    let dir = tempfile::tempdir().unwrap();
    let (volume, outside) = (&dir.path().join("v"), &dir.path().join("outside"));
    write(outside, &[("file", "1")]);
    deploy(volume, &[("a/file", "1")]);
    fs::remove_dir_all(volume.join("content/a")).unwrap();
    std::os::unix::fs::symlink(outside.join("content"), volume.join("content/a")).unwrap();
    assert_eq!(deploy(volume, &[("a/file", "2")]), ["/a/file"]);
    deploy(volume, &[("b", "")]);
    assert_eq!(read(outside, "file"), "1");
}

#[test]
fn a_stored_record_of_files_opens() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), &[("a", "1")]);
    let record =
        r#"{"images":{"content":"i"},"files":{"content/a":["6b86b273ff34fce19d6b804eff5a3f5747ada4eaa22f1d49c01e52ddb7875b4b",420]}}"#;
    fs::write(dir.path().join(".floe-files.json"), record).unwrap();
    assert!(Volume::lock(dir.path(), "content".to_owned()).unwrap().has("i"));
    deploy(dir.path(), &[("a", "2")]);
    assert_eq!(read(dir.path(), "a"), "2");
}

#[test]
fn an_excluded_path_stays() {
    let dir = tempfile::tempdir().unwrap();
    deploy(dir.path(), &[("uploads/a", "1"), ("b", "1")]);
    deploy(dir.path(), &[("c", "1"), ("../excluded.json", r#"["uploads"]"#)]);
    assert_eq!(read(dir.path(), "uploads/a b"), "1 -");
}
