//! Tests the steps of `floe cluster apply`.

use crate::support::{declared, host, node, server};
use floe_inventory::{
    Declared, Role, Running, Server,
    deploy::{DeployError, Facts, Machine, Step, System, Target, deploy, may_stop},
};
use floe_model::NodeStatus;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// An inventory, the cluster, and the machines. A host's name is one letter, which also determines its address.
struct Site {
    declared: Declared,
    running: Running,
    machines: BTreeMap<String, Machine>,
}

/// Upper case is a host that is both server and client, lower case a client.
fn inventory(hosts: &str) -> Declared {
    let role = |letter: u8| if letter.is_ascii_uppercase() { Role::Both } else { Role::Client };
    let name = |letter: u8| char::from(letter).to_ascii_lowercase().to_string();
    let mut declared = declared(hosts.bytes().map(|letter| host(&name(letter), letter.to_ascii_lowercase(), role(letter), "dc1")));
    declared.cluster.host_secret_file = Some("/etc/floe/host-secret".to_owned());
    declared
}

fn system(path: &str, kernel: &str, unit: &str) -> System {
    System { path: path.to_owned(), boot_parts: vec![kernel.to_owned()], agent_unit: unit.to_owned(), ..System::default() }
}

/// A healthy cluster of the hosts `from`, led by the first, and the inventory `to`. Other machines are empty.
fn site(from: &str, to: &str) -> Site {
    let (before, old) = (inventory(from), system("old", "k1", "u1"));
    let member =
        |(n, h): (usize, &floe_inventory::Host)| Server { is_voter: true, is_leader: n == 0, ..server(&h.name, &h.name, &before.place(h)) };
    let nodes = before.hosts.values().map(|h| node(&h.name, &before, h, "1")).collect();
    let running = Running { region: None, servers: before.servers().enumerate().map(member).collect(), nodes };
    let admits = before.hosts.values().map(|h| (h.name.clone(), if h.role.is_server() { "server" } else { "client" }.to_owned()));
    let (current, default, booted) = (old.clone(), old.clone(), old.clone());
    let joined = Facts { is_installed: true, has_joined: true, admits: admits.collect(), current, default, booted, ..Facts::default() };
    let declared = inventory(to);
    let machine = |name: &String| {
        let facts = if before.hosts.contains_key(name) { joined.clone() } else { Facts::default() };
        (name.clone(), Machine { facts, target: Target { system: old.clone(), boot_bytes: 50 << 20 } })
    };
    Site { machines: declared.hosts.keys().map(machine).collect(), declared, running }
}

impl Site {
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
        let word = |step: &Step| match step {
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
            Step::Join { host } => format!("join-{host}"),
            Step::Undrain { host, .. } => format!("undrain-{host}"),
            Step::Remove { host, drain, .. } => format!("{}remove-{host}", if *drain { "drain+" } else { "" }),
            Step::Jobs => "jobs".to_owned(),
        };
        self.plan().unwrap().steps.iter().map(word).collect::<Vec<_>>().join(" ")
    }

    fn refuses(&self, words: &str) {
        let error = self.plan().unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn a_cluster_starts_grows_and_shrinks() {
    assert_eq!(site("", "aB").steps(), "install-a install-b join-b join-a");
    assert_eq!(site("A", "ABC").target("k1", "u2").steps(), "install-b install-c restart-a join-b join-c");
    assert_eq!(site("ABCd", "ABCd").steps(), "");
    assert_eq!(site("ABCd", "B").target("k1", "u2").steps(), "drain+remove-d drain+remove-c drain+remove-a restart-b");
}

#[test]
fn a_replaced_host_stays_reachable_until_its_successor_has_joined() {
    let site = site("ABC", "ABD").target("k1", "u1");
    assert_eq!(site.steps(), "install-d switch-b switch-a join-d drain+remove-c");
    assert_eq!(site.plan().unwrap().keep_open, ["10.0.0.99"]);
    assert_eq!(site.down("c").steps(), "remove-c install-d switch-b switch-a join-d");
}

#[test]
fn a_wiped_server_rejoins_before_the_others_restart() {
    let wiped = || site("ABC", "ABC").target("k1", "u2").facts("c", |facts| *facts = Facts::default());
    assert_eq!(wiped().down("c").steps(), "remove-c install-c join-c restart-b restart-a");
    wiped().refuses("c is healthy in the cluster");
}

#[test]
fn only_a_new_kernel_drains_and_the_leader_is_last() {
    let same = || site("ABCd", "ABCd");
    assert_eq!(same().target("k1", "u1\nX-Reload-Triggers=new").steps(), "switch-d switch-b switch-c switch-a");
    assert_eq!(same().target("k1", "u2").down("c").steps(), "restart-c restart-d restart-b restart-a");
    assert_eq!(same().target("k2", "u1").steps(), "drain+reboot-d drain+reboot-b drain+reboot-c drain+reboot-a");
    assert_eq!(site("A", "A").target("k2", "u1").steps(), "reboot-a");
    let mut inhibited =
        site("A", "A").target("k1", "u1").facts("a", |f| drop(f.current.inhibitors.insert("dbus".to_owned(), "dbus".into())));
    inhibited.machines.get_mut("a").unwrap().target.system.inhibitors.insert("dbus".to_owned(), "broker".into());
    assert_eq!(inhibited.steps(), "reboot-a");
}

#[test]
fn an_interrupted_run_is_continued() {
    assert_eq!(site("ABC", "ABC").facts("b", |f| f.is_drained = true).steps(), "undrain-b");
    let on_trial = site("ABC", "ABC").target("k1", "u1").facts("c", |f| f.on_trial = Some("new".to_owned()));
    assert_eq!(on_trial.steps(), "switch-c switch-b switch-a");
}

#[test]
fn harmful_plans_are_refused() {
    site("ABC", "ABC").target("k1", "u2").down("c").skip("c").refuses("b: this plan would lose quorum: without it, 1 of 3");
    site("ABC", "ABD").target("k1", "u2").down("c").refuses("b: this plan would lose quorum");
    site("ABC", "BC").down("c").skip("c").refuses("a: this plan would lose quorum");
    site("ABC", "ABC").down("b").down("c").refuses("quorum needs 2");
    site("", "ABC").skip("b").refuses("b cannot be skipped");
    site("", "Ab").facts("b", |f| f.has_joined = true).refuses("b is a cluster member, but no server");
    site("Ab", "AB").refuses("b: a member cannot change its role");
    site("A", "Ab").facts("b", |f| (f.is_installed, f.has_joined) = (true, true)).refuses("b has the state of a member");
    site("Ab", "Ab")
        .facts("b", |f| f.agent_name = Some("a".to_owned()))
        .refuses("b: the machine at its SSH address is the cluster member a");
    site("A", "A").facts("a", |f| f.is_installed = false).refuses("a: the machine runs floe, but not NixOS");
    let mut moved = site("Ab", "Ab");
    let b = moved.declared.hosts.get_mut("b").unwrap();
    (b.address, b.outer_address) = ("10.0.0.7".to_owned(), "10.0.0.7".to_owned());
    moved.refuses("b: moving a member");
    let mut without_secrets = site("A", "Ab");
    without_secrets.declared.cluster.host_secret_file = None;
    without_secrets.refuses("b must join the cluster");
    let mut tunnelled = site("Ab", "Ac");
    tunnelled.declared.hosts.values_mut().for_each(|host| "192.0.2.1".clone_into(&mut host.outer_address));
    tunnelled.refuses("b would be cut off by WireGuard");
}

#[test]
fn boot_needs_space_for_a_new_kernel() {
    let with_free = |kernel, mib: u64| site("A", "A").target(kernel, "u1").facts("a", |f| f.boot_free_bytes = Some(mib << 20));
    assert_eq!(with_free("k2", 51).steps(), "reboot-a");
    with_free("k2", 50).refuses("a: /boot has 50 MiB free, and the new generation needs 51 MiB");
    assert_eq!(with_free("k1", 1).steps(), "switch-a");
    with_free("k1", 0).refuses("a: /boot has 0 MiB free");
}

#[test]
fn a_server_stops_only_with_a_spare_voter_or_without_a_choice() {
    assert!(may_stop(&site("ABC", "A").running, "a") && may_stop(&site("A", "A").running, "a"));
    let degraded = site("ABC", "A").down("c").running;
    assert!(!may_stop(&degraded, "a") && may_stop(&degraded, "c"));
}

proptest! {
    #[test]
    fn no_step_loses_quorum(from in "ABC?D?E?", more in "B?C?D?E?F?G?", down in "[b-e]?", is_skipped: bool, unit in "u[12]") {
        let site = site(&from, &format!("A{more}")).target("k1", &unit).down(&down);
        let site = if is_skipped { site.skip(&down) } else { site };
        let plan = match site.plan() {
            Ok(plan) => plan,
            Err(refusal) => {
                prop_assert!(!down.is_empty(), "refused although every host is up: {refusal:?}");
                return Ok(());
            }
        };
        let mut voters: BTreeMap<String, bool> = site.running.servers.iter().map(|s| (s.name.clone(), s.is_healthy)).collect();
        let is_small = voters.len().min(site.declared.hosts.len()) <= 2;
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
        prop_assert!(voters.keys().all(|name| site.declared.hosts.contains_key(name)));
    }
}
