//! Rejects the `connect` settings that need Envoy or Consul.

use crate::{
    consul::{ConsulConnect, ConsulProxy, ConsulSidecarService, ConsulUpstream},
    report::{Report, labelled},
};

const NO_ENVOY: &str = "the agent forwards the connections, without Envoy; remove it";

pub(super) fn connect(r: &mut Report, ConsulConnect { native, gateway, sidecar_service, sidecar_task }: &ConsulConnect) {
    r.refuse_if(*native, "native", "tasks get no Consul certificates; use sidecar_service");
    r.refuse_if(gateway.is_some(), "gateway", "set hostnames on the service for ingress; remove it");
    r.refuse_if(sidecar_task.is_some(), "sidecar_task", NO_ENVOY);
    // `disable_default_tcp_check` is accepted, because floe adds no default check.
    let Some(ConsulSidecarService { tags, port, proxy, disable_default_tcp_check: _, meta }) = sidecar_service else { return };
    r.within("sidecar_service", |r| {
        for (field, is_set) in [("tags", !tags.is_empty()), ("meta", !meta.is_empty()), ("port", !port.is_empty())] {
            r.refuse_if(is_set, field, "no sidecar is registered; set it on the service");
        }
        proxy.iter().for_each(|p| r.within("proxy", |r| self::proxy(r, p)));
    });
}

fn proxy(r: &mut Report, p: &ConsulProxy) {
    let ConsulProxy { local_service_address, local_service_port: _, expose, expose_config, upstreams, transparent_proxy, config } = p;
    let is_loopback = matches!(local_service_address.as_str(), "" | "127.0.0.1");
    r.refuse_if(!is_loopback, "local_service_address", "connections go to 127.0.0.1 in the allocation; remove it");
    r.refuse_if(expose.is_some() || expose_config.is_some(), "expose", "serve these paths on a port of their own; remove it");
    r.refuse_if(transparent_proxy.is_some(), "transparent_proxy", "declare upstreams, or use service names; remove it");
    r.refuse_if(!config.is_empty(), "config", NO_ENVOY);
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
    r.refuse_if(!config.is_empty(), "config", NO_ENVOY);
}
