//! A port is reachable only on the address of its host network.

use super::{job_run, responds, shell};
use crate::{
    job::{Job, web},
    world::{HOST, eventually, world},
};
use serde_json::json;
use std::net::Ipv4Addr;

const PUBLIC: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 130);

fn job_on(network: &str, id: &str, port: u16) -> Job {
    web(id).static_port("fixed", port, 8080).group(|g| g["Networks"][0]["ReservedPorts"][0]["HostNetwork"] = json!(network))
}

#[test]
fn ports_listen_on_the_address_in_alloc_status() {
    world(|world| {
        shell(world, "ip address add 192.0.2.130/32 dev up0");
        let agent = world.start_agent("n1");
        let private = agent.api().run_one(&job_on("", "private", 8400));
        let pid = agent.task_pid(&private, "t");
        let expect = |alloc: &str, port, reachable: [bool; 2], listen_address: &str| {
            eventually(listen_address, || ([HOST, PUBLIC].map(|ip| responds(world, ip, port)) == reachable).then_some(()));
            eventually("alloc status shows the listen address", || {
                let status = world.floe(&["alloc", "status", alloc]).ok();
                status.lines().any(|line| line.starts_with("fixed") && line.trim_end().ends_with(listen_address)).then_some(())
            });
        };
        let restart_with = |key: &str, value| {
            agent.terminate();
            agent.reconfigure(|c| c["client"][key] = value);
            agent.start();
        };
        expect(&private, 8400, [true, true], "0.0.0.0:8400 (all addresses)");
        restart_with("bind_wildcard_default_host_network", json!(false));
        expect(&private, 8400, [true, false], "192.0.2.1:8400");
        restart_with("bind_wildcard_default_host_network", json!(true));
        expect(&private, 8400, [true, true], "0.0.0.0:8400 (all addresses)");
        let public = json!({ "cidr": "192.0.2.128/25", "interface": "{{ GetDefaultInterfaces | attr \"name\" }}", "reserved_ports": "22" });
        restart_with("host_network", json!({ "public": public, "vpn": { "interface": "wg0" } }));
        expect(&private, 8400, [true, false], "192.0.2.1:8400");

        let edge = agent.api().run_one(&job_on("public", "edge", 8443));
        expect(&edge, 8443, [false, true], "192.0.2.130:8443");
        let same_port = agent.api().run_one(&job_on("public", "same", 8400));
        expect(&same_port, 8400, [true, true], "192.0.2.130:8400");
        assert!(world.floe(&["node", "status", "-self"]).ok().contains("<no matching address>"));
        assert_eq!(agent.task_pid(&private, "t"), pid);
    });
}

#[test]
fn placement_waits_for_an_address_and_ports_follow_address_changes() {
    world(|world| {
        shell(world, "ip address add 192.0.2.131/32 dev up0");
        let networks = json!({ "public": { "cidr": "192.0.2.128/25", "reserved_ports": "22" }, "late": { "cidr": "192.0.2.130/32" } });
        let agent = world.agent("n1").set(|c| c["client"]["host_network"] = networks).start();
        agent.api().run_one(&job_on("public", "edge", 8443));
        for (job, reason) in [
            (job_on("late", "late", 8400), "missing host network \"late\" for port \"fixed\""),
            (job_on("public", "ssh", 22), "22 (fixed) reserved in host network \"public\""),
        ] {
            let outcome = job_run(world, &job.kind("batch"));
            assert!(outcome.code == Some(2) && format!("{}{}", outcome.stdout, outcome.stderr).contains(reason), "{outcome:?}");
        }
        shell(world, "ip address del 192.0.2.131/32 dev up0; ip address add 192.0.2.130/32 dev up0");
        for port in [8400, 8443] {
            eventually("the port responds on the new address", || responds(world, PUBLIC, port).then_some(()));
        }
    });
}

#[test]
fn invalid_host_network_errors_name_the_network() {
    world(|world| {
        for (body, reason) in [
            ("", "set cidr, interface or both"),
            ("cidr = \"10.0.0.0/33\"", "is not a network"),
            ("cidr = \"fd00::/129\"", "is not a network"),
            ("interface = \"{{ GetPublicInterfaces }}\"", "interface template"),
            ("interface = \"eth0\"\nreserved_ports = \"ssh\"", "reserved_ports"),
        ] {
            let client = format!("client {{\nenabled = true\nhost_network \"lan\" {{\n{body}\n}}\n}}");
            let file = world.file("agent.hcl", format!("data_dir = \"/var/lib/floe\"\nserver {{ enabled = true }}\n{client}\n"));
            world.floe(&["config", "validate", file.to_str().unwrap()]).fails(1, &["client.host_network \"lan\"", reason]);
        }
    });
}
