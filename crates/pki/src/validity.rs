//! Certificate validity periods and renewal times. Pure.

use floe_model::{Nanos, Timestamp};

/// A certificate's validity period, inclusive at both ends, in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Start of the period.
    pub not_before: Timestamp,
    /// End of the period.
    pub not_after: Timestamp,
}

impl Validity {
    /// When to start renewing: after two thirds of the lifetime, which leaves a third for retries.
    pub fn renew_at(self) -> Timestamp {
        let life = self.not_after.since(self.not_before);
        self.not_before.plus(Nanos(life.0.max(0) / 3 * 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LIFE: Validity = Validity { not_before: Timestamp(1_000), not_after: Timestamp(1_300) };

    #[test]
    fn a_certificate_is_renewed_when_two_thirds_of_its_life_are_over() {
        assert_eq!(LIFE.renew_at(), Timestamp(1_200));
    }

    proptest! {
        #[test]
        fn the_moment_of_renewal_lies_within_the_life(not_before: i64, life in 0i64..i64::MAX) {
            let validity = Validity { not_before: Timestamp(not_before), not_after: Timestamp(not_before).plus(Nanos(life)) };
            prop_assert!(validity.not_before <= validity.renew_at() && validity.renew_at() <= validity.not_after);
        }
    }
}
