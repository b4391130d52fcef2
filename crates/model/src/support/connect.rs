//! The `connect` settings that need Envoy or Consul. Tuning is ignored with a warning; routing and access settings are rejected.

use crate::{
    Value,
    consul::{ConsulConnect, ConsulProxy, ConsulSidecarService, ConsulUpstream},
    report::{Report, labelled},
    service::ServiceCheck,
};
use std::collections::{BTreeMap, BTreeSet};

const NO_ENVOY: &str = "the agent forwards the connections, without Envoy; remove it";

/// Keys of `config` that replace Envoy's listeners or clusters, and can therefore hold access rules or routes.
const ENVOY_OVERRIDES: [&str; 6] = [
    "envoy_bootstrap_json_tpl",
    "envoy_cluster_json",
    "envoy_extra_static_listeners_json",
    "envoy_listener_json",
    "envoy_local_cluster_json",
    "envoy_public_listener_json",
];

/// Checks a service's `connect` block. `checks` are the checks of that service.
pub(super) fn connect(r: &mut Report, connect: &ConsulConnect, checks: &[ServiceCheck]) {
    let ConsulConnect { native, gateway, sidecar_service, sidecar_task } = connect;
    r.refuse_if(*native, "native", "tasks get no Consul certificates; use sidecar_service");
    r.refuse_if(gateway.is_some(), "gateway", "set hostnames on the service for ingress; remove it");
    r.ignore_if(sidecar_task.is_some(), "sidecar_task", "there is no sidecar, because the agent forwards the connections; remove it");
    // `disable_default_tcp_check` is accepted, because floe adds no default check.
    let Some(ConsulSidecarService { tags, port, proxy, disable_default_tcp_check: _, meta }) = sidecar_service else { return };
    r.within("sidecar_service", |r| {
        for (field, is_set) in [("tags", !tags.is_empty()), ("meta", !meta.is_empty()), ("port", !port.is_empty())] {
            r.ignore_if(is_set, field, "no sidecar is registered; set it on the service");
        }
        proxy.iter().for_each(|p| r.within("proxy", |r| self::proxy(r, p, checks)));
    });
}

fn proxy(r: &mut Report, p: &ConsulProxy, checks: &[ServiceCheck]) {
    let ConsulProxy { local_service_address, local_service_port: _, expose, expose_config, upstreams, transparent_proxy, config } = p;
    let is_loopback = matches!(local_service_address.as_str(), "" | "127.0.0.1");
    r.refuse_if(!is_loopback, "local_service_address", "connections go to 127.0.0.1 in the allocation; remove it");
    let mut exposed = expose.iter().chain(expose_config).flat_map(|block| block.paths.iter().chain(&block.path));
    let check_ports: BTreeSet<&str> = checks.iter().map(|check| check.port_label.as_str()).filter(|port| !port.is_empty()).collect();
    if exposed.any(|path| check_ports.contains(path.listener_port.as_str())) {
        r.refuse_if(true, "expose", "a check of its listener_port would always fail; remove expose and the check's port");
    } else {
        let reason = "nothing listens on its listener_port; serve these paths on a port of their own";
        r.ignore_if(expose.is_some() || expose_config.is_some(), "expose", reason);
    }
    r.refuse_if(transparent_proxy.is_some(), "transparent_proxy", "declare upstreams, or use service names; remove it");
    envoy_config(r, config);
    for (i, u) in upstreams.iter().enumerate() {
        r.within(labelled("upstreams", &u.destination_name, i), |r| upstream(r, u));
    }
}

fn upstream(r: &mut Report, u: &ConsulUpstream) {
    let ConsulUpstream {
        // Supported.
        destination_name: _,
        local_bind_port: _,
        local_bind_address: _,
        // Checked below.
        destination_namespace,
        destination_peer,
        destination_partition,
        destination_type,
        datacenter,
        local_bind_socket_path,
        local_bind_socket_mode,
        mesh_gateway,
        config,
    } = u;
    for (field, is_set) in [
        ("destination_namespace", !destination_namespace.is_empty()),
        ("destination_peer", !destination_peer.is_empty()),
        ("destination_partition", !destination_partition.is_empty()),
        ("destination_type", !matches!(destination_type.as_str(), "" | "service")),
        ("datacenter", !datacenter.is_empty()),
        ("mesh_gateway", mesh_gateway.as_ref().is_some_and(|gateway| !matches!(gateway.mode.as_str(), "" | "none"))),
    ] {
        r.refuse_if(is_set, field, "an upstream is a service in the job's namespace, in any datacenter; remove it");
    }
    r.refuse_if(!local_bind_socket_path.is_empty(), "local_bind_socket_path", "use local_bind_port");
    r.refuse_if(!local_bind_socket_mode.is_empty(), "local_bind_socket_mode", "use local_bind_port");
    envoy_config(r, config);
}

fn envoy_config(r: &mut Report, config: &BTreeMap<String, Value>) {
    r.within("config", |r| ENVOY_OVERRIDES.iter().for_each(|key| r.refuse_if(config.contains_key(*key), key, NO_ENVOY)));
    r.ignore_if(!config.is_empty(), "config", NO_ENVOY);
}
