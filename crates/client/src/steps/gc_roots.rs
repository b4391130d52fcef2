//! Adds Nix GC roots for the NixOS host paths that a container sees. The roots are released with the task's packages.

use super::step::{Launch, Step, TaskHook};
use crate::packages::Packages;
use floe_runtime::Driver;
use std::sync::Arc;

pub(super) struct GcRoots {
    pub(super) packages: Arc<Result<Packages, String>>,
}

impl Step for GcRoots {
    /// The task starts even if this fails.
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let spec = &launch.draft.spec;
            let (Ok(nix), Driver::Exec | Driver::Image) = (&*self.packages, spec.driver) else { return Ok(()) };
            let paths = spec.host_view.iter().map(|entry| &entry.host).chain(spec.devices.mounts.iter().map(|mount| &mount.source));
            let paths: Vec<_> = paths.cloned().collect();
            if let Err(error) = nix.add_host_roots(&spec.id, paths).await {
                let error = floe_errors::chain(&error);
                tracing::warn!(task = %spec.id, error, "failed to add Nix GC roots; restart the task after the next system switch");
            }
            Ok(())
        })
    }
}
