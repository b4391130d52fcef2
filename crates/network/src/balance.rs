//! Weighted load balancing: assigns a service's backends to buckets in an nftables map. Each new connection picks a random bucket.
//!
//! There is one rule for each bucket count, regardless of the number of services. An update therefore only changes map elements, and the
//! kernel does not have to revalidate the ruleset.

/// The supported bucket counts. Small services with equal weights get exactly one bucket per backend.
pub(crate) const BUCKET_COUNTS: [u32; 9] = [1, 2, 3, 4, 5, 12, 60, 256, 1_024];
/// Minimum average number of buckets per backend when no smaller count represents the weights exactly. This bounds the rounding error.
const BUCKETS_PER_BACKEND: usize = 8;

/// The first bucket number for the bucket count `size`. All counts share one map, so each has its own range of numbers.
pub(crate) fn first_bucket(size: u32) -> u32 {
    BUCKET_COUNTS.iter().take_while(|other| **other < size).sum()
}

/// Assigns buckets to the backends in proportion to their weights. Returns each bucket's number and backend.
pub(crate) fn buckets<T: Copy>(backends: &[(T, u16)]) -> Vec<(u32, T)> {
    let weights = || backends.iter().map(|(_, weight)| u64::from(*weight).max(1));
    let total: u64 = weights().sum();
    let fits = |size: &u32| {
        weights().all(|weight| (weight * u64::from(*size)).is_multiple_of(total)) || *size as usize >= BUCKETS_PER_BACKEND * backends.len()
    };
    let size = BUCKET_COUNTS.into_iter().find(fits).or(BUCKET_COUNTS.last().copied()).unwrap_or(1);
    let (first, mut filled, mut sum) = (first_bucket(size), Vec::new(), 0);
    for ((backend, _), weight) in backends.iter().zip(weights()) {
        sum += weight;
        let end = (sum * u64::from(size) + total / 2) / total;
        filled.resize(usize::try_from(end).unwrap_or(0), *backend);
    }
    (first..).zip(filled).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn small_services_are_exact() {
        assert_eq!(buckets::<char>(&[]), []);
        assert_eq!(buckets(&[('a', 7)]), [(0, 'a')]);
        assert_eq!(buckets(&[('a', 10), ('b', 20)]), [(3, 'a'), (4, 'b'), (5, 'b')]);
    }

    proptest! {
        #[test]
        fn every_bucket_is_filled_in_proportion(weights in prop::collection::vec(1..=u16::MAX, 1..300)) {
            let backends: Vec<_> = weights.iter().copied().enumerate().collect();
            let (found, total) = (buckets(&backends), weights.iter().map(|weight| usize::from(*weight)).sum::<usize>());
            prop_assert!(BUCKET_COUNTS.iter().any(|size| *size as usize == found.len() && found.first().is_some_and(|b| b.0 == first_bucket(*size))));
            for (backend, weight) in backends {
                let assigned = found.iter().filter(|(_, other)| *other == backend).count();
                prop_assert!((assigned * total).abs_diff(usize::from(weight) * found.len()) <= total);
            }
        }
    }
}
