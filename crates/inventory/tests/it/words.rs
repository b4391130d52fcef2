//! Tests the operator-facing text of plans for each kind of change against `golden/plans.txt`.

use crate::support::{Machine, compare, declared, host, running};
use floe_inventory::{Declared, Plan, Role, Running, Tunnel, diff, first_start, plan};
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
fn led(machines: impl IntoIterator<Item = Machine>) -> Running {
    let mut cluster = running(machines);
    cluster.servers[0].is_leader = true;
    cluster
}

fn hosts(of: &[(&str, u8, Role)]) -> Declared {
    declared(of.iter().map(|(name, number, role)| host(name, *number, *role, "dc1")))
}

/// Like `hosts`, with WireGuard tunnels.
fn tunnelled(of: &[(&str, u8, Role)]) -> Declared {
    let mut declared = hosts(of);
    for host in declared.hosts.values_mut() {
        host.address = host.address.replace("10.0.0.", "10.90.0.");
        let private_key_file = "/etc/floe/wireguard-key".to_owned();
        host.wireguard = Some(Tunnel { address: host.address.clone(), private_key_file });
    }
    declared
}

fn print(said: &mut String, title: &str, plan: &Plan) {
    writeln!(said, "=== {title}\n").unwrap();
    for (n, step) in plan.steps.iter().enumerate() {
        writeln!(said, "{}. {}", n + 1, step.title).unwrap();
        for (mark, text) in [("?", &step.why), (">", &step.wait)] {
            if !text.is_empty() {
                writeln!(said, "   {mark} {text}").unwrap();
            }
        }
        step.commands.iter().for_each(|c| writeln!(said, "       {c}").unwrap());
        writeln!(said, "   {} vote, {} may fail", step.voters, step.may_fail).unwrap();
    }
    said.push('\n');
}

#[test]
fn every_kind_of_change_reads_as_written_down() {
    use Role::{Both, Client, Server};
    let mut said = String::new();
    let first = hosts(&[("a", 1, Both), ("b", 2, Both), ("c", 3, Both), ("work", 9, Client)]);
    print(&mut said, "the first start", &first_start(&first));
    let mut away = client("work", 9);
    away.node = Some((Disconnected, "dc1", "0.2.0"));
    let mut old = client("work", 9);
    old.node = Some((Ready, "dc2", "0.1.0"));
    let mut lagging = server("b", 2);
    lagging.server = Some((true, false, Some("0.2.0")));
    let mut gone = server("b", 2);
    gone.server = Some((true, false, Some("0.2.0")));
    let mut learner = server("c", 3);
    learner.server = Some((false, true, Some("0.2.0")));
    let three = hosts(&[("a", 1, Server), ("b", 2, Server), ("c", 3, Server)]);
    let all = [server("a", 1), server("b", 2), server("c", 3), client("work", 9)];
    let mut one_is_in = led(all.clone());
    one_is_in.servers[1].address = "10.90.0.2:4647".to_owned();
    let tunnels = tunnelled(&[("a", 1, Server), ("b", 2, Server), ("c", 3, Server), ("work", 9, Client)]);
    for (title, from, to) in [
        ("one becomes three", led([server("a", 1)]), three.clone()),
        ("three become one, and the leader goes", led([both("a", 1), both("b", 2), both("c", 3)]), hosts(&[("c", 3, Both)])),
        (
            "one of three is replaced",
            led([server("a", 1), server("b", 2), server("c", 3)]),
            hosts(&[("b", 2, Server), ("c", 3, Server), ("d", 4, Server)]),
        ),
        (
            "a dead one is replaced",
            led([server("a", 1), gone, server("c", 3)]),
            hosts(&[("a", 1, Server), ("c", 3, Server), ("d", 4, Server)]),
        ),
        ("two of three move", led([server("a", 1), server("b", 12), server("c", 13)]), three.clone()),
        ("all go into tunnels", led(all), tunnels.clone()),
        ("one is in its tunnels", one_is_in, tunnels),
        ("one is away, one has not got its vote", led([server("a", 1), lagging, learner, server("d", 4)]), {
            hosts(&[("a", 1, Server), ("b", 2, Server), ("c", 3, Server), ("d", 4, Server)])
        }),
        ("a client comes", led([server("a", 1)]), hosts(&[("a", 1, Server), ("work", 9, Client)])),
        ("a client goes", led([server("a", 1), client("work", 9)]), hosts(&[("a", 1, Server)])),
        ("a client is away", led([server("a", 1), away]), hosts(&[("a", 1, Server), ("work", 9, Client)])),
        ("a client changes", led([both("a", 1), old]), hosts(&[("a", 1, Both), ("work", 9, Client)])),
        ("a client becomes a server", led([server("a", 1), client("b", 2)]), hosts(&[("a", 1, Server), ("b", 2, Both)])),
        (
            "a server becomes a client",
            led([server("a", 1), server("b", 2), server("c", 3), both("d", 4)]),
            hosts(&[("a", 1, Server), ("b", 2, Server), ("c", 3, Server), ("d", 4, Client)]),
        ),
        ("a server takes work, too", led([server("a", 1)]), hosts(&[("a", 1, Both)])),
        ("a machine gets another name", led([server("old", 1)]), hosts(&[("new", 1, Server)])),
        ("nothing differs", led([both("a", 1), both("b", 2)]), hosts(&[("a", 1, Both), ("b", 2, Both)])),
    ] {
        let plan = plan(&to, &from).unwrap();
        print(&mut said, title, &plan);
        for d in diff(&to, &from) {
            writeln!(said, "{} {}: {} | {}", d.host, d.what, d.declared, d.running).unwrap();
        }
        said.push('\n');
    }
    compare("plans.txt", &said);
}

/// The commands run in the flake's directory, which Nix copies into the world-readable store.
#[test]
fn secrets_stay_out_of_the_flake_and_server_keys_stay_off_clients() {
    let mut cluster = tunnelled(&[("a", 1, Role::Server), ("b", 2, Role::Server), ("c", 3, Role::Server), ("work", 9, Role::Client)]);
    cluster.cluster.keyring_key_file = Some("/etc/floe/keyring-key".to_owned());
    let directory = format!("~/.floe-secrets/{}/", cluster.cluster.name);
    let mut on_client = Vec::new();
    for command in first_start(&cluster).steps.iter().flat_map(|step| &step.commands) {
        // The quoted part runs on the remote host.
        let words: Vec<&str> = command.rsplit('\'').next().unwrap().split(' ').collect();
        for pair in words.windows(2).filter(|pair| [">", "<", "-out"].contains(&pair[0])) {
            let file = pair[1].strip_prefix(&directory).unwrap_or_else(|| panic!("{command}"));
            if command.contains("@10.0.0.9 ") {
                on_client.push(file.to_owned());
            }
        }
    }
    assert_eq!(on_client, ["work.token", "work.wireguard-key"]);
}
