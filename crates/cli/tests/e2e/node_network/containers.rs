//! Container network namespaces, and the ports that a container may bind.

use super::responds;
use crate::{
    agent::Agent,
    images::{image, job},
    job::{Job, service},
    world::{HOST, World, eventually, world},
};
use serde_json::json;
use std::{fs, sync::Arc};

/// Starts an agent and builds a docker job that runs `script` and then sleeps.
fn set_up(world: &World, script: &str) -> (Arc<Agent>, Job) {
    let layout = world.dir().join("layout");
    image(world, "app").write_layout(&layout, "v1");
    let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "sources": [world.dir()] })).start();
    let args = json!([format!("{script}; echo done; exec sleep 10000")]);
    (agent, job("app", &format!("oci:{}:v1", layout.display())).task(|t| t["Config"]["args"] = args))
}

#[test]
fn container_has_its_own_network_unless_host_mode_is_set() {
    world(|world| {
        let (agent, single_task) = set_up(world, "busybox httpd -p 80 && echo bound");
        let alloc = agent.api().run_one(&single_task);
        assert_eq!(agent.api().wait_output(&alloc, "t", "done"), "bound\ndone\n");
        assert!(!responds(world, HOST, 80));

        let mixed = single_task.set(|j| j["ID"] = json!("mixed")).group(|g| {
            let mut on_host = g["Tasks"][0].clone();
            (on_host["Name"], on_host["Config"]["network_mode"]) = (json!("host"), json!("host"));
            g["Tasks"].as_array_mut().unwrap().push(on_host);
        });
        let alloc = agent.api().run_one(&mixed);
        assert_eq!(["t", "host"].map(|task| agent.api().wait_output(&alloc, task, "done")), ["bound\ndone\n", "done\n"]);
        let netns = |pid: i32| fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
        assert_eq!(["t", "host"].map(|task| netns(agent.task_pid(&alloc, task)) == netns(agent.pid().as_raw())), [false, true]);
    });
}

#[test]
fn host_mode_container_binds_only_its_own_low_ports() {
    world(|world| {
        let (agent, job) = set_up(world, "for p in 80 80 81 127.0.0.1:443 8081; do busybox httpd -p $p 2>&1 && echo $p; done");
        let job =
            job.network("").static_port("http", 80, 0).static_port("tls", 443, 0).task(|t| t["Config"]["network_mode"] = json!("host"));
        let alloc = agent.api().run_one(&job);
        let expected = "80\nhttpd: bind: Address already in use\nhttpd: bind: Permission denied\n127.0.0.1:443\n8081\ndone\n";
        assert_eq!(agent.api().wait_output(&alloc, "t", "done"), expected);
        let exec = service("exec", "exec busybox httpd -f -p 82").network("host").static_port("http", 82, 0);
        agent.api().run_one(&exec.task(|t| t["Config"]["cap_add"] = json!(["net_bind_service"])));
        for port in [80, 82] {
            eventually("the port responds", || responds(world, HOST, port).then_some(()));
        }
    });
}
