//! One forwarder's view of a node's logs: new output, lost output, and the positions reached, which are saved in a checkpoint file.

use crate::{
    Batch, Part, Stream,
    forwarders::{Allocations, Outputs},
    lines::{MAX_LINE_BYTES, Position},
    log::{Log, file_numbers},
    log_dir::LogDir,
};
use floe_model::{AllocId, Timestamp};
use floe_os::Durability;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    sync::Arc,
};

/// Maximum lines per batch, because short lines use more memory than their length suggests.
const MAX_LINES: usize = 10_000;
/// Minimum share of a batch that one log may use.
pub(crate) const MIN_SHARE_BYTES: usize = 2 * MAX_LINE_BYTES;

/// Contents of the checkpoint file.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Checkpoint {
    /// Finished allocations, which have nothing left to send.
    over: BTreeSet<AllocId>,
    /// Committed position of each log of the other allocations.
    logs: BTreeMap<AllocId, BTreeMap<String, Position>>,
}

/// Read state of all logs on the node.
pub(crate) struct LogTable {
    allocations: Arc<dyn Allocations>,
    logs: BTreeMap<(AllocId, String), Log>,
    /// Allocations with nothing left to send.
    pub(crate) finished: BTreeSet<AllocId>,
    path: PathBuf,
    checkpoint: Checkpoint,
    /// Whether this is a new forwarder: there was no checkpoint, and no scan has run yet.
    is_new: bool,
    /// The log to read first in the next batch, so that no log starves the others.
    next: Option<(AllocId, String)>,
    /// Bytes removed before they were read.
    pub(crate) lost_bytes: u64,
    /// Whether a failure to write the checkpoint has already been logged.
    save_error_logged: bool,
}

impl LogTable {
    /// Opens the table, resuming from the checkpoint at `path` if there is one.
    pub(crate) fn open(allocations: Arc<dyn Allocations>, path: PathBuf) -> Self {
        if let Some(dir) = path.parent()
            && let Err(error) = fs::create_dir_all(dir)
        {
            tracing::warn!(path = %dir.display(), %error, "failed to create the log forwarding checkpoint directory");
        }
        let checkpoint = fs::read(&path).and_then(|bytes| serde_json::from_slice::<Checkpoint>(&bytes).map_err(io::Error::from));
        let is_new = checkpoint.is_err();
        if let Err(error) = &checkpoint
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "cannot read the log forwarding checkpoint; resending the logs of running \
                allocations");
        }
        let checkpoint = checkpoint.unwrap_or_default();
        Self {
            allocations,
            logs: BTreeMap::new(),
            finished: checkpoint.over.clone(),
            path,
            checkpoint,
            is_new,
            next: None,
            lost_bytes: 0,
            save_error_logged: false,
        }
    }

    /// Scans all log files.
    pub(crate) fn scan(&mut self) {
        let all = self.allocations.all();
        self.prune(&all);
        if std::mem::take(&mut self.is_new) {
            // A new forwarder sends the existing and future output of running allocations, but skips terminal ones.
            self.finished.extend(all.iter().filter(|(_, has_ended)| **has_ended).map(|(id, _)| id.clone()));
            self.start_at_oldest_files(&all);
        }
        for (id, has_ended) in all {
            if self.finished.contains(&id) {
                continue;
            }
            match self.allocations.outputs(&id) {
                Some(outputs) => self.scan_alloc(&id, &outputs, has_ended),
                None if has_ended => drop(self.finished.insert(id)),
                None => {}
            }
        }
        self.save();
    }

    /// Starts each log at its oldest file, so that output rotated out before the forwarder existed does not count as lost.
    fn start_at_oldest_files(&mut self, all: &BTreeMap<AllocId, bool>) {
        for id in all.keys().filter(|id| !self.finished.contains(*id)) {
            let Some(outputs) = self.allocations.outputs(id) else { continue };
            let names = list_log_dir(&outputs).ok().flatten().map(|(_, names)| names).unwrap_or_default();
            let stems = outputs.tasks.iter().flat_map(|task| [Stream::Stdout, Stream::Stderr].map(|stream| stem(&task.stem, stream)));
            let start = stems.filter_map(|stem| {
                let file = file_numbers(&names, &stem).min()?;
                Some((stem, Position { file, offset: 0 }))
            });
            self.checkpoint.logs.insert(id.clone(), start.collect());
        }
    }

    fn scan_alloc(&mut self, id: &AllocId, outputs: &Outputs, has_ended: bool) {
        let found = match list_log_dir(outputs) {
            Ok(found) => found,
            Err(error) => return tracing::debug!(alloc = %id, %error, "failed to scan the log directory; retrying later"),
        };
        let mut is_finished = has_ended;
        for (task, stream) in outputs.tasks.iter().flat_map(|task| [(task, Stream::Stdout), (task, Stream::Stderr)]) {
            let stem = stem(&task.stem, stream);
            let start = self.checkpoint.logs.get(id).and_then(|logs| logs.get(&stem)).copied().unwrap_or_default();
            let new = || Log::new(task.source.clone(), stream, &stem, task.max_file_bytes, start);
            let log = self.logs.entry((id.clone(), stem.clone())).or_insert_with(new);
            log.has_ended = has_ended;
            let lost = match &found {
                Some((dir, names)) => log.scan(dir, names),
                None => log.skip_all(),
            };
            self.lost_bytes = self.lost_bytes.saturating_add(lost);
            is_finished &= log.is_finished();
        }
        if is_finished {
            self.logs.retain(|(alloc, _), _| alloc != id);
            self.finished.insert(id.clone());
        }
    }

    /// Drops allocations that the node no longer knows; their files are gone too.
    fn prune(&mut self, all: &BTreeMap<AllocId, bool>) {
        self.finished.retain(|id| all.contains_key(id));
        self.checkpoint.logs.retain(|id, _| all.contains_key(id));
        let lost = &mut self.lost_bytes;
        self.logs.retain(|(id, _), log| {
            let is_known = all.contains_key(id);
            if !is_known {
                *lost = lost.saturating_add(log.skip_all());
            }
            is_known
        });
    }

    /// Number of bytes left to send, excluding those in flight.
    pub(crate) fn backlog(&self) -> u64 {
        self.logs.values().map(Log::unread_bytes).sum()
    }

    /// Gathers the next batch of at most `max_bytes`. Its lines are in flight until [`LogTable::commit`].
    pub(crate) fn gather(&mut self, max_bytes: usize, now: Timestamp) -> Batch {
        let mut keys: Vec<_> = self.logs.iter().filter(|(_, log)| log.has_new_lines(now)).map(|(key, _)| key.clone()).collect();
        let first = keys.partition_point(|key| self.next.as_ref().is_some_and(|next| key < next));
        keys.rotate_left(first);
        let (mut bytes, mut lines, mut batch) = (max_bytes, MAX_LINES, Batch::new());
        for key in keys {
            if bytes < MIN_SHARE_BYTES || lines == 0 {
                self.next = Some(key);
                return batch;
            }
            let outputs = self.allocations.outputs(&key.0);
            let dir = outputs.and_then(|outputs| LogDir::open(&outputs.root, &outputs.log_dir).ok().flatten());
            // The next scan accounts for anything that has disappeared.
            let (Some(dir), Some(log)) = (dir, self.logs.get_mut(&key)) else { continue };
            let share = (max_bytes / 4).max(MIN_SHARE_BYTES).min(bytes);
            // The read is retried with the next batch. Until then the output counts as backlog, or as lost if it is removed first.
            let found = log.read(&dir, share, lines, now).unwrap_or_else(|error| {
                tracing::debug!(alloc = %key.0, log = key.1, %error, "a log cannot be read");
                Vec::new()
            });
            if !found.is_empty() {
                log.is_in_flight = true;
                bytes = bytes.saturating_sub(found.iter().map(|line| line.text.len()).sum());
                lines = lines.saturating_sub(found.len());
                batch.push(Part { source: log.source.clone(), stream: log.stream, lines: found });
            }
        }
        self.next = None;
        batch
    }

    /// Marks the in-flight lines as delivered or permanently rejected.
    pub(crate) fn commit(&mut self) {
        self.logs.values_mut().filter(|log| log.is_in_flight).for_each(Log::commit);
        self.save();
    }

    /// Writes the checkpoint if it changed. There is no fsync: an agent exit loses nothing, and a power loss only causes some lines to be
    /// resent.
    fn save(&mut self) {
        let mut checkpoint = Checkpoint { over: self.finished.clone(), logs: self.checkpoint.logs.clone() };
        checkpoint.logs.retain(|id, _| !self.finished.contains(id));
        for ((id, stem), log) in &self.logs {
            checkpoint.logs.entry(id.clone()).or_default().insert(stem.clone(), log.committed);
        }
        if checkpoint == self.checkpoint && self.path.exists() {
            return;
        }
        let bytes = serde_json::to_vec(&checkpoint).map_err(io::Error::from);
        // The same stem, so that the removal of stale checkpoints spares it.
        let new = self.path.with_extension("new");
        let written = bytes.and_then(|bytes| floe_os::write_atomic_via(&new, &self.path, &bytes, 0o666, Durability::Unsynced));
        if let Err(error) = &written
            && !self.save_error_logged
        {
            tracing::warn!(path = %self.path.display(), %error, "failed to save the log forwarding checkpoint; a restart will repeat \
                lines");
        }
        self.save_error_logged = written.is_err();
        self.checkpoint = checkpoint;
    }
}

fn stem(task: &str, stream: Stream) -> String {
    format!("{task}.{}", stream.as_str())
}

/// Opens and lists an allocation's log directory. Returns `None` if it does not exist.
fn list_log_dir(outputs: &Outputs) -> io::Result<Option<(LogDir, Vec<String>)>> {
    let Some(dir) = LogDir::open(&outputs.root, &outputs.log_dir)? else { return Ok(None) };
    let names = dir.names()?;
    Ok(Some((dir, names)))
}

#[cfg(test)]
pub(crate) mod tests;
