//! Compares the cluster's ("shared") certificates with those in this node's Caddy storage ("local"), to decide what to load, order and
//! upload. Does no I/O.

use floe_api::rpc::IngressCertificate;
use floe_catalog::caddy;
use floe_model::{Nanos, Timestamp};
use floe_pki::{Validity, web::inspect};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of certificates uploaded per call.
const MAX_UPLOADS: usize = 20;

/// A renewal is overdue when 1/N of the lifetime is left. It is due when a third is left.
const OVERDUE_FRACTION: i64 = 6;
/// A certificate that expires this soon is checked often.
const URGENT_WINDOW: Nanos = Nanos::from_mins(5);

/// The certificates that Caddy should manage, load and order.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) lists: caddy::Certificates,
    /// The chains and keys that Caddy serves from its own storage.
    pub(super) own: Vec<(String, String)>,
    /// The managed host names for which Caddy has yet to obtain a certificate.
    pub(super) ordered: BTreeSet<String>,
}

struct Inspected {
    pem: IngressCertificate,
    validity: Result<Validity, String>,
}

impl Inspected {
    fn new(pem: IngressCertificate) -> (String, Self) {
        (pem.host.clone(), Self { validity: inspect(&pem.host, &pem.certificate, &pem.key), pem })
    }

    fn pair(&self) -> (String, String) {
        (self.pem.certificate.clone(), self.pem.key.clone())
    }

    fn is_same_chain(&self, other: &Self) -> bool {
        let [a, b] = [self, other].map(|certificate| certificate.pem.certificate.bytes().filter(|byte| !byte.is_ascii_whitespace()));
        a.eq(b)
    }
}

pub(super) struct Certificates {
    /// The configured ACME directory.
    directory: String,
    shared: BTreeMap<String, Inspected>,
    own: BTreeMap<String, Inspected>,
}

impl Certificates {
    pub(super) fn new(directory: String) -> Self {
        Self { directory, shared: BTreeMap::new(), own: BTreeMap::new() }
    }

    pub(super) fn versions(&self, hosts: &[String]) -> Vec<(String, u64)> {
        hosts.iter().map(|host| (host.clone(), self.version(host))).collect()
    }

    fn version(&self, host: &str) -> u64 {
        self.shared.get(host).map_or(0, |known| known.pem.version)
    }

    /// Applies the changes from a server. `hosts` must be sorted.
    pub(super) fn update(&mut self, hosts: &[String], changed: Vec<IngressCertificate>) {
        self.shared.extend(changed.into_iter().map(Inspected::new));
        self.shared.retain(|host, known| known.pem.version != 0 && hosts.binary_search(host).is_ok());
    }

    /// Records the current contents of Caddy's storage.
    pub(super) fn set_own(&mut self, stored: Vec<IngressCertificate>) {
        let mut before = std::mem::take(&mut self.own);
        for pem in stored {
            let pem = IngressCertificate { directory: self.directory.clone(), ..pem };
            let known = before.remove_entry(&pem.host);
            let new = known.as_ref().is_none_or(|(_, known)| known.pem != pem).then(|| Inspected::new(pem));
            // Keep the previous pair if the new one is invalid: Caddy may be between writing the key and the certificate.
            self.own.extend(new.filter(|(_, new)| new.validity.is_ok()).or(known));
        }
    }

    /// The validity of the cluster's certificate, unless it is unusable or from another ACME directory.
    fn current(&self, host: &str) -> Option<Validity> {
        let known = self.shared.get(host).filter(|known| known.pem.directory.is_empty() || known.pem.directory == self.directory)?;
        known.validity.clone().ok()
    }

    /// The local certificates that expire later than the cluster's, or that the cluster lacks. Only the issuer (the node that orders
    /// certificates) replaces one from another ACME directory; otherwise two nodes with different configurations would keep overwriting
    /// each other's.
    pub(super) fn to_upload(&self, is_issuer: bool) -> Vec<IngressCertificate> {
        let is_better = |own: &&Inspected| match self.current(&own.pem.host) {
            Some(shared) => own.validity.as_ref().is_ok_and(|own| own.not_after > shared.not_after),
            None => is_issuer || self.describe_missing(&own.pem.host).is_some(),
        };
        let better = self.own.values().filter(is_better).take(MAX_UPLOADS);
        better.map(|own| IngressCertificate { version: self.version(&own.pem.host), ..own.pem.clone() }).collect()
    }

    /// The local certificate, unless the cluster has a different one that lasts at least as long.
    fn best_own(&self, host: &str) -> Option<&Inspected> {
        let is_shared = |own: &Inspected| self.shared.get(host).is_some_and(|shared| shared.is_same_chain(own));
        let is_better = |own: &Validity| self.current(host).is_none_or(|shared| own.not_after > shared.not_after);
        self.own.get(host).filter(|own| is_shared(own) || own.validity.as_ref().is_ok_and(is_better))
    }

    fn usable_shared(&self, host: &str) -> Option<&Inspected> {
        self.shared.get(host).filter(|shared| shared.validity.is_ok())
    }

    /// Decides which certificates Caddy manages and which it only loads. Caddy keeps managing a certificate that it obtained until another
    /// replaces it, even on a node that is no longer the issuer, so no chain is in both lists or moves between them. For the other host
    /// names, Caddy orders the certificates that are due, if `may_order` allows it.
    pub(super) fn plan(&self, hosts: &[String], may_order: impl Fn(&str) -> bool, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        for host in hosts {
            if let Some(own) = self.best_own(host) {
                plan.lists.managed.push(host.clone());
                plan.own.push(own.pair());
                continue;
            }
            plan.lists.loaded.extend(self.usable_shared(host).map(Inspected::pair));
            if may_order(host) && self.current(host).is_none_or(|validity| validity.renew_at() <= now) {
                plan.lists.managed.push(host.clone());
                plan.ordered.insert(host.clone());
            }
        }
        plan
    }

    fn served(&self, host: &str) -> Option<Validity> {
        self.best_own(host).or_else(|| self.usable_shared(host))?.validity.clone().ok()
    }

    /// A warning if the host's certificate is overdue for renewal or not valid yet.
    pub(super) fn overdue(&self, host: &str, now: Timestamp) -> Option<String> {
        let Validity { not_before, not_after } = self.served(host)?;
        if now.plus(URGENT_WINDOW) < not_before {
            return Some(format!("{host} is not valid before {not_before}"));
        }
        let is_overdue = not_after.since(now).0 <= not_after.since(not_before).0 / OVERDUE_FRACTION;
        is_overdue.then(|| format!("{host} {} at {not_after}", if not_after < now { "expired" } else { "expires" }))
    }

    /// Whether the host's certificate is about to expire.
    pub(super) fn is_urgent(&self, host: &str, now: Timestamp) -> bool {
        self.served(host).is_some_and(|validity| (now..now.plus(URGENT_WINDOW)).contains(&validity.not_after))
    }

    /// If the cluster has no usable certificate for the host, returns the host name with the reason, if any.
    pub(super) fn describe_missing(&self, host: &str) -> Option<String> {
        match self.shared.get(host) {
            Some(known) => known.validity.as_ref().err().map(|reason| format!("{host} ({reason})")),
            None => Some(host.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A certificate that is valid for 300 ns from `from`.
    fn valid_from(directory: &str, from: i64) -> BTreeMap<String, Inspected> {
        let pem = IngressCertificate {
            host: "a".to_owned(),
            certificate: from.to_string(),
            directory: directory.to_owned(),
            ..IngressCertificate::default()
        };
        [("a".to_owned(), Inspected { pem, validity: Ok(Validity { not_before: Timestamp(from), not_after: Timestamp(from + 300) }) })]
            .into()
    }

    #[test]
    fn a_certificate_is_ordered_once_and_never_both_managed_and_loaded() {
        let none = BTreeMap::new;
        // Expected: whether the issuer and another node manage it, the chain that they load, and how many certificates the issuer uploads.
        for (case, shared, own, managed, loaded, uploads) in [
            ("missing", none(), none(), [true, false], "", 0),
            ("just obtained", none(), valid_from("ca", 900), [true, true], "", 1),
            ("obtained here", valid_from("ca", 900), valid_from("ca", 900), [true, true], "", 0),
            ("replaced by another node", valid_from("ca", 900), valid_from("ca", 0), [false, false], "900", 0),
            ("due", valid_from("ca", 800), none(), [true, false], "800", 0),
            ("renewed", valid_from("ca", 800), valid_from("ca", 1_000), [true, true], "", 1),
            ("from a staging directory", valid_from("staging", 990), none(), [true, false], "990", 0),
            ("replacing a staging one", valid_from("staging", 990), valid_from("ca", 900), [true, true], "", 1),
            ("the operator's", valid_from("", 990), valid_from("ca", 900), [false, false], "990", 0),
        ] {
            let certificates = Certificates { directory: "ca".to_owned(), shared, own };
            let plans = [true, false].map(|is_issuer| certificates.plan(&["a".to_owned()], |_| is_issuer, Timestamp(1_000)).lists);
            assert_eq!(plans.each_ref().map(|lists| !lists.managed.is_empty()), managed, "{case}");
            assert_eq!(plans.map(|lists| lists.loaded.into_iter().map(|pair| pair.0).collect::<String>()), [loaded; 2], "{case}");
            assert_eq!(certificates.to_upload(true).len(), uploads, "{case}");
        }
    }

    #[test]
    fn the_last_sixth_of_a_lifetime_is_reported() {
        let certificates = Certificates { directory: "ca".to_owned(), shared: valid_from("ca", 900), own: BTreeMap::new() };
        let verb = |now| certificates.overdue("a", Timestamp(now)).and_then(|text| text.split(' ').nth(1).map(str::to_owned));
        assert_eq!([1_149, 1_150, 1_201].map(|now| verb(now).unwrap_or_default()), ["", "expires", "expired"]);
    }
}
