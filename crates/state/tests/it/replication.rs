//! Replication from the authoritative region, between two state machines.

use crate::support::{StateMachine, job};
use floe_model::{
    Job, JobType, Timestamp,
    acl::{AclRole, AuthMethod, BindingRule, Capability, Level, NamespaceRule, Policy, PolicyLink, Rules, Token},
    tenancy::{NamespaceCapabilities, NamespaceSpec, NodePool},
};
use floe_state::{
    Command, Digest, Outcome, State,
    acl::AclChange,
    archive::{self, Origin},
    auth::AuthChange,
    regions::{RegionChange, RegionLink},
    replication::{Batch, Kind, MAX_BATCH_BYTES, MAX_BATCH_CHANGES, Object, ReplicaStatus, ReplicationChange, Step},
    restore::{Restore, StageRestore},
    tenancy::TenancyChange,
};

/// `fsn`, which is authoritative, and `hel`, which is linked to it.
fn regions() -> [StateMachine; 2] {
    let [mut fsn, mut hel] = [(); 2].map(|()| StateMachine::default());
    // Start at different indexes, so that the regions generate different IDs.
    fsn.state.skip(1000);
    for region in [&mut fsn, &mut hel] {
        region.run(Command::SetClusterVersion { version: 14 });
    }
    let link = RegionLink { name: "fsn".to_owned(), ..RegionLink::default() };
    assert_eq!(hel.run(Command::Regions(Box::new(RegionChange::Join { link, token: None }))).outcome, Outcome::Done);
    [fsn, hel]
}

fn apply(batch: Batch) -> Command {
    Command::Replication(Box::new(ReplicationChange::Apply { region: "fsn".to_owned(), batch }))
}

fn next_batch(fsn: &StateMachine, hel: &StateMachine) -> Batch {
    fsn.state.shared_objects().next_batch(&hel.state.replica_manifest())
}

/// Replicates until the regions agree, and returns the size of each batch.
fn sync(fsn: &StateMachine, hel: &mut StateMachine) -> Vec<usize> {
    let mut sizes = Vec::new();
    while fsn.state.shared_objects().digest() != hel.state.replica_manifest().digest() {
        let batch = next_batch(fsn, hel);
        assert!(batch.check().is_ok() && !batch.steps.is_empty() && sizes.len() < 10, "{batch:?}");
        sizes.push(batch.steps.len());
        assert_eq!(hel.run(apply(batch)).outcome, Outcome::Done);
    }
    assert_eq!(State::decode(&hel.state.encode()).unwrap().digest(), hel.state.digest(), "replicas survive a restart");
    sizes
}

fn leave(hel: &mut StateMachine) {
    hel.run(Command::Regions(Box::new(RegionChange::Leave { name: "fsn".to_owned() })));
}

fn acl(m: &mut StateMachine, change: AclChange) -> Outcome {
    m.run(Command::Acl(Box::new(change))).outcome
}

fn auth(m: &mut StateMachine, change: AuthChange) -> Outcome {
    m.run(Command::Auth(Box::new(change))).outcome
}

fn tenancy(m: &mut StateMachine, change: TenancyChange) -> Outcome {
    m.run(Command::Tenancy(Box::new(change))).outcome
}

/// Writes a policy with this access to every namespace.
fn put_policy(m: &mut StateMachine, name: &str, level: Level) -> Outcome {
    let rule = NamespaceRule { policy: Some(level), ..NamespaceRule::default() };
    let rules = Rules { namespaces: [("*".to_owned(), rule)].into(), ..Rules::default() };
    acl(m, AclChange::PutPolicy(Policy { name: name.to_owned(), rules, ..Policy::default() }))
}

fn put_role(m: &mut StateMachine, name: &str, policy: &str) -> String {
    let role = AclRole { name: name.to_owned(), policies: vec![PolicyLink { name: policy.to_owned() }], ..AclRole::default() };
    let Outcome::Id(id) = auth(m, AuthChange::PutRole(role)) else { panic!("role {name} was refused") };
    id
}

fn put_method(m: &mut StateMachine, kind: &str) -> Outcome {
    auth(m, AuthChange::PutMethod(Box::new(AuthMethod { name: "idp".to_owned(), kind: kind.to_owned(), ..AuthMethod::default() }), None))
}

fn put_rule(m: &mut StateMachine) -> Outcome {
    auth(
        m,
        AuthChange::PutRule(BindingRule { auth_method: "idp".to_owned(), bind_type: "management".to_owned(), ..BindingRule::default() }),
    )
}

fn namespace(name: &str, description: &str) -> NamespaceSpec {
    NamespaceSpec { name: name.into(), description: description.to_owned(), ..NamespaceSpec::default() }
}

/// A token whose accessor and hash are both `id`.
fn local(id: &str, policies: &[&str]) -> Token {
    Token { accessor: id.to_owned(), hash: id.to_owned(), policies: policies.iter().map(ToString::to_string).collect(), ..Token::default() }
}

fn global(id: &str, policies: &[&str]) -> Token {
    Token { global: true, ..local(id, policies) }
}

fn create(m: &mut StateMachine, token: Token) {
    assert_eq!(acl(m, AclChange::CreateToken(token)), Outcome::Done);
}

fn revoke(m: &mut StateMachine, id: &str) -> Outcome {
    acl(m, AclChange::DeleteToken { accessor: id.to_owned() })
}

fn tokens(m: &StateMachine) -> Vec<&str> {
    m.state.tokens().map(|token| token.accessor.as_str()).collect()
}

/// The token's access to the jobs of a namespace.
fn access(m: &StateMachine, token: &str, namespace: &str) -> Level {
    let permissions = m.state.token_permissions(m.state.token(token).unwrap());
    match [Capability::ReadJob, Capability::SubmitJob].map(|capability| permissions.allows(namespace, capability)) {
        [_, true] => Level::Write,
        [true, false] => Level::Read,
        [false, false] => Level::Deny,
    }
}

fn status(m: &StateMachine, kind: Kind, id: &str) -> Option<ReplicaStatus> {
    m.state.replica(kind, id).map(|replica| replica.status)
}

/// Creates one object of each kind, and returns the role's ID.
fn populate(fsn: &mut StateMachine) -> String {
    put_policy(fsn, "ops", Level::Read);
    put_method(fsn, "JWT");
    put_rule(fsn);
    tenancy(fsn, TenancyChange::PutNamespace(namespace("shop", "")));
    tenancy(fsn, TenancyChange::PutNodePool(NodePool { name: "gpu".to_owned(), ..NodePool::default() }));
    create(fsn, global("g", &["ops"]));
    put_role(fsn, "oncall", "ops")
}

#[test]
fn a_region_without_replicas_has_no_such_tables() {
    let [mut fsn, _] = regions();
    populate(&mut fsn);
    assert!(fsn.state.table_digests().iter().all(|(table, _)| !table.starts_with("replica")), "other clusters keep their digests");
}

#[test]
fn every_kind_replicates_and_only_replication_changes_it() {
    let [mut fsn, mut hel] = regions();
    let role = populate(&mut fsn);
    create(&mut fsn, local("of-fsn", &["ops"]));
    create(&mut hel, global("of-hel", &["ops"]));
    assert_eq!(sync(&fsn, &mut hel), [7]);
    assert_eq!((tokens(&hel), hel.state.replication_source().unwrap().index), (vec!["g", "of-hel"], fsn.state.index()));
    assert_eq!([access(&hel, "g", "shop"), access(&hel, "of-hel", "shop")], [Level::Read; 2]);

    let rule = hel.state.binding_rules().next().unwrap().id.clone();
    for outcome in [
        put_policy(&mut hel, "ops", Level::Write),
        acl(&mut hel, AclChange::DeletePolicy { name: "ops".to_owned() }),
        acl(&mut hel, AclChange::UpdateToken(global("g", &["other"]))),
        acl(&mut hel, AclChange::CreateToken(global("g", &["other"]))),
        revoke(&mut hel, "g"),
        auth(&mut hel, AuthChange::DeleteRole(role.clone())),
        put_method(&mut hel, "OIDC"),
        put_rule(&mut hel),
        auth(&mut hel, AuthChange::DeleteRule(rule)),
        auth(&mut hel, AuthChange::DeleteMethod("idp".to_owned())),
        tenancy(&mut hel, TenancyChange::PutNamespace(namespace("shop", "other"))),
        tenancy(&mut hel, TenancyChange::DeleteNamespace("shop".into())),
        tenancy(&mut hel, TenancyChange::DeleteNodePool("gpu".to_owned())),
    ] {
        assert!(matches!(&outcome, Outcome::Refused(refusal) if refusal.to_string().contains("from region \"fsn\"")), "{outcome:?}");
    }
    assert_eq!(put_policy(&mut hel, "ops", Level::Read), Outcome::Done, "applying the same content is not a change");

    revoke(&mut fsn, "g");
    auth(&mut fsn, AuthChange::DeleteRole(role));
    auth(&mut fsn, AuthChange::DeleteMethod("idp".to_owned()));
    acl(&mut fsn, AclChange::DeletePolicy { name: "ops".to_owned() });
    tenancy(&mut fsn, TenancyChange::DeleteNamespace("shop".into()));
    tenancy(&mut fsn, TenancyChange::DeleteNodePool("gpu".to_owned()));
    assert_eq!(sync(&fsn, &mut hel), [1, 6], "the revocation travels first and alone");
    let remaining: Vec<_> = hel.state.counts().into_iter().filter(|(_, count)| *count > 0).collect();
    assert_eq!((remaining, tokens(&hel), hel.state.replicas().count()), (vec![("acl_tokens".to_owned(), 1)], vec!["of-hel"], 0));
}

#[test]
fn a_conflict_changes_no_permissions() {
    let [mut fsn, mut hel] = regions();
    for (name, upstream, own) in [("ops", Level::Read, Level::Write), ("ban", Level::Deny, Level::Read)] {
        put_policy(&mut fsn, name, upstream);
        put_policy(&mut hel, name, own);
    }
    put_policy(&mut fsn, "all", Level::Write);
    put_policy(&mut hel, "only-here", Level::Write);
    let (shared, clashing) = (put_role(&mut fsn, "shared", "ops"), put_role(&mut fsn, "oncall", "ops"));
    put_role(&mut hel, "oncall", "only-here");
    create(&mut fsn, global("direct", &["ops", "only-here"]));
    create(&mut fsn, global("banned", &["all", "ban"]));
    create(&mut fsn, Token { roles: vec![clashing.clone()], ..global("by-role", &[]) });
    create(&mut fsn, global("twin", &["all"]));
    create(&mut hel, local("twin", &["ban"]));
    create(&mut hel, local("own", &["ops"]));
    sync(&fsn, &mut hel);
    create(&mut hel, Token { roles: vec![shared], ..local("own-by-role", &[]) });
    let levels = ["direct", "banned", "by-role", "twin", "own", "own-by-role"].map(|token| access(&hel, token, "default"));
    assert_eq!(levels, [Level::Read, Level::Deny, Level::Read, Level::Read, Level::Write, Level::Read]);
    assert_eq!([status(&hel, Kind::Policy, "ops"), status(&hel, Kind::Role, &clashing)], [Some(ReplicaStatus::Conflict); 2]);

    acl(&mut fsn, AclChange::DeletePolicy { name: "ban".to_owned() });
    revoke(&mut fsn, "twin");
    sync(&fsn, &mut hel);
    assert_eq!(access(&hel, "twin", "default"), Level::Read, "own objects outlive their namesakes");
    leave(&mut hel);
    assert_eq!([access(&hel, "own", "default"), access(&hel, "own-by-role", "default")], [Level::Write, Level::Read]);
}

#[test]
fn binding_rules_wait_for_their_own_auth_method() {
    let [mut fsn, mut hel] = regions();
    populate(&mut fsn);
    put_method(&mut hel, "OIDC");
    sync(&fsn, &mut hel);
    assert_eq!((hel.state.auth_method("idp").unwrap().kind.as_str(), hel.state.binding_rules().count()), ("OIDC", 0));
    auth(&mut hel, AuthChange::DeleteMethod("idp".to_owned()));
    assert_eq!((hel.state.auth_method("idp").unwrap().kind.as_str(), hel.state.binding_rules().count()), ("JWT", 1));
}

#[test]
fn an_own_namespace_does_not_lift_restrictions_and_is_never_deleted() {
    let [mut fsn, mut hel] = regions();
    let capabilities = NamespaceCapabilities { disabled_task_drivers: vec!["raw_exec".to_owned()], ..NamespaceCapabilities::default() };
    let strict = NamespaceSpec { capabilities: Some(capabilities), ..namespace("strict", "") };
    for spec in [strict.clone(), namespace("plain", "upstream"), namespace("default", "upstream")] {
        tenancy(&mut fsn, TenancyChange::PutNamespace(spec));
    }
    for name in ["strict", "plain"] {
        tenancy(&mut hel, TenancyChange::PutNamespace(namespace(name, "own")));
    }
    put_policy(&mut fsn, "all", Level::Write);
    create(&mut fsn, global("g", &["all"]));
    sync(&fsn, &mut hel);
    let description = |m: &StateMachine, name: &str| m.state.namespace(&name.into()).unwrap().description.clone();
    assert_eq!([description(&hel, "plain"), description(&hel, "default")], ["own", "upstream"]);
    assert_eq!([access(&hel, "g", "strict"), access(&hel, "g", "plain")], [Level::Deny, Level::Write]);

    tenancy(&mut hel, TenancyChange::PutNamespace(strict));
    assert_eq!((status(&hel, Kind::Namespace, "strict"), access(&hel, "g", "strict")), (Some(ReplicaStatus::Adopted), Level::Write));
    tenancy(&mut fsn, TenancyChange::DeleteNamespace("strict".into()));
    sync(&fsn, &mut hel);
    assert!(hel.state.is_own(Kind::Namespace, "strict"));
}

#[test]
fn a_namespace_or_pool_in_use_stays_until_it_is_unused() {
    let [mut fsn, mut hel] = regions();
    populate(&mut fsn);
    sync(&fsn, &mut hel);
    let job = Job { namespace: "shop".into(), node_pool: "gpu".to_owned(), ..job("web", JobType::Service) };
    hel.register(job.clone());
    tenancy(&mut fsn, TenancyChange::DeleteNamespace("shop".into()));
    tenancy(&mut fsn, TenancyChange::DeleteNodePool("gpu".to_owned()));
    sync(&fsn, &mut hel);
    assert_eq!([status(&hel, Kind::Namespace, "shop"), status(&hel, Kind::NodePool, "gpu")], [Some(ReplicaStatus::Orphaned); 2]);
    assert!(hel.state.job(&job.key()).is_some() && !hel.state.has_unused_orphans());

    tenancy(&mut hel, TenancyChange::PutNodePool(NodePool { name: "gpu".to_owned(), ..NodePool::default() }));
    hel.run(Command::DeregisterJob { key: job.key(), purge: true, no_shutdown_delay: false });
    assert!(hel.state.has_unused_orphans());
    hel.run(Command::Replication(Box::new(ReplicationChange::Collect)));
    assert!(hel.state.namespace(&"shop".into()).is_none() && hel.state.is_own(Kind::NodePool, "gpu") && !hel.state.has_unused_orphans());
}

#[test]
fn leaving_revokes_credentials_and_keeps_the_rest() {
    let [mut fsn, mut hel] = regions();
    let role = populate(&mut fsn);
    let late = next_batch(&fsn, &hel);
    sync(&fsn, &mut hel);
    assert_eq!(hel.state.shared_objects().digest(), Digest::default(), "replicas are not shared further");
    leave(&mut hel);
    assert!(matches!(hel.run(apply(late)).outcome, Outcome::Refused(_)));
    assert_eq!([hel.state.tokens().count(), hel.state.auth_methods().count(), hel.state.binding_rules().count()], [0; 3]);
    for (kind, id) in [(Kind::Policy, "ops"), (Kind::Role, &role), (Kind::Namespace, "shop"), (Kind::NodePool, "gpu")] {
        assert!(hel.state.is_own(kind, id), "{kind} {id}");
    }
}

#[test]
fn a_deletion_still_arrives_after_leaving_and_joining_again() {
    let [mut fsn, mut hel] = regions();
    put_policy(&mut fsn, "ops", Level::Write);
    for region in [&mut fsn, &mut hel] {
        put_policy(region, "both", Level::Read);
    }
    sync(&fsn, &mut hel);
    create(&mut hel, local("own", &["ops"]));
    // The first link ends again before anything has replicated over it.
    for _ in 0..2 {
        leave(&mut hel);
        let link = RegionLink { name: "fsn".to_owned(), ..RegionLink::default() };
        hel.run(Command::Regions(Box::new(RegionChange::Join { link, token: None })));
    }
    sync(&fsn, &mut hel);
    for name in ["ops", "both"] {
        assert_eq!(acl(&mut fsn, AclChange::DeletePolicy { name: name.to_owned() }), Outcome::Done);
    }
    sync(&fsn, &mut hel);
    assert!(hel.state.policy("ops").is_none() && hel.state.is_own(Kind::Policy, "both"));
}

fn restore(m: &mut StateMachine, backup: &State) {
    let (bytes, id) = (archive::encode(backup, Origin::default()).unwrap(), format!("r{}", m.state.index()));
    m.run(Command::StageRestore(StageRestore { id: id.clone(), total: bytes.len() as u64, at: 0, bytes: bytes.as_slice().into() }));
    let request =
        Restore { id, cluster_id: String::new(), cluster_version: 14, digest: Digest::default(), force: true, keeps_tokens: false };
    assert!(matches!(m.run(Command::Restore(request)).outcome, Outcome::Restored(_)));
}

#[test]
fn a_restore_does_not_bring_back_revoked_tokens() {
    let [mut fsn, mut hel] = regions();
    populate(&mut fsn);
    create(&mut hel, local("own", &["ops"]));
    let before_joining = hel.state.clone();
    sync(&fsn, &mut hel);
    let backup = hel.state.clone();
    revoke(&mut fsn, "g");
    create(&mut fsn, global("new", &["ops"]));
    put_policy(&mut fsn, "ops", Level::Deny);
    sync(&fsn, &mut hel);
    for old in [&backup, &before_joining] {
        restore(&mut hel, old);
        assert_eq!((tokens(&hel), access(&hel, "own", "shop")), (vec!["new", "own"], Level::Deny));
        assert!(sync(&fsn, &mut hel).is_empty());
    }
    let [mut unlinked, _] = regions();
    restore(&mut unlinked, &backup);
    assert!(tokens(&unlinked) == ["own"] && unlinked.state.is_own(Kind::Policy, "ops") && unlinked.state.replication_source().is_none());
}

#[test]
fn expired_replicas_are_left_to_their_region() {
    let [mut fsn, mut hel] = regions();
    create(&mut fsn, Token { expires: Some(Timestamp(1)), ..global("g", &[]) });
    sync(&fsn, &mut hel);
    create(&mut hel, local("own", &[]));
    assert_eq!(hel.state.token("g").unwrap().expires, Some(Timestamp(1)));
    create(&mut fsn, local("sweep", &[]));
    sync(&fsn, &mut hel);
    assert_eq!(tokens(&hel), ["own"]);
}

#[test]
fn batches_are_bounded_and_validated() {
    let [mut fsn, mut hel] = regions();
    for number in 0..=MAX_BATCH_CHANGES {
        create(&mut fsn, global(&format!("t{number}"), &[]));
    }
    let mut batch = next_batch(&fsn, &hel);
    assert_eq!(batch.complete_at, None);
    batch.steps.push(Step::Remove(Kind::Token, "t".to_owned()));
    assert!(batch.check().is_err());
    assert_eq!(sync(&fsn, &mut hel), [MAX_BATCH_CHANGES, 1]);
    for name in ["a", "b", "c"] {
        acl(&mut fsn, AclChange::PutPolicy(Policy { name: name.to_owned(), text: " ".repeat(MAX_BATCH_BYTES / 2), ..Policy::default() }));
    }
    assert_eq!(sync(&fsn, &mut hel), [2, 1]);
    let built_in = NodePool { name: "all".to_owned(), ..NodePool::default() };
    for object in
        [Object::Token(local("t", &[]).into()), Object::NodePool(built_in.into()), Object::Namespace(namespace("a\nb", "").into())]
    {
        assert!(Batch { steps: vec![Step::Put(object, Digest::default())], complete_at: None }.check().is_err());
    }
}
