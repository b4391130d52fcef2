//! Access to an entry of a directory tree in which a running task can place links.

use floe_errors::IfExists;
use floe_model::container::compose::is_subpath;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use sha2::{Digest, Sha256};
use std::{
    fs::{self, File, Metadata, Permissions},
    io::{self, BufRead, BufReader},
    os::{
        fd::AsRawFd,
        unix::{
            ffi::OsStrExt,
            fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
        },
    },
    path::PathBuf,
};

/// What [`Entry::content`] gives for a directory.
pub(super) const DIRECTORY: &str = "directory";

/// A name in an open directory.
pub(super) struct Entry {
    pub(super) parent: File,
    /// Leads through the descriptor of `parent`. Use it only in calls that do not follow a final link.
    pub(super) path: PathBuf,
}

impl Entry {
    /// Fails if a directory above the entry is missing or a link.
    pub(super) fn at(root: &File, path: &str) -> io::Result<Self> {
        if !is_subpath(path) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let (dir, name) = path.rsplit_once('/').unwrap_or((".", path));
        let how = OpenHow::new()
            .flags(OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
        let parent = File::from(openat2(root, dir, how)?);
        Ok(Self { path: format!("/proc/self/fd/{}/{name}", parent.as_raw_fd()).into(), parent })
    }

    /// Like [`Self::at`], with `None` for a path that does not lead through directories.
    pub(super) fn find(root: &File, path: &str) -> io::Result<Option<Self>> {
        match Self::at(root, path) {
            Err(error) if matches!(error.raw_os_error(), Some(nix::libc::ENOENT | nix::libc::ENOTDIR | nix::libc::ELOOP)) => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) fn metadata(&self) -> io::Result<Option<Metadata>> {
        self.path.symlink_metadata().if_exists()
    }

    /// Opens a regular file or a directory. Opening a device or a pipe could have effects, so the type is checked first.
    pub(super) fn open(&self) -> io::Result<File> {
        let handle = File::options().read(true).custom_flags(nix::libc::O_PATH | nix::libc::O_NOFOLLOW).open(&self.path)?;
        let kind = handle.metadata()?.file_type();
        if !kind.is_file() && !kind.is_dir() {
            return Err(io::Error::other("not a regular file"));
        }
        File::open(format!("/proc/self/fd/{}", handle.as_raw_fd()))
    }

    /// The type and digest; `None` if the entry does not exist.
    pub(super) fn content(&self) -> io::Result<Option<String>> {
        let Some(found) = self.metadata()? else { return Ok(None) };
        Ok(Some(if found.is_symlink() {
            format!("link {}", hex::encode(Sha256::digest(fs::read_link(&self.path)?.as_os_str().as_bytes())))
        } else if found.is_file() {
            let (mut hash, mut reader) = (Sha256::new(), BufReader::with_capacity(1 << 16, self.open()?));
            while let length @ 1.. = reader.fill_buf()?.len() {
                hash.update(reader.buffer());
                reader.consume(length);
            }
            hex::encode(hash.finalize())
        } else {
            if found.is_dir() { DIRECTORY } else { "special" }.to_owned()
        }))
    }

    /// Creates a directory with the owner of its parent.
    pub(super) fn create_dir(&self, mode: u32) -> io::Result<()> {
        fs::create_dir(&self.path)?;
        let (dir, above) = (self.open()?, self.parent.metadata()?);
        fchown(&dir, Some(above.uid()), Some(above.gid()))?;
        dir.set_permissions(Permissions::from_mode(mode))
    }
}
