//! Pulls the image of a container or WebAssembly task, and releases it at cleanup.

mod archive;
mod config;
pub(super) mod engine_mounts;
pub(crate) mod kept;
mod mounts;
pub(super) mod pushed;
pub(crate) mod stray;

use super::step::{Cleanup, Hook, Launch, Step, TaskHook};
use crate::{
    drivers::wasm,
    events::{Event, send},
    fingerprint::NIX,
    host::Host,
    task::{
        error::LaunchError,
        progress::with_progress,
        spec::{Draft, ResolvedTask},
    },
};
use config::{Config, DEFAULT_STOP_SIGNAL, scratch_dir};
use floe_images::{Image, ImageError, Images, Progress, PullRequest, Source};
use floe_model::{
    AllocId, Allocation,
    container::{image_details::ImageDetails, image_setting},
};
use floe_node::{
    crash,
    link::Link,
    paths::{NodePaths, shim_id},
};
use floe_runtime::{Bind, Driver, Signal, TaskProcess};
use std::{path::Path, sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// The image-related `config` keys of the `wasm` driver, and the path where its tasks see the image.
const MODULE_KEYS: [&str; 4] = ["image", "auth", "force_pull", "image_pull_timeout"];
const MODULE_DIR: &str = "/module";
/// A migration runs only once, so its restart policy cannot repeat a failed pull.
const MIGRATION_RETRIES: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub(super) struct ContainerImages {
    pub(super) host: Arc<Host>,
    /// The connection to the servers, which hold pushed images.
    pub(super) link: Link,
    pub(super) images: Result<Images, String>,
}

impl Step for ContainerImages {
    fn prefetch<'a>(&'a self, alloc: &'a Allocation, task: &'a ResolvedTask<'_>, events: &'a mpsc::Sender<Event>) -> TaskHook<'a> {
        Box::pin(async move {
            if task.task.needs_fetch() && task.task.driver != NIX {
                self.prefetch_image(alloc, task, events).await?;
            }
            Ok(())
        })
    }

    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let Launch { alloc, draft, events, .. } = launch;
            if draft.spec.driver == Driver::Image {
                self.prepare_container(alloc, draft, events).await?;
            } else if draft.task.driver == wasm::NAME && draft.task.config.contains_key("image") {
                self.prepare_module(alloc, draft, events).await?;
            }
            Ok(())
        })
    }

    fn supervise(&self, alloc: &Arc<Allocation>, task: &str, _: &Arc<TaskProcess>, events: &mpsc::Sender<Event>) -> Option<Hook<'static>> {
        Some(Box::pin(stray::report(self.host.clone(), alloc.clone(), task.to_owned(), events.clone())))
    }

    /// Removes the tasks' writable layers, and releases their images for garbage collection.
    fn clean_up<'a>(&'a self, cleanup: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            let (host, images, alloc, tasks) = (self.host.clone(), self.images.clone(), cleanup.alloc.clone(), cleanup.tasks.clone());
            let release = move || {
                remove_scratch(&host.paths, &alloc, &tasks);
                if let Ok(images) = images {
                    tasks.iter().for_each(|task| images.release(&shim_id(&alloc, task)));
                }
            };
            if let Err(error) = floe_node::spawn_blocking(release).await {
                tracing::warn!(%error, "failed to release images");
            }
            crash::point("stop: images are given back");
        })
    }
}

impl ContainerImages {
    /// Pulls a task's image and adds it to the spec. Progress is reported as task events.
    async fn prepare_container(&self, alloc: &Allocation, draft: &mut Draft, events: &mpsc::Sender<Event>) -> Result<(), LaunchError> {
        let images = self.images.as_ref().map_err(|reason| format!("this node cannot run images: {reason}"))?;
        let mut config = Config::read(&draft.task.config, &draft.env)?;
        let archive = archive::stage(&self.host.paths, draft).await?;
        if let Some(archive) = &archive {
            config.image = archive.reference();
        }
        let task = draft.task.name.clone();
        config.check(&self.host, alloc, &task)?;
        let image = acquire(&config, (images, &self.link), alloc, &task, events).await?;
        if image.config.is_wasm {
            return Err(format!("{} is WebAssembly: run it with driver \"wasm\"", image.name).into());
        }
        let signal = image.config.stop_signal.trim();
        if let Some(error) = signal.parse::<Signal>().err().filter(|_| !signal.is_empty() && draft.task.kill_signal.is_empty()) {
            send(events, Event::DriverMessage(task, format!("Using {DEFAULT_STOP_SIGNAL} instead of the image's STOPSIGNAL: {error}")))
                .await;
        }
        config.build_spec(draft, &image, &self.host, alloc)?;
        kept::mount(&self.host.paths, alloc, &draft.task.name, &mut draft.spec)?;
        let unmounted = engine_mounts::unmounted_volumes(&draft.spec, &draft.task, &draft.env).join(", ");
        // Only at the first start, so that restarts do not displace other events.
        if !unmounted.is_empty() && !scratch_dir(&self.host.paths, &alloc.id, &draft.task.name).exists() {
            let message =
                format!("Data in the image's VOLUME {unmounted:.200} is lost when this allocation is replaced: mount a volume to keep it");
            send(events, Event::DriverMessage(draft.task.name.clone(), message)).await;
        }
        Ok(())
    }

    /// Pulls a WebAssembly module from a registry and mounts its layer at [`MODULE_DIR`].
    async fn prepare_module(&self, alloc: &Allocation, draft: &mut Draft, events: &mpsc::Sender<Event>) -> Result<(), LaunchError> {
        let images = self.images.as_ref().map_err(|reason| format!("this node cannot pull images: {reason}"))?;
        let image_keys = draft.task.config.iter().filter(|(key, _)| MODULE_KEYS.contains(&key.as_str()));
        let config = Config::read(&image_keys.map(|(k, v)| (k.clone(), v.clone())).collect(), &draft.env)?;
        let task = draft.task.name.clone();
        let image = acquire(&config, (images, &self.link), alloc, &task, events).await?;
        let [layer] = image.layers.as_slice() else {
            let reason = "a WebAssembly image with several layers; build it from scratch with one COPY";
            return Err(format!("{}: not supported yet: {reason}", image.name).into());
        };
        if !image.config.is_wasm {
            return Err(format!("{} is not WebAssembly: run it with driver \"docker\"", image.name).into());
        }
        let entrypoint = image.config.entrypoint.first().or(image.config.cmd.first());
        let module = Path::new(MODULE_DIR).join(entrypoint.map_or(floe_images::WASM_MODULE_FILE, |path| path.trim_start_matches('/')));
        draft.spec.binds.push(Bind { source: layer.clone(), destination: MODULE_DIR.into(), read_only: true, ..Bind::default() });
        draft.config.insert("module".to_owned(), module.display().to_string().into());
        Ok(())
    }

    /// Pulls a task's image ahead of its start, so that configuration errors surface while the predecessor still runs. Errors in a `config`
    /// with variables are deferred to the start, because addresses and template output are not known yet.
    async fn prefetch_image(
        &self,
        alloc: &Allocation,
        resolved: &ResolvedTask<'_>,
        events: &mpsc::Sender<Event>,
    ) -> Result<(), LaunchError> {
        let task = &resolved.task.name;
        let validated = Config::read(&resolved.task.config, &resolved.env).and_then(|config| {
            config.check(&self.host, alloc, task)?;
            config.pull_request(&alloc.id, task).map(|_| config)
        });
        let config = match validated {
            Ok(config) => config,
            Err(_) if resolved.task.config.values().any(|value| value.to_string().contains("${")) => return Ok(()),
            Err(message) => return Err(LaunchError { message, fatal: true }),
        };
        // Skip the pull for `load`: its archive exists only after the artifacts are downloaded.
        let (Ok(images), None) = (&self.images, image_setting(resolved.task, "load")) else { return Ok(()) };
        acquire(&config, (images, &self.link), alloc, task, events).await.map(drop)
    }
}

/// Follows the error for a missing image whose name has no registry.
const LOCAL_IMAGE_HINT: &str =
    "; floe cannot see images built with \"docker build\" on the node: use floe image push, docker-archive:PATH or oci:PATH";

/// Returns the task's image, pulling it if necessary.
async fn acquire(
    config: &Config,
    (images, link): (&Images, &Link),
    alloc: &Allocation,
    task: &str,
    events: &mpsc::Sender<Event>,
) -> Result<Image, LaunchError> {
    let mut pull = config.pull_request(&alloc.id, task).map_err(|message| LaunchError { message, fatal: true })?;
    pull.uploads = pushed::uploads_for(&pull.source, link, alloc);
    let may_be_local = matches!(&pull.source, Source::Registry(name) if ["docker.io", "localhost"].contains(&name.registry.as_str()));
    let mut retries = if alloc.job.as_ref().is_some_and(|job| job.is_migration()) { MIGRATION_RETRIES } else { 0 };
    let image = loop {
        match pull_image(images, &pull, task, events).await {
            Err(error) if config.auth_soft_fail && pull.credentials.is_some() && matches!(error.inner(), ImageError::Denied { .. }) => {
                send(events, Event::DriverMessage(task.to_owned(), format!("{error}; retrying without credentials"))).await;
                pull.credentials = None;
            }
            Err(error) if retries > 0 && !error.is_fatal() && !matches!(error.inner(), ImageError::RateLimited { .. }) => {
                send(events, Event::DriverMessage(task.to_owned(), format!("{error}; retrying"))).await;
                retries -= 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
            image => break image,
        }
    };
    image.map_err(|error| {
        let hint = if may_be_local && matches!(error.inner(), ImageError::NotFound { .. }) { LOCAL_IMAGE_HINT } else { "" };
        LaunchError { message: format!("{}{hint}", floe_runtime::chain(&error)), fatal: error.is_fatal() }
    })
}

/// Pulls an image, and reports the progress as task events.
async fn pull_image(images: &Images, pull: &PullRequest, task: &str, events: &mpsc::Sender<Event>) -> Result<Image, ImageError> {
    let (progress_tx, progress_rx) = tokio::sync::watch::channel(None::<Progress>);
    let acquired = images.acquire(pull, |progress| {
        progress_tx.send_replace(Some(progress));
        crash::point("start: the image is on its way");
    });
    let start_message = format!("Downloading image {}", pull.source);
    let periodic = if pull.timeout.is_some() { Event::DriverMessage } else { Event::Pulling };
    let image = with_progress(acquired, progress_rx, (events, task), (&start_message, "Image pull progress"), periodic).await;
    let was_pulled = progress_tx.borrow().is_some();
    crash::point("start: the image is there");
    let image = image?;
    let report = |message| send(events, Event::DriverMessage(task.to_owned(), message));
    if let Some(warning) = &image.warning {
        report(warning.clone()).await;
    } else if was_pulled {
        report(format!("Image pulled: {} ({})", image.name, image.digest)).await;
    }
    Ok(image)
}

/// Reads what an image declares, with the node's mirrors and credentials.
pub(crate) async fn inspect_image(images: &Result<Images, String>, name: &str) -> Result<ImageDetails, String> {
    let images = images.as_ref().map_err(|reason| format!("this node cannot run images: {reason}"))?;
    let (digest, config) = images.inspect(name.parse::<Source>().map_err(|e| e.to_string())?).await.map_err(|e| floe_errors::chain(&e))?;
    ImageDetails::parse(
        digest.filter(|_| !name.contains('@')).map_or_else(|| name.to_owned(), |digest| format!("{name}@{digest}")),
        &config,
    )
}

/// Removes the tasks' scratch directories, which hold their writable layers.
pub(crate) fn remove_scratch(paths: &NodePaths, alloc: &AllocId, tasks: &[String]) {
    for task in tasks {
        for path in [scratch_dir(paths, alloc, task), paths.kept_volumes(alloc, task)] {
            if let Err(error) = floe_os::remove_dir_all(&path) {
                tracing::warn!(path = %path.display(), %error, "failed to remove a task's writable layer");
            }
        }
    }
}
