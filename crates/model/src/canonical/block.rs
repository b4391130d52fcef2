//! Defaults for the smaller job blocks. Each function fills in the block that it is named after.

use super::default_if_empty;
use crate::{
    consul::Consul,
    group::{Affinity, Constraint, DisconnectStrategy, Spread},
    job::{Multiregion, ParameterizedJobConfig, PeriodicConfig, ScalingPolicy},
    network::{DEFAULT_HOST_NETWORK, NetworkResource},
    resources::{DEFAULT_CPU_MHZ, DEFAULT_MEMORY_MB, Resources},
    task::{ChangeMode, Vault, WorkloadIdentity},
};

/// Default operator of a constraint or affinity.
const DEFAULT_OPERATOR: &str = "=";
/// Default weight of an affinity or spread.
const DEFAULT_WEIGHT: i8 = 50;
/// Default Consul or Vault cluster.
const DEFAULT_CLUSTER: &str = "default";
/// Default signal for `change_mode = "signal"`.
pub(super) const DEFAULT_CHANGE_SIGNAL: &str = "SIGHUP";

pub(super) fn constraint(c: &mut Constraint) {
    default_if_empty(&mut c.operand, DEFAULT_OPERATOR);
}

pub(super) fn affinity(a: &mut Affinity) {
    default_if_empty(&mut a.operand, DEFAULT_OPERATOR);
    a.weight.get_or_insert(DEFAULT_WEIGHT);
}

pub(super) fn spread(s: &mut Spread) {
    s.weight.get_or_insert(DEFAULT_WEIGHT);
}

pub(super) fn disconnect(d: &mut DisconnectStrategy) {
    let DisconnectStrategy { lost_after: _, stop_on_client_after: _, replace, reconcile } = d;
    replace.get_or_insert(true);
    default_if_empty(reconcile, "best_score");
}

/// `count` is the group's count, which is the default for `min`.
pub(super) fn scaling(s: &mut ScalingPolicy, count: Option<i64>) {
    default_if_empty(&mut s.policy_type, "horizontal");
    s.enabled.get_or_insert(true);
    s.min = s.min.or(count);
}

pub(super) fn network(n: &mut NetworkResource) {
    default_if_empty(&mut n.mode, "host");
    for port in n.reserved_ports.iter_mut().chain(&mut n.dynamic_ports) {
        default_if_empty(&mut port.host_network, DEFAULT_HOST_NETWORK);
    }
}

pub(super) fn consul(c: &mut Consul) {
    default_if_empty(&mut c.cluster, DEFAULT_CLUSTER);
}

pub(super) fn vault(v: &mut Vault) {
    default_if_empty(&mut v.cluster, DEFAULT_CLUSTER);
    v.env.get_or_insert(true);
    v.disable_file.get_or_insert(false);
    v.allow_token_expiration.get_or_insert(false);
    let mode = *v.change_mode.get_or_insert(ChangeMode::Restart);
    change_signal(&mut v.change_signal, mode);
}

/// Uppercases the signal name, and sets the default signal if the change mode needs one.
pub(super) fn change_signal(signal: &mut String, mode: ChangeMode) {
    signal.make_ascii_uppercase();
    if mode == ChangeMode::Signal {
        default_if_empty(signal, DEFAULT_CHANGE_SIGNAL);
    }
}

pub(super) fn identity(i: &mut WorkloadIdentity) {
    default_if_empty(&mut i.name, "default");
    default_if_empty(&mut i.change_mode, "noop");
    i.change_signal.make_ascii_uppercase();
}

/// Fills in missing resources. A task that reserves whole cores gets no default CPU MHz.
pub(super) fn resources(r: &mut Resources) {
    let Resources { cpu, cores, memory_mb, memory_max_mb, disk_mb, networks, devices, numa, secrets_mb, iops } = r;
    let default_cpu = if cores.is_some_and(|c| c > 0) { 0 } else { DEFAULT_CPU_MHZ };
    cpu.get_or_insert(default_cpu);
    memory_mb.get_or_insert(DEFAULT_MEMORY_MB);
    for unset in [cores, memory_max_mb, disk_mb, secrets_mb, iops] {
        unset.get_or_insert(0);
    }
    networks.iter_mut().for_each(network);
    for device in devices {
        device.count.get_or_insert(1);
        device.constraints.iter_mut().for_each(constraint);
        device.affinities.iter_mut().for_each(affinity);
    }
    if let Some(numa) = numa {
        default_if_empty(&mut numa.affinity, "none");
    }
}

pub(super) fn periodic(p: &mut PeriodicConfig) {
    p.enabled.get_or_insert(true);
    default_if_empty(&mut p.spec_type, "cron");
    default_if_empty(&mut p.time_zone, "UTC");
}

pub(super) fn parameterized(p: &mut ParameterizedJobConfig) {
    default_if_empty(&mut p.payload, "optional");
}

pub(super) fn multiregion(m: &mut Multiregion) {
    m.strategy.get_or_insert_default().max_parallel.get_or_insert(0);
    for region in &mut m.regions {
        region.count.get_or_insert(1);
    }
}
