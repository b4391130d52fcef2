//! Root keys: exactly one is active, keys in use are kept, and a restore removes none.

use crate::support::StateMachine;
use floe_model::{
    Timestamp,
    keyring::{KeyId, Sealed, Wrapped},
};
use floe_state::{
    Command, Digest, Outcome, State,
    archive::{self, Origin},
    command::{CLUSTER_VERSION, Refusal},
    keyring::{Activation, EncryptedCa, KeyState, KeyringChange, KeyringRefusal, MAX_ENCRYPTED_CAS, MAX_ROOT_KEYS, MAX_WRAPS, NewKey},
    restore::{ArchiveChunk, Restore, RestoreRefusal, StageRestore},
};
use proptest::prelude::*;
use std::collections::BTreeSet;

fn id(n: usize) -> KeyId {
    KeyId::from(format!("key-{n}").as_str())
}

fn wrap(kek: &str) -> Wrapped {
    Wrapped { kek: kek.to_owned(), bytes: vec![7; 40] }
}

fn active(m: &StateMachine) -> Option<KeyId> {
    m.state.active_root_key().map(|key| key.id.clone())
}

fn change(m: &mut StateMachine, change: KeyringChange) -> Result<(), KeyringRefusal> {
    match m.run(Command::Keyring(Box::new(change))).outcome {
        Outcome::Done => Ok(()),
        Outcome::Refused(Refusal::Keyring(refusal)) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn put(m: &mut StateMachine, n: usize, activation: Activation) -> Result<(), KeyringRefusal> {
    let after = active(m);
    change(m, KeyringChange::Put(NewKey { id: id(n), wraps: vec![wrap("file:a")], after, activation }))
}

fn store_ca(m: &mut StateMachine, certificate: &[u8], n: usize) -> Result<(), KeyringRefusal> {
    let key = Sealed { key: id(n), nonce: vec![1; 12], bytes: vec![2; 80] };
    change(m, KeyringChange::SealAuthority(EncryptedCa { certificate: certificate.to_vec(), key }))
}

fn state_of(m: &StateMachine, n: usize) -> KeyState {
    m.state.root_key(&id(n)).unwrap().state
}

#[test]
fn only_a_full_rotation_rekeys_existing_data() {
    let mut m = StateMachine::default();
    put(&mut m, 1, Activation::Now).unwrap();
    store_ca(&mut m, b"ca", 1).unwrap();
    put(&mut m, 2, Activation::Now).unwrap();
    assert_eq!((state_of(&m, 1), state_of(&m, 2)), (KeyState::Inactive, KeyState::Active));
    let in_use = KeyringRefusal::InUse { id: id(1), uses: 1 };
    assert_eq!(change(&mut m, KeyringChange::Delete { id: id(1), force: false }), Err(in_use));
    assert_eq!(change(&mut m, KeyringChange::Delete { id: id(2), force: true }), Err(KeyringRefusal::Active(id(2))));
    assert_eq!(store_ca(&mut m, b"ca", 1), Err(KeyringRefusal::NotActive(id(1))));
    put(&mut m, 3, Activation::Full).unwrap();
    assert_eq!((state_of(&m, 1), state_of(&m, 2)), (KeyState::Rekeying, KeyState::Inactive), "key 2 encrypts nothing");
    store_ca(&mut m, b"ca", 3).unwrap();
    assert_eq!(state_of(&m, 1), KeyState::Inactive, "everything is re-encrypted");
    change(&mut m, KeyringChange::Delete { id: id(1), force: false }).unwrap();
    assert_eq!(change(&mut m, KeyringChange::Delete { id: id(1), force: true }), Err(KeyringRefusal::NotFound(id(1))));
    put(&mut m, 4, Activation::Now).unwrap();
    change(&mut m, KeyringChange::Delete { id: id(3), force: true }).unwrap();
    assert_eq!(m.state.encrypted_cas().count(), 0, "undecryptable CA keys are removed");
}

#[test]
fn prepublished_key_becomes_active_only_when_published() {
    let mut m = StateMachine::default();
    put(&mut m, 1, Activation::At(Timestamp(i64::MAX))).unwrap();
    assert_eq!(state_of(&m, 1), KeyState::Active, "the first one is active at once");
    put(&mut m, 2, Activation::At(Timestamp(5))).unwrap();
    assert_eq!((active(&m), state_of(&m, 2)), (Some(id(1)), KeyState::Prepublished { publish: Timestamp(5) }));
    put(&mut m, 3, Activation::Full).unwrap();
    assert_eq!(state_of(&m, 2), KeyState::Prepublished { publish: Timestamp(5) }, "another rotation leaves the prepublished key unchanged");
    change(&mut m, KeyringChange::Publish { id: id(2) }).unwrap();
    assert_eq!((active(&m), state_of(&m, 3)), (Some(id(2)), KeyState::Inactive));
    change(&mut m, KeyringChange::Publish { id: id(2) }).unwrap();
    assert_eq!(change(&mut m, KeyringChange::Publish { id: id(3) }), Err(KeyringRefusal::NotPrepublished(id(3))));
}

#[test]
fn concurrent_rotation_is_refused() {
    let mut m = StateMachine::default();
    let new = |n, after| KeyringChange::Put(NewKey { id: id(n), wraps: vec![wrap("file:a")], after, activation: Activation::Now });
    change(&mut m, new(1, None)).unwrap();
    assert_eq!(change(&mut m, new(2, None)), Err(KeyringRefusal::OtherActive));
    change(&mut m, new(1, None)).expect("retry after a lost response");
    change(&mut m, new(2, Some(id(1)))).unwrap();
    change(&mut m, new(1, None)).expect("late retry");
    assert_eq!(active(&m), Some(id(2)));
}

#[test]
fn rewrap_only_adds_wraps() {
    let mut m = StateMachine::default();
    put(&mut m, 1, Activation::Now).unwrap();
    let rewrap = |m: &mut StateMachine, modify_index, keks: &[&str]| {
        change(m, KeyringChange::Rewrap { id: id(1), modify_index, wraps: keks.iter().map(|kek| wrap(kek)).collect() })
    };
    let keks = |m: &StateMachine| m.state.root_key(&id(1)).unwrap().wraps.iter().map(|w| w.kek.clone()).collect::<Vec<_>>();
    let index = m.state.root_key(&id(1)).unwrap().modify_index;
    rewrap(&mut m, index, &["age:x"]).unwrap();
    assert_eq!(keks(&m), ["file:a", "age:x"]);
    assert_eq!(rewrap(&mut m, index, &["file:b"]), Err(KeyringRefusal::Changed(id(1))));
    let index = m.state.root_key(&id(1)).unwrap().modify_index;
    let other = Wrapped { kek: "age:x".to_owned(), bytes: vec![9; 40] };
    change(&mut m, KeyringChange::Rewrap { id: id(1), modify_index: index, wraps: vec![other] }).unwrap();
    assert_eq!(m.state.root_key(&id(1)).unwrap().wraps[1], wrap("age:x"), "the existing wrap is kept");
    let many: Vec<String> = (0..MAX_WRAPS).map(|n| format!("file:{n}")).collect();
    let index = m.state.root_key(&id(1)).unwrap().modify_index;
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert_eq!(rewrap(&mut m, index, &many), Err(KeyringRefusal::WrapsTooLarge));
    rewrap(&mut m, index, &many[2..]).expect("exactly at the limit");
    assert_eq!(keks(&m).len(), MAX_WRAPS);
}

#[test]
fn keyring_limits_are_enforced() {
    let mut m = StateMachine::default();
    let bare = NewKey { id: id(0), wraps: Vec::new(), after: None, activation: Activation::Now };
    assert_eq!(change(&mut m, KeyringChange::Put(bare.clone())), Err(KeyringRefusal::NoWrap));
    let large = Wrapped { kek: "a".to_owned(), bytes: vec![0; 4097] };
    assert_eq!(change(&mut m, KeyringChange::Put(NewKey { wraps: vec![large], ..bare })), Err(KeyringRefusal::WrapsTooLarge));
    for n in 0..MAX_ROOT_KEYS {
        put(&mut m, n, Activation::Now).unwrap();
    }
    assert_eq!(put(&mut m, MAX_ROOT_KEYS, Activation::Now), Err(KeyringRefusal::TooMany));
    for n in 0..MAX_ENCRYPTED_CAS {
        store_ca(&mut m, &[u8::try_from(n).unwrap()], MAX_ROOT_KEYS - 1).unwrap();
    }
    assert_eq!(store_ca(&mut m, b"one more", MAX_ROOT_KEYS - 1), Err(KeyringRefusal::OtherAuthority));
    store_ca(&mut m, &[0], MAX_ROOT_KEYS - 1).expect("replacing an existing CA key");
    // A restore that would exceed the limit is refused, and changes nothing.
    let mut other = StateMachine::default();
    put(&mut other, 1000, Activation::Now).unwrap();
    let (before, refused) = (m.state.root_keys().count(), restore(&mut m, &backup(&other)));
    assert_eq!((refused, m.state.root_keys().count()), (Err(RestoreRefusal::RootKeys), before));
}

#[test]
fn retired_ca_keys_are_removed() {
    let mut m = StateMachine::default();
    put(&mut m, 1, Activation::Now).unwrap();
    store_ca(&mut m, b"old", 1).unwrap();
    m.run(Command::BeginRotation { present: b"old".to_vec(), next: b"new".to_vec() });
    store_ca(&mut m, b"new", 1).unwrap();
    assert_eq!(store_ca(&mut m, b"foreign", 1), Err(KeyringRefusal::OtherAuthority));
    for _ in 0..2 {
        assert_eq!(m.state.encrypted_cas().count(), 2, "both are kept until the rotation completes");
        let round = m.state.ca_state().unwrap().round;
        m.run(Command::AdvanceRotation { round });
    }
    assert!(m.state.encrypted_ca(b"old").is_none() && m.state.encrypted_ca(b"new").is_some());
}

fn backup(m: &StateMachine) -> Vec<u8> {
    archive::encode(&m.state, Origin { cluster_id: "here".to_owned(), ..Origin::default() }).unwrap()
}

fn restore(m: &mut StateMachine, bytes: &[u8]) -> Result<(), RestoreRefusal> {
    m.run(Command::SetClusterVersion { version: CLUSTER_VERSION });
    let id = format!("r{}", m.log.len());
    let stage = StageRestore { id: id.clone(), total: bytes.len() as u64, at: 0, bytes: ArchiveChunk::from(bytes) };
    m.run(Command::StageRestore(stage));
    let request =
        Restore { id, cluster_id: "here".to_owned(), cluster_version: 0, digest: Digest::default(), force: false, keeps_tokens: false };
    match m.run(Command::Restore(request)).outcome {
        Outcome::Restored(_) => Ok(()),
        Outcome::Refused(Refusal::Restore(refusal)) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

#[test]
fn restore_merges_keys_and_keeps_the_active_one() {
    let mut old = StateMachine::default();
    put(&mut old, 1, Activation::Now).unwrap();
    put(&mut old, 2, Activation::Now).unwrap();
    put(&mut old, 3, Activation::At(Timestamp(i64::MAX))).unwrap();
    store_ca(&mut old, b"ca", 2).unwrap();
    let bytes = backup(&old);
    assert_eq!(
        archive::decode(&bytes).unwrap().state.encrypted_ca(b"ca"),
        old.state.encrypted_ca(b"ca"),
        "the backup includes the encrypted CA"
    );
    let mut empty = StateMachine::default();
    restore(&mut empty, &bytes).unwrap();
    assert_eq!((active(&empty), empty.state.root_keys().count()), (Some(id(2)), 3));
    assert_eq!(empty.state.encrypted_cas().count(), 0, "another cluster's CA is not restored");
    let mut other = StateMachine::default();
    put(&mut other, 9, Activation::Now).unwrap();
    store_ca(&mut other, b"own", 9).unwrap();
    restore(&mut other, &bytes).unwrap();
    assert_eq!((active(&other), other.state.root_keys().count()), (Some(id(9)), 4));
    assert_eq!(state_of(&other, 2), KeyState::Inactive);
    assert!(other.state.encrypted_ca(b"own").is_some());
}

#[test]
fn a_redacted_backup_holds_no_keys() {
    let mut m = StateMachine::default();
    put(&mut m, 1, Activation::Now).unwrap();
    store_ca(&mut m, b"ca", 1).unwrap();
    let redacted = m.state.redacted().unwrap();
    assert_eq!((redacted.root_keys().count(), redacted.encrypted_cas().count()), (0, 0));
}

/// Checks the invariants that hold after every entry.
fn check(state: &State) {
    let actives = state.root_keys().filter(|key| key.state == KeyState::Active).count();
    assert_eq!(actives, usize::from(state.root_keys().count() > 0), "a non-empty keyring has exactly one active key");
    for encrypted in state.encrypted_cas() {
        assert!(state.root_key(&encrypted.key.key).is_some(), "every encrypted CA has its root key");
    }
    for key in state.root_keys().filter(|key| key.state == KeyState::Rekeying) {
        assert!(state.count_encrypted_with(&key.id) > 0, "a rekeying key still encrypts data");
    }
    assert_eq!(State::decode(&state.encode()).unwrap().digest(), state.digest(), "the state survives a snapshot");
}

#[derive(Clone, Debug)]
enum Step {
    Put(usize, Activation),
    Publish(usize),
    Delete(usize, bool),
    StoreCa(u8, usize),
    Save,
    Restore,
}

fn step() -> impl Strategy<Value = Step> {
    let activation = prop_oneof![Just(Activation::Now), Just(Activation::Full), Just(Activation::At(Timestamp(1)))];
    prop_oneof![
        4 => (0..12usize, activation).prop_map(|(n, activation)| Step::Put(n, activation)),
        2 => (0..12usize).prop_map(Step::Publish),
        2 => (0..12usize, any::<bool>()).prop_map(|(n, force)| Step::Delete(n, force)),
        4 => (0..3u8, 0..12usize).prop_map(|(ca, n)| Step::StoreCa(ca, n)),
        1 => Just(Step::Save),
        1 => Just(Step::Restore),
    ]
}

proptest! {
    #[test]
    fn keyring_invariants_hold_for_any_history(steps in proptest::collection::vec(step(), 0..60)) {
        let mut m = StateMachine::default();
        let mut saved = backup(&m);
        for step in steps {
            match step {
                Step::Put(n, activation) => drop(put(&mut m, n, activation)),
                Step::Publish(n) => drop(change(&mut m, KeyringChange::Publish { id: id(n) })),
                Step::Delete(n, force) => drop(change(&mut m, KeyringChange::Delete { id: id(n), force })),
                Step::StoreCa(ca, n) => drop(store_ca(&mut m, &[ca], n)),
                Step::Save => saved = backup(&m),
                Step::Restore => {
                    let ids = |state: &State| state.root_keys().map(|key| key.id.clone()).collect::<BTreeSet<_>>();
                    let (own, was_active) = (ids(&m.state), active(&m));
                    restore(&mut m, &saved).unwrap();
                    let all: BTreeSet<KeyId> = own.union(&ids(&archive::decode(&saved).unwrap().state)).cloned().collect();
                    assert_eq!(ids(&m.state), all, "the keys of both the cluster and the backup are kept");
                    assert!(was_active.is_none() || was_active == active(&m));
                }
            }
            check(&m.state);
        }
    }
}
