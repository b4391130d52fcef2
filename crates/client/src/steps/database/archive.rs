//! Keeps a database's archive usable: proves each minute that its log arrives, takes base backups, and reports the times that can be
//! restored. PostgreSQL pushes the log by itself, also while the agent is down.

use super::{
    catalog::{BaseBackup, Catalog, Mark, Stanza},
    log::{self, Log},
    member::{ArchiveUse, Member, Servers},
};
use floe_api::rpc::{DatabaseReply, DatabaseRequest};
use floe_model::{
    Nanos, Timestamp,
    managed_database::{ArchiveHistory, ArchiveStatus, TimeSpan},
};
use floe_node::{clock, link::RESPONSE_TIMEOUT};
use futures::{FutureExt, future::Fuse};
use std::{collections::BTreeMap, time::Duration};

const INTERVAL: Duration = Duration::from_secs(60);
/// After a failure, and for a standby, which must notice soon that it has been promoted.
const SHORT_INTERVAL: Duration = Duration::from_secs(10);
const FIRST_DELAY: Duration = Duration::from_secs(2);
const STEP_TIMEOUT: Duration = Duration::from_secs(100);
const BACKUP_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// A base backup that fails may have read the whole database.
const BACKUP_RETRY: Nanos = Nanos::from_mins(2);
/// A month's log has about 100,000 files, and S3 charges for listing them. In between, only the newest are listed.
const LISTING_INTERVAL: Nanos = Nanos::from_hours(1);
const DAY: Nanos = Nanos::from_hours(24);
const WEEK: Nanos = Nanos::from_hours(7 * 24);
/// The most missing segments that one check looks for on the primary's disk. It has the latest ones, if any.
const MAX_PUSHED: usize = 64;
const MAX_HOLES: usize = 100;
const MAX_DAMAGED_FILES: usize = 10;
const MAX_ERROR_CHARS: usize = 500;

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

/// The rest of the line of a script's output that has this prefix.
fn line<'a>(output: &'a str, prefix: &str) -> Option<&'a str> {
    output.lines().find_map(|line| line.strip_prefix(prefix))
}

/// How far the primary has archived.
#[derive(Clone)]
struct Proof {
    head: Mark,
    segment_bytes: u64,
    /// The state of its transactions. While that stays, nothing has been committed, and no segment need be ended.
    snapshot: String,
}

impl Proof {
    fn parse(output: &str, earlier: Option<&Self>) -> Option<Self> {
        if let Some(time) = line(output, "floe-idle ") {
            let head = Mark { time: super::catalog::seconds(time.parse().ok()?), ..earlier?.head.clone() };
            return Some(Self { head, ..earlier?.clone() });
        }
        let [snapshot, bytes, mark] = line(output, "floe-archived ")?.splitn(3, ' ').collect::<Vec<_>>().try_into().ok()?;
        Some(Self { head: Mark::parse(mark)?, segment_bytes: bytes.parse().ok()?, snapshot: snapshot.to_owned() })
    }
}

/// The type of the base backup that is due. `is_whole` says whether the log since the last one is.
fn due(backups: &[BaseBackup], head: &Mark, is_whole: bool) -> Option<&'static str> {
    let age = |backup: &BaseBackup| head.time.since(backup.ready());
    if !backups.iter().any(|backup| backup.kind == "full" && age(backup) < WEEK) {
        return Some("full");
    }
    let last = backups.last()?;
    let is_on_timeline = last.segments().is_some_and(|(_, end)| end.timeline == head.segment.timeline);
    (age(last) >= DAY || !is_on_timeline || !is_whole).then_some("diff")
}

/// What a primary remembers between its checks.
struct Archivist<'a> {
    member: &'a Member,
    servers: &'a Servers,
    status: ArchiveStatus,
    history: Option<ArchiveHistory>,
    /// `None` after a failure, and on a standby.
    proof: Option<Proof>,
    /// By generation, and when they were all listed.
    logs: (BTreeMap<String, Log>, Timestamp),
    /// The last [`Catalog::unlabelled_end`], and when it was first seen.
    unlabelled_end: (Option<String>, Timestamp),
    /// The base backup whose damaged files are in the status.
    examined: String,
}

/// What a check has found.
enum Checked {
    Standby,
    /// With the arguments of the long action that is due.
    Primary(Option<Vec<String>>),
}

impl Archivist<'_> {
    async fn run(&self, arguments: &[&str]) -> Result<String, String> {
        self.member.run_script(arguments.iter().map(|word| (*word).to_owned()).collect(), STEP_TIMEOUT).await
    }

    /// The last history is kept, so that a database goes on while its node is cut off. A server of 0.5.0 gives none.
    async fn read_catalog(&mut self, output: &str) -> Result<Catalog, String> {
        match self.servers.call(DatabaseRequest::History, RESPONSE_TIMEOUT).await {
            Ok(DatabaseReply::History(history)) => self.history = Some(history),
            other => tracing::debug!(error = other.err(), "failed to get the history of an archive"),
        }
        Catalog::parse(line(output, "floe-info ").unwrap_or_default(), self.history.as_ref())
    }

    async fn check(&mut self) -> Result<Checked, String> {
        let (earlier, generation, now) = (self.proof.take(), self.servers.generation(), clock::now());
        configure(self.member).await?;
        let output = self.run(&["survey"]).await?;
        if line(&output, "floe-info ").is_none() {
            self.look_for_generation().await;
            return Ok(Checked::Standby);
        }
        let catalog = self.read_catalog(&output).await?;
        if catalog.unlabelled_end() != self.unlabelled_end.0.as_deref() {
            self.unlabelled_end = (catalog.unlabelled_end().map(str::to_owned), now);
        }
        self.status.other_writer = catalog.other_writer(generation, self.unlabelled_end.1, now).filter(|_| self.history.is_some());
        if self.status.other_writer.as_ref().is_some_and(|other| other.is_owner) {
            return Err("the archive belongs to another cluster, so this one only reads it".to_owned());
        }
        let stanza = catalog.stanza(generation);
        // It takes the lock that a base backup has, so it runs only if it is needed.
        if stanza.is_none_or(|stanza| stanza.archive.is_empty()) {
            self.run(&["create"]).await?;
        }
        let output = self.run(&["prove", earlier.as_ref().map_or("", |proof| &proof.snapshot)]).await?;
        let proof = Proof::parse(&output, earlier.as_ref()).ok_or("the server has not said how far its log reaches")?;
        self.list(&catalog, earlier.as_ref(), &proof, now).await?;
        let is_whole = self.push_missing(stanza, &proof).await?;
        self.describe(&catalog, &proof, is_whole).await?;
        let (backups, is_locked) = stanza.map_or((&[][..], false), |stanza| (&stanza.backup, stanza.is_locked()));
        let cluster = self.history.as_ref().map(|history| history.cluster.clone()).unwrap_or_default();
        if let Some(last) = backups.last().filter(|_| !is_locked && !cluster.is_empty()) {
            let mark = is_whole.then(|| proof.head.clone()).or_else(|| last.mark()).map(|mark| mark.to_string());
            self.run(&["annotate", &last.label, &cluster, &mark.unwrap_or_else(|| "-".to_owned())]).await?;
        }
        let backup = due(backups, &proof.head, is_whole).map(|kind| vec!["base_backup".to_owned(), kind.to_owned(), cluster]);
        let expired = || catalog.expired(generation, self.member.keep(), now).map(|stanza| vec!["drop".to_owned(), stanza.to_owned()]);
        let work = backup.or_else(expired).filter(|_| !is_locked);
        self.proof = Some(proof);
        Ok(Checked::Primary(work))
    }

    /// Tells the servers whether this node's directory has what the primary writes.
    async fn look_for_generation(&self) {
        let (store, alloc, generation) = (self.member.store.borrow().clone(), self.member.alloc(), self.servers.generation().to_owned());
        let look = move |_: &super::member::Files| {
            let directory = store.map(|store| store.directory(&alloc.namespace, &alloc.database().unwrap_or_default().volume));
            Ok(directory.transpose()?.flatten().is_none_or(|directory| directory.join("backup").join(generation).exists()))
        };
        let sees = self.member.with_files(look).await.unwrap_or(false);
        if let Err(error) = self.servers.call(DatabaseRequest::SeesArchive(sees), RESPONSE_TIMEOUT).await {
            tracing::debug!(error, "failed to report whether a standby has the archive");
        }
    }

    /// Brings the lists of segments up to date.
    async fn list(&mut self, catalog: &Catalog, earlier: Option<&Proof>, proof: &Proof, now: Timestamp) -> Result<(), String> {
        let (generation, head) = (self.servers.generation(), proof.head.segment);
        let since = earlier.map(|proof| proof.head.segment).filter(|since| since.timeline == head.timeline);
        let since = since.filter(|_| now.since(self.logs.1) < LISTING_INTERVAL);
        if since.is_none() {
            self.logs = (BTreeMap::new(), now);
        }
        for stanza in &catalog.own {
            let top = format!("archive/{}", stanza.name);
            let paths: Vec<String> = match since.zip(stanza.archive.last()).filter(|_| self.logs.0.contains_key(&stanza.name)) {
                None => vec![top],
                Some(_) if stanza.name != generation => continue,
                Some((since, directory)) => since.directories_to(head).map(|name| format!("{top}/{}/{name}", directory.id)).collect(),
            };
            for path in paths {
                let listing = self.run(&["segments", &path]).await?;
                self.logs.0.entry(stanza.name.clone()).or_default().add(&listing);
            }
        }
        Ok(())
    }

    /// Pushes what the store lacks and the primary still has, such as the log that its predecessor could not archive. Returns whether the
    /// log since the last base backup is whole.
    async fn push_missing(&mut self, stanza: Option<&Stanza>, proof: &Proof) -> Result<bool, String> {
        let Some((stanza, last)) = stanza.and_then(|stanza| Some((stanza, stanza.backup.last()?))) else { return Ok(false) };
        let (log, head) = (self.logs.0.entry(stanza.name.clone()).or_default(), proof.head.segment);
        let first = stanza.backup.iter().find_map(BaseBackup::segments).map_or(head, |(first, _)| first);
        let missing: Vec<_> = log.missing(first, head, proof.segment_bytes).collect();
        if !missing.is_empty() {
            let names = missing.iter().rev().take(MAX_PUSHED).map(ToString::to_string);
            log.add(&self.member.run_script(["push".to_owned()].into_iter().chain(names).collect(), STEP_TIMEOUT).await?);
        }
        Ok(log.reaches(last, head, proof.segment_bytes))
    }

    async fn describe(&mut self, catalog: &Catalog, proof: &Proof, is_whole: bool) -> Result<(), String> {
        let generation = self.servers.generation();
        let spans_of = |stanza: &Stanza| {
            let head = (stanza.name == generation).then_some(&proof.head);
            self.logs.0.get(&stanza.name).map(|log| log.spans(stanza, head, proof.segment_bytes)).unwrap_or_default()
        };
        let mut spans: Vec<TimeSpan> = catalog.own.iter().flat_map(spans_of).collect();
        // A former cluster may have gone on after this one began.
        spans.sort_by_key(|span| span.from);
        let mut holes = log::holes(&spans);
        holes.extend(spans.last().filter(|_| !is_whole).map(|span| TimeSpan { from: span.until, until: Timestamp::NEVER }));
        let dropped = holes.drain(..holes.len().saturating_sub(MAX_HOLES)).next_back();
        self.status.from = dropped.map(|hole| hole.until).or(spans.first().map(|span| span.from)).unwrap_or_default();
        (self.status.until, self.status.holes) = (proof.head.time, holes);
        let last = catalog.stanza(generation).and_then(|stanza| stanza.backup.last());
        self.status.base_backup_time = last.map(BaseBackup::ready).unwrap_or_default();
        match last.filter(|last| last.error == Some(true)) {
            None => self.status.damaged_files.clear(),
            Some(last) if last.label == self.examined => {}
            Some(last) => {
                let details = Catalog::parse(line(&self.run(&["examine", &last.label]).await?, "floe-info ").unwrap_or_default(), None)?;
                let files = details.own.iter().flat_map(|stanza| &stanza.backup).flat_map(|backup| &backup.damaged_files);
                let plain = |name: &String| name.chars().filter(|c| c.is_ascii_alphanumeric() || "/._".contains(*c)).take(100).collect();
                (self.status.damaged_files, self.examined) = (files.take(MAX_DAMAGED_FILES).map(plain).collect(), last.label.clone());
            }
        }
        Ok(())
    }

    async fn report(&mut self, error: String) {
        self.status.error = error.chars().take(MAX_ERROR_CHARS).collect();
        if error.is_empty() {
            self.status.failing_since = Timestamp::NEVER;
        } else if self.status.failing_since.is_never() {
            tracing::warn!(alloc = %self.member.alloc().id, "a database's archive has failed; floe failover status has the error");
            self.status.failing_since = clock::now();
        }
        if let Err(error) = self.servers.call(DatabaseRequest::Archived(self.status.clone()), RESPONSE_TIMEOUT).await {
            tracing::debug!(error, "failed to report the state of an archive");
        }
    }
}

/// Runs until the future is dropped.
pub(super) async fn maintain(member: &Member, servers: &Servers) {
    let (status, history, proof, logs, unlabelled_end, examined) = Default::default();
    let mut archivist = Archivist { member, servers, status, history, proof, logs, unlabelled_end, examined };
    // When and why a base backup last failed.
    let (mut failed_backup, mut pause) = (None::<(Timestamp, String)>, FIRST_DELAY);
    let mut long_work = std::pin::pin!(Fuse::terminated());
    let mut is_busy = false;
    loop {
        let ended: Option<Result<String, String>> = tokio::select! {
            () = tokio::time::sleep(pause) => None,
            result = &mut long_work => Some(result),
        };
        let has_ended = ended.is_some();
        if let Some(result) = ended {
            // A base backup ends segments, also in an idle database.
            (is_busy, archivist.proof, failed_backup) = (false, None, result.err().map(|error| (clock::now(), error)));
        }
        let checked = archivist.check().await;
        pause = if matches!(checked, Ok(Checked::Primary(_))) { INTERVAL } else { SHORT_INTERVAL };
        let error = match checked {
            Ok(Checked::Standby) => {
                // What it knows would be out of date when it is promoted again.
                (archivist.status, archivist.examined) = Default::default();
                continue;
            }
            Ok(Checked::Primary(work)) => {
                let may_retry = failed_backup.as_ref().is_none_or(|(time, _)| clock::now().since(*time) >= BACKUP_RETRY);
                match work {
                    Some(arguments) if !is_busy && !has_ended && may_retry => {
                        long_work.set(member.run_script(arguments, BACKUP_TIMEOUT).fuse());
                        is_busy = true;
                    }
                    None if !is_busy => failed_backup = None,
                    _ => {}
                }
                failed_backup.as_ref().map(|(_, error)| format!("a base backup has failed: {error}")).unwrap_or_default()
            }
            Err(error) => error,
        };
        archivist.report(error).await;
    }
}
