//! Nomad routes that have no meaning in floe, each with the reason.

/// Why each route is unsupported, by path prefix below `/v1/`.
const REASONS: &[(&str, &str)] = &[
    ("agent/join", "servers join with a token: see floe server token, and server.retry_join"),
    ("agent/force-leave", "floe has no gossip protocol: use floe operator raft remove-peer"),
    ("agent/keyring", "floe has no gossip protocol, and so no gossip keys"),
    ("agent/pprof", "floe is not a Go program: profile it with perf"),
    ("agent/host", "floe collects no debug bundles: use floe agent-info, floe monitor and floe operator metrics"),
    ("agent/monitor/export", "floe logs to standard error: use journalctl -u floe"),
    ("agent/servers", "a client learns its servers from heartbeats: to add one, set client.servers and run floe config reload"),
    ("acl/identity", "clients join with a token: see floe server token"),
    ("client/identity", "a node's identity is its certificate, which it renews by itself"),
    ("operator/autopilot/configuration", "autopilot is set by the autopilot block of the servers' configuration"),
    ("quota", "floe has no quotas, which are part of Nomad Enterprise"),
    ("recommendation", "floe has no sizing recommendations, which are part of Nomad Enterprise"),
    ("service/", "registrations are derived from allocations and cannot outlive them: stop the allocation instead"),
    ("operator/license", "floe has no licence keys"),
    ("operator/utilization", "floe makes no usage reports"),
    ("sentinel", "floe has no Sentinel: restrict jobs with namespaces and ACL policies"),
    ("system/reconcile/summaries", "job summaries are derived from allocations, and need no reconciliation"),
];
/// The reason for `client/allocation/ID/snapshot`, through which Nomad's clients migrate ephemeral disks.
const DISK_SNAPSHOT: &str = "nodes migrate ephemeral disks over RPC: to read an allocation's files, use floe alloc fs";

/// The text of the 501 response.
pub(super) fn message(method: &str, path: &str) -> String {
    let route = path.strip_prefix("/v1/").unwrap_or(path);
    let is_disk = route.starts_with("client/allocation/") && route.ends_with("/snapshot");
    match REASONS.iter().find(|(prefix, _)| route.starts_with(prefix)).map(|(_, reason)| *reason).or(is_disk.then_some(DISK_SNAPSHOT)) {
        Some(reason) => format!("not supported: {method} {path}: {reason}"),
        None => format!("not supported yet: {method} {path}"),
    }
}
