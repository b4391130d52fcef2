//! The cluster's certificates and those in Caddy's own storage, and what follows from comparing them. Pure.

use floe_api::rpc::IngressCertificate;
use floe_model::Timestamp;
use floe_pki::{Validity, web::inspect};
use std::collections::BTreeMap;

/// The most certificates that are stored by one call.
const MAX_UPLOADS: usize = 20;

struct Checked {
    pem: IngressCertificate,
    validity: Result<Validity, String>,
}

impl Checked {
    fn new(pem: IngressCertificate) -> (String, Self) {
        (pem.host.clone(), Self { validity: inspect(&pem.host, &pem.certificate, &pem.key), pem })
    }
}

pub(super) struct Certificates {
    /// The configured ACME directory.
    directory: String,
    shared: BTreeMap<String, Checked>,
    own: BTreeMap<String, Checked>,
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

    /// Takes a server's changes. `hosts` is sorted.
    pub(super) fn update(&mut self, hosts: &[String], changed: Vec<IngressCertificate>) {
        self.shared.extend(changed.into_iter().map(Checked::new));
        self.shared.retain(|host, known| known.pem.version != 0 && hosts.binary_search(host).is_ok());
    }

    /// Takes what Caddy's storage has now.
    pub(super) fn set_own(&mut self, stored: Vec<IngressCertificate>) {
        let mut before = std::mem::take(&mut self.own);
        for pem in stored {
            let pem = IngressCertificate { directory: self.directory.clone(), ..pem };
            let (host, checked) = before.remove_entry(&pem.host).filter(|(_, known)| known.pem == pem).unwrap_or_else(|| Checked::new(pem));
            // Caddy may be between writing the key and the certificate.
            self.own.extend(checked.validity.is_ok().then_some((host, checked)));
        }
    }

    /// The validity of the cluster's certificate, unless it is unusable or from another ACME directory.
    fn current(&self, host: &str) -> Option<Validity> {
        let known = self.shared.get(host).filter(|known| known.pem.directory.is_empty() || known.pem.directory == self.directory)?;
        known.validity.clone().ok()
    }

    /// Caddy's certificates that are better than the cluster's. Only the issuer replaces one from another ACME directory, or two nodes that
    /// are configured differently would take turns.
    pub(super) fn unshared(&self, is_issuer: bool) -> Vec<IngressCertificate> {
        let is_better = |own: &&Checked| match self.current(&own.pem.host) {
            Some(shared) => own.validity.as_ref().is_ok_and(|own| own.not_after > shared.not_after),
            None => is_issuer || self.lack(&own.pem.host).is_some(),
        };
        let better = self.own.values().filter(is_better).take(MAX_UPLOADS);
        better.map(|own| IngressCertificate { version: self.version(&own.pem.host), ..own.pem.clone() }).collect()
    }

    /// A new issuer orders only what is due. Caddy renews what it has ordered itself.
    pub(super) fn is_to_be_ordered(&self, host: &str, now: Timestamp) -> bool {
        let is_own =
            self.own.get(host).zip(self.shared.get(host)).is_some_and(|(own, shared)| own.pem.certificate == shared.pem.certificate);
        is_own || self.current(host).is_none_or(|validity| validity.renew_at() <= now)
    }

    /// The chains and keys for Caddy to load.
    pub(super) fn usable(&self) -> Vec<(&str, &str)> {
        let valid = self.shared.values().filter(|known| known.validity.is_ok());
        valid.map(|known| (known.pem.certificate.as_str(), known.pem.key.as_str())).collect()
    }

    /// The host's name and the reason, if the cluster has no usable certificate for it.
    pub(super) fn lack(&self, host: &str) -> Option<String> {
        match self.shared.get(host) {
            Some(known) => known.validity.as_ref().err().map(|why| format!("{host} ({why})")),
            None => Some(host.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A certificate that is valid for 300 ns from `from`.
    fn made(directory: &str, from: i64) -> BTreeMap<String, Checked> {
        let pem = IngressCertificate {
            host: "a".to_owned(),
            certificate: from.to_string(),
            directory: directory.to_owned(),
            ..IngressCertificate::default()
        };
        [("a".to_owned(), Checked { pem, validity: Ok(Validity { not_before: Timestamp(from), not_after: Timestamp(from + 300) }) })].into()
    }

    #[test]
    fn a_certificate_is_ordered_once_and_shared_when_it_is_better() {
        let none = BTreeMap::new;
        for (case, shared, own, orders, uploads) in [
            ("missing", none(), none(), true, 0),
            ("just obtained", none(), made("ca", 900), true, 1),
            ("renewed by its issuer", made("ca", 900), made("ca", 900), true, 0),
            ("from the previous issuer", made("ca", 900), made("ca", 0), false, 0),
            ("due", made("ca", 800), none(), true, 0),
            ("renewed", made("ca", 800), made("ca", 1_000), true, 1),
            ("from a staging directory", made("staging", 990), made("ca", 900), true, 1),
            ("the operator's", made("", 990), made("ca", 900), false, 0),
        ] {
            let certificates = Certificates { directory: "ca".to_owned(), shared, own };
            assert_eq!(
                (certificates.is_to_be_ordered("a", Timestamp(1_000)), certificates.unshared(true).len()),
                (orders, uploads),
                "{case}"
            );
        }
    }
}
