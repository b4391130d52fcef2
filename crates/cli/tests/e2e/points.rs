//! Kills the agent at each named crash point of an allocation's lifecycle, from its arrival to the removal of its directories. The
//! restarted agent must reach the same final state and leak nothing. The points are found by scanning the client's crates for
//! `crash::point`.

use crate::{
    agent::{Agent, AgentBuilder},
    api::{id, text},
    crash::shims,
    http::Request,
    images::{
        image, layer,
        registry::{Image, Registry},
    },
    job::{Job, service},
    packages::{Nix, with_nix},
    world::{World, eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, os::unix::process::ExitStatusExt, path::Path, process::ExitStatus, sync::Arc};

/// Minimum number of crash points, so that coverage cannot shrink unnoticed.
const MIN_POINTS: usize = 56;

/// Returns the names of all crash points.
fn crash_points() -> BTreeSet<String> {
    fn scan(dir: &Path, found: &mut BTreeSet<String>) {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                scan(&path, found);
            } else {
                let text = fs::read_to_string(&path).unwrap();
                found.extend(text.split("crash::point(\"").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
            }
        }
    }
    let mut found = BTreeSet::new();
    for name in ["client", "inputs", "node", "services", "storage"] {
        scan(&Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../{name}/src")), &mut found);
    }
    assert!(found.len() >= MIN_POINTS, "{found:?}");
    found
}

/// Sources of a job's packages, image and artifact.
struct Sources<'w> {
    nix: &'w Nix<'w>,
    registry: Registry,
    base: Image,
}

impl<'w> Sources<'w> {
    fn new(nix: &'w Nix<'w>) -> Self {
        let registry = Registry::start();
        registry.put("/greeting", "hello");
        Self { nix, registry, base: image(nix.world, "base") }
    }

    /// Pushes an image with a new top layer, so that no node has it cached, and returns its name.
    fn new_image(&self, number: usize) -> String {
        let top = self.nix.world.file(&format!("top-{number}/number"), number.to_string());
        let image = Image::new(vec![self.base.layers[0].clone(), layer(top.parent().unwrap())]);
        self.registry.push("app", &format!("v{number}"), &image);
        self.registry.name(&format!("app:v{number}"))
    }

    /// Builds a service that uses every kind of resource a task can hold. A Nix task starts first, then an image task that ignores its kill
    /// signal, and a third task runs after both stop. Each records that it ran.
    fn job(&self, number: usize) -> Job {
        let script = |task: &str, more: &str| json!(["-c", format!("umask 0; echo {task} >>/alloc/data/lives; {more}")]);
        let wait_script = "trap '' TERM; cat /local/page /local/greeting /data/words || exit 1; while :; do sleep 0.1; done";
        let job = service(&format!("j{number}"), "").network("bridge").dynamic_port("http", 80);
        let job = job.template("{{ env \"NOMAD_ALLOC_ID\" }}", "local/page").driver("docker").task(|t| {
            t["Config"] = json!({ "image": self.new_image(number), "command": "/bin/sh", "args": script("image", wait_script) });
            t["KillTimeout"] = json!(100_000_000);
            t["Artifacts"] = json!([{ "GetterSource": format!("http://{}/greeting", self.registry.address) }]);
            t["VolumeMounts"] = json!([{ "Volume": "v", "Destination": "/data" }]);
        });
        let other = |name: &str, driver: &str, config: Value, lifecycle: Value| {
            let mut task = service("", "").json()["TaskGroups"][0]["Tasks"][0].clone();
            (task["Name"], task["Driver"], task["Config"], task["Lifecycle"]) = (json!(name), json!(driver), config, lifecycle);
            task
        };
        let packages = json!({ "packages": [self.nix.greet], "command": "sh", "args": script("packages", "exec sleep 10000") });
        let before = other("before", "nix", packages, json!({ "Hook": "prestart", "Sidecar": true }));
        let after = other("after", "exec", json!({ "command": "/bin/sh", "args": script("after", "") }), json!({ "Hook": "poststop" }));
        job.group(|g| {
            g["Volumes"] = json!({ "v": { "Type": "host", "Source": "data" } });
            g["Tasks"].as_array_mut().unwrap().extend([before, after]);
        })
    }
}

/// An agent that crashes at each of the given points in turn.
struct CrashingAgent<'w> {
    world: &'w World,
    agent: Arc<Agent>,
    /// Remaining crash points, consumed from the end.
    points: Vec<String>,
}

impl<'w> CrashingAgent<'w> {
    fn new(world: &'w World, agent: AgentBuilder<'w>, is_selected: impl Fn(&str) -> bool) -> Self {
        Self { world, agent: agent.build(), points: crash_points().into_iter().filter(|point| is_selected(point)).collect() }
    }

    fn launch(&self) {
        self.agent.crash_at(self.points.last().map(String::as_str));
        self.agent.launch();
    }

    /// Runs a scenario to completion, during which the agent crashes at least once. Then stops the agent and checks for leaks.
    fn run_scenario(&mut self, scenario: impl FnOnce(&mut Self)) {
        let (before, points_before) = (self.world.footprint(), self.points.len());
        eprintln!("next scenario run");
        self.launch();
        scenario(self);
        // The scenario's last step may still be in progress.
        self.retry_until("the agent crashes at least once", |crasher| (crasher.points.len() < points_before).then_some(()));
        self.retry_until("the agent is ready", |crasher| {
            crasher.agent.api().try_get("/v1/agent/health").filter(|h| h["client"]["ok"] == true)
        });
        let status = self.agent.terminate();
        if !status.success() {
            self.record_crash(status);
            self.agent.crash_at(None);
            self.agent.start();
            assert!(self.agent.terminate().success());
        }
        self.world.assert_no_leaks_since(&before);
    }

    fn record_crash(&mut self, status: ExitStatus) {
        assert_eq!(status.signal(), Some(Signal::SIGKILL as i32), "the agent exited unexpectedly: {status}");
        eprintln!("  the agent died at {:?}", self.points.pop().unwrap());
    }

    /// Retries `attempt` until it succeeds, restarting the agent whenever it has crashed.
    fn retry_until<T>(&mut self, what: &str, mut attempt: impl FnMut(&Self) -> Option<T>) -> T {
        eventually(&format!("{what}; the next crash point is {:?}", self.points.last()), || {
            if let Some(status) = self.agent.exit_status() {
                self.record_crash(status);
                self.launch();
            }
            attempt(self)
        })
    }

    fn get(&self, path: &str) -> Option<Value> {
        self.agent.api().try_get(path)
    }

    fn send(&mut self, what: &str, request: impl Fn() -> Request) {
        self.retry_until(what, |crasher| {
            crasher.agent.api().try_send(&request()).ok().filter(|response| response.status() == 200).map(drop)
        });
    }
}

/// Runs a job's full lifecycle, from submission to garbage collection.
fn run_job(crasher: &mut CrashingAgent<'_>, job: &Job) {
    crasher.send("the job is accepted", || Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string()));
    let alloc = crasher.retry_until("the task runs", |crasher| {
        let allocs = crasher.get(&job.path("/allocations"))?;
        let [alloc] = allocs.as_array()?.as_slice() else { return None };
        (alloc["TaskStates"]["t"]["State"] == "running").then(|| id(alloc))
    });
    crasher.send("the stop request is accepted", || Request::new("DELETE", &job.path("")));
    let path = format!("/v1/allocation/{alloc}");
    let finished =
        crasher.retry_until("the allocation is terminal", |crasher| crasher.get(&path).filter(|a| a["ClientStatus"] != "running"));
    assert_eq!(text(&finished["ClientStatus"]), "complete", "{finished:#}");
    let dir = crasher.agent.data().join("alloc").join(&alloc);
    crasher.retry_until("all shims have exited", |crasher| shims(&crasher.agent).is_empty().then_some(()));
    assert_eq!(fs::read_to_string(dir.join("alloc/data/lives")).unwrap(), "packages\nimage\nafter\n", "{finished:#}");
    crasher.send("garbage collection is triggered", || Request::new("PUT", "/v1/system/gc"));
    crasher.retry_until("the allocation directory is removed", |_| (!dir.exists()).then_some(()));
    crasher.retry_until("the allocation is purged", |crasher| crasher.get("/v1/allocations").filter(|all| *all == json!([])));
}

/// Creates and deletes a host volume.
fn create_and_delete_volume(crasher: &mut CrashingAgent<'_>) {
    let volume = crasher.retry_until("the volume is created", |crasher| {
        // An interrupted create may or may not have taken effect, so retry it with the same ID.
        let pending_id = crasher.get("/v1/volumes?type=host")?.get(0).map(id).unwrap_or_default();
        let body = json!({ "Volume": { "ID": pending_id, "Name": "made", "PluginID": "mkdir" } });
        let request = Request::new("PUT", "/v1/volume/host/create").body(body.to_string());
        let response = crasher.agent.api().try_send(&request).ok()?;
        (response.status() == 200).then(|| id(&response.json()["Volume"]))
    });
    let path = crasher.agent.data().join("host_volumes").join(&volume);
    assert!(path.is_dir());
    crasher.retry_until("the volume is removed", |crasher| {
        let request = Request::new("DELETE", &format!("/v1/volume/host/{volume}"));
        let response = crasher.agent.api().try_send(&request).ok()?;
        [200, 404].contains(&response.status()).then_some(())
    });
    assert!(!path.exists());
}

fn crash_at(is_selected: impl Fn(&str) -> bool + Send) {
    with_nix(|nix| {
        let (world, sources) = (nix.world, Sources::new(nix));
        let volume_file = world.file("volume/words", "words");
        let agent = world.agent("n1").env(&nix.trusting_env()).set(|c| {
            // Use a minimal subnet, so that a leaked address is noticed quickly.
            c["client"]["bridge_network_subnet"] = json!("172.26.64.0/29");
            c["client"]["host_volume"] = json!({ "data": { "path": volume_file.parent() } });
        });
        let mut crasher = CrashingAgent::new(world, agent, is_selected);
        while !crasher.points.is_empty() {
            let job = sources.job(crasher.points.len());
            crasher.run_scenario(|crasher| run_job(crasher, &job));
        }
        // Poll, because Nix also keeps paths that running processes reference, and other tests use the same paths.
        eventually("the packages are collected", || nix.is_collected().then_some(()));
    });
}

#[test]
fn crash_at_any_start_point_leaves_one_task() {
    crash_at(|point| point.starts_with("start: "));
}

#[test]
fn crash_during_volume_create_or_delete_leaks_nothing() {
    world(|world| {
        let mut crasher = CrashingAgent::new(world, world.agent("n1"), |point| point.starts_with("volume: "));
        while !crasher.points.is_empty() {
            crasher.run_scenario(create_and_delete_volume);
        }
    });
}

mod slow {
    use super::*;

    #[test]
    fn crash_at_any_stop_point_leaks_nothing() {
        crash_at(|point| point.starts_with("stop: ") || point.starts_with("removal: "));
    }
}
