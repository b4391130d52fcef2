//! The `nix` driver: like `exec`, but the task sees only the store paths that it needs.

use super::{
    images::engine_mounts,
    step::{Cleanup, Hook, Launch, Step, TaskHook},
};
use crate::{
    closures::{ClosureRequest, Closures, Sources},
    components::Components,
    events::Event,
    fingerprint::NIX,
    host::Host,
    packages::{Closure, PackageError, PackageRequest, Packages},
    task::{error::LaunchError, progress::with_progress, spec::ResolvedTask},
};
use floe_model::{
    Allocation, Nanos, Task, Value,
    upload::{ARCHITECTURE_ATTRIBUTE, CLOSURE_KEY, UploadRef, find_store_paths},
};
use floe_node::{crash, link::Link, paths::shim_id, uploads::UploadReader};
use floe_runtime::ViewEntry;
use floe_tasks::env::TaskEnv;
use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};

/// The `config` keys about packages, as opposed to how the task is started.
const PACKAGE_KEYS: [&str; 3] = ["packages", "fetch_timeout", CLOSURE_KEY];
/// The default `fetch_timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);
/// Host files that programs commonly need.
const HOST_FILES: [&str; 5] = ["/etc/group", "/etc/localtime", "/etc/passwd", "/etc/protocols", "/etc/services"];
/// The usual paths of the CA bundle, in the container and on the host.
const CA_BUNDLES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/ssl/certs/ca-bundle.crt"];

pub(super) struct NixPackages {
    packages: Arc<Result<Packages, String>>,
    closures: Closures,
    host: Arc<Host>,
    link: Link,
}

impl Step for NixPackages {
    /// Prefetches the task's packages. Configuration errors, and packages that appear only in rendered templates, are handled when the task
    /// starts.
    fn prefetch<'a>(&'a self, alloc: &'a Allocation, task: &'a ResolvedTask<'_>, events: &'a mpsc::Sender<Event>) -> TaskHook<'a> {
        Box::pin(async move {
            let (Ok(nix), true) = (&*self.packages, task.task.driver == NIX && task.task.needs_fetch()) else { return Ok(()) };
            let Ok(request) = build_request(nix, alloc, task.task, &task.env) else { return Ok(()) };
            Ok(self.acquire(nix, request, alloc, task.task, events).await.map(drop)?)
        })
    }

    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let Launch { alloc, draft, events, .. } = launch;
            if draft.task.driver != NIX {
                return Ok(());
            }
            let nix = (*self.packages).as_ref().map_err(String::clone)?;
            let request = build_request(nix, alloc, &draft.task, &draft.env)?;
            let (closure, sources) = self.acquire(nix, request, alloc, &draft.task, events).await?;
            draft.config.retain(|key, _| !PACKAGE_KEYS.contains(&key.as_str()) && key != "mount");
            engine_mounts::apply(&mut draft.spec, &draft.task, &draft.env, &self.host.paths.named_volumes(alloc.namespace.as_str()))?;
            draft.spec.host_view = host_view(&closure);
            (draft.spec.store_paths, draft.spec.store_sources) = (closure.paths, sources);
            Ok(())
        })
    }

    /// Releases the packages for garbage collection.
    fn clean_up<'a>(&'a self, cleanup: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            let (packages, owners) =
                (self.packages.clone(), cleanup.tasks.iter().map(|task| shim_id(&cleanup.alloc, task)).collect::<Vec<_>>());
            let closures = self.closures.clone();
            let release = move || {
                for owner in &owners {
                    packages.iter().for_each(|nix| nix.release(owner));
                    closures.release(owner);
                }
            };
            if let Err(error) = floe_node::spawn_blocking(release).await {
                tracing::warn!(%error, "failed to release packages");
            }
            crash::point("stop: packages are given back");
        })
    }
}

impl NixPackages {
    pub(super) fn new(Components { packages, closures, host, link, .. }: &Components) -> Self {
        Self { packages: packages.clone(), closures: closures.clone(), host: host.clone(), link: link.clone() }
    }

    /// Fetches the task's uploaded closure, if it has one, and its other packages with the node's Nix.
    async fn acquire(
        &self,
        nix: &Packages,
        mut request: PackageRequest,
        alloc: &Allocation,
        task: &Task,
        events: &mpsc::Sender<Event>,
    ) -> Result<(Closure, Sources), LaunchError> {
        let (progress_tx, progress_rx) = watch::channel(None);
        let failed = |cause: String, fatal| LaunchError { message: format!("fetch packages: {cause}"), fatal };
        let fetch = async {
            if let Some(digest) = UploadRef::of(task).and_then(|reference| reference.digest) {
                let node = self.host.node();
                let wanted = ClosureRequest {
                    owner: &request.owner,
                    namespace: alloc.namespace.as_str(),
                    digest,
                    store: &nix.store,
                    architecture: node.attributes.get(ARCHITECTURE_ATTRIBUTE).map_or("", String::as_str),
                    reader: UploadReader::new(self.link.clone(), alloc.id.clone()),
                };
                let fetched = tokio::time::timeout(request.timeout, self.closures.prepare(&wanted, &progress_tx)).await;
                let fetched = fetched.map_err(|_| failed(PackageError::Timeout(request.timeout).to_string(), false))?;
                request.uploaded = fetched.map_err(|e| failed(e.to_string(), e.is_fatal()))?;
            }
            if super::console::is_console(alloc) {
                add_console_programs(&mut request, &nix.store).await;
            }
            nix.prepare(&request, &progress_tx).await.map_err(|e| failed(floe_errors::chain(&e), e.is_fatal()))
        };
        let closure =
            with_progress(fetch, progress_rx, (events, &task.name), ("Fetching packages", "Packages"), Event::DriverMessage).await;
        crash::point("start: packages are put together");
        Ok((closure?, request.uploaded))
    }
}

/// Lets a console run all programs of its closure by name. On NixOS, it also gets the host's shell and core utilities.
async fn add_console_programs(request: &mut PackageRequest, store: &str) {
    request.packages.extend(request.named.iter().cloned());
    for program in ["/bin/sh", "/usr/bin/env"] {
        let Ok(path) = tokio::fs::canonicalize(program).await else { continue };
        request.packages.extend(find_store_paths(store, &path.to_string_lossy()).map(str::to_owned));
    }
    request.links_closure = true;
}

/// Builds the request from the task's `packages`, and the store paths in its command, arguments, environment and templates.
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
    Ok(PackageRequest {
        owner: shim_id(&alloc.id, &task.name),
        packages,
        named,
        links_closure: false,
        uploaded: Sources::new(),
        timeout,
        submit_time,
    })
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

/// The host paths that the task sees besides the store: its executables in `/bin` and `/usr/bin`, and a few host files.
fn host_view(closure: &Closure) -> Vec<ViewEntry> {
    let entry = |host: &Path, container: &str| ViewEntry { host: host.to_owned(), container: container.into() };
    let certificates = closure.certificates.clone().or_else(|| CA_BUNDLES.iter().find_map(|file| Path::new(file).canonicalize().ok()));
    let programs = ["/bin", "/usr/bin"].map(|path| entry(&closure.programs, path));
    let files = HOST_FILES.map(|file| entry(Path::new(file), file));
    let certificates = certificates.iter().flat_map(|found| CA_BUNDLES.map(|path| entry(found, path)));
    programs.into_iter().chain(files).chain(certificates).collect()
}
