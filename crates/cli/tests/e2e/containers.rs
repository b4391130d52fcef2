//! Container behaviour that images and programs rely on.

use crate::{
    agent::Agent,
    api::id,
    images::{self, registry::Registry},
    job::{Job, batch},
    world::{World, world},
};
use serde_json::{Value, json};

/// Pushes a busybox image with the runtime configuration `run`, and returns a batch job that runs `script` in it, under
/// floe's init.
pub(crate) fn docker(world: &World, registry: &Registry, name: &str, run: Value, script: &str) -> Job {
    let mut image = images::image(world, name);
    image.run = run;
    registry.push(name, "v1", &image);
    batch(name, script).driver("docker").task(|t| {
        t["Config"]["image"] = json!(registry.name(&format!("{name}:v1")));
        t["Config"]["init"] = json!(true);
    })
}

/// Runs a batch job, asserts that it succeeds and returns its output.
pub(crate) fn output(agent: &Agent, job: &Job) -> String {
    agent.api().submit(job);
    let find_terminal =
        |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "complete" || a["ClientStatus"] == "failed").cloned();
    let alloc = agent.api().wait("the allocation is terminal", &job.path("/allocations"), find_terminal);
    assert_eq!(alloc["ClientStatus"], "complete", "{}: {}", alloc["TaskStates"], agent.api().logs(&id(&alloc), "t", "stderr"));
    agent.api().logs(&id(&alloc), "t", "stdout")
}

#[test]
fn container_environment_matches_docker() {
    world(|world| {
        let (registry, agent) = (Registry::start(), world.start_agent("n1"));
        let script =
            "set -e; echo 192.0.2.9 db >>/etc/hosts; : >>/etc/resolv.conf; test -f /etc/mtab; busybox tail -n1 /etc/hosts >/proc/1/fd/1";
        assert_eq!(output(&agent, &docker(world, &registry, "files", json!({}), script)), "192.0.2.9 db\n");
        let volume = docker(world, &registry, "volume", json!({ "Volumes": { "/data": {} } }), "touch /data/x && echo wrote");
        assert_eq!(output(&agent, &volume.task(|t| t["Config"]["readonly_rootfs"] = json!(true))), "wrote\n");

        let run = json!({ "StopSignal": "SIGRTMIN+3", "User": "1000680000:70000" });
        let job = docker(world, &registry, "signal", run, "trap 'echo caught; exit' 37; echo ready; while :; do sleep 0.1; done");
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "ready");
        let owner = world.floe(&["alloc", "exec", &alloc, "sh", "-c", "touch /local/x && busybox stat -c %u:%g /local/x"]);
        assert_eq!(owner.ok(), "1000680000:70000\n");
        agent.api().stop(&job);
        assert_eq!(agent.api().wait_output(&alloc, "t", "caught"), "ready\ncaught\n");
    });
}

#[test]
fn volumes_accept_docker_sources_and_options() {
    world(|world| {
        let registry = Registry::start();
        let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "host_paths": true })).start();
        let host = world.dir().join("not/there");
        let script = "set -e; echo y >/host/file; echo z >/data/file; cat /app.conf /slave/file /task/data/file; busybox ls /task/image
                      ! touch /slave/new && ! touch /task/new";
        let job = docker(world, &registry, "volumes", json!({}), script).template("x", "conf/app.conf").task(|t| {
            let host = host.display();
            t["Config"]["volumes"] =
                json!(["conf/app.conf:/app.conf", "data:/data", ".:/task", format!("{host}:/host"), format!("{host}:/slave:ro,rslave")]);
        });
        assert_eq!(output(&agent, &job), "xy\nz\n");
        assert!(host.join("file").is_file());
        let shared = job.task(|t| t["Config"]["volumes"] = json!(["alloc:/in:rshared"]));
        let file = world.file("shared.json", json!({ "Job": shared.json() }).to_string());
        world.floe(&["job", "run", file.to_str().unwrap()]).fails(1, &["option \"rshared\""]);
    });
}

#[test]
fn templates_and_artifacts_can_be_the_command() {
    world(|world| {
        let (server, agent) = (Registry::start(), world.start_agent("n1"));
        let script = "#!/bin/sh\ncat my.conf\n";
        let job = |name: &str| batch(name, "").template(name, "my.conf").task(|t| t["Config"] = json!({ "command": "local/run.sh" }));
        assert_eq!(output(&agent, &job("template").template(script, "local/run.sh")), "template");
        server.put("/run.sh", script);
        let artifact = json!([{ "GetterSource": format!("http://{}/run.sh", server.address) }]);
        assert_eq!(output(&agent, &job("artifact").task(|t| t["Artifacts"] = artifact)), "artifact");
    });
}
