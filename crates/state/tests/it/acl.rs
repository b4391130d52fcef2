//! ACL policies and tokens: writes, limits, lookup by hash, and snapshots.

use crate::support::StateMachine;
use floe_model::{
    Timestamp,
    acl::{Policy, Token, TokenKind},
};
use floe_state::{
    Command, Outcome, State, Table,
    acl::{AclChange, AclRefusal, MAX_POLICIES, MAX_TOKENS},
    command::Refusal,
};

fn change(m: &mut StateMachine, change: AclChange) -> Result<(), AclRefusal> {
    match m.run(Command::Acl(Box::new(change))).outcome {
        Outcome::Done => Ok(()),
        Outcome::Refused(Refusal::Acl(refusal)) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn policy(name: &str) -> AclChange {
    AclChange::PutPolicy(Policy { name: name.to_owned(), text: "x".to_owned(), ..Policy::default() })
}

fn token(accessor: &str, policies: &[&str]) -> Token {
    let policies = policies.iter().map(|&name| name.to_owned()).collect();
    Token { accessor: accessor.to_owned(), hash: format!("hash of {accessor}"), policies, ..Token::default() }
}

#[test]
fn token_needs_existing_policies_and_keeps_its_secret() {
    let mut m = StateMachine::default();
    assert_eq!(change(&mut m, AclChange::CreateToken(token("t", &["read"]))), Err(AclRefusal::NoSuchPolicy("read".to_owned())));
    change(&mut m, policy("read")).unwrap();
    change(&mut m, AclChange::CreateToken(token("t", &["read"]))).unwrap();
    let created = m.state.token("t").unwrap().clone();
    assert_eq!((created.create_index, m.state.table_index(Table::AclTokens)), (m.state.index(), m.state.index()));
    assert_eq!(m.state.token_by_hash("hash of t"), Some(&created));
    assert_eq!(m.state.rules(&created.policies).count(), 1);

    let update = Token { accessor: "t".to_owned(), hash: "another".to_owned(), kind: TokenKind::Management, ..Token::default() };
    change(&mut m, AclChange::UpdateToken(update)).unwrap();
    let updated = m.state.token("t").unwrap();
    assert_eq!((updated.hash.as_str(), updated.kind, updated.create_index), ("hash of t", TokenKind::Management, created.create_index));
    change(&mut m, AclChange::DeletePolicy { name: "read".to_owned() }).unwrap();
    assert_eq!(m.state.rules(&created.policies).count(), 0, "deleting a policy removes its rules");
    change(&mut m, AclChange::DeleteToken { accessor: "t".to_owned() }).unwrap();
    assert_eq!(m.state.token_by_hash("hash of t"), None);
    for stale in [AclChange::DeleteToken { accessor: "t".to_owned() }, AclChange::UpdateToken(token("t", &[]))] {
        assert_eq!(change(&mut m, stale), Err(AclRefusal::TokenNotFound));
    }
}

#[test]
fn bootstrap_is_refused_while_a_management_token_exists() {
    let mut m = StateMachine::default();
    let management = |accessor| Token { kind: TokenKind::Management, ..token(accessor, &[]) };
    let soon = Some(Timestamp(1_700_000_003_000_000_000));
    change(&mut m, AclChange::Bootstrap(Token { expires: soon, ..management("a") })).unwrap();
    assert_eq!(change(&mut m, AclChange::Bootstrap(management("b"))), Err(AclRefusal::Bootstrapped));
    change(&mut m, AclChange::Bootstrap(management("b"))).unwrap();
    assert!(m.state.token("a").is_none(), "the expired token is removed");
}

#[test]
fn policy_and_token_limits_are_enforced() {
    let mut m = StateMachine::default();
    for n in 0..MAX_POLICIES {
        change(&mut m, policy(&n.to_string())).unwrap();
    }
    assert_eq!(change(&mut m, policy("more")), Err(AclRefusal::TooManyPolicies));
    change(&mut m, policy("0")).unwrap();
    for n in 0..MAX_TOKENS {
        change(&mut m, AclChange::CreateToken(token(&n.to_string(), &[]))).unwrap();
    }
    assert_eq!(change(&mut m, AclChange::CreateToken(token("more", &[]))), Err(AclRefusal::TooManyTokens));
}

#[test]
fn snapshots_keep_acls_and_redaction_invalidates_tokens() {
    let mut m = StateMachine::default();
    change(&mut m, policy("a")).unwrap();
    change(&mut m, AclChange::CreateToken(token("t", &["a"]))).unwrap();
    let decoded = State::decode(&m.state.encode()).unwrap();
    assert_eq!((decoded.digest(), decoded.token("t")), (m.state.digest(), m.state.token("t")));
    assert_eq!(decoded.policy("a"), m.state.policy("a"));
    let redacted = m.state.redacted().unwrap();
    assert!(redacted.token("t").is_some() && redacted.token_by_hash("hash of t").is_none());
    assert!(!String::from_utf8_lossy(&redacted.encode()).contains("hash of t"));
}
