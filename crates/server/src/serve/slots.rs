//! The connection limits of one port. Unauthenticated connections cannot lock other callers out: at a limit, the oldest one from the
//! address with the most connections is closed to admit the new one.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio_util::sync::CancellationToken;

/// The connections that every port admits.
const BASE_CONNECTIONS: usize = 4_096;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    total: usize,
    /// The part of `total` that only loopback callers can use.
    reserved_for_loopback: usize,
    unauthenticated: usize,
    unauthenticated_per_address: usize,
}

impl Limits {
    /// The limits of an RPC port. Each node keeps one connection, so they may use half of the open file limit.
    pub(super) fn rpc() -> Self {
        Self::for_members(open_file_limit())
    }

    fn for_members(files: Option<usize>) -> Self {
        // Use at most a quarter of the open file limit: an agent has up to three ports, and needs file descriptors for its own work.
        let unauthenticated = files.map_or(usize::MAX, |files| files / 4).min(2_048);
        let total = files.map_or(0, |files| files / 2).max(BASE_CONNECTIONS);
        Self { total, reserved_for_loopback: 0, unauthenticated, unauthenticated_per_address: 256 }
    }

    /// The limits of an HTTP API port.
    pub(super) fn http() -> Self {
        Self { total: BASE_CONNECTIONS, reserved_for_loopback: 256, ..Self::rpc() }
    }
}

fn open_file_limit() -> Option<usize> {
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    limits.lines().find_map(|line| line.strip_prefix("Max open files"))?.split_whitespace().next()?.parse().ok()
}

/// The open connections of a port.
pub(super) struct Slots {
    limits: Limits,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    next_id: u64,
    authenticated: usize,
    /// Unauthenticated connections by source address, oldest first.
    unauthenticated: BTreeMap<IpAddr, BTreeMap<u64, CancellationToken>>,
}

impl Table {
    fn remove(&mut self, source: IpAddr, id: u64) -> Option<CancellationToken> {
        let connections = self.unauthenticated.get_mut(&source)?;
        let removed = connections.remove(&id);
        if connections.is_empty() {
            self.unauthenticated.remove(&source);
        }
        removed
    }

    fn evict(&mut self) -> Option<()> {
        let oldest = self.unauthenticated.iter().filter_map(|(source, all)| Some((all.len(), *all.keys().next()?, *source)));
        let (_, id, source) = oldest.max_by_key(|(count, id, _)| (*count, std::cmp::Reverse(*id)))?;
        self.remove(source, id).map(|closed| closed.cancel())
    }
}

impl Slots {
    pub(super) fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self { limits, table: Mutex::default() })
    }

    /// A slot for a new connection, or `None` if authenticated connections fill the port.
    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<Slot> {
        let (source, mut table) = (source_of(address), self.table.lock());
        let total = self.limits.total - if source.is_loopback() { 0 } else { self.limits.reserved_for_loopback };
        let capacity = total.checked_sub(table.authenticated).filter(|free| *free > 0)?.min(self.limits.unauthenticated);
        if table.unauthenticated.values().map(BTreeMap::len).sum::<usize>() >= capacity {
            table.evict()?;
        }
        table.next_id += 1;
        let (id, closed) = (table.next_id, CancellationToken::new());
        table.unauthenticated.entry(source).or_default().insert(id, closed.clone());
        Some(Slot { slots: self.clone(), source, id, is_authenticated: AtomicBool::new(false), closed })
    }
}

/// The address that limits apply to. IPv6 addresses are grouped by /64, because one host usually controls a whole prefix.
fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) if !v6.is_loopback() => Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << 64)).into(),
        other => other,
    }
}

/// One connection's place in the table, released on drop.
pub(super) struct Slot {
    slots: Arc<Slots>,
    source: IpAddr,
    id: u64,
    is_authenticated: AtomicBool,
    /// Cancelled when the connection must close.
    pub(super) closed: CancellationToken,
}

impl Slot {
    pub(super) fn is_authenticated(&self) -> bool {
        self.is_authenticated.load(Ordering::Relaxed)
    }

    /// Exempts the connection from eviction.
    pub(super) fn authenticate(&self) {
        if self.is_authenticated() {
            return;
        }
        let mut table = self.slots.table.lock();
        if table.remove(self.source, self.id).is_some() {
            table.authenticated += 1;
            self.is_authenticated.store(true, Ordering::Relaxed);
        }
    }

    /// Closes the connection if its address already has the maximum number of older unauthenticated connections.
    pub(super) fn enforce_address_limit(&self) {
        let (limit, mut table) = (self.slots.limits.unauthenticated_per_address, self.slots.table.lock());
        let first_excess = table.unauthenticated.get(&self.source).and_then(|all| all.keys().nth(limit).copied());
        if first_excess.is_some_and(|first| self.id >= first) && table.remove(self.source, self.id).is_some() {
            self.closed.cancel();
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut table = self.slots.table.lock();
        table.remove(self.source, self.id);
        table.authenticated -= usize::from(self.is_authenticated());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn port() -> impl Fn(&str) -> Option<Slot> {
        let slots = Slots::new(Limits { total: 6, reserved_for_loopback: 1, unauthenticated: 4, unauthenticated_per_address: 2 });
        move |address: &str| slots.admit(address.parse().unwrap())
    }

    fn are_open(slots: &[Slot]) -> Vec<bool> {
        slots.iter().map(|slot| !slot.closed.is_cancelled()).collect()
    }

    #[test]
    fn a_busy_address_evicts_only_its_own_unauthenticated_connections() {
        let admit = port();
        let (member, other) = (admit("192.0.2.1").unwrap(), admit("192.0.2.2").unwrap());
        member.authenticate();
        let many = ["192.0.2.1"; 5].map(|address| admit(address).unwrap());
        assert_eq!(are_open(&many), [false, false, true, true, true]);
        assert_eq!(are_open(&[member, other]), [true, true]);
    }

    #[test]
    fn the_rpc_port_admits_more_members_with_a_higher_file_limit() {
        let admitted = |files| {
            let slots = Slots::new(Limits::for_members(Some(files)));
            let members: Vec<_> = std::iter::from_fn(|| slots.admit([192, 0, 2, 1].into()).inspect(Slot::authenticate)).collect();
            members.len()
        };
        assert_eq!([1_024, 65_536].map(admitted), [4_096, 32_768]);
    }

    #[test]
    fn an_ipv6_prefix_counts_as_one_address() {
        let admit = port();
        let all = ["2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8:1::1"].map(|address| admit(address).unwrap());
        all.iter().for_each(Slot::enforce_address_limit);
        assert_eq!(are_open(&all), [true, true, false, true]);
    }

    #[test]
    fn a_full_port_admits_loopback_and_reuses_released_slots() {
        let admit = port();
        let members = ["192.0.2.1"; 5].map(|address| admit(address).inspect(Slot::authenticate).unwrap());
        assert!(admit("192.0.2.2").is_none() && admit("::1").is_some());
        drop(members);
        assert!(admit("192.0.2.2").is_some());
    }
}
