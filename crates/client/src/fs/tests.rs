//! Path resolution, access restrictions, and following a file as it changes.
#![allow(clippy::unwrap_used, clippy::panic)]

use super::{
    MAX_READERS, ReadLimiter, info, read,
    read::{Cursor, ReadOutcome},
};
use crate::{registry::RunnerHandle, swap::while_swapped};
use floe_api::node::{FileEvent, FilePath, FileRead, MAX_FOLDER_ENTRIES, MAX_PATH_BYTES, NodeError};
use futures::StreamExt;
use std::{
    fs::{self, OpenOptions},
    io::Write,
    os::unix::fs::symlink,
    path::Path,
};

/// Creates an allocation directory with one task "t", and a sibling directory that must stay unreachable.
fn alloc_dir() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for path in ["a/alloc/logs", "a/alloc/secrets", "a/t/local", "a/t/secrets", "a/t/private", "outside"] {
        fs::create_dir_all(dir.path().join(path)).unwrap();
    }
    for (path, text) in
        [("a/t/local/f", "0123456789"), ("a/t/secrets/key", "secret"), ("a/alloc/secrets/plain", "shared"), ("outside/f", "outside")]
    {
        fs::write(dir.path().join(path), text).unwrap();
    }
    dir
}

fn read_text(root: &Path, path: &str, offset: u64, from_end: bool, limit: Option<u64>) -> Result<String, NodeError> {
    let mut cursor = Cursor::open(root, path, offset, from_end, limit)?;
    let mut text = Vec::new();
    while let ReadOutcome::Chunk(chunk) = cursor.read()? {
        text.extend(chunk.data);
    }
    Ok(String::from_utf8(text).unwrap())
}

#[test]
fn read_honours_offset_origin_and_limit() {
    let dir = alloc_dir();
    let root = dir.path().join("a");
    let read = |offset, from_end, limit| read_text(&root, "/t/local/./f", offset, from_end, limit).unwrap();
    assert_eq!(read(0, false, None), "0123456789");
    assert_eq!(read(3, false, Some(4)), "3456");
    assert_eq!(read(3, true, None), "789");
    assert_eq!(read(99, true, Some(1)), "0");
    assert_eq!(read(99, false, None), "");
    assert_eq!(read(2, false, Some(0)), "");
    assert!(matches!(read_text(&root, "t/local/f", u64::MAX, false, None), Err(NodeError::Invalid(_))));
}

#[test]
fn paths_cannot_escape_the_allocation_dir() {
    let dir = alloc_dir();
    let root = dir.path().join("a");
    let local = root.join("t/local");
    symlink("../../../outside/f", local.join("up")).unwrap();
    symlink(dir.path().join("outside/f"), local.join("absolute")).unwrap();
    symlink("../../../outside", local.join("folder")).unwrap();
    symlink("/proc/self/root/etc/passwd", local.join("proc")).unwrap();
    symlink("loop", local.join("loop")).unwrap();
    for path in ["t/local/up", "t/local/absolute", "t/local/folder/f", "t/local/proc", "t/local/folder"] {
        for error in [read_text(&root, path, 0, false, None).unwrap_err(), info::info(&root, path).unwrap_err()] {
            assert!(matches!(error, NodeError::Forbidden(_)), "{path}: {error:?}");
        }
        assert!(matches!(info::list(&root, path), Err(NodeError::Forbidden(_))), "{path}");
    }
    for path in ["..", "../outside/f", "t/../../outside/f", "/..", "t/local/loop", "a\0b"] {
        assert!(matches!(info::info(&root, path), Err(NodeError::Invalid(_))), "{path}");
    }
    assert!(matches!(info::info(&root, &"x/".repeat(MAX_PATH_BYTES / 2)), Err(NodeError::NotFound(_))));
    assert!(matches!(info::info(&root, &"x".repeat(MAX_PATH_BYTES + 1)), Err(NodeError::Invalid(_))));
    // A symlink that stays inside the allocation is followed.
    symlink("f", local.join("inside")).unwrap();
    assert_eq!(read_text(&root, "t/local/inside", 0, false, Some(2)).unwrap(), "01");
}

#[test]
fn secrets_are_unreadable_by_any_path() {
    let dir = alloc_dir();
    let root = dir.path().join("a");
    symlink("../secrets/key", root.join("t/local/key")).unwrap();
    symlink("../secrets", root.join("t/local/all")).unwrap();
    for path in ["t/secrets", "t/secrets/key", "/t//secrets/./key", "t/private", "t/local/key", "t/local/all", "t/local/all/key"] {
        assert!(matches!(info::info(&root, path), Err(NodeError::Forbidden(_))), "{path}");
        assert!(matches!(read_text(&root, path, 0, false, None), Err(NodeError::Forbidden(_))), "{path}");
        assert!(matches!(info::list(&root, path), Err(NodeError::Forbidden(_))), "{path}");
    }
    assert_eq!(read_text(&root, "alloc/secrets/plain", 0, false, None).unwrap(), "shared", "alloc/secrets is an ordinary directory");
}

#[test]
fn special_files_are_described_but_never_opened() {
    let dir = alloc_dir();
    let root = dir.path().join("a");
    nix::unistd::mkfifo(&root.join("t/local/pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    let socket = std::os::unix::net::UnixListener::bind(root.join("t/local/socket")).unwrap();
    for path in ["t/local/pipe", "t/local/socket", "t/local"] {
        assert!(matches!(read_text(&root, path, 0, false, None), Err(NodeError::Invalid(_))), "{path}");
    }
    drop(socket);
    assert_eq!(info::info(&root, "t/local/pipe").unwrap().file_mode, "prwx------");
    assert!(matches!(info::list(&root, "t/local/f"), Err(NodeError::Invalid(_))));
    assert!(matches!(read_text(&root, "t/local/nothing", 0, false, None), Err(NodeError::NotFound(_))));
    let names: Vec<(String, bool)> = info::list(&root, "/").unwrap().into_iter().map(|e| (e.name, e.is_dir)).collect();
    assert_eq!(names, [("alloc".to_owned(), true), ("t".to_owned(), true)]);
    let file = info::info(&root, "t/local/f").unwrap();
    assert_eq!((file.name.as_str(), file.size, file.content_type.as_str()), ("f", 10, "text/plain; charset=utf-8"));
}

#[test]
fn listing_is_limited_in_size() {
    let dir = alloc_dir();
    let root = dir.path().join("a");
    for i in 0..MAX_FOLDER_ENTRIES {
        fs::File::create(root.join(format!("alloc/logs/{i}"))).unwrap();
    }
    assert_eq!(info::list(&root, "alloc/logs").unwrap().len(), MAX_FOLDER_ENTRIES);
    fs::File::create(root.join("alloc/logs/more")).unwrap();
    assert!(matches!(info::list(&root, "alloc/logs"), Err(NodeError::Invalid(_))));
}

/// Follows the file for one step and summarizes the outcome.
fn next_step(cursor: &mut Cursor) -> String {
    match cursor.follow().unwrap() {
        ReadOutcome::Chunk(chunk) => match chunk.event {
            Some(event) => format!("{} at {}", event.as_str(), chunk.offset),
            None => format!("{} to {}", String::from_utf8_lossy(&chunk.data), chunk.offset),
        },
        ReadOutcome::Eof => "end".to_owned(),
        ReadOutcome::LimitReached => "over".to_owned(),
    }
}

#[test]
fn follow_reports_appends_truncation_replacement_and_deletion() {
    let dir = alloc_dir();
    let root = dir.path().join("a");
    let path = root.join("t/local/f");
    let mut cursor = Cursor::open(&root, "t/local/f", 2, true, None).unwrap();
    assert_eq!([next_step(&mut cursor), next_step(&mut cursor)], ["89 to 10", "end"]);
    OpenOptions::new().append(true).open(&path).unwrap().write_all(b"more").unwrap();
    assert_eq!([next_step(&mut cursor), next_step(&mut cursor)], ["more to 14", "end"]);
    fs::write(&path, "cut").unwrap();
    assert_eq!([next_step(&mut cursor), next_step(&mut cursor), next_step(&mut cursor)], ["file truncated at 0", "cut to 3", "end"]);
    // The file is replaced, and the old one gets a final write.
    let mut old = OpenOptions::new().append(true).open(&path).unwrap();
    fs::rename(&path, root.join("t/local/old")).unwrap();
    fs::write(&path, "new").unwrap();
    old.write_all(b" last").unwrap();
    assert_eq!([next_step(&mut cursor), next_step(&mut cursor), next_step(&mut cursor)], [" last to 8", "file truncated at 0", "new to 3"]);
    fs::remove_file(&path).unwrap();
    assert_eq!(next_step(&mut cursor), "file deleted at 3");
}

fn request(follow: bool) -> FileRead {
    let file = FilePath { alloc: "a".into(), path: "t/local/f".to_owned() };
    FileRead { file, offset: 0, from_end: false, limit: None, follow }
}

#[tokio::test]
async fn follow_stops_when_the_allocation_finishes_or_the_file_is_deleted() {
    let dir = alloc_dir();
    let root = dir.path().join("a");
    let finished = RunnerHandle::already_finished();
    let chunks: Vec<_> = read(ReadLimiter::default(), root.clone(), finished, request(true)).await.unwrap().collect().await;
    assert_eq!(chunks.len(), 1);
    let (_events, runner) = RunnerHandle::for_tests();
    let mut chunks = read(ReadLimiter::default(), root.clone(), runner, request(true)).await.unwrap();
    assert_eq!(chunks.next().await.unwrap().unwrap().data, "0123456789");
    fs::remove_file(root.join("t/local/f")).unwrap();
    assert_eq!(chunks.next().await.unwrap().unwrap().event, Some(FileEvent::Deleted));
    assert!(chunks.next().await.is_none());
}

#[tokio::test]
async fn concurrent_readers_are_limited() {
    let dir = alloc_dir();
    let (limiter, root) = (ReadLimiter::default(), dir.path().join("a"));
    let mut open = Vec::new();
    for _ in 0..MAX_READERS {
        open.push(read(limiter.clone(), root.clone(), RunnerHandle::already_finished(), request(false)).await.unwrap());
    }
    let refused = read(limiter.clone(), root.clone(), RunnerHandle::already_finished(), request(false)).await;
    assert!(matches!(refused.map(drop), Err(NodeError::Busy(_))));
    open.pop();
    read(limiter, root, RunnerHandle::already_finished(), request(false)).await.map(drop).unwrap();
}

#[test]
fn racing_symlink_swap_exposes_no_other_file() {
    let dir = alloc_dir();
    let root = dir.path().join("a");
    let (file, link) = (root.join("t/local/f"), root.join("t/local/link"));
    for target in ["../../../outside/f", "../secrets/key"] {
        symlink(target, &link).unwrap();
        while_swapped(&file, &link, || match read_text(&root, "t/local/f", 0, false, None) {
            Ok(text) => text == "0123456789" || panic!("{text}"),
            Err(_) => false,
        });
        fs::remove_file(&link).unwrap();
    }
}
