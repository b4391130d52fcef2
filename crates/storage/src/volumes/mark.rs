//! The mark on a volume's directory: an extended attribute, which no listing shows and only the host's root can read or change.

use floe_model::volume_mark::DataMark;
use rustix::{
    fs::{Mode, OFlags, XattrFlags},
    io::Errno,
};
use std::{io, path::Path};

/// The attribute's name. Its value is `ID GENERATION`.
pub(crate) const ATTRIBUTE: &str = "trusted.floe.data";
const MAX_BYTES: usize = 128;
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// Reads a directory's mark with one system call. `None` if there is no such directory, or it has no valid mark.
pub(super) fn read(path: &Path) -> io::Result<Option<DataMark>> {
    let mut value = [0_u8; MAX_BYTES];
    // The dot triggers an automount.
    match rustix::fs::getxattr(path.join("."), ATTRIBUTE, value.as_mut_slice()) {
        Ok(length) => Ok(value.get(..length).and_then(parse)),
        Err(Errno::NODATA | Errno::NOTSUP | Errno::NOENT | Errno::NOTDIR | Errno::RANGE) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

fn parse(value: &[u8]) -> Option<DataMark> {
    let (id, generation) = std::str::from_utf8(value).ok()?.split_once(' ')?;
    let is_id = !id.is_empty() && id.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    Some(DataMark { id: is_id.then(|| id.to_owned())?, generation: generation.parse().ok()? })
}

/// Sets or removes a directory's mark durably. Returns false if the path cannot keep one: it is no directory, or its file system is
/// read-only, in memory, or without extended attributes.
pub(super) fn write(path: &Path, mark: Option<&DataMark>) -> io::Result<bool> {
    let write = || {
        let directory = rustix::fs::open(path, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
        if rustix::fs::fstatfs(&directory)?.f_type == TMPFS_MAGIC {
            return Err(Errno::NOTSUP);
        }
        match mark {
            Some(DataMark { id, generation }) => {
                rustix::fs::fsetxattr(&directory, ATTRIBUTE, format!("{id} {generation}").as_bytes(), XattrFlags::empty())?;
            }
            None => rustix::fs::fremovexattr(&directory, ATTRIBUTE)?,
        }
        rustix::fs::fsync(&directory)
    };
    match write() {
        Ok(()) | Err(Errno::NODATA) => Ok(true),
        Err(Errno::NOTSUP | Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ROFS | Errno::PERM | Errno::ACCESS) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}
