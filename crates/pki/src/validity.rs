//! Certificate validity periods and renewal times.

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
        let lifetime = self.not_after.since(self.not_before);
        self.not_before.plus(Nanos(lifetime.0.max(0) / 3 * 2))
    }

    /// When an agent renews its own certificate: after a day, so that its machine can be off for nearly the whole lifetime.
    pub fn renew_early_at(self) -> Timestamp {
        self.renew_at().min(self.not_before.plus(Nanos::from_hours(24)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const VALIDITY: Validity = Validity { not_before: Timestamp(1_000), not_after: Timestamp(1_300) };

    #[test]
    fn renewal_is_due_after_two_thirds_of_lifetime() {
        assert_eq!(VALIDITY.renew_at(), Timestamp(1_200));
    }

    proptest! {
        #[test]
        fn renewal_time_is_within_validity_period(not_before: i64, lifetime in 0i64..i64::MAX) {
            let validity = Validity { not_before: Timestamp(not_before), not_after: Timestamp(not_before).plus(Nanos(lifetime)) };
            prop_assert!(validity.not_before <= validity.renew_at() && validity.renew_at() <= validity.not_after);
        }
    }
}
