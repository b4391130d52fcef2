//! Property tests that run plans for arbitrary clusters and inventories against a cluster model.

mod tailnet;

use crate::support::{Machine, declared, host, node, running, server};
use floe_inventory::{
    DeclaredCluster, Node, PlanError, Role, RunningCluster, Server, bootstrap_plan, diff, plan,
    plan::{Action, Step},
};
use floe_model::NodeStatus;
use proptest::{collection::vec, prelude::*, sample::select};
use std::collections::{BTreeMap, BTreeSet};

/// Applies a step to the cluster model. `departing` holds the IDs of the members that the plan removes.
fn apply_step(cluster: &mut RunningCluster, declared: &DeclaredCluster, newest: &str, step: &Step, departing: &[&str]) {
    match &step.action {
        Action::Secrets { .. } | Action::Tunnels { .. } | Action::KeepOpen { .. } | Action::Refresh { .. } => {}
        Action::Begin { hosts } => {
            for name in hosts {
                add_host(cluster, declared, newest, name);
            }
            cluster.servers[0].is_leader = true;
        }
        Action::Start { host, ids } | Action::Switch { host, ids, .. } => {
            let leads = cluster.servers.iter().any(|s| s.is_leader && ids.contains(&s.id));
            let could_lead = |s: &Server| s.is_voter && s.is_healthy && !s.is_leader && !departing.contains(&s.id.as_str());
            assert!(!leads || !cluster.servers.iter().any(could_lead), "leader {host} is switched although another server could lead");
            switch_host(cluster, declared, newest, host, ids);
        }
        Action::Join { host, old_ids, .. } => {
            assert!(cluster.servers.iter().all(|s| !old_ids.contains(&s.id)), "a server's identity is wiped while it is still a member");
            cluster.nodes.iter_mut().filter(|n| old_ids.contains(&n.id)).for_each(|n| n.status = NodeStatus::Down);
            add_host(cluster, declared, newest, host);
        }
        Action::AwaitVote { id, .. } => member(cluster, id).is_voter = true,
        Action::HandOver { to } => {
            cluster.servers.iter_mut().for_each(|s| s.is_leader = false);
            let next =
                cluster.servers.iter_mut().find(|s| s.name == *to && s.is_voter && s.is_healthy && !departing.contains(&s.id.as_str()));
            next.expect("the new leader is a healthy voter that stays").is_leader = true;
        }
        Action::RemoveServer { id, .. } => {
            assert!(!member(cluster, id).is_leader, "the leader is removed before transferring leadership");
            cluster.servers.retain(|s| s.id != *id);
        }
        Action::RemoveClient { id, .. } => cluster.nodes.iter_mut().find(|n| n.id == *id).unwrap().status = NodeStatus::Down,
    }
}

fn member<'a>(cluster: &'a mut RunningCluster, id: &str) -> &'a mut Server {
    cluster.servers.iter_mut().find(|s| s.id == id).unwrap()
}

/// Adds a new machine.
fn add_host(cluster: &mut RunningCluster, declared: &DeclaredCluster, version: &str, name: &str) {
    let (host, id) = (&declared.hosts[name], format!("new-{name}"));
    if host.role.is_server() {
        let endpoint = declared.endpoint(host);
        cluster.servers.push(Server { version: Some(version.to_owned()), is_voter: true, ..server(&id, name, &endpoint) });
    }
    if host.role.is_client() {
        cluster.nodes.push(node(&id, declared, host, version));
    }
}

fn switch_host(cluster: &mut RunningCluster, declared: &DeclaredCluster, version: &str, name: &str, ids: &[String]) {
    let host = &declared.hosts[name];
    for s in cluster.servers.iter_mut().filter(|s| ids.contains(&s.id)) {
        (s.name, s.address, s.is_healthy) = (name.to_owned(), declared.endpoint(host), true);
        s.version = s.version.take().map(|_| version.to_owned());
    }
    let node_index = cluster.nodes.iter().position(|n| ids.contains(&n.id));
    let status = if host.role.is_client() { NodeStatus::Ready } else { NodeStatus::Down };
    match node_index {
        Some(n) => cluster.nodes[n] = Node { status, ..node(&cluster.nodes[n].id.clone(), declared, host, version) },
        None if host.role.is_client() => cluster.nodes.push(node(&ids[0], declared, host, version)),
        None => {}
    }
}

/// Models the hosts' firewalls. A host admits the old members until it is switched to its new configuration, and the declared hosts
/// afterwards. The addresses in `opened` are admitted in both states.
struct Firewalls {
    before: BTreeSet<String>,
    declared: BTreeSet<String>,
    opened: BTreeSet<String>,
    switched: BTreeSet<String>,
}

impl Firewalls {
    fn new(declared: &DeclaredCluster, cluster: &RunningCluster) -> Self {
        let nodes = cluster.nodes.iter().filter_map(|n| n.address.clone());
        let before = cluster.servers.iter().map(|s| s.address.clone()).chain(nodes).map(|endpoint| ip(&endpoint)).collect();
        let declared = declared.hosts.values().map(|h| h.address.clone()).collect();
        Firewalls { before, declared, opened: BTreeSet::new(), switched: BTreeSet::new() }
    }

    fn apply(&mut self, step: &Step) {
        match &step.action {
            Action::KeepOpen { addresses } => self.opened.extend(addresses.iter().cloned()),
            Action::Start { host, .. } | Action::Switch { host, .. } | Action::Join { host, .. } => self.switched.extend([host.clone()]),
            Action::Refresh { hosts } => self.switched.extend(hosts.iter().cloned()),
            _ => {}
        }
        // The final refresh closes the extra addresses again.
        if matches!(step.action, Action::Refresh { .. }) && step.title.contains("Remove services.floe.firewallPeers") {
            self.opened.clear();
        }
    }

    /// Asserts that every remaining healthy server admits every other healthy agent.
    fn check(&self, cluster: &RunningCluster, departing: &[&str], step: &Step) {
        let servers = cluster.servers.iter().filter(|s| s.is_healthy).map(|s| (&s.id, ip(&s.address)));
        let nodes = cluster.nodes.iter().filter(|n| n.status == NodeStatus::Ready).filter_map(|n| Some((&n.id, ip(n.address.as_ref()?))));
        let agents: Vec<(&String, String)> = servers.chain(nodes).collect();
        for server in cluster.servers.iter().filter(|s| s.is_healthy && !departing.contains(&s.id.as_str())) {
            let admitted = if self.switched.contains(&server.name) { &self.declared } else { &self.before };
            for (id, address) in agents.iter().filter(|(id, _)| **id != server.id) {
                assert!(
                    admitted.contains(address) || self.opened.contains(address),
                    "after {step:#?} {} does not admit {id} at {address}",
                    server.name
                );
            }
        }
    }
}

fn ip(endpoint: &str) -> String {
    endpoint.rsplit_once(':').unwrap().0.to_owned()
}

/// The number of voters and of healthy voters.
fn voter_counts(cluster: &RunningCluster) -> (usize, usize) {
    (cluster.voters().count(), cluster.voters().filter(|s| s.is_healthy).count())
}

fn newest_version(cluster: &RunningCluster) -> &'static str {
    let is_in_use = |version: &&&str| {
        cluster.nodes.iter().any(|n| n.is_live() && n.version == **version)
            || cluster.servers.iter().any(|s| s.version.as_deref() == Some(**version))
    };
    VERSIONS.iter().rfind(is_in_use).unwrap_or(&VERSIONS[0])
}

/// Plans, applies each step, and checks the invariants after it.
fn check_plan(declared: &DeclaredCluster, before: &RunningCluster) {
    let plan = plan(declared, before).unwrap();
    assert_eq!(plan.steps.is_empty(), diff(declared, before).is_empty(), "{plan:#?}");
    let mut cluster = before.clone();
    let version = newest_version(before);
    let min_healthy = voter_counts(before).1.min(declared.servers().count());
    let removed_id = |step: &'_ Step| match &step.action {
        Action::RemoveServer { id, .. } => Some(id.clone()),
        _ => None,
    };
    let departing: Vec<String> = plan.steps.iter().filter_map(removed_id).collect();
    let departing: Vec<&str> = departing.iter().map(String::as_str).collect();
    let mut firewalls = Firewalls::new(declared, before);
    for step in &plan.steps {
        firewalls.apply(step);
        let (voters, _) = voter_counts(&cluster);
        apply_step(&mut cluster, declared, version, step, &departing);
        let (voters_after, healthy) = voter_counts(&cluster);
        firewalls.check(&cluster, &departing, step);
        assert!(voters_after.abs_diff(voters) <= 1, "{step:#?} changes {} voters", voters_after.abs_diff(voters));
        assert!(healthy > voters_after / 2, "after {step:#?} {healthy} of {voters_after} are healthy");
        assert!(healthy >= min_healthy, "after {step:#?} {healthy} are healthy, {min_healthy} required");
        assert_eq!((step.voters, step.may_fail), (voters_after, healthy - (voters_after / 2 + 1)), "{step:#?}");
        assert_eq!(cluster.servers.iter().filter(|s| s.is_leader && s.is_voter && s.is_healthy).count(), 1, "after {step:#?}");
    }
    assert_eq!(diff(declared, &cluster), [], "after {:#?} from {before:#?}", plan.steps);
    assert_eq!(replan(declared, &cluster), [], "there is nothing more to do");
}

fn replan(declared: &DeclaredCluster, cluster: &RunningCluster) -> Vec<Step> {
    plan(declared, cluster).unwrap().steps
}

/// Oldest first.
const VERSIONS: [&str; 3] = ["0.1.0", "0.2.0", "0.10.0"];
const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "x", "y"];

/// Distinct addresses, usually in order.
fn addresses(max: u8) -> impl Strategy<Value = Vec<u8>> {
    let all: Vec<u8> = (1..=max).collect();
    prop_oneof![2 => Just(all.clone()), 1 => Just(all).prop_shuffle()]
}

/// Up to six hosts, including at least one server.
fn any_declared() -> impl Strategy<Value = DeclaredCluster> {
    let roles = vec(select(vec![None, Some(Role::Server), Some(Role::Client), Some(Role::Both)]), 6);
    let addresses = addresses(9);
    let first = select(vec![Role::Server, Role::Both]);
    (roles, addresses, first, vec(select(vec!["dc1", "dc2"]), 6), 0..6_usize).prop_map(
        |(mut roles, addresses, first, dcs, server_index)| {
            if !roles.iter().flatten().any(|r| r.is_server()) {
                roles[server_index] = Some(first);
            }
            let hosts = roles.iter().enumerate().filter_map(|(n, role)| Some(host(NAMES[n], addresses[n], (*role)?, dcs[n])));
            declared(hosts.collect::<Vec<_>>())
        },
    )
}

/// Any cluster with quorum and a leader. Names may repeat; addresses are distinct.
fn any_running() -> impl Strategy<Value = RunningCluster> {
    let statuses = vec![NodeStatus::Ready, NodeStatus::Ready, NodeStatus::Initializing, NodeStatus::Down, NodeStatus::Disconnected];
    let machine = (
        select(NAMES.to_vec()),
        prop::option::of((any::<bool>(), prop::bool::weighted(0.8), select(vec![None, Some(VERSIONS[0]), Some(VERSIONS[1])]))),
        prop::option::of((select(statuses), select(vec!["dc1", "dc2"]), select(VERSIONS.to_vec()))),
    );
    let all = (vec(machine, 1..9), addresses(12), any::<bool>(), any::<prop::sample::Index>());
    all.prop_filter_map("no majority", |(mut machines, addresses, has_unique_names, leader)| {
        if has_unique_names {
            // One machine per name, at an address that the inventory is likely to use too.
            machines.sort_by_key(|m| m.0);
            machines.dedup_by_key(|m| m.0);
        }
        let address = |n: usize, name: &str| addresses[if has_unique_names { NAMES.iter().position(|o| *o == name).unwrap() } else { n }];
        let machines = machines.into_iter().enumerate();
        let mut cluster = running(machines.map(|(n, (name, server, node))| Machine { name, address: address(n, name), server, node }));
        let candidates: Vec<usize> =
            (0..cluster.servers.len()).filter(|n| cluster.servers[*n].is_voter && cluster.servers[*n].is_healthy).collect();
        if candidates.is_empty() {
            return None;
        }
        cluster.servers[candidates[leader.index(candidates.len())]].is_leader = true;
        let (voters, healthy) = voter_counts(&cluster);
        (healthy > voters / 2).then_some(cluster)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]

    #[test]
    fn any_cluster_converges_to_any_inventory(declared in any_declared(), running in any_running()) {
        check_plan(&declared, &running);
    }

    #[test]
    fn bootstrap_converges_to_any_inventory(declared in any_declared()) {
        let mut cluster = RunningCluster::default();
        let plan = bootstrap_plan(&declared);
        plan.steps.iter().for_each(|step| apply_step(&mut cluster, &declared, "0.1.0", step, &[]));
        prop_assert_eq!(diff(&declared, &cluster), []);
        prop_assert_eq!(replan(&declared, &cluster), []);
    }

    #[test]
    fn plan_is_independent_of_member_order(
        declared in any_declared(), running in any_running(), seed in any::<u64>()
    ) {
        let mut other = running.clone();
        other.servers.sort_by_key(|s| s.id.bytes().fold(seed, |h, b| h.wrapping_mul(31).wrapping_add(u64::from(b))));
        other.nodes.reverse();
        prop_assert_eq!(diff(&declared, &running), diff(&declared, &other));
        prop_assert_eq!(plan(&declared, &running).unwrap(), plan(&declared, &other).unwrap());
    }
}

#[test]
fn planning_needs_quorum_a_leader_and_the_same_region() {
    let declared = declared([host("a", 1, Role::Server, "dc1")]);
    let mut cluster = RunningCluster::default();
    for (n, name) in ["a", "b", "c"].into_iter().enumerate() {
        cluster.servers.push(Server { is_healthy: n == 0, is_voter: true, ..server(name, name, &format!("10.0.0.{}:4647", n + 1)) });
    }
    let missing = vec!["b".to_owned(), "c".to_owned()];
    let error = plan(&declared, &cluster).unwrap_err();
    assert_eq!(error, PlanError::NoQuorum { healthy: 1, voters: 3, needed: 2, missing });
    assert!(error.to_string().contains("nothing can be changed until b, c respond again"), "{error}");
    cluster.servers[1].is_healthy = true;
    assert_eq!(plan(&declared, &cluster), Err(PlanError::NoLeader));
    cluster.region = Some("mars".to_owned());
    assert!(plan(&declared, &cluster).unwrap_err().to_string().contains("select another cluster with -address"));
    assert_eq!(diff(&declared, &cluster)[0].what, "region");
}

#[test]
fn versions_are_compared_numerically() {
    let declared = declared([host("a", 1, Role::Both, "dc1"), host("b", 2, Role::Client, "dc1")]);
    let mut cluster = RunningCluster::default();
    apply_step(&mut cluster, &declared, "0.9.0", &bootstrap_plan(&declared).steps[0], &[]);
    apply_step(&mut cluster, &declared, "0.10.0", &bootstrap_plan(&declared).steps[1], &[]);
    let differences = diff(&declared, &cluster);
    assert_eq!(differences.len(), 1);
    let fields =
        (differences[0].host.as_str(), differences[0].what.as_str(), differences[0].declared.as_str(), differences[0].running.as_str());
    assert_eq!(fields, ("a", "version", "0.10.0", "0.9.0"));
}

#[test]
fn undeclared_node_meta_is_ignored() {
    let mut one = host("a", 1, Role::Both, "dc1");
    one.meta = BTreeMap::from([("rack".to_owned(), "r2".to_owned())]);
    one.tags = vec!["x".to_owned(), "y".to_owned()];
    let declared = declared([one]);
    let mut cluster = RunningCluster::default();
    bootstrap_plan(&declared).steps.iter().for_each(|step| apply_step(&mut cluster, &declared, "0.1.0", step, &[]));
    cluster.nodes[0].meta.insert("mine".to_owned(), "1".to_owned());
    assert_eq!(diff(&declared, &cluster), []);
    cluster.nodes[0].meta.insert("tags".to_owned(), "x".to_owned());
    assert_eq!((diff(&declared, &cluster)[0].what.as_str(), diff(&declared, &cluster)[0].declared.as_str()), ("meta.tags", "x,y"));
}
