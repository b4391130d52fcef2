//! Conventions of other container engines that programs and job files rely on.

use crate::{
    agent::Agent,
    http::Request,
    images::{image, job, registry::Registry},
    job::{Job, service},
    world::{BindMount, World, world},
};
use serde_json::{Value, json};

/// A service that runs a script in an image, with `extra_config` merged into its `config`. Also returns the image's registry.
fn container_job(world: &World, script: &str, extra_config: Value) -> (Job, Registry) {
    let registry = Registry::start();
    registry.push("app", "v1", &image(world, "app"));
    let job = job("boxed", &registry.name("app:v1")).task(|t| {
        t["Config"]["args"] = json!([then_sleep(script)]);
        t["Config"].as_object_mut().unwrap().extend(extra_config.as_object().unwrap().clone());
    });
    (job, registry)
}

fn then_sleep(script: &str) -> String {
    format!("exec 2>&1; {script}; echo END; exec sleep 10000")
}

/// Runs a job whose script was wrapped by [`then_sleep`], and returns the script's output.
fn script_output(agent: &Agent, job: &Job) -> String {
    agent.api().wait_output(&agent.api().run_one(job), "t", "END").replace("END\n", "")
}

#[test]
fn standard_streams_can_be_opened_by_path() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "echo out >/dev/stdout; echo err >/dev/stderr";
        let (job, _registry) = container_job(world, script, json!({}));
        assert_eq!(script_output(&agent, &job), "out\nerr\n");
        let alloc = agent.api().run_one(&service("plain", &then_sleep(script)));
        assert_eq!(agent.api().wait_output(&alloc, "t", "END"), "out\nerr\nEND\n");
        assert_eq!(world.floe(&["alloc", "exec", &alloc, "/bin/sh", "-c", ": </dev/stdin && echo in >/dev/stdout"]).ok(), "in\n");
    });
}

#[test]
fn container_gets_its_hostname_and_a_reachable_name_server() {
    world(|world| {
        let _mount = BindMount::new(&world.file("resolv.conf", "nameserver 127.0.0.53\nnameserver 192.0.2.53\n"), "/etc/resolv.conf");
        let agent = world.agent("n1").set(|c| c["client"]["dns"] = json!({ "enabled": false })).start();
        let script = then_sleep("grep -c \" $(hostname)$\" /etc/hosts; cat /etc/resolv.conf");
        assert_eq!(script_output(&agent, &service("own", &script).network("bridge")), "1\nnameserver 192.0.2.53\nsearch .\n");
        assert_eq!(script_output(&agent, &service("host", &script)), "1\nnameserver 127.0.0.53\nnameserver 192.0.2.53\n");
    });
}

#[test]
fn publishing_a_port_puts_the_container_on_the_bridge() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (job, _registry) = container_job(world, "busybox httpd -p 80 -h /etc", json!({ "ports": ["http"] }));
        let job = job.network("").static_port("http", 8080, 80);
        assert_eq!(script_output(&agent, &job), "");
        assert_eq!(Request::new("GET", "/hello").send(([127, 0, 0, 1], 8080).into()).unwrap().text(), "hello from app\n");
        // Docker publishes ports in a host-mode group too.
        let on_host = job.set(|j| j["ID"] = json!("on-host")).network("host").static_port("http", 8081, 80);
        agent.api().run_one(&on_host);
        let page =
            crate::world::eventually("the page is served", || Request::new("GET", "/hello").send(([127, 0, 0, 1], 8081).into()).ok());
        assert_eq!(page.text(), "hello from app\n");
    });
}

#[test]
fn daemons_can_chroot_and_bind_low_ports_in_their_namespace() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (job, _registry) = container_job(world, "busybox chroot /bin /busybox echo inside", json!({}));
        assert_eq!(script_output(&agent, &job), "inside\n");
        let low = service("low", &then_sleep("busybox httpd -p 80 && echo listens"))
            .task(|t| t["Config"]["cap_add"] = json!(["net_bind_service"]));
        let refused = agent.api().send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": low.json() }).to_string())).text();
        assert!(refused.contains("NET_BIND_SERVICE has no effect"), "{refused}");
        assert_eq!(script_output(&agent, &low.network("bridge")), "listens\n");
    });
}

#[test]
fn exec_driver_finds_nixos_system_binaries() {
    world(|world| {
        std::fs::create_dir_all("/run/current-system/sw/bin").unwrap();
        std::fs::copy("/usr/bin/echo", "/run/current-system/sw/bin/only-here").unwrap();
        assert_eq!(script_output(&world.start_agent("n1"), &service("finds", &then_sleep("only-here found"))), "found\n");
        std::fs::remove_dir_all("/run/current-system").unwrap();
    });
}

#[test]
fn task_can_run_as_pid_1() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (job, _registry) = container_job(world, "echo $$; exit 7", json!({ "init": false }));
        let failed = crate::images::failed(&agent, &job.kind("batch").restarts(0, 1));
        assert_eq!(crate::api::event(&failed, "t", "Terminated")["ExitCode"], 7);
        assert_eq!(agent.api().logs(&crate::api::id(&failed), "t", "stdout"), "1\n");
    });
}

#[test]
fn entrypoint_named_init_runs_as_pid_1() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (job, _registry) = container_job(world, "", json!({ "entrypoint": ["/init"], "volumes": ["local/init:/init"] }));
        let job = job.template("#!/bin/sh\ntrap exit TERM; echo $$; echo END; sleep 10000 & wait", "local/init");
        // Unlike with `docker`, any other program would run under floe's init.
        let alloc = agent.api().run_one(&job.task(|t| {
            t["Driver"] = json!("oci");
            t["Config"].as_object_mut().unwrap().remove("init");
            t["Templates"][0]["Perms"] = json!("755");
        }));
        assert_eq!(agent.api().wait_output(&alloc, "t", "END"), "1\nEND\n");
        assert_eq!(world.floe(&["alloc", "exec", &alloc, "cat", "/proc/1/comm"]).ok(), "init\n");
    });
}

#[test]
fn privileged_container_can_set_sysctls() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["images"]["privileged"] = json!(true)).start();
        let (job, _registry) = container_job(world, "echo 1 >/proc/sys/net/ipv4/ip_forward && echo set", json!({ "privileged": true }));
        assert_eq!(script_output(&agent, &job.network("bridge")), "set\n");
    });
}

#[test]
fn docker_style_settings_are_accepted() {
    world(|world| {
        let agent = world.start_agent("n1");
        let extra_config = json!({ "volumes": ["../alloc/data:/data"], "tmpfs": ["/run:rw,noexec,size=1m"], "ulimit": { "stack": "-1" } });
        let (job, _registry) = container_job(world, "echo shared >/data/file; cat /alloc/data/file; ulimit -s", extra_config);
        assert_eq!(script_output(&agent, &job), "shared\nunlimited\n");
        let alloc = agent.api().run_one(&job.task(|t| t["Config"]["args"] = json!([])));
        agent.api().wait_output(&alloc, "t", "hello from app");
    });
}

#[test]
fn nested_mounts_work_but_create_nothing_in_read_only_parents() {
    world(|world| {
        let volume_file = world.file("volume/words", "volume ");
        let agent = world.agent("n1").set(|c| c["client"]["host_volume"] = json!({ "data": { "path": volume_file.parent() } })).start();
        let volumes = ["secrets/key:/etc/app/key", "local/app:/etc/app:ro", "local/app/conf:/config/deep/conf"];
        let (job, _registry) = container_job(world, "cat /config/words /config/deep/conf /etc/app/key", json!({ "volumes": volumes }));
        let file = |text: &str, path: &str| json!({ "EmbeddedTmpl": text, "DestPath": path });
        let job = job.task(|t| t["Templates"] = json!([file("conf ", "local/app/conf"), file("key", "secrets/key")]));
        let job = job.group(|g| g["Volumes"] = json!({ "v": { "Type": "host", "Source": "data" } }));
        let with_mount = |read_only: bool| {
            job.clone().task(|t| t["VolumeMounts"] = json!([{ "Volume": "v", "Destination": "/config", "ReadOnly": read_only }]))
        };
        let failure = crate::images::driver_failure(&agent, &with_mount(true));
        assert!(failure.contains("/config/deep") && !volume_file.with_file_name("deep").exists(), "{failure}");
        assert_eq!(script_output(&agent, &with_mount(false)), "volume conf key");
    });
}

#[test]
fn templates_can_read_node_attributes() {
    world(|world| {
        let job = service("node", &then_sleep("cat /local/node"))
            .template(r#"{{ env "node.unique.name" }} {{ env "attr.kernel.name" }}"#, "local/node");
        assert_eq!(script_output(&world.start_agent("n1"), &job), "n1 linux");
    });
}
