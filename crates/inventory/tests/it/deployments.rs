//! Tests the steps of `floe cluster apply`.

use crate::support::{declared, host, node, server};
use floe_inventory::{
    DeclaredCluster, Role, RunningCluster, Server,
    deploy::{DeployError, Facts, Machine, Step, System, Target, deploy, may_stop, repair},
};
use floe_model::NodeStatus;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// An inventory, the cluster, and the machines. A host's name is one letter, which also determines its address.
struct Scenario {
    declared: DeclaredCluster,
    running: RunningCluster,
    machines: BTreeMap<String, Machine>,
}

/// Builds an inventory with one host per letter. An upper-case letter is both server and client; a lower-case letter is a client.
fn inventory(hosts: &str) -> DeclaredCluster {
    let role = |letter: u8| if letter.is_ascii_uppercase() { Role::Both } else { Role::Client };
    let name = |letter: u8| char::from(letter).to_ascii_lowercase().to_string();
    let mut declared = declared(hosts.bytes().map(|letter| host(&name(letter), letter.to_ascii_lowercase(), role(letter), "dc1")));
    declared.cluster.host_secret_file = Some("/etc/floe/host-secret".to_owned());
    declared
}

fn system(path: &str, kernel: &str, unit: &str) -> System {
    System { path: path.to_owned(), boot_parts: vec![kernel.to_owned()], agent_unit: unit.to_owned(), ..System::default() }
}

/// A healthy cluster of the hosts in `from`, led by the first, and the inventory `to`. Hosts that are only in `to` have no system
/// installed.
fn scenario(from: &str, to: &str) -> Scenario {
    let (before, old) = (inventory(from), system("old", "k1", "u1"));
    let member = |(n, h): (usize, &floe_inventory::Host)| Server {
        is_voter: true,
        is_leader: n == 0,
        ..server(&h.name, &h.name, &before.endpoint(h))
    };
    let nodes = before.hosts.values().map(|h| node(&h.name, &before, h, "1")).collect();
    let running = RunningCluster {
        primaries: std::collections::BTreeSet::new(),
        region: None,
        servers: before.servers().enumerate().map(member).collect(),
        nodes,
    };
    let admits = before.hosts.values().map(|h| (h.name.clone(), if h.role.is_server() { "server" } else { "client" }.to_owned()));
    let (current, default, booted) = (old.clone(), old.clone(), old.clone());
    let joined =
        Facts { is_installed: true, has_joined: true, admitted_hosts: admits.collect(), current, default, booted, ..Facts::default() };
    let declared = inventory(to);
    let machine = |name: &String| {
        let facts = if before.hosts.contains_key(name) { joined.clone() } else { Facts::default() };
        (name.clone(), Machine { facts, target: Target { system: old.clone(), boot_bytes: 50 << 20 } })
    };
    Scenario { machines: declared.hosts.keys().map(machine).collect(), declared, running }
}

impl Scenario {
    fn target(mut self, kernel: &str, unit: &str) -> Self {
        self.machines.values_mut().for_each(|machine| machine.target.system = system("new", kernel, unit));
        self
    }

    fn down(mut self, name: &str) -> Self {
        self.running.servers.iter_mut().filter(|s| s.name == name).for_each(|s| s.is_healthy = false);
        self.running.nodes.iter_mut().filter(|n| n.name == name).for_each(|n| n.status = NodeStatus::Down);
        self
    }

    fn facts(mut self, name: &str, change: impl FnOnce(&mut Facts)) -> Self {
        change(&mut self.machines.get_mut(name).unwrap().facts);
        self
    }

    fn skip(mut self, name: &str) -> Self {
        self.machines.remove(name);
        self
    }

    fn plan(&self) -> Result<floe_inventory::deploy::Deployment, DeployError> {
        deploy(&self.declared, Some(&self.running).filter(|running| !running.servers.is_empty()), &self.machines)
    }

    fn steps(&self) -> String {
        let label = |step: &Step| match step {
            Step::Install { host } => format!("install-{host}"),
            Step::Activate(a) => {
                let verb = if a.reboot {
                    "reboot"
                } else if a.restarts_agent {
                    "restart"
                } else {
                    "switch"
                };
                format!("{}{verb}-{}", if a.drain { "drain+" } else { "" }, a.host)
            }
            Step::Repair { host, .. } => format!("repair-{host}"),
            Step::Join { host } => format!("join-{host}"),
            Step::Undrain { host, .. } => format!("undrain-{host}"),
            Step::Remove { host, drain, .. } => format!("{}remove-{host}", if *drain { "drain+" } else { "" }),
            Step::Finalize => "finalize".to_owned(),
            Step::Jobs => "jobs".to_owned(),
        };
        self.plan().unwrap().steps.iter().map(label).collect::<Vec<_>>().join(" ")
    }

    fn assert_refused(&self, message: &str) {
        let error = self.plan().unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn cluster_bootstraps_grows_and_shrinks() {
    assert_eq!(scenario("", "aB").steps(), "install-a install-b join-b join-a");
    assert_eq!(scenario("A", "ABC").target("k1", "u2").steps(), "install-b install-c restart-a join-b join-c");
    assert_eq!(scenario("ABCd", "ABCd").steps(), "");
    assert_eq!(scenario("ABCd", "B").target("k1", "u2").steps(), "drain+remove-d drain+remove-c drain+remove-a restart-b");
}

#[test]
fn a_changed_notification_secret_restarts_no_agent() {
    assert_eq!(scenario("ABC", "ABC").facts("b", |facts| facts.lacks_notification_secrets = true).steps(), "switch-b");
    assert_eq!(scenario("ABC", "ABC").facts("b", |facts| facts.lacks_secrets = true).steps(), "restart-b");
}

#[test]
fn a_replaced_host_stays_reachable_until_its_successor_has_joined() {
    let scenario = scenario("ABC", "ABD").target("k1", "u1");
    assert_eq!(scenario.steps(), "install-d switch-b switch-a join-d drain+remove-c");
    assert_eq!(scenario.plan().unwrap().keep_open, ["10.0.0.99"]);
    assert_eq!(scenario.down("c").steps(), "remove-c install-d switch-b switch-a join-d");
}

#[test]
fn a_wiped_server_rejoins_before_the_others_restart() {
    let wiped = || scenario("ABC", "ABC").target("k1", "u2").facts("c", |facts| *facts = Facts::default());
    assert_eq!(wiped().down("c").steps(), "remove-c install-c join-c restart-b restart-a");
    wiped().assert_refused("c is healthy in the cluster");
}

#[test]
fn only_reboots_drain_and_the_leader_is_upgraded_last() {
    let same = || scenario("ABCd", "ABCd");
    assert_eq!(same().target("k1", "u1\nX-Reload-Triggers=new").steps(), "switch-d switch-b switch-c switch-a");
    assert_eq!(same().target("k1", "u2").down("c").steps(), "restart-c restart-d restart-b restart-a");
    assert_eq!(same().target("k2", "u1").steps(), "drain+reboot-d drain+reboot-b drain+reboot-c drain+reboot-a");
    assert_eq!(scenario("A", "A").target("k2", "u1").steps(), "reboot-a");
    let mut inhibited =
        scenario("A", "A").target("k1", "u1").facts("a", |f| drop(f.current.inhibitors.insert("dbus".to_owned(), "dbus".into())));
    inhibited.machines.get_mut("a").unwrap().target.system.inhibitors.insert("dbus".to_owned(), "broker".into());
    assert_eq!(inhibited.steps(), "reboot-a");
}

#[test]
fn changed_kernel_parameters_need_a_reboot() {
    assert_eq!(scenario("A", "A").facts("a", |f| f.booted.kernel_params = "quiet".to_owned()).steps(), "reboot-a");
}

#[test]
fn servers_are_repaired_only_if_a_majority_has_its_data() {
    let leaderless = |from, to| {
        let mut s = scenario(from, to);
        s.machines.values_mut().for_each(|m| (m.facts.has_server_state, m.facts.is_agent_active) = (m.facts.has_joined, true));
        s
    };
    let hosts = |s: Scenario| repair(&s.declared, &s.machines).iter().filter_map(Step::host).collect::<String>();
    let stop = |facts: &mut Facts| facts.is_agent_active = false;
    assert_eq!(hosts(leaderless("ABCd", "ABCd")), "");
    assert_eq!(hosts(leaderless("ABCd", "ABCd").facts("a", |f| f.lacks_secrets = true).facts("c", stop).facts("d", stop)), "ca");
    assert_eq!(hosts(leaderless("ABC", "ABC").target("k2", "u2").facts("b", stop)), "bac");
    assert_eq!(hosts(leaderless("A", "ABC").facts("a", stop)), "a");
    assert_eq!(hosts(leaderless("ABC", "A").facts("a", stop)), "");
    assert_eq!(hosts(leaderless("ABC", "ABC").facts("a", stop).skip("b").skip("c")), "");
    assert_eq!(hosts(leaderless("A", "A").facts("a", stop).facts("a", |f| f.cluster_name = Some("other".to_owned()))), "");
    assert_eq!(hosts(leaderless("A", "A").facts("a", stop).facts("a", |f| f.agent_name = Some("b".to_owned()))), "");
}

#[test]
fn interrupted_run_is_resumed() {
    assert_eq!(scenario("ABC", "ABC").facts("b", |f| f.is_drained = true).steps(), "undrain-b");
    let unconfirmed = scenario("ABC", "ABC").target("k1", "u1").facts("c", |f| f.unconfirmed_system = Some("new".to_owned()));
    assert_eq!(unconfirmed.steps(), "switch-c switch-b switch-a");
}

#[test]
fn unsafe_plans_are_refused() {
    scenario("ABC", "ABC").target("k1", "u2").down("c").skip("c").assert_refused("b: this plan would lose quorum: without it, 1 of 3");
    scenario("ABC", "ABD").target("k1", "u2").down("c").assert_refused("b: this plan would lose quorum");
    scenario("ABC", "BC").down("c").skip("c").assert_refused("a: this plan would lose quorum");
    scenario("ABC", "ABC").down("b").down("c").assert_refused("quorum needs 2");
    scenario("", "ABC").skip("b").assert_refused("b cannot be skipped");
    scenario("", "Ab").facts("b", |f| f.has_joined = true).assert_refused("b is a cluster member, but no server");
    scenario("Ab", "AB").assert_refused("b: a member cannot change its role");
    scenario("A", "Ab").facts("b", |f| (f.is_installed, f.has_joined) = (true, true)).assert_refused("b has the state of a member");
    scenario("Ab", "Ab")
        .facts("b", |f| f.agent_name = Some("a".to_owned()))
        .assert_refused("b: the machine at its SSH address is the cluster member a");
    scenario("A", "A").facts("a", |f| f.is_installed = false).assert_refused("a: the machine runs floe, but not NixOS");
    let mut moved = scenario("Ab", "Ab");
    let b = moved.declared.hosts.get_mut("b").unwrap();
    (b.address, b.outer_address) = ("10.0.0.7".to_owned(), "10.0.0.7".to_owned());
    moved.assert_refused("b: moving a member");
    let mut without_secrets = scenario("A", "Ab");
    without_secrets.declared.cluster.host_secret_file = None;
    without_secrets.assert_refused("b must join the cluster");
    let mut tunnelled = scenario("Ab", "Ac");
    tunnelled.declared.hosts.values_mut().for_each(|host| "192.0.2.1".clone_into(&mut host.outer_address));
    tunnelled.assert_refused("b would be cut off by WireGuard");
}

#[test]
fn new_kernel_needs_free_space_in_boot_partition() {
    let with_free = |kernel, mib: u64| scenario("A", "A").target(kernel, "u1").facts("a", |f| f.boot_free_bytes = Some(mib << 20));
    assert_eq!(with_free("k2", 51).steps(), "reboot-a");
    with_free("k2", 50).assert_refused("a: /boot has 50 MiB free, and the new generation needs 51 MiB");
    assert_eq!(with_free("k1", 1).steps(), "switch-a");
    with_free("k1", 0).assert_refused("a: /boot has 0 MiB free");
}

#[test]
fn server_may_stop_only_with_a_spare_voter_or_in_a_small_cluster() {
    assert!(may_stop(&scenario("ABC", "A").running, "a") && may_stop(&scenario("A", "A").running, "a"));
    let degraded = scenario("ABC", "A").down("c").running;
    assert!(!may_stop(&degraded, "a") && may_stop(&degraded, "c"));
}

proptest! {
    #[test]
    fn no_step_loses_quorum(from in "ABC?D?E?", more in "B?C?D?E?F?G?", down in "[b-e]?", is_skipped: bool, unit in "u[12]") {
        let scenario = scenario(&from, &format!("A{more}")).target("k1", &unit).down(&down);
        let scenario = if is_skipped { scenario.skip(&down) } else { scenario };
        let plan = match scenario.plan() {
            Ok(plan) => plan,
            Err(error) => {
                prop_assert!(!down.is_empty(), "refused although every host is up: {error:?}");
                return Ok(());
            }
        };
        let mut voters: BTreeMap<String, bool> = scenario.running.servers.iter().map(|s| (s.name.clone(), s.is_healthy)).collect();
        let is_small = voters.len().min(scenario.declared.hosts.len()) <= 2;
        for step in &plan.steps {
            let healthy = voters.values().filter(|is_healthy| **is_healthy).count();
            match step {
                Step::Remove { host, .. } => drop(voters.remove(host)),
                Step::Join { host } => drop(voters.insert(host.clone(), true)),
                Step::Activate(a) if a.id.is_some() => {
                    let stops_healthy = voters.insert(a.host.clone(), true) == Some(true) && a.restarts_agent;
                    prop_assert!(!stops_healthy || 2 * (healthy - 1) > voters.len() || (is_small && healthy == voters.len()), "{step}");
                }
                _ => {}
            }
            prop_assert!(2 * voters.values().filter(|is_healthy| **is_healthy).count() > voters.len(), "{step}");
        }
        prop_assert!(voters.keys().all(|name| scenario.declared.hosts.contains_key(name)));
    }
}
