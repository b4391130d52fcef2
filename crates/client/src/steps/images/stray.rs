//! Reports files outside a task's volumes that the task's owner would expect in a backup. The servers make a problem of the event.

use super::{config::scratch_dir, kept};
use crate::{
    events::{Event, send},
    host::Host,
};
use floe_api::node::{ActError, ActRequest, TaskAction};
use floe_errors::Backoff;
use floe_model::{Allocation, disconnect::group_of, phrase::Phrase, validate::runs_images};
use floe_storage::{disk::image_volumes::written, volumes::database_in_container};
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// A program with a mistyped path writes soon after its start.
const SEARCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(600));

/// Searches until it has found a database, or none can come. Files in a `VOLUME` are reported once, and must not hide a later database.
pub(super) async fn report(host: Arc<Host>, alloc: Arc<Allocation>, task: String, events: mpsc::Sender<Event>) {
    if !group_of(&alloc).and_then(|group| group.task(&task)).is_some_and(|task| runs_images(&task.driver)) {
        return;
    }
    let mut has_reported_files = false;
    for attempt in 0.. {
        tokio::time::sleep(SEARCH_BACKOFF.after(attempt)).await;
        let (host, searched, name) = (host.clone(), alloc.clone(), task.clone());
        let search = move || {
            let files = if has_reported_files { None } else { files_report(&host, &searched, &name)? };
            Ok::<_, String>((files, database_report(&host, &searched, &name)?))
        };
        match floe_node::spawn_blocking(search).await.map_err(|error| error.to_string()).flatten() {
            Ok((files, database)) => {
                has_reported_files |= files.is_some();
                for message in files.iter().chain(&database) {
                    send(&events, Event::SetupMessage(format!("Task {task:?}: {message}"))).await;
                }
                if database.is_some() || !kept::has_volumes(&alloc) {
                    return;
                }
            }
            Err(error) => tracing::warn!(alloc = %alloc.id, task, error, "failed to search an image's volume"),
        }
    }
}

fn files_report(host: &Host, alloc: &Allocation, task: &str) -> Result<Option<String>, String> {
    if let Some((path, volume)) = kept::recorded(&host.paths, &alloc.id, task)?.pop_first() {
        return Ok(Some(format!("The image's VOLUME {path:.200} {}: {volume:?}", Phrase::ImageFilesKept)));
    }
    if !kept::has_volumes(alloc) {
        return Ok(None);
    }
    let first = written(&scratch_dir(&host.paths, &alloc.id, task))?.pop_first();
    Ok(first.map(|(path, _)| format!("{} at {path:.200}, where it has written files", Phrase::VolumeBypassed)))
}

fn database_report(host: &Host, alloc: &Allocation, task: &str) -> Result<Option<String>, String> {
    if !kept::has_volumes(alloc) {
        return Ok(None);
    }
    let found = database_in_container(&scratch_dir(&host.paths, &alloc.id, task))?;
    Ok(found.map(|path| format!("{}, so a restart loses it: mount one at {path:.200}", Phrase::DatabaseInContainer)))
}

/// Refuses a restart that would discard a database which was meant for a volume.
pub(crate) async fn check_restart(host: Arc<Host>, alloc: Arc<Allocation>, request: ActRequest) -> Result<(), ActError> {
    if matches!(request.action, TaskAction::Signal(_)) || !kept::has_volumes(&alloc) {
        return Ok(());
    }
    let check = move || {
        for task in floe_node::task_names(&alloc).into_iter().filter(|task| request.task.as_ref().is_none_or(|name| name == task)) {
            if let Some(path) = database_in_container(&scratch_dir(&host.paths, &alloc.id, &task))? {
                return Err(format!(
                    "task {task:?} would lose the database in {path:.200}, which is on no volume; dump it, and correct the mount"
                ));
            }
        }
        Ok(())
    };
    floe_node::spawn_blocking(check).await.map_err(|error| error.to_string()).flatten().map_err(ActError::NotRunning)
}
