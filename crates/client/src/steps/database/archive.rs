//! Keeps a database's archive usable: proves each minute that its log arrives, takes base backups, and reports the range that can be
//! restored. PostgreSQL pushes the log by itself, also while the agent is down.

use super::{
    member::{ArchiveUse, Member, Servers},
    script_arguments,
};
use crate::exec::{self, Unattended};
use floe_api::rpc::DatabaseRequest;
use floe_model::{
    Nanos, Timestamp,
    managed_database::{ArchiveStatus, generation_start},
};
use floe_node::{clock, link::RESPONSE_TIMEOUT};
use futures::{FutureExt, future::Fuse};
use serde::Deserialize;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(60);
/// After a failure, and for a standby, which must notice soon that it has been promoted.
const SHORT_INTERVAL: Duration = Duration::from_secs(10);
const FIRST_DELAY: Duration = Duration::from_secs(2);
const STEP_TIMEOUT: Duration = Duration::from_secs(100);
const BACKUP_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// A base backup that fails may have read the whole database.
const BACKUP_RETRY: Nanos = Nanos::from_mins(2);
const DAY: Nanos = Nanos::from_hours(24);
const WEEK: Nanos = Nanos::from_hours(7 * 24);
const MAX_OUTPUT_BYTES: usize = 8 << 20;
const MAX_ERROR_CHARS: usize = 500;

/// One generation in `pgbackrest info`.
#[derive(Debug, Deserialize)]
struct Stanza {
    name: String,
    #[serde(default)]
    backup: Vec<BaseBackup>,
}

#[derive(Debug, Deserialize)]
struct BaseBackup {
    #[serde(rename = "type")]
    kind: String,
    timestamp: Span<i64>,
    archive: Span<Option<String>>,
}

#[derive(Debug, Deserialize)]
struct Span<T> {
    stop: T,
}

fn seconds(count: i64) -> Timestamp {
    Timestamp(count.saturating_mul(Nanos::from_secs(1).0))
}

/// What the primary has found.
#[derive(Debug)]
struct Checked {
    /// The time up to which all is archived.
    until: Timestamp,
    /// As in the names of the log's files.
    timeline: String,
    stanzas: Vec<Stanza>,
}

impl Checked {
    /// `None` for a standby.
    fn parse(output: &str) -> Result<Option<Self>, String> {
        let line = |prefix| output.lines().find_map(|line| line.strip_prefix(prefix));
        let Some((until, timeline)) = line("floe-archived ").and_then(|rest| rest.split_once(' ')) else { return Ok(None) };
        let stanzas = serde_json::from_str(line("floe-info ").unwrap_or_default()).map_err(|error| format!("pgbackrest info: {error}"))?;
        Ok(Some(Self { until: seconds(until.parse().map_err(|_| "the server gave no time")?), timeline: timeline.to_owned(), stanzas }))
    }

    fn backups(&self, generation: &str) -> &[BaseBackup] {
        self.stanzas.iter().find(|stanza| stanza.name == generation).map_or(&[], |stanza| &stanza.backup)
    }

    /// The type of the base backup that is due. The log may have a gap after a failover, and after a stall in which some was dropped.
    fn due(&self, generation: &str, stalled: Timestamp, now: Timestamp) -> Option<&'static str> {
        let backups = self.backups(generation);
        let age = |backup: &BaseBackup| now.since(seconds(backup.timestamp.stop));
        if !backups.iter().any(|backup| backup.kind == "full" && age(backup) < WEEK) {
            return Some("full");
        }
        let last = backups.last()?;
        let is_on_timeline = last.archive.stop.as_ref().is_some_and(|file| file.starts_with(&self.timeline));
        (age(last) >= DAY || !is_on_timeline || seconds(last.timestamp.stop) < stalled).then_some("diff")
    }

    /// An earlier generation that ended before the retention began. One that still gets base backups is another cluster's.
    fn expired(&self, generation: &str, keep: Nanos, now: Timestamp) -> Option<&str> {
        let is_old = |time: Timestamp| now.since(time) > keep.saturating_add(DAY);
        let earlier = self.stanzas.iter().filter(|stanza| *stanza.name < *generation && generation_start(&stanza.name).is_some_and(is_old));
        let mut unused = earlier.filter(|stanza| stanza.backup.iter().all(|backup| is_old(seconds(backup.timestamp.stop))));
        unused.next().map(|stanza| stanza.name.as_str())
    }

    /// The first time after a base backup's end.
    fn from(&self) -> Timestamp {
        self.stanzas.iter().flat_map(|stanza| &stanza.backup).map(|backup| seconds(backup.timestamp.stop + 1)).min().unwrap_or_default()
    }
}

/// Writes pgBackRest's files again, so that a new key of the store takes effect without a restart.
pub(super) async fn configure(member: &Member) -> Result<(), String> {
    let (alloc, store, keep) = (member.alloc(), member.store.borrow().clone(), member.keep());
    let (volume, path) = (alloc.database().unwrap_or_default().volume, member.volume_path());
    let write = move |files: &super::member::Files| {
        let disk = nix::sys::statvfs::statvfs(&path.unwrap_or_default()).map_err(|error| format!("inspect the volume's disk: {error}"))?;
        // A gap in the archive is better than a database that stops. The log that waits takes from the free space, so this is a third of it.
        let queue_bytes = (disk.blocks_available().saturating_mul(disk.fragment_size()) / 2).max(64 << 20);
        files.write_archive(store.as_ref(), &ArchiveUse { namespace: &alloc.namespace, volume: &volume, keep, queue_bytes })
    };
    member.with_files(write).await
}

/// Runs one of the script's actions in the task, and returns its output.
async fn run(member: &Member, action: &str, argument: Option<String>, timeout: Duration) -> Result<String, String> {
    let process = member.process().await.ok_or("the task is not running")?;
    let command = ["sh".to_owned()].into_iter().chain(script_arguments(action)).chain(argument).collect();
    let mut output = Vec::new();
    let keep = |data: &[u8]| output.extend(data.iter().take(MAX_OUTPUT_BYTES.saturating_sub(output.len())));
    let code =
        exec::run_piped(Unattended { process, command, timeout, pipe: None, network_of: None }, member.host.config.exe.clone(), keep)
            .await?;
    let output = String::from_utf8_lossy(&output).into_owned();
    let words =
        || output.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    match code {
        Some(0) => Ok(output),
        Some(_) => Err(words().chars().take(MAX_ERROR_CHARS).collect()),
        None => Err(format!("pgBackRest did not end within {timeout:?}")),
    }
}

async fn check(member: &Member) -> Result<Option<Checked>, String> {
    configure(member).await?;
    Checked::parse(&run(member, "archive", None, STEP_TIMEOUT).await?)
}

/// Runs until the future is dropped.
pub(super) async fn maintain(member: &Member, servers: &Servers) {
    let generation = servers.generation();
    let (mut status, mut pause) = (ArchiveStatus::default(), FIRST_DELAY);
    // When the log last failed to arrive, and when and why a base backup last failed.
    let (mut stalled, mut failed_backup) = (Timestamp::NEVER, None::<(Timestamp, String)>);
    let mut long_work = std::pin::pin!(Fuse::terminated());
    let mut is_busy = false;
    loop {
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            result = &mut long_work => (is_busy, failed_backup) = (false, Result::<String, String>::err(result).map(|error| (clock::now(), error))),
        }
        let (checked, now) = (check(member).await, clock::now());
        pause = if matches!(checked, Ok(Some(_))) { INTERVAL } else { SHORT_INTERVAL };
        status.error = match checked {
            Ok(None) => continue,
            Ok(Some(checked)) => {
                let last = checked.backups(generation).last().map(|backup| seconds(backup.timestamp.stop));
                (status.from, status.until, status.base_backup_time) = (checked.from(), checked.until, last.unwrap_or_default());
                let backup = checked.due(generation, stalled, now).map(|kind| ("base-backup", kind));
                let work = backup.or_else(|| checked.expired(generation, member.keep(), now).map(|stanza| ("drop", stanza)));
                let may_retry = failed_backup.as_ref().is_none_or(|(time, _)| now.since(*time) >= BACKUP_RETRY);
                if let Some((action, argument)) = work.filter(|_| !is_busy && may_retry) {
                    long_work.set(run(member, action, Some(argument.to_owned()), BACKUP_TIMEOUT).fuse());
                    is_busy = true;
                } else if work.is_none() {
                    failed_backup = None;
                }
                failed_backup.as_ref().map(|(_, error)| format!("a base backup has failed: {error}")).unwrap_or_default()
            }
            Err(error) => {
                stalled = now;
                error
            }
        };
        if status.error.is_empty() {
            status.failing_since = Timestamp::NEVER;
        } else if status.failing_since.is_never() {
            tracing::warn!(alloc = %member.alloc().id, "a database's archive has failed; floe failover status has the error");
            status.failing_since = now;
        }
        if let Err(error) = servers.call(DatabaseRequest::Archived(status.clone()), RESPONSE_TIMEOUT).await {
            tracing::debug!(error, "failed to report the state of an archive");
        }
    }
}
