//! Interprets layer entries. A layer is a tar archive of changes to the layers below it. A name that starts with `.wh.` is a whiteout,
//! which hides a path in those layers.

use crate::limits::{MAX_ID, MAX_NAME_BYTES, MAX_PATH_BYTES};
use std::{
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
/// Prefix of the internal metadata of obsolete file systems such as AUFS.
const RESERVED: &[u8] = b".wh..wh.";
/// The ID of `nobody`, which replaces user and group IDs that do not exist in containers.
const NOBODY: u32 = 65_534;

/// The effect of a layer entry. Paths are relative to the layer's root and contain neither `.` nor `..`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The root directory.
    Root,
    /// A regular entry.
    Entry(PathBuf),
    /// Hides this path in lower layers.
    Whiteout(PathBuf),
    /// Hides this directory's contents in lower layers.
    Opaque(PathBuf),
    /// An entry that has no effect.
    Ignored,
}

/// An invalid or malicious entry path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadPath {
    #[error("the path {0:?} escapes the image through '..'")]
    Escapes(String),
    #[error("a path of {0} bytes, and at most {MAX_PATH_BYTES} are allowed")]
    TooLong(usize),
    #[error("a name of {0} bytes, and at most {MAX_NAME_BYTES} are allowed")]
    NameTooLong(usize),
    #[error("the path {0:?} contains a NUL")]
    Nul(String),
    #[error("the whiteout {0:?} has no target")]
    EmptyWhiteout(String),
}

/// Normalizes a raw archive path. By convention, absolute paths start at the image's root.
pub(crate) fn path(raw: &[u8]) -> Result<PathBuf, BadPath> {
    let printable = || String::from_utf8_lossy(raw).chars().take(200).collect();
    if raw.len() > MAX_PATH_BYTES {
        return Err(BadPath::TooLong(raw.len()));
    }
    if raw.contains(&0) {
        return Err(BadPath::Nul(printable()));
    }
    let mut path = PathBuf::new();
    for part in raw.split(|b| *b == b'/') {
        match part {
            b"" | b"." => {}
            b".." => return Err(BadPath::Escapes(printable())),
            part if part.len() > MAX_NAME_BYTES => return Err(BadPath::NameTooLong(part.len())),
            part => path.push(OsStr::from_bytes(part)),
        }
    }
    Ok(path)
}

/// Determines the effect of the entry with this path.
pub(crate) fn classify(raw: &[u8]) -> Result<Change, BadPath> {
    let path = path(raw)?;
    let Some(name) = path.file_name().map(OsStr::as_bytes) else { return Ok(Change::Root) };
    let dir = path.parent().unwrap_or(Path::new(""));
    // Entries under a whiteout are ignored.
    if dir.iter().any(|part| part.as_bytes().starts_with(WHITEOUT)) {
        return Ok(Change::Ignored);
    }
    match name.strip_prefix(WHITEOUT) {
        None => Ok(Change::Entry(path)),
        Some(_) if name == OPAQUE => Ok(Change::Opaque(dir.to_owned())),
        Some(_) if name.starts_with(RESERVED) => Ok(Change::Ignored),
        // Reject "." and "..", which would hide a different directory.
        Some(b"" | b"." | b"..") => Err(BadPath::EmptyWhiteout(path.display().to_string())),
        Some(hidden) => Ok(Change::Whiteout(dir.join(OsStr::from_bytes(hidden)))),
    }
}

/// Maps an ID to one that exists in containers, which have no IDs above [`MAX_ID`].
pub(crate) fn owner(id: u64) -> u32 {
    u32::try_from(id).ok().filter(|id| u64::from(*id) <= MAX_ID).unwrap_or(NOBODY)
}

/// Strips setuid and setgid from a file mode: they have no effect in a task unless the node allows them.
pub(crate) fn file_mode(mode: u32) -> u32 {
    mode & 0o1777
}

/// Strips setuid from a directory mode. Setgid stays because it determines the group of new files.
pub(crate) fn dir_mode(mode: u32) -> u32 {
    mode & 0o3777
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;
    use std::path::Component;

    #[test]
    fn whiteouts_are_classified() {
        let change_of = |raw: &str| classify(raw.as_bytes());
        assert_eq!(change_of("./"), Ok(Change::Root));
        assert_eq!(change_of(""), Ok(Change::Root));
        assert_eq!(change_of("./a//b/./c/"), Ok(Change::Entry("a/b/c".into())));
        assert_eq!(change_of("/etc/passwd"), Ok(Change::Entry("etc/passwd".into())));
        assert_eq!(change_of("a/.wh.b"), Ok(Change::Whiteout("a/b".into())));
        assert_eq!(change_of(".wh.b"), Ok(Change::Whiteout("b".into())));
        assert_eq!(change_of("a/.wh..wh..opq"), Ok(Change::Opaque("a".into())));
        assert_eq!(change_of(".wh..wh..opq"), Ok(Change::Opaque("".into())));
        assert_eq!(change_of(".wh..wh.plnk/1.2"), Ok(Change::Ignored));
        assert_eq!(change_of("a/.wh..wh.aufs"), Ok(Change::Ignored));
        assert_eq!(change_of("a/.wh..b"), Ok(Change::Whiteout("a/.b".into())));
    }

    #[test]
    fn invalid_and_overlong_paths_are_refused() {
        let refused = |raw: &[u8]| classify(raw).unwrap_err();
        assert!(matches!(refused(b"../etc/passwd"), BadPath::Escapes(_)));
        assert!(matches!(refused(b"a/../../b"), BadPath::Escapes(_)));
        assert!(matches!(refused(b"a/.wh..."), BadPath::EmptyWhiteout(_)));
        assert!(matches!(refused(b"a/.wh.."), BadPath::EmptyWhiteout(_)));
        assert!(matches!(refused(b".wh."), BadPath::EmptyWhiteout(_)));
        assert!(matches!(refused(b"a\0b"), BadPath::Nul(_)));
        assert!(classify(&[b'a'; MAX_NAME_BYTES]).is_ok());
        assert_eq!(refused(&[b'a'; MAX_NAME_BYTES + 1]), BadPath::NameTooLong(MAX_NAME_BYTES + 1));
        let long: Vec<u8> = b"a/".iter().copied().cycle().take(MAX_PATH_BYTES).collect();
        assert!(classify(&long).is_ok());
        assert_eq!(refused(&[long, vec![b'a']].concat()), BadPath::TooLong(MAX_PATH_BYTES + 1));
    }

    #[test]
    fn ids_and_modes_are_sanitized() {
        assert_eq!((owner(0), owner(MAX_ID), owner(MAX_ID + 1), owner(u64::MAX)), (0, 2_147_483_646, NOBODY, NOBODY));
        assert_eq!((file_mode(0o104_755), dir_mode(0o042_775)), (0o755, 0o2775));
        assert_eq!(dir_mode(0o1777), 0o1777);
    }

    proptest! {
        #[test]
        fn no_path_escapes(raw in proptest::collection::vec(prop_oneof![Just(b'/'), Just(b'.'), Just(b'w'), Just(b'h'), any::<u8>()], 0..40)) {
            let inside = |p: &Path| p.components().all(|c| matches!(c, Component::Normal(_)));
            match classify(&raw) {
                Ok(Change::Entry(p) | Change::Whiteout(p) | Change::Opaque(p)) => prop_assert!(inside(&p)),
                Ok(Change::Root | Change::Ignored) | Err(_) => {}
            }
        }
    }
}
