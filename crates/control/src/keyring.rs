//! Automatic root key maintenance on the leader.
//!
//! | condition | action |
//! |---|---|
//! | no root key, and a key-encryption key (KEK) is configured | create the first key |
//! | a prepublished key is due | publish it |
//! | the active key is halfway to rotation, and none is prepublished | prepublish the next key |
//! | a key in use is not wrapped by a configured KEK | add the wrap; wraps are never removed |
//! | a CA key is not encrypted, or is encrypted with an outdated key | encrypt it with the active key |
//! | variables are encrypted with an outdated key | re-encrypt them with the active key |
//! | a key has long been inactive, encrypts nothing, and no task may hold its tokens | delete it |
//!
//! A key is outdated if it is rekeying, has long been inactive, or is inactive in a crowded keyring.

use floe_model::{Nanos, Timestamp, keyring::KeyId};
use floe_state::{
    State,
    keyring::{Activation, KeyState, MAX_ROOT_KEYS, MAX_WRAPS, WrappedKey},
};
use std::collections::BTreeSet;

/// The minimum [`Config::rotation_threshold`]. Creating keys faster than inactive ones are deleted would fill the keyring.
pub const MIN_ROTATION_THRESHOLD: Nanos = Nanos::from_hours(1);
/// From this many keys on, inactive keys are emptied at once. Half of the limit leaves capacity for the keys of a restored snapshot.
const CROWDED_KEYS: usize = MAX_ROOT_KEYS / 2;

/// Root key lifetimes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// How long a key stays active before it is rotated.
    pub rotation_threshold: Nanos,
    /// How long a key stays inactive before its data is re-encrypted and it is deleted.
    pub gc_threshold: Nanos,
}

impl Default for Config {
    fn default() -> Self {
        Self { rotation_threshold: Nanos::from_hours(720), gc_threshold: Nanos::from_hours(1) }
    }
}

/// The keys available on the leader.
#[derive(Clone, Copy, Debug)]
pub struct LocalKeys<'a> {
    /// The IDs of the configured KEKs, if any.
    pub keks: &'a [String],
    /// The root keys that the leader has unwrapped.
    pub unwrapped: &'a BTreeSet<KeyId>,
    /// The DER certificates of the CAs whose private keys the leader has, starting with the initial CA.
    pub cas: &'a [Vec<u8>],
}

/// A keyring maintenance action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create a key.
    Create(Activation),
    /// Activate a prepublished key.
    Publish(KeyId),
    /// Wrap a root key with the configured KEKs that do not wrap it yet.
    Rewrap(KeyId),
    /// Encrypt the private key of the CA with this certificate.
    EncryptCa(Vec<u8>),
    /// Re-encrypt this key's variables with the active key.
    Reencrypt(KeyId),
    /// Delete a key.
    Delete(KeyId),
}

/// Returns the steps that are due, in execution order. A step that is not executed is reconsidered on the next call.
pub fn steps(state: &State, local: &LocalKeys<'_>, now: Timestamp, config: Config) -> Vec<Step> {
    let mut steps = Vec::new();
    let Some(active) = state.active_root_key() else {
        return if local.keks.is_empty() { steps } else { vec![Step::Create(Activation::Now)] };
    };
    let prepublished = || state.root_keys().filter_map(|key| publish_time(key).map(|at| (at, &key.id)));
    if let Some((_, id)) = prepublished().filter(|(at, _)| *at <= now).min() {
        steps.push(Step::Publish(id.clone()));
    } else if !local.keks.is_empty() && prepublished().next().is_none() {
        let next = active.since.plus(config.rotation_threshold);
        if active.since.plus(Nanos(config.rotation_threshold.0 / 2)) <= now {
            steps.push(Step::Create(Activation::At(next.max(now))));
        }
    }
    steps.extend(state.root_keys().filter(|key| lacks_wrap(state, key, local)).map(|key| Step::Rewrap(key.id.clone())));
    if local.unwrapped.contains(&active.id) {
        let outdated = outdated_keys(state, active, now, config);
        steps.extend(cas_to_encrypt(state, local, &outdated).map(Step::EncryptCa));
        let readable = outdated.intersection(local.unwrapped);
        steps.extend(readable.filter(|id| state.variables_encrypted_with(id) > 0).cloned().map(Step::Reencrypt));
    }
    let is_expired = |key: &WrappedKey| key.state == KeyState::Inactive && key.since.plus(config.gc_threshold) <= now;
    let expired =
        state.root_keys().filter(|key| is_expired(key) && state.count_encrypted_with(&key.id) == 0 && state.token_holder(key).is_none());
    steps.extend(expired.map(|key| Step::Delete(key.id.clone())));
    steps
}

/// The active and prepublished root keys that have no signing key for workload identities yet.
pub fn without_signing_key(state: &State) -> impl Iterator<Item = &KeyId> {
    let signs = |state: KeyState| matches!(state, KeyState::Active | KeyState::Prepublished { .. });
    state.root_keys().filter(move |key| signs(key.state) && key.signing.is_none()).map(|key| &key.id)
}

fn publish_time(key: &WrappedKey) -> Option<Timestamp> {
    if let KeyState::Prepublished { publish } = key.state { Some(publish) } else { None }
}

/// Whether the leader can and should wrap `key` with another KEK. Servers with other KEKs add their own wraps, and wraps are never removed,
/// so this converges.
fn lacks_wrap(state: &State, key: &WrappedKey, local: &LocalKeys<'_>) -> bool {
    let missing = local.keks.iter().filter(|kek| !key.is_wrapped_by(kek)).count();
    let is_in_use = key.state != KeyState::Inactive || state.count_encrypted_with(&key.id) > 0;
    missing > 0 && key.wraps.len() + missing <= MAX_WRAPS && is_in_use && local.unwrapped.contains(&key.id)
}

/// The trusted CAs whose private keys are available locally and need to be encrypted with the active key.
fn cas_to_encrypt<'a>(state: &'a State, local: &'a LocalKeys<'_>, outdated: &'a BTreeSet<KeyId>) -> impl Iterator<Item = Vec<u8>> {
    let is_trusted = move |position: usize, certificate: &[u8]| match state.ca_state() {
        None => position == 0,
        Some(known) => known.trusted().contains(&certificate),
    };
    let is_due = move |certificate: &[u8]| match state.encrypted_ca(certificate) {
        None => true,
        Some(encrypted) => state.root_key(&encrypted.key.key).is_none_or(|key| outdated.contains(&key.id)),
    };
    let due = local.cas.iter().enumerate().filter(move |(position, der)| is_trusted(*position, der) && is_due(der));
    due.map(|(_, certificate)| certificate.clone())
}

/// The keys whose data is due for re-encryption. Without that, each rotation would leave a key behind until the keyring is full.
fn outdated_keys(state: &State, active: &WrappedKey, now: Timestamp, config: Config) -> BTreeSet<KeyId> {
    let is_crowded = state.root_keys().count() >= CROWDED_KEYS;
    // A server may have only a KEK that does not wrap the active key, and would lose the data that it can read now.
    let keeps_readers = |key: &WrappedKey| key.wraps.iter().all(|wrap| active.is_wrapped_by(&wrap.kek));
    let outdated = state.root_keys().filter(|key| match key.state {
        KeyState::Rekeying => true,
        KeyState::Inactive => is_crowded || (key.since.plus(config.gc_threshold) <= now && keeps_readers(key)),
        KeyState::Active | KeyState::Prepublished { .. } => false,
    });
    outdated.map(|key| key.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{
        VariableKey,
        keyring::{Sealed, Wrapped},
    };
    use floe_state::{
        Command, Entry, Outcome, Stamp,
        keyring::{EncryptedCa, KeyringChange, NewKey},
        variables::{Reencrypted, VariableChange},
    };

    const HOUR: i64 = 3_600_000_000_000;

    fn variable(path: &str) -> VariableKey {
        VariableKey { namespace: "default".into(), path: path.to_owned() }
    }

    fn id(n: usize) -> KeyId {
        KeyId::from(format!("key-{n}").as_str())
    }

    fn keks(names: &[&str]) -> Vec<String> {
        names.iter().map(|&name| name.to_owned()).collect()
    }

    /// A simulated leader that executes every step, with a fake clock.
    struct Cluster {
        state: State,
        now: Timestamp,
        created: usize,
        unwrapped: BTreeSet<KeyId>,
        config: Config,
    }

    impl Cluster {
        fn new() -> Self {
            Self { state: State::default(), now: Timestamp(1), created: 0, unwrapped: BTreeSet::new(), config: Config::default() }
        }

        fn run(&mut self, change: KeyringChange) {
            assert_eq!(self.apply(Command::Keyring(Box::new(change))), Outcome::Done, "the state accepts every step");
        }

        fn apply(&mut self, command: Command) -> Outcome {
            let entry = Entry { stamp: Stamp { now: self.now, seed: (0, 0) }, command };
            self.state.apply(self.state.log_index() + 1, &entry).outcome
        }

        /// Writes a variable encrypted with `key`.
        fn put(&mut self, path: &str, key: &KeyId) {
            let (key, items) = (variable(path), Sealed { key: key.clone(), nonce: vec![], bytes: vec![1] });
            self.apply(Command::Variable(Box::new(VariableChange::Put { key, items, check_index: None })));
        }

        fn reencrypt(&mut self, old: &KeyId) {
            let (state, key) = (self.state.clone(), self.active());
            let encrypted = |v: &floe_model::Variable| Reencrypted {
                key: v.key.clone(),
                modify_index: v.modify_index,
                items: Sealed { key: key.clone(), nonce: vec![], bytes: vec![2] },
            };
            let all = state.variables().filter(|v| v.items.key == *old).map(|v| encrypted(v)).collect();
            self.apply(Command::Variable(Box::new(VariableChange::Reseal(all))));
        }

        fn steps(&self, keks: &[String], cas: &[Vec<u8>]) -> Vec<Step> {
            let local = LocalKeys { keks, unwrapped: &self.unwrapped, cas };
            steps(&self.state, &local, self.now, self.config)
        }

        fn create(&mut self, keks: &[String], activation: Activation) {
            self.created += 1;
            let (id, after) = (id(self.created), self.state.active_root_key().map(|key| key.id.clone()));
            let wraps = keks.iter().map(|kek| Wrapped { kek: kek.clone(), bytes: vec![1] }).collect();
            self.run(KeyringChange::Put(NewKey { id: id.clone(), wraps, after, activation }));
            self.unwrapped.insert(id);
        }

        /// Executes steps until none remain, and returns them.
        fn run_until_idle(&mut self, keks: &[String], cas: &[Vec<u8>]) -> Vec<Step> {
            let mut done = Vec::new();
            loop {
                let steps = self.steps(keks, cas);
                if steps.is_empty() {
                    return done;
                }
                for step in &steps {
                    match step.clone() {
                        Step::Create(activation) => self.create(keks, activation),
                        Step::Publish(id) => self.run(KeyringChange::Publish { id }),
                        Step::Rewrap(id) => {
                            let modify_index = self.state.root_key(&id).unwrap().modify_index;
                            let wraps = keks.iter().map(|kek| Wrapped { kek: kek.clone(), bytes: vec![1] }).collect();
                            self.run(KeyringChange::Rewrap { id, modify_index, wraps });
                        }
                        Step::EncryptCa(certificate) => {
                            let key = self.state.active_root_key().unwrap().id.clone();
                            let key = Sealed { key, nonce: vec![1], bytes: vec![1] };
                            self.run(KeyringChange::SealAuthority(EncryptedCa { certificate, key }));
                        }
                        Step::Reencrypt(id) => self.reencrypt(&id),
                        Step::Delete(id) => self.run(KeyringChange::Delete { id, force: false }),
                    }
                }
                done.extend(steps);
                assert!(done.len() < 50, "the steps converge: {done:?}");
            }
        }

        fn active(&self) -> KeyId {
            self.state.active_root_key().unwrap().id.clone()
        }
    }

    #[test]
    fn cluster_with_kek_creates_key_and_encrypts_ca() {
        let mut c = Cluster::new();
        let ca = vec![b"ca".to_vec(), b"other".to_vec()];
        assert_eq!(c.run_until_idle(&[], &ca), [], "no key is created without a KEK");
        assert_eq!(c.run_until_idle(&keks(&["a"]), &ca), [Step::Create(Activation::Now), Step::EncryptCa(b"ca".to_vec())]);
        assert_eq!(c.run_until_idle(&[], &ca), [], "removing the KEK undoes nothing");
    }

    #[test]
    fn keys_are_prepublished_and_rotated_on_schedule() {
        let mut c = Cluster::new();
        let (keks, ca) = (keks(&["a"]), vec![b"ca".to_vec()]);
        c.run_until_idle(&keks, &ca);
        let start = c.now;
        c.now = start.plus(Nanos(359 * HOUR));
        assert_eq!(c.run_until_idle(&keks, &ca), []);
        c.now = start.plus(Nanos(360 * HOUR));
        let publish = start.plus(Nanos(720 * HOUR));
        assert_eq!(c.steps(&[], &ca), [], "a leader without a KEK creates no key");
        assert_eq!(c.run_until_idle(&keks, &ca), [Step::Create(Activation::At(publish))]);
        c.now = Timestamp(publish.0 - 1);
        assert_eq!((c.run_until_idle(&keks, &ca), c.active()), (vec![], id(1)));
        c.now = publish;
        assert_eq!((c.run_until_idle(&keks, &ca), c.active()), (vec![Step::Publish(id(2))], id(2)));
        c.now = publish.plus(Nanos(24 * HOUR));
        assert_eq!(c.run_until_idle(&keks, &ca), [Step::EncryptCa(b"ca".to_vec()), Step::Delete(id(1))]);
        c.create(&keks, Activation::Full);
        assert_eq!(c.run_until_idle(&keks, &ca), [Step::EncryptCa(b"ca".to_vec())]);
        c.now = c.now.plus(Nanos(HOUR));
        assert_eq!(c.run_until_idle(&keks, &ca), [Step::Delete(id(2))]);
    }

    #[test]
    fn other_keks_add_wraps_and_remove_none() {
        let mut c = Cluster::new();
        let (a, b, both) = (keks(&["a"]), keks(&["b"]), keks(&["a", "b"]));
        c.run_until_idle(&a, &[]);
        assert_eq!(c.run_until_idle(&b, &[]), [Step::Rewrap(id(1))]);
        for keks in [&a, &b, &both, &a, &b] {
            assert_eq!(c.run_until_idle(keks, &[]), [], "alternating KEKs cause no further rewraps");
        }
        assert!(["a", "b"].iter().all(|kek| c.state.root_key(&id(1)).unwrap().is_wrapped_by(kek)));
        let only_c = keks(&["c"]);
        c.unwrapped.clear();
        assert_eq!(c.run_until_idle(&only_c, &[]), [], "a key that cannot be unwrapped cannot be rewrapped");
        // A KEK that is no longer configured does not wrap new keys.
        c.create(&b, Activation::Full);
        c.run_until_idle(&b, &[]);
        assert!(!c.state.root_key(&id(2)).unwrap().is_wrapped_by("a"));
    }

    #[test]
    fn years_of_rotations_leave_no_keys_behind() {
        let mut c = Cluster::new();
        for week in 0..400 {
            c.run_until_idle(&keks(&["a"]), &[b"ca".to_vec()]);
            assert!(c.state.root_keys().count() <= 2, "week {week}");
            c.put(&format!("v{week}"), &c.active());
            c.now = c.now.plus(Nanos(7 * 24 * HOUR));
        }
        assert!(c.created > MAX_ROOT_KEYS);
        assert_eq!(c.state.variables().filter(|v| c.state.root_key(&v.items.key).is_some()).count(), 400);
    }

    #[test]
    fn data_stays_readable_with_a_kek_that_the_active_key_lacks() {
        let mut c = Cluster::new();
        let (a, both) = (keks(&["a"]), keks(&["a", "b"]));
        c.run_until_idle(&both, &[]);
        c.put("x", &id(1));
        c.create(&a, Activation::Now);
        c.now = c.now.plus(Nanos(HOUR));
        assert_eq!(c.run_until_idle(&a, &[]), []);
        assert_eq!(c.run_until_idle(&both, &[]), [Step::Rewrap(id(2)), Step::Reencrypt(id(1)), Step::Delete(id(1))]);
    }

    #[test]
    fn only_full_rotation_reencrypts_variables_at_once() {
        let mut c = Cluster::new();
        let keks = keks(&["a"]);
        c.run_until_idle(&keks, &[]);
        c.put("x", &id(1));
        c.create(&keks, Activation::Now);
        assert_eq!(c.run_until_idle(&keks, &[]), [], "a plain rotation re-encrypts nothing");
        c.put("y", &id(2));
        c.create(&keks, Activation::Full);
        c.unwrapped.remove(&id(2));
        assert_eq!(c.run_until_idle(&keks, &[]), [Step::Reencrypt(id(1))], "a key that cannot be unwrapped is skipped");
        c.unwrapped.insert(id(2));
        assert_eq!(c.run_until_idle(&keks, &[]), [Step::Reencrypt(id(2))]);
        assert!(c.state.variables().all(|v| v.items.key == id(3)));
        // A lagging server encrypts with a key that has become inactive.
        c.put("z", &id(1));
        assert_eq!(c.run_until_idle(&keks, &[]), [Step::Reencrypt(id(1))]);
        c.now = c.now.plus(Nanos(HOUR));
        assert_eq!(c.run_until_idle(&keks, &[]), [Step::Delete(id(1)), Step::Delete(id(2))]);
    }

    #[test]
    fn keks_beyond_wrap_limit_are_skipped() {
        let mut c = Cluster::new();
        c.run_until_idle(&keks(&["a"]), &[]);
        let many: Vec<String> = (0..=MAX_WRAPS).map(|n| n.to_string()).collect();
        assert_eq!(c.run_until_idle(&many, &[]), []);
    }

    #[test]
    fn only_trusted_cas_are_encrypted() {
        let mut c = Cluster::new();
        let (keks, cas) = (keks(&["a"]), vec![b"old".to_vec(), b"new".to_vec(), b"foreign".to_vec()]);
        c.run_until_idle(&keks, &cas);
        let begin = Command::BeginRotation { present: b"old".to_vec(), next: b"new".to_vec() };
        c.state.apply(c.state.log_index() + 1, &Entry { stamp: Stamp::default(), command: begin });
        assert_eq!(c.run_until_idle(&keks, &cas), [Step::EncryptCa(b"new".to_vec())]);
        c.unwrapped.clear();
        c.create(&keks, Activation::Full);
        c.unwrapped.clear();
        assert_eq!(c.run_until_idle(&keks, &cas), [], "a key that cannot be unwrapped cannot encrypt");
        c.unwrapped.insert(c.active());
        assert_eq!(c.run_until_idle(&keks, &cas), [Step::EncryptCa(b"old".to_vec()), Step::EncryptCa(b"new".to_vec())]);
    }
}
