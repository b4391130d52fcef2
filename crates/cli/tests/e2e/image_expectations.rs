//! What programs expect from Docker and Nomad: PID 1, their own ports, a writable directory, and what needs the node's permission.

use crate::{
    agent::Agent,
    api::{event, text},
    containers::output,
    http::Request,
    images::{self, registry::Registry},
    job::{Job, batch},
    keyring::kek,
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    process::{Command, Stdio},
};

/// Pushes a busybox image that also has the 32-bit program `/i386`, `/setuid/id` with the setuid bit, and a file named `sudo`.
/// Returns its name.
fn push_image(world: &World, registry: &Registry) -> String {
    let dir = world.dir().join("extras");
    fs::create_dir_all(dir.join("setuid")).unwrap();
    let source = world.file("i386.c", include_str!("i386.c"));
    let flags = ["-m32", "-nostdlib", "-static", "-fno-pic", "-no-pie", "-fno-stack-protector", "-o"];
    assert!(Command::new("cc").args(flags).arg(dir.join("i386")).arg(source).status().unwrap().success());
    // BusyBox drops its privileges, so this prints the effective user ID itself.
    let source = world.file("id.c", "#include <stdio.h>\n#include <unistd.h>\nint main(void) { printf(\"%d\\n\", geteuid()); }\n");
    assert!(Command::new("cc").args(["-static", "-o"]).arg(dir.join("setuid/id")).arg(source).status().unwrap().success());
    fs::set_permissions(dir.join("setuid/id"), fs::Permissions::from_mode(0o4755)).unwrap();
    fs::create_dir_all(dir.join("usr/bin")).unwrap();
    fs::write(dir.join("usr/bin/sudo"), "").unwrap();
    let mut image = images::image(world, "app");
    image.layers.push(images::layer(&dir));
    image.run = json!({});
    registry.push("app", "v1", &image);
    registry.name("app:v1")
}

/// A batch job that runs `script` in the image, with `config` added to its task's.
fn docker(image: &str, name: &str, script: &str, config: &Value) -> Job {
    batch(name, script).driver("docker").task(|t| {
        t["Config"]["image"] = json!(image);
        t["Config"].as_object_mut().unwrap().extend(config.as_object().unwrap().clone());
    })
}

fn as_user(job: Job) -> Job {
    job.task(|t| t["User"] = json!("101"))
}

fn assert_exit_names(agent: &Agent, job: &Job, cause: &str) {
    let message = text(&event(&images::failed(agent, job), "t", "Terminated")["DisplayMessage"]).to_owned();
    assert!(message.contains(cause), "{message}");
}

#[test]
fn a_container_is_pid_1_and_has_its_own_ports() {
    world(|world| {
        let (registry, agent) = (Registry::start(), world.start_agent("n1"));
        let (image, none) = (push_image(world, &registry), json!({}));
        let wrapped = "exec sh -c 'echo $$'";
        assert_eq!(output(&agent, &docker(&image, "wrapped", wrapped, &none)), "1\n");
        assert_eq!(output(&agent, &docker(&image, "with-init", wrapped, &json!({ "init": true }))), "2\n");
        let unlisted = docker(&image, "unlisted", "busybox httpd -p 80 && busybox ls /sys/class/net", &none);
        assert_eq!(output(&agent, &unlisted.network("").dynamic_port("web", 0)), "eth0\nlo\n");
        let stale = docker(&image, "stale", "echo ran", &json!({ "ports": ["old"] }));
        assert_eq!(output(&agent, &stale.network("bridge").dynamic_port("web", 80)), "ran\n");
        let stale = docker(&image, "stale", "", &json!({ "ports": ["old"] })).network("host").dynamic_port("web", 0);
        let file = world.file("stale.json", json!({ "Job": stale.json() }).to_string());
        world.floe(&["job", "run", file.to_str().unwrap()]).fails(1, &["has no port \"old\", so the task cannot start"]);

        // Each server becomes another user, as the entrypoints of most images do.
        let script = "echo $NOMAD_TASK_NAME >/local/index.html; exec busybox httpd -f -u 101:102 -p 8080 -h /local";
        let twins = docker(&image, "twins", script, &json!({ "ports": ["t"] })).kind("service").network("");
        let twins = twins.static_port("t", 8081, 8080).static_port("u", 8082, 8080).group(|g| {
            g["Tasks"][0]["KillTimeout"] = json!(100_000_000);
            let mut twin = g["Tasks"][0].clone();
            twin["Name"] = json!("u");
            twin["Config"]["ports"] = json!(["u"]);
            g["Tasks"].as_array_mut().unwrap().push(twin);
        });
        let alloc = agent.api().run_one(&twins);
        for (port, task) in [(8081, "t\n"), (8082, "u\n")] {
            assert_eq!(eventually("the page is served", || Request::get("/").send(([127, 0, 0, 1], port).into()).ok()).text(), task);
        }
        let ids = world.floe(&["alloc", "exec", "-task", "u", &alloc, "sh", "-c", "id -u; busybox stat -c %u /proc/1"]);
        assert_eq!(ids.ok(), "0\n101\n");
    });
}

#[test]
fn an_exec_task_writes_to_its_directory_and_finds_the_jdk() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } })).start();
        let script = "test -d work || { mkdir work; echo kept >work/file; exit 1; }
                      cat work/file local/page; ! touch /etc/x /usr/x && ! mv /etc /other";
        assert_eq!(output(&agent, &batch("writes", script).template("page", "local/page").restarts(1, 1)), "kept\npage");
        let keytool = batch("keytool", "keytool -list -cacerts -storepass changeit").task(|t| t["Resources"]["MemoryMB"] = json!(256));
        assert!(output(&agent, &keytool).contains("Your keystore contains"));
        let token = batch("token", "stat -c %a:%u secrets/nomad_token").task(|t| {
            t["User"] = json!("nobody");
            t["Identity"] = json!({ "File": true });
        });
        assert_eq!(output(&agent, &token), "600:65534\n");
    });
}

mod slow {
    use super::*;

    #[test]
    fn without_permission_the_task_event_names_the_cause() {
        world(|world| {
            let registry = Registry::start();
            let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "host_paths": true })).start();
            let (image, none) = (push_image(world, &registry), json!({}));
            assert_exit_names(&agent, &docker(&image, "32-bit", "exec /i386", &none), "client.allow_32_bit");
            assert_exit_names(&agent, &docker(&image, "32-bit-child", "/i386; exit $?", &none), "client.allow_32_bit");
            assert_exit_names(&agent, &docker(&image, "mail", "busybox httpd -p 25", &json!({ "network_mode": "host" })), "bind port 25");
            assert_exit_names(&agent, &as_user(docker(&image, "su", "busybox su", &none)), "client.images.allow_setuid");
            assert_eq!(output(&agent, &as_user(docker(&image, "setuid", "/setuid/id", &none))), "101\n");
            let created = "touch /id; busybox chmod 4755 /id";
            assert_eq!(output(&agent, &docker(&image, "chmod", created, &none)), "");
            for (job, expected) in [("setuid", [true, false]), ("chmod", [false, true]), ("mail", [false, false])] {
                let allocs = agent.api().get(&format!("/v1/job/{job}/allocations")).to_string();
                assert_eq!(["The image has sudo", "created a setuid file"].map(|message| allocs.contains(message)), expected, "{allocs}");
            }
            let bus = images::failed(&agent, &docker(&image, "bus", "exit 1", &json!({ "volumes": ["/run/dbus:/run/dbus:ro"] })));
            assert!(bus["TaskStates"].to_string().contains("D-Bus will refuse the task"), "{bus}");
            fs::remove_dir("/run/dbus").unwrap();
        });
    }

    #[test]
    fn a_node_can_allow_32_bit_programs_low_ports_setuid_and_its_bus() {
        world(|world| {
            let registry = Registry::start();
            let agent = world.agent("n1").set(|c| {
                c["client"]["allow_32_bit"] = json!(true);
                c["client"]["host_namespaces"] = json!(true);
                c["client"]["reserved"]["reserved_ports"] = json!("22,82");
                c["client"]["images"] = json!({ "allow_low_ports": true, "allow_setuid": true, "host_paths": true });
            });
            let (agent, image) = (agent.start(), push_image(world, &registry));
            let (none, on_host) = (json!({}), json!({ "network_mode": "host" }));
            output(&agent, &as_user(docker(&image, "32-bit", "/i386", &on_host)).network("host").static_port("low", 81, 0));
            output(&agent, &docker(&image, "mail", "busybox httpd -p 25 && ! busybox httpd -p 22", &on_host));
            let shm = json!({ "volumes": ["/dev/shm:/dev/shm:ro"] });
            let device = output(&agent, &docker(&image, "shm", "busybox stat -c %d /dev/shm", &shm));
            assert_eq!(device.trim(), fs::metadata("/dev/shm").unwrap().dev().to_string());

            let script = "/setuid/id; busybox grep -E '^(CapPrm|Seccomp):' /proc/1/status";
            let sudo = as_user(docker(&image, "setuid", script, &json!({ "init": true })));
            assert_eq!(output(&agent, &sudo), "0\nCapPrm:\t0000000000000000\nSeccomp:\t2\n");
            for (name, config) in
                [("opt-out", json!({ "security_opt": ["no-new-privileges"] })), ("host-ids", json!({ "userns_mode": "host" }))]
            {
                assert_eq!(output(&agent, &as_user(docker(&image, name, "/setuid/id", &config))), "101\n");
            }
            let idle = as_user(docker(&image, "idle", "trap exit TERM; sleep 600 & wait", &none)).kind("service");
            let script = "/setuid/id; busybox grep Seccomp: /proc/self/status";
            assert_eq!(world.floe(&["alloc", "exec", &agent.api().run_one(&idle), "sh", "-c", script]).ok(), "0\nSeccomp:\t2\n");

            // The test has its own /run.
            fs::create_dir("/run/dbus").unwrap();
            let mut daemon = Command::new("dbus-daemon");
            let mut daemon = daemon.args(["--session", "--address=unix:path=/run/dbus/socket"]).stderr(Stdio::null()).spawn().unwrap();
            eventually("the bus listens", || fs::metadata("/run/dbus/socket").ok());
            let script = "/usr/bin/dbus-send --bus=unix:path=/run/dbus/socket --print-reply --dest=org.freedesktop.DBus / org.freedesktop.DBus.GetId";
            let volumes = ["/run/dbus", "/usr", "/lib", "/lib64"].map(|dir| format!("{dir}:{dir}:ro"));
            let private = json!({ "volumes": volumes, "userns_mode": "private" });
            let refused = images::failed(&agent, &docker(&image, "private", script, &private));
            let reply = output(&agent, &docker(&image, "bus", script, &json!({ "volumes": volumes })));
            daemon.kill().unwrap();
            daemon.wait().unwrap();
            fs::remove_dir_all("/run/dbus").unwrap();
            assert!(refused["TaskStates"].to_string().contains("D-Bus will refuse the task"), "{refused}");
            assert!(reply.starts_with("method return"), "{reply}");
        });
    }
}
