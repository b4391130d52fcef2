//! Conventions of other container engines that programs and job files rely on.

use crate::{
    agent::Agent,
    http::Request,
    images::{image, job, registry::Registry},
    job::{Job, service},
    world::{Shown, World, world},
};
use serde_json::{Value, json};

/// A service that runs a script in an image, with `extra_config` merged into its `config`. Also returns the image's registry.
fn boxed(world: &World, script: &str, more: Value) -> (Job, Registry) {
    let registry = Registry::start();
    registry.push("app", "v1", &image(world, "app"));
    let job = job("boxed", &registry.name("app:v1")).task(|t| {
        t["Config"]["args"] = json!([and_stay(script)]);
        t["Config"].as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    });
    (job, registry)
}

fn and_stay(script: &str) -> String {
    format!("exec 2>&1; {script}; echo END; exec sleep 10000")
}

/// Runs a job whose script was wrapped by [`then_sleep`], and returns the script's output.
fn said(agent: &Agent, job: &Job) -> String {
    agent.api().wait_output(&agent.api().run_one(job), "t", "END").replace("END\n", "")
}

#[test]
fn outputs_can_be_opened_by_their_names() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "echo out >/dev/stdout; echo err >/dev/stderr";
        let (job, _registry) = boxed(world, script, json!({}));
        assert_eq!(said(&agent, &job), "out\nerr\n");
        let alloc = agent.api().run_one(&service("plain", &and_stay(script)));
        assert_eq!(agent.api().wait_output(&alloc, "t", "END"), "out\nerr\nEND\n");
        assert_eq!(world.floe(&["alloc", "exec", &alloc, "/bin/sh", "-c", ": </dev/stdin && echo in >/dev/stdout"]).ok(), "in\n");
    });
}

#[test]
fn a_container_finds_its_own_name_and_a_name_server_that_it_reaches() {
    world(|world| {
        let _shown = Shown::new(&world.file("resolv.conf", "nameserver 127.0.0.53\nnameserver 192.0.2.53\n"), "/etc/resolv.conf");
        let agent = world.agent("n1").set(|c| c["client"]["dns"] = json!({ "enabled": false })).start();
        let script = and_stay("grep -c \" $(hostname)$\" /etc/hosts; cat /etc/resolv.conf");
        assert_eq!(said(&agent, &service("own", &script).network("bridge")), "1\nnameserver 192.0.2.53\nsearch .\n");
        assert_eq!(said(&agent, &service("host", &script)), "1\nnameserver 127.0.0.53\nnameserver 192.0.2.53\n");
    });
}

#[test]
fn a_container_that_publishes_a_port_is_behind_the_bridge() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (job, _registry) = boxed(world, "busybox httpd -p 80 -h /etc", json!({ "ports": ["http"] }));
        let job = job.network("").static_port("http", 8080, 80);
        assert_eq!(said(&agent, &job), "");
        assert_eq!(Request::new("GET", "/hello").send(([127, 0, 0, 1], 8080).into()).unwrap().text(), "hello from app\n");
        // Docker publishes ports in a host-mode group too.
        let on_host = job.set(|j| j["ID"] = json!("on-host")).network("host").static_port("http", 8081, 80);
        agent.api().run_one(&on_host);
        let page = crate::world::eventually("the page", || Request::new("GET", "/hello").send(([127, 0, 0, 1], 8081).into()).ok());
        assert_eq!(page.text(), "hello from app\n");
    });
}

#[test]
fn daemons_can_shut_themselves_in_and_listen_on_low_ports_of_their_own() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (job, _registry) = boxed(world, "busybox chroot /bin /busybox echo inside", json!({}));
        assert_eq!(said(&agent, &job), "inside\n");
        let low =
            service("low", &and_stay("busybox httpd -p 80 && echo listens")).task(|t| t["Config"]["cap_add"] = json!(["net_bind_service"]));
        let refused = agent.api().send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": low.json() }).to_string())).text();
        assert!(refused.contains("NET_BIND_SERVICE has no effect"), "{refused}");
        assert_eq!(said(&agent, &low.network("bridge")), "listens\n");
    });
}

#[test]
fn exec_finds_the_programs_of_a_nixos_machine() {
    world(|world| {
        std::fs::create_dir_all("/run/current-system/sw/bin").unwrap();
        std::fs::copy("/usr/bin/echo", "/run/current-system/sw/bin/only-here").unwrap();
        assert_eq!(said(&world.start_agent("n1"), &service("finds", &and_stay("only-here found"))), "found\n");
        std::fs::remove_dir_all("/run/current-system").unwrap();
    });
}

#[test]
fn a_program_can_be_process_1() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (job, _registry) = boxed(world, "echo $$; exit 7", json!({ "init": false }));
        let failed = crate::images::failed(&agent, &job.kind("batch").restarts(0, 1));
        assert_eq!(crate::api::event(&failed, "t", "Terminated")["ExitCode"], 7);
        assert_eq!(agent.api().logs(&crate::api::id(&failed), "t", "stdout"), "1\n");
    });
}

#[test]
fn a_program_that_is_called_init_is_process_1() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (job, _registry) = boxed(world, "", json!({ "entrypoint": ["/init"], "volumes": ["local/init:/init"] }));
        let job = job.template("#!/bin/sh\ntrap exit TERM; echo $$; echo END; sleep 10000 & wait", "local/init");
        let alloc = agent.api().run_one(&job.task(|t| t["Templates"][0]["Perms"] = json!("755")));
        assert_eq!(agent.api().wait_output(&alloc, "t", "END"), "1\nEND\n");
        assert_eq!(world.floe(&["alloc", "exec", &alloc, "cat", "/proc/1/comm"]).ok(), "init\n");
    });
}

#[test]
fn a_privileged_container_sets_parameters_of_the_kernel() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["images"]["privileged"] = json!(true)).start();
        let (job, _registry) = boxed(world, "echo 1 >/proc/sys/net/ipv4/ip_forward && echo set", json!({ "privileged": true }));
        assert_eq!(said(&agent, &job.network("bridge")), "set\n");
    });
}

#[test]
fn settings_are_taken_as_jobs_for_docker_write_them() {
    world(|world| {
        let agent = world.start_agent("n1");
        let more = json!({ "volumes": ["../alloc/data:/data"], "tmpfs": ["/run:rw,noexec,size=1m"], "ulimit": { "stack": "-1" } });
        let (job, _registry) = boxed(world, "echo shared >/data/file; cat /alloc/data/file; ulimit -s", more);
        assert_eq!(said(&agent, &job), "shared\nunlimited\n");
        let alloc = agent.api().run_one(&job.task(|t| t["Config"]["args"] = json!([])));
        agent.api().wait_output(&alloc, "t", "hello from app");
    });
}

#[test]
fn what_is_mounted_inside_of_a_mount_is_seen_but_nothing_is_made_in_one_that_is_read_only() {
    world(|world| {
        let words = world.file("volume/words", "volume ");
        let agent = world.agent("n1").set(|c| c["client"]["host_volume"] = json!({ "data": { "path": words.parent() } })).start();
        let volumes = ["secrets/key:/etc/app/key", "local/app:/etc/app:ro", "local/app/conf:/config/deep/conf"];
        let (job, _registry) = boxed(world, "cat /config/words /config/deep/conf /etc/app/key", json!({ "volumes": volumes }));
        let file = |text: &str, path: &str| json!({ "EmbeddedTmpl": text, "DestPath": path });
        let job = job.task(|t| t["Templates"] = json!([file("conf ", "local/app/conf"), file("key", "secrets/key")]));
        let job = job.group(|g| g["Volumes"] = json!({ "v": { "Type": "host", "Source": "data" } }));
        let with = |read_only: bool| {
            job.clone().task(|t| t["VolumeMounts"] = json!([{ "Volume": "v", "Destination": "/config", "ReadOnly": read_only }]))
        };
        let failure = crate::images::failure(&agent, &with(true));
        assert!(failure.contains("/config/deep") && !words.with_file_name("deep").exists(), "{failure}");
        assert_eq!(said(&agent, &with(false)), "volume conf key");
    });
}

#[test]
fn templates_know_their_node() {
    world(|world| {
        let job = service("node", &and_stay("cat /local/node"))
            .template(r#"{{ env "node.unique.name" }} {{ env "attr.kernel.name" }}"#, "local/node");
        assert_eq!(said(&world.start_agent("n1"), &job), "n1 linux");
    });
}
