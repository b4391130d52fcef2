//! The scratch task that recovers an archive. Its script lists the store, and the agent tells it where to begin.

use super::{
    catalog::{Catalog, Start},
    member::{ArchiveUse, DEFAULT_KEEP, Files, data_directory, mount, wrap},
};
use crate::{archive_store::ArchiveStore, steps::Launch, task::error::LaunchError};
use floe_model::{Nanos, Timestamp, managed_database::ArchivePoint, scratch::ScratchSetup};
use floe_runtime::TaskSpec;
use std::time::Duration;

const LISTING_FILE: &str = "floe-listing";
const START_FILE: &str = "floe-start";
const POLL: Duration = Duration::from_millis(100);

/// Makes a scratch task recover an archive.
pub(super) async fn prepare(launch: &mut Launch, store: Option<ArchiveStore>, point: ArchivePoint) -> Result<(), LaunchError> {
    attend(launch, point.clone());
    let prepare = move |spec: &mut TaskSpec| {
        data_directory(spec)?;
        let (namespace, volume, files) = (&point.namespace, point.volume.as_str(), Files::of(spec));
        files.write_archive(store.as_ref(), &ArchiveUse { namespace, volume, keep: DEFAULT_KEEP, queue_bytes: u64::from(u32::MAX) })?;
        files.write(START_FILE, "")?;
        mount(spec, store.map(|store| store.directory(namespace, volume)).transpose()?.flatten(), true);
        // PostgreSQL reads a space and an offset, in place of RFC 3339's letters.
        let time = if point.time.is_never() { String::new() } else { point.time.to_string().replace('T', " ").replace('Z', "+00") };
        spec.env.insert("FLOE_RECOVER_AT".to_owned(), time);
        spec.env.insert("FLOE_RECOVER_SECONDS".to_owned(), (point.time.0 / Nanos::from_secs(1).0).to_string());
        spec.env.insert("FLOE_BACKUP_NANOS".to_owned(), point.backup_time.map(|time| time.0.to_string()).unwrap_or_default());
        wrap(spec, "recover");
        Ok(())
    };
    launch.update_spec(prepare).await
}

/// Starts or resumes the agent's part.
pub(super) fn attend(launch: &mut Launch, point: ArchivePoint) {
    launch.background.push(Box::pin(answer(Files::of(&launch.draft.spec), point)));
}

/// What the task recovers, if it is the scratch task of an archive.
pub(super) fn point_of(launch: &Launch) -> Option<ArchivePoint> {
    ScratchSetup::of(&launch.alloc).filter(|setup| setup.task == launch.draft.task.name)?.archive
}

/// Answers each listing. A time in the last minute may need several, until the primary has marked it.
async fn answer(files: Files, point: ArchivePoint) {
    let mut answered = String::new();
    loop {
        tokio::time::sleep(POLL).await;
        let serial = files.read(LISTING_FILE).unwrap_or_default().trim().to_owned();
        if serial == answered {
            continue;
        }
        let (own, history) = (files.clone(), point.history.clone());
        let listed = floe_node::spawn_blocking(move || Catalog::parse(&own.read_local(LISTING_FILE)?, history.as_ref())).await;
        let line = match listed.map_err(|error| error.to_string()).flatten() {
            Ok(catalog) => order(&catalog, point.time),
            Err(error) => format!("fail {}", error.replace(char::is_control, " ")),
        };
        match files.write(START_FILE, &format!("{serial} {line}\n")) {
            Ok(()) => answered = serial,
            Err(error) => tracing::warn!(error, "failed to tell a scratch task where its recovery begins"),
        }
    }
}

/// `begin GENERATION BACKUP STATE READY MARK POSITION NEXT`, with times in nanoseconds and `-` for what is unknown; or `none REASON`.
fn order(catalog: &Catalog, time: Timestamp) -> String {
    let Some(Start { stanza, backup, mark, next }) = catalog.start(time) else {
        return match catalog.beginning() {
            Some(first) => format!("none the archive begins at {first}"),
            None => "none the archive has no base backup of this database".to_owned(),
        };
    };
    let label: String = backup.label.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c)).collect();
    let mark = mark.map_or_else(|| "0 -".to_owned(), |mark| format!("{} {}", mark.time.0, mark.position));
    let next = next.map_or_else(|| "-".to_owned(), |time| time.to_string());
    let state = if backup.error == Some(true) { "damaged" } else { "whole" };
    format!("begin {} {label} {state} {} {mark} {next}", stanza.name, backup.ready().0)
}
