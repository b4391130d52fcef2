//! An in-memory disk and directory that lose power or fail at a chosen operation, for this crate's tests and the simulator.
//!
//! An unsynced write may or may not survive a crash: a seed decides whether it is kept, lost, or torn at sector boundaries. As on Linux,
//! the writes covered by a failed sync stay in that uncertain state forever.

use crate::snapshot::Directory;
use parking_lot::{Mutex, MutexGuard};
use redb::{BackendError, StorageBackend};
use std::{collections::BTreeMap, io, sync::Arc};

/// Size of an atomic disk write.
const SECTOR_BYTES: usize = 512;

/// When and how a fake disk fails. Operations are writes, length changes, syncs, renames and removals, counted from zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// No failure.
    None,
    /// Power is lost: this operation and all later ones fail.
    PowerCut {
        /// Index of the first operation that fails.
        at: u64,
    },
    /// From this operation on, writes fail because the disk is full. Syncs still succeed.
    Full {
        /// Index of the operation at which the disk becomes full.
        at: u64,
    },
    /// The first sync from this operation on fails. Later syncs report success, but do not cover the writes of the failed one.
    SyncFails {
        /// Index of the first operation that can fail.
        at: u64,
    },
}

/// A small seeded random number generator (splitmix64).
#[derive(Clone, Debug)]
pub struct SeededRng(u64);

impl SeededRng {
    /// The same seed gives the same numbers.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }
    /// The next number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
    /// A number below `limit`, or zero if `limit` is zero.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.next_u64().checked_rem(limit).unwrap_or(0)
    }
}

/// Flips a random bit of a disk image, and returns the byte's offset. Returns `None` for an empty image.
pub fn flip_bit(content: &mut [u8], rng: &mut SeededRng) -> Option<usize> {
    let at = usize::try_from(rng.below(content.len() as u64)).ok()?;
    let bit = rng.below(8);
    *content.get_mut(at)? ^= 1 << bit;
    Some(at)
}

#[derive(Clone, Debug)]
enum Change {
    Write { offset: usize, data: Vec<u8> },
    Length(usize),
}

impl Change {
    fn apply(&self, to: &mut Vec<u8>) {
        match self {
            Change::Length(len) => to.resize(*len, 0),
            Change::Write { offset, data } => {
                let end = offset + data.len();
                if to.len() < end {
                    to.resize(end, 0);
                }
                if let Some(target) = to.get_mut(*offset..end) {
                    target.copy_from_slice(data);
                }
            }
        }
    }
}

/// What happened to the unsynced changes in a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CrashStats {
    /// Changes that reached the disk.
    pub kept: u64,
    /// Changes that were lost.
    pub lost: u64,
    /// Multi-sector writes that may have partly reached the disk.
    pub torn: u64,
}

/// File content, with its durable state and unsynced changes.
#[derive(Clone, Debug, Default)]
struct FileState {
    durable: Vec<u8>,
    current: Vec<u8>,
    pending: Vec<Change>,
    /// Changes covered by a failed sync: still in the cache, but never synced again.
    abandoned: Vec<Change>,
}

impl FileState {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.current);
        self.pending.push(change);
    }
    fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply(&mut self.durable);
        }
    }
    /// The content after a crash and restart.
    fn after_crash(&self, rng: &mut SeededRng, stats: &mut CrashStats) -> Vec<u8> {
        let mut image = self.durable.clone();
        for change in self.abandoned.iter().chain(&self.pending) {
            match (change, rng.below(3)) {
                (_, 0) => stats.lost += 1,
                (Change::Write { offset, data }, 1) => {
                    stats.torn += u64::from(data.len() > SECTOR_BYTES);
                    for (n, sector) in data.chunks(SECTOR_BYTES).enumerate() {
                        if rng.below(2) == 0 {
                            Change::Write { offset: offset + n * SECTOR_BYTES, data: sector.to_vec() }.apply(&mut image);
                        }
                    }
                }
                _ => {
                    stats.kept += 1;
                    change.apply(&mut image);
                }
            }
        }
        image
    }
}

#[derive(Clone, Debug)]
struct FaultInjector {
    fault: Fault,
    operations: u64,
    sync_failed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Write,
    Sync,
}

enum Outcome {
    Proceed,
    SyncLost,
}

impl FaultInjector {
    fn new(fault: Fault) -> Self {
        Self { fault, operations: 0, sync_failed: false }
    }
    fn step(&mut self, operation: Operation) -> io::Result<Outcome> {
        let now = self.operations;
        self.operations += 1;
        match self.fault {
            Fault::PowerCut { at } if now >= at => Err(io::Error::other("the power is out")),
            Fault::Full { at } if now >= at && operation == Operation::Write => Err(io::ErrorKind::StorageFull.into()),
            Fault::SyncFails { at } if now >= at && operation == Operation::Sync && !self.sync_failed => {
                self.sync_failed = true;
                Ok(Outcome::SyncLost)
            }
            _ => Ok(Outcome::Proceed),
        }
    }
    fn is_powered_off(&self) -> bool {
        matches!(self.fault, Fault::PowerCut { at } if self.operations > at)
    }
}

/// A fake storage backend for redb. Clones share it.
#[derive(Clone, Debug)]
pub struct Disk {
    inner: Arc<Mutex<(FaultInjector, FileState)>>,
}

impl Disk {
    /// An empty disk.
    pub fn new(fault: Fault) -> Self {
        Self::with_content(Vec::new(), fault)
    }

    /// A disk with this content.
    pub fn with_content(content: Vec<u8>, fault: Fault) -> Self {
        let file = FileState { durable: content.clone(), current: content, ..FileState::default() };
        Self { inner: Arc::new(Mutex::new((FaultInjector::new(fault), file))) }
    }

    /// The content after a crash. `rng` decides whether each unsynced write is kept, lost or torn.
    pub fn after_crash(&self, rng: &mut SeededRng) -> Vec<u8> {
        self.after_crash_with_stats(rng).0
    }

    /// As [`Disk::after_crash`], with counts of those outcomes.
    pub fn after_crash_with_stats(&self, rng: &mut SeededRng) -> (Vec<u8>, CrashStats) {
        let mut stats = CrashStats::default();
        (self.lock().1.after_crash(rng, &mut stats), stats)
    }

    /// Number of unsynced changes.
    pub fn unsynced(&self) -> usize {
        self.lock().1.pending.len()
    }

    /// The content after a crash that only the selected unsynced changes survive, indexed from zero.
    pub fn after_crash_with(&self, survives: impl Fn(usize) -> bool) -> Vec<u8> {
        let inner = self.lock();
        let mut image = inner.1.durable.clone();
        inner.1.pending.iter().enumerate().filter(|(n, _)| survives(*n)).for_each(|(_, change)| change.apply(&mut image));
        image
    }

    /// Number of operations so far.
    pub fn operations(&self) -> u64 {
        self.lock().0.operations
    }

    /// Replaces the configured fault.
    pub fn set_fault(&self, fault: Fault) {
        self.lock().0.fault = fault;
    }

    /// Whether an operation has hit the power cut.
    pub fn is_powered_off(&self) -> bool {
        self.lock().0.is_powered_off()
    }

    /// The current content, including unsynced changes.
    pub fn content(&self) -> Vec<u8> {
        self.lock().1.current.clone()
    }

    fn lock(&self) -> MutexGuard<'_, (FaultInjector, FileState)> {
        self.inner.lock()
    }

    fn change(&self, change: Change) -> io::Result<()> {
        let mut inner = self.lock();
        inner.0.step(Operation::Write)?;
        inner.1.change(change);
        Ok(())
    }
}

fn position(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.lock().1.current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let inner = self.lock();
        if inner.0.is_powered_off() {
            return Err(io::Error::other("the power is out").into());
        }
        let start = position(offset)?;
        let from = inner.1.current.get(start..start + out.len()).ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(from);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.change(Change::Length(position(len)?))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut inner = self.lock();
        match inner.0.step(Operation::Sync)? {
            Outcome::Proceed => inner.1.sync(),
            Outcome::SyncLost => {
                let lost = std::mem::take(&mut inner.1.pending);
                inner.1.abandoned.extend(lost);
                return Err(io::Error::other("input/output error while syncing").into());
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.change(Change::Write { offset: position(offset)?, data: data.to_vec() })?)
    }
}

/// A fake directory of whole files. Clones share it.
#[derive(Clone, Debug)]
pub struct Dir {
    inner: Arc<Mutex<DirState>>,
}

#[derive(Debug)]
struct DirState {
    injector: FaultInjector,
    /// The current directory entries.
    names: BTreeMap<String, u64>,
    /// The durable directory entries.
    durable_names: BTreeMap<String, u64>,
    /// Unsynced entry changes. Each is an atomic group of names with their new file IDs, or `None` for a removal.
    pending_names: Vec<Vec<(String, Option<u64>)>>,
    files: BTreeMap<u64, FileState>,
}

impl Dir {
    /// An empty directory.
    pub fn new(fault: Fault) -> Self {
        Self::with_content(BTreeMap::new(), fault)
    }

    /// A directory with these files.
    pub fn with_content(content: BTreeMap<String, Vec<u8>>, fault: Fault) -> Self {
        let (mut names, mut files) = (BTreeMap::new(), BTreeMap::new());
        for (n, (name, content)) in (0_u64..).zip(content) {
            names.insert(name, n);
            files.insert(n, FileState { durable: content.clone(), current: content, ..FileState::default() });
        }
        let state = DirState { injector: FaultInjector::new(fault), durable_names: names.clone(), names, pending_names: Vec::new(), files };
        Self { inner: Arc::new(Mutex::new(state)) }
    }

    /// The files after a crash. Each unsynced entry change survives entirely or not at all.
    pub fn after_crash(&self, rng: &mut SeededRng) -> BTreeMap<String, Vec<u8>> {
        let state = self.lock();
        let mut names = state.durable_names.clone();
        for change in &state.pending_names {
            if rng.below(2) == 0 {
                state.apply_entries(&mut names, change);
            }
        }
        let content = |id| state.files.get(&id).map(|b: &FileState| b.after_crash(rng, &mut CrashStats::default())).unwrap_or_default();
        let ids: Vec<u64> = names.values().copied().collect();
        let contents: Vec<Vec<u8>> = ids.into_iter().map(content).collect();
        names.into_keys().zip(contents).collect()
    }

    /// Number of operations so far.
    pub fn operations(&self) -> u64 {
        self.lock().injector.operations
    }

    /// Replaces the configured fault.
    pub fn set_fault(&self, fault: Fault) {
        self.lock().injector.fault = fault;
    }

    /// Whether an operation has hit the power cut.
    pub fn is_powered_off(&self) -> bool {
        self.lock().injector.is_powered_off()
    }

    fn lock(&self) -> MutexGuard<'_, DirState> {
        self.inner.lock()
    }
}

impl DirState {
    fn apply_entries(&self, names: &mut BTreeMap<String, u64>, change: &[(String, Option<u64>)]) {
        for (name, id) in change {
            match id {
                Some(id) => names.insert(name.clone(), *id),
                None => names.remove(name),
            };
        }
    }
    fn change_names(&mut self, change: Vec<(String, Option<u64>)>) {
        let mut names = std::mem::take(&mut self.names);
        self.apply_entries(&mut names, &change);
        self.names = names;
        self.pending_names.push(change);
    }
    fn id(&self, name: &str) -> io::Result<u64> {
        self.names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Directory for Dir {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.lock().names.keys().cloned().collect())
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let state = self.lock();
        let id = state.id(name)?;
        Ok(state.files.get(&id).map(|f| f.current.clone()).unwrap_or_default())
    }

    fn write(&self, name: &str, fill: crate::snapshot::Fill<'_>) -> io::Result<()> {
        let mut content = io::Cursor::new(Vec::new());
        fill(&mut content)?;
        let mut state = self.lock();
        state.injector.step(Operation::Write)?;
        let id = state.files.keys().next_back().map_or(0, |id| id + 1);
        let mut file = FileState::default();
        file.change(Change::Write { offset: 0, data: content.into_inner() });
        state.files.insert(id, file);
        state.change_names(vec![(name.to_owned(), Some(id))]);
        Ok(())
    }

    fn sync_file(&self, name: &str) -> io::Result<()> {
        let mut state = self.lock();
        let outcome = state.injector.step(Operation::Sync)?;
        let id = state.id(name)?;
        let Some(file) = state.files.get_mut(&id) else { return Err(io::ErrorKind::NotFound.into()) };
        match outcome {
            Outcome::Proceed => file.sync(),
            Outcome::SyncLost => {
                let lost = std::mem::take(&mut file.pending);
                file.abandoned.extend(lost);
                return Err(io::Error::other("input/output error while syncing"));
            }
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.injector.step(Operation::Write)?;
        let id = state.id(from)?;
        state.change_names(vec![(from.to_owned(), None), (to.to_owned(), Some(id))]);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.injector.step(Operation::Write)?;
        state.id(name)?;
        state.change_names(vec![(name.to_owned(), None)]);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.lock();
        match state.injector.step(Operation::Sync)? {
            Outcome::Proceed => {
                state.pending_names.clear();
                state.durable_names = state.names.clone();
                Ok(())
            }
            Outcome::SyncLost => Err(io::Error::other("input/output error while syncing")),
        }
    }
}
