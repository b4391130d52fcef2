//! Warnings about a valid configuration, and the full list of problems of an invalid one.

use super::{AgentConfig, ConfigFile, artifacts, bootstrap, check, containers, drivers, host_networks, images, logs, volumes};

/// Returns the first error of each block that can be validated independently.
pub(super) fn block_problems(file: &ConfigFile) -> impl Iterator<Item = anyhow::Error> {
    let client = &file.client;
    [
        bootstrap::check(&file.server).err(),
        super::workload_identity::issuer(file).err(),
        check::server(&file.server).err(),
        check::client(client).err(),
        images::settings(&client.images).err(),
        containers::policy(client).err(),
        artifacts::settings(&client.artifact).err(),
        drivers::configured(&client.drivers).err(),
        host_networks::configured(client).err(),
        volumes::configured(&client.host_volumes).err(),
        logs::forwarders(&client.log_forward).err(),
    ]
    .into_iter()
    .flatten()
}

pub(super) fn error(mut problems: Vec<String>) -> anyhow::Error {
    problems.sort();
    problems.dedup();
    match problems.as_slice() {
        [one] => anyhow::anyhow!("{one}"),
        all => anyhow::anyhow!("{} problems in the agent configuration:\n  * {}", all.len(), all.join("\n  * ")),
    }
}

/// Returns warnings about settings that are valid but ineffective.
pub(super) fn warnings(config: &AgentConfig) -> impl Iterator<Item = String> {
    let file = &config.file;
    let join_addresses = || config.retry_join.iter().chain(&file.client.servers);
    let is_remote = |address: &String| !["127.", "localhost", "::1", "[::1]"].iter().any(|local| address.starts_with(local));
    [
        (
            !config.client && (file.vault.as_ref().is_some_and(|vault| vault.default_identity.is_none()) || file.consul.is_some()),
            "ignoring vault and consul: only clients use them",
        ),
        (
            config.stores.get(&floe_client::Store::Consul).is_some_and(super::stores::is_plaintext),
            "consul.address is not encrypted: keys and services can be read and changed on the way; use https://, or a local Consul agent",
        ),
        (!config.client && file.client.consul_api.enabled == Some(true), "ignoring client.consul_api: only clients serve it"),
        (file.client.gc_max_allocs.is_some_and(|max| max < 0), "client.gc_max_allocs is negative, which counts as 0: no limit"),
        (
            config.rpc_port != 4648 && join_addresses().any(|address| address.ends_with(":4648")),
            "port 4648 is Nomad's gossip port; join servers on their RPC port, by default 4647",
        ),
        (
            join_addresses().any(|address| address.contains("provider=")),
            "cloud auto-join (provider=...) finds no servers; list their addresses or DNS names",
        ),
        (
            config.bind.is_loopback() && config.advertise_rpc.as_ref().is_some_and(is_remote),
            "advertise.rpc is set, but the agent listens on loopback only; set bind_addr",
        ),
    ]
    .into_iter()
    .filter(|(applies, _)| *applies)
    .map(|(_, warning)| warning.to_owned())
    .chain(config.autoscaler.iter().flat_map(|autoscaler| &autoscaler.pools).flat_map(super::pool_scaling::warnings))
}
