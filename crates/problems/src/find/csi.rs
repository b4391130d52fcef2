//! CSI volumes that a node cannot give up, which keeps them from other nodes.

use crate::{Finding, Kind, finding::Object};
use floe_model::{
    AllocId, Nanos, NodeId, NodeStatus, Timestamp,
    csi::{AttachmentState, CsiAttachment, CsiVolume},
    ids::short,
    problem::{ObjectType, Severity},
};
use floe_state::State;

/// How long a node may take to unmount the volume of an allocation that has ended.
const UNMOUNT_TIME: Nanos = Nanos::from_mins(2);
/// Providers refuse calls briefly, for example while a machine is locked.
const GRACE: Nanos = Nanos::from_mins(5);

pub(super) fn check(state: &State, now: Timestamp) -> Vec<Finding> {
    state.csi_volumes().filter_map(|volume| unreleased(state, volume, now)).collect()
}

fn unreleased(state: &State, volume: &CsiVolume, now: Timestamp) -> Option<Finding> {
    let causes: Vec<_> = volume.attachments.iter().filter_map(|(node, attachment)| cause(state, node, attachment, now)).collect();
    (!causes.is_empty()).then(|| {
        let object = Object { namespace: volume.namespace.as_str(), ..Object::named(ObjectType::Volume, &volume.id) };
        Finding::new(object, Kind::VolumeReleaseFailed, Severity::Warning, &format!("CSI volume {:?} cannot be released", volume.id))
            .causes(causes)
            .next("Check the volume's plugin; the release is retried.", "floe plugin status")
            .grace(GRACE)
    })
}

/// Leaves out the plugin's error, because reading it needs a CSI permission.
fn cause(state: &State, node: &NodeId, attachment: &CsiAttachment, now: Timestamp) -> Option<String> {
    if attachment.state == AttachmentState::Detaching && !attachment.error.is_empty() {
        return Some(format!("Detaching it from node {} failed; floe volume status has the reason.", short(node.as_str())));
    }
    let is_overdue = |id: &AllocId| {
        state.alloc(id).is_none_or(|alloc| alloc.client_status.is_terminal() && now.since(Timestamp(alloc.modify_time)) > UNMOUNT_TIME)
    };
    (state.node(node)?.status == NodeStatus::Ready && attachment.claims.keys().any(is_overdue))
        .then(|| format!("Node {} has not unmounted it after its allocation ended; see the agent's log.", short(node.as_str())))
}
