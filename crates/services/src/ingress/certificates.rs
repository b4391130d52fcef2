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
    pub(super) local: Vec<(String, String)>,
    /// The managed host names for which Caddy has yet to obtain a certificate.
    pub(super) ordered: BTreeSet<String>,
    /// The host names for which another node, the issuer, has yet to obtain a certificate.
    pub(super) awaited: BTreeSet<String>,
}

struct ParsedCertificate {
    pem: IngressCertificate,
    validity: Result<Validity, String>,
}

impl ParsedCertificate {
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
    shared: BTreeMap<String, ParsedCertificate>,
    local: BTreeMap<String, ParsedCertificate>,
}

impl Certificates {
    pub(super) fn new(directory: String) -> Self {
        Self { directory, shared: BTreeMap::new(), local: BTreeMap::new() }
    }

    pub(super) fn versions(&self, hosts: &[String]) -> Vec<(String, u64)> {
        hosts.iter().map(|host| (host.clone(), self.version(host))).collect()
    }

    fn version(&self, host: &str) -> u64 {
        self.shared.get(host).map_or(0, |known| known.pem.version)
    }

    /// Applies the changes from a server. `hosts` must be sorted.
    pub(super) fn update(&mut self, hosts: &[String], changed: Vec<IngressCertificate>) {
        self.shared.extend(changed.into_iter().map(ParsedCertificate::new));
        self.shared.retain(|host, known| known.pem.version != 0 && hosts.binary_search(host).is_ok());
    }

    /// Records the current contents of Caddy's storage.
    pub(super) fn set_local(&mut self, stored: Vec<IngressCertificate>) {
        let mut before = std::mem::take(&mut self.local);
        for pem in stored {
            let pem = IngressCertificate { directory: self.directory.clone(), ..pem };
            let known = before.remove_entry(&pem.host);
            let new = known.as_ref().is_none_or(|(_, known)| known.pem != pem).then(|| ParsedCertificate::new(pem));
            // Keep the previous pair if the new one is invalid: Caddy may be between writing the key and the certificate.
            self.local.extend(new.filter(|(_, new)| new.validity.is_ok()).or(known));
        }
    }

    /// The validity of the cluster's certificate, unless it is unusable or from another ACME directory.
    fn shared_validity(&self, host: &str) -> Option<Validity> {
        let known = self.shared.get(host).filter(|known| known.pem.directory.is_empty() || known.pem.directory == self.directory)?;
        known.validity.clone().ok()
    }

    /// The local certificates that expire later than the cluster's, or that the cluster lacks. Only the issuer (the node that orders
    /// certificates) replaces one from another ACME directory; otherwise two nodes with different configurations would keep overwriting
    /// each other's.
    pub(super) fn to_upload(&self, is_issuer: bool) -> Vec<IngressCertificate> {
        let is_better = |local: &&ParsedCertificate| match self.shared_validity(&local.pem.host) {
            Some(shared) => local.validity.as_ref().is_ok_and(|local| local.not_after > shared.not_after),
            None => is_issuer || self.describe_missing(&local.pem.host).is_some(),
        };
        let better = self.local.values().filter(is_better).take(MAX_UPLOADS);
        better.map(|local| IngressCertificate { version: self.version(&local.pem.host), ..local.pem.clone() }).collect()
    }

    /// The local certificate, unless the cluster has a different one that lasts at least as long.
    fn preferred_local(&self, host: &str) -> Option<&ParsedCertificate> {
        let is_shared = |local: &ParsedCertificate| self.shared.get(host).is_some_and(|shared| shared.is_same_chain(local));
        let is_better = |local: &Validity| self.shared_validity(host).is_none_or(|shared| local.not_after > shared.not_after);
        self.local.get(host).filter(|local| is_shared(local) || local.validity.as_ref().is_ok_and(is_better))
    }

    fn usable_shared(&self, host: &str) -> Option<&ParsedCertificate> {
        self.shared.get(host).filter(|shared| shared.validity.is_ok())
    }

    /// Decides which certificates Caddy manages and which it only loads. Caddy keeps managing a certificate that it obtained until another
    /// replaces it, even on a node that is no longer the issuer, so no chain is in both lists or moves between them. For the other host
    /// names, the issuer's Caddy orders the certificates that are due, if `can_order` allows it.
    pub(super) fn plan(&self, hosts: &[String], is_issuer: bool, can_order: impl Fn(&str) -> bool, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        for host in hosts {
            if let Some(local) = self.preferred_local(host) {
                plan.lists.managed.push(host.clone());
                plan.local.push(local.pair());
                continue;
            }
            plan.lists.loaded.extend(self.usable_shared(host).map(ParsedCertificate::pair));
            let is_due = can_order(host) && self.shared_validity(host).is_none_or(|validity| validity.renew_at() <= now);
            if is_due && is_issuer {
                plan.lists.managed.push(host.clone());
                plan.ordered.insert(host.clone());
            } else if is_due {
                plan.awaited.insert(host.clone());
            }
        }
        plan
    }

    fn served_validity(&self, host: &str) -> Option<Validity> {
        self.preferred_local(host).or_else(|| self.usable_shared(host))?.validity.clone().ok()
    }

    /// A warning if the host's certificate is overdue for renewal or not valid yet.
    pub(super) fn validity_warning(&self, host: &str, now: Timestamp) -> Option<String> {
        let Validity { not_before, not_after } = self.served_validity(host)?;
        if now.plus(URGENT_WINDOW) < not_before {
            return Some(format!("{host} is not valid before {not_before}"));
        }
        let is_overdue = not_after.since(now).0 <= not_after.since(not_before).0 / OVERDUE_FRACTION;
        is_overdue.then(|| format!("{host} {} at {not_after}", if not_after < now { "expired" } else { "expires" }))
    }

    /// Whether the host's certificate is about to expire.
    pub(super) fn is_urgent(&self, host: &str, now: Timestamp) -> bool {
        self.served_validity(host).is_some_and(|validity| (now..now.plus(URGENT_WINDOW)).contains(&validity.not_after))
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
    fn valid_from(directory: &str, from: i64) -> BTreeMap<String, ParsedCertificate> {
        let pem = IngressCertificate {
            host: "a".to_owned(),
            certificate: from.to_string(),
            directory: directory.to_owned(),
            ..IngressCertificate::default()
        };
        [(
            "a".to_owned(),
            ParsedCertificate { pem, validity: Ok(Validity { not_before: Timestamp(from), not_after: Timestamp(from + 300) }) },
        )]
        .into()
    }

    #[test]
    fn a_certificate_is_ordered_once_and_never_both_managed_and_loaded() {
        let none = BTreeMap::new;
        // Expected: whether the issuer and another node manage it, the chain that they load, and how many certificates the issuer uploads.
        for (case, shared, local, managed, loaded, uploads) in [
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
            let certificates = Certificates { directory: "ca".to_owned(), shared, local };
            let plans = [true, false].map(|is_issuer| certificates.plan(&["a".to_owned()], is_issuer, |_| true, Timestamp(1_000)).lists);
            assert_eq!(plans.each_ref().map(|lists| !lists.managed.is_empty()), managed, "{case}");
            assert_eq!(plans.map(|lists| lists.loaded.into_iter().map(|pair| pair.0).collect::<String>()), [loaded; 2], "{case}");
            assert_eq!(certificates.to_upload(true).len(), uploads, "{case}");
        }
    }

    #[test]
    fn expiry_is_reported_in_last_sixth_of_lifetime() {
        let certificates = Certificates { directory: "ca".to_owned(), shared: valid_from("ca", 900), local: BTreeMap::new() };
        let verb = |now| certificates.validity_warning("a", Timestamp(now)).and_then(|text| text.split(' ').nth(1).map(str::to_owned));
        assert_eq!([1_149, 1_150, 1_201].map(|now| verb(now).unwrap_or_default()), ["", "expires", "expired"]);
    }
}
