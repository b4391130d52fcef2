//! File metadata: directory listings, Go-style mode strings and content type detection.

use super::open::{ResolvedPath, file_type, resolve};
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
    let dir = resolve(root, path)?.open_dir(path)?;
    let mut reader = Dir::from_fd(dir.try_clone().map_err(|e| NodeError::Failed(format!("list {path:?}: {e}")))?).map_err(failed)?;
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
        // Skip entries that were removed after they were listed.
        if let Ok(stat) = fstatat(dir.as_fd(), name, AtFlags::AT_SYMLINK_NOFOLLOW) {
            entries.push(file_info(name.to_string_lossy().into_owned(), &stat));
        }
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

/// The metadata of one file or directory.
pub(super) fn info(root: &Path, path: &str) -> Result<AllocFileInfo, NodeError> {
    let resolved = resolve(root, path)?;
    let name = resolved.path.file_name().map_or_else(|| "/".to_owned(), |name| name.to_string_lossy().into_owned());
    let content_type = sniff(&resolved, path)?;
    Ok(AllocFileInfo { content_type, ..file_info(name, &resolved.stat) })
}

fn sniff(resolved: &ResolvedPath, path: &str) -> Result<String, NodeError> {
    if !resolved.is_file() {
        return Ok(String::new());
    }
    let mut head = vec![0; SNIFFED_BYTES];
    let read = File::from(resolved.open_file(path)?).read_at(&mut head, 0).map_err(|e| NodeError::Failed(format!("read {path:?}: {e}")))?;
    head.truncate(read);
    Ok(content_type(&head).to_owned())
}

/// Content is text if it is UTF-8, apart from a truncated last character, and has no control characters.
fn content_type(head: &[u8]) -> &'static str {
    let valid = match std::str::from_utf8(head) {
        Ok(_) => true,
        Err(error) => error.error_len().is_none(),
    };
    let controls = head.iter().any(|b| b.is_ascii_control() && !matches!(b, b'\t' | b'\n' | b'\r' | 0x0c | 0x1b));
    if valid && !controls { "text/plain; charset=utf-8" } else { "application/octet-stream" }
}

fn file_info(name: String, stat: &FileStat) -> AllocFileInfo {
    AllocFileInfo {
        name,
        is_dir: file_type(stat.st_mode) == SFlag::S_IFDIR,
        size: u64::try_from(stat.st_size).unwrap_or(0),
        file_mode: format_mode(stat.st_mode),
        mod_time: Timestamp(stat.st_mtime.saturating_mul(1_000_000_000).saturating_add(stat.st_mtime_nsec)),
        content_type: String::new(),
    }
}

/// Formats a mode like Go: a letter for the file type and each special bit, or else a dash, then nine permission characters.
fn format_mode(bits: u32) -> String {
    let kinds = [
        (SFlag::S_IFDIR, "d"),
        (SFlag::S_IFLNK, "L"),
        (SFlag::S_IFBLK, "D"),
        (SFlag::S_IFIFO, "p"),
        (SFlag::S_IFSOCK, "S"),
        (SFlag::S_IFCHR, "Dc"),
    ];
    let mut text: String = kinds.iter().find(|(k, _)| file_type(bits) == *k).map_or("", |(_, letter)| letter).to_owned();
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
    fn modes_are_formatted_like_go() {
        assert_eq!(format_mode(0o100_644), "-rw-r--r--");
        assert_eq!(format_mode(0o040_755), "drwxr-xr-x");
        assert_eq!(format_mode(0o120_777), "Lrwxrwxrwx");
        assert_eq!(format_mode(0o041_777), "dtrwxrwxrwx");
        assert_eq!(format_mode(0o104_755), "urwxr-xr-x");
        assert_eq!(format_mode(0o010_600), "prw-------");
    }

    #[test]
    fn text_is_distinguished_from_binary() {
        assert_eq!(content_type(b"hello\n"), "text/plain; charset=utf-8");
        assert_eq!(content_type(&[0xc3]), "text/plain; charset=utf-8", "a truncated character is still text");
        assert_eq!(content_type(&[0x7f, b'E', b'L', b'F', 0]), "application/octet-stream");
        assert_eq!(content_type(&[0xff, b'a']), "application/octet-stream");
    }
}
