//! The allocations that write this node's volumes, and when another may join them.
//!
//! An allocation acquires all its volumes at once, before it is prepared, and holds them until its runner has finished, poststop tasks
//! included. [`Writer::excludes`] says who may join, from the job and from the files that the node finds in the volume. A holder never waits here, so there is no deadlock. Nothing is stored: the allocations that an agent resumes are the holders.

mod owner;

use crate::{host::Host, task::spec};
use floe_errors::Backoff;
use floe_model::{
    AllocId, Allocation, Namespace, Node,
    data_volume::{DataVolume, mounted_named_volumes},
    disconnect::group_of,
    host_volume::AccessMode,
    ids::short,
    single_writer::{FILES_ATTRIBUTE, Writer, files_attribute},
};
use floe_runtime::TaskProcess;
use floe_storage::volumes::server_directory;
use floe_tasks::events::{WAITING_FOR_EXIT, WAITING_FOR_WRITER};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::watch;

/// The pauses between searches of a running task's volumes. A server creates its files soon after its first start.
const SEARCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(600));

/// The unfinished allocations that write a volume. Clones share them.
#[derive(Clone)]
pub(crate) struct Writers {
    all: watch::Sender<BTreeMap<AllocId, Entry>>,
    /// Its attributes tell the servers which allocations have a server's files, although their jobs do not show it.
    node: watch::Sender<Arc<Node>>,
}

struct Entry {
    namespace: Namespace,
    name: String,
    volumes: Vec<Written>,
    is_holder: bool,
    is_stopping: bool,
    /// Its place among the allocations whose tasks were allowed to start; 0 if a previous agent has started them.
    turn: Option<u64>,
    tasks: Vec<Weak<TaskProcess>>,
}

struct Written {
    writer: Writer,
    /// `None` if the node does not offer the volume at present.
    path: Option<PathBuf>,
    /// Whether a job that shows that it runs a server has written it meanwhile.
    was_served: bool,
}

impl Written {
    /// Whether both are one directory, perhaps under two names.
    fn is_same(&self, other: &Written) -> bool {
        let volume = &self.writer.volume;
        (self.path.is_some() && self.path == other.path) || (!volume.is_named && *volume == other.writer.volume)
    }

    /// Whether one must at least wait for the other's exit, because a job has not declared that it shares the directory.
    fn contends_with(&self, other: &Written) -> bool {
        self.is_same(other)
            && (self.writer.excludes(&other.writer) || [self.writer.mode, other.writer.mode] != [AccessMode::MultiWriter; 2])
    }
}

impl Entry {
    /// Its volume at `path`, unless that is known to have a database.
    fn unknown_at(&self, path: &Path) -> Option<&Written> {
        self.volumes.iter().find(|own| own.path.as_deref() == Some(path) && !own.writer.has_database() && !own.was_served)
    }

    fn contended<'a>(&'a self, other: &'a Entry) -> impl Iterator<Item = (&'a Written, &'a Written)> {
        let pairs = self.volumes.iter().flat_map(|own| other.volumes.iter().map(move |theirs| (own, theirs)));
        // Each namespace has its own CSI volumes.
        pairs.filter(|(own, theirs)| own.contends_with(theirs) && (!own.writer.volume.is_csi || self.namespace == other.namespace))
    }

    /// The task event that says why this writer must wait for `holder`, if it must.
    fn wait_reason(&self, id: &AllocId, holder: &Entry) -> Option<String> {
        let is_any_stopping = holder.is_stopping || self.is_stopping;
        let (own, _) = self.contended(holder).find(|(own, theirs)| is_any_stopping || own.writer.excludes(&theirs.writer))?;
        let name = if holder.namespace == self.namespace { holder.name.as_str() } else { "in another namespace" };
        let (volume, other) = (&own.writer.volume, format!("allocation {} ({name})", short(id.as_str())));
        Some(match is_any_stopping {
            true => format!("{WAITING_FOR_EXIT} {other}, which writes {volume}"),
            false => format!("{WAITING_FOR_WRITER} {volume}, which {other} writes"),
        })
    }
}

/// Leaves a server's files to the job that shows that it runs that server. They say nothing of a program that shares the volume with that job,
/// such as a Compose service that mounts its whole project.
fn attribute_server_files(all: &mut BTreeMap<AllocId, Entry>) {
    let servers = all.values().flat_map(|entry| &entry.volumes).filter(|volume| volume.writer.is_server());
    let served: BTreeSet<PathBuf> = servers.filter_map(|volume| volume.path.clone()).collect();
    for volume in all.values_mut().flat_map(|entry| &mut entry.volumes) {
        let is_served = volume.path.as_ref().is_some_and(|path| served.contains(path));
        volume.writer.has_server_files &= !is_served;
        volume.was_served |= is_served;
    }
}

/// Why the allocation's running tasks must end: it has joined another writer on an empty volume, and a server has since created its files.
///
/// The files of a known server are no reason, although that server is stopped. Nor does an upgrade of the agent end a task.
fn reason_to_yield(all: &BTreeMap<AllocId, Entry>, id: &AllocId) -> Option<String> {
    let own = all.get(id)?;
    let is_earlier = |other: &Entry| other.turn.is_some_and(|theirs| own.turn.is_none_or(|own| theirs < own));
    let is_rival = |other: &Entry| own.contended(other).any(|(own, theirs)| !own.was_served && own.writer.excludes(&theirs.writer));
    let (other, entry) = all.iter().find(|(other, entry)| *other != id && is_earlier(entry) && is_rival(entry))?;
    own.wait_reason(other, entry)
}

/// The running tasks that could not share a database at `path`, in the order of their turns.
fn rivals(all: &BTreeMap<AllocId, Entry>, path: &Path) -> Vec<(AllocId, Arc<TaskProcess>)> {
    let mut writers: Vec<_> = all.iter().filter_map(|(id, entry)| Some((entry.turn?, id, entry, entry.unknown_at(path)?))).collect();
    writers.sort_by_key(|(turn, ..)| *turn);
    let has_rival = |id: &AllocId, own: &Written| {
        let mut server = own.writer.clone();
        server.has_server_files = true;
        writers.iter().any(|(_, other, _, theirs)| *other != id && server.excludes(&theirs.writer))
    };
    let rivals = writers.iter().filter(|(_, id, _, own)| has_rival(id, own));
    rivals.flat_map(|(_, id, entry, _)| entry.tasks.iter().filter_map(Weak::upgrade).map(|task| ((*id).clone(), task))).collect()
}

/// Lets the allocation that works on the new database at `path` run on. A worker with the same image may have started before it, and a server
/// that is killed during `initdb` leaves a directory on which none starts.
fn give_first_turn(all: &mut BTreeMap<AllocId, Entry>, path: &Path, owner: &AllocId) {
    let Some(own) = all.get(owner).filter(|own| own.unknown_at(path).is_some()).and_then(|own| own.turn) else { return };
    let turns = all.values_mut().filter(|entry| entry.unknown_at(path).is_some()).filter_map(|entry| entry.turn.as_mut());
    let first = turns.min().map(|first| std::mem::replace(first, own));
    all.entry(owner.clone()).and_modify(|entry| entry.turn = first);
}

impl Writers {
    pub(crate) fn new(node: watch::Sender<Arc<Node>>) -> Self {
        Self { all: watch::Sender::default(), node }
    }

    /// Adds an allocation that has yet to acquire its volumes.
    pub(crate) fn add(&self, host: &Host, alloc: &Allocation) {
        let written = Writer::of_alloc(alloc, None).into_iter();
        let volumes: Vec<_> =
            written.map(|writer| Written { path: path_of(host, alloc, &writer.volume), writer, was_served: false }).collect();
        if !volumes.is_empty() {
            let (namespace, name) = (alloc.namespace.clone(), alloc.name.clone());
            let entry =
                Entry { namespace, name, volumes, is_holder: false, is_stopping: alloc.is_terminal(), turn: None, tasks: Vec::new() };
            self.change(|all| drop(all.insert(alloc.id.clone(), entry)));
        }
    }

    /// Looks for a database server's files in the allocation's volumes. Returns whether a volume is left that may get some.
    ///
    /// # Errors
    /// If a volume cannot be read.
    pub(crate) async fn search(&self, id: &AllocId) -> Result<bool, String> {
        let unknown: Vec<PathBuf> = {
            let all = self.all.borrow();
            let volumes = all.get(id).into_iter().flat_map(|entry| &entry.volumes);
            volumes.filter(|own| !own.writer.has_database()).filter_map(|own| own.path.clone()).collect()
        };
        for path in &unknown {
            let (root, rivals) = (path.clone(), rivals(&self.all.borrow(), path));
            let search = move || {
                let found = server_directory(&root).map_err(|error| format!("search {} for a database: {error}", root.display()))?;
                Ok::<_, String>(found.map(|directory| (!rivals.is_empty()).then(|| owner::find(&directory, &rivals)).flatten()))
            };
            if let Some(owner) = floe_node::spawn_blocking(search).await.map_err(|error| error.to_string())?? {
                self.change(|all| {
                    owner.iter().for_each(|owner| give_first_turn(all, path, owner));
                    let volumes = all.values_mut().flat_map(|entry| &mut entry.volumes);
                    volumes.filter(|volume| volume.path.as_ref() == Some(path)).for_each(|volume| volume.writer.has_server_files = true);
                });
            }
        }
        Ok(!unknown.is_empty())
    }

    /// Changes the table, and keeps the node's attributes equal to it.
    fn change(&self, change: impl FnOnce(&mut BTreeMap<AllocId, Entry>)) {
        self.all.send_modify(|all| {
            change(all);
            attribute_server_files(all);
            let volumes =
                all.iter().flat_map(|(id, entry)| entry.volumes.iter().enumerate().map(move |(position, own)| (id, position, own)));
            let reported: BTreeSet<_> =
                volumes.filter(|(.., own)| own.writer.has_server_files).map(|(id, position, _)| files_attribute(id, position)).collect();
            self.node.send_if_modified(|node| {
                let is_changed = !node.attributes.keys().filter(|name| name.starts_with(FILES_ATTRIBUTE)).eq(&reported);
                if is_changed {
                    let attributes = &mut Arc::make_mut(node).attributes;
                    attributes.retain(|name, _| !name.starts_with(FILES_ATTRIBUTE));
                    attributes.extend(reported.into_iter().map(|name| (name, "true".to_owned())));
                }
                is_changed
            });
        });
    }

    /// Lets a holder's task start and returns `None`, or returns why it must wait.
    ///
    /// Two instances of an unknown server both acquire an empty volume. One creates the files, and the other fails. Its restart would then
    /// run a second server on those files.
    pub(crate) fn take_turn(&self, id: &AllocId) -> Option<String> {
        let mut reason = None;
        self.all.send_if_modified(|all| {
            let Some(own) = all.get(id) else { return false };
            let excludes = |other: &Entry| own.contended(other).any(|(own, theirs)| own.writer.excludes(&theirs.writer));
            let first = all.iter().find(|(other, entry)| *other != id && entry.turn.is_some() && excludes(entry));
            reason = first.and_then(|(other, entry)| own.wait_reason(other, entry));
            let next = all.values().filter_map(|entry| entry.turn).max().unwrap_or(0) + 1;
            all.entry(id.clone()).and_modify(|own| own.turn = reason.is_none().then(|| own.turn.unwrap_or(next)));
            false
        });
        reason
    }

    /// Records that a task of the allocation runs, as one does that a previous agent has started.
    pub(crate) fn mark_running(&self, id: &AllocId, task: &Arc<TaskProcess>) {
        self.all.send_if_modified(|all| {
            all.entry(id.clone()).and_modify(|own| {
                own.turn = own.turn.or(Some(0));
                own.tasks.retain(|earlier| earlier.strong_count() > 0);
                own.tasks.push(Arc::downgrade(task));
            });
            false
        });
    }

    /// Waits until the allocation's tasks are a second writer of a database, and returns why their next start will wait.
    pub(crate) async fn wait_until_second(&self, id: &AllocId) -> Option<String> {
        let mut changes = self.all.subscribe();
        let all = changes.wait_for(|all| reason_to_yield(all, id).is_some()).await.ok()?;
        reason_to_yield(&all, id)
    }

    /// Repeats the search while a task runs, so that the servers know of a new database before its first update.
    pub(crate) async fn watch_files(&self, id: &AllocId) {
        for attempt in 0.. {
            match self.search(id).await {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => tracing::warn!(alloc = %id, error, "failed to search a volume"),
            }
            tokio::time::sleep(SEARCH_BACKOFF.after(attempt)).await;
        }
    }

    /// Records that the allocation acquired its volumes under a previous agent.
    pub(crate) fn mark_holder(&self, id: &AllocId) {
        self.all.send_if_modified(|all| all.get_mut(id).is_some_and(|writer| !std::mem::replace(&mut writer.is_holder, true)));
    }

    pub(crate) fn mark_stopping(&self, id: &AllocId) {
        self.all.send_if_modified(|all| all.get_mut(id).is_some_and(|writer| !std::mem::replace(&mut writer.is_stopping, true)));
    }

    pub(crate) fn is_stopping(&self, id: &AllocId) -> bool {
        self.all.borrow().get(id).is_some_and(|writer| writer.is_stopping)
    }

    pub(crate) fn remove(&self, id: &AllocId) {
        let is_known = self.all.borrow().contains_key(id);
        if is_known {
            self.change(|all| drop(all.remove(id)));
        }
    }

    /// The other writers of the volumes that the allocation has yet to acquire, except those that are stopping.
    pub(crate) fn others(&self, id: &AllocId) -> Vec<AllocId> {
        let all = self.all.borrow();
        let Some(own) = all.get(id).filter(|own| !own.is_holder) else { return Vec::new() };
        let others = all.iter().filter(|(other, writer)| *other != id && !writer.is_stopping && own.contended(writer).next().is_some());
        others.map(|(other, _)| other.clone()).collect()
    }

    /// Acquires the allocation's volumes and returns `None`, or returns a reason to wait other than the `known` one. Cancel-safe.
    pub(crate) async fn acquire(&self, id: &AllocId, known: Option<&str>) -> Option<String> {
        let mut changes = self.all.subscribe();
        loop {
            let mut reason = None;
            self.all.send_if_modified(|all| {
                let Some(own) = all.get(id).filter(|own| !own.is_holder) else { return false };
                reason = all.iter().filter(|(_, other)| other.is_holder).find_map(|(other, holder)| own.wait_reason(other, holder));
                all.entry(id.clone()).and_modify(|own| own.is_holder = reason.is_none());
                // A new holder ends no other allocation's wait.
                false
            });
            // The channel cannot close, because `self` is its sender.
            if reason.is_none() || reason.as_deref() != known || changes.changed().await.is_err() {
                return reason;
            }
        }
    }
}

fn path_of(host: &Host, alloc: &Allocation, volume: &DataVolume) -> Option<PathBuf> {
    if volume.is_csi {
        return None;
    }
    if !volume.is_named {
        return host.node().host_volumes.get(&volume.name).map(|offered| PathBuf::from(&offered.path));
    }
    let mut name = volume.name.clone();
    if name.contains("${") {
        let task = group_of(alloc)?.tasks.iter().find(|task| mounted_named_volumes(task, &alloc.name).contains(&name))?;
        // Configuration errors are reported when the task starts.
        if let Ok(resolved) = spec::resolve(host, alloc, &task.name) {
            name = resolved.env.interpolate(&name);
        }
    }
    Some(host.paths.named_volumes(alloc.namespace.as_str()).join(name))
}
