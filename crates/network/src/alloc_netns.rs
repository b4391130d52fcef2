//! Sockets and rules inside an allocation's network namespace. Each call blocks while a short-lived thread enters it.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;

use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};

use crate::error::KernelError;
use crate::netlink::{Channel, Family};
use crate::nft::{self, Ruleset};
use crate::subnet::Subnet;

fn run_in_netns<T: Send>(netns: &Path, job: impl FnOnce() -> Result<T, KernelError> + Send) -> Result<T, KernelError> {
    crate::netns::on_thread(|| {
        let enter = || setns(File::open(netns)?, CloneFlags::CLONE_NEWNET).map_err(io::Error::from);
        enter().map_err(|e| KernelError::refused(format!("enter the network namespace {}", netns.display()), e))?;
        job()
    })
}

/// Opens a non-blocking TCP listener in the namespace.
///
/// # Errors
/// If the namespace is gone or the port is taken.
pub fn listen(netns: &Path, address: SocketAddr) -> Result<TcpListener, KernelError> {
    let bind = || TcpListener::bind(address).and_then(|listener| listener.set_nonblocking(true).map(|()| listener));
    run_in_netns(netns, || bind().map_err(|e| KernelError::refused(format!("listen on {address}"), e)))
}

/// Creates an unconnected, non-blocking IPv4 TCP socket. It stays in the namespace regardless of which thread uses it.
///
/// # Errors
/// If the namespace is gone.
pub fn tcp_socket(netns: &Path) -> Result<TcpStream, KernelError> {
    let create = || socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None);
    run_in_netns(netns, || create().map(TcpStream::from).map_err(|e| KernelError::refused("create a socket in the allocation", e)))
}

/// Blocks access to these TCP ports from outside the namespace, for as long as the namespace exists.
///
/// # Errors
/// If the kernel rejects the rules.
pub fn close_ports(netns: &Path, ports: &[u16]) -> Result<(), KernelError> {
    let has_ipv6 = Path::new("/proc/sys/net/ipv6").exists();
    let families = [Subnet::new(Ipv4Addr::UNSPECIFIED, 0).to_any_family()]
        .into_iter()
        .chain(has_ipv6.then(|| Subnet::new(Ipv6Addr::UNSPECIFIED, 0).to_any_family()));
    let requests: Vec<_> = families.flat_map(|subnet| nft::guard::write(Ruleset { table: "floe", bridge: "", subnet }, ports)).collect();
    run_in_netns(netns, || Channel::open(Family::Netfilter)?.transaction(&requests))
}

/// Makes the DNS server at `gateway` respond at Docker's resolver address too, for as long as the namespace exists.
///
/// # Errors
/// If the kernel rejects the rules.
pub fn forward_docker_resolver(netns: &Path, gateway: Ipv4Addr) -> Result<(), KernelError> {
    let table = Ruleset { table: "floe-dns", bridge: "", subnet: Subnet::new(Ipv4Addr::new(127, 0, 0, 0), 8).to_any_family() };
    let requests = nft::dns::forward_alias(table, Ipv4Addr::new(127, 0, 0, 11), gateway);
    run_in_netns(netns, || {
        Channel::open(Family::Netfilter)?.transaction(&requests)?;
        crate::host::set_sysctl(&format!("conf/{}/route_localnet", crate::attachment::INTERFACE), "1").map(drop)
    })
}

/// Resets the namespace's connections to `destinations`, and its attempts to connect there. Returns their number.
///
/// # Errors
/// If the namespace is gone, or as [`crate::sockets::reset`].
pub fn reset_connections(netns: &Path, destinations: &std::collections::BTreeSet<SocketAddr>) -> Result<usize, KernelError> {
    run_in_netns(netns, || crate::sockets::reset(destinations, crate::sockets::Reset::WithAttempts))
}
