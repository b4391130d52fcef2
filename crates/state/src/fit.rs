//! Checks whether allocations fit on a node. The scheduler checks while planning, and apply checks again before committing.

mod devices;
mod usage;

pub use devices::empty_assignment;
pub(crate) use devices::has_assigned_devices;
pub use usage::Usage;

/// Why a set of allocations does not fit on a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FitError {
    /// A resource is exhausted: `cpu`, `memory` or `disk`.
    #[error("{0} exhausted")]
    Resource(&'static str),
    /// A host port collides.
    #[error("port {port} on {host_ip} is already taken by {holder}")]
    Port {
        /// The port.
        port: u16,
        /// The requested address.
        host_ip: String,
        /// The current holder: `allocation ID`, or `the node's reserved ports`.
        holder: String,
    },
    /// Two allocations hold the same device.
    #[error("device {device} {id:?} is already held by allocation {holder}")]
    Device {
        /// `vendor/type`.
        device: String,
        /// The device instance ID.
        id: String,
        /// The first holder.
        holder: String,
    },
    /// Two allocations reserve the same CPU core.
    #[error("core {core} is already reserved by allocation {holder}")]
    Core {
        /// The core number.
        core: u16,
        /// The first holder.
        holder: String,
    },
    /// The node's allocation limit is exceeded.
    #[error("node holds {0} allocations already, its maximum")]
    MaxAllocs(usize),
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{
        Allocation, Node,
        network::PortMapping,
        resources::{AllocatedResources, AllocatedTaskResources},
    };

    fn check<'a>(node: &Node, allocs: impl IntoIterator<Item = &'a Allocation>) -> Result<(), FitError> {
        let mut usage = Usage::of_node(node);
        allocs.into_iter().for_each(|a| usage.add(a));
        usage.check(node)
    }

    fn node(cpu: i64, memory: i64) -> Node {
        let mut n = Node::default();
        n.node_resources.cpu.cpu_shares = cpu;
        n.node_resources.memory.memory_mb = memory;
        n.node_resources.disk.disk_mb = 1000;
        n
    }

    fn alloc(id: &str, cpu: i64, memory: i64, ports: &[(i64, &str)]) -> Allocation {
        let mut task = AllocatedTaskResources::default();
        task.cpu.cpu_shares = cpu;
        task.memory.memory_mb = memory;
        let mut resources = AllocatedResources { tasks: [("t".to_owned(), task)].into(), ..AllocatedResources::default() };
        resources.shared.disk_mb = 100;
        resources.shared.ports =
            ports.iter().map(|(p, ip)| PortMapping { value: *p, host_ip: (*ip).to_owned(), ..PortMapping::default() }).collect();
        Allocation { id: id.into(), allocated_resources: resources.into(), ..Allocation::default() }
    }

    #[test]
    fn exactly_full_fits_and_one_more_does_not() {
        let (a, b) = (alloc("a", 60, 50, &[]), alloc("b", 40, 50, &[]));
        assert_eq!(check(&node(100, 100), [&a, &b]), Ok(()));
        assert_eq!(check(&node(99, 100), [&a, &b]), Err(FitError::Resource("cpu")));
        assert_eq!(check(&node(100, 99), [&a, &b]), Err(FitError::Resource("memory")));
    }

    #[test]
    fn a_port_is_held_per_address() {
        let n = node(1000, 1000);
        let a = alloc("a", 1, 1, &[(80, "10.0.0.1")]);
        assert_eq!(check(&n, [&a, &alloc("b", 1, 1, &[(80, "10.0.0.2")])]), Ok(()));
        let conflict = check(&n, [&a, &alloc("b", 1, 1, &[(80, "10.0.0.1")])]).unwrap_err();
        assert_eq!(conflict.to_string(), "port 80 on 10.0.0.1 is already taken by allocation a");
        assert!(check(&n, [&a, &alloc("b", 1, 1, &[(80, "")])]).is_err());
    }

    #[test]
    fn reserved_ports_are_taken() {
        let mut n = node(1000, 1000);
        n.reserved_resources.networks.reserved_host_ports = "22,8000-8002".to_owned();
        assert!(check(&n, [&alloc("a", 1, 1, &[(8001, "")])]).is_err());
        assert!(check(&n, [&alloc("a", 1, 1, &[(8003, "")])]).is_ok());
    }

    #[test]
    fn node_max_allocs_is_enforced() {
        let mut n = node(1000, 1000);
        n.node_max_allocs = 1;
        assert!(check(&n, [&alloc("a", 1, 1, &[])]).is_ok());
        assert_eq!(check(&n, [&alloc("a", 1, 1, &[]), &alloc("b", 1, 1, &[])]), Err(FitError::MaxAllocs(1)));
    }
}
