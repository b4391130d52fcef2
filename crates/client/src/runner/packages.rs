//! The `nix` driver: like `exec`, but the task sees only the store paths that it needs.

use super::{
    Event, Shared,
    launch::{LaunchError, with_progress},
    spec::{Draft, ResolvedTask},
};
use crate::{
    crash,
    packages::{Closure, PackageRequest, Packages, find_store_paths},
    paths::shim_id,
};
use floe_model::{AllocId, Allocation, Nanos, Task, Value};
use floe_runtime::{Driver, TaskSpec, ViewEntry};
use floe_tasks::env::TaskEnv;
use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};

/// The `config` keys about packages, as opposed to how the task is started.
const PACKAGE_KEYS: [&str; 2] = ["packages", "fetch_timeout"];
/// The default `fetch_timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);
/// Host files that programs commonly need.
const HOST_FILES: [&str; 5] = ["/etc/group", "/etc/localtime", "/etc/passwd", "/etc/protocols", "/etc/services"];
/// The usual paths of the CA bundle, in the container and on the host.
const CA_BUNDLES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/ssl/certs/ca-bundle.crt"];

/// Fetches a task's packages and returns its complete spec. Progress is reported as task events.
pub(super) async fn prepare(
    shared: &Arc<Shared>,
    alloc: &Allocation,
    mut draft: Draft,
    events: &mpsc::Sender<Event>,
) -> Result<TaskSpec, LaunchError> {
    let fatal = |message: String| LaunchError { message, fatal: true };
    let nix = shared.packages.as_ref().map_err(|reason| fatal(reason.clone()))?;
    let request = build_request(nix, alloc, &draft.task, &draft.env).map_err(fatal)?;
    let closure = acquire(nix, &request, &draft.task.name, events).await?;
    for key in PACKAGE_KEYS {
        draft.task.config.remove(key);
    }
    let mut spec = draft.complete().map_err(fatal)?;
    spec.host_view = host_view(&closure);
    spec.store_paths = closure.paths;
    Ok(spec)
}

/// Fetches a task's packages ahead of its start. Configuration errors, and packages that only rendered templates name, are left for the
/// start.
pub(super) async fn prefetch(
    shared: &Shared,
    alloc: &Allocation,
    resolved: &ResolvedTask<'_>,
    events: &mpsc::Sender<Event>,
) -> Result<(), LaunchError> {
    let Ok(nix) = &shared.packages else { return Ok(()) };
    let Ok(request) = build_request(nix, alloc, resolved.task, &resolved.env) else { return Ok(()) };
    acquire(nix, &request, &resolved.task.name, events).await.map(drop)
}

async fn acquire(nix: &Packages, request: &PackageRequest, task: &str, events: &mpsc::Sender<Event>) -> Result<Closure, LaunchError> {
    let (progress_tx, progress_rx) = watch::channel(None);
    let closure = with_progress(nix.prepare(request, &progress_tx), progress_rx, (events, task), ("Fetching packages", "Packages")).await;
    crash::point("start: packages are put together");
    closure.map_err(|e| LaunchError { message: format!("fetch packages: {}", floe_errors::chain(&e)), fatal: e.is_fatal() })
}

/// The task's `packages`, and the store paths in its command, arguments, environment and templates.
fn build_request(nix: &Packages, alloc: &Allocation, task: &Task, env: &TaskEnv) -> Result<PackageRequest, String> {
    let value = |key: &str| task.config.get(key).unwrap_or(&Value::Null);
    let packages = read_packages(value("packages"), env, &nix.store).map_err(|reason| format!("config: packages: {reason}"))?;
    let timeout = read_timeout(value("fetch_timeout"), env).map_err(|reason| format!("config: fetch_timeout: {reason}"))?;
    let args = value("args").as_array().map(Vec::as_slice).unwrap_or_default();
    let command_line = [value("command")].into_iter().chain(args).filter_map(Value::as_str).map(|text| env.interpolate(text));
    let texts = command_line.chain(env.vars().values().cloned()).chain(task.templates.iter().map(|t| t.embedded_tmpl.clone()));
    let named: BTreeSet<String> =
        texts.flat_map(|text| find_store_paths(&nix.store, &text).map(str::to_owned).collect::<Vec<_>>()).collect();
    if packages.is_empty() && named.is_empty() {
        return Err("config: no package is specified: set packages, or set command to a Nix store path".to_owned());
    }
    let submit_time = alloc.job.as_ref().map_or(0, |job| job.submit_time);
    Ok(PackageRequest { owner: shim_id(&alloc.id, &task.name), packages, named, timeout, submit_time })
}

/// Protects what a container sees of a NixOS host from garbage collection. The task starts even if that fails.
pub(super) async fn pin_host_view(shared: &Shared, spec: &TaskSpec) {
    let (Ok(nix), Driver::Exec | Driver::Image) = (&shared.packages, spec.driver) else { return };
    let paths = spec.host_view.iter().map(|entry| &entry.host).chain(spec.devices.mounts.iter().map(|mount| &mount.source));
    let paths: Vec<_> = paths.cloned().collect();
    if let Err(error) = nix.add_host_roots(&spec.id, paths).await {
        tracing::warn!(task = %spec.id, error = floe_errors::chain(&error), "failed to add Nix GC roots; restart the task after the next system switch");
    }
}

/// Releases the packages of an allocation's finished tasks for garbage collection.
pub(super) async fn release(shared: &Arc<Shared>, alloc: &AllocId, tasks: &[String]) {
    let (shared, users) = (shared.clone(), tasks.iter().map(|task| shim_id(alloc, task)).collect::<Vec<_>>());
    let released = tokio::task::spawn_blocking(move || {
        if let Ok(nix) = &shared.packages {
            users.iter().for_each(|user| nix.release(user));
        }
    });
    if let Err(error) = released.await {
        tracing::warn!(%error, "failed to release packages");
    }
}

fn read_packages(value: &Value, env: &TaskEnv, store: &str) -> Result<Vec<String>, String> {
    let items = value.as_array().map(Vec::as_slice).unwrap_or_default();
    let package = |item: &Value| {
        let package = env.interpolate(item.as_str().ok_or("it must be a list of strings")?);
        let is_store_path = || find_store_paths(store, &package).eq([package.as_str()]);
        match package.as_str() {
            path if path.ends_with(".drv") => Err(format!("{path} is a derivation: use its output path")),
            path if path.starts_with('/') && !is_store_path() => {
                Err(format!("{path} is not a store path on this node: use a top-level path such as {store}/<digest>-hello"))
            }
            _ => Ok(package),
        }
    };
    items.iter().map(package).collect()
}

fn read_timeout(value: &Value, env: &TaskEnv) -> Result<Duration, String> {
    value.as_str().map_or(Ok(DEFAULT_TIMEOUT), |text| Nanos::parse(&env.interpolate(text)).map(|n| n.to_std()).map_err(|e| e.to_string()))
}

/// What the task sees besides the store: its executables in `/bin` and `/usr/bin`, and a few host files.
fn host_view(closure: &Closure) -> Vec<ViewEntry> {
    let entry = |host: &Path, container: &str| ViewEntry { host: host.to_owned(), container: container.into() };
    let certificates = closure.certificates.clone().or_else(|| CA_BUNDLES.iter().find_map(|file| Path::new(file).canonicalize().ok()));
    let programs = ["/bin", "/usr/bin"].map(|at| entry(&closure.programs, at));
    let files = HOST_FILES.map(|file| entry(Path::new(file), file));
    let certificates = certificates.iter().flat_map(|found| CA_BUNDLES.map(|at| entry(found, at)));
    programs.into_iter().chain(files).chain(certificates).collect()
}
