//! Region links and federation tokens.

use crate::support::StateMachine;
use floe_model::Timestamp;
use floe_state::{
    Command, Digest, Outcome, State,
    archive::{self, Origin},
    command::{CLUSTER_VERSION, Refusal},
    regions::*,
    restore::{ArchiveChunk, Restore, StageRestore},
};

fn change(m: &mut StateMachine, change: RegionChange) -> Result<(), RegionRefusal> {
    match m.run(Command::Regions(Box::new(change))).outcome {
        Outcome::Done => Ok(()),
        Outcome::Refused(Refusal::Region(refusal)) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn link(name: &str, cluster: &str, ca: u8) -> RegionLink {
    RegionLink { name: name.to_owned(), cluster: cluster.to_owned(), cas: vec![vec![ca]], ..RegionLink::default() }
}

fn endpoint(address: &str) -> ServerEndpoint {
    ServerEndpoint { id: "s".to_owned(), name: "s1".to_owned(), address: address.to_owned(), ..ServerEndpoint::default() }
}

/// Creates a token that expires at the given log index, because the test clock advances by one second per command.
fn token(m: &mut StateMachine, hash: &str, index: i64) -> Result<(), RegionRefusal> {
    change(m, RegionChange::CreateToken { hash: hash.to_owned(), expires: Timestamp((1_700_000_000 + index) * 1_000_000_000) })
}

fn join(m: &mut StateMachine, link: RegionLink, token: Option<&str>) -> Result<(), RegionRefusal> {
    change(m, RegionChange::Join { link, token: token.map(str::to_owned) })
}

fn leave(m: &mut StateMachine, name: &str) -> Result<(), RegionRefusal> {
    change(m, RegionChange::Leave { name: name.to_owned() })
}

#[test]
fn region_changes_survive_a_snapshot() {
    let mut m = StateMachine::default();
    assert!(!m.state.encode().windows(12).any(|name| name == b"region_links"), "older servers write the same snapshot");
    token(&mut m, "t", 100).unwrap();
    join(&mut m, RegionLink { servers: vec![endpoint("a:1")], ..link("hel", "c", 1) }, None).unwrap();
    change(&mut m, RegionChange::PutServer(FederationServer { endpoint: endpoint("b:1"), peers: ["hel".to_owned()].into() })).unwrap();
    let decoded = State::decode(&m.state.encode()).unwrap();
    assert_eq!(decoded.region_link("hel"), m.state.region_link("hel"));
    assert!(decoded.region_link("hel").unwrap().declared, "a declaration adopts the link");
    assert_eq!(decoded.servers_declaring("hel"), ["s1"]);
    assert!(decoded.has_unused_region_token(Timestamp(0)));
}

#[test]
fn token_admits_one_region_and_allows_retries_only_while_it_is_linked() {
    let mut m = StateMachine::default();
    token(&mut m, "t", 100).unwrap();
    token(&mut m, "short", 3).unwrap();
    assert_eq!(join(&mut m, link("hel", "c", 1), Some("short")), Err(RegionRefusal::TokenUnknown));
    assert_eq!(join(&mut m, link("hel", "c", 1), Some("other")), Err(RegionRefusal::TokenUnknown));
    assert!(matches!(join(&mut m, link("a b", "c", 1), Some("t")), Err(RegionRefusal::Invalid { .. })), "a refusal keeps the token");
    assert_eq!(join(&mut m, link("hel", "c", 1), Some("t")), Ok(()));
    assert_eq!(join(&mut m, link("hel", "c", 1), Some("t")), Ok(()));
    let used = Err(RegionRefusal::TokenUsed("hel".to_owned()));
    assert_eq!(join(&mut m, link("ash", "d", 2), Some("t")), used);
    leave(&mut m, "hel").unwrap();
    assert_eq!(join(&mut m, link("hel", "c", 1), Some("t")), used);
    assert_eq!(leave(&mut m, "hel"), Err(RegionRefusal::NotLinked("hel".to_owned())));
}

#[test]
fn joining_never_changes_an_existing_link() {
    let mut m = StateMachine::default();
    join(&mut m, link("hel", "c", 1), None).unwrap();
    let before = m.state.region_link("hel").cloned();
    for other in [link("hel", "d", 2), link("hel", "c", 2)] {
        assert_eq!(join(&mut m, other, None), Err(RegionRefusal::NameTaken("hel".to_owned())));
    }
    assert!(matches!(join(&mut m, link("ash", "c", 1), None), Err(RegionRefusal::ClusterLinked { .. })));
    assert_eq!(join(&mut m, RegionLink { cas: vec![vec![1], vec![2]], ..link("hel", "c", 1) }, None), Ok(()));
    assert_eq!(m.state.region_link("hel").cloned(), before);
}

#[test]
fn updates_apply_only_forwards_and_to_the_same_cluster() {
    let mut m = StateMachine::default();
    join(&mut m, RegionLink { remote_index: 5, ..link("hel", "c", 1) }, None).unwrap();
    for (cluster, ca, remote_index, stored) in [("c", 2, 4, 1), ("d", 2, 9, 1), ("c", 2, 6, 2), ("c", 1, 5, 2)] {
        change(&mut m, RegionChange::Update(RegionLink { remote_index, ..link("hel", cluster, ca) })).unwrap();
        assert_eq!(m.state.region_link("hel").unwrap().cas, [[stored]]);
    }
    leave(&mut m, "hel").unwrap();
    assert!(change(&mut m, RegionChange::Update(RegionLink { remote_index: 9, ..link("hel", "c", 3) })).is_err());
    assert_eq!(m.state.region_links().count(), 0);
}

#[test]
fn limits_hold_at_and_beyond() {
    let mut m = StateMachine::default();
    (0..MAX_REGION_TOKENS).for_each(|n| token(&mut m, &n.to_string(), 102).unwrap());
    assert_eq!(token(&mut m, "over", 1_000), Err(RegionRefusal::TooManyTokens));
    assert_eq!(token(&mut m, "after expiry", 1_000), Ok(()));
    (0..MAX_REGION_LINKS).for_each(|n| join(&mut m, link(&n.to_string(), &n.to_string(), 1), None).unwrap());
    assert!(join(&mut m, link("over", "over", 1), None).is_err());
    let is_valid = |name: &str, servers| RegionLink { servers, ..link(name, "c", 1) }.validate().is_ok();
    let named = |name: String| vec![ServerEndpoint { name, ..endpoint("a:1") }];
    assert!(is_valid(&"n".repeat(MAX_REGION_NAME_BYTES), vec![endpoint("[::1]:1"); MAX_REGION_SERVERS]));
    assert!(is_valid("n", named("n".repeat(MAX_SERVER_TEXT_BYTES))));
    assert!(!is_valid(&"n".repeat(MAX_REGION_NAME_BYTES + 1), vec![]) && !is_valid("", vec![]) && !is_valid("..", vec![]));
    assert!(!is_valid("n", vec![endpoint("a:1"); MAX_REGION_SERVERS + 1]) && !is_valid("n", vec![endpoint("a/b:1")]));
    assert!(!is_valid("n", named("n".repeat(MAX_SERVER_TEXT_BYTES + 1))) && !is_valid("n", named("\x1b[2J".to_owned())));
}

#[test]
fn restore_keeps_the_current_links_and_revives_no_link_or_token() {
    let mut m = StateMachine::default();
    m.run(Command::SetClusterVersion { version: CLUSTER_VERSION });
    token(&mut m, "t", 100).unwrap();
    join(&mut m, link("hel", "c", 1), None).unwrap();
    let backup = archive::encode(&m.state, Origin::default()).unwrap();
    leave(&mut m, "hel").unwrap();
    join(&mut m, link("ash", "d", 2), Some("t")).unwrap();
    let (id, bytes) = ("r".to_owned(), ArchiveChunk::from(backup.as_slice()));
    m.run(Command::StageRestore(StageRestore { id: id.clone(), total: backup.len() as u64, at: 0, bytes }));
    let restore = Restore {
        id,
        cluster_id: String::new(),
        cluster_version: CLUSTER_VERSION,
        digest: Digest::default(),
        force: false,
        keeps_tokens: false,
    };
    assert!(matches!(m.run(Command::Restore(restore)).outcome, Outcome::Restored(_)));
    assert_eq!(m.state.region_links().map(|link| link.name.as_str()).collect::<Vec<_>>(), ["ash"]);
    assert_eq!(join(&mut m, link("hel", "c", 1), Some("t")), Err(RegionRefusal::TokenUsed("ash".to_owned())));
}
