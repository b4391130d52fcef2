//! The allocations that write this node's volumes, and when another may join them.
//!
//! An allocation acquires all its volumes at once, before it is prepared, and holds them until its runner has finished, poststop tasks
//! included. A holder never waits here, so there is no deadlock. Nothing is stored: the allocations that an agent resumes are the holders.

use crate::{host::Host, task::spec};
use floe_model::{
    AllocId, Allocation, Namespace,
    data_volume::{DataVolume, mounted_named_volumes},
    disconnect::group_of,
    host_volume::AccessMode,
    ids::short,
};
use floe_tasks::events::{WAITING_FOR_EXIT, WAITING_FOR_WRITER};
use std::{collections::BTreeMap, path::PathBuf};
use tokio::sync::watch;

/// The unfinished allocations that write a volume.
#[derive(Default)]
pub(crate) struct Writers(watch::Sender<BTreeMap<AllocId, Writer>>);

struct Writer {
    namespace: Namespace,
    name: String,
    volumes: Vec<Written>,
    is_holder: bool,
    is_stopping: bool,
}

struct Written {
    volume: DataVolume,
    mode: AccessMode,
    /// `None` if the node does not offer the volume at present.
    path: Option<PathBuf>,
}

impl Written {
    /// Whether both are one directory, perhaps under two names, and at least one job has not declared that it shares it.
    fn contends_with(&self, other: &Written) -> bool {
        let is_same = (self.path.is_some() && self.path == other.path) || (!self.volume.is_named && self.volume == other.volume);
        is_same && [self.mode, other.mode] != [AccessMode::MultiWriter; 2]
    }
}

impl Writer {
    fn contended<'a>(&'a self, other: &'a Writer) -> impl Iterator<Item = (&'a Written, &'a Written)> {
        let pairs = self.volumes.iter().flat_map(|own| other.volumes.iter().map(move |theirs| (own, theirs)));
        pairs.filter(|(own, theirs)| own.contends_with(theirs))
    }

    /// The task event that says why this writer must wait for `holder`, if it must.
    fn wait_reason(&self, id: &AllocId, holder: &Writer) -> Option<String> {
        let is_any_stopping = holder.is_stopping || self.is_stopping;
        let (Written { volume, .. }, _) =
            self.contended(holder).find(|(own, theirs)| is_any_stopping || own.mode.conflicts_with(theirs.mode))?;
        let name = if holder.namespace == self.namespace { holder.name.as_str() } else { "in another namespace" };
        let other = format!("allocation {} ({name})", short(id.as_str()));
        Some(match is_any_stopping {
            true => format!("{WAITING_FOR_EXIT} {other}, which writes {volume}"),
            false => format!("{WAITING_FOR_WRITER} {volume}, which {other} writes"),
        })
    }
}

impl Writers {
    /// Adds an allocation that has yet to acquire its volumes.
    pub(crate) fn add(&self, host: &Host, alloc: &Allocation) {
        let written = group_of(alloc).into_iter().flat_map(|group| DataVolume::written(group, &alloc.name));
        let volumes: Vec<_> = written.map(|(volume, mode)| Written { path: path_of(host, alloc, &volume), volume, mode }).collect();
        if !volumes.is_empty() {
            let (namespace, name) = (alloc.namespace.clone(), alloc.name.clone());
            let writer = Writer { namespace, name, volumes, is_holder: false, is_stopping: alloc.is_terminal() };
            self.0.send_modify(|all| drop(all.insert(alloc.id.clone(), writer)));
        }
    }

    /// Records that the allocation acquired its volumes under a previous agent.
    pub(crate) fn mark_holder(&self, id: &AllocId) {
        self.0.send_if_modified(|all| all.get_mut(id).is_some_and(|writer| !std::mem::replace(&mut writer.is_holder, true)));
    }

    pub(crate) fn mark_stopping(&self, id: &AllocId) {
        self.0.send_if_modified(|all| all.get_mut(id).is_some_and(|writer| !std::mem::replace(&mut writer.is_stopping, true)));
    }

    pub(crate) fn is_stopping(&self, id: &AllocId) -> bool {
        self.0.borrow().get(id).is_some_and(|writer| writer.is_stopping)
    }

    pub(crate) fn remove(&self, id: &AllocId) {
        self.0.send_if_modified(|all| all.remove(id).is_some());
    }

    /// The other writers of the volumes that the allocation has yet to acquire, except those that are stopping.
    pub(crate) fn others(&self, id: &AllocId) -> Vec<AllocId> {
        let all = self.0.borrow();
        let Some(own) = all.get(id).filter(|own| !own.is_holder) else { return Vec::new() };
        let others = all.iter().filter(|(other, writer)| *other != id && !writer.is_stopping && own.contended(writer).next().is_some());
        others.map(|(other, _)| other.clone()).collect()
    }

    /// Acquires the allocation's volumes and returns `None`, or returns a reason to wait other than the `known` one. Cancel-safe.
    pub(crate) async fn acquire(&self, id: &AllocId, known: Option<&str>) -> Option<String> {
        let mut changes = self.0.subscribe();
        loop {
            let mut reason = None;
            self.0.send_if_modified(|all| {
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
