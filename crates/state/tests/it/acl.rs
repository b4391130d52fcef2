//! ACL policies and tokens: writes, limits, lookup by hash, and snapshots.

use crate::support::Machine;
use floe_model::{
    Timestamp,
    acl::{Policy, Token, TokenKind},
};
use floe_state::{
    Command, Outcome, State, Table,
    acl::{ACL, AclChange, AclRefusal, MAX_POLICIES, MAX_TOKENS},
    command::Refusal,
};

fn change(m: &mut Machine, change: AclChange) -> Result<(), AclRefusal> {
    match m.run(Command::Acl(Box::new(change))).outcome {
        Outcome::Done => Ok(()),
        Outcome::Refused(Refusal::Acl(why)) => Err(why),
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
fn a_token_names_policies_that_are_there_and_keeps_its_secret() {
    let mut m = Machine::default();
    assert_eq!(Command::Acl(Box::new(policy("a"))).since(), ACL);
    assert_eq!(change(&mut m, AclChange::CreateToken(token("t", &["read"]))), Err(AclRefusal::NoSuchPolicy("read".to_owned())));
    change(&mut m, policy("read")).unwrap();
    change(&mut m, AclChange::CreateToken(token("t", &["read"]))).unwrap();
    let made = m.state.token("t").unwrap().clone();
    assert_eq!((made.create_index, m.state.table_index(Table::AclTokens)), (m.state.index(), m.state.index()));
    assert_eq!(m.state.token_by_hash("hash of t"), Some(&made));
    assert_eq!(m.state.rules(&made.policies).count(), 1);

    let wanted = Token { accessor: "t".to_owned(), hash: "another".to_owned(), kind: TokenKind::Management, ..Token::default() };
    change(&mut m, AclChange::UpdateToken(wanted)).unwrap();
    let now = m.state.token("t").unwrap();
    assert_eq!((now.hash.as_str(), now.kind, now.create_index), ("hash of t", TokenKind::Management, made.create_index));
    change(&mut m, AclChange::DeletePolicy { name: "read".to_owned() }).unwrap();
    assert_eq!(m.state.rules(&made.policies).count(), 0, "what a policy allowed goes with it");
    change(&mut m, AclChange::DeleteToken { accessor: "t".to_owned() }).unwrap();
    assert_eq!(m.state.token_by_hash("hash of t"), None);
    for gone in [AclChange::DeleteToken { accessor: "t".to_owned() }, AclChange::UpdateToken(token("t", &[]))] {
        assert_eq!(change(&mut m, gone), Err(AclRefusal::TokenNotFound));
    }
}

#[test]
fn the_first_management_token_is_made_once() {
    let mut m = Machine::default();
    let management = |accessor| Token { kind: TokenKind::Management, ..token(accessor, &[]) };
    let soon = Some(Timestamp(1_700_000_003_000_000_000));
    change(&mut m, AclChange::Bootstrap(Token { expires: soon, ..management("a") })).unwrap();
    assert_eq!(change(&mut m, AclChange::Bootstrap(management("b"))), Err(AclRefusal::Bootstrapped));
    change(&mut m, AclChange::Bootstrap(management("b"))).unwrap();
    assert!(m.state.token("a").is_none(), "its time was over");
}

#[test]
fn there_are_no_more_than_the_bounds() {
    let mut m = Machine::default();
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
fn snapshots_hold_them_and_redacted_ones_open_nothing() {
    let mut m = Machine::default();
    change(&mut m, policy("a")).unwrap();
    change(&mut m, AclChange::CreateToken(token("t", &["a"]))).unwrap();
    let again = State::decode(&m.state.encode()).unwrap();
    assert_eq!((again.digest(), again.token("t")), (m.state.digest(), m.state.token("t")));
    assert_eq!(again.policy("a"), m.state.policy("a"));
    let shown = m.state.redacted().unwrap();
    assert!(shown.token("t").is_some() && shown.token_by_hash("hash of t").is_none());
    assert!(!String::from_utf8_lossy(&shown.encode()).contains("hash of t"));
}
