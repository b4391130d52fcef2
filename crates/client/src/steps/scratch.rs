//! Gives a scratch task staging directories and temporary ones in the place of its volumes.

use super::step::{Cleanup, Hook, Launch, Preparation, Restoration, Step, TaskHook};
use crate::{host::Host, task::error::LaunchError};
use floe_errors::IfExists;
use floe_model::{
    Allocation,
    scratch::{ScratchSetup, volume_name},
    validate::mount_path,
};
use floe_runtime::{MAX_OOM_SCORE_ADJ, TaskSpec, Volume};
use floe_storage::operations::scratch_directory;
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

pub(super) struct Scratch {
    pub(super) host: Arc<Host>,
    pub(super) temporary: OnceLock<Vec<PathBuf>>,
}

/// The path of the named volume that stands for each entry of the setup.
fn paths(host: &Host, alloc: &Allocation, setup: &ScratchSetup) -> Vec<PathBuf> {
    let directory = host.paths.named_volumes(alloc.namespace.as_str());
    (0..setup.volumes.len()).map(|position| directory.join(volume_name(alloc.id.as_str(), position))).collect()
}

/// The staging directory that takes the place of a named volume's `path`, or else that path.
pub(super) fn redirect(host: &Host, alloc: &Allocation, path: &Path) -> Result<PathBuf, String> {
    let setup = ScratchSetup::of(alloc).unwrap_or_default();
    match setup.volumes.iter().zip(paths(host, alloc, &setup)).find(|(volume, own)| own == path && !volume.staged.is_empty()) {
        Some((volume, _)) => scratch_directory(host.paths.data_dir(), &volume.operation, &alloc.namespace),
        None => Ok(path.to_owned()),
    }
}

impl Scratch {
    fn remember(&self, alloc: &Allocation) {
        self.temporary.get_or_init(|| ScratchSetup::of(alloc).map(|setup| paths(&self.host, alloc, &setup)).unwrap_or_default());
    }
}

impl Step for Scratch {
    fn prepare<'a>(&'a self, preparation: &'a mut Preparation) -> Hook<'a, Result<(), String>> {
        self.remember(&preparation.alloc);
        Box::pin(async { Ok(()) })
    }

    fn restore<'a>(&'a self, restoration: &'a mut Restoration) -> Hook<'a> {
        self.remember(&restoration.alloc);
        Box::pin(async {})
    }

    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let Some(setup) = ScratchSetup::of(&launch.alloc) else { return Ok(()) };
            for (volume, path) in setup.volumes.iter().zip(paths(&self.host, &launch.alloc, &setup)) {
                let destinations = volume.destinations.get(&launch.draft.task.name).into_iter().flatten();
                let destinations: Vec<_> = destinations.map(|path| launch.draft.env.substitute(path)).collect();
                let host = self.host.clone();
                let alloc = launch.alloc.clone();
                launch.update_spec(move |spec| mount(spec, &path, &redirect(&host, &alloc, &path)?, &destinations)).await?;
            }
            launch.draft.spec.resources.oom_score_adj = MAX_OOM_SCORE_ADJ;
            Ok(())
        })
    }

    fn clean_up<'a>(&'a self, _: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            for path in self.temporary.get().into_iter().flatten() {
                if let Err(error) = tokio::fs::remove_dir_all(path).await.if_exists() {
                    tracing::warn!(path = %path.display(), %error, "failed to remove a directory of a scratch task");
                }
            }
        })
    }
}

/// Mounts `source` in the place of the named volume at `path`, and at the `destinations` of a host volume.
fn mount(spec: &mut TaskSpec, path: &Path, source: &Path, destinations: &[String]) -> Result<(), LaunchError> {
    if let Some(template) = spec.options.named_volumes.remove(path) {
        spec.options.named_volumes.insert(source.to_owned(), template);
    }
    if spec.options.owned_volumes.remove(path) {
        spec.options.owned_volumes.insert(source.to_owned());
    }
    let roots = spec.binds.iter_mut().map(|bind| bind.below.as_mut().unwrap_or(&mut bind.source));
    roots.filter(|root| *root == path).for_each(|root| source.clone_into(root));
    for destination in destinations {
        let failed = |error| format!("prepare {}: {error}", source.display());
        if !source.exists() {
            floe_os::create_private_dir(source).map_err(failed)?;
            fs::set_permissions(source, fs::Permissions::from_mode(0o777)).map_err(failed)?;
        }
        let destination = mount_path(destination).map_err(|reason| format!("destination {destination:?} {reason}"))?;
        spec.volumes.push(Volume { source: source.canonicalize().map_err(failed)?, destination, read_only: false, follows_node: false });
    }
    spec.volumes.sort_by(|a, b| a.destination.cmp(&b.destination));
    Ok(())
}
