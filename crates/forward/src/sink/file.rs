//! JSON Lines file sink with rotation: `NAME`, `NAME.1`, `NAME.2`, ..., where the highest number is the oldest.

use super::SendResult;
use crate::{Batch, config::Sink};
use floe_errors::IfExists;
use nix::libc::{O_CLOEXEC, O_NOFOLLOW, O_NONBLOCK};
use serde_json::{Map, Value};
use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

pub(super) async fn send(config: &Sink, batch: &Batch, labels: &BTreeMap<String, String>) -> SendResult {
    let Sink::File { path, max_files, max_file_bytes } = config.clone() else { return SendResult::Accepted };
    let text = encode(batch, labels);
    let name = path.display().to_string();
    let written = tokio::task::spawn_blocking(move || write(&path, max_files, max_file_bytes, &text)).await;
    match written.map_err(io::Error::other).flatten() {
        Ok(()) => SendResult::Accepted,
        Err(error) => SendResult::Unavailable(format!("write {name}: {error}")),
    }
}

fn encode(batch: &Batch, labels: &BTreeMap<String, String>) -> Vec<u8> {
    let mut text = Vec::new();
    for part in batch {
        let record = part.source.fields().into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let record = record.chain(labels.clone()).chain([("stream".to_owned(), part.stream.as_str().to_owned())]);
        let mut record: Map<String, Value> = record.map(|(name, value)| (name, Value::String(value))).collect();
        if !part.source.labels.is_empty() {
            record.insert(
                "labels".to_owned(),
                part.source.labels.clone().into_iter().map(|(name, value)| (name, Value::String(value))).collect(),
            );
        }
        for line in &part.lines {
            record.insert("time".to_owned(), Value::String(line.time.to_string()));
            record.insert("message".to_owned(), Value::String(String::from_utf8_lossy(&line.text).into_owned()));
            text.extend_from_slice(Value::Object(record.clone()).to_string().as_bytes());
            text.push(b'\n');
        }
    }
    text
}

/// Appends all of `text` or nothing. Rotates first if the file would become too large.
fn write(path: &Path, max_files: u32, max_file_bytes: u64, text: &[u8]) -> io::Result<()> {
    let is_full = fs::symlink_metadata(path).is_ok_and(|file| file.len() > 0 && file.len() + text.len() as u64 > max_file_bytes);
    if is_full {
        rotate(path, max_files)?;
    }
    let mut options = OpenOptions::new();
    let options = options.append(true).create(true).mode(0o640).custom_flags(O_NOFOLLOW | O_CLOEXEC | O_NONBLOCK);
    let mut file = options.open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    file.write_all(text).inspect_err(|_| {
        // Undo a partial write, which the retry would duplicate.
        let _ = file.set_len(metadata.len());
    })
}

fn rotate(path: &Path, max_files: u32) -> io::Result<()> {
    let name = |number: u32| match number {
        0 => path.to_owned(),
        _ => PathBuf::from(format!("{}.{number}", path.display())),
    };
    for number in (1..max_files).rev() {
        fs::rename(name(number - 1), name(number)).if_exists()?;
    }
    if max_files == 1 { fs::remove_file(path) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::{super::tests::batch, *};

    #[tokio::test]
    async fn writes_json_lines_and_rotates() {
        let dir = tempfile::tempdir().unwrap();
        let (path, labels) = (dir.path().join("all.json"), BTreeMap::from([("site".to_owned(), "x".to_owned())]));
        let batch_bytes = encode(&batch(), &labels).len() as u64;
        let config = Sink::File { path: path.clone(), max_files: 3, max_file_bytes: 2 * batch_bytes };
        for _ in 0..9 {
            assert_eq!(send(&config, &batch(), &labels).await, SendResult::Accepted);
        }
        let mut found: Vec<(String, u64)> = fs::read_dir(dir.path())
            .unwrap()
            .map(|file| file.unwrap())
            .map(|file| (file.file_name().into_string().unwrap(), file.metadata().unwrap().len() / batch_bytes))
            .collect();
        found.sort();
        assert_eq!(found, [("all.json".to_owned(), 1), ("all.json.1".to_owned(), 2), ("all.json.2".to_owned(), 2)]);
        let lines: Vec<Value> = fs::read_to_string(&path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let expected = serde_json::json!({
            "time": "2023-11-14T22:13:20.000000001Z", "message": "tw\u{fffd}o", "stream": "stdout", "site": "x",
            "node": "n1", "namespace": "default", "job": "web", "group": "front", "task": "server", "alloc": "a1",
            "labels": { "com.example/team": "web" },
        });
        assert_eq!((lines.len(), &lines[1]), (3, &expected));
    }

    #[test]
    fn rotates_a_single_file_and_refuses_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        write(&path, 1, 5, b"abc").unwrap();
        write(&path, 1, 5, b"defgh").unwrap();
        assert_eq!((fs::read(&path).unwrap(), fs::read_dir(dir.path()).unwrap().count()), (b"defgh".to_vec(), 1));
        std::os::unix::fs::symlink(&path, dir.path().join("link")).unwrap();
        assert!(write(&dir.path().join("link"), 1, 99, b"x").is_err());
    }
}
