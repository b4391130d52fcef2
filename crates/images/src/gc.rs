//! Image garbage collection policy: evicts images that have been unused for a while, then more, least recently used first, while the cache
//! is too large.

use std::{collections::BTreeSet, time::Duration};

/// Retention policy for unused images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// How long an image is kept after its last use, unless the cache is too large.
    pub delay: Duration,
    /// Maximum total unpacked size of all images, in bytes. Images in use may exceed it.
    pub max_bytes: u64,
}

/// A cached image, as input to the eviction decision.
#[derive(Clone, Debug)]
pub(crate) struct CachedImage<'a> {
    pub(crate) key: &'a str,
    /// Time of last use, in milliseconds since the Unix epoch.
    pub(crate) used_at_ms: u64,
    pub(crate) in_use: bool,
    /// Names and sizes of the image's layers.
    pub(crate) layers: Vec<(&'a str, u64)>,
}

/// Returns the keys of the images to evict. A shared layer counts once.
pub(crate) fn select_evictions(images: &[CachedImage<'_>], now_ms: u64, retention: Retention) -> BTreeSet<String> {
    let delay_ms = u64::try_from(retention.delay.as_millis()).unwrap_or(u64::MAX);
    let mut idle: Vec<&CachedImage<'_>> = images.iter().filter(|cached| !cached.in_use).collect();
    idle.sort_by_key(|cached| (cached.used_at_ms, cached.key));
    let mut evicted: BTreeSet<String> = BTreeSet::new();
    for image in idle {
        // Saturating, so that setting the clock back expires nothing.
        let is_expired = now_ms.saturating_sub(image.used_at_ms) >= delay_ms;
        if is_expired || retained_bytes(images, &evicted) > retention.max_bytes {
            evicted.insert(image.key.to_owned());
        }
    }
    evicted
}

fn retained_bytes(images: &[CachedImage<'_>], evicted: &BTreeSet<String>) -> u64 {
    let layers: BTreeSet<(&str, u64)> =
        images.iter().filter(|cached| !evicted.contains(cached.key)).flat_map(|cached| cached.layers.iter().copied()).collect();
    layers.iter().fold(0, |sum, (_, size)| sum.saturating_add(*size))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(key: &'static str, used_at_ms: u64, in_use: bool, layers: &[(&'static str, u64)]) -> CachedImage<'static> {
        CachedImage { key, used_at_ms, in_use, layers: layers.to_vec() }
    }

    fn evicted(images: &[CachedImage<'_>], now_ms: u64, delay_ms: u64, max_bytes: u64) -> String {
        select_evictions(images, now_ms, Retention { delay: Duration::from_millis(delay_ms), max_bytes })
            .into_iter()
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn expired_images_are_evicted_unless_in_use() {
        let all = [image("a", 10, false, &[("x", 1)]), image("b", 20, false, &[("x", 1)]), image("c", 0, true, &[("y", 1)])];
        assert_eq!(evicted(&all, 29, 20, 100), "");
        assert_eq!(evicted(&all, 30, 20, 100), "a");
        assert_eq!(evicted(&all, 40, 20, 100), "a b");
        assert_eq!(evicted(&all, 5, 20, 100), "");
    }

    #[test]
    fn over_the_limit_least_recently_used_is_evicted_first() {
        let all = [image("a", 10, false, &[("x", 50), ("z", 5)]), image("b", 20, false, &[("y", 50)]), image("c", 0, true, &[("x", 50)])];
        assert_eq!(evicted(&all, 30, 1000, 105), "");
        assert_eq!(evicted(&all, 30, 1000, 104), "a");
        // Evicting "a" does not free the layer that it shares with "c".
        assert_eq!(evicted(&all, 30, 1000, 99), "a b");
        assert_eq!(evicted(&all, 30, 1000, 0), "a b");
    }
}
