//! Test CAs and agents, with a controllable clock.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used, reason = "each test file uses only some of these items")]

use floe_model::{Nanos, Timestamp};
use floe_pki::{Ca, CertificateDer, Clock, ClusterId, Credentials, Keypair, Request, Role, Trust};
use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

/// The current time in tests: 2026-01-01 00:00:00.
pub const NOW: Timestamp = Timestamp(1_767_225_600_000_000_000);
pub const DAY: Nanos = Nanos::from_hours(24);
pub const YEAR: Nanos = Nanos::from_hours(24 * 365);

pub fn after(span: Nanos) -> Timestamp {
    NOW.plus(span)
}

pub fn before(span: Nanos) -> Timestamp {
    NOW.plus(Nanos(-span.0))
}

pub fn new_ca(cluster: ClusterId) -> Ca {
    Ca::create(cluster, NOW, YEAR).unwrap()
}

pub fn new_cluster() -> Ca {
    new_ca(ClusterId::generate())
}

pub fn trust(cas: &[&Ca]) -> Trust {
    Trust::new(cas.iter().map(|ca| ca.certificate().clone()).collect()).unwrap()
}

/// Issues a certificate valid for one day.
pub fn certify(ca: &Ca, key: &Keypair, name: &str, role: Role) -> CertificateDer<'static> {
    let request = Request::verify(&key.request(&name.parse().unwrap())).unwrap();
    ca.issue(&request, role, NOW, DAY).unwrap()
}

/// Signs an arbitrary certificate for `key` with the CA's key, bypassing floe's issuing code.
pub fn forge(ca: &Ca, key: &Keypair, change: impl FnOnce(&mut rcgen::CertificateParams)) -> CertificateDer<'static> {
    let uri = format!("floe://{}/server/{}", ca.cluster(), key.id());
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(rcgen::DnType::CommonName, "forged");
    params.not_before = rcgen::date_time_ymd(2025, 12, 31);
    params.not_after = rcgen::date_time_ymd(2026, 1, 2);
    params.subject_alt_names = vec![rcgen::SanType::URI(uri.as_str().try_into().unwrap())];
    params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth, rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    change(&mut params);
    let issuer = rcgen::Issuer::from_ca_cert_der(ca.certificate(), rcgen_key(ca.key())).unwrap();
    params.signed_by(&rcgen_key(key.pkcs8()), &issuer).unwrap().into()
}

/// Converts a PKCS#8 key to an rcgen key pair.
pub fn rcgen_key(pkcs8: &[u8]) -> rcgen::KeyPair {
    rcgen::KeyPair::try_from(pkcs8).unwrap()
}

/// A clock that stays at `NOW` until it is set.
#[derive(Clone)]
pub struct TestClock(Arc<AtomicI64>);

impl TestClock {
    pub fn new() -> Self {
        Self(Arc::new(AtomicI64::new(NOW.0)))
    }

    pub fn set(&self, now: Timestamp) {
        self.0.store(now.0, Ordering::SeqCst);
    }

    pub fn clock(&self) -> Clock {
        let shared = self.0.clone();
        Clock::new(move || Timestamp(shared.load(Ordering::SeqCst)))
    }
}

/// An agent that is certified by `ca` and trusts only it, with its clock at `NOW`.
pub fn agent(ca: &Ca, name: &str, role: Role) -> Credentials {
    agent_with_clock(ca, name, role, &TestClock::new())
}

pub fn agent_with_clock(ca: &Ca, name: &str, role: Role, clock: &TestClock) -> Credentials {
    let key = Keypair::generate();
    let certificate = certify(ca, &key, name, role);
    Credentials::new(key, certificate, trust(&[ca]), clock.clock()).unwrap()
}
