//! Tests inventories with `cluster.tailnet`, which know their hosts' names but not their addresses.

use crate::support::{node, server};
use floe_inventory::{DeclaredCluster, Node, PlanError, RunningCluster, Server, bootstrap_plan, check_data, diff, plan};
use serde_json::json;

/// One server with a client for each letter.
fn inventory(names: &str) -> DeclaredCluster {
    let host = |name: char| (name.to_string(), json!({ "role": "both", "address": format!("192.0.2.{}", u32::from(name)) }));
    let hosts: serde_json::Map<_, _> = names.chars().map(host).collect();
    let inventory = json!({ "cluster": { "name": "t", "tailnet": "tail1234.ts.net" }, "hosts": hosts });
    check_data(&inventory.to_string()).unwrap().regions.remove(0)
}

/// The cluster of a, b and c, led by a, with c at `endpoint`.
fn cluster(endpoint: &str) -> RunningCluster {
    let (declared, mut running) = (inventory("abc"), RunningCluster::default());
    for ((name, host), at) in declared.hosts.iter().zip(["100.64.0.1:4647", "100.127.255.9:4647", endpoint]) {
        let id = format!("id-{name}");
        running.servers.push(Server { is_voter: true, is_leader: name == "a", ..server(&id, name, at) });
        running.nodes.push(Node { address: Some(at.to_owned()), ..node(&id, &declared, host, "1") });
    }
    running
}

fn commands(plan: floe_inventory::Plan) -> String {
    plan.steps.into_iter().flat_map(|step| step.commands).collect::<Vec<_>>().join("\n")
}

#[test]
fn any_tailnet_address_with_the_declared_port_matches() {
    let declared = inventory("abc");
    for endpoint in ["100.101.2.3:4647", "[fd7a:115c:a1e0::3]:4647"] {
        assert_eq!(diff(&declared, &cluster(endpoint)), []);
        assert!(plan(&declared, &cluster(endpoint)).unwrap().steps.is_empty());
    }
    assert_eq!(diff(&declared, &cluster("100.101.2.3:5000"))[0].declared, "c.tail1234.ts.net:4647");
}

#[test]
fn member_outside_the_tailnet_differs_and_is_not_moved() {
    let declared = inventory("abc");
    for endpoint in ["192.0.2.99:4647", "100.63.255.255:4647", "100.128.0.1:4647", "[fd00::3]:4647"] {
        assert_eq!(diff(&declared, &cluster(endpoint))[0].running, endpoint);
        let error = PlanError::OutsideTailnet { name: "c".to_owned(), endpoint: endpoint.to_owned() };
        assert_eq!(plan(&declared, &cluster(endpoint)).unwrap_err(), error);
    }
}

#[test]
fn plans_copy_the_auth_key_and_use_no_tailnet_name() {
    let key = "ssh root@192.0.2.100 'mkdir -p /etc/floe; umask 077; cat > /etc/floe/extra-tailscale-auth-key' < ~/.floe-secrets/t/tailscale-auth-key";
    assert!(commands(bootstrap_plan(&inventory("d"))).contains(key));
    for (hosts, transfer) in [("bcd", "transfer-leadership -peer-id id-b"), ("d", "-peer-id ID    # that of d")] {
        let text = commands(plan(&inventory(hosts), &cluster("100.101.2.3:4647")).unwrap());
        assert!(text.contains(key) && text.contains(transfer), "{text}");
        assert!(!text.contains("ts.net") && !text.contains("firewallPeers"), "{text}");
    }
}
