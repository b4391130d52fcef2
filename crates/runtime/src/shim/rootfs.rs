//! Builds a container's root file system, as host root in the shim's own mount namespace. The base is either an image's layers, or for
//! `exec` an empty directory with read-only mounts of the host's programs (the host view). The task's directories and volumes are mounted on
//! top.
//!
//! It is built before libcontainer starts because the data directory may be below a directory that only root can enter, and because mounts
//! in the shim's namespace disappear with its last process, however that exits, so nothing can leak on the host.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::Mode;
use nix::unistd::{Gid, Uid, fchown};

use super::container::MOUNTED_INSIDE;
use super::overlay::Overlays;
use super::{StartError, idmap, image};
use super::{task_dir, volumes, writable_root};
use crate::cgroup::{Cgroup, Layout};
use crate::error::{Context, SystemError};
use crate::ids::{IdMap, MAX_ID};
use crate::mount::{Access, DetachedTree, Root, fd_path, mount_new, set_propagation};
use crate::secrets::unmount;
use crate::spec::{Bind, DEFAULT_EXEC_USER, DEFAULT_IMAGE_USER, ImageRoot, SHM_DIR, TaskSpec, ViewEntry};
use crate::user::{self, Identity};

/// Mount point of the task's file system, in the shim's mount namespace only. Every parent directory must be world-accessible, because the
/// container's root is unprivileged on the host.
pub(super) const ROOTFS: &str = "/run/floe/shim/rootfs";
/// Shared by all agents of the machine. A server with a restrictive umask creates it without access for other users.
const RUN_DIR: &str = "/run/floe";
/// Mount point of the shim's private tmpfs, which holds all of these paths. That includes libcontainer's configuration and state, which the
/// task cannot see. They contain the task's environment, and need no cleanup because the tmpfs disappears with the shim's mount namespace.
pub(super) const SHIM_TMPFS: &str = "/run/floe/shim";
/// Mount point of an image's scratch directory.
pub(super) const SCRATCH: &str = "/run/floe/shim/u";
/// A copy of the job's mount at `/dev/shm`. The container's `/dev` hides the original, so libcontainer mounts this one again.
pub(super) const JOB_SHM: &str = "/run/floe/shim/shm";
/// libcontainer's configuration.
pub(super) const BUNDLE: &str = "/run/floe/shim/bundle";
/// libcontainer's state.
pub(super) const STATE: &str = "/run/floe/shim/state";
/// The dynamic linker's cache. Device hooks rewrite it, which a bind mount would prevent.
const LIBRARY_CACHE: &str = "/etc/ld.so.cache";
/// The tmpfs holds only mount points and a few small files; a job cannot fill it.
const SHIM_TMPFS_OPTIONS: &str = "mode=0755,size=32m,nr_inodes=32768";

/// A task's file system, ready for device hooks.
pub(super) struct Rootfs {
    pub(super) root: Root,
    pub(super) identity: Identity,
    pub(super) user_namespace: OwnedFd,
    pub(super) overlays: Overlays,
}

/// Builds the file system at [`ROOTFS`] and resolves the task's user, who may be defined in it.
pub(super) fn build(spec: &TaskSpec, cgroup: &Cgroup) -> Result<Rootfs, StartError> {
    enter_mount_namespace()?;
    let user_namespace = idmap::user_namespace(spec.host_root_id())?;
    let (root, identity) = match &spec.image {
        Some(image) => {
            let root = image::mount(spec, image, &user_namespace)?;
            let mut identity = user::resolve_in_image(&root, spec.user.as_deref().unwrap_or(DEFAULT_IMAGE_USER))?;
            let added = user::groups_in_image(&root, &image.groups)?;
            if let Some(gid) = added.iter().copied().find(|gid| *gid > MAX_ID) {
                return Err(StartError::IdOutOfRange { uid: identity.uid, gid });
            }
            identity.groups.extend(added);
            (root, identity)
        }
        None => (empty_root(spec)?, user::resolve(spec.user.as_deref().unwrap_or(DEFAULT_EXEC_USER))?),
    };
    if identity.uid > MAX_ID || identity.gid > MAX_ID {
        return Err(StartError::IdOutOfRange { uid: identity.uid, gid: identity.gid });
    }
    super::named_volumes::create_missing(spec, &root, (identity.uid, identity.gid))?;
    let mut builder = Builder { root, spec, identity, user_namespace, sources: Vec::new(), overlays: Overlays::default() };
    match &spec.image {
        Some(image) => builder.add_image_files(image)?,
        None => builder.add_host_files()?,
    }
    image::set_network_sysctls(spec)?;
    builder.mount_task_dirs()?;
    let (private, propagating) = volumes::ordered_mounts(spec);
    builder.mount_all(&private)?;
    builder.mount_device_files()?;
    mount_sysfs(spec)?;
    if spec.options.host_cgroups {
        builder.mount_read_only(Path::new("/sys/fs/cgroup"), Path::new("/sys/fs/cgroup"))?;
    } else {
        mount_cgroup_view(cgroup)?;
    }
    // Stop later host mounts from propagating to the task.
    set_propagation(Path::new(SHIM_TMPFS), MsFlags::MS_PRIVATE)?;
    builder.mount_all(&propagating)?;
    if spec.mounts_shm() {
        copy_shm_mount(&builder.root)?;
    }
    spec.options.writable_root.as_deref().map_or(Ok(()), writable_root::restore)?;
    if let Some(dir) = &spec.allocs_mount {
        unmount(dir)?;
    }
    let Builder { root, identity, user_namespace, overlays, .. } = builder;
    Ok(Rootfs { root, identity, user_namespace, overlays })
}

fn copy_shm_mount(root: &Root) -> Result<(), SystemError> {
    let mounted = root.find(Path::new(SHM_DIR)).context(|| format!("find {SHM_DIR}"))?;
    fs::create_dir(JOB_SHM).context(|| format!("create {JOB_SHM}"))?;
    DetachedTree::clone_of(&fd_path(&mounted))?.attach(open_dir(Path::new(JOB_SHM))?.as_fd())
}

/// Creates the empty root of a task without an image. It is made a mount point because hooks call `pivot_root` on it.
fn empty_root(spec: &TaskSpec) -> Result<Root, SystemError> {
    let path = Path::new(ROOTFS);
    let on_disk = spec.options.writable_root.as_deref().map(writable_root::create).transpose()?;
    let tree = DetachedTree::clone_of(on_disk.as_deref().unwrap_or(path))?;
    tree.restrict(Access::READ_WRITE)?;
    tree.attach(open_dir(path)?.as_fd())?;
    Root::open(path)
}

fn allow_traversal(dir: &str) -> io::Result<()> {
    let mode = fs::metadata(dir)?.permissions().mode();
    if mode & 0o011 == 0o011 { Ok(()) } else { fs::set_permissions(dir, Permissions::from_mode(mode | 0o011)) }
}

/// Enters a new mount namespace. It is a slave, so host unmounts still reach the shim and it does not keep file systems busy.
fn enter_mount_namespace() -> Result<(), SystemError> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o755).create(SHIM_TMPFS).context(|| format!("create {SHIM_TMPFS}"))?;
    allow_traversal(RUN_DIR).context(|| format!("make {RUN_DIR} accessible to tasks"))?;
    unshare(CloneFlags::CLONE_NEWNS).context(|| "create a mount namespace")?;
    set_propagation(Path::new("/"), MsFlags::MS_SLAVE)?;
    mount_new("tmpfs", Path::new(SHIM_TMPFS), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, SHIM_TMPFS_OPTIONS)?;
    for (path, mode) in [(ROOTFS, 0o755), (BUNDLE, 0o700), (STATE, 0o700)] {
        fs::DirBuilder::new().mode(mode).create(path).context(|| format!("create {path}"))?;
    }
    Ok(())
}

pub(super) struct Builder<'a> {
    pub(super) root: Root,
    pub(super) spec: &'a TaskSpec,
    identity: Identity,
    pub(super) user_namespace: OwnedFd,
    /// The directories mounted so far, in order. Each container path is paired with its source directory, opened without ID mapping, or
    /// with `None` if nothing may be created in it.
    pub(super) sources: Vec<(PathBuf, Option<Root>)>,
    pub(super) overlays: Overlays,
}

impl Builder<'_> {
    /// Adds the host's programs and the few files that they need.
    fn add_host_files(&mut self) -> Result<(), SystemError> {
        for dir in ["proc", "sys", "dev", "etc", "run", "var", "var/tmp"] {
            self.root.ensure_dir(&Path::new("/").join(dir))?;
        }
        self.mount_store_paths()?;
        self.mount_host_view()?;
        self.generate_files()?;
        if !self.spec.devices.hooks.is_empty() {
            self.overlay_view_for_hooks()?;
        }
        self.merge_task_dir()
    }

    /// Makes the host view's directories writable with overlays, because hooks create symlinks beside the host's libraries. `/nix`, `/run`
    /// and `/etc` get no overlay, so that the task sees changes made there while it runs.
    fn overlay_view_for_hooks(&mut self) -> Result<(), SystemError> {
        for entry in &self.spec.host_view {
            let is_live = ["/nix", "/run", "/etc"].iter().any(|dir| entry.container.starts_with(dir));
            if !is_live && entry.host.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
                self.overlays.make_writable(&self.root, &entry.container)?;
            }
        }
        Ok(())
    }

    /// Mounts the task's Nix store paths. A store path that is a symlink is recreated instead of followed, so that it resolves inside the
    /// container and its author cannot choose which host path gets mounted.
    fn mount_store_paths(&self) -> Result<(), SystemError> {
        for path in &self.spec.store_paths {
            let operation = || format!("find {}, which the task needs from the Nix store", path.display());
            let source = self.spec.store_sources.get(path).unwrap_or(path);
            if fs::symlink_metadata(source).context(operation)?.is_symlink() {
                self.create_symlink(path, &fs::read_link(source).context(operation)?)?;
            } else {
                self.mount_read_only(source, path)?;
            }
        }
        Ok(())
    }

    /// Adds what an image cannot provide, such as its host name and resolver files. All other files come from the image.
    fn add_image_files(&self, image: &ImageRoot) -> Result<(), SystemError> {
        super::image_volumes::mount(&self.root, image)?;
        let hostname = Some(format!("{}\n", self.spec.container_hostname()));
        for (name, content) in [("resolv.conf", &self.spec.resolv_conf), ("hosts", &self.spec.hosts), ("hostname", &hostname)] {
            // Skipped if the host has no such file either.
            if let Some(content) = content.clone().map(String::into_bytes).or_else(|| fs::read(Path::new("/etc").join(name)).ok()) {
                image::mount_etc_file(&self.root, self.spec, name, &content)?;
            }
        }
        self.create_symlink(Path::new("/etc/mtab"), Path::new("/proc/mounts"))?;
        for tmpfs in &image.tmpfs {
            self.root.ensure_dir(&tmpfs.destination)?;
        }
        if let Some(dir) = self.spec.work_dir.as_ref().filter(|dir| !MOUNTED_INSIDE.iter().any(|mount| dir.starts_with(mount))) {
            self.root.ensure_dir(dir)?;
        }
        Ok(())
    }

    /// Mounts the host view. Symlinks come last, so that they can stay symlinks if their target is in the view.
    fn mount_host_view(&self) -> Result<(), SystemError> {
        let mut links = Vec::new();
        for entry in &self.spec.host_view {
            match fs::symlink_metadata(&entry.host) {
                Err(_) => {}
                Ok(_) if entry.container == Path::new(LIBRARY_CACHE) && !self.spec.devices.hooks.is_empty() => {
                    self.copy_library_cache(&entry.host)?
                }
                Ok(metadata) if metadata.is_symlink() => links.push(entry),
                Ok(_) => self.mount_read_only(&entry.host, &entry.container)?,
            }
        }
        links.into_iter().try_for_each(|entry| self.mirror_link(entry))
    }

    /// Copies the dynamic linker's cache together with ldconfig's configuration, so that a hook which rebuilds the cache keeps the host's
    /// library directories.
    fn copy_library_cache(&self, cache: &Path) -> Result<(), SystemError> {
        self.copy(cache, Path::new(LIBRARY_CACHE))?;
        let included = fs::read_dir("/etc/ld.so.conf.d").into_iter().flatten().flatten().map(|entry| entry.path());
        let is_in_host_view = |file: &Path| self.spec.host_view.iter().any(|entry| file.starts_with(&entry.container));
        let mut files = included.chain([PathBuf::from("/etc/ld.so.conf")]).filter(|file| file.is_file() && !is_in_host_view(file));
        files.try_for_each(|file| self.copy(&file, &file))
    }

    /// Gives the task a private copy of a host file.
    fn copy(&self, host: &Path, container: &Path) -> Result<(), SystemError> {
        let file = self.root.ensure_file(container)?;
        fs::copy(host, fd_path(&file)).context(|| format!("copy {} for the task", host.display())).map(drop)
    }

    fn mirror_link(&self, entry: &ViewEntry) -> Result<(), SystemError> {
        // A dangling symlink on the host counts as a missing entry.
        let Ok(target) = fs::canonicalize(&entry.host) else { return Ok(()) };
        if self.root.find(&target).is_err() {
            return self.mount_read_only(&target, &entry.container);
        }
        self.create_symlink(&entry.container, &target)
    }

    /// Creates a symlink, unless the path already exists.
    pub(super) fn create_symlink(&self, container: &Path, target: &Path) -> Result<(), SystemError> {
        let (Some(parent), Some(name)) = (container.parent(), container.file_name()) else { return Ok(()) };
        let parent = self.root.ensure_dir(parent)?;
        match nix::unistd::symlinkat(target, parent.as_fd(), name) {
            Err(nix::Error::EEXIST) => Ok(()),
            result => result
                .and_then(|()| self.root.chown_new(parent.as_fd(), name))
                .context(|| format!("link {} in the task's file system", container.display())),
        }
    }

    fn mount_read_only(&self, host: &Path, container: &Path) -> Result<(), SystemError> {
        let tree = DetachedTree::clone_of(host)?;
        tree.restrict(Access::READ_ONLY)?;
        self.attach(tree, host, container)
    }

    pub(super) fn attach(&self, tree: DetachedTree, host: &Path, container: &Path) -> Result<(), SystemError> {
        let target = if host.is_dir() { self.root.ensure_dir(container)? } else { self.root.ensure_file(container)? };
        // Refuse to mount on the root, to which a symlink in the image may point. That would hide the validated root from later path-based
        // mounts.
        if fs::read_link(fd_path(&target)).is_ok_and(|path| path == Path::new(ROOTFS)) {
            return Err(SystemError::new(
                format!("mount at {}", container.display()),
                std::io::Error::other("it leads to the root of the image"),
            ));
        }
        tree.attach(target.as_fd())
    }

    fn generate_files(&self) -> Result<(), SystemError> {
        let files = [("resolv.conf", self.spec.resolv_conf.as_deref()), ("hosts", self.spec.hosts.as_deref())];
        for (name, content) in files {
            let container = Path::new("/etc").join(name);
            match content {
                Some(content) => {
                    let path = Path::new(ROOTFS).join("etc").join(name);
                    fs::write(&path, content).context(|| format!("write {} for the task", container.display()))?;
                }
                None => self.mirror_link(&ViewEntry { host: container.clone(), container })?,
            }
        }
        let hostname = format!("{}\n", self.spec.container_hostname());
        fs::write(Path::new(ROOTFS).join("etc/hostname"), hostname).context(|| "write /etc/hostname for the task")?;
        // Some programs use /var/tmp for files too large for /tmp; here both are the task's own directory.
        let var_tmp = Path::new(ROOTFS).join("var/tmp");
        fs::remove_dir(&var_tmp).and_then(|()| symlink("/tmp", &var_tmp)).context(|| "link /var/tmp for the task")
    }

    fn mount_task_dirs(&mut self) -> Result<(), SystemError> {
        let dirs = &self.spec.dirs;
        self.mount_alloc_dir(&dirs.alloc)?;
        self.mount_private_dir(&dirs.local, "/local", Access::READ_WRITE)?;
        self.mount_private_dir(&dirs.secrets, "/secrets", Access::READ_WRITE_NO_EXEC)?;
        // An image has its own /tmp, which may have content.
        if self.spec.image.is_some() { Ok(()) } else { self.mount_private_dir(&dirs.tmp, "/tmp", Access::READ_WRITE) }
    }

    /// Mounts a directory that is private to this task, and makes the task's user its owner.
    fn mount_private_dir(&mut self, host: &Path, container: &str, access: Access) -> Result<(), SystemError> {
        let mapped = self.mount_mapped(host, Path::new(container), access)?;
        self.sources.push((container.into(), Some(Root::open(host)?)));
        let ids = IdMap(if mapped { 0 } else { self.spec.host_root_id() });
        let dir = open_dir(host)?;
        let (uid, gid) = (Uid::from_raw(ids.to_host(self.identity.uid)), Gid::from_raw(ids.to_host(self.identity.gid)));
        fchown(dir.as_fd(), Some(uid), Some(gid)).context(|| format!("chown {} to the task's user", host.display()))
    }

    /// Mounts the directory shared by all tasks of the allocation, whatever their users. Other host users cannot reach it, because the
    /// allocation directory above it is inaccessible to them. The logs are read-only, so that a task cannot rewrite files that the shim
    /// appends to.
    fn mount_alloc_dir(&mut self, host: &Path) -> Result<(), SystemError> {
        self.mount_mapped(host, Path::new("/alloc"), Access::READ_WRITE)?;
        self.sources.push(("/alloc".into(), Some(Root::open(host)?)));
        for name in ["", "data", "tmp"] {
            match open_dir(&host.join(name)) {
                Ok(dir) => File::from(dir)
                    .set_permissions(Permissions::from_mode(0o777))
                    .context(|| format!("open {} to all tasks", host.join(name).display()))?,
                Err(error) if !name.is_empty() && error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        match self.spec.logs.dir.strip_prefix(host) {
            Ok(inside) if !inside.as_os_str().is_empty() && !self.spec.logs.disabled => {
                // Resolve the log directory within the allocation's shared directory and mount it by descriptor, because another task of
                // the allocation may replace it with a symlink at any time.
                let fd = Root::open(host)?.find(inside).context(|| format!("find {} to mount it", self.spec.logs.dir.display()))?;
                self.mount_read_only(&fd_path(&fd), &Path::new("/alloc").join(inside))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn bind(&mut self, bind: &Bind) -> Result<(), StartError> {
        let access = Access { read_only: bind.read_only, no_exec: bind.no_exec };
        let operation = || format!("find {} to mount it at {}", bind.source.display(), bind.destination.display());
        // Kept open until it is mounted, because `source` refers to the descriptor.
        let fd;
        let source = match &bind.below {
            Some(dir) if dir == self.spec.dirs.task() => {
                if bind.source.as_os_str().is_empty() {
                    return Ok(self.mount_task_dir(&bind.destination, access)?);
                }
                fd = task_dir::open_below(dir, &bind.source)?;
                fd_path(&fd)
            }
            Some(base) => {
                fd = Root::open(base)?.ensure_dir(&bind.source)?;
                fd_path(&fd)
            }
            None => {
                if bind.create && bind.source.symlink_metadata().is_err() {
                    let created = fs::DirBuilder::new().recursive(true).mode(0o755).create(&bind.source);
                    created.context(|| format!("create {} to mount it at {}", bind.source.display(), bind.destination.display()))?;
                }
                fs::canonicalize(&bind.source).context(operation)?
            }
        };
        self.make_mount_point(&bind.destination, source.is_dir())?;
        if bind.below.is_some() {
            self.mount_mapped(&source, &bind.destination, access)?;
        } else {
            self.mount_host_path(&source, &source, &bind.destination, access)?;
        }
        let may_write = source.is_dir() && (!bind.read_only || bind.below.is_some());
        self.sources.push((bind.destination.clone(), may_write.then(|| Root::open(&source.join("."))).transpose()?));
        Ok(())
    }

    /// Mounts the files that devices require, without an ID map, so that libraries and sockets keep their host owners.
    fn mount_device_files(&mut self) -> Result<(), SystemError> {
        for mount in &self.spec.devices.mounts {
            let source = fs::canonicalize(&mount.source)
                .context(|| format!("find {} of a device to mount it at {}", mount.source.display(), mount.destination.display()))?;
            self.make_mount_point(&mount.destination, source.is_dir())?;
            self.overlays.allow_creating(&self.root, &mount.destination)?;
            let tree = DetachedTree::clone_of(&source)?;
            tree.restrict(Access { read_only: mount.read_only, no_exec: mount.no_exec })?;
            self.attach(tree, &source, &mount.destination)?;
        }
        Ok(())
    }

    /// If `destination` is below an already mounted directory, creates the mount point in that directory's source. It cannot be created
    /// through the ID-mapped mount, where host root has no ID and so cannot own files. The lookup is confined to the source, so a symlink
    /// left by a task cannot escape it. A read-only directory of the host view gets an overlay instead.
    pub(super) fn make_mount_point(&mut self, destination: &Path, is_dir: bool) -> Result<(), SystemError> {
        let enclosing = self.sources.iter().rev().find_map(|(at, source)| Some((destination.strip_prefix(at).ok()?, source)));
        if let Some((inside, Some(root))) = enclosing {
            drop(if is_dir { root.ensure_dir(inside)? } else { root.ensure_file(inside)? });
        } else if enclosing.is_none() && self.spec.image.is_none() {
            self.overlays.allow_creating(&self.root, destination)?;
        }
        Ok(())
    }

    /// ID-maps the tree if needed, and returns whether the task will see the on-disk owners. A task in the host's user namespace needs no
    /// mapping and must not get one: a bind mount that a CSI plugin makes from a mapped mount could not be mapped for another task.
    pub(super) fn map_ids(&self, tree: &DetachedTree) -> Result<bool, SystemError> {
        Ok(!self.spec.has_user_namespace() || tree.map_ids(self.user_namespace.as_fd())?)
    }

    /// Mounts a path, ID-mapped if the file system supports that. Returns whether it did.
    pub(super) fn mount_mapped(&self, host: &Path, container: &Path, access: Access) -> Result<bool, SystemError> {
        let tree = DetachedTree::clone_of(host)?;
        tree.restrict(access)?;
        let mapped = self.map_ids(&tree)?;
        self.attach(tree, host, container)?;
        Ok(mapped)
    }
}

/// Opens a directory without following a symlink, because a task may have replaced it.
fn open_dir(path: &Path) -> Result<OwnedFd, SystemError> {
    nix::fcntl::open(path, OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())
        .context(|| format!("open directory {}", path.display()))
}

/// Mounts sysfs for the task. It shows the devices of the mounter's network namespace, and the shim has already joined the task's. Only the
/// namespace's owner may mount it, so this cannot be done inside the container.
fn mount_sysfs(spec: &TaskSpec) -> Result<(), SystemError> {
    let mut flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    flags.set(MsFlags::MS_RDONLY, !spec.is_privileged());
    mount_new("sysfs", &Path::new(ROOTFS).join("sys"), flags, "")
}

/// Mounts the task's own cgroup read-only at `/sys/fs/cgroup`, because programs size themselves by the limits there.
fn mount_cgroup_view(cgroup: &Cgroup) -> Result<(), SystemError> {
    let target = Path::new("/sys/fs/cgroup");
    let root = Root::open(Path::new(ROOTFS))?;
    // Some kernels have no cgroup directory in sysfs.
    let Ok(mount_point) = root.find(target) else { return Ok(()) };
    match cgroup.layout() {
        Layout::V2 { root: hierarchy } => {
            let view = DetachedTree::clone_of(&hierarchy.join(cgroup.path()))?;
            view.restrict(Access::READ_ONLY)?;
            view.attach(mount_point.as_fd())
        }
        Layout::V1 { hierarchies } => {
            mount_new(
                "tmpfs",
                &Path::new(ROOTFS).join("sys/fs/cgroup"),
                MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC,
                "mode=0755,size=64k",
            )?;
            for hierarchy in hierarchies {
                let dir = hierarchy.root.join(cgroup.path());
                if !hierarchy.controllers.is_empty() && dir.is_dir() {
                    let name = hierarchy.root.file_name().unwrap_or(OsStr::new("cgroup"));
                    let view = DetachedTree::clone_of(&dir)?;
                    view.restrict(Access::READ_ONLY)?;
                    view.attach(root.ensure_dir(&target.join(name))?.as_fd())?;
                }
            }
            Ok(())
        }
    }
}

/// Looks up a path, such as one from `command::candidates`, inside the task's file system.
pub(super) fn probe(root: &Root, path: &Path) -> io::Result<Option<fs::Metadata>> {
    match root.find(path) {
        Ok(fd) => File::from(fd).metadata().map(Some),
        Err(nix::Error::ENOENT | nix::Error::ENOTDIR) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The rootfs path for the container's configuration.
pub(super) fn path() -> PathBuf {
    PathBuf::from(ROOTFS)
}
