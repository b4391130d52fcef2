//! The directory that a layer is unpacked into. No write can escape it.
//!
//! The kernel never follows a symlink (`openat2` with BENEATH and NO_SYMLINKS). This module resolves symlinks itself, as a container would
//! see them with all lower layers: an entry `lib/x` above a layer in which `lib` links to `usr/lib` lands in `usr/lib`, and a directory
//! that the archive does not list inherits its owner and mode from the lower layers.

use crate::{error::LayerError, limits::MAX_ENTRIES};
use rustix::{
    fs::{
        AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Stat, Uid, XattrFlags, chownat, fchmod, fchown, fgetxattr, fsetxattr, fstat,
        makedev, mkdirat, mknodat, openat2, readlinkat, unlinkat,
    },
    io::Errno,
};
use std::{
    collections::VecDeque,
    ffi::{OsStr, OsString},
    fs, io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStringExt,
    },
    path::{Component, Path, PathBuf},
    rc::Rc,
};

/// The overlayfs attribute that hides same-named directories in lower layers.
const OPAQUE: &str = "trusted.overlay.opaque";
/// The kernel's limit on symlinks in one path.
const MAX_LINKS: usize = 40;
/// Resolves without following symlinks or leaving the root.
const CONFINED: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS).union(ResolveFlags::NO_MAGICLINKS);

/// A layer that is being unpacked, with its lower layers.
pub(crate) struct LayerDir {
    path: PathBuf,
    root: OwnedFd,
    /// The root directories of the lower layers, highest first.
    lowers: Vec<OwnedFd>,
    /// Caches the most recent lookup, because archives list entries directory by directory.
    last_dir: Option<(PathBuf, Rc<Dir>)>,
    /// Remaining quota of implicit directories: parent directories that the archive does not list.
    implicit_dirs_left: u64,
}

/// An open directory in the layer.
pub(crate) struct Dir {
    /// The resolved path, relative to the root.
    pub(crate) path: PathBuf,
    pub(crate) fd: OwnedFd,
}

/// The kind of file at a path.
enum Node {
    Missing,
    /// Hides the path in lower layers.
    Whiteout,
    Dir(Box<Stat>),
    Symlink(PathBuf),
    Other,
}

/// Owner and mode of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attributes {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) mode: u32,
}

const DEFAULT_DIR_ATTRIBUTES: Attributes = Attributes { uid: 0, gid: 0, mode: 0o755 };

fn open_root(path: &Path) -> Result<OwnedFd, LayerError> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    rustix::fs::open(path, flags, Mode::empty()).map_err(|e| LayerError::io(format!("open {}", path.display()), e))
}

fn open(root: BorrowedFd<'_>, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    openat2(root, path, flags | OFlags::CLOEXEC | OFlags::NOFOLLOW, Mode::empty(), CONFINED)
}

fn lookup(root: BorrowedFd<'_>, path: &Path) -> Result<Node, Errno> {
    let fd = match open(root, path, OFlags::PATH) {
        Ok(fd) => fd,
        Err(Errno::NOENT | Errno::NOTDIR) => return Ok(Node::Missing),
        Err(error) => return Err(error),
    };
    let stat = fstat(&fd)?;
    Ok(match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => Node::Dir(Box::new(stat)),
        FileType::Symlink => Node::Symlink(PathBuf::from(OsString::from_vec(readlinkat(&fd, "", Vec::new())?.into_bytes()))),
        FileType::CharacterDevice if stat.st_rdev == 0 => Node::Whiteout,
        _ => Node::Other,
    })
}

fn is_opaque(root: BorrowedFd<'_>, path: &Path) -> Result<bool, Errno> {
    let fd = open(root, path, OFlags::RDONLY | OFlags::DIRECTORY)?;
    let mut value = [0u8; 4];
    match fgetxattr(&fd, OPAQUE, &mut value[..]) {
        Ok(n) => Ok(value.get(..n) == Some(b"y")),
        Err(Errno::NODATA | Errno::RANGE | Errno::OPNOTSUPP) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Looks up a path in one lower layer. Also returns whether the lookup should continue in the layers below it.
fn lookup_in_lower(root: BorrowedFd<'_>, path: &Path) -> Result<(Node, bool), Errno> {
    let mut at = PathBuf::new();
    let mut search_lower = true;
    for part in path {
        at.push(part);
        match lookup(root, &at)? {
            Node::Missing => return Ok((Node::Missing, search_lower)),
            Node::Dir(stat) if at == path => return Ok((Node::Dir(stat), false)),
            Node::Dir(_) => search_lower &= !is_opaque(root, &at)?,
            Node::Whiteout => return Ok((Node::Whiteout, false)),
            node if at == path => return Ok((node, false)),
            // A file or symlink in place of a parent directory hides the lower layers.
            _ => return Ok((Node::Missing, false)),
        }
    }
    Ok((Node::Missing, search_lower))
}

impl LayerDir {
    /// Opens the empty directory `path` for a layer above `lowers`, which are given lowest first.
    pub(crate) fn open(path: &Path, lowers: &[PathBuf]) -> Result<Self, LayerError> {
        let lowers = lowers.iter().rev().map(|lower| open_root(lower)).collect::<Result<_, _>>()?;
        Ok(Self { path: path.to_owned(), root: open_root(path)?, lowers, last_dir: None, implicit_dirs_left: MAX_ENTRIES })
    }

    fn lookup_in_lowers(&self, path: &Path) -> Result<Node, Errno> {
        for lower in &self.lowers {
            match lookup_in_lower(lower.as_fd(), path)? {
                (Node::Missing, true) => {}
                (node, _) => return Ok(node),
            }
        }
        Ok(Node::Missing)
    }

    /// Resolves `path` to a directory in this layer, creating it and its parents if they are missing.
    pub(crate) fn dir(&mut self, path: &Path) -> Result<Rc<Dir>, LayerError> {
        if let Some((_, dir)) = self.last_dir.as_ref().filter(|(cached, _)| cached == path) {
            return Ok(dir.clone());
        }
        let at = self.resolve(path)?;
        let fd = open(self.root.as_fd(), &at, OFlags::RDONLY | OFlags::DIRECTORY).map_err(|e| path_error("open", &at, e))?;
        let dir = Rc::new(Dir { path: at, fd });
        self.last_dir = Some((path.to_owned(), dir.clone()));
        Ok(dir)
    }

    /// Resolves a path component by component, following symlinks in userspace.
    fn resolve(&mut self, path: &Path) -> Result<PathBuf, LayerError> {
        let mut pending: VecDeque<OsString> = path.iter().map(OsStr::to_owned).collect();
        let (mut at, mut links) = (PathBuf::new(), 0);
        while let Some(part) = pending.pop_front() {
            // Only symlink targets contain `..`, and the preceding components are already resolved. The root is its own parent.
            if part == ".." {
                at.pop();
                continue;
            }
            let next = at.join(&part);
            let to_error = |e: Errno| path_error("inspect", &next, e);
            let link = match lookup(self.root.as_fd(), &next).map_err(to_error)? {
                Node::Dir(_) => None,
                Node::Symlink(target) => Some(target),
                Node::Missing => match self.lookup_in_lowers(&next).map_err(to_error)? {
                    Node::Symlink(target) => Some(target),
                    Node::Dir(stat) => {
                        let attributes = Attributes { uid: stat.st_uid, gid: stat.st_gid, mode: stat.st_mode & 0o7777 };
                        self.create_implicit_dir(&next, attributes)?;
                        None
                    }
                    Node::Missing | Node::Whiteout | Node::Other => {
                        self.create_implicit_dir(&next, DEFAULT_DIR_ATTRIBUTES)?;
                        None
                    }
                },
                // This layer deleted the path and now recreates it, so the lower contents must stay hidden.
                Node::Whiteout => {
                    self.remove(&next)?;
                    self.create_implicit_dir(&next, DEFAULT_DIR_ATTRIBUTES)?;
                    self.mark_opaque(&next)?;
                    None
                }
                Node::Other => {
                    return Err(LayerError::Invalid(format!("{} lies below {}, which is not a directory", path.display(), next.display())));
                }
            };
            match link {
                None => at = next,
                Some(_) if links == MAX_LINKS => {
                    return Err(LayerError::Invalid(format!("{} goes through more than {MAX_LINKS} links", path.display())));
                }
                Some(target) => {
                    links += 1;
                    expand_symlink(&target, &mut at, &mut pending);
                }
            }
        }
        Ok(at)
    }

    /// Creates a directory that the archive does not list. These are counted, because one entry could imply thousands.
    fn create_implicit_dir(&mut self, at: &Path, attributes: Attributes) -> Result<(), LayerError> {
        self.implicit_dirs_left = self.implicit_dirs_left.checked_sub(1).ok_or(LayerError::TooManyEntries)?;
        self.create_dir(at, attributes)
    }

    fn create_dir(&self, at: &Path, attributes: Attributes) -> Result<(), LayerError> {
        let (dir, name) = self.parent(at)?;
        mkdirat(&dir, name, Mode::from_raw_mode(0o700)).map_err(|e| path_error("create directory", at, e))?;
        let fd = open(dir.as_fd(), Path::new(name), OFlags::RDONLY | OFlags::DIRECTORY).map_err(|e| path_error("open", at, e))?;
        set_attributes(&fd, attributes).map_err(|e| path_error("set the owner and mode of", at, e))
    }

    fn parent<'a>(&self, at: &'a Path) -> Result<(OwnedFd, &'a OsStr), LayerError> {
        let name = at.file_name().ok_or_else(|| LayerError::Invalid("an entry has no name".to_owned()))?;
        let parent_path = at.parent().unwrap_or(Path::new(""));
        let fd =
            open(self.root.as_fd(), parent_path, OFlags::RDONLY | OFlags::DIRECTORY).map_err(|e| path_error("open", parent_path, e))?;
        Ok((fd, name))
    }

    /// Removes this layer's entry at `name`, if any, so that a new one can be created. Returns whether the entry was a whiteout.
    pub(crate) fn clear_entry(&mut self, dir: &Dir, name: &OsStr) -> Result<bool, LayerError> {
        let at = dir.path.join(name);
        match lookup(self.root.as_fd(), &at).map_err(|e| path_error("inspect", &at, e))? {
            Node::Missing => Ok(false),
            node => {
                self.last_dir = None;
                self.remove(&at)?;
                Ok(matches!(node, Node::Whiteout))
            }
        }
    }

    fn remove(&self, at: &Path) -> Result<(), LayerError> {
        let (dir, name) = self.parent(at)?;
        match unlinkat(&dir, name, AtFlags::empty()) {
            // Removing by path is safe: only root can access the layer's parent directory, and no component of `at` is a symlink.
            Err(Errno::ISDIR) => fs::remove_dir_all(self.path.join(at)).map_err(|e| LayerError::io(format!("remove {}", at.display()), e)),
            result => result.map_err(|e| path_error("remove", at, e)),
        }
    }

    /// Applies a directory entry.
    pub(crate) fn add_dir(&mut self, dir: &Dir, name: &OsStr, attributes: Attributes) -> Result<(), LayerError> {
        let at = dir.path.join(name);
        if let Node::Dir(_) = lookup(self.root.as_fd(), &at).map_err(|e| path_error("inspect", &at, e))? {
            let fd = open(self.root.as_fd(), &at, OFlags::RDONLY | OFlags::DIRECTORY).map_err(|e| path_error("open", &at, e))?;
            return set_attributes(&fd, attributes).map_err(|e| path_error("set the owner and mode of", &at, e));
        }
        let was_whiteout = self.clear_entry(dir, name)?;
        self.create_dir(&at, attributes)?;
        if was_whiteout { self.mark_opaque(&at) } else { Ok(()) }
    }

    /// Sets the owner and mode of the root directory.
    pub(crate) fn set_root_attributes(&self, attributes: Attributes) -> Result<(), LayerError> {
        let fd = open(self.root.as_fd(), Path::new(""), OFlags::RDONLY | OFlags::DIRECTORY)
            .map_err(|e| path_error("open", Path::new("/"), e))?;
        set_attributes(&fd, attributes).map_err(|e| path_error("set the owner and mode of", Path::new("/"), e))
    }

    /// Hides a path in the lower layers. This layer's own entry stays: whiteouts only apply to lower layers.
    pub(crate) fn whiteout(&mut self, path: &Path) -> Result<(), LayerError> {
        let dir = self.dir(path.parent().unwrap_or(Path::new("")))?;
        let Some(name) = path.file_name() else { return Ok(()) };
        let at = dir.path.join(name);
        match lookup(self.root.as_fd(), &at).map_err(|e| path_error("inspect", &at, e))? {
            Node::Dir(_) => self.mark_opaque(&at),
            Node::Missing => {
                mknodat(&dir.fd, name, FileType::CharacterDevice, Mode::empty(), makedev(0, 0)).map_err(|e| path_error("hide", &at, e))
            }
            Node::Symlink(_) | Node::Other | Node::Whiteout => Ok(()),
        }
    }

    /// Hides a directory's contents in the lower layers.
    pub(crate) fn whiteout_contents(&mut self, path: &Path) -> Result<(), LayerError> {
        let dir = self.dir(path)?;
        // The root cannot be marked opaque.
        if dir.path.as_os_str().is_empty() { self.whiteout_root() } else { self.mark_opaque(&dir.path) }
    }

    /// Hides each entry of the lower root directories by name, because overlayfs ignores the opaque attribute on a root.
    fn whiteout_root(&mut self) -> Result<(), LayerError> {
        let to_error = |e: io::Error| LayerError::io("list a lower layer", e);
        let mut names = Vec::new();
        for lower in &self.lowers {
            let fd = open(lower.as_fd(), Path::new(""), OFlags::RDONLY | OFlags::DIRECTORY).map_err(|e| to_error(e.into()))?;
            for entry in rustix::fs::Dir::new(fd).map_err(|e| to_error(e.into()))? {
                names.push(OsString::from_vec(entry.map_err(|e| to_error(e.into()))?.file_name().to_bytes().to_vec()));
            }
        }
        names.iter().filter(|n| *n != "." && *n != "..").try_for_each(|name| self.whiteout(Path::new(name)))
    }

    fn mark_opaque(&self, at: &Path) -> Result<(), LayerError> {
        let fd = open(self.root.as_fd(), at, OFlags::RDONLY | OFlags::DIRECTORY).map_err(|e| path_error("open", at, e))?;
        fsetxattr(&fd, OPAQUE, b"y", XattrFlags::empty()).map_err(|e| path_error("mark as opaque", at, e))
    }

    /// Finds the target of a hard link, which must already exist in this layer. Returns its directory and name.
    pub(crate) fn hard_link_target(&mut self, path: &Path) -> Result<(Rc<Dir>, OsString), LayerError> {
        let dir = self.dir(path.parent().unwrap_or(Path::new("")))?;
        let name = path.file_name().ok_or_else(|| LayerError::Invalid("a hard link leads to the root".to_owned()))?;
        let at = dir.path.join(name);
        match lookup(self.root.as_fd(), &at).map_err(|e| path_error("inspect", &at, e))? {
            Node::Symlink(_) | Node::Other => Ok((dir, name.to_owned())),
            _ => Err(LayerError::Invalid(format!("a hard link points to {}, which is not a file in the same layer", path.display()))),
        }
    }

    /// Flushes the layer to disk.
    pub(crate) fn sync(&self) -> Result<(), LayerError> {
        let fd = open(self.root.as_fd(), Path::new(""), OFlags::RDONLY | OFlags::DIRECTORY)
            .map_err(|e| path_error("open", Path::new("/"), e))?;
        rustix::fs::syncfs(&fd).map_err(|e| path_error("write out", Path::new("/"), e))
    }
}

/// Prepends a symlink's target to the components that remain to be resolved.
fn expand_symlink(target: &Path, at: &mut PathBuf, pending: &mut VecDeque<OsString>) {
    if target.is_absolute() {
        at.clear();
    }
    let parts = target.components().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    for part in parts.rev() {
        pending.push_front(part.as_os_str().to_owned());
    }
}

fn set_attributes(fd: &OwnedFd, Attributes { uid, gid, mode }: Attributes) -> Result<(), Errno> {
    fchown(fd, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
    fchmod(fd, Mode::from_raw_mode(mode))
}

/// Sets the owner of a file that cannot be opened: a symlink or a FIFO.
pub(crate) fn set_owner(dir: &Dir, name: &OsStr, Attributes { uid, gid, .. }: Attributes) -> Result<(), LayerError> {
    chownat(&dir.fd, name, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)), AtFlags::SYMLINK_NOFOLLOW)
        .map_err(|e| path_error("set the owner and mode of", &dir.path.join(name), e))
}

/// Converts the error of an operation on a path in the layer.
pub(crate) fn path_error(what: &str, at: &Path, error: Errno) -> LayerError {
    match error {
        // These are caused by the archive, not by the node.
        Errno::LOOP | Errno::XDEV | Errno::NAMETOOLONG => LayerError::Invalid(format!("{what} {}: {error}", at.display())),
        error => LayerError::io(format!("{what} {}", at.display()), error),
    }
}
