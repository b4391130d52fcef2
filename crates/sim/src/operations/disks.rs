//! A node's volumes, and its responses to volume requests. Steps follow the contract of `floe_storage::operations`: each runs once, a
//! repeated request gets the same result, and none starts after the operation's end.

use super::node::Machine;
use crate::{invariant::Invariant, world::World};
use floe_api::{
    node::MadeHostVolume,
    rpc::{
        AskVolume, CsiError, CsiOperation, CsiReply, StepProgress, StepRequest, StepResult, StepStatus, StepVolumeKind, VolumeAnswer,
        VolumeStep,
    },
};
use floe_model::{
    HostVolume, NodeId, VolumeId,
    volume_mark::{DataMark, DataRecord, MarkAction},
    volume_operation::{VolumeKind, VolumeRef},
};
use floe_restic::VolumeLabels;
use std::{cell::RefCell, rc::Rc, time::Duration};
use tokio::time::{Instant, sleep};

/// How long a step that copies data takes. Running tasks write meanwhile.
const COPY_TIME: Duration = Duration::from_millis(400);
/// How long a request waits for a step.
const STEP_WAIT: Duration = Duration::from_millis(250);
const FAILURE: &str = "input/output error";

/// What the users of the database know. Each write builds on the one before, so the number of the last stands for a volume's content.
#[derive(Default)]
pub(super) struct Data {
    pub(super) acknowledged: u64,
    /// The content to which the operator has asked to return.
    pub(super) restoring: Option<u64>,
    pub(super) was_restored: bool,
}

#[derive(Default)]
pub(super) struct Disk {
    pub(super) record: DataRecord,
    pub(super) content: u64,
    /// A restore's download, and the content that it replaced, each with the ID of the operation.
    staged: Option<(String, u64)>,
    replaced: Option<(String, u64)>,
}

impl Disk {
    pub(super) fn id(&self) -> &VolumeId {
        &self.record.volume.id
    }

    fn mark(&mut self, generation: u64) {
        let mark = Some(DataMark { id: self.record.volume.name.clone(), generation });
        (self.record.expected, self.record.found) = (mark.clone(), mark);
    }
}

/// A step that has started, its result, and when that is ready.
pub(super) type StartedStep = (StepRequest, StepStatus, Instant);

pub(super) fn reference(volume: &HostVolume) -> VolumeRef {
    let HostVolume { namespace, name, node_id, id, .. } = volume.clone();
    VolumeRef { namespace, kind: VolumeKind::Dynamic, name, node_name: node_id.to_string(), node_id, id }
}

fn ends_operation(step: &VolumeStep) -> bool {
    matches!(step, VolumeStep::Undo | VolumeStep::Finish)
}

impl World {
    /// A task writes to a volume, and acknowledges that.
    pub(super) fn write_to(&self, data: &RefCell<Data>, node: &Machine, name: &str) {
        let (mut data, mut disks) = (data.borrow_mut(), node.disks.borrow_mut());
        let found = disks.get(name).map(|disk| disk.content);
        let Some(disk) = disks.get_mut(name).filter(|_| found == Some(data.acknowledged) || found == data.restoring) else {
            let text = format!("a task on {} continues from write {found:?}, but {} was acknowledged", node.id, data.acknowledged);
            return self.violated(Invariant::OneWritableCopy, text);
        };
        data.was_restored |= disk.content != data.acknowledged;
        data.acknowledged += 1;
        disk.content = data.acknowledged;
        if disk.record.expected.is_none() {
            disk.mark(1);
            node.has_changed.set(true);
        }
    }

    fn reach(&self, id: &NodeId) -> Result<Rc<Machine>, String> {
        self.site.nodes.borrow().get(id).filter(|node| !node.is_cut_off.get()).cloned().ok_or_else(|| format!("{id} is unreachable"))
    }

    pub(super) async fn call_node(self: &Rc<Self>, id: &NodeId, request: &AskVolume) -> Result<VolumeAnswer, String> {
        let name = match request {
            AskVolume::Step(request) => format!("{:?}", request.step).chars().take_while(char::is_ascii_alphabetic).collect(),
            AskVolume::Csi(call) => if matches!(call.operation, CsiOperation::Detach(_)) { "Detach" } else { "Attach" }.to_owned(),
            AskVolume::Make(_) => "Make".to_owned(),
            AskVolume::Remove(_) => "Remove".to_owned(),
            AskVolume::FindImageFiles(_) | AskVolume::KeepImageFiles(_) => "ImageFiles".to_owned(),
        };
        self.call(format!("{name} on {id}"), async |fails| Ok(self.respond(&*self.reach(id)?, request, fails).await)).await
    }

    async fn respond(&self, node: &Machine, request: &AskVolume, fails: bool) -> VolumeAnswer {
        match request {
            AskVolume::Step(request) => return VolumeAnswer::Step(self.poll_step(node, request, fails).await),
            AskVolume::Csi(_) if fails => return VolumeAnswer::Csi(Err(CsiError::refused(FAILURE.to_owned()))),
            AskVolume::Csi(call) => {
                self.run_csi(&call.operation);
                return VolumeAnswer::Csi(Ok(CsiReply::default()));
            }
            AskVolume::FindImageFiles(_) | AskVolume::KeepImageFiles(_) => {
                return VolumeAnswer::Refused("this node runs no images".to_owned());
            }
            _ if fails => return VolumeAnswer::Refused(FAILURE.to_owned()),
            AskVolume::Make(volume) => {
                let new = Disk { record: DataRecord { volume: reference(volume), ..DataRecord::default() }, ..Disk::default() };
                if *node.disks.borrow_mut().entry(volume.name.clone()).or_insert(new).id() != volume.id {
                    return VolumeAnswer::Refused("another volume has that name".to_owned());
                }
            }
            AskVolume::Remove(volume) => node.disks.borrow_mut().retain(|_, disk| *disk.id() != volume.id),
        }
        node.has_changed.set(true);
        VolumeAnswer::Done(MadeHostVolume { host_path: "/volume".to_owned(), capacity_bytes: 0 })
    }

    async fn poll_step(&self, node: &Machine, request: &StepRequest, fails: bool) -> StepStatus {
        let earlier: Vec<_> = node.steps.borrow().iter().filter(|(other, ..)| other.operation == request.operation).cloned().collect();
        let (_, status, ready) = match earlier.iter().find(|(other, ..)| other == request) {
            Some(started) => started.clone(),
            None if !ends_operation(&request.step) && earlier.iter().any(|(other, ..)| ends_operation(&other.step)) => {
                return StepStatus::Failed("the operation has ended".to_owned());
            }
            None => {
                let result = if fails { Err(FAILURE.to_owned()) } else { self.run_step(node, request) };
                let is_remembered = result.is_ok() || !ends_operation(&request.step);
                let copies = matches!(request.step, VolumeStep::Backup(_) | VolumeStep::Restore { .. } | VolumeStep::CopyLive);
                let ready = Instant::now() + if copies { COPY_TIME } else { Duration::ZERO };
                let started = (request.clone(), result.map_or_else(StepStatus::Failed, StepStatus::Done), ready);
                node.steps.borrow_mut().extend(is_remembered.then(|| started.clone()));
                started
            }
        };
        sleep(STEP_WAIT.min(ready - Instant::now())).await;
        if ready <= Instant::now() { status } else { StepStatus::Running(StepProgress::default()) }
    }

    fn run_step(&self, node: &Machine, StepRequest { operation, volume, step }: &StepRequest) -> Result<StepResult, String> {
        let (mut disks, mut result) = (node.disks.borrow_mut(), StepResult { bytes: 1, files: 1, ..StepResult::default() });
        let disk = disks.get_mut(&volume.name).filter(|disk| volume.kind == StepVolumeKind::Dynamic(disk.id().clone()));
        let disk = disk.ok_or("the node has no such volume")?;
        let take = |journal: &mut Option<(String, u64)>| journal.take_if(|(id, _)| id == operation).map(|(_, content)| content);
        match step {
            VolumeStep::Backup(backup) => {
                let labels = VolumeLabels {
                    namespace: volume.namespace.to_string(),
                    is_dynamic: true,
                    name: volume.name.clone(),
                    node_name: node.id.to_string(),
                    node_id: node.id.to_string(),
                    operation: operation.clone(),
                    cluster: backup.cluster.clone(),
                    ..VolumeLabels::default()
                };
                result.snapshot = self.save_snapshot(disk.content, &labels);
            }
            VolumeStep::Restore { snapshot } => {
                disk.staged = Some((operation.clone(), self.site.services.borrow().snapshots.get(snapshot).ok_or("no such backup")?.0));
            }
            VolumeStep::Swap => {
                let staged = take(&mut disk.staged).ok_or("nothing was downloaded")?;
                disk.replaced = Some((operation.clone(), std::mem::replace(&mut disk.content, staged)));
            }
            VolumeStep::CopyLive | VolumeStep::CopyFinal => disk.content = self.read_source(operation)?,
            VolumeStep::Undo => disk.content = take(&mut disk.replaced).unwrap_or(disk.content),
            VolumeStep::Finish | VolumeStep::Keep => drop(take(&mut disk.replaced)),
            VolumeStep::StageDrill { .. } | VolumeStep::Reclaim { .. } | VolumeStep::Probe(_) | VolumeStep::Inspect { .. } => {
                return Err("not simulated".to_owned());
            }
            VolumeStep::Load { .. } if disk.staged.is_none() => return Err("no dump was staged".to_owned()),
            VolumeStep::Delete => disk.content = 0,
            VolumeStep::Mark(order) => {
                if order.action != MarkAction::Retire {
                    disk.mark(order.mark.generation);
                    disk.record.predecessors.clone_from(&order.predecessors);
                }
                (disk.record.successor, disk.record.last_order) = (order.successor.clone(), order.id.clone());
                node.has_changed.set(true);
            }
            VolumeStep::Load { .. } | VolumeStep::Measure | VolumeStep::Command(_) | VolumeStep::Snapshot => {}
        }
        Ok(result)
    }

    /// The content of a move's source, which the servers relay only while the move copies.
    fn read_source(&self, id: &str) -> Result<u64, String> {
        let state = self.committed();
        let copying = state.data_operation(id).filter(|op| op.is_running() && !op.is_committed && op.error.is_empty());
        let source = &copying.ok_or("the move is not copying")?.volume;
        Ok(self.reach(&source.node_id)?.disks.borrow().get(&source.name).ok_or("the source is gone")?.content)
    }
}
