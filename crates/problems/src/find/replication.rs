//! Problems of replication from the authoritative region.

use crate::{Finding, Kind, Observations, finding::Object, text::plural};
use floe_model::problem::{ObjectType, Severity};
use floe_state::{
    State,
    replication::{Kind as ObjectKind, Replica, ReplicaStatus},
};

/// The maximum number of conflicts, and of orphans, that get a problem each. The last one counts the rest.
const MAX_REPORTED: usize = 20;

pub(super) fn check(state: &State, observed: &Observations) -> Vec<Finding> {
    let mut found: Vec<_> = observed.replication_error.iter().map(|error| stalled(state, &observed.regions.authoritative, error)).collect();
    let Some(source) = state.replication_source() else { return found };
    for status in [ReplicaStatus::Conflict, ReplicaStatus::Orphaned] {
        // The binding rules of a conflicting auth method are part of that method's problem.
        let is_reported = |replica: &Replica| {
            let (kind, id) = replica.object.key();
            kind != ObjectKind::BindingRule || state.is_own(kind, &id)
        };
        let mut replicas = state.replicas().filter(|replica| replica.status == status && is_reported(replica));
        let describe = if status == ReplicaStatus::Conflict { conflict } else { orphan };
        found.extend(replicas.by_ref().take(MAX_REPORTED).map(|replica| describe(state, &source.region, replica)));
        let more = replicas.count();
        if let Some(last) = found.pop_if(|_| more > 0) {
            found.push(last.cause(format!("The same applies to {}.", plural(more, "more object"))));
        }
    }
    found
}

fn stalled(state: &State, region: &str, error: &str) -> Finding {
    let effect = match state.replication_source() {
        Some(_) => "Its global tokens remain valid here, including those that it has revoked since.",
        None => "Its policies and global tokens are not available here.",
    };
    let summary = format!("Replication from region {region:?} has stalled");
    Finding::new(Object::named(ObjectType::Cluster, "regions"), Kind::ReplicationStalled, Severity::Warning, &summary)
        .cause(error)
        .cause(effect)
        .next("Join that region, or repair the link. To revoke all its tokens here, leave it with floe region leave.", "floe region list")
}

fn finding(replica: &Replica, kind: Kind, summary: &str) -> Finding {
    let id = format!("{}-{}", replica.object.kind(), replica.object.name()).replace(' ', "-");
    Finding::new(Object::named(ObjectType::Cluster, &id), kind, Severity::Warning, summary)
}

fn conflict(state: &State, region: &str, replica: &Replica) -> Finding {
    let (object, name) = (&replica.object, replica.object.name());
    let same = "Give both the same content, or delete one of them.";
    let (effect, next, command) = match object.kind() {
        ObjectKind::Policy => (
            "Local tokens use this region's policy. Global tokens and replicated roles use the other.",
            "Give both the same content, or delete one of them. Local tokens then use the policy that remains.",
            format!("floe acl policy info {name}"),
        ),
        ObjectKind::Role => (
            "Local tokens use this region's role. Global tokens use the other.",
            "Rename or delete one of them.",
            "floe acl role list".to_owned(),
        ),
        ObjectKind::AuthMethod => {
            ("Logins here use this region's method and its binding rules.", same, format!("floe acl auth-method info {name}"))
        }
        ObjectKind::BindingRule => ("Logins here use this region's rule.", same, format!("floe acl binding-rule info {name}")),
        ObjectKind::Token => ("The local token keeps its own permissions.", "Delete one of them.", format!("floe acl token info {name}")),
        ObjectKind::Namespace if state.evades_restrictions(replica) => (
            "Global client tokens are denied in it, because it lacks the other's restrictions.",
            same,
            format!("floe namespace status {name}"),
        ),
        ObjectKind::Namespace => ("Jobs here use this region's settings.", same, format!("floe namespace status {name}")),
        ObjectKind::NodePool => ("Jobs here use this region's settings.", same, format!("floe node pool info {name}")),
    };
    finding(replica, Kind::ReplicationConflict, &format!("The {object} differs from the one in region {region:?}"))
        .cause(format!("This region has its own {} with that name, which was left unchanged.", object.kind()))
        .cause(effect)
        .next(next, command)
}

fn orphan(state: &State, region: &str, replica: &Replica) -> Finding {
    let summary = format!("The {} was deleted in region {region:?}, but is still in use here", replica.object);
    finding(replica, Kind::ReplicationOrphan, &summary)
        .causes(state.orphan_user(replica).map(|user| format!("It has {user}.")))
        .next("It is deleted once it is unused. To keep it, apply it again: here as root, or in that region.", "")
}
