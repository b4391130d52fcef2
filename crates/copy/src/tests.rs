//! Comparisons between two directories, without jails.
#![allow(clippy::unwrap_used)]

use crate::{INDEX_FILE, NEW_INDEX_FILE, Report, Role, source, target, wire::BLOCK_BYTES};
use std::{
    fs::{self, File},
    os::unix::{fs::MetadataExt, net::UnixStream},
    path::Path,
    thread,
};

fn compare(dir: &Path) {
    let (near, far) = UnixStream::pair().unwrap();
    let from = dir.join("source");
    let server = thread::spawn(move || source::serve(&from, Role::ListFinal, &far, &far));
    target::compare(&dir.join("target"), target::Index::open(dir).unwrap(), near.try_clone().unwrap(), near).unwrap();
    server.join().unwrap().unwrap();
    fs::rename(dir.join(NEW_INDEX_FILE), dir.join(INDEX_FILE)).unwrap();
}

fn directories() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    ["source", "target"].iter().for_each(|name| fs::create_dir(dir.path().join(name)).unwrap());
    dir
}

#[test]
fn patching_gives_the_content_and_time_of_the_source() {
    let dir = directories();
    let blocks = |fills: &[u8], tail: usize| [fills.iter().flat_map(|fill| [*fill; BLOCK_BYTES]).collect(), vec![9; tail]].concat();
    let old = blocks(&[1; 40], 100);
    let cases = [
        ("same", old.clone()),
        ("empty", Vec::new()),
        ("shorter", blocks(&[1; 3], 5)),
        ("longer", blocks(&[1; 70], 0)),
        ("zeros", blocks(&[0; 50], 1)),
        ("zero-tail", [blocks(&[1; 40], 0), vec![0; 7]].concat()),
        ("changed", blocks(&[[1; 20], [2; 20]].concat(), 100)),
    ];
    for (name, new) in &cases {
        fs::write(dir.path().join("target").join(name), &old).unwrap();
        fs::write(dir.path().join("source").join(name), new).unwrap();
    }
    compare(dir.path());
    for (name, new) in &cases {
        let [from, to] = ["source", "target"].map(|side| dir.path().join(side).join(name));
        assert!(fs::read(&to).unwrap() == *new, "{name}");
        assert_eq!(to.metadata().unwrap().modified().unwrap(), from.metadata().unwrap().modified().unwrap(), "{name}");
    }
    assert!(dir.path().join("target/zeros").metadata().unwrap().blocks() < 100);
}

#[test]
fn a_changed_file_with_the_same_length_and_time_is_not_kept() {
    let dir = directories();
    for (side, content) in [("source", "new"), ("target", "old")] {
        let path = dir.path().join(side).join("file");
        fs::write(&path, content).unwrap();
        File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    compare(dir.path());
    assert!(!dir.path().join("target/file").exists());
}

#[test]
fn a_patch_does_not_reach_a_former_hard_link() {
    let dir = directories();
    let at = |path: &str| dir.path().join(path);
    let content = |fill: u8| vec![fill; usize::try_from(target::MIN_PATCHED_BYTES).unwrap()];
    fs::write(at("target/a"), content(1)).unwrap();
    fs::hard_link(at("target/a"), at("target/b")).unwrap();
    fs::write(at("source/a"), content(2)).unwrap();
    fs::write(at("source/b"), content(3)).unwrap();
    compare(dir.path());
    let kept: Vec<_> = [("target/a", 2), ("target/b", 3)].into_iter().filter(|(path, _)| at(path).exists()).collect();
    assert!(kept.len() == 1 && kept.iter().all(|(path, fill)| fs::read(at(path)).unwrap() == content(*fill)), "{kept:?}");
}

#[test]
fn progress_lines_are_told_from_messages() {
    assert_eq!(Report::parse("      866123776  80%  826.00MB/s    0:00:00  "), Some(Report::Copied(866_123_776)));
    assert_eq!(Report::parse("@differs >f..t...... a b"), Some(Report::Differs(">f..t...... a b".to_owned())));
    assert_eq!(Report::parse("rsync: [receiver] write failed on \"a\": No space left on device (28)"), None);
}
