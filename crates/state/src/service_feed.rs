//! Computes the updates that keep a node's copy of the service catalog current.

use crate::{State, state::ServiceKey, table::Rows};
use floe_model::{
    NodeId, ServiceRegistration,
    service::feed::{CatalogFrame, CatalogVersion, Instance},
};
use std::sync::Arc;

/// A frame ends after this many bytes, as [`size`] estimates them.
pub const FRAME_BYTES: usize = 256 << 10;

/// One node's position in the feed. It shares its rows with the state, so the cost of an update is proportional to the changes, not to the
/// catalog size.
#[derive(Debug)]
pub struct ServiceFeed {
    node: NodeId,
    known: Option<CatalogVersion>,
    sent: Option<Rows<ServiceKey, Arc<ServiceRegistration>>>,
}

impl ServiceFeed {
    /// Creates a feed for a node. `known` is the catalog version that the node already has, if any.
    pub fn new(node: NodeId, known: Option<CatalogVersion>) -> Self {
        Self { node, known, sent: None }
    }

    /// The frames of the next update. There are none if nothing changed, except that the first call always confirms the version.
    pub fn next(&mut self, state: &State) -> Vec<CatalogFrame> {
        let version = Some(state.catalog_version());
        let (sent, is_current) = (self.sent.replace(state.services.clone()), std::mem::replace(&mut self.known, version) == version);
        if is_current && sent.is_some() {
            return Vec::new();
        }
        let mut frame = CatalogFrame { reset: !is_current && sent.is_none(), ..CatalogFrame::default() };
        let base = if is_current { state.services.clone() } else { sent.unwrap_or_default() };
        let (mut frames, mut bytes) = (Vec::new(), 0);
        for (row, exists) in state.services.changes_since(&base) {
            if bytes > FRAME_BYTES {
                frames.push(std::mem::take(&mut frame));
                bytes = 0;
            }
            bytes += size(row);
            if exists {
                frame.put.push(Instance::for_node(row, &self.node));
            } else {
                frame.removed.push((&**row).into());
            }
        }
        frames.push(CatalogFrame { version, index: state.index(), ..frame });
        frames
    }
}

impl State {
    /// Identifies the current set of registrations.
    pub fn catalog_version(&self) -> CatalogVersion {
        self.services.digest().into()
    }

    /// The registrations that differ from those of an earlier state, in key order, each with whether it still exists.
    pub fn service_changes_since<'a>(&'a self, old: &'a State) -> impl Iterator<Item = (&'a Arc<ServiceRegistration>, bool)> {
        self.services.changes_since(&old.services)
    }
}

/// Estimates the encoded size of an instance.
fn size(row: &ServiceRegistration) -> usize {
    let maps = row.meta.iter().chain(&row.tagged_addresses).flat_map(|(key, value)| [key, value]);
    let exposure = row.exposure.as_ref().and_then(|exposure| rmp_serde::to_vec(exposure).ok()).map_or(0, |bytes| bytes.len());
    256 + exposure
        + row.tags.iter().chain(&row.hostnames).chain(maps).chain([&row.id, &row.address]).map(|text| text.len() + 2).sum::<usize>()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing)]
    use super::*;

    fn put(state: &mut State, n: u32, port: i64) {
        let name = format!("s{n}");
        state.set_service(Arc::new(ServiceRegistration { id: name.clone(), service_name: name, port, ..ServiceRegistration::default() }));
    }

    #[test]
    fn feed_sends_full_catalog_once_then_only_changes() {
        let mut state = State::default();
        (0..10_000).for_each(|n| put(&mut state, n, 1));
        let mut feed = ServiceFeed::new("n".into(), None);
        let all = feed.next(&state);
        assert!(all.len() > 1 && all[0].reset && all[0].version.is_none());
        assert_eq!(all.iter().map(|frame| frame.put.len()).sum::<usize>(), 10_000);
        assert_eq!(feed.next(&state), []);

        put(&mut state, 7, 2);
        state.unset_service(&(Default::default(), "s8".to_owned(), "s8".to_owned()));
        let update = feed.next(&state);
        assert_eq!((update.len(), update[0].reset, update[0].put.len(), update[0].put[0].port), (1, false, 1, 2));
        assert_eq!(update[0].removed.iter().map(|key| key.name.as_str()).collect::<Vec<_>>(), ["s8"]);

        let reconnected = ServiceFeed::new("n".into(), update[0].version).next(&state);
        assert_eq!(reconnected, [CatalogFrame { version: update[0].version, ..CatalogFrame::default() }]);
        assert!(ServiceFeed::new("n".into(), Some((1, 1))).next(&state)[0].reset);
    }

    #[test]
    fn update_does_not_scan_the_catalog() {
        let fastest = |services: u32| {
            let (mut state, mut feed) = (State::default(), ServiceFeed::new("n".into(), None));
            (0..services).for_each(|n| put(&mut state, n, 0));
            feed.next(&state);
            let change = |port| {
                put(&mut state, services / 2, port);
                let start = std::time::Instant::now();
                assert_eq!(feed.next(&state)[0].put.len(), 1);
                start.elapsed()
            };
            (1..100).map(change).min()
        };
        let (few, many) = (fastest(10), fastest(10_000));
        // A full scan would take hundreds of times as long.
        assert!(many < few.map(|time| time * 30), "{few:?} and {many:?}");
    }
}
