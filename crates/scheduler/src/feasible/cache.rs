//! Caches the results of feasibility checks that depend only on the node. Most jobs use the same few checks, and attribute lookups dominate
//! the cost of evaluating a node. The cache is valid until the node table changes.

use std::collections::BTreeMap;

/// Maximum number of cached checks, at one byte per node each. Further checks are recomputed every time.
const MAX_CHECKS: usize = 256;

/// A check whose result depends only on the node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CheckKey {
    /// Whether a comparison holds.
    Condition { left: String, operand: String, right: String },
    /// Whether the driver is detected and healthy.
    Driver(String),
    /// Whether the node offers the network mode.
    Network(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CachedResult {
    Unknown,
    Pass,
    Fail,
}

/// The index of a check's results in the cache; `None` if the check is not cached.
pub(crate) type CacheSlot = Option<usize>;

/// Check results, by check and node index.
#[derive(Debug, Default)]
pub(crate) struct FeasibilityCache {
    node_count: usize,
    slots: BTreeMap<CheckKey, usize>,
    results: Vec<Vec<CachedResult>>,
}

impl FeasibilityCache {
    /// An empty cache for `node_count` nodes.
    pub(crate) fn new(node_count: usize) -> Self {
        Self { node_count, ..Self::default() }
    }

    /// An empty cache for the same nodes.
    pub(crate) fn cleared(&self) -> Self {
        Self::new(self.node_count)
    }

    /// Whether no further check can be cached.
    pub(crate) fn is_full(&self) -> bool {
        self.results.len() >= MAX_CHECKS
    }

    /// Finds or allocates the slot for a check.
    pub(crate) fn slot(&mut self, key: CheckKey) -> CacheSlot {
        if let Some(existing) = self.slots.get(&key) {
            return Some(*existing);
        }
        if self.is_full() {
            return None;
        }
        self.slots.insert(key, self.results.len());
        self.results.push(vec![CachedResult::Unknown; self.node_count]);
        Some(self.results.len() - 1)
    }

    /// The cached result for a node, calling `compute` on a miss. Without a slot or a node index the result is always computed.
    pub(crate) fn check(&mut self, slot: CacheSlot, node_index: Option<usize>, compute: impl FnOnce() -> bool) -> bool {
        let entry = slot.and_then(|p| self.results.get_mut(p)).zip(node_index).and_then(|(column, node_index)| column.get_mut(node_index));
        let Some(entry) = entry else { return compute() };
        if *entry == CachedResult::Unknown {
            *entry = if compute() { CachedResult::Pass } else { CachedResult::Fail };
        }
        *entry == CachedResult::Pass
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic)]
    use super::*;

    fn driver(i: usize) -> CheckKey {
        CheckKey::Driver(format!("d{i}"))
    }

    #[test]
    fn result_is_computed_once_per_node_and_check() {
        let mut cache = FeasibilityCache::new(2);
        let (a, b) = (cache.slot(driver(1)), cache.slot(driver(2)));
        assert!(cache.check(a, Some(0), || true) && !cache.check(a, Some(1), || false) && !cache.check(b, Some(0), || false));
        let again = cache.slot(driver(1));
        let never = || panic!("the result should be cached");
        assert!(cache.check(again, Some(0), never) && !cache.check(again, Some(1), never) && !cache.check(b, Some(0), never));
    }

    #[test]
    fn uncacheable_results_are_recomputed() {
        let mut cache = FeasibilityCache::new(1);
        let first = cache.slot(driver(0));
        assert!(cache.check(first, Some(0), || true));
        for (node_index, result) in [(None, false), (None, true), (Some(1), false), (Some(1), true)] {
            assert_eq!(cache.check(first, node_index, || result), result);
        }
        for i in 1..MAX_CHECKS {
            assert!(!cache.is_full() && cache.slot(driver(i)).is_some());
        }
        assert!(cache.is_full() && cache.slot(driver(0)) == first);
        let overflow = cache.slot(driver(MAX_CHECKS));
        assert_eq!((overflow, cache.check(overflow, Some(0), || false), cache.check(overflow, Some(0), || true)), (None, false, true));
    }
}
