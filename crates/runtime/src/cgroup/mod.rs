//! Creates, joins, kills and removes a task's cgroup. Supports cgroup v1, hybrid and v2 hosts.
//!
//! This is not left to libcontainer because a cgroup outlives a killed shim, so another process must be able to list, kill and remove its
//! contents, and because `raw_exec` tasks need a cgroup without a container.

mod cpuset;
mod layout;
mod limits;
mod protection;
mod stats;
mod unified;

use std::collections::{BTreeMap, btree_map::Entry};
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use floe_errors::IfExists;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

pub use layout::{Hierarchy, Layout, REQUIRED_CONTROLLERS};
pub use stats::TaskStats;

use crate::error::{Context, SystemError};
use crate::process;
use crate::spec::Resources;

/// How long cleanup waits for killed processes to disappear. A process in an uninterruptible system call cannot be killed.
pub(crate) const KILL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a killed process may take to exit after it has left its cgroup's process list.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval while a cgroup empties: v1 has no event for the exit of the last process.
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Pidfds of a cgroup's processes. Cgroup v2 stops listing a process once it starts to exit, so waiting for one requires a pidfd opened
/// earlier.
#[derive(Default)]
pub(crate) struct TrackedProcesses(BTreeMap<i32, OwnedFd>);

/// Lets a process join a cgroup from a mount namespace that lacks the host's hierarchies.
pub(crate) struct Entrance(Vec<(fs::File, PathBuf)>);

impl Entrance {
    /// As [`Cgroup::join`].
    pub(crate) fn join(&self) -> Result<(), SystemError> {
        for (file, path) in &self.0 {
            nix::unistd::write(file, b"0").context(|| format!("move the process into {}", path.display()))?;
        }
        Ok(())
    }
}

/// A cgroup, with the same relative path in every hierarchy.
#[derive(Debug, Clone)]
pub struct Cgroup {
    layout: &'static Layout,
    path: PathBuf,
}

impl Cgroup {
    /// Refers to a cgroup without creating it. `path` is relative to the hierarchy roots.
    ///
    /// # Errors
    /// If the host's cgroup hierarchies cannot be found.
    pub fn new(path: impl Into<PathBuf>) -> Result<Self, SystemError> {
        Ok(Self { layout: Layout::cached()?, path: path.into() })
    }

    /// The host's cgroup layout.
    pub fn layout(&self) -> &Layout {
        self.layout
    }

    /// The path relative to each hierarchy's root.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn dirs(&self) -> impl Iterator<Item = PathBuf> {
        self.layout.roots().into_iter().map(|root| root.join(&self.path))
    }

    /// The directory of a v1 controller, or the v2 directory.
    pub(crate) fn dir(&self, controller: &str) -> Option<PathBuf> {
        match self.layout {
            Layout::V2 { root } => Some(root.join(&self.path)),
            Layout::V1 { .. } => self.layout.v1_root(controller).map(|root| root.join(&self.path)),
        }
    }

    /// Creates the cgroup in the hierarchies of the relevant controllers.
    pub(crate) fn create(&self) -> Result<(), SystemError> {
        match self.layout {
            Layout::V2 { root } => create_v2(root, &self.path),
            Layout::V1 { .. } => {
                for dir in self.tracked_v1_dirs() {
                    fs::create_dir_all(&dir).context(|| format!("create cgroup {}", dir.display()))?;
                }
                Ok(())
            }
        }
    }

    /// Creates the cgroup below a parent that contains processes. On v2 no controller may be delegated here: that would turn the parent
    /// into a threaded cgroup, whose children cannot hold processes.
    pub(crate) fn create_nested(&self) -> Result<(), SystemError> {
        match self.layout {
            Layout::V2 { root } => {
                let dir = root.join(&self.path);
                fs::create_dir(&dir).context(|| format!("create cgroup {}", dir.display()))
            }
            Layout::V1 { .. } => self.create(),
        }
    }

    /// The v1 directories that a plain process joins: those for accounting, limits and freezing. In the other hierarchies it stays in its
    /// parent's cgroup.
    fn tracked_v1_dirs(&self) -> Vec<PathBuf> {
        let mut dirs: Vec<PathBuf> =
            ["cpu", "cpuacct", "memory", "pids", "freezer"].iter().filter_map(|controller| self.dir(controller)).collect();
        dirs.dedup();
        // Exists only if the task is pinned to specific CPUs.
        dirs.extend(self.dir("cpuset").filter(|dir| dir.is_dir()));
        dirs
    }

    /// Writes the resource limits.
    pub(crate) fn set_limits(&self, resources: &Resources) -> Result<(), SystemError> {
        let settings = match self.layout {
            Layout::V2 { .. } => limits::v2(resources),
            Layout::V1 { .. } => limits::v1(resources),
        };
        for setting in settings {
            let Some(dir) = self.dir(setting.controller) else {
                return Err(missing_controller(setting.controller));
            };
            let file = dir.join(setting.file);
            match fs::write(&file, &setting.value) {
                Err(error) if setting.required => {
                    return Err(SystemError::new(
                        format!("write {} to {} (is the {} controller enabled?)", setting.value, file.display(), setting.controller),
                        error,
                    ));
                }
                _ => {}
            }
        }
        self.memory_low_parent().map_or(Ok(()), |parent| protection::update(&parent))
    }

    /// The parent's directory, if this cgroup sets `memory.low` (v2 only), so that the parent's `memory.low` must be updated as well.
    fn memory_low_parent(&self) -> Option<PathBuf> {
        let Layout::V2 { root } = self.layout else { return None };
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty())?;
        (protection::protected_bytes(&root.join(&self.path)) > 0).then(|| root.join(parent))
    }

    /// Moves this process, which must have a single thread, into the cgroup. Children that it forks later inherit the cgroup.
    pub(crate) fn join(&self) -> Result<(), SystemError> {
        let join = |file: PathBuf| fs::write(&file, "0").context(|| format!("move the process into {}", file.display()));
        self.member_dirs().iter().try_for_each(|dir| join(dir.join(self.join_file())))?;
        self.hybrid_dir().filter(|dir| dir.is_dir()).map_or(Ok(()), |dir| join(dir.join("cgroup.procs")))
    }

    fn join_file(&self) -> &'static str {
        // A thread that moves only itself needs no global lock. Moving a process stops every fork and exit on the host for milliseconds.
        if matches!(self.layout, Layout::V1 { .. }) { "tasks" } else { "cgroup.procs" }
    }

    /// The directories whose `cgroup.procs` list a member process.
    pub(crate) fn member_dirs(&self) -> Vec<PathBuf> {
        match self.layout {
            Layout::V2 { root } => vec![root.join(&self.path)],
            Layout::V1 { .. } => self.tracked_v1_dirs(),
        }
    }

    /// Opens the files through which a process joins this nested cgroup. In the v1 hierarchies where it was not created, such as `devices`,
    /// the process joins the parent.
    pub(crate) fn open_entrance(&self) -> Result<Entrance, SystemError> {
        let created = self.member_dirs();
        let mut files: Vec<_> = created.iter().map(|dir| dir.join(self.join_file())).collect();
        if let Some(parent) = self.path.parent() {
            let others = self.layout.roots().into_iter().filter(|root| !created.contains(&root.join(&self.path)));
            files.extend(others.map(|root| root.join(parent).join("cgroup.procs")).filter(|file| file.exists()));
        }
        let open = |path: PathBuf| Ok((fs::File::options().write(true).open(&path).context(|| format!("open {}", path.display()))?, path));
        files.into_iter().map(open).collect::<Result<_, _>>().map(Entrance)
    }

    /// Moves this process out of the agent's service unit, in the hierarchies that the service manager uses for tracking, so that stopping
    /// the agent does not kill it. Does nothing if the process is in no unit or has already left, because every move synchronizes all CPUs
    /// (milliseconds).
    pub(crate) fn leave_unit(&self) -> Result<(), SystemError> {
        const PATH: &str = "/proc/self/cgroup";
        if !is_in_unit(&fs::read_to_string(PATH).context(|| format!("read {PATH}"))?, &self.path) {
            return Ok(());
        }
        let pid = std::process::id();
        match self.layout {
            Layout::V2 { root } => {
                create_v2(root, &self.path)?;
                write_procs(&root.join(&self.path), pid)
            }
            Layout::V1 { hierarchies } => {
                hierarchies.iter().filter(|hierarchy| hierarchy.controllers.is_empty()).try_for_each(|hierarchy| {
                    let dir = hierarchy.root.join(&self.path);
                    fs::create_dir_all(&dir).context(|| format!("create cgroup {}", dir.display()))?;
                    write_procs(&dir, pid)
                })
            }
        }
    }

    /// All processes in the cgroup and its descendants. On v1 two hierarchies are read, because a process with host root could leave one of
    /// them; reading all would only be slower.
    pub fn processes(&self) -> Vec<i32> {
        let mut pids = Vec::new();
        for dir in ["pids", "freezer"].iter().filter_map(|controller| self.dir(controller)).collect::<std::collections::BTreeSet<_>>() {
            collect_processes(&dir, &mut pids);
        }
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// Sends SIGKILL once to every process in the cgroup. Returns whether there were any.
    pub(crate) fn kill_once(&self) -> bool {
        if let Layout::V2 { root } = self.layout {
            let dir = root.join(&self.path);
            let pids = self.processes();
            if !pids.is_empty() && fs::write(dir.join("cgroup.kill"), "1").is_err() {
                pids.iter().for_each(|pid| kill_pid(*pid));
            }
            return !pids.is_empty();
        }
        if self.processes().is_empty() {
            return false;
        }
        // Freeze first, so that no process can fork while the list is being processed.
        let freezer = self.dir("freezer").map(|dir| dir.join("freezer.state"));
        let set_state = |state: &str| freezer.as_ref().is_some_and(|file| fs::write(file, state).is_ok());
        set_state("FROZEN");
        let pids = self.processes();
        pids.iter().for_each(|pid| kill_pid(*pid));
        set_state("THAWED");
        !pids.is_empty()
    }

    /// Adds the cgroup's current processes to `tracked`. Returns whether there were any.
    pub(crate) fn track(&self, tracked: &mut TrackedProcesses) -> bool {
        let pids = self.processes();
        for &pid in &pids {
            if let Entry::Vacant(new) = tracked.0.entry(pid)
                && let Ok(Some(pidfd)) = process::pidfd_open(pid)
            {
                new.insert(pidfd);
            }
        }
        !pids.is_empty()
    }

    /// Sends SIGKILL repeatedly until all processes in the cgroup and in `tracked` are gone. `reap` is called between rounds, so that a
    /// caller that is their parent can reap them.
    ///
    /// # Errors
    /// If processes remain after [`KILL_TIMEOUT`].
    pub(crate) fn kill_all(&self, mut tracked: TrackedProcesses, mut reap: impl FnMut()) -> Result<(), SystemError> {
        let deadline = Instant::now() + KILL_TIMEOUT;
        while self.track(&mut tracked) && self.kill_once() {
            reap();
            if Instant::now() >= deadline {
                let remaining = self.processes();
                return Err(SystemError::new(
                    format!(
                        "kill processes {remaining:?} of cgroup {}: they hang in the kernel (look at their state with ps)",
                        self.path.display()
                    ),
                    io::Error::from(io::ErrorKind::TimedOut),
                ));
            }
            std::thread::sleep(KILL_POLL_INTERVAL);
        }
        // Wait on the pidfds as well: cgroup v2 stops listing a process when it starts to exit, shortly before its memory and files are
        // released.
        let deadline = Instant::now() + EXIT_TIMEOUT;
        for pidfd in tracked.0.values() {
            process::wait_for_exit(pidfd.as_fd(), deadline.saturating_duration_since(Instant::now()))?;
        }
        reap();
        Ok(())
    }

    /// Removes the cgroup from every hierarchy. A missing cgroup is not an error.
    ///
    /// # Errors
    /// If it still contains processes.
    pub fn remove(&self) -> Result<(), SystemError> {
        let deadline = Instant::now() + KILL_TIMEOUT;
        let parent = self.memory_low_parent();
        for dir in self.dirs() {
            // The kernel briefly returns EBUSY after the last process has exited.
            while let Err(error) = remove_tree(&dir) {
                if error.raw_os_error() != Some(libc::EBUSY) || Instant::now() >= deadline {
                    return Err(SystemError::new(format!("remove cgroup {}", dir.display()), error));
                }
                std::thread::sleep(KILL_POLL_INTERVAL);
            }
        }
        // Lower the parent's `memory.low`. Errors are ignored: the next update corrects a value that is too high.
        drop(parent.map(|parent| protection::update(&parent)));
        Ok(())
    }

    /// Removes the cgroup from each hierarchy in which it has neither processes nor children.
    pub fn remove_if_empty(&self) {
        for dir in self.dirs() {
            // A busy cgroup is still in use, and a missing one needs no removal.
            let _ = std::fs::remove_dir(dir);
        }
    }

    /// Whether the cgroup exists in any hierarchy.
    pub fn exists(&self) -> bool {
        self.dirs().any(|dir| dir.exists())
    }
}

/// Whether the process is in a service manager's unit: a hierarchy without controllers places it in a cgroup other than the root or `own`.
/// `cgroups` is the content of `/proc/self/cgroup`, whose lines have the form `number:controllers:path`.
fn is_in_unit(cgroups: &str, own: &Path) -> bool {
    cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')).any(|(controllers, path)| {
        (controllers.is_empty() || controllers.starts_with("name=")) && path != "/" && Path::new(path) != Path::new("/").join(own)
    })
}

fn missing_controller(controller: &str) -> SystemError {
    SystemError::new(
        format!("find the cgroup controller {controller}: enable it in the kernel's command line"),
        io::Error::from(io::ErrorKind::NotFound),
    )
}

fn write_procs(dir: &Path, pid: u32) -> Result<(), SystemError> {
    let file = dir.join("cgroup.procs");
    fs::write(&file, pid.to_string()).context(|| format!("move process {pid} into {}", file.display()))
}

/// Creates every level and delegates the controllers down to the leaf. A failed delegation surfaces when a limit is written.
fn create_v2(root: &Path, path: &Path) -> Result<(), SystemError> {
    let mut dir = root.to_owned();
    for part in path {
        for controller in REQUIRED_CONTROLLERS.iter().chain(&["io", "cpuset"]) {
            drop(fs::write(dir.join("cgroup.subtree_control"), format!("+{controller}")));
        }
        dir.push(part);
        match fs::create_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            result => result.context(|| format!("create cgroup {}", dir.display()))?,
        }
    }
    Ok(())
}

fn kill_pid(pid: i32) {
    // Skip PID 0: it stands for a process in another PID namespace, and kill(0) would signal our own process group.
    if pid > 0 {
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}

fn collect_processes(dir: &Path, pids: &mut Vec<i32>) {
    let text = match fs::read_to_string(dir.join("cgroup.procs")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        text => text.unwrap_or_default(),
    };
    pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
    for child in child_dirs(dir) {
        collect_processes(&child, pids);
    }
}

fn child_dirs(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    let remove = || fs::remove_dir(dir).if_exists().map(drop);
    // Few cgroups have children, and listing one costs more than removing it.
    remove().or_else(|_| child_dirs(dir).iter().try_for_each(|child| remove_tree(child)).and_then(|()| remove()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_detected_in_tracking_hierarchies() {
        let is_in_unit = |cgroups| is_in_unit(cgroups, Path::new("floe.slice/shims"));
        assert!(is_in_unit("0::/system.slice/floe.service\n"));
        assert!(!is_in_unit("0::/floe.slice/shims\n"), "the process has already left the unit");
        assert!(is_in_unit("12:pids:/\n1:name=systemd:/system.slice/floe.service\n0::/\n"));
        assert!(!is_in_unit("12:memory:/user.slice\n1:name=systemd:/\n0::/\n"));
        assert!(!is_in_unit(""));
    }
}
