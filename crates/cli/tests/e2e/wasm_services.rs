//! WebAssembly services. The wasmtime and Spin stubs listen on the address that they are given and serve their command line as a web page.

mod slow;

use crate::{
    api::{Api, event, text},
    host_programs::{STUB_DIR, Stubs},
    job::{Job, service},
    traffic::wait_page,
    world::world,
};
use serde_json::{Value, json};
use std::net::SocketAddr;

const STUB: &str = "#!/bin/sh
[ \"$1\" = --version ] && { echo \"${0##*/} 48.0.8 (0123456 2026-10-29)\"; exit; }
echo \"$@\" >/local/index.html
while [ \"$1\" != --addr ] && [ \"$1\" != --listen ]; do shift; done
exec busybox httpd -f -p \"$2\" -h /local
";

fn job(id: &str, driver: &str, config: Value, mode: &str) -> Job {
    let job = service(id, "").driver(driver).task(|t| t["Config"] = config).network(mode);
    job.dynamic_port("web-ui", if mode == "bridge" { 8080 } else { 0 })
}

fn with_check(job: Job) -> Job {
    let check = json!({ "Type": "http", "Path": "/", "Interval": 1_000_000_000, "Timeout": 1_000_000_000 });
    let service = json!([{ "Name": job.id(), "Provider": "nomad", "PortLabel": "web-ui", "Checks": [check] }]);
    job.group(|g| g["Services"] = service)
}

fn wait_passing(api: &Api, job: &Job) -> SocketAddr {
    let passing = |all: &Value| Some(all[0].clone()).filter(|service| service["Status"] == "passing");
    let found = api.wait("the service's check passes", &format!("/v1/service/{}", job.id()), passing);
    SocketAddr::new(text(&found["Address"]).parse().unwrap(), u16::try_from(found["Port"].as_u64().unwrap()).unwrap())
}

fn wait_failure(api: &Api, job: &Job) -> Value {
    api.submit(job);
    let failed = |all: &Value| all.as_array()?.iter().find(|alloc| alloc["ClientStatus"] == "failed").cloned();
    api.wait("the allocation fails", &job.path("/allocations"), failed)
}

#[test]
fn components_and_spin_applications_listen_on_their_port() {
    world(|world| {
        let _programs = Stubs::new(world, &[("wasmtime", STUB), ("spin", STUB)]);
        let path = format!("{STUB_DIR}:{}", std::env::var("PATH").unwrap());
        let api = world.agent("n1").env(&[("PATH", path)]).start().api();
        let run_and_fetch = |job: Job| {
            let job = with_check(job);
            api.run_one(&job);
            let address = wait_passing(&api, &job);
            (wait_page(address.ip(), address.port()), address)
        };
        let component = json!({ "module": "local/app.wat", "http_port": "web-ui" });
        let (page, _) = run_and_fetch(job("bridged", "wasm", component.clone(), "bridge").template("(component)", "local/app.wat"));
        assert!(page.starts_with("serve --addr 0.0.0.0:8080 -S cli=y -W max-memory-size=") && page.ends_with(" local/app.wat\n"), "{page}");
        let (page, address) = run_and_fetch(job("spin", "wasm.spin", json!({ "app": "local/spin.toml", "http_port": "web-ui" }), "host"));
        assert!(page.starts_with("up --from local/spin.toml ") && page.ends_with(&format!(" --listen {address}\n")), "{page}");

        let failure = |job: Job| event(&wait_failure(&api, &job), "t", "Driver Failure")["DisplayMessage"].to_string();
        let invalid = failure(job("invalid", "wasm", component.clone(), "host").template("<h1>Not Found</h1>", "local/app.wat"));
        assert!(invalid.contains("is not WebAssembly"), "{invalid}");
        let missing = failure(job("missing", "wasm", component.clone(), "host"));
        assert!(missing.contains("does not exist"), "{missing}");
        let portless = service("portless", "").driver("wasm").task(|t| t["Config"] = component);
        let checked = api.put("/v1/validate/job", &json!({ "Job": portless.json() })).to_string();
        assert!(checked.contains("is not a port label"), "{checked}");
    });
}
