//! The fetcher: an unprivileged container that downloads and unpacks artifacts into a staging directory.

use crate::{
    host::Host,
    task::{
        process::{self, Processes},
        spec::{EXEC_PATH, NIXOS_PATH},
    },
};
use floe_artifacts::{FetchRequest, OUTCOME_FILE, Outcome, REQUEST_PIPE, SHARED_DIR};
use floe_node::{crash, files};
use floe_runtime::{Attached, Bind, Driver, LogSpec, Resources, TaskDirs, TaskProcess, TaskSpec};
use nix::{fcntl::OFlag, sys::stat::Mode};
use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::Write,
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;

/// The path of the floe executable in the fetcher's container.
const CONTAINER_EXE: &str = "/floe";
/// The fetcher's memory limit, sized for unpacking and for git.
const MEMORY_BYTES: u64 = 512 << 20;
/// The fetcher's limit on processes and threads.
const MAX_PIDS: u64 = 256;
/// Added to the sum of the artifacts' timeouts.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(60);
/// The maximum size of the fetcher's result file.
const MAX_OUTCOME_BYTES: usize = 64 << 10;

/// Maps a path in the fetcher's container to the host.
pub(super) fn host_path(staging_dir: &Path, path: &str) -> PathBuf {
    staging_dir.join(path.trim_start_matches('/'))
}

/// The path of this executable. If it was replaced while running, the deleted file cannot be mounted, so its replacement is used.
fn exe_path(exe: &Path) -> PathBuf {
    fs::canonicalize(exe).unwrap_or_else(|_| {
        let target = fs::read_link(exe).unwrap_or_else(|_| exe.to_owned());
        target.to_str().and_then(|path| path.strip_suffix(" (deleted)")).map_or(target.clone(), PathBuf::from)
    })
}

enum Launched {
    Running(File, Arc<TaskProcess>),
    /// The fetcher exited before the agent could attach, which can happen on a busy node.
    Exited(floe_tasks::Exit),
}

pub(super) struct Fetcher {
    pub(super) id: String,
    pub(super) alloc: floe_model::Allocation,
    /// The directory that artifacts are downloaded into.
    pub(super) staging_dir: PathBuf,
    pub(super) request: FetchRequest,
    pub(super) host: Arc<Host>,
    pub(super) processes: Arc<Processes>,
}

impl Fetcher {
    /// Runs the fetcher until it exits or is cancelled. Only its staging directory is left afterwards.
    pub(super) async fn run(self, cancel: CancellationToken) -> Result<Outcome, String> {
        let fetcher = Arc::new(self);
        let starting = fetcher.clone();
        let started = floe_node::spawn_blocking(move || starting.start()).await.map_err(|e| e.to_string())?;
        let result = match started {
            Ok(Launched::Exited(exit)) => Ok(exit),
            Ok(Launched::Running(pipe, process)) => {
                crash::point("start: what fetches artifacts runs");
                let exited = tokio::select! {
                    exit = process::wait(process) => Ok(exit),
                    () = cancel.cancelled() => Err("it was stopped before the download finished"),
                    () = tokio::time::sleep(fetcher.timeout()) => Err("the download timed out"),
                };
                drop(pipe);
                exited.map_err(str::to_owned)
            }
            Err(reason) => Err(reason),
        };
        crash::point("start: what fetched artifacts has ended");
        let finish = move || {
            let destroyed = floe_runtime::destroy(&fetcher.shim_dir()).map_err(|e| floe_errors::chain(&e));
            let exit = result?;
            destroyed?;
            if exit.node_shortage.is_some() {
                return Err("the node ran out of memory while it fetched them".to_owned());
            }
            if exit.oom_killed {
                return Err(format!("unpacking them took more than {} MiB of memory", MEMORY_BYTES >> 20));
            }
            let outcome = files::read_beneath(&fetcher.staging_dir, OUTCOME_FILE.trim_start_matches('/'), MAX_OUTCOME_BYTES)
                .map_err(|e| floe_errors::chain(&e))?;
            let outcome = outcome.and_then(|text| Outcome::read(&text));
            outcome.ok_or_else(|| format!("the process that fetches them ended with exit code {}", exit.code))
        };
        floe_node::spawn_blocking(finish).await.map_err(|e| e.to_string())?
    }

    fn timeout(&self) -> Duration {
        let limits = &self.request.limits;
        let per_artifact = limits.http_read_timeout.max(limits.s3_timeout).max(limits.git_timeout);
        per_artifact.saturating_mul(u32::try_from(self.request.artifacts.len()).unwrap_or(u32::MAX)).saturating_add(TIMEOUT_MARGIN)
    }

    fn shim_dir(&self) -> PathBuf {
        self.host.paths.shims().join(&self.id)
    }

    fn start(&self) -> Result<Launched, String> {
        // Remove any fetcher that a killed agent left behind.
        floe_runtime::destroy(&self.shim_dir()).map_err(|e| floe_errors::chain(&e))?;
        let pipe = self.prepare().map_err(|e| format!("prepare {}: {e}", self.staging_dir.display()))?;
        let handle = self.processes.start_filtered(&self.alloc, &self.spec(), &self.shim_dir()).map_err(|error| error.message)?;
        match floe_runtime::reattach(&handle) {
            Ok(Attached::Running(process)) => Ok(Launched::Running(pipe, Arc::new(process))),
            Ok(Attached::Exited(status)) if status.error.is_none() && status.exit_code == 0 => {
                Ok(Launched::Exited(process::to_exit(&status, &handle.dir)))
            }
            Ok(Attached::Exited(status)) => {
                Err(status.error.unwrap_or_else(|| format!("it ended at once with exit code {}", status.exit_code)))
            }
            Ok(Attached::Lost { reason }) => Err(reason),
            Err(error) => Err(floe_errors::chain(&error)),
        }
    }

    /// Creates the fetcher's directories and writes its request to a FIFO, so that headers and keys never reach the disk.
    fn prepare(&self) -> std::io::Result<File> {
        floe_os::remove_dir_all(&self.staging_dir)?;
        for dir in ["", "alloc", "local", "secrets", "tmp"] {
            floe_os::create_private_dir(self.staging_dir.join(dir))?;
        }
        let path = host_path(&self.staging_dir, REQUEST_PIPE);
        nix::unistd::mkfifo(&path, Mode::S_IRUSR)?;
        // Make the FIFO world-readable, because the fetcher runs as another user. This is safe because no other user can enter the
        // directory.
        fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        let mut pipe = OpenOptions::new().read(true).write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path)?;
        let request = self.request.to_bytes().ok_or_else(|| std::io::Error::other("sources, options and headers are too long together"))?;
        pipe.write_all(&request)?;
        Ok(pipe)
    }

    fn spec(&self) -> TaskSpec {
        let subdir = |name: &str| self.staging_dir.join(name);
        let dirs = TaskDirs { alloc: subdir("alloc"), local: subdir("local"), secrets: subdir("secrets"), tmp: subdir("tmp") };
        let logs = LogSpec { disabled: true, ..LogSpec::new(subdir("alloc"), "fetch") };
        let mut spec = TaskSpec::new(&self.id, Driver::Exec, CONTAINER_EXE, dirs, logs);
        spec.args = vec!["fetch-artifacts".to_owned()];
        // Set `PATH` so that the fetcher finds git, which is on the agent's `PATH` or in the NixOS system profile.
        let path = format!("{}:{EXEC_PATH}:{NIXOS_PATH}", std::env::var("PATH").unwrap_or_default());
        spec.env.insert("PATH".to_owned(), path);
        spec.env.extend(floe_https::Proxies::from_env().child_environment());
        spec.allocs_mount = Some(self.host.paths.allocs().to_owned());
        spec.cgroup_parent.clone_from(&self.host.config.cgroup_parent);
        spec.resources = Resources { memory_bytes: MEMORY_BYTES, pids: MAX_PIDS, ..Resources::default() };
        let bind_read_only = |source: &Path, destination: &str| Bind {
            source: source.to_owned(),
            destination: destination.into(),
            read_only: true,
            ..Bind::default()
        };
        spec.binds.push(bind_read_only(&exe_path(&self.host.config.exe), CONTAINER_EXE));
        let source_dirs = self.request.folders.iter().enumerate().filter(|(_, dir)| Path::new(dir).is_dir());
        spec.binds.extend(source_dirs.map(|(i, dir)| bind_read_only(Path::new(dir), &format!("{SHARED_DIR}/{i}"))));
        spec
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn replaced_executable_resolves_to_its_path() {
        let dir = tempfile::tempdir().unwrap();
        let file = fs::canonicalize(dir.path()).unwrap().join("program");
        fs::copy("/bin/sleep", &file).unwrap();
        let mut running = std::process::Command::new(&file).arg("100").spawn().unwrap();
        let exe = PathBuf::from(format!("/proc/{}/exe", running.id()));
        assert_eq!(exe_path(&exe), file);
        fs::remove_file(&file).unwrap();
        assert_eq!(exe_path(&exe), file);
        running.kill().unwrap();
        running.wait().unwrap();
        assert_eq!(exe_path(&file), file);
    }
}
