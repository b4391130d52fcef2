//! openraft's state machine over the cluster state: applies entries in order and builds snapshots from a clone.
//!
//! The state is in memory and owned by openraft's worker; readers get O(1) clones, called views. Proposers get their results only after the
//! published view includes their entries. A panic while applying an entry leaves a state that must not be exposed, so the machine is marked
//! broken and applies nothing more.

use crate::{
    Divergence, OpenError, StopReason, TooOld, codec,
    compaction::{Compaction, Interval},
    config::Apply,
    divergence::DigestCheck,
    executor,
    parallel::run_parallel,
    publish::{Event, Publisher},
    raft_types::{
        ApplyResponder, Entry, EntryResponder, LogId, OptionalSend, Payload, RaftSnapshotBuilder, RaftStateMachine, Snapshot, SnapshotMeta,
        StoredMembership, TypeConfig, position,
    },
    stop::StopCell,
};
use floe_state::{
    Change, Command, Outcome, State,
    command::{CLUSTER_VERSION, DigestReport},
};
use floe_store::{
    SnapshotFile, SnapshotId, SnapshotStore,
    fault_injection::{self, Bug},
};
use futures::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::watch,
};

/// Maximum number of entries applied before the view is published and results are sent.
const MAX_APPLY_BATCH: usize = 256;
/// A batch takes no further entries at this size, so that readers do not wait long for a new view.
const MAX_APPLY_BYTES: usize = 1 << 20;
/// A batch of this size takes about a millisecond, and is applied without holding up the runtime's other tasks.
const LARGE_BATCH_BYTES: usize = 64 << 10;

/// An entry cannot be applied. The partially updated state must not be used.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error("apply entry {index} ({command}): {message}; this is a bug in floe, please report it with the server's log")]
    Panicked { index: u64, command: &'static str, message: String },
    #[error("apply entry {index}: an earlier entry failed")]
    Broken { index: u64 },
    #[error("apply entry {index}")]
    TooOld {
        index: u64,
        #[source]
        source: TooOld,
    },
    #[error(transparent)]
    Unreadable(#[from] codec::DecodeError),
    #[error(transparent)]
    Diverged(#[from] Divergence),
}

/// The result returned to an entry's proposer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ApplyResult {
    /// The state's index right after the entry.
    pub(crate) index: u64,
    pub(crate) outcome: Outcome,
}

/// The state together with its log position and membership.
#[derive(Clone, Debug, Default)]
struct Applied {
    state: State,
    last: Option<LogId>,
    membership: StoredMembership,
}

type CurrentSnapshot = Arc<Mutex<Option<(SnapshotMeta, SnapshotFile)>>>;

/// The Raft state machine.
pub(crate) struct Machine {
    pub(crate) apply: Apply,
    /// The highest cluster version that this server supports.
    pub(crate) supported_version: u32,
    digest_check: DigestCheck,
    /// This server's digest report, kept until it appears in the log.
    pub(crate) pending_report: watch::Sender<Option<DigestReport>>,
    /// Notifies when a snapshot or a purge is due.
    pub(crate) compaction: watch::Sender<Compaction>,
    applied: Applied,
    snapshots: SnapshotStore,
    /// The newest snapshot.
    current: CurrentSnapshot,
    publisher: Publisher,
    stop: StopCell,
    is_broken: bool,
}

/// The state loaded from disk at startup.
pub(crate) struct LoadedSnapshot {
    applied: Applied,
    current: Option<(SnapshotMeta, SnapshotFile)>,
    compaction: Compaction,
}

impl LoadedSnapshot {
    /// Loads the newest intact snapshot. Blocks.
    pub(crate) fn load(snapshots: &SnapshotStore) -> Result<Self, OpenError> {
        let mut compaction = Compaction::default();
        let Some(found) = snapshots.newest()? else { return Ok(Self { applied: Applied::default(), current: None, compaction }) };
        let id = found.id;
        compaction.loaded(id.index, found.body.len() as u64);
        let fail = |source: Box<dyn std::error::Error + Send + Sync>| OpenError::Restore { index: id.index, term: id.term, source };
        let meta = codec::decode_meta(&found.meta).map_err(|e| fail(Box::new(e)))?;
        let state = State::decode_with(&found.body, run_parallel).map_err(|e| fail(Box::new(e)))?;
        let applied = Applied { state, last: meta.last_log_id, membership: meta.last_membership.clone() };
        let file = snapshots.list()?.into_iter().find(|f| f.id() == id);
        Ok(Self { applied, current: file.map(|file| (meta, file)), compaction })
    }

    pub(crate) fn state(&self) -> &State {
        &self.applied.state
    }
    pub(crate) fn membership(&self) -> &StoredMembership {
        &self.applied.membership
    }
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.applied.last.as_ref().map(|id| position(id).index)
    }
}

impl Machine {
    pub(crate) fn new(
        restored: LoadedSnapshot,
        snapshots: SnapshotStore,
        publisher: Publisher,
        stop: StopCell,
        digest_check: DigestCheck,
    ) -> Self {
        let current = Arc::new(Mutex::new(restored.current));
        let pending_report = watch::Sender::new(None);
        Self {
            apply: State::apply,
            supported_version: CLUSTER_VERSION,
            digest_check,
            pending_report,
            compaction: watch::Sender::new(restored.compaction),
            applied: restored.applied,
            snapshots,
            current,
            publisher,
            stop,
            is_broken: false,
        }
    }

    /// Applies a batch, publishes the new view, then responds to the proposers.
    fn apply_batch(&mut self, batch: Vec<EntryResponder>) -> Result<(), ApplyError> {
        let (mut changes, mut events) = (Vec::new(), Vec::new());
        let mut results: Vec<(ApplyResponder, ApplyResult)> = Vec::new();
        for (entry, responder) in batch {
            let (outcome, event) = self.apply_entry(entry, &mut changes)?;
            events.extend(event);
            let index = self.applied.state.index();
            results.extend(responder.map(|r| (r, ApplyResult { index, outcome })));
        }
        self.publisher.publish(self.applied.state.clone(), changes, events);
        for (responder, result) in results {
            responder.send(result);
        }
        Ok(())
    }

    fn apply_entry(&mut self, entry: Entry, changes: &mut Vec<Change>) -> Result<(Outcome, Option<Event>), ApplyError> {
        let index = position(&entry.log_id).index;
        if self.is_broken {
            return Err(ApplyError::Broken { index });
        }
        let done = match entry.payload {
            Payload::Normal(command) => {
                let command = command.decode(index).inspect_err(|_| self.is_broken = true)?;
                self.apply_command(index, &command, changes)?
            }
            Payload::Blank => {
                self.applied.state.skip(index);
                (Outcome::Done, None)
            }
            Payload::Membership(membership) => {
                // Wake all watchers, so that streams can end if this server was removed.
                changes.push(Change::Everything);
                self.applied.state.skip(index);
                self.applied.membership = StoredMembership::new(Some(entry.log_id), membership);
                (Outcome::Done, None)
            }
        };
        self.applied.last = Some(entry.log_id);
        if let Some(report) = self.digest_check.on_apply(&self.applied.state) {
            self.pending_report.send_replace(Some(report));
        }
        Ok(done)
    }

    /// Compares a reported digest with this server's. On divergence no further entries are applied.
    fn compare_digest(&mut self, report: &DigestReport) -> Result<(), Divergence> {
        self.pending_report.send_if_modified(|pending| {
            let is_own = pending.as_ref().is_some_and(|d| d.server == report.server && d.index <= report.index);
            *pending = pending.take().filter(|_| !is_own);
            is_own
        });
        let voters = self.applied.membership.membership().voter_ids().collect();
        self.digest_check.on_report(report, &voters).inspect_err(|_| self.is_broken = true)
    }

    /// Stops the server permanently.
    fn halt(&self, error: &ApplyError) -> io::Error {
        if let ApplyError::Diverged(divergence) = error {
            self.stop.set(StopReason::Diverged(divergence.clone()));
        }
        self.stop.fail(error)
    }

    fn apply_command(
        &mut self,
        index: u64,
        entry: &floe_state::Entry,
        changes: &mut Vec<Change>,
    ) -> Result<(Outcome, Option<Event>), ApplyError> {
        if fault_injection::is_on(Bug::EntryAfterSnapshotSkipped) && self.follows_snapshot(index) {
            self.applied.state.skip(index);
            return Ok((Outcome::Done, None));
        }
        if let Command::SetClusterVersion { version } = entry.command {
            TooOld::check(version, self.supported_version).map_err(|source| {
                self.is_broken = true;
                ApplyError::TooOld { index, source }
            })?;
        }
        let (apply, state) = (self.apply, &mut self.applied.state);
        if fault_injection::is_on(Bug::DoubleApply) {
            drop(apply(state, index, entry));
        }
        let mut run = || catch_unwind(AssertUnwindSafe(|| apply(state, index, entry)));
        let done = if matches!(entry.command, Command::Restore(_)) { block_in_place(run) } else { run() };
        let applied = done.map_err(|panic| {
            self.is_broken = true;
            ApplyError::Panicked { index, command: entry.command.name(), message: panic_message(panic.as_ref()) }
        })?;
        if let Command::ReportDigest(report) = &entry.command {
            self.compare_digest(report)?;
        }
        changes.extend_from_slice(&applied.effects.changes);
        let has_event = self.publisher.has_subscribers() && !applied.effects.changes.is_empty();
        let event = has_event.then(|| Event { index, effects: applied.effects, state: self.applied.state.clone() });
        Ok((applied.outcome, event))
    }

    /// Whether the newest snapshot ends right before this entry.
    fn follows_snapshot(&self, index: u64) -> bool {
        let current = self.current.lock();
        current.as_ref().and_then(|(meta, _)| meta.last_log_id.as_ref()).is_some_and(|last| position(last).index + 1 == index)
    }

    fn builder(&self) -> SnapshotWriter {
        let (snapshots, current, stop) = (self.snapshots.clone(), Arc::clone(&self.current), self.stop.clone());
        let (compaction, mut interval) = (self.compaction.clone(), Interval::default());
        compaction.send_modify(|compaction| interval = compaction.begin_snapshot());
        SnapshotWriter { applied: self.applied.clone(), snapshots, current, compaction, interval, stop, is_broken: self.is_broken }
    }
}

/// Runs work that may take seconds, such as decoding a whole backup, without stalling this thread's other tasks, which include heartbeats.
fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        // A single-threaded runtime has no other worker to take over the tasks, so run the work directly.
        RuntimeFlavor::CurrentThread => work(),
        _ => tokio::task::block_in_place(work),
    }
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|s| (*s).to_owned()).or_else(|| panic.downcast_ref::<String>().cloned());
    format!("it panicked: {}", text.unwrap_or_else(|| "without a message".to_owned()))
}

/// Waits for one entry, then takes those that are ready, up to the batch limits. Also returns their size.
async fn next_batch<S>(entries: &mut S) -> io::Result<(Vec<EntryResponder>, usize)>
where
    S: Stream<Item = io::Result<EntryResponder>> + Unpin + OptionalSend,
{
    let (mut batch, mut bytes) = (Vec::new(), 0);
    let mut next = entries.next().await;
    while let Some(entry) = next.transpose()? {
        if let Payload::Normal(command) = &entry.0.payload {
            bytes += command.bytes();
        }
        batch.push(entry);
        next = if batch.len() < MAX_APPLY_BATCH && bytes < MAX_APPLY_BYTES { entries.next().now_or_never().flatten() } else { None };
    }
    Ok((batch, bytes))
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotWriter;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder>> + Unpin + OptionalSend,
    {
        loop {
            let (batch, bytes) = next_batch(&mut entries).await?;
            if batch.is_empty() {
                return Ok(());
            }
            let count = batch.len() as u64;
            let applied = if bytes >= LARGE_BATCH_BYTES { block_in_place(|| self.apply_batch(batch)) } else { self.apply_batch(batch) };
            applied.map_err(|e| self.halt(&e))?;
            let last = self.applied.state.log_index();
            self.compaction.send_if_modified(|compaction| {
                let was_due = compaction.is_snapshot_due();
                compaction.applied(last, count, bytes as u64);
                compaction.is_snapshot_due() != was_due
            });
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotWriter {
        self.builder()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, file: SnapshotFile) -> io::Result<()> {
        let (snapshots, meta, supported) = (self.snapshots.clone(), meta.clone(), self.supported_version);
        let install = move || -> Result<_, Box<dyn std::error::Error + Send + Sync>> {
            let contents = file.read()?;
            let state = State::decode_with(&contents.body, run_parallel)?;
            TooOld::check(state.cluster_version(), supported)?;
            let stored = if snapshots.owns(&file) {
                snapshots.adopt(&file)?
            } else {
                snapshots.save(contents.id, &contents.meta, &contents.body)?
            };
            Ok((state, meta, stored, contents.body.len() as u64))
        };
        let installed = executor::blocking(install).await.map_err(io::Error::other)?;
        let (state, meta, stored, bytes) = installed.map_err(|e| self.stop.fail(e.as_ref()))?;
        self.compaction.send_modify(|compaction| compaction.loaded(stored.id().index, bytes));
        let state = if fault_injection::is_on(Bug::SnapshotStateNotInstalled) { self.applied.state.clone() } else { state };
        self.applied = Applied { state, last: meta.last_log_id, membership: meta.last_membership.clone() };
        self.digest_check.reset();
        *self.current.lock() = Some((meta, stored));
        let (state, changes) = (self.applied.state.clone(), vec![Change::Everything]);
        let event = Event { index: state.log_index(), effects: floe_state::Effects { changes: changes.clone() }, state: state.clone() };
        self.publisher.publish(state, changes, vec![event]);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.current.lock().clone();
        Ok(current.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes the state captured at the builder's creation to disk.
pub(crate) struct SnapshotWriter {
    applied: Applied,
    snapshots: SnapshotStore,
    current: CurrentSnapshot,
    compaction: watch::Sender<Compaction>,
    interval: Interval,
    stop: StopCell,
    /// A failed entry left the state partially updated.
    is_broken: bool,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotWriter {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        if self.is_broken {
            return Err(io::Error::other("build snapshot: an entry could not be applied, so the state must not be kept"));
        }
        let (applied, snapshots) = (self.applied.clone(), self.snapshots.clone());
        let membership =
            if fault_injection::is_on(Bug::SnapshotWithoutMembership) { StoredMembership::default() } else { applied.membership };
        let meta = SnapshotMeta { last_log_id: applied.last, last_membership: membership };
        let encoded_meta = codec::encode_meta(&meta).map_err(|e| self.stop.fail(&e))?;
        let at = applied.last.as_ref().map(position);
        let id = SnapshotId { index: at.map_or(0, |p| p.index), term: at.map_or(0, |p| p.term) };
        let save = move || {
            let mut bytes = 0;
            snapshots.save_with(id, &encoded_meta, &mut |out| applied.state.write(out).map(|size| bytes = size)).map(|file| (file, bytes))
        };
        let saved = executor::blocking(save).await.map_err(io::Error::other)?;
        let (snapshot, bytes) = saved.map_err(|e| self.stop.fail(&e))?;
        self.compaction.send_modify(|compaction| compaction.saved(id.index, bytes, self.interval));
        let mut current = self.current.lock();
        // Keep the current snapshot if a newer one was installed from the leader in the meantime.
        if current.as_ref().is_none_or(|(existing, _)| existing.last_log_id <= meta.last_log_id) {
            *current = Some((meta.clone(), snapshot.clone()));
        }
        Ok(Snapshot { meta, snapshot })
    }
}
