//! Variables: check-and-set, counts per root key, limits and backups.

use crate::support::StateMachine;
use floe_model::{
    KeyId, Sealed, Variable, VariableKey,
    keyring::Wrapped,
    variable::{MAX_ITEMS_BYTES, pack},
};
use floe_state::{
    Change, Command, Outcome, State, Table,
    archive::{self, Origin},
    command::Refusal,
    keyring::{Activation, KeyState, KeyringChange, NewKey},
    variables::{MAX_ENCRYPTED_BYTES, Reencrypted, VariableChange, VariableRefusal},
};
use proptest::prelude::*;
use std::collections::BTreeMap;

fn key(path: &str) -> VariableKey {
    VariableKey { namespace: "default".into(), path: path.to_owned() }
}

fn key_id(n: usize) -> KeyId {
    KeyId::from(format!("key-{n}").as_str())
}

fn encrypted(n: usize, text: &str) -> Sealed {
    Sealed { key: key_id(n), nonce: vec![1; 24], bytes: text.as_bytes().to_vec() }
}

fn root_key(m: &mut StateMachine, n: usize, activation: Activation) {
    let after = m.state.active_root_key().map(|key| key.id.clone());
    let wraps = vec![Wrapped { kek: "file:a".to_owned(), bytes: vec![7; 40] }];
    let put = KeyringChange::Put(NewKey { id: key_id(n), wraps, after, activation });
    assert_eq!(m.run(Command::Keyring(Box::new(put))).outcome, Outcome::Done);
}

fn change(m: &mut StateMachine, change: VariableChange) -> Result<Outcome, VariableRefusal> {
    match m.run(Command::Variable(Box::new(change))).outcome {
        Outcome::Refused(Refusal::Variable(refusal)) => Err(refusal),
        Outcome::Refused(refusal) => panic!("{refusal}"),
        outcome => Ok(outcome),
    }
}

fn put(m: &mut StateMachine, path: &str, items: Sealed, check_index: Option<u64>) -> Result<Outcome, VariableRefusal> {
    change(m, VariableChange::Put { key: key(path), items, check_index })
}

fn delete(m: &mut StateMachine, path: &str, check_index: Option<u64>) -> Result<Outcome, VariableRefusal> {
    change(m, VariableChange::Delete { key: key(path), check_index })
}

fn row(m: &StateMachine, path: &str) -> Variable {
    (**m.state.variable(&key(path)).unwrap()).clone()
}

fn conflict(expected: u64, found: u64) -> Result<Outcome, VariableRefusal> {
    Err(VariableRefusal::Conflict { wanted: expected, found })
}

#[test]
fn check_index_must_match() {
    let mut m = StateMachine::default();
    root_key(&mut m, 1, Activation::Now);
    assert_eq!(put(&mut m, "a", encrypted(1, "x"), Some(9)), conflict(9, 0));
    let created = put(&mut m, "a", encrypted(1, "x"), Some(0)).unwrap();
    let first = row(&m, "a");
    assert_eq!(
        created,
        Outcome::Variable { create_index: first.create_index, create_time: first.create_time, modify_time: first.modify_time }
    );
    assert_eq!(put(&mut m, "a", encrypted(1, "y"), Some(0)), conflict(0, first.modify_index));
    assert_eq!(
        (row(&m, "a"), m.state.table_index(Table::Variables)),
        (first.clone(), first.modify_index),
        "a refused write changes nothing"
    );
    put(&mut m, "a", encrypted(1, "y"), Some(first.modify_index)).unwrap();
    let second = row(&m, "a");
    assert_eq!((second.create_index, second.items.bytes.as_slice()), (first.create_index, b"y".as_slice()));
    assert!(second.modify_index > first.modify_index);
    assert_eq!(delete(&mut m, "a", Some(first.modify_index)), conflict(first.modify_index, second.modify_index));
    delete(&mut m, "a", Some(second.modify_index)).unwrap();
    assert_eq!(m.state.table_index(Table::Variables), m.state.index());
    let before = m.state.table_index(Table::Variables);
    assert_eq!(delete(&mut m, "a", None), Ok(Outcome::Done), "deleting a missing variable succeeds");
    assert_eq!(m.state.table_index(Table::Variables), before, "the table index is unchanged");
}

#[test]
fn put_with_unknown_root_key_is_refused() {
    let mut m = StateMachine::default();
    assert_eq!(put(&mut m, "a", encrypted(1, "x"), None), Err(VariableRefusal::NoSuchKey(key_id(1))));
}

#[test]
fn reencryption_is_invisible_and_skips_newer_writes() {
    let mut m = StateMachine::default();
    root_key(&mut m, 1, Activation::Now);
    put(&mut m, "a", encrypted(1, "x"), None).unwrap();
    put(&mut m, "b", encrypted(1, "x"), None).unwrap();
    root_key(&mut m, 2, Activation::Full);
    let (a, b, index) = (row(&m, "a"), row(&m, "b"), m.state.table_index(Table::Variables));
    assert_eq!((m.state.root_key(&key_id(1)).unwrap().state, m.state.count_encrypted_with(&key_id(1))), (KeyState::Rekeying, 2));
    let reencrypt = |row: &Variable| Reencrypted { key: row.key.clone(), modify_index: row.modify_index, items: encrypted(2, "anew") };
    let update = VariableChange::Reseal(vec![reencrypt(&a)]);
    let applied = m.run(Command::Variable(Box::new(update)));
    assert!(applied.effects.changes.is_empty());
    assert_eq!(row(&m, "a"), Variable { items: encrypted(2, "anew"), ..a });
    assert_eq!(m.state.table_index(Table::Variables), index);
    // The other variable is written concurrently.
    put(&mut m, "b", encrypted(2, "newer"), None).unwrap();
    change(&mut m, VariableChange::Reseal(vec![reencrypt(&b)])).unwrap();
    assert_eq!(row(&m, "b").items, encrypted(2, "newer"));
    assert_eq!(m.state.root_key(&key_id(1)).unwrap().state, KeyState::Inactive, "everything is re-encrypted");
}

#[test]
fn write_with_inactive_key_restarts_rekeying() {
    let mut m = StateMachine::default();
    root_key(&mut m, 1, Activation::Now);
    root_key(&mut m, 2, Activation::Full);
    put(&mut m, "a", encrypted(1, "x"), None).unwrap();
    assert_eq!(m.state.root_key(&key_id(1)).unwrap().state, KeyState::Rekeying);
    delete(&mut m, "a", None).unwrap();
    assert_eq!(m.state.root_key(&key_id(1)).unwrap().state, KeyState::Inactive);
}

#[test]
fn variables_are_bounded() {
    let mut m = StateMachine::default();
    root_key(&mut m, 1, Activation::Now);
    let sized = |bytes: usize| Sealed { key: key_id(1), nonce: vec![], bytes: vec![0; bytes] };
    put(&mut m, "a", sized(MAX_ENCRYPTED_BYTES), None).unwrap();
    assert_eq!(put(&mut m, "a", sized(MAX_ENCRYPTED_BYTES + 1), None), Err(VariableRefusal::Large(MAX_ENCRYPTED_BYTES + 1)));
    // The largest allowed variable fits, even with worst-case JSON escaping.
    let worst = [("k".to_owned(), "\0".repeat(MAX_ITEMS_BYTES - 1))].into();
    assert!(pack(&worst).len() + 64 <= MAX_ENCRYPTED_BYTES);
    // 511 more reach the total size limit.
    for n in 1..512 {
        put(&mut m, &format!("a{n}"), sized(MAX_ENCRYPTED_BYTES), None).unwrap();
    }
    assert_eq!(put(&mut m, "b", sized(1), None), Err(VariableRefusal::NoRoom));
    put(&mut m, "a", sized(MAX_ENCRYPTED_BYTES - 1), None).unwrap();
    put(&mut m, "b", sized(1), None).unwrap();
    assert_eq!(put(&mut m, "b", sized(2), None), Err(VariableRefusal::NoRoom));
}

#[test]
fn backups_include_variables_and_redaction_drops_their_items() {
    let mut m = StateMachine::default();
    root_key(&mut m, 1, Activation::Now);
    put(&mut m, "a", encrypted(1, "the ciphertext"), None).unwrap();
    assert!(!m.state.is_empty(), "variables count as content");
    let decoded = State::decode(&m.state.encode()).unwrap();
    assert_eq!((decoded.digest(), decoded.count_encrypted_with(&key_id(1))), (m.state.digest(), 1));
    let bytes = archive::encode(&m.state, Origin::default()).unwrap();
    assert_eq!(archive::decode(&bytes).unwrap().state.variable(&key("a")), m.state.variable(&key("a")));
    let redacted = m.state.redacted().unwrap();
    let variable = redacted.variable(&key("a")).unwrap();
    assert_eq!((variable.items.bytes.len(), variable.items.nonce.len()), (0, 0));
    assert!(!redacted.encode().windows(14).any(|w| w == b"the ciphertext"));
}

#[test]
fn write_notifies_watchers() {
    let mut m = StateMachine::default();
    root_key(&mut m, 1, Activation::Now);
    let request = VariableChange::Put { key: key("a"), items: encrypted(1, "x"), check_index: None };
    assert_eq!(m.run(Command::Variable(Box::new(request))).effects.changes, [Change::Variable(key("a"))]);
}

#[derive(Clone, Debug)]
enum Action {
    Put { path: u8, is_current: bool },
    Delete(u8),
    Rotate { full: bool },
    Reencrypt(u8),
}

fn any_actions() -> impl Strategy<Value = Vec<Action>> {
    let action = prop_oneof![
        4 => (0u8..6, any::<bool>()).prop_map(|(path, is_current)| Action::Put { path, is_current }),
        1 => (0u8..6).prop_map(Action::Delete),
        1 => any::<bool>().prop_map(|full| Action::Rotate { full }),
        2 => (0u8..6).prop_map(Action::Reencrypt),
    ];
    prop::collection::vec(action, 0..60)
}

proptest! {
    /// For any history, the counts per root key match the rows, a key is rekeying only while it still encrypts data, and each variable
    /// holds its last written value.
    #[test]
    fn key_counts_match_the_rows(actions in any_actions()) {
        let mut m = StateMachine::default();
        root_key(&mut m, 1, Activation::Now);
        let (mut keys, mut model) = (1, BTreeMap::<String, String>::new());
        for (n, action) in actions.into_iter().enumerate() {
            match action {
                Action::Put { path, is_current } => {
                    let path = path.to_string();
                    let found = m.state.variable(&key(&path)).map_or(0, |row| row.modify_index);
                    let expected = if is_current { found } else { found + 1 };
                    let result = put(&mut m, &path, encrypted(keys, &n.to_string()), Some(expected));
                    prop_assert_eq!(result.is_ok(), is_current);
                    if is_current { model.insert(path, n.to_string()); }
                }
                Action::Delete(path) => {
                    delete(&mut m, &path.to_string(), None).unwrap();
                    model.remove(&path.to_string());
                }
                Action::Rotate { full } => {
                    keys += 1;
                    if keys > 60 { break; }
                    root_key(&mut m, keys, if full { Activation::Full } else { Activation::Now });
                }
                Action::Reencrypt(path) => {
                    if let Some(row) = m.state.variable(&key(&path.to_string())).cloned() {
                        let items = Sealed { key: key_id(keys), ..row.items.clone() };
                        change(&mut m, VariableChange::Reseal(vec![Reencrypted { key: row.key.clone(), modify_index: row.modify_index, items }])).unwrap();
                    }
                }
            }
            for root in m.state.root_keys() {
                let rows = m.state.variables().filter(|row| row.items.key == root.id).count();
                prop_assert_eq!(m.state.variables_encrypted_with(&root.id), rows);
                prop_assert!(root.state != KeyState::Rekeying || rows > 0, "{} has nothing to rekey", root.id);
            }
            let stored: BTreeMap<String, String> = m.state.variables()
                .map(|row| (row.key.path.clone(), String::from_utf8(row.items.bytes.clone()).unwrap())).collect();
            prop_assert_eq!(&stored, &model);
        }
        prop_assert_eq!(State::decode(&m.state.encode()).unwrap().digest(), m.state.digest());
    }
}
