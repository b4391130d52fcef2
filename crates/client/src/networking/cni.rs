//! Connects allocations to CNI networks.
//!
//! A record file per allocation is written before any plugin runs, and removed after `DEL` succeeds, so that addresses are released even
//! after a crash or a reboot.

use crate::{
    cni::{config::Networks, interface::CniAttachment},
    host::Host,
};
use floe_model::{AllocId, Allocation, alloc::AllocNetworkStatus, container_network::cni_networks};
use floe_network::Attachment;
use floe_os::Durability;
use floe_tasks::env::{Paths, Source, TaskEnv};
use std::{io, path::PathBuf};
use tokio::fs;

fn record_path(host: &Host, alloc: &AllocId) -> PathBuf {
    host.paths.cni().join(alloc.as_str())
}

async fn save(host: &Host, alloc: &AllocId, interfaces: &[CniAttachment]) -> Result<(), String> {
    let path = record_path(host, alloc);
    let (dir, target, bytes) = (host.paths.cni(), path.clone(), serde_json::to_vec(interfaces));
    let write = floe_node::spawn_blocking(move || {
        floe_os::create_private_dir(dir)?;
        floe_os::write_atomic(&target, &bytes?, 0o666, Durability::SyncFile)
    });
    write.await.map_err(io::Error::other).flatten().map_err(|error| format!("write {}: {error}", path.display()))
}

/// Adds the group's CNI networks to the attachment's namespace. Returns their status, if there are any. After a failure, call [`detach`].
pub(super) async fn attach(host: &Host, alloc: &Allocation, attachment: &Attachment) -> Result<Option<AllocNetworkStatus>, String> {
    let Some((job, group)) = alloc.job.as_deref().and_then(|job| Some((job, job.group(&alloc.task_group)?))) else { return Ok(None) };
    let names = cni_networks(group);
    let Some(task) = group.tasks.first().filter(|_| !names.is_empty()) else { return Ok(None) };
    let (node, mut networks) = (host.node(), scan(&host.config).await?);
    // Plugins run on the node, so they get the allocation's directory there.
    let paths = Paths { alloc: host.paths.alloc(&alloc.id).root.display().to_string(), ..Paths::default() };
    let env = TaskEnv::new(Source { node: &node, alloc, job, group, task, region: &host.config.region, path: "" }, &paths);
    let mut interfaces = Vec::new();
    for (index, name) in (usize::from(attachment.link.is_some())..).zip(names) {
        let failed = |reason: String| format!("CNI network {name:?}: {reason}");
        let network =
            networks.0.remove(name).unwrap_or_else(|| Err("no file in client.cni_config_dir defines it".to_owned())).map_err(failed)?;
        let ports = if index == 0 { super::port_maps(alloc, &node)? } else { Vec::new() };
        interfaces.push(CniAttachment::new(index, attachment.netns.clone(), network, (group, &env), &ports).map_err(failed)?);
        save(host, &alloc.id, &interfaces).await?;
        if let Some(interface) = interfaces.last_mut() {
            let added = interface.add(&host.config.cni).await;
            save(host, &alloc.id, &interfaces).await?;
            added.map_err(failed)?;
        }
    }
    Ok(status(&interfaces))
}

fn status(interfaces: &[CniAttachment]) -> Option<AllocNetworkStatus> {
    let first = interfaces.first()?;
    let address = |is_ipv6: bool| first.addresses().iter().find(|ip| ip.is_ipv6() == is_ipv6).map(ToString::to_string);
    Some(AllocNetworkStatus {
        interface_name: first.status().name,
        address: address(false).or_else(|| address(true)).unwrap_or_default(),
        address_ipv6: address(true).unwrap_or_default(),
        dns: first.dns(),
        cni_interfaces: interfaces.iter().map(CniAttachment::status).collect(),
    })
}

/// Releases the allocation's CNI interfaces and addresses. A failure is retried when the agent next starts.
pub(crate) async fn detach(host: &Host, alloc: &AllocId) {
    let path = record_path(host, alloc);
    let Ok(bytes) = fs::read(&path).await else { return };
    let interfaces: Vec<CniAttachment> = serde_json::from_slice(&bytes).unwrap_or_default();
    let mut outcome = Ok(());
    for interface in interfaces.iter().rev() {
        outcome = outcome.and(interface.delete(&host.config.cni).await);
    }
    match outcome {
        Ok(()) => drop(fs::remove_file(path).await),
        Err(error) => tracing::warn!(%alloc, error, "failed to release a CNI network; retrying when the agent restarts"),
    }
}

/// Releases the networks of allocations that have no network namespace and are not about to get one.
pub(super) async fn release_orphans(host: &Host, is_live: impl Fn(&AllocId) -> bool) {
    let Ok(mut entries) = fs::read_dir(host.paths.cni()).await else { return };
    while let Ok(Some(entry)) = entries.next_entry().await {
        let alloc = AllocId::from(entry.file_name().to_string_lossy().into_owned());
        if entry.path().extension().is_none() && !is_live(&alloc) && !host.config.network.netns_dir.join(alloc.as_str()).exists() {
            detach(host, &alloc).await;
        }
    }
}

pub(super) async fn scan(config: &crate::config::ClientConfig) -> Result<Networks, String> {
    let (settings, subnets) = (config.cni.clone(), config.network.subnets());
    floe_node::spawn_blocking(move || settings.scan(&subnets)).await.map_err(|e| e.to_string())
}
