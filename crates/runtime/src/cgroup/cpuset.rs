//! Pins a cgroup to a set of CPUs.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use crate::error::{Context, SystemError};

use super::{Cgroup, Layout, collect_processes, missing_controller, write_procs};

const CPUS: &str = "cpuset.cpus";
const MEMS: &str = "cpuset.mems";
/// Maximum passes when moving processes; each pass misses those forked during it.
const MAX_PASSES: usize = 20;

impl Cgroup {
    /// Restricts the cgroup to `cpus`, or to its parent's CPUs if `cpus` is empty.
    pub(crate) fn set_cpus(&self, cpus: &[u16]) -> Result<(), SystemError> {
        let Some(dir) = self.dir("cpuset") else {
            return if cpus.is_empty() { Ok(()) } else { Err(missing_controller("cpuset")) };
        };
        let list = cpus.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        match self.layout {
            // The file exists only if the controller is enabled.
            Layout::V2 { .. } if cpus.is_empty() && !dir.join(CPUS).exists() => Ok(()),
            Layout::V2 { .. } => fs::write(dir.join(CPUS), format!("{list}\n"))
                .context(|| format!("write {list:?} to {} (is the cpuset controller enabled?)", dir.join(CPUS).display())),
            // The cgroup was never pinned.
            Layout::V1 { .. } if cpus.is_empty() && !dir.is_dir() => Ok(()),
            Layout::V1 { .. } => {
                let parent_cpus = self.create_cpuset()?;
                let list = if cpus.is_empty() { parent_cpus } else { list };
                fs::write(dir.join(CPUS), &list).context(|| format!("write {list:?} to {}", dir.join(CPUS).display()))?;
                self.move_into(&dir)
            }
        }
    }

    /// Creates the cgroup in v1's separate cpuset hierarchy. A directory there is unusable until its CPUs and memory nodes are set, so each
    /// level inherits its parent's. Returns the parent's CPUs.
    fn create_cpuset(&self) -> Result<String, SystemError> {
        let mut dir = self.layout.v1_root("cpuset").map(Path::to_owned).ok_or_else(|| missing_controller("cpuset"))?;
        let mut parent_cpus = String::new();
        for part in &self.path {
            let parent = dir.clone();
            dir.push(part);
            match fs::create_dir(&dir) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                result => result.context(|| format!("create cgroup {}", dir.display()))?,
            }
            parent_cpus = inherit(&parent, &dir, CPUS)?;
            inherit(&parent, &dir, MEMS)?;
        }
        Ok(parent_cpus)
    }

    fn move_into(&self, dir: &Path) -> Result<(), SystemError> {
        for _ in 0..MAX_PASSES {
            let mut inside = Vec::new();
            collect_processes(dir, &mut inside);
            let inside = BTreeSet::from_iter(inside);
            let outside: Vec<_> = self.processes().into_iter().filter(|pid| !inside.contains(pid)).collect();
            if outside.is_empty() {
                return Ok(());
            }
            for pid in outside.into_iter().filter_map(|pid| u32::try_from(pid).ok()) {
                match write_procs(dir, pid) {
                    // The process has exited.
                    Err(error) if error.io().raw_os_error() == Some(libc::ESRCH) => {}
                    result => result?,
                }
            }
        }
        Ok(())
    }
}

/// Copies `file` from the parent unless it is already set. Returns the parent's value.
fn inherit(parent: &Path, dir: &Path, file: &str) -> Result<String, SystemError> {
    let read = |dir: &Path| fs::read_to_string(dir.join(file)).context(|| format!("read {}", dir.join(file).display()));
    let inherited = read(parent)?;
    if read(dir)?.trim().is_empty() {
        fs::write(dir.join(file), &inherited).context(|| format!("write {:?} to {}", inherited.trim(), dir.join(file).display()))?;
    }
    Ok(inherited)
}
