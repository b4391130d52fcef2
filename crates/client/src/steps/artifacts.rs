//! A task's artifacts: downloaded by a fetcher process, then installed at their destinations.
//!
//! The fetcher runs like an `exec` task, in an unprivileged container, with a staging directory under the task's `private`. It is cancelled
//! with the launch that waits for it, and exits when the agent does. A marker file records each installed artifact, so that it is not
//! fetched again for this task.
//!
//! A replacement allocation has no directories yet when it prefetches. Its artifacts stay next to the allocation directories
//! until their task starts.

mod fetcher;

use super::step::{Cleanup, Hook, Launch, Step, TaskHook};
use crate::{
    events::{Event, send},
    host::Host,
    place::{self, Owner},
    task::{
        error::{LaunchError, LaunchFailure, blocking},
        process::Processes,
        spec::{Draft, ResolvedTask},
    },
};
use fetcher::{Fetcher, host_path};
use floe_artifacts::{Artifact, FetchMode, FetchRequest, OUTPUT_DIR, Outcome};
use floe_model::{Allocation, StringMap, artifact::strip_credentials, task::TaskArtifact};
use floe_node::{crash, paths::fetcher_id};
use floe_runtime::Driver;
use floe_tasks::env::TaskEnv;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

type Prefetched = BTreeMap<String, (Vec<Artifact>, Outcome)>;

pub(super) struct Artifacts {
    host: Arc<Host>,
    processes: Arc<Processes>,
    /// Prefetched artifacts, by fetcher ID. This is not persisted, so a restarted agent fetches them again.
    prefetched: Mutex<Prefetched>,
}

impl Step for Artifacts {
    fn prefetch<'a>(&'a self, alloc: &'a Allocation, task: &'a ResolvedTask<'_>, events: &'a mpsc::Sender<Event>) -> TaskHook<'a> {
        Box::pin(async move { self.prefetch_artifacts(alloc, task, events).await.map_err(LaunchFailure::Download) })
    }

    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            self.ensure_installed(&launch.alloc, &launch.draft, &launch.events).await.map_err(LaunchFailure::Download)?;
            crash::point("start: artifacts are there");
            Ok(())
        })
    }

    /// Removes prefetched artifacts that were never installed.
    fn clean_up<'a>(&'a self, cleanup: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            self.prefetched.lock().clear();
            let dirs: Vec<_> =
                cleanup.tasks.iter().map(|task| self.host.paths.prefetched().join(fetcher_id(&cleanup.alloc, task))).collect();
            // Ignore errors: most tasks have no such directory, and anything that cannot be removed is deleted at the next agent start.
            drop(floe_node::spawn_blocking(move || dirs.iter().for_each(|dir| drop(fs::remove_dir_all(dir)))).await);
            crash::point("stop: what it ran is released");
        })
    }
}

impl Artifacts {
    pub(super) fn new(host: Arc<Host>, processes: Arc<Processes>) -> Self {
        Self { host, processes, prefetched: Mutex::default() }
    }

    /// Downloads a task's artifacts ahead of its start.
    async fn prefetch_artifacts(
        &self,
        alloc: &Allocation,
        resolved: &ResolvedTask<'_>,
        events: &mpsc::Sender<Event>,
    ) -> Result<(), LaunchError> {
        let (task, id) = (resolved.task, fetcher_id(&alloc.id, &resolved.task.name));
        // Artifacts may refer to secrets and tokens, which the task gets only when it starts.
        if task.artifacts.is_empty() || task.needs_credentials() || self.prefetched.lock().contains_key(&id) {
            return Ok(());
        }
        send(events, Event::Downloading(task.name.clone())).await;
        let failed = |message: String| LaunchError { message, fatal: false };
        let wanted: Vec<Artifact> = task.artifacts.iter().enumerate().map(|(number, a)| interpolate(number, a, &resolved.env)).collect();
        let outcome = self
            .run_fetcher(alloc, id.clone(), self.host.paths.prefetched().join(&id), wanted.clone())
            .await
            .map_err(fetch_error)
            .map_err(failed)?;
        if let Some((number, reason)) = &outcome.failure {
            return Err(failed(format!("{}: {reason}", task.artifacts.get(*number).map_or_else(String::new, display_name))));
        }
        self.prefetched.lock().insert(id, (wanted, outcome));
        Ok(())
    }

    /// Downloads and installs the artifacts that the task does not have yet.
    async fn ensure_installed(&self, alloc: &Allocation, draft: &Draft, events: &mpsc::Sender<Event>) -> Result<(), LaunchError> {
        let fatal = |message: String| LaunchError { message, fatal: true };
        let private = draft.dirs.task_dir.join("private");
        let all = draft.task.artifacts.iter().enumerate();
        let missing: Vec<Target> = all.map(|(i, a)| Target::new(i, a, draft, &private)).collect::<Result<_, _>>().map_err(fatal)?;
        let missing: Vec<Target> = missing.into_iter().filter(|m| !m.is_installed).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let (task, id) = (draft.task.name.clone(), fetcher_id(&alloc.id, &draft.task.name));
        let prefetched = self.prefetched.lock().remove(&id);
        let missing = match prefetched {
            Some((artifacts, outcome)) => {
                let (ready, missing) = missing.into_iter().partition(|m| artifacts.contains(&m.artifact));
                install(ready, self.host.paths.prefetched().join(&id), Ok(outcome)).await?;
                missing
            }
            None => missing,
        };
        if missing.is_empty() {
            return Ok(());
        }
        send(events, Event::Downloading(task.clone())).await;
        let (staging_dir, wanted) = (private.join("fetch"), missing.iter().map(|m| m.artifact.clone()).collect());
        let outcome = self.run_fetcher(alloc, id, staging_dir.clone(), wanted).await;
        install(missing, staging_dir, outcome).await
    }

    /// Runs a fetcher that downloads the artifacts into `staging_dir`.
    async fn run_fetcher(&self, alloc: &Allocation, id: String, staging_dir: PathBuf, artifacts: Vec<Artifact>) -> Result<Outcome, String> {
        let settings = &self.host.config.artifacts;
        let dirs = settings.file_dirs.iter().map(|f| f.to_string_lossy().into_owned()).collect();
        let fetcher = Fetcher {
            id,
            alloc: alloc.clone(),
            staging_dir,
            request: FetchRequest { limits: settings.limits.clone(), folders: dirs, artifacts },
            host: self.host.clone(),
            processes: self.processes.clone(),
        };
        let cancel = CancellationToken::new();
        // The fetcher is spawned, so that it cleans up even if this future is dropped.
        let _cancel_on_drop = cancel.clone().drop_guard();
        floe_node::spawn(fetcher.run(cancel)).await.unwrap_or_else(|error| Err(error.to_string()))
    }
}

/// Installs the downloaded artifacts and removes the staging directory.
async fn install(missing: Vec<Target>, staging_dir: PathBuf, outcome: Result<Outcome, String>) -> Result<(), LaunchError> {
    let install = move || {
        let result = move_into_place(&missing, &staging_dir, outcome);
        // Leftovers are harmless, and are removed with the allocation at the latest.
        let _ = fs::remove_dir_all(&staging_dir);
        result.map_err(|message| LaunchError { message, fatal: false })
    };
    blocking(install).await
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
        let dirs = &draft.dirs;
        let (dir, relative) = dirs.resolve(&destination);
        let parts = place::split_destination(&relative).map_err(|e| format!("{name}: destination {e}"))?;
        if dir == dirs.task_dir
            && parts.first().is_none_or(|first| floe_model::task_path::RESERVED_ENTRIES.iter().any(|name| first == name))
        {
            return Err(format!("{name}: destination {destination:?} is not in a directory visible to the task: start it with local/"));
        }
        let owner = if artifact.chown { owner(draft).map_err(|reason| format!("{name}: chown: {reason}"))? } else { Owner::ROOT };
        let digest = Sha256::digest(format!("{number} {artifact:?}"));
        let marker = private.join(format!("fetched-{:.32}", hex::encode(digest)));
        let is_lost = draft.secrets_were_reset && dirs.is_secret(&destination);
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
fn move_into_place(missing: &[Target], staging_dir: &Path, outcome: Result<Outcome, String>) -> Result<(), String> {
    let outcome = outcome.map_err(fetch_error)?;
    let mut installed = Vec::new();
    let result = missing.iter().filter(|m| outcome.fetched.contains(&m.artifact.number)).try_for_each(|m| {
        let from = host_path(staging_dir, OUTPUT_DIR).join(m.artifact.number.to_string());
        place::install(&from, &m.dir, &m.relative, m.owner).map_err(|e| format!("{}: {}", m.name, floe_errors::chain(&e)))?;
        installed.push(&m.marker);
        Ok::<_, String>(())
    });
    crash::point("start: artifacts are in their places");
    write_markers(&installed, staging_dir).map_err(|e| format!("record downloaded artifacts: {e}"))?;
    result?;
    match outcome.failure {
        Some((number, reason)) => {
            let name = missing.iter().find(|m| m.artifact.number == number).map_or("an artifact", |m| &m.name);
            Err(format!("{name}: {reason}"))
        }
        // Do not trust the reported success, because a compromised fetcher can report anything.
        None if outcome.fetched.len() < missing.len() => Err("not all artifacts were fetched".to_owned()),
        None => Ok(()),
    }
}

fn fetch_error(reason: String) -> String {
    format!("failed to fetch artifacts: {reason}")
}

/// Syncs the files first, so that a power loss cannot leave a marker without its artifact.
fn write_markers(markers: &[&PathBuf], staging_dir: &Path) -> std::io::Result<()> {
    if !markers.is_empty() {
        nix::unistd::syncfs(File::open(staging_dir)?)?;
    }
    markers.iter().try_for_each(|marker| File::create(marker).map(drop))
}
