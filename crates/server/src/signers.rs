//! The CAs whose private keys this server has: normally one, and two during a rotation.

use floe_pki::{Ca, Fingerprint};
use floe_state::State;
use parking_lot::RwLock;
use std::sync::Arc;

/// Writes a CA to this server's disk.
type Persist = Box<dyn Fn(&Ca) -> Result<(), String> + Send + Sync>;

/// The CAs that this server can sign with. Clones share them.
#[derive(Clone)]
pub struct Signers(Arc<Shared>);

struct Shared {
    cas: RwLock<Vec<Arc<Ca>>>,
    persist: Persist,
}

impl Signers {
    /// Creates the set from `cas`. `persist` writes each CA that is added later to disk.
    pub fn new(cas: Vec<Ca>, persist: impl Fn(&Ca) -> Result<(), String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared { cas: RwLock::new(cas.into_iter().map(Arc::new).collect()), persist: Box::new(persist) }))
    }

    /// Finds a CA by its DER certificate.
    pub fn find(&self, certificate: &[u8]) -> Option<Arc<Ca>> {
        self.find_by_fingerprint(Fingerprint::of(certificate))
    }

    /// Finds a CA by its fingerprint.
    pub fn find_by_fingerprint(&self, fingerprint: Fingerprint) -> Option<Arc<Ca>> {
        self.all().into_iter().find(|ca| ca.fingerprint() == fingerprint)
    }

    /// Returns all CAs.
    pub fn all(&self) -> Vec<Arc<Ca>> {
        self.0.cas.read().clone()
    }

    /// Persists a CA, then adds it.
    ///
    /// # Errors
    /// If it could not be persisted.
    pub fn add(&self, ca: Ca) -> Result<(), String> {
        (self.0.persist)(&ca)?;
        self.0.cas.write().push(Arc::new(ca));
        Ok(())
    }

    /// Drops the keys of the CAs that are in `trusted` (the previous trust list) but not in `wanted` (the new one). A key in neither list
    /// stays: it may belong to a rotation that this server has just started, and be the only copy.
    pub fn retire(&self, trusted: &[Vec<u8>], wanted: &[Vec<u8>]) {
        let retired: Vec<Fingerprint> = trusted.iter().filter(|der| !wanted.contains(der)).map(|der| Fingerprint::of(der)).collect();
        self.0.cas.write().retain(|ca| !retired.contains(&ca.fingerprint()));
    }

    /// Returns the current signing CA, if this server already has its key.
    pub(crate) fn signer(&self, state: &State) -> Option<Arc<Ca>> {
        match state.ca_state() {
            None => self.all().into_iter().next(),
            Some(stored) => stored.trusted().first().and_then(|certificate| self.find(certificate)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{Nanos, Timestamp};

    #[test]
    fn finishing_one_rotation_keeps_the_key_of_the_next() {
        let cluster = "65e30dc8-a75f-419a-ab58-c9e0ec78e77a".parse().unwrap();
        let keys = [(); 3].map(|()| Ca::create(cluster, Timestamp(1 << 60), Nanos::from_secs(60)).unwrap());
        let [old, current, next] = keys.each_ref().map(|key| key.certificate().to_vec());
        let signers = Signers::new(keys.into(), |_| Ok(()));
        signers.retire(&[current.clone(), old.clone()], std::slice::from_ref(&current));
        assert_eq!([old, current, next].map(|certificate| signers.find(&certificate).is_some()), [false, true, true]);
    }
}
