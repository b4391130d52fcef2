//! Tests the operator-facing text of plans for each kind of change against `golden/plans.txt`.

use crate::support::{Machine, assert_golden, declared, host, running};
use floe_inventory::{DeclaredCluster, Plan, Role, RunningCluster, Tunnel, bootstrap_plan, diff, plan};
use floe_model::NodeStatus::{Disconnected, Ready};
use std::fmt::Write;

/// A healthy machine that is both server and client.
fn both(name: &'static str, address: u8) -> Machine {
    Machine { name, address, server: Some((true, true, Some("0.2.0"))), node: Some((Ready, "dc1", "0.2.0")) }
}

fn server(name: &'static str, address: u8) -> Machine {
    Machine { node: None, ..both(name, address) }
}

fn client(name: &'static str, address: u8) -> Machine {
    Machine { server: None, ..both(name, address) }
}

/// A cluster of these machines, led by the first server.
fn with_leader(machines: impl IntoIterator<Item = Machine>) -> RunningCluster {
    let mut cluster = running(machines);
    cluster.servers[0].is_leader = true;
    cluster
}

fn hosts(specs: &[(&str, u8, Role)]) -> DeclaredCluster {
    declared(specs.iter().map(|(name, number, role)| host(name, *number, *role, "dc1")))
}

/// Like `hosts`, with WireGuard tunnels.
fn tunnelled(specs: &[(&str, u8, Role)]) -> DeclaredCluster {
    let mut declared = hosts(specs);
    for host in declared.hosts.values_mut() {
        host.address = host.address.replace("10.0.0.", "10.90.0.");
        let private_key_file = "/etc/floe/wireguard-key".to_owned();
        host.wireguard = Some(Tunnel { address: host.address.clone(), private_key_file });
    }
    declared
}

fn print(output: &mut String, title: &str, plan: &Plan) {
    writeln!(output, "=== {title}\n").unwrap();
    for (n, step) in plan.steps.iter().enumerate() {
        writeln!(output, "{}. {}", n + 1, step.title).unwrap();
        for (mark, text) in [("?", &step.why), (">", &step.wait)] {
            if !text.is_empty() {
                writeln!(output, "   {mark} {text}").unwrap();
            }
        }
        step.commands.iter().for_each(|c| writeln!(output, "       {c}").unwrap());
        writeln!(output, "   {} vote, {} may fail", step.voters, step.may_fail).unwrap();
    }
    output.push('\n');
}

#[test]
fn plan_text_matches_the_golden_file() {
    use Role::{Both, Client, Server};
    let mut output = String::new();
    let first = hosts(&[("a", 1, Both), ("b", 2, Both), ("c", 3, Both), ("work", 9, Client)]);
    print(&mut output, "the first start", &bootstrap_plan(&first));
    let mut disconnected = client("work", 9);
    disconnected.node = Some((Disconnected, "dc1", "0.2.0"));
    let mut old = client("work", 9);
    old.node = Some((Ready, "dc2", "0.1.0"));
    let mut lagging = server("b", 2);
    lagging.server = Some((true, false, Some("0.2.0")));
    let mut dead = server("b", 2);
    dead.server = Some((true, false, Some("0.2.0")));
    let mut learner = server("c", 3);
    learner.server = Some((false, true, Some("0.2.0")));
    let three = hosts(&[("a", 1, Server), ("b", 2, Server), ("c", 3, Server)]);
    let all = [server("a", 1), server("b", 2), server("c", 3), client("work", 9)];
    let mut partly_tunnelled = with_leader(all.clone());
    partly_tunnelled.servers[1].address = "10.90.0.2:4647".to_owned();
    let tunnels = tunnelled(&[("a", 1, Server), ("b", 2, Server), ("c", 3, Server), ("work", 9, Client)]);
    for (title, from, to) in [
        ("one becomes three", with_leader([server("a", 1)]), three.clone()),
        ("three become one, and the leader goes", with_leader([both("a", 1), both("b", 2), both("c", 3)]), hosts(&[("c", 3, Both)])),
        (
            "one of three is replaced",
            with_leader([server("a", 1), server("b", 2), server("c", 3)]),
            hosts(&[("b", 2, Server), ("c", 3, Server), ("d", 4, Server)]),
        ),
        (
            "a dead one is replaced",
            with_leader([server("a", 1), dead, server("c", 3)]),
            hosts(&[("a", 1, Server), ("c", 3, Server), ("d", 4, Server)]),
        ),
        ("two of three move", with_leader([server("a", 1), server("b", 12), server("c", 13)]), three.clone()),
        ("all go into tunnels", with_leader(all), tunnels.clone()),
        ("one is in its tunnels", partly_tunnelled, tunnels),
        ("one is away, one has not got its vote", with_leader([server("a", 1), lagging, learner, server("d", 4)]), {
            hosts(&[("a", 1, Server), ("b", 2, Server), ("c", 3, Server), ("d", 4, Server)])
        }),
        ("a client comes", with_leader([server("a", 1)]), hosts(&[("a", 1, Server), ("work", 9, Client)])),
        ("a client goes", with_leader([server("a", 1), client("work", 9)]), hosts(&[("a", 1, Server)])),
        ("a client is away", with_leader([server("a", 1), disconnected]), hosts(&[("a", 1, Server), ("work", 9, Client)])),
        ("a client changes", with_leader([both("a", 1), old]), hosts(&[("a", 1, Both), ("work", 9, Client)])),
        ("a client becomes a server", with_leader([server("a", 1), client("b", 2)]), hosts(&[("a", 1, Server), ("b", 2, Both)])),
        (
            "a server becomes a client",
            with_leader([server("a", 1), server("b", 2), server("c", 3), both("d", 4)]),
            hosts(&[("a", 1, Server), ("b", 2, Server), ("c", 3, Server), ("d", 4, Client)]),
        ),
        ("a server takes work, too", with_leader([server("a", 1)]), hosts(&[("a", 1, Both)])),
        ("a machine gets another name", with_leader([server("old", 1)]), hosts(&[("new", 1, Server)])),
        ("nothing differs", with_leader([both("a", 1), both("b", 2)]), hosts(&[("a", 1, Both), ("b", 2, Both)])),
    ] {
        let plan = plan(&to, &from).unwrap();
        print(&mut output, title, &plan);
        for d in diff(&to, &from) {
            writeln!(output, "{} {}: {} | {}", d.host, d.what, d.declared, d.running).unwrap();
        }
        output.push('\n');
    }
    assert_golden("plans.txt", &output);
}

/// Secrets must not be written to the working directory: the commands run in the flake, which Nix copies into the world-readable store.
#[test]
fn secrets_stay_out_of_the_flake_and_server_keys_stay_off_clients() {
    let mut cluster = tunnelled(&[("a", 1, Role::Server), ("b", 2, Role::Server), ("c", 3, Role::Server), ("work", 9, Role::Client)]);
    cluster.cluster.keyring_key_file = Some("/etc/floe/keyring-key".to_owned());
    let directory = format!("~/.floe-secrets/{}/", cluster.cluster.name);
    let mut on_client = Vec::new();
    for command in bootstrap_plan(&cluster).steps.iter().flat_map(|step| &step.commands) {
        // Skip the quoted part, which runs on the remote host.
        let args: Vec<&str> = command.rsplit('\'').next().unwrap().split(' ').collect();
        for pair in args.windows(2).filter(|pair| [">", "<", "-out"].contains(&pair[0])) {
            let file = pair[1].strip_prefix(&directory).unwrap_or_else(|| panic!("{command}"));
            if command.contains("@10.0.0.9 ") {
                on_client.push(file.to_owned());
            }
        }
    }
    assert_eq!(on_client, ["work.token", "work.wireguard-key"]);
}
