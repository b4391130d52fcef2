//! File metadata: directory listings, Go-style mode strings and content type detection.

use super::open::{Place, find, kind};
use floe_api::node::{AllocFileInfo, MAX_FOLDER_ENTRIES, NodeError};
use floe_model::Timestamp;
use nix::{
    dir::Dir,
    fcntl::AtFlags,
    sys::stat::{FileStat, SFlag, fstatat},
};
use std::{
    fs::File,
    os::{fd::AsFd, unix::fs::FileExt},
    path::Path,
};

/// Number of leading bytes used to detect the content type.
const SNIFFED_BYTES: usize = 512;

/// Lists a directory, sorted by name. Symlinks are not followed.
pub(super) fn list(root: &Path, path: &str) -> Result<Vec<AllocFileInfo>, NodeError> {
    let failed = |errno| NodeError::Failed(format!("list {path:?}: {errno}"));
    let folder = find(root, path)?.read_dir(path)?;
    let mut reader = Dir::from_fd(folder.try_clone().map_err(|e| NodeError::Failed(format!("list {path:?}: {e}")))?).map_err(failed)?;
    let mut entries = Vec::new();
    for entry in reader.iter() {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        if entries.len() == MAX_FOLDER_ENTRIES {
            return Err(NodeError::Invalid(format!(
                "{path:?} has more than {MAX_FOLDER_ENTRIES} entries: list it from inside of the task (floe alloc exec)"
            )));
        }
        // Skip entries that have been removed since.
        if let Ok(about) = fstatat(folder.as_fd(), name, AtFlags::AT_SYMLINK_NOFOLLOW) {
            entries.push(describe(name.to_string_lossy().into_owned(), &about));
        }
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

/// The metadata of one file or directory.
pub(super) fn info(root: &Path, path: &str) -> Result<AllocFileInfo, NodeError> {
    let place = find(root, path)?;
    let name = place.path.file_name().map_or_else(|| "/".to_owned(), |name| name.to_string_lossy().into_owned());
    let content_type = sniff(&place, path)?;
    Ok(AllocFileInfo { content_type, ..describe(name, &place.about) })
}

fn sniff(place: &Place, path: &str) -> Result<String, NodeError> {
    if !place.is_file() {
        return Ok(String::new());
    }
    let mut first = vec![0; SNIFFED_BYTES];
    let read = File::from(place.read(path)?).read_at(&mut first, 0).map_err(|e| NodeError::Failed(format!("read {path:?}: {e}")))?;
    first.truncate(read);
    Ok(content_type(&first).to_owned())
}

/// Content is text if it is UTF-8, apart from a truncated last character, and has no control characters.
fn content_type(first: &[u8]) -> &'static str {
    let valid = match std::str::from_utf8(first) {
        Ok(_) => true,
        Err(error) => error.error_len().is_none(),
    };
    let controls = first.iter().any(|b| b.is_ascii_control() && !matches!(b, b'\t' | b'\n' | b'\r' | 0x0c | 0x1b));
    if valid && !controls { "text/plain; charset=utf-8" } else { "application/octet-stream" }
}

fn describe(name: String, about: &FileStat) -> AllocFileInfo {
    AllocFileInfo {
        name,
        is_dir: kind(about.st_mode) == SFlag::S_IFDIR,
        size: u64::try_from(about.st_size).unwrap_or(0),
        file_mode: mode(about.st_mode),
        mod_time: Timestamp(about.st_mtime.saturating_mul(1_000_000_000).saturating_add(about.st_mtime_nsec)),
        content_type: String::new(),
    }
}

/// Formats a mode like Go: a letter for the file type and each special bit, or else a dash, then nine permission characters.
fn mode(bits: u32) -> String {
    let kinds = [
        (SFlag::S_IFDIR, "d"),
        (SFlag::S_IFLNK, "L"),
        (SFlag::S_IFBLK, "D"),
        (SFlag::S_IFIFO, "p"),
        (SFlag::S_IFSOCK, "S"),
        (SFlag::S_IFCHR, "Dc"),
    ];
    let mut text: String = kinds.iter().find(|(k, _)| kind(bits) == *k).map_or("", |(_, letter)| letter).to_owned();
    let special = [(0o4000, 'u'), (0o2000, 'g'), (0o1000, 't')];
    text.extend(special.iter().filter(|(bit, _)| bits & bit != 0).map(|(_, letter)| letter));
    if text.is_empty() {
        text.push('-');
    }
    text.extend("rwxrwxrwx".chars().enumerate().map(|(i, letter)| if bits & (0o400 >> i) != 0 { letter } else { '-' }));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_written_as_go_does() {
        assert_eq!(mode(0o100_644), "-rw-r--r--");
        assert_eq!(mode(0o040_755), "drwxr-xr-x");
        assert_eq!(mode(0o120_777), "Lrwxrwxrwx");
        assert_eq!(mode(0o041_777), "dtrwxrwxrwx");
        assert_eq!(mode(0o104_755), "urwxr-xr-x");
        assert_eq!(mode(0o010_600), "prw-------");
    }

    #[test]
    fn text_is_told_from_bytes() {
        assert_eq!(content_type(b"hello\n"), "text/plain; charset=utf-8");
        assert_eq!(content_type(&[0xc3]), "text/plain; charset=utf-8", "it was cut there");
        assert_eq!(content_type(&[0x7f, b'E', b'L', b'F', 0]), "application/octet-stream");
        assert_eq!(content_type(&[0xff, b'a']), "application/octet-stream");
    }
}
