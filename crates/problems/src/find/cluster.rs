//! Problems of the servers: quorum, keys, uploads, snapshots and notifications.

use crate::{
    Finding, Kind, Observations, ServerStatus, SnapshotTarget,
    finding::Object,
    text::{plural, time},
};
use floe_model::{
    Nanos, Timestamp,
    problem::{ObjectType, Problem, Severity},
};
use floe_state::{State, keyring::MAX_ROOT_KEYS};

/// How long a server may take to join, and a rollout to reach all servers.
const CHANGE_GRACE: Nanos = Nanos::from_mins(15);
/// Covers two retries of a failed snapshot.
const SNAPSHOT_GRACE: Nanos = Nanos::from_secs(150);
/// How long saving a snapshot may take.
const SNAPSHOT_TIME: Nanos = Nanos::from_mins(10);
/// How long before its expiry the CA should be rotated.
const CA_NOTICE: Nanos = Nanos::from_hours(90 * 24);

pub(super) fn check(observed: &Observations, now: Timestamp) -> Vec<Finding> {
    let mut found: Vec<_> = observed.servers.iter().filter(|server| !server.is_healthy).map(|server| unhealthy(observed, server)).collect();
    if found.is_empty() && observed.servers.iter().filter(|server| server.is_voter).count() == 2 {
        let finding = Finding::new(cluster("servers"), Kind::QuorumMargin, Severity::Warning, "The cluster tolerates no server failure");
        found.push(finding.cause("It has two voters, and needs both.").next("Add a third server, or remove one.", "").grace(CHANGE_GRACE));
    }
    found.extend(root_keys(observed));
    found.extend(missing_uploads(observed));
    found.extend(observed.snapshots.iter().filter_map(|target| snapshots(target, now)));
    found.extend(observed.ca_expiry.filter(|expiry| expiry.since(now) < CA_NOTICE).map(|expiry| {
        Finding::new(cluster("ca"), Kind::CertificateExpiring, Severity::Warning, "The cluster's CA expires soon")
            .cause(format!("After {expiry}, the agents cannot connect to each other."))
            .next("Rotate it.", "floe operator ca rotate")
    }));
    found.extend(observed.receiver_errors.iter().map(|(name, error)| {
        let summary = format!("Messages to receiver {name:?} are not delivered");
        Finding::new(Object::named(ObjectType::Receiver, name), Kind::NotificationFailed, Severity::Warning, &summary)
            .cause(error)
            .next("Repair the receiver, or correct the notifications block. The leader keeps trying.", "floe notify test")
    }));
    found.extend(different_receivers(observed));
    found
}

fn cluster(part: &str) -> Object<'_> {
    Object::named(ObjectType::Cluster, part)
}

fn server_object<'a>(id: &'a str, name: &'a str) -> Object<'a> {
    Object { id, ..Object::named(ObjectType::Server, name) }
}

fn unhealthy(observed: &Observations, server: &ServerStatus) -> Finding {
    let (kind, severity, margin) = match observed.failure_tolerance {
        0 if server.is_voter => (Kind::QuorumMargin, Severity::Critical, "One more failure loses quorum.".to_owned()),
        more => (Kind::ServerUnhealthy, Severity::Warning, format!("The cluster tolerates {}.", plural(more, "more failure"))),
    };
    Finding::new(server_object(&server.id, &server.name), kind, severity, &format!("Server {} is unhealthy", server.name))
        .cause("It does not respond to the leader, or lags behind the Raft log.")
        .cause(margin)
        .next("Check its agent. If the machine is gone, remove it with floe operator raft remove-peer.", "floe operator autopilot health")
        .grace(if server.is_voter { Nanos::ZERO } else { CHANGE_GRACE })
}

fn root_keys(observed: &Observations) -> impl Iterator<Item = Finding> {
    observed.machines.iter().filter(|(_, machine)| machine.unavailable_root_keys > 0).map(|(id, machine)| {
        let summary = format!("Server {} cannot decrypt {}", machine.name, plural(machine.unavailable_root_keys, "root key"));
        Finding::new(server_object(id, &machine.name), Kind::RootKeyUnavailable, Severity::Critical, &summary)
            .cause("It cannot read the variables and certificates that were encrypted with them.")
            .next("Restore the key in its keyring block, and reload it.", "floe operator root keyring list")
    })
}

pub(super) fn full_keyring(state: &State) -> Option<Finding> {
    (state.root_keys().count() >= MAX_ROOT_KEYS).then(|| {
        let next = "Remove inactive keys with floe operator root keyring remove, which reports what still needs a key.";
        Finding::new(cluster("keyring"), Kind::KeyringFull, Severity::Warning, "The root key cannot be rotated")
            .cause(format!("The keyring is at its limit of {MAX_ROOT_KEYS} keys."))
            .next(next, "floe operator root keyring list")
    })
}

fn missing_uploads(observed: &Observations) -> impl Iterator<Item = Finding> {
    let lacks_some = |server: &ServerStatus| observed.machines.get(&server.id).is_none_or(|machine| machine.missing_uploads.is_some());
    let severity = if observed.servers.iter().all(lacks_some) { Severity::Critical } else { Severity::Warning };
    observed.machines.iter().filter_map(move |(id, machine)| {
        let summary = format!("Server {} lacks pushed images or closures", machine.name);
        let next = "Free disk space or start the other servers. If no server has the content, deploy or push it again.";
        let finding = Finding::new(server_object(id, &machine.name), Kind::UploadMissing, severity, &summary);
        Some(finding.cause(machine.missing_uploads.as_ref()?).next(next, "floe image list -all -namespace '*'"))
    })
}

fn snapshots(target: &SnapshotTarget, now: Timestamp) -> Option<Finding> {
    let (label, is_failing) = (&target.label, !target.error.is_empty());
    let limit = target.interval.saturating_add(if is_failing { target.interval } else { target.interval.max(SNAPSHOT_TIME) });
    let overdue = target.started.filter(|started| now.since(*started) > limit);
    let finding = if target.last.map_or(is_failing || overdue.is_some(), |last| now.since(last) > limit) {
        Finding::new(cluster(label), Kind::SnapshotStale, Severity::Critical, &format!("There is no recent snapshot ({label})"))
    } else if is_failing {
        Finding::new(cluster(label), Kind::SnapshotFailed, Severity::Warning, &format!("Scheduled snapshots fail ({label})"))
            .grace(SNAPSHOT_GRACE)
    } else {
        return None;
    };
    let next = "Repair the storage, or correct the snapshot block of the servers. Meanwhile, save a snapshot by hand.";
    let newest = target.last.map(|last| format!("The newest was saved at {}.", time(last)));
    let unfinished = overdue.map(|started| format!("The attempt that began at {} has not ended.", time(started)));
    Some(finding.cause(&target.error).causes(newest).causes(unfinished).next(next, "floe operator snapshot save floe.snap"))
}

fn different_receivers(observed: &Observations) -> Option<Finding> {
    let servers: Vec<_> = observed.machines.values().filter_map(|machine| Some((&machine.name, machine.receivers.as_ref()?))).collect();
    let (_, first) = servers.first()?;
    servers.iter().any(|(_, receivers)| receivers != first).then(|| {
        Finding::new(cluster("servers"), Kind::NotificationFailed, Severity::Warning, "The servers have different notification receivers")
            .causes(servers.iter().map(|(name, receivers)| format!("{name}: {}", if receivers.is_empty() { "none" } else { receivers })))
            .next("Only the leader notifies. Give all servers the same notifications block, and reload them.", "floe config reload")
            .grace(CHANGE_GRACE)
    })
}

/// The problem that a server reports by itself while it knows no leader. The stored problems may then be outdated.
pub fn no_leader(since: Timestamp) -> Problem {
    let next = "Start the missing servers, or repair the network between them. If they are lost for good, use floe operator recover.";
    let finding = Finding::new(cluster("servers"), Kind::NoLeader, Severity::Critical, "The cluster has no leader")
        .cause("This server cannot reach a majority of the voters. Tasks keep running, but nothing is scheduled, changed or notified.")
        .next(next, "floe operator raft list-peers -stale");
    Problem { start_time: since, ..finding.problem }
}

/// The problem that a server reports by itself while it runs beside servers that are too old. It cannot be stored, like any other write.
pub fn outdated_servers(state: &State) -> Option<Finding> {
    let version = state.cluster_version();
    floe_state::command::is_too_old(version).then(|| {
        Finding::new(cluster("servers"), Kind::ServersOutdated, Severity::Critical, "This server takes no writes beside its older peers")
            .cause(format!("The cluster has version {version}: {}.", floe_state::command::upgrade_advice(version)))
            .next("Upgrade with all servers stopped.", "floe operator upgrade status")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_attempt_is_reported_although_no_snapshot_is_known() {
        let is_reported = |started, minutes| {
            let target =
                SnapshotTarget { label: "repository".to_owned(), started, interval: Nanos::from_mins(1), last: None, error: String::new() };
            snapshots(&target, Timestamp(1).plus(Nanos::from_mins(minutes))).is_some()
        };
        assert!(is_reported(Some(Timestamp(1)), 12));
        assert!(!is_reported(Some(Timestamp(1)), 10));
        assert!(!is_reported(None, 12));
    }
}
