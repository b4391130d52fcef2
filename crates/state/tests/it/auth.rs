//! Roles, auth methods, one-time tokens and locks. The test clock advances by one second per command.

use crate::support::StateMachine;
use floe_model::{
    Nanos, Sealed, Timestamp, VariableKey,
    acl::{AuthMethod, BindingRule, TextDuration, Token},
    keyring::Wrapped,
};
use floe_state::{
    Command, Outcome, State,
    acl::AclChange,
    auth::{AuthChange, AuthRefusal, MAX_AUTH_OBJECTS, OneTimeToken},
    keyring::{Activation, KeyringChange, NewKey},
    locks::{Lock, LockChange},
    variables::{VariableChange, VariableRefusal},
};

fn auth(machine: &mut StateMachine, change: AuthChange) -> Outcome {
    machine.run(Command::Auth(Box::new(change))).outcome
}

fn key() -> VariableKey {
    VariableKey { namespace: "default".into(), path: "a".to_owned() }
}

fn acquire(machine: &mut StateMachine, id: &str) -> bool {
    let lock = Lock { key: key(), id: id.to_owned(), ttl: Nanos::from_secs(3), delay: Nanos::from_secs(2), expires: Timestamp::NEVER };
    let items = Sealed { key: "k".into(), nonce: vec![1; 24], bytes: vec![2] };
    let outcome = machine.run(Command::Lock(Box::new(LockChange::Acquire { lock, items, keeps_items: true }))).outcome;
    matches!(outcome, Outcome::Variable { .. })
}

fn with_root_key() -> StateMachine {
    let (mut machine, wraps) = (StateMachine::default(), vec![Wrapped { kek: "file:a".to_owned(), bytes: vec![7; 40] }]);
    machine.run(Command::Keyring(Box::new(KeyringChange::Put(NewKey { id: "k".into(), wraps, after: None, activation: Activation::Now }))));
    machine
}

#[test]
fn a_token_without_roles_keeps_its_digest() {
    assert!(!serde_json::to_string(&Token::default()).unwrap().contains("roles"));
}

#[test]
fn lock_can_be_acquired_after_its_ttl_and_delay() {
    let mut machine = with_root_key();
    let renew = |machine: &mut StateMachine| machine.run(Command::Lock(Box::new(LockChange::Renew(key(), "a".to_owned())))).outcome;
    assert!(acquire(&mut machine, "a") && !acquire(&mut machine, "b"));
    assert_eq!(renew(&mut machine), Outcome::Done);
    let delete = Command::Variable(Box::new(VariableChange::Delete { key: key(), check_index: None }));
    assert_eq!(machine.run(delete).outcome, Outcome::Refused(VariableRefusal::Locked.into()));
    assert!(!acquire(&mut machine, "b"));
    assert_eq!(renew(&mut machine), Outcome::Refused(VariableRefusal::NotHeld.into()));
    assert_eq!([acquire(&mut machine, "b"), acquire(&mut machine, "b")], [false, true]);
}

#[test]
fn a_one_time_token_expires() {
    let mut machine = StateMachine::default();
    machine.run(Command::Acl(Box::new(AclChange::CreateToken(Token { accessor: "a".to_owned(), ..Token::default() }))));
    let expires = machine.log[0].1.stamp.now.plus(Nanos::from_secs(2));
    let token = OneTimeToken { hash: "h".to_owned(), accessor: "a".to_owned(), masked_secret: String::new(), expires };
    assert_eq!(auth(&mut machine, AuthChange::CreateOneTime(token)), Outcome::Done);
    assert_eq!(auth(&mut machine, AuthChange::UseOneTime("h".to_owned())), Outcome::Refused(AuthRefusal::OneTimeInvalid.into()));
}

#[test]
fn auth_limits_are_enforced_and_objects_survive_a_snapshot() {
    let mut machine = with_root_key();
    let method = |name: &str| {
        let max_token_ttl = TextDuration(Nanos::from_mins(5));
        AuthChange::PutMethod(
            Box::new(AuthMethod { name: name.to_owned(), is_default: true, max_token_ttl, ..AuthMethod::default() }),
            None,
        )
    };
    assert_eq!(auth(&mut machine, method("a")), Outcome::Done);
    assert_eq!(auth(&mut machine, method("b")), Outcome::Refused(AuthRefusal::SecondDefault("a".to_owned()).into()));
    let rule = AuthChange::PutRule(BindingRule { auth_method: "a".to_owned(), ..BindingRule::default() });
    assert!((0..MAX_AUTH_OBJECTS).all(|_| matches!(auth(&mut machine, rule.clone()), Outcome::Id(_))));
    assert_eq!(auth(&mut machine, rule), Outcome::Refused(AuthRefusal::TooMany("binding rule".to_owned()).into()));
    assert!(acquire(&mut machine, "a"));
    assert_eq!(State::decode(&machine.state.encode()).unwrap().digest(), machine.state.digest());
}
