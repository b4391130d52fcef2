//! Creates the parts of named volumes that a task mounts, and copies a project's files into them.

mod entry;
mod merge;
mod owners;
#[cfg(test)]
mod tests;

use super::{
    images::pushed::uploads_for,
    step::{Cleanup, Hook, Launch, Step, TaskHook},
};
use crate::{
    events::{Event, send},
    host::Host,
    task::{
        error::{LaunchError, blocking},
        spec::ResolvedTask,
    },
};
use floe_images::{Images, PullRequest, Source};
use floe_model::{
    AllocId, Allocation, Value,
    container::{
        compose::{KEPT_FILES, REMOVED_FILES, is_subpath, volume_mounts, volume_option},
        is_valid_name,
    },
};
use floe_node::{link::Link, paths::shim_id};
use merge::Volume;
use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::mpsc;

/// How many files an event names.
const MAX_NAMED_FILES: usize = 5;

pub(super) struct VolumeFiles {
    pub(super) host: Arc<Host>,
    pub(super) link: Link,
    pub(super) images: Result<Images, String>,
    pub(super) has_pulled: AtomicBool,
}

impl Step for VolumeFiles {
    fn prefetch<'a>(&'a self, alloc: &'a Allocation, task: &'a ResolvedTask<'_>, _: &'a mpsc::Sender<Event>) -> TaskHook<'a> {
        Box::pin(async move {
            for image in volume_mounts(task.task).filter_map(|mount| volume_option(mount, "files")).collect::<Vec<_>>() {
                self.pull(alloc, &task.task.name, image).await?;
            }
            Ok(())
        })
    }

    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let Launch { alloc, draft, events, .. } = launch;
            let handed_over = owners::hand_over_secrets(&draft.task, &draft.spec);
            handed_over.map_err(|error| LaunchError::retryable(format!("give a mounted file to the task's user: {error}")))?;
            for mount in volume_mounts(&draft.task).collect::<Vec<_>>() {
                let Some(subpath) = volume_option(mount, "subpath").map(|path| draft.env.interpolate(path)) else { continue };
                let [name, target] =
                    ["source", "target"].map(|key| draft.env.interpolate(mount.get(key).and_then(Value::as_str).unwrap_or_default()));
                if !is_valid_name(&name) || !is_subpath(&subpath) {
                    return Err(format!("config: mount: subpath {subpath:?} must be a relative path in a named volume").into());
                }
                let failed = {
                    let name = name.clone();
                    move |error: io::Error| LaunchError::retryable(format!("copy files into volume {name:?}: {error}"))
                };
                let (path, on_error) = (self.host.paths.named_volumes(alloc.namespace.as_str()).join(name), failed.clone());
                let host = self.host.clone();
                let own = alloc.clone();
                let mut volume =
                    blocking(move || Volume::lock(&super::scratch::redirect(&host, &own, &path)?, subpath).map_err(on_error)).await?;
                // A console must not change the files of the running version.
                let is_due = |image: &&str| {
                    !volume.has(image) && !alloc.job.as_ref().is_some_and(|job| job.is_console() && job.scratch_operation().is_none())
                };
                let files = match volume_option(mount, "files").filter(is_due) {
                    Some(image) => Some((self.pull(alloc, &draft.task.name, image).await?, image.to_owned())),
                    None => None,
                };
                let (spec, at) = (draft.spec.clone(), target.clone());
                let fill = move || {
                    let paths = files.map(|(source, image)| volume.merge(&source, &image)).transpose()?;
                    volume.hand_over(owners::owner(&spec, &at)).map(|()| paths.unwrap_or_default())
                };
                let lists = blocking(move || fill().map_err(failed)).await?;
                for (paths, title) in lists.iter().zip([KEPT_FILES, REMOVED_FILES]).filter(|(files, _)| !files.is_empty()) {
                    let mut names: Vec<_> = paths.iter().take(MAX_NAMED_FILES).map(|rest| format!("{target}{rest}")).collect();
                    names.extend((paths.len() > names.len()).then(|| format!("{} more", paths.len() - MAX_NAMED_FILES)));
                    send(events, Event::DriverMessage(draft.task.name.clone(), format!("{title}{}", names.join(", ")))).await;
                }
            }
            Ok(())
        })
    }

    fn clean_up<'a>(&'a self, cleanup: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            let Some(images) = self.images.clone().ok().filter(|_| self.has_pulled.load(Ordering::Relaxed)) else { return };
            let holders: Vec<_> = cleanup.tasks.iter().map(|task| holder(&cleanup.alloc, task)).collect();
            if let Err(error) = floe_node::spawn_blocking(move || holders.iter().for_each(|holder| images.release(holder))).await {
                tracing::warn!(%error, "failed to release a project's files");
            }
        })
    }
}

fn holder(alloc: &AllocId, task: &str) -> String {
    format!("files.{}", shim_id(alloc, task))
}

impl VolumeFiles {
    /// Returns the image's layer, which stays until the task's next pull.
    async fn pull(&self, alloc: &Allocation, task: &str, image: &str) -> Result<PathBuf, LaunchError> {
        let source = image.parse::<Source>().map_err(|error| error.to_string())?;
        let (uploads, holder_id) = (uploads_for(&source, &self.link, alloc), holder(&alloc.id, task));
        let request = PullRequest { source, credentials: None, uploads, force: false, timeout: None, holder_id };
        self.has_pulled.store(true, Ordering::Relaxed);
        let pulled = self.images.clone()?.acquire(&request, |_| {}).await;
        match pulled.map_err(|error| LaunchError { message: floe_errors::chain(&error), fatal: error.is_fatal() })?.layers.as_slice() {
            [layer] => Ok(layer.clone()),
            _ => Err(format!("{image} does not come from floe image push files:PATH").into()),
        }
    }
}
