//! One forwarder's view of a node's logs: new output, lost output, and the positions reached, which are saved in a checkpoint file.

use crate::{
    Batch, Part, Stream,
    folder::Folder,
    forwarders::{Allocations, Outputs},
    lines::{MAX_LINE_BYTES, Position},
    log::{Log, numbers},
};
use floe_model::{AllocId, Timestamp};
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
struct Saved {
    /// Finished allocations, which have nothing left to send.
    over: BTreeSet<AllocId>,
    /// Committed position of each log of the other allocations.
    logs: BTreeMap<AllocId, BTreeMap<String, Position>>,
}

/// Read state of all logs on the node.
pub(crate) struct Table {
    allocations: Arc<dyn Allocations>,
    logs: BTreeMap<(AllocId, String), Log>,
    /// Allocations with nothing left to send.
    pub(crate) over: BTreeSet<AllocId>,
    path: PathBuf,
    saved: Saved,
    /// There was no checkpoint, and no scan has run yet.
    is_new: bool,
    /// The log to read first in the next batch, so that no log starves the others.
    next: Option<(AllocId, String)>,
    /// Bytes removed before they were read.
    pub(crate) lost_bytes: u64,
    /// A failure to write the checkpoint has been logged.
    told_of_file: bool,
}

impl Table {
    /// Opens the table, resuming from the checkpoint at `path` if there is one.
    pub(crate) fn open(allocations: Arc<dyn Allocations>, path: PathBuf) -> Self {
        if let Some(folder) = path.parent()
            && let Err(error) = fs::create_dir_all(folder)
        {
            tracing::warn!(path = %folder.display(), %error, "failed to create the log forwarding checkpoint directory");
        }
        let saved = fs::read(&path).and_then(|bytes| serde_json::from_slice::<Saved>(&bytes).map_err(io::Error::from));
        let is_new = saved.is_err();
        if let Err(error) = &saved
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "cannot read the log forwarding checkpoint; resending the logs of running \
                allocations");
        }
        let saved = saved.unwrap_or_default();
        Self {
            allocations,
            logs: BTreeMap::new(),
            over: saved.over.clone(),
            path,
            saved,
            is_new,
            next: None,
            lost_bytes: 0,
            told_of_file: false,
        }
    }

    /// Scans all log files.
    pub(crate) fn look(&mut self) {
        let all = self.allocations.all();
        self.forget_all_but(&all);
        if std::mem::take(&mut self.is_new) {
            // A new forwarder sends the existing and future output of running allocations, but skips terminal ones.
            self.over.extend(all.iter().filter(|(_, has_ended)| **has_ended).map(|(id, _)| id.clone()));
            self.begin_at_what_is_there(&all);
        }
        for (id, has_ended) in all {
            if self.over.contains(&id) {
                continue;
            }
            match self.allocations.outputs(&id) {
                Some(outputs) => self.look_at(&id, &outputs, has_ended),
                None if has_ended => drop(self.over.insert(id)),
                None => {}
            }
        }
        self.save();
    }

    /// Starts each log at its oldest file, so that output rotated out before the forwarder existed does not count as lost.
    fn begin_at_what_is_there(&mut self, all: &BTreeMap<AllocId, bool>) {
        for id in all.keys().filter(|id| !self.over.contains(*id)) {
            let Some(outputs) = self.allocations.outputs(id) else { continue };
            let names = open(&outputs).ok().flatten().map(|(_, names)| names).unwrap_or_default();
            let stems = outputs.tasks.iter().flat_map(|task| [Stream::Stdout, Stream::Stderr].map(|stream| stem(&task.stem, stream)));
            let begin = stems.filter_map(|stem| {
                let file = numbers(&names, &stem).min()?;
                Some((stem, Position { file, offset: 0 }))
            });
            self.saved.logs.insert(id.clone(), begin.collect());
        }
    }

    fn look_at(&mut self, id: &AllocId, outputs: &Outputs, has_ended: bool) {
        let found = match open(outputs) {
            Ok(found) => found,
            Err(error) => return tracing::debug!(alloc = %id, %error, "failed to scan the log directory; retrying later"),
        };
        let mut is_over = has_ended;
        for (task, stream) in outputs.tasks.iter().flat_map(|task| [(task, Stream::Stdout), (task, Stream::Stderr)]) {
            let stem = stem(&task.stem, stream);
            let begin = self.saved.logs.get(id).and_then(|logs| logs.get(&stem)).copied().unwrap_or_default();
            let new = || Log::new(task.about.clone(), stream, &stem, task.max_file_bytes, begin);
            let log = self.logs.entry((id.clone(), stem.clone())).or_insert_with(new);
            log.has_ended = has_ended;
            let lost = match &found {
                Some((folder, names)) => log.look(folder, names),
                None => log.skip_all(),
            };
            self.lost_bytes = self.lost_bytes.saturating_add(lost);
            is_over &= log.is_over();
        }
        if is_over {
            self.logs.retain(|(alloc, _), _| alloc != id);
            self.over.insert(id.clone());
        }
    }

    /// Drops allocations that the node no longer knows; their files are gone too.
    fn forget_all_but(&mut self, all: &BTreeMap<AllocId, bool>) {
        self.over.retain(|id| all.contains_key(id));
        self.saved.logs.retain(|id, _| all.contains_key(id));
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
    pub(crate) fn behind(&self) -> u64 {
        self.logs.values().map(Log::unread).sum()
    }

    /// Gathers the next batch of at most `max_bytes`. Its lines are in flight until [`LogTable::commit`].
    pub(crate) fn gather(&mut self, max_bytes: usize, now: Timestamp) -> Batch {
        let mut keys: Vec<_> = self.logs.iter().filter(|(_, log)| log.has_news(now)).map(|(key, _)| key.clone()).collect();
        let first = keys.partition_point(|key| self.next.as_ref().is_some_and(|next| key < next));
        keys.rotate_left(first);
        let (mut bytes, mut lines, mut batch) = (max_bytes, MAX_LINES, Batch::new());
        for key in keys {
            if bytes < MIN_SHARE_BYTES || lines == 0 {
                self.next = Some(key);
                return batch;
            }
            let outputs = self.allocations.outputs(&key.0);
            let folder = outputs.and_then(|outputs| Folder::open(&outputs.root, &outputs.folder).ok().flatten());
            // The next scan accounts for anything that has disappeared.
            let (Some(folder), Some(log)) = (folder, self.logs.get_mut(&key)) else { continue };
            let share = (max_bytes / 4).max(MIN_SHARE_BYTES).min(bytes);
            // The read is retried with the next batch. Until then the output counts as backlog, or as lost if it is removed first.
            let found = log.read(&folder, share, lines, now).unwrap_or_else(|error| {
                tracing::debug!(alloc = %key.0, log = key.1, %error, "a log cannot be read");
                Vec::new()
            });
            if !found.is_empty() {
                log.is_under_way = true;
                bytes = bytes.saturating_sub(found.iter().map(|line| line.text.len()).sum());
                lines = lines.saturating_sub(found.len());
                batch.push(Part { about: log.about.clone(), stream: log.stream, lines: found });
            }
        }
        self.next = None;
        batch
    }

    /// Marks the in-flight lines as delivered or permanently rejected.
    pub(crate) fn settle(&mut self) {
        self.logs.values_mut().filter(|log| log.is_under_way).for_each(Log::settle);
        self.save();
    }

    /// Writes the checkpoint if it changed. There is no fsync: an agent exit loses nothing, and a power loss only causes some lines to be
    /// resent.
    fn save(&mut self) {
        let mut saved = Saved { over: self.over.clone(), logs: self.saved.logs.clone() };
        saved.logs.retain(|id, _| !self.over.contains(id));
        for ((id, stem), log) in &self.logs {
            saved.logs.entry(id.clone()).or_default().insert(stem.clone(), log.done);
        }
        if saved == self.saved && self.path.exists() {
            return;
        }
        let new = self.path.with_extension("new");
        let written = serde_json::to_vec(&saved).map_err(io::Error::from).and_then(|bytes| fs::write(&new, bytes));
        let written = written.and_then(|()| fs::rename(&new, &self.path));
        if let Err(error) = &written
            && !self.told_of_file
        {
            tracing::warn!(path = %self.path.display(), %error, "failed to save the log forwarding checkpoint; a restart will repeat \
                lines");
        }
        self.told_of_file = written.is_err();
        self.saved = saved;
    }
}

fn stem(task: &str, stream: Stream) -> String {
    format!("{task}.{}", stream.as_str())
}

/// Opens and lists an allocation's log directory. Returns `None` if it does not exist.
fn open(outputs: &Outputs) -> io::Result<Option<(Folder, Vec<String>)>> {
    let Some(folder) = Folder::open(&outputs.root, &outputs.folder)? else { return Ok(None) };
    let names = folder.names()?;
    Ok(Some((folder, names)))
}

#[cfg(test)]
pub(crate) mod tests;
