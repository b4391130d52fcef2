//! Docker settings that depend on the node's configuration, and CNI networks with the reference plugins.

use crate::{
    agent::Agent,
    containers::{docker, output},
    images::registry::{Registry, Response},
    job::Job,
    world::world,
};
use serde_json::{Value, json};

fn with_config(job: Job, config: &Value) -> Job {
    job.task(|t| t["Config"].as_object_mut().unwrap().extend(config.as_object().unwrap().clone()))
}

fn assert_unplaced(agent: &Agent, job: &Job, reason: &str) {
    agent.api().submit(job);
    agent.api().wait(reason, &job.path("/evaluations"), |all: &Value| all.to_string().contains(reason).then_some(()));
}

fn sh(script: &str) {
    assert!(std::process::Command::new("sh").args(["-ec", script]).status().unwrap().success(), "{script}");
}

#[test]
fn terminals_volumes_and_cpusets_need_no_permission() {
    world(|world| {
        let (registry, agent) = (Registry::start(), world.start_agent("n1"));
        let job = |name: &str, script: &str, config: Value| with_config(docker(world, &registry, name, json!({}), script), &config);
        let run = |name: &str, script: &str, config: Value| output(&agent, &job(name, script, config));
        assert_eq!(run("tty", "busybox tty >/dev/tty", json!({ "tty": "true" })), "/dev/pts/0\r\n");
        assert_eq!(run("stdin", "cat /proc/$$/fd/0 & sleep 0.2; kill $! && echo open", json!({ "interactive": true })), "open\n");
        assert_eq!(run("cpu", "busybox grep Cpus_allowed_list /proc/self/status", json!({ "cpuset_cpus": 0 })), "Cpus_allowed_list:\t0\n");
        // Mounted over /bin, the volume works only if it was filled from the image.
        run("first", "echo kept >/bin/note", json!({ "mount": { "source": "state", "target": "/bin" } }));
        assert_eq!(run("second", "cat /s/note", json!({ "volumes": ["state:/s"], "volume_driver": "local" })), "kept\n");
        for (name, config, reason) in [
            ("caps", json!({ "cap_add": ["net_admin"] }), "NET_ADMIN (client.images.allow_caps)"),
            ("seccomp", json!({ "security_opt": ["seccomp=unconfined"] }), "client.images.allow_unconfined"),
            ("gpu", json!({ "runtime": "nvidia" }), "client.images.allow_runtimes"),
        ] {
            assert_unplaced(&agent, &job(name, "true", config), reason);
        }
    });
}

#[test]
fn a_node_can_allow_capabilities_and_shared_mounts() {
    world(|world| {
        let registry = Registry::start();
        let dir = world.dir().join("shared").display().to_string();
        sh(&format!("mkdir {dir}; mount -t tmpfs none {dir}; mount --make-shared {dir}; mkdir {dir}/sub"));
        let images = json!({ "allow_caps": ["all"], "allow_unconfined": true, "host_paths": true });
        let agent = world.agent("n1").set(|c| c["client"]["images"] = images.clone()).start();
        let run = |name: &str, script: &str, config: Value| {
            output(&agent, &with_config(docker(world, &registry, name, json!({}), script), &config))
        };
        assert_eq!(
            run("vpn", "busybox ip link set eth0 mtu 1300; cat /sys/class/net/eth0/mtu", json!({ "cap_add": ["NET_ADMIN"] })),
            "1300\n"
        );
        assert_eq!(
            run("open", "busybox grep Seccomp: /proc/self/status", json!({ "security_opt": ["seccomp:unconfined"] })),
            "Seccomp:\t0\n"
        );
        let volumes = json!([format!("{dir}:/m:rshared"), "/sys:/sys:ro", "/dev/zero:/dev/other"]);
        let script = "test -c /dev/other -a -e /sys/class/net/lo && busybox mount -t tmpfs none /m/sub && touch /m/sub/x";
        run("mounts", script, json!({ "cap_add": ["SYS_ADMIN"], "volumes": volumes }));
        sh(&format!("test -f {dir}/sub/x; umount {dir}/sub {dir}"));
    });
}

#[test]
fn cni_networks_join_the_bridge_and_are_released() {
    world(|world| {
        let (registry, dir) = (Registry::start(), world.dir().join("cni"));
        std::fs::create_dir(&dir).unwrap();
        for (name, kind, subnet) in [("lan", "ptp", "198.51.100.0/24"), ("gone", "absent", "10.9.0.0/24"), ("clash", "ptp", "0.0.0.0/0")] {
            let plugin = json!({ "type": kind, "ipam": { "type": "host-local", "subnet": subnet, "dataDir": dir } });
            std::fs::write(
                dir.join(format!("{name}.conflist")),
                json!({ "cniVersion": "1.0.0", "name": name, "plugins": [plugin] }).to_string(),
            )
            .unwrap();
        }
        std::fs::write(dir.join("10-cut.conf"), "{").unwrap();
        let agent = world
            .agent("n1")
            .set(|c| {
                c["client"]["cni_config_dir"] = json!(dir);
                c["client"]["bridge_network_subnet_ipv6"] = json!("fd00:f10e::/64");
                c["client"]["bridge_network_isolate_namespaces"] = json!(true);
            })
            .start();
        let job = |name: &str, script: &str, config: Value| with_config(docker(world, &registry, name, json!({}), script), &config);
        for (name, reason) in [("gone", "is not in client.cni_path"), ("clash", "overlaps with the bridge"), ("cut", "10-cut.conf: EOF")] {
            assert_unplaced(&agent, &job(name, "true", json!({ "network_mode": name })), reason);
        }
        let fixed = job("fixed", "busybox ip addr show eth0", json!({ "network_mode": "lan", "ipv4_address": "198.51.100.9" }));
        assert!(output(&agent, &fixed).contains("198.51.100.9/24"));
        let lease = dir.join("lan/198.51.100.9");
        agent.api().wait("the lease is released", &fixed.path(""), |_: &Value| (!lease.exists()).then_some(()));

        let port = json!({ "Label": "dns", "Value": 5353, "To": 53, "Protocol": "udp" });
        let both = job("both", "sleep 600", json!({}))
            .group(|g| g["Networks"] = json!([{ "Mode": "bridge", "ReservedPorts": [port] }, { "Mode": "cni/lan" }]));
        let alloc = agent.api().run_one(&both);
        let status = world.floe(&["alloc", "status", "-network", &alloc]).ok().to_string();
        assert!(["eth1", "cni/lan", "[::]:5353 -> DNAT -> [fd00:f10e::2]:53"].iter().all(|part| status.contains(part)), "{status}");
        let legacy = job("legacy", "sleep 600", json!({ "port_map": [{ "http": 80 }] }))
            .task(|t| t["Resources"]["Networks"] = json!([{ "ReservedPorts": [{ "Label": "http", "Value": 8080 }] }]))
            .group(|g| g["Networks"] = json!([{ "Mode": "host" }]));
        agent.api().run_one(&legacy);
        sh(
            "r=$(nft -n list ruleset); echo \"$r\" | grep -q '17 . 5353'; echo \"$r\" | grep -q '6 . 8080 .* 80'; ! echo \"$r\" | grep -q '6 . 5353'",
        );
        agent.api().stop(&both);
        agent.api().stop(&legacy);
    });
}

#[test]
fn credential_helpers_archives_and_visible_gpus() {
    world(|world| {
        let (registry, dir) = (Registry::start(), world.dir().display().to_string());
        let helper = world.file("helper", "#!/bin/sh\ngrep -q 127.0.0.1 && echo '{\"Username\": \"u\", \"Secret\": \"p\"}'\n");
        crate::images::image(world, "saved").write_layout(&world.dir().join("layout"), "v1");
        let gpu = json!({ "name": "0", "containerEdits": { "deviceNodes": [{ "path": "/dev/nvidia0", "hostPath": "/dev/zero" }] } });
        let cdi = json!({ "cdiVersion": "0.6.0", "kind": "nvidia.com/gpu", "devices": [gpu] });
        sh(&format!("cd {dir}; chmod +x helper; mkdir cdi; echo '{cdi}' >cdi/gpu.json"));
        crate::images::copy(world, &[&format!("oci:{dir}/layout:v1"), &format!("docker-archive:{dir}/saved:saved:v1")]);
        registry.rule(|request, _| {
            (request.authorization.as_deref() != Some("Basic dTpw"))
                .then(|| Response::status(401).header("www-authenticate", "Basic realm=\"r\""))
        });
        let agent = world
            .agent("n1")
            .set(|c| {
                c["client"]["images"] = json!({ "auth_helper": helper, "allow_runtimes": ["nvidia"] });
                c["client"]["cdi_spec_dirs"] = json!([format!("{dir}/cdi")]);
            })
            .start();
        let gpu = docker(world, &registry, "gpu", json!({ "Env": ["NVIDIA_VISIBLE_DEVICES=all"] }), "echo /dev/nvidia*");
        assert_eq!(output(&agent, &with_config(gpu, &json!({ "runtime": "nvidia" }))), "/dev/nvidia0\n");
        let files = Registry::start();
        files.put("/saved", std::fs::read(format!("{dir}/saved")).unwrap());
        let loaded =
            with_config(docker(world, &registry, "other", json!({}), "cat /etc/hello"), &json!({ "load": "saved", "entrypoint": [] }))
                .task(|t| t["Artifacts"] = json!([{ "GetterSource": format!("http://{}", files.name("saved")) }]));
        assert_eq!(output(&agent, &loaded), "hello from saved\n");
    });
}
