//! Nix packages for tasks: fetched by the node's Nix, protected from its garbage collector while a task uses them, and assembled into the
//! task's file system.
//!
//! ```text
//! <data>/client/nix/<allocation>.<task>/
//!   root, root-2, ...   GC roots for the task's packages
//!   host, host-2, ...   GC roots for the parts of a NixOS host that the task sees
//!   bin/                symlinks to the packages' executables; the task's /bin
//!   record              the request and its result: a restarted task gets the same packages without calling Nix
//! ```

mod availability;
mod cache;
mod error;
mod evaluation;
mod host_roots;
mod resolve;
mod serve;

pub(crate) use error::PackageError;

use crate::closures::Sources;
use cache::Cache;
use evaluation::Evaluation;
use floe_node::{
    crash,
    subprocess::{self, RunOptions},
};
use floe_os::Durability;
use nix::sys::signal::Signal;
use resolve::resolve_in_store;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    process::Command,
    sync::{Semaphore, watch},
};

/// Maximum number of concurrent flake evaluations, each of which may need gigabytes of memory. The others wait.
const MAX_CONCURRENT_EVALS: usize = 3;
/// Timeout for querying Nix's version and store directory.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);
/// Where the installer puts Nix on systems other than NixOS. Used if Nix is not in PATH.
const DEFAULT_PROFILE: &str = "/nix/var/nix/profiles/default/bin";
/// The output limit fits the maximum number of store paths at the maximum name length. On SIGTERM, Nix stops its child processes and
/// releases its locks.
const RUN_OPTIONS: RunOptions = RunOptions { max_stdout_bytes: 1 << 20, kill_signal: Signal::SIGTERM };
/// The path of the CA bundle within a package.
const CA_BUNDLE: &str = "etc/ssl/certs/ca-bundle.crt";

/// The node's Nix installation.
#[derive(Debug)]
pub(crate) struct Packages {
    /// The directory with the Nix executables.
    bin_dir: PathBuf,
    pub(crate) version: String,
    /// The store directory.
    pub(crate) store: String,
    dir: PathBuf,
    /// The URL of the binary cache that serves the other nodes' stores.
    peer_cache: String,
    cache: Arc<Cache>,
    evaluation_permits: Semaphore,
    archive_permits: Arc<Semaphore>,
    /// Limits concurrent store path lookups.
    lookup_permits: Semaphore,
}

/// The packages that a task requests.
#[derive(Clone, Debug)]
pub(crate) struct PackageRequest {
    /// The requesting task's key, unique on this node.
    pub(crate) owner: String,
    /// Store paths and installables whose executables the task can run by name. On a name conflict, the first wins.
    pub(crate) packages: Vec<String>,
    /// Additional store paths that the task refers to.
    pub(crate) named: BTreeSet<String>,
    /// Whether the task can also run the executables of all dependencies by name.
    pub(crate) links_closure: bool,
    /// The store paths that are already unpacked elsewhere. Nix is not asked for them.
    pub(crate) uploaded: Sources,
    /// The timeout for fetching everything.
    pub(crate) timeout: Duration,
    /// When the task's job was submitted. Unpinned flakes are revalidated once for each submission.
    pub(crate) submit_time: i64,
}

/// The packages prepared for a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Closure {
    /// The store paths of the packages and all their dependencies.
    pub(crate) paths: Vec<PathBuf>,
    /// The directory with symlinks to their executables.
    pub(crate) programs: PathBuf,
    /// The CA bundle, if a package provides one.
    pub(crate) certificates: Option<PathBuf>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    packages: Vec<String>,
    named: BTreeSet<String>,
    closure: Closure,
}

impl Packages {
    /// Locates Nix on this node, and releases the packages of every task that is not in `owners`. `peer_cache` is the URL of the binary
    /// cache that serves the other nodes' stores.
    ///
    /// # Errors
    /// Why Nix is unavailable, and how to fix that.
    pub(crate) async fn open(dir: PathBuf, owners: BTreeSet<String>, peer_cache: String) -> Result<Self, String> {
        let owned_dir = dir.clone();
        let bin_dir = blocking(move || {
            remove_stale(&owned_dir, &owners);
            Ok((find_nix(), Arc::new(Cache::open(&owned_dir))))
        });
        let (bin_dir, cache) = bin_dir.await.map_err(|e| e.to_string())?;
        let bin_dir = bin_dir.ok_or("there is no nix on this node: install it, or put it into the agent's PATH")?;
        let mut query = Command::new(bin_dir.join("nix-instantiate"));
        // Use a dummy store, because the daemon may not be up yet.
        query.args(["--store", "dummy://", "--eval", "--strict", "-E", "[ builtins.nixVersion builtins.storeDir ]"]);
        let output = tokio::time::timeout(VERSION_TIMEOUT, run_nix(query, |_| {})).await;
        let output = output.unwrap_or(Err(PackageError::Timeout(VERSION_TIMEOUT)));
        let output = output.map_err(|e| format!("this node's nix does not work: {}", floe_errors::chain(&e)))?;
        match output.split('"').collect::<Vec<_>>().as_slice() {
            [_, version, _, store, _] => {
                let (version, store) = ((*version).to_owned(), (*store).to_owned());
                let (evaluation_permits, archive_permits) =
                    (Semaphore::new(MAX_CONCURRENT_EVALS), Arc::new(Semaphore::new(serve::MAX_CONCURRENT_ARCHIVES)));
                let lookup_permits = Semaphore::new(serve::MAX_CONCURRENT_LOOKUPS);
                Ok(Self { bin_dir, version, store, dir, peer_cache, cache, evaluation_permits, archive_permits, lookup_permits })
            }
            _ => Err(format!("this node's nix returned {output:?} instead of its store directory")),
        }
    }

    /// Fetches a task's packages unless they are already prepared. Nix's log lines are published to `progress`.
    pub(crate) async fn prepare(
        &self,
        request: &PackageRequest,
        progress: &watch::Sender<Option<String>>,
    ) -> Result<Closure, PackageError> {
        let (dir, owned_request) = (self.dir.join(&request.owner), request.clone());
        if let Some(closure) = blocking(move || Ok(recorded_closure(&dir, &owned_request))).await? {
            return Ok(closure);
        }
        let fetched = tokio::time::timeout(request.timeout, self.fetch(request, progress)).await;
        fetched.unwrap_or(Err(PackageError::Timeout(request.timeout)))
    }

    /// Releases a finished task's GC roots, so that Nix may collect whatever no other task uses.
    pub(crate) fn release(&self, owner: &str) {
        remove_task_dir(&self.dir.join(owner));
    }

    async fn fetch(&self, request: &PackageRequest, progress: &watch::Sender<Option<String>>) -> Result<Closure, PackageError> {
        let report = |line: &str| drop(progress.send_replace(Some(line.to_owned())));
        let dir = self.dir.join(&request.owner);
        let owned_dir = dir.clone();
        blocking(move || {
            remove_task_dir(&owned_dir);
            let created = floe_os::create_private_dir(&owned_dir);
            created.map_err(|source| PackageError::Io { operation: format!("make {}", owned_dir.display()), source })
        })
        .await?;
        let mut packages = Vec::new();
        for package in &request.packages {
            if package.starts_with('/') {
                packages.push(package.clone());
            } else {
                report("reading the flake");
                packages.extend(self.evaluate(package, request, report).await?);
            }
        }
        let paths = packages.iter().chain(&request.named).filter(|path| !request.uploaded.contains_key(Path::new(path))).collect();
        let mut requisites = self.realise(&paths, &dir, report).await?;
        requisites.extend(request.uploaded.keys().map(|path| path.display().to_string()));
        if requisites.len() > floe_runtime::MAX_STORE_PATHS {
            return Err(PackageError::TooManyPaths(floe_runtime::MAX_STORE_PATHS));
        }
        if request.links_closure {
            packages.extend(requisites.iter().cloned());
        }
        let request = request.clone();
        blocking(move || {
            assemble(&dir, &packages, &request, requisites)
                .map_err(|source| PackageError::Io { operation: format!("assemble the packages in {}", dir.display()), source })
        })
        .await
    }

    /// Fetches store paths, adds GC roots for them in `dir`, and returns their closure.
    async fn realise(&self, paths: &BTreeSet<&String>, dir: &Path, report: impl Fn(&str)) -> Result<BTreeSet<String>, PackageError> {
        if paths.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut realise = Command::new(self.bin_dir.join("nix-store"));
        // Do not cache narinfo results: a cache may have gained a path since the last lookup, and a node that had it may be gone.
        realise.args(["--option", "narinfo-cache-negative-ttl", "0", "--option", "narinfo-cache-positive-ttl", "0"]);
        realise.args(["--option", "extra-substituters", &self.peer_cache]);
        realise.args(["--realise", "--add-root"]).arg(dir.join("root")).args(paths);
        run_nix(realise, report).await?;
        crash::point("start: packages have their roots");
        let mut query = Command::new(self.bin_dir.join("nix-store"));
        query.args(["--query", "--requisites"]).args(paths);
        Ok(lines(&run_nix(query, |_| {}).await?).collect())
    }

    /// Builds a flake's package and returns its store paths. A flake can read any file on the evaluating host, so evaluation runs as
    /// `nobody`. The daemon builds whatever no cache has.
    async fn evaluate(&self, package: &str, request: &PackageRequest, report: impl Fn(&str)) -> Result<Vec<String>, PackageError> {
        // The semaphore is never closed.
        let _permit = self.evaluation_permits.acquire().await;
        let cache = self.cache.clone();
        let cache =
            blocking(move || cache.get().map_err(|source| PackageError::Io { operation: "create the flake cache".to_owned(), source }))
                .await?;
        let evaluation = Evaluation::start(&self.dir.join(&request.owner)).await?;
        let mut build = evaluation.command(&self.bin_dir.join("nix"));
        build.env("XDG_CACHE_HOME", &cache.path);
        // Bypass the download cache once per job submission, so that running a job right after pushing its flake deploys the pushed
        // version.
        let submission = (package.to_owned(), request.submit_time);
        if !cache.evaluated().contains(&submission) {
            build.args(["--option", "tarball-ttl", "0"]);
        }
        // Disable the evaluation cache, because it also stores failures, such as a download that timed out.
        build.args(["--option", "eval-cache", "false"]);
        build.args(["--extra-experimental-features", "nix-command", "build", "--no-link", "--json", "--", package]);
        let built = run_nix(build, report).await;
        evaluation.finish().await;
        if built.is_ok() {
            cache.evaluated().insert(submission);
        }
        floe_node::spawn_blocking(move || drop(cache));
        outputs(&built?).map_err(|error| PackageError::Io { operation: "parse the output of nix build".to_owned(), source: error.into() })
    }
}

/// The store paths in the output of `nix build --json`.
fn outputs(json: &str) -> serde_json::Result<Vec<String>> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Built {
        Derivation { outputs: BTreeMap<String, String> },
        Source { path: String },
        Path(String),
    }
    let paths = |built| match built {
        Built::Derivation { outputs } => outputs.into_values().collect(),
        Built::Source { path } | Built::Path(path) => vec![path],
    };
    Ok(serde_json::from_str::<Vec<Built>>(json)?.into_iter().flat_map(paths).collect())
}

/// Runs a Nix command and returns its stdout. Each line of its stderr is passed to `report`.
async fn run_nix(command: Command, report: impl Fn(&str)) -> Result<String, PackageError> {
    let name = command.as_std().get_program().display().to_string();
    let finished = subprocess::run(command, RUN_OPTIONS, report).await;
    let finished = finished.map_err(|source| PackageError::Io { operation: format!("run {name}"), source })?;
    match finished.stdout {
        None => Err(PackageError::TooManyPaths(floe_runtime::MAX_STORE_PATHS)),
        Some(output) if finished.success => Ok(output),
        Some(_) => Err(PackageError::from_stderr(&finished.stderr)),
    }
}

fn lines(text: &str) -> impl Iterator<Item = String> {
    text.lines().map(|line| line.trim().to_owned()).filter(|line| !line.is_empty())
}

/// Runs blocking disk I/O off the async worker threads.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, PackageError> + Send + 'static) -> Result<T, PackageError> {
    let result = floe_node::spawn_blocking(work).await;
    result.unwrap_or_else(|e| Err(PackageError::Io { operation: "prepare packages".to_owned(), source: io::Error::other(e) }))
}

/// Locates the directory with the Nix executables.
fn find_nix() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).chain([DEFAULT_PROFILE.into()]).find(|dir| dir.is_absolute() && dir.join("nix-store").is_file())
}

/// The task's recorded closure, if it matches the request and all its paths still exist.
fn recorded_closure(dir: &Path, request: &PackageRequest) -> Option<Closure> {
    let record: Record = floe_model::msgpack::from_slice(&fs::read(dir.join("record")).ok()?).ok()?;
    let is_same = record.packages == request.packages && record.named == request.named;
    (is_same && record.closure.paths.iter().all(|path| request.uploaded.contains_key(path) || path.symlink_metadata().is_ok()))
        .then_some(record.closure)
}

fn assemble(dir: &Path, packages: &[String], request: &PackageRequest, requisites: BTreeSet<String>) -> io::Result<Closure> {
    let programs = dir.join("bin");
    fs::create_dir(&programs)?;
    // Set the mode explicitly, regardless of the umask.
    fs::set_permissions(&programs, fs::Permissions::from_mode(0o755))?;
    for package in packages.iter().map(Path::new) {
        let bin = package.join("bin");
        let Some(found) = resolve_in_store(package, "bin", &request.uploaded).filter(|found| found.is_dir()) else { continue };
        for entry in fs::read_dir(found)? {
            let name = entry?.file_name();
            match symlink(bin.join(&name), programs.join(&name)) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
        }
    }
    let paths: Vec<PathBuf> = requisites.into_iter().map(PathBuf::from).collect();
    let certificates = paths.iter().find_map(|path| resolve_in_store(path, CA_BUNDLE, &request.uploaded));
    let closure = Closure { paths, programs, certificates };
    let record = Record { packages: request.packages.clone(), named: request.named.clone(), closure: closure.clone() };
    // Without a readable record, the closure is computed again.
    floe_os::write_atomic(&dir.join("record"), &rmp_serde::to_vec(&record).map_err(io::Error::other)?, 0o666, Durability::Unsynced)?;
    Ok(closure)
}

fn remove_stale(dir: &Path, owners: &BTreeSet<String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if !entry.file_name().to_str().is_some_and(|name| owners.contains(name)) {
            remove_task_dir(&entry.path());
        }
    }
}

/// Removes a task's directory. Nix notices by itself that the GC roots are gone.
fn remove_task_dir(dir: &Path) {
    Evaluation::clean_up(dir);
    if let Err(error) = floe_os::remove_dir_all(dir) {
        tracing::warn!(path = %dir.display(), %error, "failed to release a task's packages; retrying when the agent restarts");
    }
}

#[cfg(test)]
mod tests;
