//! Ports on a machine with a private and a public address.

use super::job_file;
use crate::{
    command::run,
    http::Request,
    job::web,
    world::{eventually, world},
};
use serde_json::json;
use std::net::IpAddr;

const PUBLIC: &str = "198.51.100.1";

#[test]
fn public_ports_cause_a_warning_until_the_documented_settings_close_them() {
    world(|world| {
        let host = world.host();
        let public = format!(
            "ip link add pub0 type veth peer name pub1; ip link set pub0 up; ip link set pub1 up; ip address add {PUBLIC}/24 dev pub0; \
             ip route add default dev pub0"
        );
        host.run(|| run(world.program("sh", &["-ec", &public]))).ok();
        let agent = world.agent("n1").on(host).start();
        let floe = |arguments: &[&str]| host.run(|| world.floe(arguments));
        let file = job_file(world, &web("redis").static_port("fixed", 8400, 8080));
        let warnings = || floe(&["job", "run", &file]).stderr;
        let responds = |ip: IpAddr| host.run(|| Request::get("/").send((ip, 8400).into()).is_ok());
        let restart_with = |key: &str, value| {
            assert!(include_str!("../../../../../docs/guide/cluster.md").contains(key), "{key}");
            agent.terminate();
            agent.reconfigure(|c| c["client"][key] = value);
            agent.start();
        };

        let fix = format!("set client.advertise_ip = \"{}\" and client.bind_wildcard_default_host_network = false", host.ip());
        for output in [agent.log(), warnings()] {
            assert!(output.contains(&format!("on the public address {PUBLIC}")) && output.contains(&fix), "{output}");
        }
        assert!(floe(&["doctor"]).stdout.contains(&fix));
        eventually("the port is public", || responds(PUBLIC.parse().unwrap()).then_some(()));

        restart_with("advertise_ip", json!(host.ip()));
        assert!(warnings().contains("set client.bind_wildcard_default_host_network = false"), "{}", warnings());
        restart_with("bind_wildcard_default_host_network", json!(false));
        assert!(!warnings().contains("public address") && !floe(&["doctor"]).stdout.contains("maps ports"));
        eventually("the port is private", || (responds(host.ip()) && !responds(PUBLIC.parse().unwrap())).then_some(()));
        agent.api().stop_all_jobs();
    });
}
