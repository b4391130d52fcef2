//! Deterministic random numbers and node orders from a seed.

/// A pseudorandom number generator (SplitMix64; Steele, Lea, Flood 2014). Not cryptographically secure.
#[derive(Clone, Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: (u64, u64)) -> Self {
        // IDs are derived from both halves of the same seed; the constant decorrelates this sequence from theirs.
        Self(seed.0.rotate_left(32) ^ seed.1 ^ 0x005e_ed0f_c4a0_ce00)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound`; zero when `bound` is zero. The bias is at most `bound` / 2^64.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        let product = u128::from(self.next()) * bound as u128;
        usize::try_from(product >> 64).unwrap_or(0)
    }
}

/// A resumable pseudorandom permutation of `0..len` in constant memory.
///
/// It is an arithmetic progression whose step is coprime with `len`: cheap at any length, and random enough that concurrent schedulers
/// rarely pick the same nodes.
#[derive(Clone, Debug)]
pub(crate) struct Permutation {
    len: usize,
    step: usize,
    position: usize,
}

/// How many random steps are tried before falling back to a step of one.
const STEP_TRIES: usize = 32;

impl Permutation {
    pub(crate) fn new(len: usize, rng: &mut Rng) -> Self {
        let position = rng.below(len);
        let step = (0..STEP_TRIES).map(|_| 1 + rng.below(len.saturating_sub(1))).find(|step| coprime(*step, len)).unwrap_or(1);
        Self { len, step, position }
    }

    /// The next index, cycling forever. `None` if `len` is zero.
    pub(crate) fn next(&mut self) -> Option<usize> {
        if self.len == 0 {
            return None;
        }
        let current = self.position;
        self.position = (self.position + self.step) % self.len;
        Some(current)
    }
}

fn coprime(mut a: usize, mut b: usize) -> bool {
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permutation_visits_every_index_once_per_cycle() {
        for len in [0usize, 1, 2, 3, 7, 64, 210, 1000] {
            for seed in 0..20 {
                let mut order = Permutation::new(len, &mut Rng::new((seed, 1)));
                for _round in 0..2 {
                    let mut seen: Vec<usize> = (0..len).filter_map(|_| order.next()).collect();
                    seen.sort_unstable();
                    assert_eq!(seen, (0..len).collect::<Vec<_>>());
                }
            }
        }
    }

    #[test]
    fn orders_differ_between_seeds_and_numbers_stay_below_their_bound() {
        let order = |seed| {
            let mut permutation = Permutation::new(1000, &mut Rng::new((seed, 9)));
            (0..5).filter_map(|_| permutation.next()).collect::<Vec<_>>()
        };
        assert_eq!(order(1), order(1));
        assert_ne!(order(1), order(2));
        let mut rng = Rng::new((3, 4));
        assert!((0..1000).all(|_| rng.below(3) < 3));
        assert_eq!(rng.below(0), 0);
    }
}
