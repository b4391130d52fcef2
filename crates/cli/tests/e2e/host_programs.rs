//! The `java`, `qemu` and `wasm` drivers, mostly with stub executables that print their arguments. One test here runs the real QEMU, and
//! `wasm_services::slow` runs the real wasmtime.

use crate::{
    agent::Agent,
    api::{event, id, text},
    images::registry::{Image, Layer},
    job::{Job, service},
    world::{World, create_public_dir, world},
};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

/// Directory for the stubs, which tasks can see. The stubs are mounted there only in the test's mount namespace.
pub(crate) const STUB_DIR: &str = "/usr/local/bin";
const JAVA: &str = "#!/bin/sh
[ \"$1\" = -version ] && { printf 'openjdk version \"21.0.4\" 2024-07-16\\nRuntime 21\\nServer VM 21\\n' >&2; exit; }
printf '%s\\n' \"$@\" \"in $PWD\"
exec sleep 10000
";
const QEMU: &str = "#!/usr/bin/python3
import socket, sys
if sys.argv[1] == '--version':
    sys.exit(print('QEMU emulator version 9.1.0 (stand-in)'))
print(' '.join(sys.argv[1:]), flush=True)
with socket.socket(socket.AF_UNIX) as monitor:
    monitor.bind('/tmp/qemu-monitor.sock')
    monitor.listen()
    print('on', flush=True)
    asker = monitor.accept()[0]
    order = asker.makefile().read()
    asker.send(b'QEMU monitor')  # fails when nobody waits, and then the real one forgets the order
    print(order, flush=True)
";

const WASMTIME: &str = "#!/bin/sh
[ \"$1\" = --version ] && { echo 'wasmtime 48.0.8 (0123456 2026-10-29)'; exit; }
shift 3
echo \"$@\"
exec sleep 10000
";

pub(crate) struct Stubs;

impl Stubs {
    pub(crate) fn new(world: &World, stubs: &[(&str, &str)]) -> Self {
        let dir = world.dir().join("programs");
        create_public_dir(&dir);
        for (name, text) in stubs {
            fs::write(dir.join(name), text).unwrap();
            fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        mount(Some(&dir), STUB_DIR, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        Self
    }
}

impl Drop for Stubs {
    fn drop(&mut self) {
        let _ = umount2(Path::new(STUB_DIR), MntFlags::MNT_DETACH);
    }
}

/// Starts an agent with `path` as its `PATH`.
fn start_with_path(world: &World, name: &str, path: &str) -> std::sync::Arc<Agent> {
    world.agent(name).env(&[("PATH", path.to_owned())]).start()
}

fn job(driver: &str, config: Value) -> Job {
    service(driver, "").driver(driver).task(|t| t["Config"] = config)
}

fn node(agent: &Agent) -> Value {
    agent.api().get(&format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0])))
}

#[test]
fn java_task_runs_only_on_nodes_with_a_jvm() {
    world(|world| {
        let _stubs = Stubs::new(world, &[("java", JAVA)]);
        let agent = start_with_path(world, "n1", STUB_DIR);
        let config = json!({ "jar_path": "local/app.jar", "jvm_options": ["-Xmx16m"], "args": ["--port", "${NOMAD_ALLOC_INDEX}"], "work_dir": "/tmp" });
        let constraints = json!([{ "LTarget": "${attr.driver.java.version}", "RTarget": ">= 21", "Operand": "version" }]);
        let alloc = agent.api().run_one(&job("java", config.clone()).set(|j| j["Constraints"] = constraints));
        let output = agent.api().wait_output(&alloc, "t", "in ");
        assert_eq!(output.lines().collect::<Vec<_>>(), ["-Xmx16m", "-jar", "local/app.jar", "--port", "0", "in /tmp"]);
        assert_eq!(node(&agent)["Attributes"]["driver.java.vm"], "Server VM 21");

        let without = start_with_path(world, "n2", "/nowhere");
        let eval = without.api().evaluate(&job("java", config));
        assert!(eval["FailedTGAllocs"].to_string().contains("missing drivers"), "{eval:#}");
        let driver = &node(&without)["Drivers"]["java"];
        assert!(driver["Detected"] == false && text(&driver["HealthDescription"]).contains("install a JVM"), "{driver}");
    });
}

#[test]
fn qemu_gets_its_arguments_and_a_graceful_shutdown() {
    world(|world| {
        let _stubs = Stubs::new(world, &[("qemu-system-x86_64", QEMU)]);
        let agent = start_with_path(world, "n1", STUB_DIR);
        let config =
            json!({ "image_path": "local/disk.img", "port_map": [{ "ssh": 22 }], "graceful_shutdown": true, "args": ["-smp", "2"] });
        let job = job("qemu", config).network("bridge").dynamic_port("ssh", 2222);
        let alloc = agent.api().run_one(&job);
        let output = agent.api().wait_output(&alloc, "t", "on\n");
        let expected = "-machine type=pc -accel tcg,tb-size=128 -name t -m 32M -drive file=local/disk.img,if=ide -nographic -monitor \
                      unix:/tmp/qemu-monitor.sock,server=on,wait=off -netdev user,id=user.0,hostfwd=udp::2222-:22,hostfwd=tcp::2222-:22 -device \
                      virtio-net,netdev=user.0 -smp 2\non\n";
        assert_eq!(output, expected);
        agent.api().stop(&job);
        assert!(agent.api().logs(&alloc, "t", "stdout").contains("system_powerdown"));
        assert_eq!(event(&agent.api().alloc(&alloc), "t", "Terminated")["ExitCode"], 0);

        let missing = self::job("qemu", json!({ "image_path": "x", "emulator": "qemu-system-arm" })).set(|j| j["ID"] = json!("arm"));
        agent.api().submit(&missing);
        let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").cloned();
        let alloc = agent.api().wait("an allocation fails", &missing.path("/allocations"), failed);
        assert!(
            text(&event(&alloc, "t", "Driver Failure")["DisplayMessage"]).contains("there is no qemu-system-arm on this node"),
            "{alloc:#}"
        );
    });
}

#[test]
fn wasm_module_gets_its_task_dirs() {
    world(|world| {
        let _stubs = Stubs::new(world, &[("wasmtime", WASMTIME)]);
        let agent = start_with_path(world, "n1", STUB_DIR);
        let config = json!({ "module": "local/app.wasm", "args": ["${NOMAD_ALLOC_INDEX}"], "options": ["-S", "http"] });
        let alloc = agent.api().run_one(&job("wasm", config).template("(module)", "local/app.wasm"));
        let expected = "-C cache=n -S inherit-env=y -S inherit-network=y -S allow-ip-name-lookup=y --dir /alloc --dir /local --dir /secrets --dir /tmp -S http \
                      local/app.wasm 0\n";
        assert_eq!(agent.api().wait_output(&alloc, "t", "app.wasm"), expected);
        assert_eq!(node(&agent)["Attributes"]["driver.wasm.version"], "48.0.8");
    });
}

#[test]
fn wasm_module_runs_from_an_oci_image() {
    world(|world| {
        let stub = "#!/bin/sh\n[ \"$1\" = --version ] && { echo 'wasmtime 48.0.8'; exit; }\nfor path; do true; done\n\
                     echo \"$path: $(cat \"$path\")\"\nexec sleep 10000\n";
        let _stubs = Stubs::new(world, &[("wasmtime", stub)]);
        let module = Layer { kind: "application/wasm", ..Layer::plain(b"(module)".to_vec()) };
        let dir = world.dir().join("layout");
        Image::new(vec![module]).write_layout(&dir, "v1");
        let path = std::env::var("PATH").unwrap();
        let agent = world.agent("n1").env(&[("PATH", format!("{STUB_DIR}:{path}"))]);
        let agent = agent.set(|c| c["client"]["images"] = json!({ "sources": [dir] })).start();
        let image = format!("oci:{}:v1", dir.display());
        let alloc = agent.api().run_one(&job("wasm", json!({ "image": image })));
        assert_eq!(agent.api().wait_output(&alloc, "t", "(module)"), "/module/module.wasm: (module)\n");

        let wrong = service("docker", "").driver("docker").task(|t| t["Config"] = json!({ "image": image }));
        agent.api().submit(&wrong);
        let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").cloned();
        let alloc = agent.api().wait("an allocation fails", &wrong.path("/allocations"), failed);
        assert!(text(&event(&alloc, "t", "Driver Failure")["DisplayMessage"]).contains("run it with driver \"wasm\""), "{alloc:#}");
    });
}

#[test]
fn real_qemu_boots_its_disk_and_exposes_the_guest_agent() {
    world(|world| {
        // A boot sector that writes "#!" to the serial port and halts.
        let mut sector = vec![0xba, 0xf8, 0x03, 0xb0, b'#', 0xee, 0xb0, b'!', 0xee, 0xfa, 0xf4];
        sector.resize(510, 0);
        sector.extend([0x55, 0xaa]);
        let server = crate::images::registry::Registry::start();
        server.put("/disk", sector);
        let agent = world.start_agent("n1");
        let alloc = agent.api().run_one(&service("vm", "").driver("qemu").task(|t| {
            t["Config"] = json!({ "image_path": "local/disk", "guest_agent": true });
            t["Artifacts"] = json!([{ "GetterSource": format!("http://{}/disk", server.address), "Chown": true }]);
        }));
        agent.api().wait_output(&alloc, "t", "#!");
        assert!(agent.data().join("alloc").join(&alloc).join("t/tmp/qa.sock").exists());
    });
}
