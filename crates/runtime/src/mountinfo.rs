//! Parses the mount table of the current mount namespace.

use crate::error::{Context, SystemError};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

const PATH: &str = "/proc/thread-self/mountinfo";

/// One line of `mountinfo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MountInfo {
    pub(crate) id: String,
    /// ID of the parent mount.
    pub(crate) parent: String,
    /// The file system's device.
    pub(crate) device: String,
    /// The directory of the file system that forms the mount's root.
    pub(crate) root: PathBuf,
    /// The mount point.
    pub(crate) point: PathBuf,
    /// Propagation fields, such as `shared:N` and `master:N`.
    pub(crate) propagation: Vec<String>,
    /// The file system's type, such as `ext4` or `fuse.sshfs`.
    pub(crate) fs_type: String,
}

impl MountInfo {
    /// All mounts, in creation order.
    pub(crate) fn all() -> Result<Vec<Self>, SystemError> {
        let text = fs::read_to_string(PATH).context(|| format!("read {PATH}"))?;
        Ok(text.lines().filter_map(Self::parse).collect())
    }

    /// The mount with this ID. Later mounts, such as the secrets of a thousand tasks, are not read.
    pub(crate) fn find(id: &str) -> Result<Option<Self>, SystemError> {
        let operation = || format!("read {PATH}");
        let mut lines = BufReader::new(File::open(PATH).context(operation)?).lines();
        let line = lines.find(|line| !line.as_ref().is_ok_and(|line| line.split(' ').next() != Some(id)));
        Ok(line.transpose().context(operation)?.as_deref().and_then(Self::parse))
    }

    /// The ID of the mount that an open file is on.
    pub(crate) fn id_of(file: &impl AsRawFd) -> Result<Option<String>, SystemError> {
        let path = format!("/proc/self/fdinfo/{}", file.as_raw_fd());
        let fdinfo = fs::read_to_string(&path).context(|| format!("read {path}"))?;
        Ok(fdinfo.lines().find_map(|line| line.strip_prefix("mnt_id:")).map(|id| id.trim().to_owned()))
    }

    /// Whether it receives mount events from a master.
    pub(crate) fn is_slave(&self) -> bool {
        self.propagation.iter().any(|p| p.starts_with("master:"))
    }

    /// Whether mounts created below this one propagate to its peer group.
    pub(crate) fn is_shared(&self) -> bool {
        self.propagation.iter().any(|p| p.starts_with("shared:"))
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        let mut next = || fields.next().map(str::to_owned);
        let (id, parent, device) = (next()?, next()?, next()?);
        let (root, point) = (unescape(&next()?), unescape(&next()?));
        // Skip the mount options. The optional fields follow, up to a dash.
        next()?;
        let propagation = std::iter::from_fn(&mut next).take_while(|field| field != "-").collect();
        Some(Self { id, parent, device, root, point, propagation, fs_type: next()? })
    }
}

/// Decodes the octal escapes used for spaces and other special characters.
fn unescape(text: &str) -> PathBuf {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let octal = after.get(..3).filter(|_| *first == b'\\').and_then(|d| std::str::from_utf8(d).ok());
        match octal.and_then(|d| u8::from_str_radix(d, 8).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = after.get(3..).unwrap_or_default();
            }
            None => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    PathBuf::from(OsString::from_vec(bytes))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::path::Path;

    #[test]
    fn lines_are_read_with_and_without_optional_fields() {
        let shared = MountInfo::parse(r"36 35 98:0 /mnt1 /mnt\0402\134x rw,noatime master:1 shared:2 - ext3 /dev/root rw").unwrap();
        assert_eq!((shared.root.as_path(), shared.point.as_path()), (Path::new("/mnt1"), Path::new(r"/mnt 2\x")));
        assert_eq!((shared.device.as_str(), shared.propagation.clone()), ("98:0", vec!["master:1".to_owned(), "shared:2".to_owned()]));
        assert!(shared.is_slave() && shared.fs_type == "ext3");
        let private = MountInfo::parse("36 35 98:0 / / rw - ext3 /dev/root rw,errors=continue").unwrap();
        assert!(private.propagation.is_empty() && !private.is_slave());
        assert_eq!(MountInfo::parse("36 35"), None);
        assert!(MountInfo::all().unwrap().iter().any(|m| m.point == Path::new("/")));
    }
}
