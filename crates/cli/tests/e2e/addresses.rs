//! Server IP address changes: one server at a time while the cluster stays up, and all servers at once.

use crate::{
    agent::Agent,
    api::text,
    cluster::{job_ids, members, three_servers_from, write_retrying},
    job::web,
    world::{BindMount, World, eventually, hosts::Host, world},
};
use serde_json::{Value, json};
use std::{cell::Cell, collections::BTreeMap, path::PathBuf, sync::Arc, thread, time::Duration};

/// Maximum interval between client heartbeats: half of the lease that a new leader grants.
const HEARTBEAT: Duration = Duration::from_millis(6_500);

/// Starts three servers, each on its own host.
fn start_servers(world: &World) -> (Vec<Arc<Agent>>, Vec<Host>) {
    let hosts: Vec<Host> = (0..3).map(|_| world.host()).collect();
    let next = Cell::new(0);
    let servers = three_servers_from(world, |builder| {
        let host = hosts[next.replace(next.get() + 1)];
        // Longer election timeouts, so that a busy machine holds an election only when a server is really down.
        builder.on(host).set(|c| c["server"]["raft_multiplier"] = json!(3))
    });
    (servers, hosts)
}

/// Raft member IDs by node name.
fn member_ids(server: &Agent) -> BTreeMap<String, String> {
    members(server).unwrap().iter().map(|m| (text(&m["Node"]).to_owned(), text(&m["ID"]).to_owned())).collect()
}

/// Assigns a stopped server a new IP address, effective at its next start.
fn change_address(server: &Agent, host: &mut Host) {
    let old = server.rpc();
    host.renumber();
    server.reconfigure(|c| c["bind_addr"] = json!(host.ip()));
    assert_ne!(server.rpc(), old);
}

/// The server's RPC port.
fn rpc_port(server: &Agent) -> u16 {
    server.rpc().rsplit_once(':').unwrap().1.parse().unwrap()
}

/// Waits until every server lists all servers as voters at their current addresses.
fn wait_addresses(servers: &[Arc<Agent>]) {
    let expected: BTreeMap<&str, String> = servers.iter().map(|s| (s.name(), s.rpc())).collect();
    for server in servers {
        eventually(&format!("{} knows {expected:?}", server.name()), || {
            let all = members(server)?;
            let is_known = |m: &Value| text(&m["Address"]) == expected[text(&m["Node"])] && m["Voter"] == true;
            (all.len() == expected.len() && all.iter().all(is_known)).then_some(())
        });
    }
}

/// Writes a hosts file that maps server names to their current addresses.
fn write_hosts_file(world: &World, servers: &[Arc<Agent>], hosts: &[Host]) -> PathBuf {
    let lines: String = servers.iter().zip(hosts).map(|(server, host)| format!("{} {}.test\n", host.ip(), server.name())).collect();
    world.file("hosts", format!("127.0.0.1 localhost\n{lines}"))
}

#[test]
fn servers_rejoin_by_host_name_after_all_addresses_change() {
    world(|world| {
        let (servers, mut hosts) = start_servers(world);
        let _hosts_file = BindMount::new(&write_hosts_file(world, &servers, &hosts), "/etc/hosts");
        let names: Vec<String> = servers.iter().map(|s| format!("{}.test:{}", s.name(), rpc_port(s))).collect();
        // Takes effect at the next start and is never changed again.
        servers.iter().for_each(|s| s.reconfigure(|c| c["server"]["retry_join"] = json!(names)));
        write_retrying(&servers[0], "before");
        let before = member_ids(&servers[0]);
        servers.iter().for_each(|s| assert!(s.terminate().success()));
        servers.iter().zip(&mut hosts).for_each(|(server, host)| change_address(server, host));
        write_hosts_file(world, &servers, &hosts);
        servers.iter().for_each(|s| s.launch());
        servers.iter().for_each(|s| s.wait_ready());
        wait_addresses(&servers);
        write_retrying(&servers[1], "after");
        for server in &servers {
            assert_eq!(member_ids(server), before, "member IDs are unchanged");
            assert_eq!(job_ids(server), ["after", "before"]);
        }
    });
}

mod slow {
    use super::*;

    #[test]
    fn cluster_survives_rolling_address_changes() {
        world(|world| {
            let (servers, mut hosts) = start_servers(world);
            let client = world.agent("c").client_of(&servers[0]).on(world.host()).start();
            let alloc = servers[0].api().run_one(&web("web"));
            let (pid, before) = (client.task_pid(&alloc, "t"), member_ids(&servers[0]));
            for (n, server) in servers.iter().enumerate() {
                if n == 2 {
                    // The client learns new addresses from heartbeat responses, and must do so before the last address it knows goes away.
                    thread::sleep(2 * HEARTBEAT);
                }
                assert!(server.terminate().success());
                change_address(server, &mut hosts[n]);
                write_retrying(&servers[(n + 1) % 3], &format!("without-{}", server.name()));
                server.start();
                wait_addresses(&servers);
                write_retrying(server, &format!("by-{}", server.name()));
            }
            for server in &servers {
                assert_eq!(member_ids(server), before, "member IDs are unchanged");
                assert_eq!(job_ids(server), ["by-s1", "by-s2", "by-s3", "web", "without-s1", "without-s2", "without-s3"]);
            }
            // By now, none of the server addresses that the client knew when it joined is valid.
            let scaled_up = servers[2].api().run(&web("web").copies(2));
            assert!(scaled_up.iter().any(|a| a["ID"] == alloc.as_str()), "the node was never marked down");
            assert_eq!(client.task_pid(&alloc, "t"), pid, "the task was not restarted");
        });
    }
}
