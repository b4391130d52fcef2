//! How a container's user and group IDs map to the host's.
//!
//! IDs up to 65535 map to the task's host ID range. Larger IDs cannot map to the host IDs directly after that range, because `/etc/subuid`,
//! systemd and LDAP allocate from there. They map to the upper half of the ID space instead, which is otherwise unused.

use crate::spec::ID_RANGE_SIZE;

/// The largest ID in a container. Its host ID is the largest valid one.
pub(crate) const MAX_ID: u32 = UPPER_HALF - 2;
const UPPER_HALF: u32 = 1 << 31;

/// A container's ID mapping, given by the host ID of its root user. With 0, every ID maps to itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IdMap(pub(crate) u32);

impl IdMap {
    /// The host ID for a container ID of at most [`MAX_ID`].
    pub(crate) fn to_host(self, id: u32) -> u32 {
        if id < ID_RANGE_SIZE || self.0 == 0 { self.0 + id } else { UPPER_HALF | id }
    }

    /// The container ID for a host ID, if there is one.
    pub(crate) fn to_container(self, host: u32) -> Option<u32> {
        [self.0, UPPER_HALF].into_iter().filter_map(|offset| host.checked_sub(offset)).find(|id| *id <= MAX_ID && self.to_host(*id) == host)
    }

    /// The lines of `uid_map` and `gid_map`: for IDs up to 65535, and for the rest.
    pub(crate) fn lines(self) -> [String; 2] {
        [(0, ID_RANGE_SIZE - 1), (ID_RANGE_SIZE, MAX_ID)]
            .map(|(first, last)| format!("{first} {} {}\n", self.to_host(first), last - first + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_round_trip_and_other_host_ids_are_unmapped() {
        for (id, host) in [(0, 100_000), (65_535, 165_535), (65_536, 2_147_549_184), (MAX_ID, u32::MAX - 1)] {
            assert_eq!((IdMap(100_000).to_host(id), IdMap(100_000).to_container(host)), (host, Some(id)));
            assert_eq!((IdMap(0).to_host(id), IdMap(0).to_container(id)), (id, Some(id)));
        }
        for host in [0, 99_999, 165_536, UPPER_HALF, u32::MAX] {
            assert_eq!(IdMap(100_000).to_container(host), None, "{host}");
        }
    }
}
