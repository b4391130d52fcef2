//! Unsupported features of a group.

use super::{service, task, update, volume};
use crate::{
    TaskGroup,
    consul::Consul,
    group::{DisconnectStrategy, EphemeralDisk},
    network::{NetworkMode, NetworkResource, Port},
    report::{Report, labelled, quoted},
};

pub(super) fn group(r: &mut Report, group: &TaskGroup) {
    let TaskGroup {
        // Supported.
        name: _,
        count: _,
        constraints: _,
        affinities: _,
        spreads: _,
        reschedule_policy: _,
        meta: _,
        restart_policy: _,
        shutdown_delay: _,
        max_run_duration: _,
        scaling: _,
        depends_on: _,
        backup: _,
        failover: _,
        nomad_defaults: _,
        // Checked below.
        tasks,
        volumes,
        disconnect,
        ephemeral_disk,
        update: updates,
        migrate: _,
        networks,
        services,
        stop_after_client_disconnect: _,
        max_client_disconnect: _,
        consul,
        prevent_reschedule_on_lost: _,
    } = group;
    for (i, (label, v)) in volumes.iter().enumerate() {
        r.within(labelled("volume", label, i), |r| volume::request(r, v));
    }
    let (None | Some(DisconnectStrategy { stop_on_client_after: _, lost_after: _, replace: _, reconcile: _ })) = disconnect;
    let (None | Some(EphemeralDisk { size_mb: _, sticky: _, migrate: _, size_is_default: _ })) = ephemeral_disk;
    updates.iter().for_each(update);
    networks.iter().for_each(|n| r.within("network", |r| network(r, group, n)));
    for (i, s) in services.iter().enumerate() {
        r.within(labelled("service", &s.name, i), |r| service::service(r, s));
    }
    consul_block(r, consul.as_ref());
    for (i, t) in tasks.iter().enumerate() {
        r.within(labelled("task", &t.name, i), |r| task::task(r, group, t));
    }
}

/// Rejects a `consul` block that names anything but the defaults: ignoring it would mix services that the job keeps apart.
pub(super) fn consul_block(r: &mut Report, consul: Option<&Consul>) {
    let Some(Consul { namespace, cluster, partition }) = consul else { return };
    let is_default = [namespace, cluster, partition].iter().all(|name| matches!(name.as_str(), "" | "default"));
    r.refuse_if(!is_default, "consul", "services go to the cluster's own registry");
}

/// Whether a `consul` block sets anything. Some API clients write an empty block into every group.
pub(crate) fn has_consul_settings(consul: Option<&Consul>) -> bool {
    consul.is_some_and(|Consul { namespace, cluster, partition }| {
        !namespace.is_empty() || !partition.is_empty() || !matches!(cluster.as_str(), "" | "default")
    })
}

/// Checks a group's network. `mbits` is accepted because it has no effect in Nomad either; `validate` warns about it.
fn network(r: &mut Report, group: &TaskGroup, n: &NetworkResource) {
    let NetworkResource { mode: _, reserved_ports, dynamic_ports, mbits: _, device, cidr, ip, dns, hostname, cni } = n;
    let mode = n.network_mode();
    if mode == NetworkMode::Host && group.tasks.iter().all(|task| task.driver == "raw_exec") {
        r.refuse_if(dns.is_some(), "dns in host mode", "raw_exec tasks use the node's; remove dns");
        r.refuse_if(!hostname.is_empty(), "hostname in host mode", "raw_exec tasks use the node's; remove hostname");
    }
    let mapped = crate::container_network::mapped_ports(group);
    for p in n.ports().filter(|p| matches!(p.protocol.as_str(), "tcp" | "udp") && !mapped.contains(p.label.as_str())) {
        r.refuse_if(true, &format!("protocol of port {}", quoted(&p.label)), "the port is not mapped; set mode to \"bridge\"");
    }
    for (field, value) in [("device", device), ("cidr", cidr), ("ip", ip)] {
        r.refuse_if(!value.is_empty(), field, "the node chooses its addresses; remove it");
    }
    r.ignore_if(cni.is_some() && !matches!(mode, NetworkMode::Cni(_)), "cni", "only mode \"cni/<name>\" runs plugins; remove it");
    for (i, p) in reserved_ports.iter().chain(dynamic_ports).enumerate() {
        r.within(labelled("port", &p.label, i), |r| port(r, p, mode));
    }
}

fn port(r: &mut Report, p: &Port, mode: NetworkMode<'_>) {
    let Port { label: _, value: _, to: _, host_network: _, ignore_collision, protocol: _ } = p;
    r.refuse_if(mode == NetworkMode::None, "ports in mode \"none\"", "the allocation has no network; set mode to \"bridge\"");
    r.refuse_if(*ignore_collision, "ignore_collision", "give each allocation its own port; remove it");
}
