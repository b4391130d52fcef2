//! A task's artifacts: downloaded by a fetcher process, then installed at their destinations.
//!
//! The fetcher runs like an `exec` task, in an unprivileged container, with a staging directory under the task's `private`. It is cancelled
//! with the launch that waits for it, and exits when the agent does. A marker file records each installed artifact, so that it is not
//! fetched again for this task.
//!
//! A replacement allocation has no directories yet when it prefetches ([`prefetch`]). Its artifacts stay next to the allocation directories
//! until their task starts.

use super::{
    Event, Shared,
    launch::{self, LaunchError, blocking},
    send,
    spec::{Draft, EXEC_PATH, NIXOS_PATH, ResolvedTask},
};
use crate::{
    crash, files,
    paths::fetcher_id,
    place::{self, Owner},
};
use floe_artifacts::{Artifact, FetchMode, FetchRequest, OUTCOME_FILE, OUTPUT_DIR, Outcome, REQUEST_PIPE, SHARED_DIR};
use floe_model::{AllocId, Allocation, StringMap, artifact::strip_credentials, task::TaskArtifact};
use floe_runtime::{Attached, Bind, Driver, LogSpec, Resources, TaskDirs, TaskProcess, TaskSpec};
use floe_tasks::env::TaskEnv;
use nix::{fcntl::OFlag, sys::stat::Mode};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions, Permissions},
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The path of the floe executable in the fetcher's container.
const CONTAINER_EXE: &str = "/floe";
/// The fetcher's memory limit, sized for unpacking and for git.
const MEMORY_BYTES: u64 = 512 << 20;
/// The fetcher's limit on processes and threads.
const PIDS: u64 = 256;
/// Added to the sum of the artifacts' timeouts.
const GRACE: Duration = Duration::from_secs(60);
/// The maximum size of the fetcher's result file.
const MAX_OUTCOME_BYTES: usize = 64 << 10;

/// Prefetched artifacts, by fetcher ID. This is not persisted, so a restarted agent fetches them again.
#[derive(Default)]
pub(crate) struct Prefetched(Mutex<BTreeMap<String, (Vec<Artifact>, Outcome)>>);

impl Prefetched {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (Vec<Artifact>, Outcome)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Downloads a task's artifacts ahead of its start.
pub(super) async fn prefetch(
    shared: &Arc<Shared>,
    alloc: &AllocId,
    resolved: &ResolvedTask<'_>,
    events: &mpsc::Sender<Event>,
) -> Result<(), LaunchError> {
    let (task, id) = (resolved.task, fetcher_id(alloc, &resolved.task.name));
    if task.artifacts.is_empty() || shared.prefetched.lock().contains_key(&id) {
        return Ok(());
    }
    send(events, Event::Downloading(task.name.clone())).await;
    let failed = |message: String| LaunchError { message, fatal: false };
    let wanted: Vec<Artifact> = task.artifacts.iter().enumerate().map(|(number, a)| interpolate(number, a, &resolved.env)).collect();
    let outcome =
        run_fetcher(shared, id.clone(), shared.paths.prefetched().join(&id), wanted.clone()).await.map_err(fetch_error).map_err(failed)?;
    if let Some((number, reason)) = &outcome.failure {
        return Err(failed(format!("{}: {reason}", task.artifacts.get(*number).map_or_else(String::new, display_name))));
    }
    shared.prefetched.lock().insert(id, (wanted, outcome));
    Ok(())
}

/// Removes prefetched artifacts that were never installed.
pub(super) async fn release(shared: &Arc<Shared>, alloc: &AllocId, tasks: &[String]) {
    let ids: Vec<String> = tasks.iter().map(|task| fetcher_id(alloc, task)).collect();
    ids.iter().for_each(|id| drop(shared.prefetched.lock().remove(id)));
    let dir = shared.paths.prefetched();
    // Most tasks have none. Anything that cannot be removed is deleted at the next agent start.
    let removed = tokio::task::spawn_blocking(move || ids.iter().for_each(|id| drop(fs::remove_dir_all(dir.join(id)))));
    drop(removed.await);
}

/// Downloads and installs the artifacts that the task does not have yet.
pub(super) async fn provide(
    shared: &Arc<Shared>,
    alloc: &Allocation,
    draft: &Draft,
    events: &mpsc::Sender<Event>,
) -> Result<(), LaunchError> {
    let fatal = |message: String| LaunchError { message, fatal: true };
    let private = draft.renderer.dirs.task_dir.join("private");
    let all = draft.task.artifacts.iter().enumerate();
    let missing: Vec<Target> = all.map(|(i, a)| Target::new(i, a, draft, &private)).collect::<Result<_, _>>().map_err(fatal)?;
    let missing: Vec<Target> = missing.into_iter().filter(|m| !m.is_installed).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let (task, id) = (draft.task.name.clone(), fetcher_id(&alloc.id, &draft.task.name));
    let prefetched = shared.prefetched.lock().remove(&id);
    let missing = match prefetched {
        Some((artifacts, outcome)) => {
            let (ready, missing) = missing.into_iter().partition(|m| artifacts.contains(&m.artifact));
            install(shared, &task, ready, shared.paths.prefetched().join(&id), Ok(outcome)).await?;
            missing
        }
        None => missing,
    };
    if missing.is_empty() {
        return Ok(());
    }
    send(events, Event::Downloading(task.clone())).await;
    let (stage, wanted) = (private.join("fetch"), missing.iter().map(|m| m.artifact.clone()).collect());
    let outcome = run_fetcher(shared, id, stage.clone(), wanted).await;
    install(shared, &task, missing, stage, outcome).await
}

/// Runs a fetcher that downloads the artifacts into `stage`.
async fn run_fetcher(shared: &Arc<Shared>, id: String, stage: PathBuf, artifacts: Vec<Artifact>) -> Result<Outcome, String> {
    let settings = &shared.config.artifacts;
    let dirs = settings.file_dirs.iter().map(|f| f.to_string_lossy().into_owned()).collect();
    let fetcher =
        Fetcher { id, stage, request: FetchRequest { limits: settings.limits.clone(), folders: dirs, artifacts }, shared: shared.clone() };
    let cancel = CancellationToken::new();
    // The fetcher is spawned, so that it cleans up even if this future is dropped.
    let _cancel_on_drop = cancel.clone().drop_guard();
    tokio::spawn(fetcher.run(cancel)).await.unwrap_or_else(|error| Err(error.to_string()))
}

/// Installs the downloaded artifacts and removes the staging directory.
async fn install(
    shared: &Arc<Shared>,
    task: &str,
    missing: Vec<Target>,
    stage: PathBuf,
    outcome: Result<Outcome, String>,
) -> Result<(), LaunchError> {
    let install = move |_: &Shared, _: &str| {
        let result = move_into_place(&missing, &stage, outcome);
        // Leftovers are harmless, and are removed with the allocation at the latest.
        let _ = fs::remove_dir_all(&stage);
        result.map_err(|message| LaunchError { message, fatal: false })
    };
    blocking(install, shared, task).await
}

/// The artifact's name in errors. It omits the query string, which may hold credentials.
fn display_name(artifact: &TaskArtifact) -> String {
    format!("artifact {:?}", strip_credentials(artifact.getter_source.split('?').next().unwrap_or_default()))
}

/// Interpolates an artifact block for the fetcher.
fn interpolate(number: usize, artifact: &TaskArtifact, env: &TaskEnv) -> Artifact {
    let substitute = |map: &StringMap| map.iter().map(|(k, v)| (k.clone(), env.substitute(v))).collect();
    Artifact {
        number,
        source: env.substitute(&artifact.getter_source),
        options: substitute(&artifact.getter_options),
        headers: substitute(&artifact.getter_headers),
        shape: match artifact.getter_mode.as_str() {
            "file" => FetchMode::File,
            "dir" => FetchMode::Folder,
            _ => FetchMode::Any,
        },
    }
}

/// An artifact with its destination, and whether it is already installed.
struct Target {
    artifact: Artifact,
    /// Its name in errors.
    name: String,
    dir: PathBuf,
    relative: String,
    owner: Owner,
    /// A file that exists once the artifact is installed.
    marker: PathBuf,
    is_installed: bool,
}

impl Target {
    fn new(number: usize, artifact: &TaskArtifact, draft: &Draft, private: &Path) -> Result<Target, String> {
        let env = &draft.env;
        let name = display_name(artifact);
        let destination = env.substitute(&artifact.relative_dest);
        let dirs = &draft.renderer.dirs;
        let (dir, relative) = dirs.resolve(&destination);
        let parts = place::split_destination(&relative).map_err(|e| format!("{name}: destination {e}"))?;
        if dir == dirs.task_dir && parts.first().is_none_or(|first| floe_model::task_path::RESERVED.iter().any(|name| first == name)) {
            return Err(format!("{name}: destination {destination:?} is not in a directory visible to the task: start it with local/"));
        }
        let owner = if artifact.chown { owner(draft).map_err(|reason| format!("{name}: chown: {reason}"))? } else { Owner::ROOT };
        let digest = Sha256::digest(format!("{number} {artifact:?}"));
        let marker = private.join(digest.iter().take(16).fold("fetched-".to_owned(), |name, byte| format!("{name}{byte:02x}")));
        let is_lost = draft.renderer.secrets_were_reset && dirs.is_secret(&destination);
        Ok(Target {
            artifact: interpolate(number, artifact, env),
            name,
            dir,
            relative,
            owner,
            is_installed: marker.exists() && !is_lost,
            marker,
        })
    }
}

/// The user that the task runs as.
fn owner(draft: &Draft) -> Result<Owner, String> {
    match (draft.spec.driver, draft.spec.user.as_deref()) {
        (Driver::RawExec, None) => Ok(Owner::ROOT),
        (Driver::External, None) => Err("only the driver knows the task's user: set user".to_owned()),
        (Driver::Image, None) => Err("only the image knows the task's user: set user".to_owned()),
        (_, user) => floe_runtime::resolve_ids(user).map(|(uid, gid)| Owner { uid, gid }),
    }
}

/// Moves the downloaded artifacts to their destinations and writes their markers.
fn move_into_place(missing: &[Target], stage: &Path, outcome: Result<Outcome, String>) -> Result<(), String> {
    let outcome = outcome.map_err(fetch_error)?;
    let mut installed = Vec::new();
    let result = missing.iter().filter(|m| outcome.fetched.contains(&m.artifact.number)).try_for_each(|m| {
        let from = host_path(stage, OUTPUT_DIR).join(m.artifact.number.to_string());
        place::install(&from, &m.dir, &m.relative, m.owner).map_err(|e| format!("{}: {}", m.name, floe_errors::chain(&e)))?;
        installed.push(&m.marker);
        Ok::<_, String>(())
    });
    crash::point("start: artifacts are in their places");
    write_markers(&installed, stage).map_err(|e| format!("record downloaded artifacts: {e}"))?;
    result?;
    match outcome.failure {
        Some((number, reason)) => {
            let name = missing.iter().find(|m| m.artifact.number == number).map_or("an artifact", |m| &m.name);
            Err(format!("{name}: {reason}"))
        }
        // A compromised fetcher can report anything.
        None if outcome.fetched.len() < missing.len() => Err("not all artifacts were fetched".to_owned()),
        None => Ok(()),
    }
}

fn fetch_error(reason: String) -> String {
    format!("failed to fetch artifacts: {reason}")
}

/// Syncs the files first, so that a power loss cannot leave a marker without its artifact.
fn write_markers(markers: &[&PathBuf], stage: &Path) -> std::io::Result<()> {
    if !markers.is_empty() {
        nix::unistd::syncfs(File::open(stage)?)?;
    }
    markers.iter().try_for_each(|marker| File::create(marker).map(drop))
}

/// Maps a path in the fetcher's container to the host.
fn host_path(stage: &Path, path: &str) -> PathBuf {
    stage.join(path.trim_start_matches('/'))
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
    /// On a busy node it can exit before the agent attaches.
    Exited(floe_tasks::Exit),
}

struct Fetcher {
    id: String,
    /// The staging directory.
    stage: PathBuf,
    request: FetchRequest,
    shared: Arc<Shared>,
}

impl Fetcher {
    /// Runs the fetcher until it exits or is cancelled. Only its staging directory is left afterwards.
    async fn run(self, cancel: CancellationToken) -> Result<Outcome, String> {
        let fetcher = Arc::new(self);
        let starting = fetcher.clone();
        let started = tokio::task::spawn_blocking(move || starting.start()).await.map_err(|e| e.to_string())?;
        let result = match started {
            Ok(Launched::Exited(exit)) => Ok(exit),
            Ok(Launched::Running(pipe, process)) => {
                crash::point("start: what fetches artifacts runs");
                let exited = tokio::select! {
                    exit = launch::wait(process) => Ok(exit),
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
            if exit.oom_killed {
                return Err(format!("unpacking them took more than {} MiB of memory", MEMORY_BYTES >> 20));
            }
            let outcome = files::read_beneath(&fetcher.stage, OUTCOME_FILE.trim_start_matches('/'), MAX_OUTCOME_BYTES)
                .map_err(|e| floe_errors::chain(&e))?;
            let outcome = outcome.and_then(|text| Outcome::read(&text));
            outcome.ok_or_else(|| format!("the process that fetches them ended with exit code {}", exit.code))
        };
        tokio::task::spawn_blocking(finish).await.map_err(|e| e.to_string())?
    }

    fn timeout(&self) -> Duration {
        let limits = &self.request.limits;
        let each = limits.http_read_timeout.max(limits.s3_timeout).max(limits.git_timeout);
        each.saturating_mul(u32::try_from(self.request.artifacts.len()).unwrap_or(u32::MAX)).saturating_add(GRACE)
    }

    fn shim_dir(&self) -> PathBuf {
        self.shared.paths.shims().join(&self.id)
    }

    fn start(&self) -> Result<Launched, String> {
        // Removes what a killed agent left behind.
        floe_runtime::destroy(&self.shim_dir()).map_err(|e| floe_errors::chain(&e))?;
        let pipe = self.prepare().map_err(|e| format!("prepare {}: {e}", self.stage.display()))?;
        let handle = floe_runtime::spawn(&self.spec(), &self.shim_dir(), &self.shared.zygote).map_err(|e| floe_errors::chain(&e))?;
        match floe_runtime::reattach(&handle) {
            Ok(Attached::Running(process)) => Ok(Launched::Running(pipe, Arc::new(process))),
            Ok(Attached::Exited(status)) if status.error.is_none() && status.exit_code == 0 => {
                Ok(Launched::Exited(super::to_exit(&status)))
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
        match fs::remove_dir_all(&self.stage) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        for dir in ["", "alloc", "local", "secrets", "tmp"] {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(self.stage.join(dir))?;
        }
        let path = host_path(&self.stage, REQUEST_PIPE);
        nix::unistd::mkfifo(&path, Mode::S_IRUSR)?;
        // The fetcher has another user ID, and no other user can enter this directory.
        fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        let mut pipe = OpenOptions::new().read(true).write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path)?;
        let request = self.request.to_bytes().ok_or_else(|| std::io::Error::other("sources, options and headers are too long together"))?;
        pipe.write_all(&request)?;
        Ok(pipe)
    }

    fn spec(&self) -> TaskSpec {
        let at = |name: &str| self.stage.join(name);
        let dirs = TaskDirs { alloc: at("alloc"), local: at("local"), secrets: at("secrets"), tmp: at("tmp") };
        let logs = LogSpec { disabled: true, ..LogSpec::new(at("alloc"), "fetch") };
        let mut spec = TaskSpec::new(&self.id, Driver::Exec, CONTAINER_EXE, dirs, logs);
        spec.args = vec!["fetch-artifacts".to_owned()];
        // For git, which is on the agent's `PATH` or in the NixOS system profile.
        let path = format!("{}:{EXEC_PATH}:{NIXOS_PATH}", std::env::var("PATH").unwrap_or_default());
        spec.env.insert("PATH".to_owned(), path);
        spec.env.extend(floe_https::Proxies::from_env().child_environment());
        spec.allocs_mount = Some(self.shared.paths.allocs().to_owned());
        spec.cgroup_parent.clone_from(&self.shared.config.cgroup_parent);
        spec.resources = Resources { memory_bytes: MEMORY_BYTES, pids: PIDS, ..Resources::default() };
        let bind_read_only = |source: &Path, destination: &str| Bind {
            source: source.to_owned(),
            destination: destination.into(),
            read_only: true,
            ..Bind::default()
        };
        spec.binds.push(bind_read_only(&exe_path(&self.shared.config.exe), CONTAINER_EXE));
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
