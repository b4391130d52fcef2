//! Tasks of `java`, `qemu` and `wasm`. Stubs print how they were called. One test here runs the real QEMU, and `wasm_services::slow` runs the real
//! wasmtime.

use crate::{
    agent::Agent,
    api::{event, id, text},
    images::registry::{Image, Layer},
    job::{Job, service},
    world::{World, open_folder, world},
};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

/// Directory for the stubs. Tasks can see it, and the stubs are mounted there only inside the world.
pub(crate) const PROGRAMS: &str = "/usr/local/bin";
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

pub(crate) struct Programs;

impl Programs {
    pub(crate) fn new(world: &World, programs: &[(&str, &str)]) -> Self {
        let folder = world.dir().join("programs");
        open_folder(&folder);
        for (name, text) in programs {
            fs::write(folder.join(name), text).unwrap();
            fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        mount(Some(&folder), PROGRAMS, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        Self
    }
}

impl Drop for Programs {
    fn drop(&mut self) {
        let _ = umount2(Path::new(PROGRAMS), MntFlags::MNT_DETACH);
    }
}

/// Starts an agent with `path` as its `PATH`.
fn start(world: &World, name: &str, path: &str) -> std::sync::Arc<Agent> {
    world.agent(name).env(&[("PATH", path.to_owned())]).start()
}

fn job(driver: &str, config: Value) -> Job {
    service(driver, "").driver(driver).task(|t| t["Config"] = config)
}

fn node(agent: &Agent) -> Value {
    agent.api().get(&format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0])))
}

#[test]
fn a_jvm_runs_what_the_job_names_where_there_is_one() {
    world(|world| {
        let _programs = Programs::new(world, &[("java", JAVA)]);
        let agent = start(world, "n1", PROGRAMS);
        let config = json!({ "jar_path": "local/app.jar", "jvm_options": ["-Xmx16m"], "args": ["--port", "${NOMAD_ALLOC_INDEX}"], "work_dir": "/tmp" });
        let wanted = json!([{ "LTarget": "${attr.driver.java.version}", "RTarget": ">= 21", "Operand": "version" }]);
        let alloc = agent.api().run_one(&job("java", config.clone()).set(|j| j["Constraints"] = wanted));
        let output = agent.api().wait_output(&alloc, "t", "in ");
        assert_eq!(output.lines().collect::<Vec<_>>(), ["-Xmx16m", "-jar", "local/app.jar", "--port", "0", "in /tmp"]);
        assert_eq!(node(&agent)["Attributes"]["driver.java.vm"], "Server VM 21");

        let without = start(world, "n2", "/nowhere");
        let eval = without.api().evaluate(&job("java", config));
        assert!(eval["FailedTGAllocs"].to_string().contains("missing drivers"), "{eval:#}");
        let driver = &node(&without)["Drivers"]["java"];
        assert!(driver["Detected"] == false && text(&driver["HealthDescription"]).contains("install a JVM"), "{driver}");
    });
}

#[test]
fn a_virtual_machine_is_described_to_qemu_and_shut_down_before_it_ends() {
    world(|world| {
        let _programs = Programs::new(world, &[("qemu-system-x86_64", QEMU)]);
        let agent = start(world, "n1", PROGRAMS);
        let config =
            json!({ "image_path": "local/disk.img", "port_map": [{ "ssh": 22 }], "graceful_shutdown": true, "args": ["-smp", "2"] });
        let job = job("qemu", config).network("bridge").dynamic_port("ssh", 2222);
        let alloc = agent.api().run_one(&job);
        let output = agent.api().wait_output(&alloc, "t", "on\n");
        let wanted = "-machine type=pc -accel tcg,tb-size=128 -name t -m 32M -drive file=local/disk.img,if=ide -nographic -monitor \
                      unix:/tmp/qemu-monitor.sock,server=on,wait=off -netdev user,id=user.0,hostfwd=udp::2222-:22,hostfwd=tcp::2222-:22 -device \
                      virtio-net,netdev=user.0 -smp 2\non\n";
        assert_eq!(output, wanted);
        agent.api().stop(&job);
        assert!(agent.api().logs(&alloc, "t", "stdout").contains("system_powerdown"));
        assert_eq!(event(&agent.api().alloc(&alloc), "t", "Terminated")["ExitCode"], 0);

        let missing = self::job("qemu", json!({ "image_path": "x", "emulator": "qemu-system-arm" })).set(|j| j["ID"] = json!("arm"));
        agent.api().submit(&missing);
        let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").cloned();
        let alloc = agent.api().wait("it failed", &missing.path("/allocations"), failed);
        assert!(
            text(&event(&alloc, "t", "Driver Failure")["DisplayMessage"]).contains("there is no qemu-system-arm on this node"),
            "{alloc:#}"
        );
    });
}

#[test]
fn a_module_gets_the_folders_of_its_task() {
    world(|world| {
        let _programs = Programs::new(world, &[("wasmtime", WASMTIME)]);
        let agent = start(world, "n1", PROGRAMS);
        let config = json!({ "module": "local/app.wasm", "args": ["${NOMAD_ALLOC_INDEX}"], "options": ["-S", "http"] });
        let alloc = agent.api().run_one(&job("wasm", config).template("(module)", "local/app.wasm"));
        let wanted = "-C cache=n -S inherit-env=y -S inherit-network=y -S allow-ip-name-lookup=y --dir /alloc --dir /local --dir /secrets --dir /tmp -S http \
                      local/app.wasm 0\n";
        assert_eq!(agent.api().wait_output(&alloc, "t", "app.wasm"), wanted);
        assert_eq!(node(&agent)["Attributes"]["driver.wasm.version"], "48.0.8");
    });
}

#[test]
fn a_module_comes_from_a_registry() {
    world(|world| {
        let reads = "#!/bin/sh\n[ \"$1\" = --version ] && { echo 'wasmtime 48.0.8'; exit; }\nfor path; do true; done\n\
                     echo \"$path: $(cat \"$path\")\"\nexec sleep 10000\n";
        let _programs = Programs::new(world, &[("wasmtime", reads)]);
        let module = Layer { kind: "application/wasm", ..Layer::plain(b"(module)".to_vec()) };
        let folder = world.dir().join("layout");
        Image::new(vec![module]).write_layout(&folder, "v1");
        let path = std::env::var("PATH").unwrap();
        let agent = world.agent("n1").env(&[("PATH", format!("{PROGRAMS}:{path}"))]);
        let agent = agent.set(|c| c["client"]["images"] = json!({ "sources": [folder] })).start();
        let image = format!("oci:{}:v1", folder.display());
        let alloc = agent.api().run_one(&job("wasm", json!({ "image": image })));
        assert_eq!(agent.api().wait_output(&alloc, "t", "(module)"), "/module/module.wasm: (module)\n");

        let wrong = service("docker", "").driver("docker").task(|t| t["Config"] = json!({ "image": image }));
        agent.api().submit(&wrong);
        let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").cloned();
        let alloc = agent.api().wait("it failed", &wrong.path("/allocations"), failed);
        assert!(text(&event(&alloc, "t", "Driver Failure")["DisplayMessage"]).contains("run it with driver \"wasm\""), "{alloc:#}");
    });
}

#[test]
fn a_real_qemu_boots_its_disk_and_offers_the_guests_agent() {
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
