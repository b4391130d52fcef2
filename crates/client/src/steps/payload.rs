//! Writes the payload of a dispatched job for the tasks that have a `dispatch_payload` block.

use super::step::{Hook, Preparation, Step};
use crate::host::Host;
use base64::{Engine, engine::general_purpose::STANDARD};
use floe_model::Allocation;
use floe_node::{
    files::{Attributes, write_beneath},
    paths::{NodePaths, file_name},
};
use std::{io, sync::Arc};

pub(super) struct Payload {
    pub(super) host: Arc<Host>,
}

impl Step for Payload {
    /// Writes the payload under `local/`. An empty payload writes no file.
    fn prepare<'a>(&'a self, preparation: &'a mut Preparation) -> Hook<'a, Result<(), String>> {
        Box::pin(async move {
            if preparation.alloc.job.as_ref().is_none_or(|job| job.payload.is_none()) {
                return Ok(());
            }
            let (host, alloc) = (self.host.clone(), preparation.alloc.clone());
            let written = floe_node::spawn_blocking(move || write(&host.paths, &alloc)).await.unwrap_or_else(|error| Err(error.into()));
            written.map_err(|error| format!("dispatch_payload: {error}"))
        })
    }
}

fn write(paths: &NodePaths, alloc: &Allocation) -> io::Result<()> {
    let Some(job) = alloc.job.as_deref() else { return Ok(()) };
    let (Some(payload), Some(group)) = (&job.payload, job.group(&alloc.task_group)) else { return Ok(()) };
    let payload = STANDARD.decode(payload).map_err(io::Error::other)?;
    for task in &group.tasks {
        let Some(config) = task.dispatch_payload.as_ref().filter(|config| !config.file.is_empty()) else { continue };
        let local = paths.alloc(&alloc.id).root.join(file_name(&task.name)).join("local");
        let attributes = Attributes { mode: 0o644, uid: None, gid: None };
        write_beneath(&local, config.file.trim_start_matches('/'), &payload, attributes).map_err(io::Error::other)?;
    }
    Ok(())
}
