//! Remembers the connections that the filter has refused, for the node attribute from which the servers make problems.

use floe_model::network_policy::Refused;
use floe_network::Attempt;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// How long a connection is reported after its last attempt.
const KEPT_FOR: Duration = Duration::from_secs(600);
/// The same before the upgrade is final, so that the list includes a nightly job's.
const KEPT_BEFORE_FINAL: Duration = Duration::from_hours(24);
/// Each change of the attribute is a write to the cluster, and a task that scans ports must neither cause many nor hide the others.
const MAX_FOR_NAMESPACE: usize = 32;
const MAX_REPORTED: usize = 256;

#[derive(Default)]
pub(super) struct Refusals(BTreeMap<Refused, Instant>);

impl Refusals {
    /// Adds the kernel's latest records, and returns the attribute's value.
    pub(super) fn update(&mut self, seen: Vec<Attempt>, is_enforced: bool, now: Instant) -> Option<String> {
        self.0.retain(|_, last| now.duration_since(*last) < if is_enforced { KEPT_FOR } else { KEPT_BEFORE_FINAL });
        for (party, target) in seen.into_iter().filter(|(_, target)| !target.address.is_multicast()) {
            let from = party.map(|party| party.namespace).unwrap_or_default();
            let has_room = self.0.len() < MAX_REPORTED && self.0.keys().filter(|own| own.from == from).count() < MAX_FOR_NAMESPACE;
            let refused = Refused { from, address: target.address.to_string(), port: target.port };
            if has_room || self.0.contains_key(&refused) {
                self.0.insert(refused, now);
            }
        }
        (!self.0.is_empty()).then(|| serde_json::json!(Vec::from_iter(self.0.keys())).to_string())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::network_policy::{Party, Target};

    #[test]
    fn a_scan_hides_no_other_caller_and_all_expire() {
        let from =
            |name: &str, port| (Some(Party { namespace: name.into(), ..Party::default() }), Target { address: [10, 0, 0, 1].into(), port });
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        let text = refusals.update((1..2_000).map(|port| from("scan", port)).chain([from("blog", 1)]).collect(), true, now).unwrap();
        let listed: Vec<Refused> = serde_json::from_str(&text).unwrap();
        assert_eq!((listed.len(), listed.first().unwrap().from.as_str()), (MAX_FOR_NAMESPACE + 1, "blog"));
        assert_eq!(refusals.update(Vec::new(), false, now + KEPT_FOR), Some(text));
        assert_eq!(refusals.update(Vec::new(), true, now + KEPT_FOR), None);
    }
}
