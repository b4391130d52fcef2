//! How the services of a spread project reach each other: each name leads to a service address, which leads to a port of the node.

use super::{Service, network::Port};
use crate::{
    hcl::{Block, config_string, list, string},
    project::{MAX_LABEL_BYTES, label},
};
use floe_model::container::compose::{PEER_PORT_PREFIX, PEER_SERVICE_PREFIX, PeerName};
use std::collections::BTreeSet;

/// Each port is a catalog entry of every instance.
const MAX_PEER_PORTS: usize = 32;

impl Service<'_> {
    /// Lists the ports in the catalog, under the names of the service that owns the network.
    pub(super) fn offer_to_peers(&mut self, ports: &BTreeSet<u16>) {
        let (project, path) = (self.project, self.fields.path.clone());
        let name = format!("{PEER_SERVICE_PREFIX}{}-{}", label(&project.name), label(&self.outline.group));
        if ports.len() > MAX_PEER_PORTS {
            return self.out.refuse(&path, format!("with x-floe.spread, a service may have {MAX_PEER_PORTS} ports, not {}", ports.len()));
        }
        if name.len() > MAX_LABEL_BYTES && !ports.is_empty() {
            return self.out.refuse(&path, format!("with x-floe.spread, {name} must have at most {MAX_LABEL_BYTES} characters"));
        }
        // A worker needs no port, so only a service that another waits for is named.
        let is_awaited = project.services.values().flat_map(|other| &other.dependencies).any(|on| on.service == self.name);
        if ports.is_empty() && is_awaited {
            self.out.note(&path, "no port of it is known, so services on other nodes cannot reach it; list its ports under expose");
        }
        let owner = project.services.values().find(|other| other.task == self.outline.group).unwrap_or(self.outline);
        let networks = owner.names.iter().filter(|(network, _)| project.owns_network(network));
        let tags: Vec<_> =
            networks.flat_map(|(network, names)| names.iter().map(move |name| PeerName::tag(&project.name, network, name))).collect();
        for target in ports {
            let label = format!("{PEER_PORT_PREFIX}{target}");
            if self.group.ports.iter().all(|port| port.label != label) {
                let entry = Block::new("service").with("name", string(&name)).with("port", string(&label));
                let entry = entry.with("tags", list(tags.iter().map(|tag| config_string(tag))));
                self.group.block.push(entry.with("task", string(&self.outline.task)));
                self.group.ports.push(Port::for_peers(label, *target));
            }
        }
    }
}
