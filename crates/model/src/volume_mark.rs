//! The identity of a volume's data: the mark on its directory, what its node reports, and what the servers ask the node to change.

use crate::{
    HostVolume, JobId, JobKey, Namespace,
    ids::{DEFAULT_NAMESPACE, short},
    volume_operation::VolumeRef,
};

/// The attribute of a node that marks volumes. The node sends it empty. The servers store the index of the last snapshot restore before the
/// node's report.
pub const REPORTED_ATTRIBUTE: &str = "unique.volumes.reported";
/// The maximum number of volumes that a node records. It does not mark further ones.
pub const MAX_NODE_RECORDS: usize = 2_048;
/// The maximum number of writers, and of predecessors, in a record. The oldest is dropped first.
pub const MAX_HISTORY: usize = 16;

string_enum! {
    /// What the servers ask of a volume's node.
    ///
    /// | action | the node |
    /// |---|---|
    /// | `succeed` | gives the order's mark to the data that a move or restore has written |
    /// | `retire` | refuses to mount the copy, because the live one is elsewhere |
    /// | `accept` | uses what is there, under the order's mark unless it is the expected data |
    pub enum MarkAction { Succeed = "succeed", Retire = "retire", Accept = "accept" }
}

wire! {
    /// Says which data a directory holds.
    #[derive(Eq)]
    pub struct DataMark {
        /// Moves and restores keep it.
        "ID" id: String,
        /// Moves and restores raise it when they take effect. Until then, that of their target is 0.
        "Generation" generation: u64,
    }

    /// An allocation name that has written a volume.
    pub struct DataWriter {
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        "TaskGroup" task_group: String,
        "AllocName" alloc_name: String,
        /// Whether it belongs to a system job, which has no claims.
        "System" is_system: bool,
    }

    /// A copy that a move or restore has replaced.
    pub struct Predecessor {
        "Volume" volume: VolumeRef,
        "Mark" mark: DataMark,
    }

    /// What a node knows about the data in one of its volumes.
    pub struct DataRecord {
        /// The node leaves out its own name and ID.
        "Volume" volume: VolumeRef,
        /// Where the data was last seen.
        "Path" path: String,
        /// `None` if the volume has not been marked, or cannot be.
        "Expected" expected: Option<DataMark>,
        /// The mark on the directory at the last scan.
        "Found" found: Option<DataMark>,
        /// The data that was expected before the last acceptance. It keeps its ID if it is accepted in turn.
        "GivenUp" given_up: Option<DataMark>,
        /// Whether the volume's job can do without the data.
        "Disposable" is_disposable: bool,
        "Writers" writers: Vec<DataWriter>,
        "Predecessors" predecessors: Vec<Predecessor>,
        /// The copy that has replaced this one.
        "Successor" successor: Option<VolumeRef>,
        /// The specification of a dynamic volume.
        "Specification" specification: Option<HostVolume>,
        /// The ID of the last order that the node carried out.
        "LastOrder" last_order: String,
    }

    /// A change to a node's record. The leader repeats it until the node reports its ID.
    pub struct MarkOrder {
        "ID" id: String,
        "Action" action: MarkAction,
        /// With an empty ID, the data keeps the one that it has.
        "Mark" mark: DataMark,
        "Predecessors" predecessors: Vec<Predecessor>,
        "Successor" successor: Option<VolumeRef>,
    }

    /// What the servers know about the data in a volume.
    pub struct VolumeMark {
        /// The node's last report.
        "Record" record: DataRecord,
        "Order" order: Option<MarkOrder>,
        /// Data that belongs here although the node has no record of it, as after a reinstallation.
        "Awaited" awaited: Option<DataMark>,
        /// Whether this stale copy may have writes that the live one lacks.
        "Diverged" is_diverged: bool,
        "ModifyIndex" modify_index: u64,
    }
}

impl DataMark {
    /// Whether `found` is this data, and not a copy from before a restore or move.
    pub fn is_met_by(&self, found: Option<&DataMark>) -> bool {
        found.is_some_and(|found| found.id == self.id && found.generation >= self.generation)
    }

    /// What a directory with the mark `found` holds instead of this data; `None` if it holds this data.
    pub fn mismatch(&self, found: Option<&DataMark>) -> Option<&'static str> {
        match found {
            _ if self.is_met_by(found) => None,
            None => Some("lacks its data"),
            Some(found) if found.id == self.id => Some("holds its data from before a restore or move"),
            Some(_) => Some("holds other data"),
        }
    }
}

impl DataRecord {
    /// Whether `found` is the data that the last acceptance gave up.
    pub fn has_given_up(&self, found: Option<&DataMark>) -> bool {
        self.given_up.as_ref().is_some_and(|mark| mark.is_met_by(found))
    }
}

impl DataWriter {
    /// The writer's job.
    pub fn job_key(&self) -> JobKey {
        JobKey { namespace: self.namespace.clone(), id: self.job_id.clone() }
    }
}

impl VolumeMark {
    /// The mark that the volume should have.
    pub fn expected(&self) -> Option<&DataMark> {
        let ordered = self.order.as_ref().filter(|order| order.action == MarkAction::Succeed && !order.mark.id.is_empty());
        ordered.map(|order| &order.mark).or(self.awaited.as_ref()).or(self.record.expected.as_ref())
    }

    /// What is wrong with the directory; `None` if it has its data, or needs none.
    pub fn mismatch(&self) -> Option<&'static str> {
        let recorded = self.record.expected.as_ref().filter(|_| !self.record.is_disposable);
        self.awaited.as_ref().or(recorded)?.mismatch(self.record.found.as_ref())
    }

    /// Whether tasks wait for the volume's data.
    pub fn is_missing(&self) -> bool {
        self.mismatch().is_some()
    }
}

/// The shell command that accepts a volume's present content.
pub fn accept_command(volume: &VolumeRef) -> String {
    let VolumeRef { namespace, name, node_id, .. } = volume;
    let namespace =
        if namespace.is_empty() || *namespace == DEFAULT_NAMESPACE { String::new() } else { format!(" -namespace {namespace}") };
    let kind = if volume.is_named() { " -type named" } else { "" };
    let is_plain = !name.starts_with('-') && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    let name = if is_plain { name.clone() } else { format!("-- '{}'", name.replace('\'', r"'\''")) };
    format!("floe volume accept{namespace}{kind} -node {} {name}", short(node_id.as_str()))
}
