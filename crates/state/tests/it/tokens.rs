//! Join tokens, initial servers and revocation.

use crate::support::{NODE, StateMachine, node};
use floe_model::{NodeStatus, Timestamp};
use floe_state::{
    Command, Outcome, State,
    command::Refusal,
    tokens::{BOOTSTRAP_WINDOW, JoinRole, MAX_INITIAL_SERVERS, MAX_JOIN_TOKENS, MAX_REVOKED_AGENTS},
};

/// The test clock's time before the first command. It advances by one second per command.
const START: i64 = 1_700_000_000_000_000_000;
const SECOND: i64 = 1_000_000_000;

fn create(m: &mut StateMachine, hash: &str, role: JoinRole, seconds: i64) -> Outcome {
    let expires = Timestamp(START + seconds * SECOND);
    m.run(Command::CreateJoinToken { hash: hash.to_owned(), role, expires }).outcome
}

fn join(m: &mut StateMachine, hash: &str, role: JoinRole, id: &str) -> Result<(), Refusal> {
    match m.run(Command::UseJoinToken { hash: hash.to_owned(), role, id: id.to_owned() }).outcome {
        Outcome::Done => Ok(()),
        Outcome::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

#[test]
fn token_admits_one_machine_and_allows_retries() {
    let mut m = StateMachine::default();
    create(&mut m, "h", JoinRole::Client, 100);
    assert_eq!(join(&mut m, "h", JoinRole::Server, "a"), Err(Refusal::JoinTokenRole { wanted: JoinRole::Server, given: JoinRole::Client }));
    assert_eq!(join(&mut m, "h", JoinRole::Client, "a"), Ok(()));
    assert_eq!(join(&mut m, "h", JoinRole::Client, "a"), Ok(()), "retry after a lost response");
    let before = m.state.encode();
    assert_eq!(join(&mut m, "h", JoinRole::Client, "b"), Err(Refusal::JoinTokenUsed("a".to_owned())));
    assert_eq!(join(&mut m, "other", JoinRole::Client, "b"), Err(Refusal::JoinTokenUnknown));
    let mut refused = State::decode(&before).unwrap();
    refused.skip(m.state.index());
    assert_eq!(m.state.encode(), refused.encode(), "refusals change nothing, and tokens are in the snapshot");
}

#[test]
fn token_expires() {
    let mut m = StateMachine::default();
    create(&mut m, "h", JoinRole::Server, 3);
    assert_eq!(join(&mut m, "h", JoinRole::Server, "a"), Ok(()), "second 2");
    assert_eq!(join(&mut m, "h", JoinRole::Server, "a"), Err(Refusal::JoinTokenExpired), "second 3");
    create(&mut m, "next", JoinRole::Server, 100);
    assert_eq!(m.state.join_tokens().map(|t| t.hash.as_str()).collect::<Vec<_>>(), ["next"], "expired tokens are removed");
}

#[test]
fn revoked_agent_cannot_rejoin() {
    let mut m = StateMachine::default();
    create(&mut m, "h", JoinRole::Server, 100);
    assert_eq!(m.run(Command::RefuseAgent { id: "a".to_owned() }).outcome, Outcome::Done);
    assert_eq!(join(&mut m, "h", JoinRole::Server, "a"), Err(Refusal::AgentRefused("a".to_owned())));
    let decoded = State::decode(&m.state.encode()).unwrap();
    assert!(decoded.is_agent_revoked("a") && !decoded.is_agent_revoked("b"));
    assert_eq!(m.run(Command::AcceptServer { id: "a".to_owned() }).outcome, Outcome::Done, "an operator can lift the revocation");
    assert!(!m.state.is_agent_revoked("a"));
    assert_eq!(join(&mut m, "h", JoinRole::Server, "b"), Ok(()));
}

#[test]
fn tokens_are_bounded() {
    let mut m = StateMachine::default();
    for n in 0..MAX_JOIN_TOKENS {
        assert_eq!(create(&mut m, &n.to_string(), JoinRole::Client, 1_000_000), Outcome::Done);
    }
    assert_eq!(create(&mut m, "one more", JoinRole::Client, 1_000_000), Outcome::Refused(Refusal::TooManyJoinTokens));
}

#[test]
fn used_tokens_leave_room_for_more_from_version_14() {
    let mut m = StateMachine::default();
    for n in 0..MAX_JOIN_TOKENS {
        create(&mut m, &n.to_string(), JoinRole::Client, 1_000_000);
    }
    assert_eq!(join(&mut m, "0", JoinRole::Client, "a"), Ok(()));
    let full = Outcome::Refused(Refusal::TooManyJoinTokens);
    assert_eq!(create(&mut m, "next", JoinRole::Client, 1_000_000), full);
    m.run(Command::SetClusterVersion { version: 14 });
    assert_eq!(["next", "last"].map(|hash| create(&mut m, hash, JoinRole::Client, 1_000_000)), [Outcome::Done, full]);
}

fn bootstrap(m: &mut StateMachine, servers: &[&str]) -> Outcome {
    m.run(Command::BeginFounding { founders: servers.iter().map(|id| (*id).to_owned()).collect() }).outcome
}

fn admit(m: &mut StateMachine, hash: &str, id: &str) -> Outcome {
    m.run(Command::AdmitFounder { hash: hash.to_owned(), id: id.to_owned() }).outcome
}

#[test]
fn each_initial_server_joins_with_its_own_token() {
    let mut m = StateMachine::default();
    assert_eq!(
        admit(&mut m, "h", "b"),
        Outcome::Refused(Refusal::NotFounder("b".to_owned())),
        "there are no initial servers before bootstrap"
    );
    assert_eq!(bootstrap(&mut m, &["a", "b"]), Outcome::Done);
    assert_eq!(bootstrap(&mut m, &["a", "c"]), Outcome::Done, "a repeated bootstrap succeeds");
    assert_eq!(admit(&mut m, "hc", "c"), Outcome::Refused(Refusal::NotFounder("c".to_owned())), "the initial servers are unchanged");
    assert_eq!(admit(&mut m, "hb", "b"), Outcome::Done);
    assert_eq!(admit(&mut m, "hb", "b"), Outcome::Done, "retry after a lost response");
    assert_eq!(join(&mut m, "hb", JoinRole::Server, "a"), Err(Refusal::JoinTokenUsed("b".to_owned())));
    assert_eq!(join(&mut m, "hb", JoinRole::Server, "b"), Ok(()));
    let mut decoded = State::decode(&m.state.encode()).unwrap();
    assert_eq!(decoded.initial_servers(), m.state.initial_servers());
    decoded.skip(m.state.index());
    assert_eq!(decoded.encode(), m.state.encode());
    m.run(Command::RefuseAgent { id: "b".to_owned() });
    assert_eq!(admit(&mut m, "hb", "b"), Outcome::Refused(Refusal::AgentRefused("b".to_owned())));
}

#[test]
fn bootstrap_window_closes_after_a_day() {
    let mut m = StateMachine::default();
    bootstrap(&mut m, &["a", "b"]);
    let until = m.state.initial_servers().unwrap().until;
    assert_eq!(until, Timestamp(START + SECOND).plus(BOOTSTRAP_WINDOW));
    let seconds = BOOTSTRAP_WINDOW.0 / SECOND;
    m.state.skip(u64::try_from(seconds).unwrap() - 1);
    assert_eq!(admit(&mut m, "hb", "b"), Outcome::Done, "the last second of the bootstrap window");
    assert_eq!(admit(&mut m, "hb", "b"), Outcome::Refused(Refusal::FoundingOver));
    assert_eq!(join(&mut m, "hb", JoinRole::Server, "b"), Err(Refusal::JoinTokenExpired));
}

#[test]
fn initial_servers_are_bounded() {
    let ids: Vec<String> = (0..=MAX_INITIAL_SERVERS).map(|n| n.to_string()).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    assert_eq!(bootstrap(&mut StateMachine::default(), &ids), Outcome::Refused(Refusal::TooManyFounders(MAX_INITIAL_SERVERS + 1)));
    assert_eq!(bootstrap(&mut StateMachine::default(), ids.split_last().unwrap().1), Outcome::Done);
}

fn revoke_client(m: &mut StateMachine, id: &str) -> Outcome {
    m.run(Command::RefuseClient { id: id.to_owned() }).outcome
}

#[test]
fn revoked_client_is_down_and_cannot_rejoin() {
    let mut m = StateMachine::with_node();
    create(&mut m, "h", JoinRole::Client, 100);
    assert!(matches!(revoke_client(&mut m, NODE), Outcome::Evals(_)));
    assert_eq!(m.state.node(&NODE.into()).unwrap().status, NodeStatus::Down);
    assert_eq!(join(&mut m, "h", JoinRole::Client, NODE), Err(Refusal::AgentRefused(NODE.to_owned())));
    let registered = m.run(Command::RegisterNode { node: Box::new(node(NODE)) }).outcome;
    assert_eq!(registered, Outcome::Refused(Refusal::AgentRefused(NODE.to_owned())), "forwarded by a server that missed the revocation");
    let decoded = State::decode(&m.state.encode()).unwrap();
    assert!(decoded.is_agent_revoked(NODE) && !decoded.is_server_revoked(NODE));
    m.run(Command::AcceptServer { id: NODE.to_owned() });
    assert!(m.state.is_agent_revoked(NODE), "only server revocations can be lifted");
    assert_eq!(revoke_client(&mut m, "never seen"), Outcome::Evals(Vec::new()));
    assert!(m.state.is_agent_revoked("never seen"));
}

#[test]
fn servers_and_clients_share_the_revocation_limit() {
    let mut m = StateMachine::default();
    for n in 0..MAX_REVOKED_AGENTS - 1 {
        revoke_client(&mut m, &n.to_string());
    }
    assert_eq!(m.run(Command::RefuseAgent { id: "server".to_owned() }).outcome, Outcome::Done);
    assert_eq!(revoke_client(&mut m, "one more"), Outcome::Refused(Refusal::TooManyRefusedAgents));
    assert_eq!(revoke_client(&mut m, "0"), Outcome::Evals(Vec::new()), "revoking an already revoked client succeeds at the limit");
}
