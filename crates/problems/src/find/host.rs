//! Problems of the hosts under the agents: RAID arrays, systemd units, pending reboots and the age of nixpkgs.
//!
//! A node reports the facts as attributes, and a server as member tags of the same names.

use super::machines::node_object;
use crate::{Finding, Kind, Observations, finding::Object};
use floe_model::{
    Nanos, StringMap, Timestamp,
    node::REBOOT_REQUIRED,
    problem::{ObjectType, Severity},
};
use floe_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// Present if the agent monitors its host. Development agents and older ones do not.
pub const MONITORED: &str = "unique.host.monitored";
/// The RAID arrays with a missing or failed disk, each with a description.
pub const DEGRADED_ARRAYS: &str = "unique.host.raid.degraded";
/// The RAID arrays that have all their disks, but not yet their redundancy.
pub const REBUILDING_ARRAYS: &str = "unique.host.raid.rebuilding";
/// The failed systemd units.
pub const FAILED_UNITS: &str = "unique.host.failed_units";
/// The background work of a client-only agent that has panicked. A server reports its own with its controllers.
pub const PANICKED_WORK: &str = "unique.floe.panicked_work";
/// Present while a server's disk has no space for its reserve.
pub const RESERVE_USED: &str = "unique.host.disk.reserve_used";
/// A sentence on what fills the disk of the data directory, if that is nearly full.
pub const LARGEST_PATHS: &str = "unique.host.disk.largest";
/// Separates the items of these lists.
pub const SEPARATOR: &str = "; ";
const NIXOS_VERSION: &str = "os.nixos.version";

/// How long a timer or an operator may take to restart a failed unit.
const UNIT_GRACE: Nanos = Nanos::from_mins(5);
/// How long a reboot, a rebuild or an update may take.
const MAINTENANCE_GRACE: Nanos = Nanos::from_hours(24);
const MAX_NIXPKGS_AGE_DAYS: i64 = 90;
/// A NixOS release gets updates until the end of the seventh month after its own.
const SUPPORT_MONTHS: u32 = 7;

pub(super) fn check(state: &State, observed: &Observations, now: Timestamp) -> Vec<Finding> {
    let nodes = state.nodes().filter(|node| !node.status.is_unreachable() && !state.is_agent_revoked(node.id.as_str()));
    let servers =
        observed.machines.iter().filter(|(id, machine)| machine.tags.contains_key(MONITORED) && state.node(&id.as_str().into()).is_none());
    let servers = servers.map(|(id, machine)| (Object { id, ..Object::named(ObjectType::Server, &machine.name) }, &machine.tags));
    let (mut found, mut versions) = (Vec::new(), BTreeMap::<&str, BTreeSet<&str>>::new());
    for (host, facts) in nodes.map(|node| (node_object(node), &node.attributes)).chain(servers) {
        let raid = degraded(host, facts).or_else(|| rebuilding(host, facts));
        found.extend([raid, failed_units(host, facts), reboot(host, facts), panics(host, facts)].into_iter().flatten());
        if let Some(version) = facts.get(NIXOS_VERSION).filter(|_| facts.contains_key(MONITORED)) {
            versions.entry(version).or_default().insert(host.name);
        }
    }
    found.extend(outdated(versions, now));
    found
}

fn degraded(host: Object<'_>, facts: &StringMap) -> Option<Finding> {
    let causes = facts.get(DEGRADED_ARRAYS)?.split(SEPARATOR).map(|array| format!("{array}."));
    let finding = Finding::new(host, Kind::RaidDegraded, Severity::Critical, &format!("A RAID array of {} is degraded", host.name));
    Some(finding.causes(causes).next("Check your backups, replace the disk, and add the new one with mdadm --add.", "cat /proc/mdstat"))
}

fn rebuilding(host: Object<'_>, facts: &StringMap) -> Option<Finding> {
    let causes =
        facts.get(REBUILDING_ARRAYS)?.split(SEPARATOR).map(|array| format!("{array} has all its disks, but one is not in sync yet."));
    let finding = Finding::new(host, Kind::RaidRebuilding, Severity::Warning, &format!("A RAID array of {} is rebuilding", host.name));
    Some(finding.causes(causes).next("Check on that machine that it makes progress.", "cat /proc/mdstat").grace(MAINTENANCE_GRACE))
}

fn failed_units(host: Object<'_>, facts: &StringMap) -> Option<Finding> {
    let cause = format!("Failed: {}.", facts.get(FAILED_UNITS)?.replace(SEPARATOR, ", "));
    let finding = Finding::new(host, Kind::UnitFailed, Severity::Warning, &format!("A systemd unit of {} has failed", host.name));
    let next = "Read the unit's journal on that machine. Then restart it, or dismiss it with systemctl reset-failed.";
    Some(finding.cause(cause).next(next, "systemctl --failed").grace(UNIT_GRACE))
}

fn panics(host: Object<'_>, facts: &StringMap) -> Option<Finding> {
    let cause = format!("A panic has ended: {}.", facts.get(PANICKED_WORK)?.replace(SEPARATOR, ", "));
    let finding =
        Finding::new(host, Kind::ControllerFailed, Severity::Critical, &format!("Background work on node {} has ended", host.name));
    Some(finding.cause(cause).next("That node's log has the cause. Restart its agent; tasks keep running.", "journalctl -u floe"))
}

fn reboot(host: Object<'_>, facts: &StringMap) -> Option<Finding> {
    facts.get(REBOOT_REQUIRED).filter(|value| *value == "true")?;
    let (role, next) = match host.object_type {
        ObjectType::Node => ("Node", "Drain and reboot it. cluster apply does both."),
        _ => ("Server", "Reboot it while the other servers are healthy, as cluster apply does."),
    };
    let finding = Finding::new(host, Kind::RebootRequired, Severity::Warning, &format!("{role} {} needs a reboot", host.name))
        .cause("Its NixOS generation has a kernel, initrd or kernel parameters that it has not booted.");
    Some(finding.next(next, "floe cluster apply").grace(MAINTENANCE_GRACE))
}

/// One problem for all hosts, because they usually share a flake.
fn outdated(hosts_by_version: BTreeMap<&str, BTreeSet<&str>>, now: Timestamp) -> Option<Finding> {
    let describe = |(version, hosts): (&str, BTreeSet<&str>)| {
        Some(format!("NixOS {version} {}: {}.", why_outdated(version, now)?, Vec::from_iter(hosts).join(", ")))
    };
    let causes: Vec<_> = hosts_by_version.into_iter().filter_map(describe).collect();
    (!causes.is_empty()).then(|| {
        let next = "Set the flake's nixpkgs input to a supported release, update it, and run floe cluster apply.";
        Finding::new(Object::named(ObjectType::Cluster, "hosts"), Kind::NixpkgsOutdated, Severity::Warning, "Hosts run an old nixpkgs")
            .causes(causes)
            .next(next, "nix flake update nixpkgs")
            .grace(MAINTENANCE_GRACE)
    })
}

/// Judges a flake's version, `26.05.20260712.abcdef0`, or a channel's, which has no date: `26.05.1234.abcdef0`, `26.11pre1234.abcdef0`.
fn why_outdated(version: &str, now: Timestamp) -> Option<String> {
    let mut parts = version.split('.');
    let (year, month): (u8, u8) = (parts.next()?.parse().ok()?, parts.next()?.get(..2)?.parse().ok()?);
    let today = date(now)?;
    if today / 10_000 * 12 + today / 100 % 100 > (2000 + u32::from(year)) * 12 + u32::from(month) + SUPPORT_MONTHS {
        return Some("no longer gets security updates".to_owned());
    }
    // A source without a known date has 19700101.
    let committed: u32 = parts.next().filter(|part| part.len() == 8 && part.starts_with("20"))?.parse().ok()?;
    (committed < date(now.plus(Nanos::from_hours(-24 * MAX_NIXPKGS_AGE_DAYS)))?).then(|| format!("is over {MAX_NIXPKGS_AGE_DAYS} days old"))
}

/// The date as the number YYYYMMDD.
fn date(time: Timestamp) -> Option<u32> {
    time.to_string().split_once('T')?.0.replace('-', "").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nixpkgs_is_outdated_after_90_days_or_the_end_of_its_release() {
        let new_year_2027 = Timestamp(0).plus(Nanos::from_secs(1_798_761_600));
        let (old, ended) = ("is over 90 days old", "no longer gets security updates");
        for (version, expected) in [
            ("26.05.20261220.abcdef0", ["", ended]),
            ("26.11.20261002.abcdef0", ["", old]),
            ("26.05pre1234.abcdef0", ["", ended]),
            ("26.11.1234.abcdef0", ["", ""]),
            ("26.11.19700101.dirty", ["", ""]),
            ("custom", ["", ""]),
        ] {
            let found = [Nanos(-1), Nanos::ZERO].map(|offset| why_outdated(version, new_year_2027.plus(offset)).unwrap_or_default());
            assert_eq!(found, expected, "{version}");
        }
    }
}
