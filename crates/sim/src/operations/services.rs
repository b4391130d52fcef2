//! The outside services. They do whatever they are told, so only the servers keep the invariants.

use super::POOL;
use crate::{invariant::Invariant, world::World};
use floe_api::rpc::CsiOperation;
use floe_model::{NodeId, Timestamp, problem::NotificationStatus};
use floe_problems::message::Message;
use floe_restic::VolumeLabels;
use floe_state::State;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

#[derive(Default)]
pub(super) struct Services {
    /// The nodes to which the CSI volume is attached.
    pub(super) attached: BTreeSet<String>,
    pub(super) machines: BTreeSet<String>,
    /// The content of each snapshot, and its entry in restic's list.
    pub(super) snapshots: BTreeMap<String, (u64, Value)>,
    /// The IDs of the delivered messages.
    received: BTreeSet<String>,
    /// The object of each problem that the receiver takes to be open.
    pub(super) firing: BTreeMap<String, String>,
}

impl World {
    pub(super) fn run_csi(&self, operation: &CsiOperation) {
        let attached = &mut self.site.services.borrow_mut().attached;
        match operation {
            CsiOperation::Attach(attachment) => drop(attached.insert(attachment.external_node_id.clone())),
            CsiOperation::Detach(attachment) => drop(attached.remove(&attachment.external_node_id)),
            _ => {}
        }
        if attached.len() > 1 {
            self.violated(Invariant::OneAttachment, format!("the CSI volume is attached to {attached:?}"));
        }
    }

    /// The program of an `exec` target.
    pub(super) fn run_provider(self: &Rc<Self>, operation: &str, name: &str, input: &str) -> String {
        let machines = &mut self.site.services.borrow_mut().machines;
        if operation == "create" && machines.insert(name.to_owned()) {
            let input: Value = serde_json::from_str(input).expect("the input is JSON");
            self.boot(name, POOL, input.get("join_token").and_then(Value::as_str).map(str::to_owned));
        } else if operation == "delete" && machines.remove(name) {
            let node = self.site.nodes.borrow_mut().remove(&NodeId::from(name));
            if let Some(volume) = node.and_then(|node| node.disks.borrow().keys().next().cloned()) {
                self.violated(Invariant::NoMachineDeletedWithData, format!("{name} was deleted with the volume {volume}"));
            }
        }
        Vec::from_iter(machines.iter().cloned()).join("\n")
    }

    pub(super) fn save_snapshot(&self, content: u64, labels: &VolumeLabels) -> String {
        let id = format!("{:016x}", self.executor.next_u64()).repeat(4);
        let entry = json!({ "id": id, "time": self.now(), "hostname": labels.node_name, "tags": floe_restic::tags_of(labels) });
        self.site.services.borrow_mut().snapshots.insert(id.clone(), (content, entry));
        id
    }

    /// Responds to every command with the list of snapshots.
    pub(super) fn run_restic(&self, args: &[String]) -> String {
        let snapshots = &mut self.site.services.borrow_mut().snapshots;
        if args.first().is_some_and(|command| command == "forget") {
            snapshots.retain(|id, _| !args.contains(id));
        }
        Value::from_iter(snapshots.values().map(|(_, entry)| entry.clone())).to_string()
    }

    pub(super) fn receive(&self, message: &Message) {
        let mut services = self.site.services.borrow_mut();
        if !services.received.insert(message.id.clone()) {
            return;
        }
        for problem in &message.problems {
            self.trace.log(format_args!("{}: {:?}", problem.summary, problem.cause));
            if message.status == NotificationStatus::Firing {
                services.firing.insert(problem.id.clone(), problem.object_id.clone());
            } else {
                services.firing.remove(&problem.id);
            }
        }
    }

    pub(super) fn check_dequeued(&self, before: &State, after: &State) {
        for gone in before.notifications().filter(|old| after.notifications().all(|kept| kept.id != old.id)) {
            if !self.site.services.borrow().received.contains(&gone.id) {
                self.violated(Invariant::NoLostNotification, format!("message {} left its queue, but the receiver lacks it", gone.id));
            }
        }
    }

    pub(super) fn now(&self) -> Timestamp {
        Timestamp(crate::host::EPOCH).plus(floe_model::Nanos::from_std(self.start_time.elapsed()))
    }
}
