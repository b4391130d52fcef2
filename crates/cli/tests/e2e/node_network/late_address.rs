//! After a reboot, allocations wait for an address that arrives later than the agent.

use super::shell;
use crate::{
    agent::Agent,
    job::{Job, service},
    traffic::wait_page,
    world::{World, eventually, world},
};
use nix::sys::signal::{Signal, kill};
use serde_json::json;
use std::{net::Ipv4Addr, path::Path};

/// Serves its allocation ID. Its one restart attempt is used up by the reboot.
pub(super) fn site(mode: &str, network: &str, port: u16) -> Job {
    let listen = if mode == "host" { "$NOMAD_ADDR_http" } else { "$NOMAD_PORT_http" };
    let script = format!("echo $NOMAD_ALLOC_ID >/local/index.html; exec busybox httpd -f -p {listen} -h /local");
    let job = service(&format!("site-{port}"), &script).network(mode).static_port("http", port, 0).restarts(1, 1);
    job.group(|g| g["Networks"][0]["ReservedPorts"][0]["HostNetwork"] = json!(network))
}

/// Removes the processes and networks of agent n1, runs `script`, and starts the agent.
fn reboot(world: &World, agent: &Agent, allocs: &[String], script: &str) {
    agent.kill();
    for alloc in allocs {
        let pid = agent.task_pid(alloc, "t");
        kill(agent.shim_pid(alloc, "t"), Signal::SIGKILL).unwrap();
        eventually("the task is gone", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()));
    }
    shell(world, &format!("for ns in /run/n1/netns/*-*; do umount $ns; rm $ns; done; ip link delete {}; {script}", agent.bridge()));
    agent.start();
    for alloc in allocs {
        let waiting = agent.api().wait_alloc(alloc, "waits", |a| a["TaskStates"].to_string().contains("Waiting for an address in host"));
        assert_eq!(waiting["TaskStates"]["t"]["State"], "pending");
    }
}

#[test]
fn allocations_wait_for_the_same_or_a_new_address_and_can_be_stopped() {
    world(|world| {
        let add_vpn = "ip link add tailscale0 type bridge; ip address add 100.64.0.1/32 dev tailscale0; ip link set tailscale0 up";
        shell(world, &format!("{add_vpn}; ip address add 192.0.2.130/32 dev up0"));
        let networks = json!({ "public": { "cidr": "192.0.2.128/25" }, "vpn": { "interface": "tailscale0" } });
        let agent = world.agent("n1").set(|c| c["client"]["host_network"] = networks).start();
        let stopped = site("bridge", "vpn", 8404).group(|g| {
            let mut last = g["Tasks"][0].clone();
            (last["Name"], last["Lifecycle"]) = (json!("last"), json!({ "Hook": "poststop" }));
            last["Config"]["args"] = json!(["-c", "echo done"]);
            g["Tasks"].as_array_mut().unwrap().push(last);
        });
        let jobs =
            [site("bridge", "vpn", 8400), site("host", "vpn", 8401), site("bridge", "public", 8402), site("host", "public", 8403), stopped];
        let allocs = jobs.each_ref().map(|job| agent.api().run_one(job));
        for alloc in &allocs {
            agent.api().wait_alloc(alloc, "is healthy", |a| a["DeploymentStatus"]["Healthy"] == true);
        }
        reboot(world, &agent, &allocs, "ip link delete tailscale0; ip address del 192.0.2.130/32 dev up0");
        let cause = r#"host network "vpn" for port "http": the node does not have 100.64.0.1"#;
        eventually("the wait is a problem", || world.floe(&["problems"]).stdout.contains(cause).then_some(()));
        agent.api().stop(&jobs[4]);
        agent.api().wait_status(&allocs[4], "complete");
        agent.api().wait_output(&allocs[4], "last", "done");

        shell(world, &format!("{add_vpn}; ip address add 192.0.2.131/32 dev up0"));
        let (vpn, public) = (Ipv4Addr::new(100, 64, 0, 1), Ipv4Addr::new(192, 0, 2, 131));
        for ((ip, port), alloc) in [vpn, vpn, public, public].into_iter().zip(8400..).zip(&allocs) {
            assert_eq!(wait_page(ip, port).trim(), alloc);
        }
        agent.api().wait("the problems end", "/v1/problems", |open| (!open.to_string().contains("site-")).then_some(()));
        shell(world, "ip link delete tailscale0");
    });
}

#[test]
fn a_port_of_the_default_route_waits_for_dhcp_instead_of_moving_to_ipv6() {
    world(|world| {
        shell(world, "ip address add 2001:db8::1/64 dev up0 nodad; ip -6 route add default via 2001:db8::9");
        let agent = world.agent("n1").set(|c| {
            c["client"]["advertise_ip"] = json!("2001:db8::1");
            c["client"]["host_network"] = json!({ "public": { "interface": super::ipv6_only::DEFAULT_ROUTE } });
        });
        let agent = agent.start();
        let allocs = [agent.api().run_one(&site("bridge", "public", 8400))];
        reboot(world, &agent, &allocs, "ip -4 address flush dev up0");
        shell(world, "ip address add 192.0.2.1/24 dev up0; ip route add default via 192.0.2.9");
        assert_eq!(wait_page(crate::world::HOST, 8400).trim(), allocs[0]);
    });
}

#[test]
fn no_task_waits_for_the_advertised_address_of_a_nat_gateway() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["advertise_ip"] = json!(crate::world::OUTSIDE)).start();
        for mode in ["host", "bridge"] {
            let alloc = agent.api().run_one(&service(mode, "exec sleep 1000").network(mode).dynamic_port("http", 0));
            assert!(!agent.api().alloc(&alloc).to_string().contains("Waiting for an address"));
        }
    });
}
