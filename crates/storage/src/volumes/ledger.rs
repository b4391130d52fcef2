//! The node's durable record of which data each volume holds, and who wrote it. It needs no server, and survives a reset of the node.
//!
//! A task's start only reads a mark. Marks and the file are written by [`Ledger::monitor`] and by the steps of operations. All other methods
//! block.

use super::{SCAN_INTERVAL, VolumeSet, mark};
use floe_model::{
    HostVolume, Node,
    container::is_valid_name,
    data_volume::is_local,
    volume_mark::{
        DataMark, DataRecord, DataWriter, MAX_HISTORY, MAX_NODE_RECORDS, MarkAction, MarkOrder, REPORTED_ATTRIBUTE, accept_command,
    },
    volume_operation::{VolumeKey, VolumeKind, VolumeRef},
};
use floe_node::{
    files::{Attributes, write_beneath},
    paths::NodePaths,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::{Notify, watch};

const FILE_NAME: &str = "volume_data.json";
/// A dynamic volume's parameters are recorded up to this size, because each registration has all records.
const MAX_PARAMETER_BYTES: usize = 1_024;

/// The content of the file.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct LedgerFile {
    records: Vec<DataRecord>,
}

/// A volume's record and mark before a move or restore replaced its content.
#[derive(Serialize, Deserialize)]
pub(crate) struct FormerMark {
    record: Option<DataRecord>,
    pub(crate) found: Option<DataMark>,
}

/// How an allocation uses a volume.
#[derive(Clone, Debug)]
pub struct VolumeUse {
    /// The volume's namespace and name, and whether it is a named volume.
    pub volume: VolumeRef,
    /// `None` if it only reads.
    pub writer: Option<DataWriter>,
    /// Whether later allocations have the writer's name, unlike the runs of a periodic job.
    pub is_recurring: bool,
    /// Whether it can do without the data.
    pub is_disposable: bool,
}

/// See the module's documentation.
pub struct Ledger {
    data_dir: PathBuf,
    volumes: watch::Receiver<Arc<VolumeSet>>,
    node: watch::Sender<Arc<Node>>,
    /// Never locked during disk work.
    records: Mutex<BTreeMap<VolumeKey, DataRecord>>,
    /// Locked while marks or the file are written.
    saved: Mutex<LedgerFile>,
    is_scan_due: Notify,
}

/// A volume that the node has now.
struct Located {
    volume: VolumeRef,
    path: PathBuf,
}

impl Located {
    fn read(&self) -> Result<Option<DataMark>, String> {
        mark::read(&self.path).map_err(|error| format!("read the mark of {}: {error}", self.path.display()))
    }

    fn write(&self, mark: Option<&DataMark>) -> Result<bool, String> {
        mark::write(&self.path, mark).map_err(|error| format!("mark {}: {error}", self.path.display()))
    }
}

fn new_id() -> String {
    uuid::Uuid::new_v4().to_string()
}

impl Ledger {
    /// Loads the records, and writes them into the node. Without the file, the marks on the disks count, and the servers hold each volume
    /// that lacks one.
    pub fn open(data_dir: &Path, volumes: watch::Receiver<Arc<VolumeSet>>, node: watch::Sender<Arc<Node>>) -> Self {
        let path = data_dir.join(FILE_NAME);
        let saved = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice::<LedgerFile>(&bytes)?)).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::error!(path = %path.display(), %error, "ignoring the unreadable record of the volumes' data");
            }
            LedgerFile::default()
        });
        let records = Mutex::new(saved.records.iter().map(|record| (record.volume.key(), record.clone())).collect());
        node.send_modify(|node| _ = Arc::make_mut(node).attributes.insert(REPORTED_ATTRIBUTE.to_owned(), String::new()));
        let ledger = Self { data_dir: data_dir.to_owned(), volumes, node, records, saved: Mutex::new(saved), is_scan_due: Notify::new() };
        ledger.remove_empty_namespaces();
        ledger.scan();
        ledger
    }

    /// Each removed stage leaves one. This runs before any task starts and creates a volume in it.
    fn remove_empty_namespaces(&self) {
        let root = NodePaths::new(&self.data_dir).named_volumes("default").with_file_name("");
        for entry in std::fs::read_dir(root).into_iter().flatten().flatten() {
            if let Err(error) = std::fs::remove_dir(entry.path())
                && error.kind() != ErrorKind::DirectoryNotEmpty
            {
                tracing::debug!(path = %entry.path().display(), %error, "keeping a directory of named volumes");
            }
        }
    }

    /// Marks new volumes, and keeps the node's report current. Never returns.
    pub async fn monitor(self: Arc<Self>) {
        let mut volumes = self.volumes.clone();
        loop {
            let is_idle = volumes.borrow().is_empty() && self.records.lock().is_empty();
            tokio::select! {
                () = tokio::time::sleep(floe_os::until_tick(SCAN_INTERVAL)), if !is_idle => {}
                () = self.is_scan_due.notified() => {}
                Ok(()) = volumes.changed() => {}
            }
            let this = self.clone();
            if let Err(error) = floe_node::spawn_blocking(move || this.scan()).await {
                tracing::error!(%error, "failed to check the volumes' data");
            }
        }
    }

    /// Checks that a task may start on a volume.
    ///
    /// # Errors
    /// What is wrong with the volume, and what to do.
    pub fn check(&self, used: &VolumeUse) -> Result<(), String> {
        let Some(place) = self.locate_local(&used.volume) else { return Ok(()) };
        let Some(mut record) = self.record(&place) else { return Ok(()) };
        note_writer(&mut record, used);
        self.verify(&place, &record)
    }

    /// Records that a task runs on a volume, which is then marked in the background. This does not block.
    pub fn note(&self, used: &VolumeUse) {
        let Some(place) = self.locate_local(&used.volume).filter(|_| used.writer.is_some()) else { return };
        let old = self.record(&place);
        self.edit(&place, |record| note_writer(record, used));
        if old != self.record(&place) || old.is_some_and(|old| old.expected.is_none()) {
            self.is_scan_due.notify_one();
        }
    }

    /// Records a dynamic volume's specification, for servers that have lost it. This does not block.
    pub(super) fn note_created(&self, created: &HostVolume) {
        let volume = VolumeRef { namespace: created.namespace.clone(), name: created.name.clone(), ..VolumeRef::default() };
        let Some(place) = self.locate(&volume).filter(|place| place.volume.id == created.id) else { return };
        let mut specification = created.clone();
        if created.parameters.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_PARAMETER_BYTES {
            specification.parameters.clear();
        }
        self.edit(&place, |record| record.specification = Some(specification));
        self.is_scan_due.notify_one();
    }

    /// Verifies a volume before a backup or move reads it, and returns the ID of its data; empty if it has no mark.
    pub(crate) fn identify(&self, volume: &VolumeRef) -> Result<String, String> {
        let Some(place) = self.locate_local(volume) else { return Ok(String::new()) };
        let mut saved = self.saved.lock();
        // An empty directory that no task has used may be where a disk belongs. If it cannot be read, the caller reports that.
        if self.record(&place).is_none() && std::fs::read_dir(&place.path).is_ok_and(|mut entries| entries.next().is_some()) {
            self.edit(&place, |_| {});
        }
        // A full disk must not prevent a backup.
        if let Err(error) = self.refresh(&place).and_then(|()| self.save(&mut saved)) {
            tracing::warn!(%error, "failed to record a volume's data");
        }
        let record = self.record(&place).unwrap_or_default();
        self.verify(&place, &record).map(|()| record.expected.unwrap_or_default().id)
    }

    /// What [`Self::revert`] needs.
    pub(crate) fn former(&self, volume: &VolumeRef) -> Result<FormerMark, String> {
        let Some(place) = self.locate_local(volume) else { return Ok(FormerMark { record: None, found: None }) };
        Ok(FormerMark { record: self.record(&place), found: place.read()? })
    }

    /// Marks the content that a move or restore has written. Without `id`, it counts as the data that the volume should have.
    pub(crate) fn replace(&self, volume: &VolumeRef, id: &str) -> Result<(), String> {
        self.change(self.locate_local(volume), |place| {
            let recorded = || self.record(place)?.expected.map(|mark| mark.id);
            let id = (!id.is_empty()).then(|| id.to_owned()).or_else(recorded).unwrap_or_else(new_id);
            self.edit(place, |record| {
                record.successor = None;
                record.given_up.take_if(|mark| mark.id == id);
            });
            self.stamp(place, DataMark { id, generation: 0 })
        })
    }

    /// Undoes [`Self::replace`].
    pub(crate) fn revert(&self, volume: &VolumeRef, former: FormerMark) -> Result<(), String> {
        self.change(self.locate_local(volume), |place| {
            if place.read()?.is_some_and(|found| found.generation == 0) {
                place.write(former.found.as_ref())?;
            }
            match former.record {
                Some(record) => self.records.lock().insert(place.volume.key(), record),
                None => self.records.lock().remove(&place.volume.key()),
            };
            Ok(())
        })
    }

    /// Deletes a volume's data, and then its mark and record.
    pub(crate) fn remove(&self, volume: &VolumeRef, delete: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
        if let Some(place) = self.locate_local(volume).filter(|_| !volume.is_named())
            && let Some((expected, found)) = self.record(&place).and_then(|record| record.expected).zip(place.read()?)
            && found.id != expected.id
        {
            return Err(format!("{} holds other data than the copy to delete: check which disk is mounted there", place.path.display()));
        }
        delete()?;
        self.change(self.locate(volume), |place| place.write(None).map(|_| drop(self.records.lock().remove(&place.volume.key()))))
    }

    /// Carries out an order of the servers, once.
    pub(crate) fn obey(&self, volume: &VolumeRef, order: &MarkOrder) -> Result<(), String> {
        let place = self.locate(volume).filter(|place| place.volume.id == volume.id);
        self.change(Some(place.ok_or_else(|| format!("this node has no volume {:?}", volume.name))?), |place| {
            let record = self.record(place);
            if record.as_ref().map_or(order.action == MarkAction::Retire, |record| record.last_order == order.id) {
                return Ok(());
            }
            let record = record.unwrap_or_default();
            if self.locate_local(volume).is_some()
                && let Some(mark) = ordered_mark(order, &record, place.read()?)?
            {
                self.stamp(place, mark)?;
                if order.action == MarkAction::Accept {
                    // The history of a stale copy's data has continued elsewhere.
                    let is_live = record.successor.is_none() && order.predecessors.is_empty();
                    self.edit(place, |new| new.given_up = record.expected.filter(|_| is_live));
                }
            }
            self.edit(place, |record| {
                (record.last_order, record.successor) = (order.id.clone(), order.successor.clone());
                if !order.predecessors.is_empty() {
                    record.predecessors.clone_from(&order.predecessors);
                }
            });
            Ok(())
        })
    }

    fn change(&self, place: Option<Located>, change: impl FnOnce(&Located) -> Result<(), String>) -> Result<(), String> {
        let mut saved = self.saved.lock();
        place.map_or(Ok(()), |place| change(&place).and_then(|()| self.save(&mut saved)))
    }

    fn verify(&self, place: &Located, record: &DataRecord) -> Result<(), String> {
        let found = place.read()?;
        if found != record.found {
            self.is_scan_due.notify_one();
        }
        let mismatch = record.expected.as_ref().filter(|_| !record.is_disposable).and_then(|mark| mark.mismatch(found.as_ref()));
        let reason = match (&record.successor, mismatch) {
            (Some(live), _) => format!("is a stale copy: the data is on node {}", live.node_name),
            (None, Some(mismatch)) if found.is_some() => format!("{mismatch}: check which disk is mounted at {}", record.path),
            (None, Some(mismatch)) => format!("{mismatch}: mount the disk that was at {}, or restore a backup", record.path),
            (None, None) => return Ok(()),
        };
        let node = self.node.borrow();
        let volume = VolumeRef { node_id: node.id.clone(), node_name: node.name.clone(), ..place.volume.clone() };
        Err(format!("{volume} {reason}; to use it as it is, run `{}`", accept_command(&volume)))
    }

    /// Finds a volume by its name. A read-only one is not floe's to look after.
    fn locate(&self, volume: &VolumeRef) -> Option<Located> {
        if volume.is_named() {
            let path = NodePaths::new(&self.data_dir).named_volumes(volume.namespace.as_str()).join(&volume.name);
            return is_valid_name(&volume.name).then(|| Located { volume: volume.clone(), path });
        }
        let volumes = self.volumes.borrow().clone();
        let (kind, id, path) = match volumes.configured.get(&volume.name) {
            Some(found) if found.read_only => return None,
            Some(found) => (VolumeKind::Static, Default::default(), &found.path),
            None => {
                volumes.dynamic.values().find(|found| found.name == volume.name).map(|v| (VolumeKind::Dynamic, v.id.clone(), &v.path))?
            }
        };
        Some(Located { volume: VolumeRef { kind, id, ..volume.clone() }, path: path.clone() })
    }

    /// The same, without shared storage, which several nodes would mark.
    fn locate_local(&self, volume: &VolumeRef) -> Option<Located> {
        self.locate(volume).filter(|_| volume.is_named() || is_local(&self.node.borrow(), &volume.name) != Some(false))
    }

    fn record(&self, place: &Located) -> Option<DataRecord> {
        self.records.lock().get(&place.volume.key()).filter(|record| record.volume.id == place.volume.id).cloned()
    }

    /// Changes a record in memory, and creates it if necessary.
    fn edit(&self, place: &Located, edit: impl FnOnce(&mut DataRecord)) {
        let (mut records, key) = (self.records.lock(), place.volume.key());
        let old = records.remove(&key).filter(|record| record.volume.id == place.volume.id);
        if records.len() >= MAX_NODE_RECORDS {
            return tracing::warn!(volume = place.volume.name, "not recording a volume's data: the node has {MAX_NODE_RECORDS} records");
        }
        let new = || DataRecord { volume: place.volume.clone(), path: place.path.display().to_string(), ..DataRecord::default() };
        edit(records.entry(key).or_insert(old.unwrap_or_else(new)));
    }

    /// Writes a mark, and expects it under each name that the directory has.
    fn stamp(&self, place: &Located, mark: DataMark) -> Result<(), String> {
        let (mark, path) = (place.write(Some(&mark))?.then_some(mark), place.path.display().to_string());
        self.edit(place, |record| record.path.clone_from(&path));
        for record in self.records.lock().values_mut().filter(|record| record.path == path) {
            (record.expected, record.found) = (mark.clone(), mark.clone());
        }
        Ok(())
    }

    /// Reads a volume's mark. Unless certain data is expected, this adopts the mark, or gives a volume that is in use a new one.
    fn refresh(&self, place: &Located) -> Result<(), String> {
        let (record, read) = (self.record(place), place.read());
        let found = read.clone().unwrap_or_default();
        let takes_any = record.as_ref().is_none_or(|record| record.expected.is_none() || record.is_disposable);
        if found.is_none() && takes_any {
            read?;
            return record.map_or(Ok(()), |_| self.stamp(place, DataMark { id: new_id(), generation: first_generation() }));
        }
        self.edit(place, |record| {
            if takes_any || record.expected.as_ref().is_some_and(|mark| mark.is_met_by(found.as_ref())) {
                (record.expected, record.path) = (found.clone(), place.path.display().to_string());
            }
            record.found = found;
        });
        read.map(drop)
    }

    fn scan(&self) {
        let mut saved = self.saved.lock();
        let mut records = self.records.lock();
        let volumes = self.volumes.borrow().clone();
        records.retain(|_, record| record.volume.kind != VolumeKind::Dynamic || volumes.dynamic.contains_key(&record.volume.id));
        let recorded: Vec<_> = records.values().map(|record| record.volume.clone()).collect();
        drop(records);
        let offered = volumes.by_name().into_keys().map(|name| VolumeRef { name: name.to_owned(), ..VolumeRef::default() });
        let all: BTreeMap<_, _> = offered.chain(self.named_volumes()).chain(recorded).map(|volume| (volume.key(), volume)).collect();
        for (key, volume) in all {
            match self.locate_local(&volume).map(|place| self.refresh(&place)) {
                Some(Ok(())) => {}
                Some(Err(error)) => tracing::warn!(%error, "failed to check a volume's data"),
                // Nothing is missing from a volume that is no longer checked.
                None => _ = self.records.lock().entry(key).and_modify(|record| record.found.clone_from(&record.expected)),
            }
        }
        if let Err(error) = self.save(&mut saved) {
            tracing::warn!(%error, "failed to record the volumes' data; retrying");
        }
    }

    /// The named volumes on the disk, which may have marks although the file is lost.
    fn named_volumes(&self) -> Vec<VolumeRef> {
        let names = |dir: &Path| -> Vec<String> {
            std::fs::read_dir(dir).into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect()
        };
        let paths = NodePaths::new(&self.data_dir);
        let namespaces = paths.named_volumes("default").parent().map(names).unwrap_or_default();
        let in_namespace = |namespace: String| {
            let volume = VolumeRef { namespace: namespace.as_str().into(), kind: VolumeKind::Named, ..VolumeRef::default() };
            names(&paths.named_volumes(&namespace)).into_iter().map(move |name| VolumeRef { name, ..volume.clone() })
        };
        namespaces.into_iter().flat_map(in_namespace).collect()
    }

    /// Writes the records if they have changed, and reports them even if that fails.
    fn save(&self, saved: &mut LedgerFile) -> Result<(), String> {
        let file = LedgerFile { records: self.records.lock().values().cloned().collect() };
        let write = || {
            let (bytes, private) =
                (serde_json::to_vec(&file).map_err(|e| e.to_string())?, Attributes { mode: 0o600, uid: None, gid: None });
            write_beneath(&self.data_dir.join("."), FILE_NAME, &bytes, private).map_err(|error| error.to_string())
        };
        let written = if file == *saved { Ok(()) } else { write() };
        if self.node.borrow().volume_records != file.records {
            self.node.send_modify(|node| Arc::make_mut(node).volume_records.clone_from(&file.records));
        }
        written.map(|()| *saved = file)
    }
}

/// The time in milliseconds, by which recovered servers tell which of two volumes a job took last.
fn first_generation() -> u64 {
    std::time::UNIX_EPOCH.elapsed().ok().and_then(|age| u64::try_from(age.as_millis()).ok()).unwrap_or(0).max(1)
}

/// Data is disposable only while no other writer relies on it.
fn note_writer(record: &mut DataRecord, used: &VolumeUse) {
    let Some(writer) = &used.writer else { return };
    if used.is_disposable {
        record.writers.retain(|other| other.job_key() != writer.job_key() || other.task_group != writer.task_group);
    } else if used.is_recurring && !record.writers.contains(writer) {
        record.writers.insert(0, writer.clone());
        record.writers.truncate(MAX_HISTORY);
    }
    record.is_disposable = used.is_disposable && record.writers.is_empty();
    record.volume.namespace = writer.namespace.clone();
}

/// The mark that an order gives a directory which has `found`; `None` if it keeps that.
fn ordered_mark(order: &MarkOrder, record: &DataRecord, found: Option<DataMark>) -> Result<Option<DataMark>, String> {
    let is_intact = record.expected.as_ref().is_some_and(|mark| mark.is_met_by(found.as_ref()));
    match order.action {
        MarkAction::Retire => Ok(None),
        MarkAction::Accept if is_intact && record.successor.is_none() && order.predecessors.is_empty() => Ok(None),
        MarkAction::Accept if record.has_given_up(found.as_ref()) && record.successor.is_none() && order.predecessors.is_empty() => {
            Ok(found.map(|found| DataMark { id: found.id, ..order.mark.clone() }))
        }
        MarkAction::Accept => Ok(Some(order.mark.clone())),
        MarkAction::Succeed if !is_intact && record.expected.is_some() && !order.mark.is_met_by(found.as_ref()) => {
            Err(format!("the data that was written to {} is not there", record.path))
        }
        MarkAction::Succeed if order.mark.id.is_empty() => Ok(found.map(|found| DataMark { id: found.id, ..order.mark.clone() })),
        MarkAction::Succeed => Ok(Some(order.mark.clone())),
    }
}
