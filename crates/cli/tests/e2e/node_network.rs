//! Host networks, firewall reloads and default container networks.

mod containers;
mod firewall;
mod host_networks;
mod ipv6_only;
mod late_address;

use crate::{command, http::Request, job::Job, world::World};
use serde_json::json;
use std::{
    net::{Ipv4Addr, TcpStream},
    time::Duration,
};

/// Runs a shell command on the test's simulated host.
fn shell(world: &World, script: &str) {
    command::run(world.program("sh", &["-ec", script])).ok();
}

/// Whether the web server at `ip` and `port` is reachable from another machine.
fn responds(world: &World, ip: Ipv4Addr, port: u16) -> bool {
    let to = (ip, port).into();
    world.outside(|| TcpStream::connect_timeout(&to, Duration::from_millis(300)).is_ok() && Request::get("/").send(to).is_ok())
}

fn job_run(world: &World, job: &Job) -> command::Outcome {
    let file = world.file("job.json", json!({ "Job": job.json() }).to_string());
    world.floe(&["job", "run", file.to_str().unwrap()])
}

#[test]
fn bridge_mtu_follows_the_uplink_unless_configured() {
    crate::world::world(|world| {
        shell(world, "ip link set up0 mtu 1450");
        let agent = world.start_agent("n1");
        let script = "while :; do cat /sys/class/net/eth0/mtu; sleep 0.2; done";
        let alloc = agent.api().run_one(&crate::job::service("s", script).network("bridge"));
        assert!(agent.api().wait_output(&alloc, "t", "\n").starts_with("1450\n"));
        shell(world, "ip link set up0 mtu 1400");
        agent.api().wait_output(&alloc, "t", "1400");
        assert!(agent.terminate().success());
        agent.reconfigure(|c| c["client"]["bridge_network_mtu"] = json!(1300));
        agent.start();
        agent.api().wait_output(&alloc, "t", "1300");
    });
}
