//! Unsupported features of a service.

use crate::{
    report::{Report, labelled},
    service::{Service, ServiceCheck},
};

pub(super) fn service(r: &mut Report, s: &Service) {
    let Service {
        // Supported.
        name: _,
        tags: _,
        port_label: _,
        address: _,
        address_mode: _,
        task_name: _,
        canary_tags: _,
        meta: _,
        canary_meta: _,
        tagged_addresses: _,
        weights: _,
        provider: _,
        hostnames: _,
        ingress: _,
        // Merged into the checks.
        on_update: _,
        // Checked below.
        enable_tag_override,
        checks,
        // Merged into the checks, if there are any.
        check_restart,
        connect,
        identity,
        cluster,
        kind,
    } = s;
    r.refuse_if(check_restart.is_some() && checks.is_empty(), "check_restart without a check", "add a check, or remove it");
    for (i, c) in checks.iter().enumerate() {
        r.within(labelled("check", &c.name, i), |r| check(r, c, connect.is_some()));
    }
    connect.iter().for_each(|connect| r.within("connect", |r| super::connect::connect(r, connect, checks)));
    r.ignore_if(*enable_tag_override, "enable_tag_override", "tags come only from the job; remove it");
    r.ignore_if(identity.is_some(), "identity", "nodes register in Consul with their own token; remove it");
    r.refuse_if(!kind.is_empty(), "kind", "there are no proxies or gateways; remove it");
    r.refuse_if(!matches!(cluster.as_str(), "" | "default"), "cluster", "a node has at most one Consul; remove it");
}

fn check(r: &mut Report, c: &ServiceCheck, has_connect: bool) {
    let ServiceCheck {
        // Supported.
        name: _,
        check_type: _,
        command: _,
        args: _,
        path: _,
        protocol: _,
        port_label: _,
        address_mode: _,
        interval: _,
        timeout: _,
        header: _,
        method: _,
        body: _,
        task_name: _,
        check_restart: _,
        initial_status: _,
        tls_server_name: _,
        tls_skip_verify: _,
        grpc_service: _,
        grpc_use_tls: _,
        success_before_passing: _,
        failures_before_critical: _,
        failures_before_warning: _,
        role: _,
        on_update: _,
        // Informational only.
        notes: _,
        // Checked below.
        expose,
        advertise,
    } = c;
    // Accept `expose` for a `connect` service: its checks already run inside the allocation's network.
    r.ignore_if(*expose && !has_connect, "expose", "without connect, the check connects to the service directly; remove it");
    r.refuse_if(!advertise.is_empty(), "advertise", "the check connects to the service directly; remove it");
}
