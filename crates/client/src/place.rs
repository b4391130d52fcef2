//! Moves artifact files that a helper process downloaded into a task's directory.
//!
//! Neither side is trusted: the helper parsed untrusted input, the task may have planted symlinks anywhere, and the client is root. Every
//! path is therefore resolved beneath a descriptor on both sides, without following symlinks. Symlinks in the artifact must stay within it,
//! and special files are skipped.

use floe_node::files::{Attributes, WriteError, components, open_beneath, replace};
use floe_runtime::Project;
use nix::{
    dir::Dir,
    errno::Errno,
    fcntl::{AtFlags, OFlag, readlinkat, renameat},
    sys::stat::{Mode, SFlag, fchmod, fstat, fstatat, mkdirat},
    unistd::{Gid, Uid, UnlinkatFlags, fchown, fchownat, symlinkat, unlinkat},
};
use std::{
    ffi::{OsStr, OsString},
    fs::File,
    io::Read,
    os::{
        fd::{AsFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Component, Path},
};

/// Maximum number of files, directories and symlinks in one artifact.
const MAX_ENTRIES: u64 = 1_000_000;
/// Maximum directory depth. Each level holds descriptors open while it is processed.
const MAX_DEPTH: usize = 128;
/// Maximum size in bytes of a file that is copied rather than moved. That happens only for the task's in-memory secrets directory.
const MAX_COPIED_BYTES: u64 = 64 << 20;

/// The owner of the installed files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl Owner {
    /// The client itself.
    pub(crate) const ROOT: Owner = Owner { uid: 0, gid: 0 };
}

/// Why an artifact could not be installed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstallError {
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("{path}: {source}{}", if matches!(.source, Errno::ELOOP | Errno::ENOTDIR | Errno::EISDIR | Errno::EEXIST) { " (something else of this name is in the way)" } else { "" })]
    Syscall {
        path: String,
        #[source]
        source: Errno,
    },
    #[error("the link {path} points to {target:?}, which is outside the copied files")]
    SymlinkEscape { path: String, target: String },
    #[error("it has more than {MAX_ENTRIES} files")]
    TooManyEntries,
    #[error("its directories are more than {MAX_DEPTH} deep")]
    TooDeep,
    #[error("{0} is too large for the task's secrets")]
    TooLarge(String),
}

/// Splits a destination into its path components; empty for the task directory itself.
///
/// # Errors
/// If the path escapes the task directory.
pub(crate) fn split_destination(relative: &str) -> Result<Vec<&OsStr>, WriteError> {
    match relative.trim_end_matches('/') {
        "" | "." => Ok(Vec::new()),
        _ => components(relative).ok_or_else(|| WriteError::PathEscape(relative.to_owned())),
    }
}

/// Moves `from`, a directory's contents or a single file, to `relative` beneath `base`. Existing directories are merged, and existing files
/// are replaced.
pub(crate) fn install(from: &Path, base: &Path, relative: &str, owner: Owner) -> Result<(), InstallError> {
    let syscall_error = |source| InstallError::Syscall { path: relative.to_owned(), source };
    let open = |path: &Path| {
        nix::fcntl::open(path, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW, Mode::empty()).map_err(syscall_error)
    };
    let parts = split_destination(relative)?;
    let (stage, staged_name) = (from.parent().unwrap_or(from), from.file_name().unwrap_or_default());
    let stage = open(stage)?;
    let mut installer = Installer { owner, remaining: MAX_ENTRIES };
    let mut to = open(base)?;
    match open_beneath(&stage, staged_name, OFlag::O_DIRECTORY, Mode::empty()) {
        Ok(tree) => {
            installer.validate(&tree, 0)?;
            for part in parts {
                to = installer.ensure_dir(&to, part)?;
            }
            installer.merge(&tree, &to)
        }
        Err(Errno::ENOTDIR) => {
            let (name, parents) = parts.split_last().ok_or_else(|| syscall_error(Errno::EISDIR))?;
            for part in parents {
                to = installer.ensure_dir(&to, part)?;
            }
            installer.file(&stage, staged_name, &to, name)
        }
        Err(errno) => Err(syscall_error(errno)),
    }
}

struct Installer {
    owner: Owner,
    remaining: u64,
}

fn syscall_error(name: &OsStr) -> impl Fn(Errno) -> InstallError + '_ {
    move |source| InstallError::Syscall { path: name.to_string_lossy().into_owned(), source }
}

impl Installer {
    fn ids(&self) -> (Option<Uid>, Option<Gid>) {
        (Some(Uid::from_raw(self.owner.uid)), Some(Gid::from_raw(self.owner.gid)))
    }

    /// Opens a subdirectory on the task's side, creating it if it is missing.
    fn ensure_dir(&self, parent: &OwnedFd, name: &OsStr) -> Result<OwnedFd, InstallError> {
        let created = match mkdirat(parent.as_fd(), name, Mode::from_bits_truncate(0o755)) {
            Ok(()) => true,
            Err(Errno::EEXIST) => false,
            Err(errno) => return Err(syscall_error(name)(errno)),
        };
        let dir = open_beneath(parent, name, OFlag::O_DIRECTORY, Mode::empty()).map_err(syscall_error(name))?;
        if created {
            let (uid, gid) = self.ids();
            // Set the mode explicitly, regardless of the umask.
            fchmod(&dir, Mode::from_bits_truncate(0o755)).and_then(|()| fchown(&dir, uid, gid)).map_err(syscall_error(name))?;
        }
        Ok(dir)
    }

    /// Validates the whole tree before anything is moved.
    fn validate(&mut self, from: &OwnedFd, depth: usize) -> Result<(), InstallError> {
        if depth > MAX_DEPTH {
            return Err(InstallError::TooDeep);
        }
        for (name, kind) in entries(from)? {
            self.remaining = self.remaining.checked_sub(1).ok_or(InstallError::TooManyEntries)?;
            if kind == SFlag::S_IFDIR {
                self.validate(&open_subdir(from, &name)?, depth + 1)?;
            } else if kind == SFlag::S_IFLNK {
                let target = readlinkat(from, name.as_os_str()).map_err(syscall_error(&name))?;
                if !stays_inside(Path::new(&target), depth) {
                    let target = target.to_string_lossy().into_owned();
                    return Err(InstallError::SymlinkEscape { path: name.to_string_lossy().into_owned(), target });
                }
            }
        }
        Ok(())
    }

    fn merge(&self, from: &OwnedFd, to: &OwnedFd) -> Result<(), InstallError> {
        for (name, kind) in entries(from)? {
            match kind {
                SFlag::S_IFDIR => self.merge(&open_subdir(from, &name)?, &self.ensure_dir(to, &name)?)?,
                SFlag::S_IFREG => self.file(from, &name, to, &name)?,
                SFlag::S_IFLNK => self.copy_symlink(from, &name, to)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn file(&self, from: &OwnedFd, name: &OsStr, to: &OwnedFd, new_name: &OsStr) -> Result<(), InstallError> {
        let failed = syscall_error(new_name);
        let file = open_beneath(from, name, OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty()).map_err(&failed)?;
        let stat = fstat(&file).map_err(&failed)?;
        if SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT != SFlag::S_IFREG {
            return Err(failed(Errno::EINVAL));
        }
        let (uid, gid) = self.ids();
        fchown(&file, uid, gid).map_err(&failed)?;
        // Strip the setuid, setgid and sticky bits, which are of no use to a task.
        fchmod(&file, Mode::from_bits_truncate(stat.st_mode & 0o777)).map_err(&failed)?;
        // A file downloaded before the allocation directory existed is not in its quota project yet, so the rename would fail.
        if let Some(project) = Project::of(to) {
            project.assign(&file).map_err(|error| failed(Errno::from_raw(error.io().raw_os_error().unwrap_or_default())))?;
        }
        match renameat(from, name, to, new_name) {
            Err(Errno::EXDEV) => self.copy_file(File::from(file), stat.st_mode & 0o777, to, new_name),
            result => result.map_err(failed),
        }
    }

    /// Copies a file to another file system, namely the task's secrets directory.
    fn copy_file(&self, file: File, mode: u32, to: &OwnedFd, name: &OsStr) -> Result<(), InstallError> {
        let display_name = name.to_string_lossy();
        let mut content = Vec::new();
        let read = file.take(MAX_COPIED_BYTES + 1).read_to_end(&mut content);
        read.map_err(|source| WriteError::Io { path: display_name.clone().into_owned(), source })?;
        if content.len() as u64 > MAX_COPIED_BYTES {
            return Err(InstallError::TooLarge(display_name.into_owned()));
        }
        let attributes = Attributes { mode, uid: Some(self.owner.uid), gid: Some(self.owner.gid) };
        Ok(replace(to, name, &content, attributes, &display_name)?)
    }

    fn copy_symlink(&self, from: &OwnedFd, name: &OsStr, to: &OwnedFd) -> Result<(), InstallError> {
        let failed = syscall_error(name);
        let target = readlinkat(from, name).map_err(&failed)?;
        match unlinkat(to, name, UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(Errno::ENOENT) => {}
            Err(errno) => return Err(failed(errno)),
        }
        let (uid, gid) = self.ids();
        symlinkat(target.as_os_str(), to, name).map_err(&failed)?;
        fchownat(to, name, uid, gid, AtFlags::AT_SYMLINK_NOFOLLOW).map_err(failed)
    }
}

fn open_subdir(dir: &OwnedFd, name: &OsStr) -> Result<OwnedFd, InstallError> {
    open_beneath(dir, name, OFlag::O_DIRECTORY, Mode::empty()).map_err(syscall_error(name))
}

/// Lists a directory's entries with their file types.
fn entries(dir: &OwnedFd) -> Result<Vec<(OsString, SFlag)>, InstallError> {
    let here = OsStr::new(".");
    // Use a separate descriptor, because listing advances its offset.
    let mut listing = Dir::from_fd(open_subdir(dir, here)?).map_err(syscall_error(here))?;
    let mut found = Vec::new();
    for entry in listing.iter() {
        let entry = entry.map_err(syscall_error(here))?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            let stat = fstatat(dir, name, AtFlags::AT_SYMLINK_NOFOLLOW).map_err(syscall_error(name))?;
            found.push((name.to_owned(), SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT));
        }
    }
    Ok(found)
}

/// Whether a symlink `depth` directories deep stays within the artifact. `..` is allowed only at the start of the target, because after a
/// name its meaning depends on other symlinks.
fn stays_inside(target: &Path, depth: usize) -> bool {
    let mut parts = target.components().filter(|part| *part != Component::CurDir).peekable();
    let mut up = 0;
    while parts.next_if_eq(&Component::ParentDir).is_some() {
        up += 1;
    }
    up <= depth && parts.all(|part| matches!(part, Component::Normal(_)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::swap::while_swapped;
    use std::{
        fs,
        os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    };

    /// Creates a staging directory containing `0`, and a task directory containing `local`.
    fn create_dirs() -> (tempfile::TempDir, tempfile::TempDir) {
        let (stage, task) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(stage.path().join("0")).unwrap();
        fs::create_dir(task.path().join("local")).unwrap();
        (stage, task)
    }

    #[test]
    fn files_are_merged_into_existing_dirs() {
        let (stage, task) = create_dirs();
        let (from, target) = (stage.path().join("0"), task.path().join("local/app"));
        fs::create_dir_all(target.join("bin")).unwrap();
        fs::write(target.join("bin/old"), "old").unwrap();
        fs::create_dir(from.join("bin")).unwrap();
        fs::write(from.join("bin/app"), "app").unwrap();
        fs::set_permissions(from.join("bin/app"), fs::Permissions::from_mode(0o6755)).unwrap();
        symlink("../bin/app", from.join("bin/link")).unwrap();
        nix::unistd::mkfifo(&from.join("pipe"), Mode::S_IRWXU).unwrap();
        install(&from, task.path(), "local/app/", Owner { uid: 7, gid: 8 }).unwrap();
        assert_eq!(fs::read_to_string(target.join("bin/link")).unwrap(), "app");
        assert_eq!(fs::read_to_string(target.join("bin/old")).unwrap(), "old");
        let stat = fs::metadata(target.join("bin/app")).unwrap();
        assert_eq!((stat.uid(), stat.gid(), stat.mode() & 0o7777), (7, 8, 0o755));
        assert!(!target.join("pipe").exists());
        // A single file is installed as the destination itself.
        fs::write(stage.path().join("1"), "one").unwrap();
        install(&stage.path().join("1"), task.path(), "local/app/conf", Owner::ROOT).unwrap();
        assert_eq!(fs::read_to_string(target.join("conf")).unwrap(), "one");
    }

    #[test]
    fn neither_source_nor_destination_can_escape() {
        let (stage, task) = create_dirs();
        let outside = tempfile::tempdir().unwrap();
        let from = stage.path().join("0");
        fs::write(from.join("file"), "x").unwrap();
        symlink(outside.path(), task.path().join("local/link")).unwrap();
        let error_for = |to: &str| install(&from, task.path(), to, Owner::ROOT).unwrap_err().to_string();
        assert!(error_for("local/link").contains("in the way"));
        assert!(error_for("local/link/deeper").contains("in the way"));
        for outside in ["../x", "local/../../x", "/etc"] {
            assert!(error_for(outside).contains("not below the task's directory"), "{outside}");
        }
        symlink(outside.path(), from.join("bad")).unwrap();
        assert!(error_for("local").contains("outside the copied files"));
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
        // A compromised helper may leave a symlink in place of its files.
        symlink(outside.path(), stage.path().join("1")).unwrap();
        install(&stage.path().join("1"), task.path(), "local/x", Owner::ROOT).unwrap_err();
    }

    #[test]
    fn symlinks_must_stay_inside_the_artifact() {
        for (target, depth) in [("a", 0), ("./a/b", 0), ("../a", 1), ("../../a/b", 2), ("..", 1), (".", 0)] {
            assert!(stays_inside(Path::new(target), depth), "{target} {depth}");
        }
        for (target, depth) in [("/a", 0), ("..", 0), ("../a", 0), ("../../a", 1), ("a/../b", 3), ("../a/..", 3)] {
            assert!(!stays_inside(Path::new(target), depth), "{target} {depth}");
        }
    }

    #[test]
    fn dir_depth_is_limited() {
        for (depth, is_accepted) in [(MAX_DEPTH, true), (MAX_DEPTH + 1, false)] {
            let (stage, task) = create_dirs();
            fs::create_dir_all(stage.path().join("0").join("d/".repeat(depth))).unwrap();
            assert_eq!(install(&stage.path().join("0"), task.path(), "local", Owner::ROOT).is_ok(), is_accepted, "{depth}");
        }
    }
    #[test]
    fn racing_symlink_swap_cannot_redirect_files() {
        let (stage, task) = create_dirs();
        let outside = tempfile::tempdir().unwrap();
        let (dir, link) = (task.path().join("local/app"), task.path().join("local/link"));
        fs::create_dir(&dir).unwrap();
        symlink(outside.path(), &link).unwrap();
        while_swapped(&dir, &link, || {
            fs::write(stage.path().join("0/file"), "").unwrap();
            install(&stage.path().join("0"), task.path(), "local/app/deeper", Owner::ROOT).is_ok()
        });
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}
