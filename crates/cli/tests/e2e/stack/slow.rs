//! Slow tests that build three images and wait through outages.

use crate::{
    api::{Api, id, text},
    command::{Outcome, Running, run},
    world::{HOST, World, eventually, world, world_with_defaults},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use std::{collections::BTreeSet, path::Path, process::Command, thread, time::Duration};

/// Length of a simulated outage, well above the default heartbeat TTL plus grace period.
const OUTAGE: Duration = Duration::from_secs(25);
/// Long enough for one health check of each instance to time out, and too short for three.
const DATABASE_STALL: Duration = Duration::from_secs(7);

/// Builds the images, which needs the machine's own network, and returns the example's directory.
pub(crate) fn prepare_example() -> &'static str {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/stack");
    let output = Command::new(format!("{directory}/prepare")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    directory
}

fn number(page: &str, name: &str) -> u64 {
    page.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap_or_else(|| panic!("no {name:?} in {page}"))
}

fn request(world: &World) -> Outcome {
    let to = format!("app.localhost:8443:{HOST}:8443");
    let curl = world.program("curl", &["-sS", "--fail", "--insecure", "--connect-to", &to, "https://app.localhost:8443/"]);
    world.outside(|| run(curl))
}

/// Every instance's health check queries the database, so a slow one must neither withdraw them all nor fail a request.
fn stall_database(world: &World, api: &Api, postgres: Pid) {
    kill(postgres, Signal::SIGSTOP).unwrap();
    let (response, instances) = thread::scope(|scope| {
        let stall = scope.spawn(|| {
            thread::sleep(DATABASE_STALL);
            let instances = api.get("/v1/service/app");
            kill(postgres, Signal::SIGCONT).unwrap();
            instances
        });
        (request(world), stall.join().unwrap())
    });
    let statuses: Vec<_> = instances.as_array().unwrap().iter().map(|instance| text(&instance["Status"])).collect();
    assert_eq!((response.stderr.as_str(), statuses), ("", vec!["passing"; 2]));
}

/// Requests the page from another machine until both instances have responded with `greeting`. The visit count, which the database stores,
/// must grow with each request.
fn visit(world: &World, greeting: &str, visits: &mut u64) {
    let mut instances = BTreeSet::new();
    eventually("both instances respond through the proxy", || {
        let page = Some(request(world).stdout).filter(|page| !page.is_empty())?;
        assert!(page.starts_with(greeting), "{page}");
        assert!(number(&page, "visits: ") > *visits, "database rows were lost: {visits} visits before, now {page}");
        *visits = number(&page, "visits: ");
        instances.insert(number(&page, "instance: "));
        (instances.len() == 2).then_some(())
    });
}

#[test]
fn up_starts_the_directory_and_keeps_its_rows_in_the_data_dir() {
    let directory = prepare_example();
    world_with_defaults(|world| {
        let data = world.dir().join("kept");
        let mut visits = 0;
        for _ in 0..2 {
            let running = Running::start(world.command(&["up", directory, "-data-dir", data.to_str().unwrap()]));
            let output = running.wait_for("Press Ctrl-C");
            assert!(output.contains("https://app.localhost:8443"), "{output}");
            visit(world, "Hello from floe", &mut visits);
            running.signal(Signal::SIGINT);
            assert!(running.wait().success());
        }
    });
}

#[test]
fn the_stack_survives_an_update_a_firewall_flush_a_server_stall_and_an_agent_stop() {
    let directory = prepare_example();
    world(|world| {
        let key = crate::keyring::kek(world, "a.kek");
        let server = world.agent("s").server_only().set(|c| c["keyring"] = json!({ "file": { "path": key } }));
        let server = server.set(|c| c["server"]["ingress_nodes"] = json!(["c"])).start();
        let ingress = world.dir().join("ingress");
        std::fs::create_dir(&ingress).unwrap();
        std::os::unix::fs::chown(&ingress, Some(999), Some(999)).unwrap();
        let client = world.agent("c").client_of(&server).set(|c| {
            c["client"]["images"] = json!({ "sources": ["/var/cache/floe-stack"] });
            c["client"]["ingress"] = json!({ "directory": ingress, "http_port": 8080, "https_port": 8443 });
            c["client"]["host_volume"] = json!({ "ingress": { "path": ingress } });
        });
        let client = client.start();
        let floe = |arguments: &[&str]| {
            let mut command = world.command(arguments);
            command.current_dir(directory);
            run(command).ok()
        };
        crate::keyring::wait_keys_settled(&server);
        floe(&["var", "put", "@password.nv.json"]);
        floe(&["volume", "create", "db.volume.hcl"]);
        for job in ["0-ingress.hcl", "1-db.hcl", "2-app.hcl"] {
            floe(&["job", "run", job]);
        }
        let api = server.api();
        let db = id(&api.get("/v1/job/db/allocations")[0]);
        let pid = client.task_pid(&db, "postgres");
        let mut visits = 0;
        visit(world, "Hello from floe", &mut visits);
        stall_database(world, &api, Pid::from_raw(pid));
        let mut check = |event: &str| {
            // A batch job that completes proves that the node has processed all earlier server decisions.
            let probe = api.run_one(&crate::job::batch(event, "true"));
            api.wait_status(&probe, "complete");
            visit(world, "Updated", &mut visits);
            let allocs = api.get("/v1/job/db/allocations");
            assert_eq!(allocs.as_array().unwrap().len(), 1, "after the {event}: {allocs}");
            assert_eq!((&allocs[0]["DesiredStatus"], &allocs[0]["ClientStatus"]), (&json!("run"), &json!("running")), "after the {event}");
            assert_eq!(client.task_pid(&db, "postgres"), pid, "after the {event}");
            assert!(Path::new(&format!("/proc/{pid}")).exists(), "after the {event}");
            assert_eq!(api.get("/v1/job/app/allocations").as_array().unwrap().len(), 4, "the app was replaced after the {event}");
        };

        floe(&["job", "run", "-var", "greeting=Updated", "2-app.hcl"]);
        // The old instances stop after their replacements are healthy.
        let is_gone = |alloc: &serde_json::Value| alloc["JobVersion"] != 0 || alloc["ClientStatus"] == "complete";
        api.wait("the old instances stop", "/v1/job/app/allocations", |allocs| allocs.as_array()?.iter().all(is_gone).then_some(()));
        check("update");

        run(world.program("nft", &["flush", "ruleset"])).ok();
        check("flush");

        server.signal(Signal::SIGSTOP);
        thread::sleep(OUTAGE);
        server.signal(Signal::SIGCONT);
        check("stall");

        assert!(client.terminate().success());
        thread::sleep(OUTAGE);
        client.start();
        check("stop");
    });
}
