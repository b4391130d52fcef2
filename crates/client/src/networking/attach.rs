//! Creates and removes an allocation's network namespace and interfaces, and reports their status.

use super::{cni, port_maps};
use crate::host::Host;
use floe_model::{
    AllocId, Allocation, alloc::AllocNetworkStatus, container::compose::is_compose, container_network::namespace_mode,
    disconnect::group_of, network::NetworkMode,
};
use floe_network::{AttachRequest, Attachment, Network, NetworkConfig};
use floe_node::crash;
use std::net::Ipv4Addr;

/// Sets up the allocation's network namespace. Returns `None` for host networking. A failed attempt is rolled back.
pub(crate) async fn attach(host: &Host, alloc: &Allocation, preferred: Option<Ipv4Addr>) -> Result<Option<Attachment>, String> {
    let group = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group));
    let mode = match group.map_or(NetworkMode::Host, namespace_mode) {
        NetworkMode::Host => return Ok(None),
        NetworkMode::Unknown(name) => return Err(format!("not supported yet: network mode {name:?}")),
        mode => mode,
    };
    let network = host.network.as_ref().ok_or("this node cannot create allocation network namespaces")?;
    // A crashed attempt may have left state behind.
    detach(host, &alloc.id).await?;
    crash::point("start: no network is in the way");
    let attached = connect(host, network, alloc, mode, preferred).await;
    if attached.is_err() {
        drop(detach(host, &alloc.id).await);
    }
    attached.map(Some)
}

/// Removes the allocation's network namespace and its interfaces, if it has any.
pub(crate) async fn detach(host: &Host, alloc: &AllocId) -> Result<(), String> {
    cni::detach(host, alloc).await;
    let Some(network) = &host.network else { return Ok(()) };
    network.detach(alloc.as_str()).await.map_err(|e| floe_errors::chain(&e))
}

async fn connect(
    host: &Host,
    network: &Network,
    alloc: &Allocation,
    mode: NetworkMode<'_>,
    preferred: Option<Ipv4Addr>,
) -> Result<Attachment, String> {
    let id = alloc.id.as_str();
    let attached = if mode == NetworkMode::Bridge {
        network.attach_at(AttachRequest { id: id.to_owned(), ports: port_maps(alloc, &host.node())? }, preferred).await
    } else {
        network.attach_none(id).await
    };
    let mut attachment = attached.map_err(|e| floe_errors::chain(&e))?;
    let private: Vec<u16> = floe_model::service::connect::private_ports(alloc).into_iter().collect();
    if !private.is_empty() {
        let netns = attachment.netns.clone();
        let closed =
            floe_node::spawn_blocking(move || floe_network::alloc_netns::close_ports(&netns, &private)).await.map_err(|e| e.to_string())?;
        closed.map_err(|e| format!("cannot close the ports of connect services: {}", floe_errors::chain(&e)))?;
    }
    if let Some(link) = attachment.link.as_ref().filter(|_| group_of(alloc).is_some_and(is_compose)) {
        let (netns, gateway) = (attachment.netns.clone(), link.gateway);
        let forwarded = floe_node::spawn_blocking(move || floe_network::alloc_netns::forward_docker_resolver(&netns, gateway)).await;
        forwarded.map_err(|e| e.to_string())?.map_err(|e| format!("cannot serve Docker's resolver address: {}", floe_errors::chain(&e)))?;
    }
    attachment.cni = cni::attach(host, alloc, &attachment).await?.map(Box::new);
    Ok(attachment)
}

/// Builds the network status from the addresses of the first interface and the list of CNI interfaces.
pub(crate) fn status(config: &NetworkConfig, attachment: &Attachment) -> Option<AllocNetworkStatus> {
    let cni = attachment.cni.as_deref().cloned();
    let Some(link) = &attachment.link else { return cni };
    Some(AllocNetworkStatus {
        interface_name: link.interface.clone(),
        address: link.address.to_string(),
        address_ipv6: config.ipv6_of(link.address).map(|ip| ip.to_string()).unwrap_or_default(),
        dns: None,
        cni_interfaces: cni.map(|status| status.cni_interfaces).unwrap_or_default(),
    })
}
