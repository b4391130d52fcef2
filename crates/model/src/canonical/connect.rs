//! Defaults for Consul Connect blocks. Envoy-specific blocks are rejected at registration, but still get defaults because plan and inspect
//! output shows them.

use super::{block, default_if_empty, task};
use crate::{
    Nanos,
    consul::{ConsulConnect, ConsulTransparentProxy, SidecarTask},
    task::DEFAULT_KILL_TIMEOUT,
};

/// Default CPU of a sidecar, in MHz.
const SIDECAR_CPU_MHZ: i64 = 250;
/// Default memory of a sidecar, in MiB.
const SIDECAR_MEMORY_MB: i64 = 128;
/// The user that a proxy runs as.
const PROXY_UID: &str = "101";
/// The port on which a transparent proxy receives the group's outbound traffic.
const PROXY_OUTBOUND_PORT: u16 = 15_001;
/// Default connect timeout of a gateway.
const GATEWAY_CONNECT_TIMEOUT: Nanos = Nanos::from_secs(5);

pub(super) fn connect(c: &mut ConsulConnect) {
    c.sidecar_task.iter_mut().for_each(sidecar_task);
    let proxy = c.sidecar_service.as_mut().and_then(|s| s.proxy.as_mut());
    if let Some(intercept) = proxy.and_then(|p| p.transparent_proxy.as_mut()) {
        transparent_proxy(intercept);
    }
    if let Some(gateway) = &mut c.gateway {
        gateway.proxy.get_or_insert_default().connect_timeout.get_or_insert(GATEWAY_CONNECT_TIMEOUT);
        for listener in gateway.ingress.iter_mut().flat_map(|i| &mut i.listeners) {
            default_if_empty(&mut listener.protocol, "tcp");
        }
    }
}

fn transparent_proxy(p: &mut ConsulTransparentProxy) {
    default_if_empty(&mut p.uid, PROXY_UID);
    if p.outbound_port == 0 {
        p.outbound_port = PROXY_OUTBOUND_PORT;
    }
}

fn sidecar_task(t: &mut SidecarTask) {
    default_if_empty(&mut t.driver, "docker");
    let resources = t.resources.get_or_insert_default();
    if resources.cores.is_none_or(|c| c <= 0) {
        resources.cpu.get_or_insert(SIDECAR_CPU_MHZ);
    }
    resources.memory_mb.get_or_insert(SIDECAR_MEMORY_MB);
    block::resources(resources);
    t.kill_timeout.get_or_insert(DEFAULT_KILL_TIMEOUT);
    t.kill_signal.make_ascii_uppercase();
    t.shutdown_delay.get_or_insert(Nanos::ZERO);
    task::log_config(t.log_config.get_or_insert_default());
    t.volume_mounts.iter_mut().for_each(task::volume_mount);
    t.identities.iter_mut().for_each(block::identity);
}
