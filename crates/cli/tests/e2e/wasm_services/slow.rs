//! The `wasm` driver with the real wasmtime, which must be on `PATH`.

use super::{job, wait_failure, wait_passing, with_check};
use crate::{
    agent::Agent,
    api::{event, id, text},
    host_programs::{STUB_DIR, Stubs},
    http::Request,
    images::registry::{Image, Layer},
    job::{Job, batch, seconds},
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{env, fs, sync::Arc, thread, time::Duration};

const COMPONENT: &str = include_str!("environment.wat");
/// Prints a line, and traps if it can grow its memory by 125 MiB.
const MODULE: &str = r#"(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\10\00\00\00\06\00\00\00") (data (i32.const 16) "hello\n")
  (func (export "_start")
    (if (i32.ne (memory.grow (i32.const 2000)) (i32.const -1)) (then unreachable))
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"#;

fn start(world: &World) -> (Stubs, Arc<Agent>) {
    let path = env::var("PATH").unwrap();
    let found = env::split_paths(&path).map(|directory| directory.join("wasmtime")).find(|file| file.exists());
    let binary = fs::read(found.expect("wasmtime is on PATH; ./dev test --all installs it")).unwrap();
    let programs = Stubs::new(world, &[("wasmtime", "")]);
    fs::write(format!("{STUB_DIR}/wasmtime"), binary).unwrap();
    let agent = world.agent("n1").env(&[("PATH", format!("{STUB_DIR}:{path}"))]);
    (programs, agent.set(|c| c["client"]["images"] = json!({ "sources": [world.dir()] })).start())
}

fn module(id: &str, source: &str) -> Job {
    batch(id, "").driver("wasm").task(|t| t["Config"] = json!({ "module": "local/m.wat" })).template(source, "local/m.wat")
}

fn component(id: &str, source: &str, mode: &str) -> Job {
    job(id, "wasm", json!({ "module": "local/m.wat", "http_port": "web-ui" }), mode).template(source, "local/m.wat")
}

#[test]
fn a_module_runs_within_its_memory_limit() {
    world(|world| {
        let (_programs, agent) = start(world);
        let (api, job) = (agent.api(), module("hello", MODULE));
        api.submit(&job);
        let alloc = api.wait("the job is placed", &job.path("/allocations"), |all| all.get(0).map(id));
        api.wait_status(&alloc, "complete");
        assert_eq!(api.logs(&alloc, "t", "stdout"), "hello\n");
        let failed = wait_failure(&api, &module("roomy", MODULE).task(|t| t["Resources"]["MemoryMB"] = json!(200)));
        assert_eq!(event(&failed, "t", "Terminated")["ExitCode"], 134);
    });
}

#[test]
fn a_component_serves_requests_and_finishes_them_when_it_is_stopped() {
    world(|world| {
        let (_programs, agent) = start(world);
        let layout = world.dir().join("layout");
        Image::new(vec![Layer { kind: "application/wasm", ..Layer::plain(COMPONENT.into()) }]).write_layout(&layout, "v1");
        let image = json!({ "image": format!("oci:{}:v1", layout.display()), "http_port": "web-ui" });
        for job in [component("file", COMPONENT, "host"), job("image", "wasm", image, "bridge")] {
            let job = with_check(job).task(|t| {
                (t["Env"], t["KillSignal"], t["KillTimeout"]) = (json!({ "GREETING": "hello" }), Value::Null, json!(seconds(25)));
            });
            let (api, alloc) = (agent.api(), agent.api().run_one(&job));
            let address = wait_passing(&api, &job);
            let response = eventually("a response", || Request::get("/").send(address).ok());
            assert_eq!((response.header("greeting"), response.header("nomad_job_id")), (Some("hello"), Some(job.id())));
            thread::scope(|scope| {
                let slow = scope.spawn(|| Request::get("/slow").send(address).unwrap().status());
                thread::sleep(Duration::from_secs(2));
                api.delete(&job.path("?no_shutdown_delay=true"));
                assert_eq!(slow.join().unwrap(), 200);
            });
            assert_eq!(event(&api.wait_status(&alloc, "complete"), "t", "Terminated")["ExitCode"], 0);
        }
    });
}

#[test]
fn invalid_module_produces_an_event_with_the_cause() {
    world(|world| {
        let (_programs, agent) = start(world);
        for (job, cause) in [
            (module("types", "(module (func (export \"_start\") i32.add))"), "type mismatch"),
            (module("syntax", "(modul"), "expected valid module field"),
            (module("import", "(module (import \"env\" \"f\" (func)))"), "unknown import: `env::f`"),
            (module("memory", "(module (memory 2000))"), "exceeds memory limits"),
            (module("portless", COMPONENT), "imports instance `wasi:http/types"),
            (component("core", "(module)", "host"), "requires a component"),
            (component("command", "(component)", "host"), "no exported instance named `wasi:http/incoming-handler"),
            (component("unknown", "(component (import \"a:b/c\" (instance (export \"f\" (func)))))", "host"), "imports instance `a:b/c`"),
        ] {
            let terminated = event(&wait_failure(&agent.api(), &job), "t", "Terminated").clone();
            assert!(text(&terminated["DisplayMessage"]).contains(cause), "{cause}: {terminated}");
        }
    });
}
