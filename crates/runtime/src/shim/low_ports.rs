//! Binds a task's sockets: to the privileged ports that it may use in the node's network, and to the replacements of moved ports.
//!
//! Capabilities in a user namespace do not apply to the node's network, so the shim binds the task's socket itself. Every other call
//! continues in the kernel with the task's own privileges.

use std::cell::Cell;
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockaddrLike, SockaddrStorage, getsockname};

use super::broker::Call;
use crate::spec::TaskSpec;

/// The first port that needs no privilege, unless the node has changed that.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// Performs the call if it binds an IP socket to an allowed or moved port. Any other privileged port is recorded in `denied`.
pub(super) fn bind(
    call: &Call<'_>,
    [fd, pointer, length]: [u64; 3],
    spec: &TaskSpec,
    denied: &Cell<Option<u16>>,
) -> Option<nix::Result<()>> {
    let length = libc::socklen_t::try_from(length).ok()?;
    let mut buffer = [0; size_of::<libc::sockaddr_storage>()];
    let address = buffer.get_mut(..length as usize)?;
    call.read(pointer, address)?;
    // IPv4 and IPv6 addresses have the port in the same place.
    let [_, _, high, low] = address.first_chunk_mut::<4>()?;
    let port = u16::from_be_bytes([*high, *low]);
    let bound = spec.options.moved_ports.get(&port).copied().or_else(|| spec.low_ports.contains(&port).then_some(port));
    if bound.is_none() && !(1..FIRST_UNPRIVILEGED_PORT).contains(&port) {
        return None;
    }
    let socket = call.descriptor(fd)?;
    let family = getsockname::<SockaddrStorage>(socket.as_raw_fd()).ok()?.family()?;
    if !call.is_pending() || !matches!(family, AddressFamily::Inet | AddressFamily::Inet6) {
        return None;
    }
    if bound.is_none() && port < first_unprivileged_port() {
        denied.set(Some(port));
    }
    [*high, *low] = bound?.to_be_bytes();
    // SAFETY: the kernel copies `length` bytes, which `address` has.
    Some(Errno::result(unsafe { libc::bind(socket.as_raw_fd(), address.as_ptr().cast(), length) }).map(drop))
}

/// The limit in the task's network, which the shim has joined.
fn first_unprivileged_port() -> u16 {
    let setting = std::fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start");
    setting.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(FIRST_UNPRIVILEGED_PORT)
}
