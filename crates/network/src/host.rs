//! Host inspection: capabilities, ports bound by processes, and sysctls.
//!
//! Everything goes through `/proc/thread-self` or `/proc/sys` and so applies to the calling thread's network namespace, which must be the
//! host namespace.

use std::net::{Ipv4Addr, SocketAddr};

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrStorage, bind, setsockopt, socket, sockopt};

use crate::attachment::{Port, Protocol};
use crate::error::{AttachError, KernelError, PortHolder};

const CAP_NET_ADMIN: u32 = 12;
const CAP_SYS_ADMIN: u32 = 21;

/// The required capabilities that this thread lacks, formatted for a message; `None` if it has them all.
pub(crate) fn missing_capabilities() -> Option<String> {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    missing_from_status(&status)
}

fn missing_from_status(status: &str) -> Option<String> {
    let effective = status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(0);
    let missing: Vec<_> = [("CAP_NET_ADMIN", CAP_NET_ADMIN), ("CAP_SYS_ADMIN", CAP_SYS_ADMIN)]
        .into_iter()
        .filter(|(_, bit)| effective & (1 << bit) == 0)
        .map(|(name, _)| name)
        .collect();
    (!missing.is_empty()).then(|| missing.join(" and "))
}

/// Sets an IPv4 sysctl in this network namespace. Returns the previous value if it differed.
pub(crate) fn set_sysctl(name: &str, value: &str) -> Result<Option<String>, KernelError> {
    set_net_sysctl(&format!("ipv4/{name}"), value)
}

/// As [`set_sysctl`], for any name below `net`.
pub(crate) fn set_net_sysctl(name: &str, value: &str) -> Result<Option<String>, KernelError> {
    let path = format!("/proc/sys/net/{name}");
    let refused = |e| KernelError::refused(format!("set the sysctl net/{name} to {value}"), e);
    let before = std::fs::read_to_string(&path).map_err(refused)?.trim().to_owned();
    if before == value {
        return Ok(None);
    }
    std::fs::write(&path, value).map_err(refused)?;
    Ok(Some(before))
}

/// Disables IPv6 on a bridge port, which does not need it: the bridge and the allocation's end have their own addresses. With IPv6, each
/// port adds a host route, and the kernel scans them all whenever a link is added or removed, so the cost per allocation would grow with
/// their number.
pub(crate) fn disable_ipv6(link: &str) -> Result<(), KernelError> {
    match std::fs::write(format!("/proc/sys/net/ipv6/conf/{link}/disable_ipv6"), "1") {
        // A kernel without IPv6 has nothing to disable.
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(KernelError::refused(format!("turn IPv6 off on the link {link}"), e)),
        _ => Ok(()),
    }
}

/// The iptables-legacy tables in this network namespace, one per line.
pub(crate) fn legacy_tables() -> String {
    std::fs::read_to_string("/proc/thread-self/net/ip_tables_names").unwrap_or_default()
}

/// Checks whether a host process holds the port, by briefly binding it.
pub(crate) fn check_port_free(port: &Port) -> Result<(), AttachError> {
    match try_bind(port) {
        Ok(()) => Ok(()),
        Err(Errno::EADDRINUSE) => {
            Err(AttachError::PortInUse { port: port.host_port, protocol: port.protocol, host_ip: port.host_ip, holder: holder(port) })
        }
        Err(e) => {
            let operation = format!("probe port {}/{}", port.host_port, port.protocol);
            Err(KernelError::refused(operation, e).into())
        }
    }
}

fn try_bind(port: &Port) -> Result<(), Errno> {
    let kind = match port.protocol {
        Protocol::Tcp => SockType::Stream,
        Protocol::Udp => SockType::Datagram,
    };
    let family = if port.host_ip.is_some_and(|ip| ip.is_ipv6()) { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let socket = socket(family, kind, SockFlag::SOCK_CLOEXEC, None)?;
    // The host may get the address later. Until then the port map has no effect, because it matches only local destinations.
    setsockopt(&socket, sockopt::IpFreebind, &true)?;
    if port.protocol == Protocol::Tcp {
        // Ignore the lingering connections of a server that has just exited.
        setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    }
    let address = SocketAddr::new(port.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), port.host_port);
    bind(std::os::fd::AsRawFd::as_raw_fd(&socket), &SockaddrStorage::from(address))
}

/// Identifies the process that holds the port. Only used for error messages, so scanning all processes is acceptable.
fn holder(port: &Port) -> PortHolder {
    let tables: String =
        ["", "6"].iter().filter_map(|v| std::fs::read_to_string(format!("/proc/thread-self/net/{}{v}", port.protocol)).ok()).collect();
    let inodes = socket_inodes(&tables, port.host_port);
    let found = processes().find(|pid| holds_socket(*pid, &inodes));
    found.map_or(PortHolder::UnknownProcess, |pid| {
        let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        PortHolder::Process { pid, name: name.trim().to_owned() }
    })
}

/// The inodes of the sockets bound to `port`, from a table in the format of `/proc/net/tcp`.
fn socket_inodes(table: &str, port: u16) -> Vec<u64> {
    let bound = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let (_, local) = fields.nth(1)?.rsplit_once(':')?;
        let inode = fields.nth(7)?.parse().ok()?;
        (u16::from_str_radix(local, 16) == Ok(port) && inode != 0).then_some(inode)
    };
    table.lines().filter_map(bound).collect()
}

fn processes() -> impl Iterator<Item = u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn holds_socket(pid: u32, inodes: &[u64]) -> bool {
    let entries = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    entries.filter_map(|entry| std::fs::read_link(entry.path()).ok()).any(|target| {
        let inode = target.to_str().and_then(|t| t.strip_prefix("socket:[")?.strip_suffix(']'));
        inode.and_then(|i| i.parse().ok()).is_some_and(|i| inodes.contains(&i))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
    use super::*;

    #[test]
    fn missing_capabilities_are_named() {
        assert_eq!(missing_from_status("CapEff:\t000001ffffffffff\n"), None);
        assert_eq!(missing_from_status("CapEff:\t0000000000200000\n").unwrap(), "CAP_NET_ADMIN");
        assert_eq!(missing_from_status("").unwrap(), "CAP_NET_ADMIN and CAP_SYS_ADMIN");
    }

    #[test]
    fn sockets_are_found_by_port() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
            0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4242 1 0\n\
            1: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4243 1 0\n\
            2: 00000000000000000000000000000000:1F90 00:0000 0A 0:0 00:0 0 0 0 4244 1 0\n";
        assert_eq!(socket_inodes(table, 8080), [4242, 4244]);
        assert_eq!(socket_inodes(table, 80), [4243]);
        assert!(socket_inodes("garbage\n\n: : :", 80).is_empty());
    }

    #[test]
    fn a_bound_port_is_reported_with_its_process() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let host_port = listener.local_addr().unwrap().port();
        let port = Port { protocol: Protocol::Tcp, host_port, host_ip: None, container_port: 80 };
        let AttachError::PortInUse { holder, .. } = check_port_free(&port).unwrap_err() else { panic!() };
        let PortHolder::Process { pid, .. } = holder else { panic!("{holder:?}") };
        assert_eq!(pid, std::process::id());
        drop(listener);
        check_port_free(&port).unwrap();
    }

    #[test]
    fn a_port_is_free_on_an_address_that_the_host_does_not_have_yet() {
        let host_ip = Some(Ipv4Addr::new(203, 0, 113, 7).into());
        let port = Port { protocol: Protocol::Udp, host_port: 0, host_ip, container_port: 53 };
        check_port_free(&port).unwrap();
    }
}
