//! External task drivers, tested with the example driver running as a separate, restartable service.

use crate::{
    agent::Agent,
    api::{event, events, id, text},
    job::{Job, batch, seconds, service},
    world::{World, eventually, world},
};
use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Child, Stdio},
    sync::{Arc, Mutex},
};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/driver/plain.py");
/// A script that prints `here` on SIGHUP and exits on SIGINT.
const SIGNAL_LOOP: &str = "trap 'echo here' HUP; trap 'echo bye; exit 0' INT; echo on; while :; do sleep 0.1; done";

/// The example driver's process, which tests start and kill.
struct Driver<'w> {
    world: &'w World,
    child: Mutex<Option<Child>>,
}

impl<'w> Driver<'w> {
    fn new(world: &'w World) -> Self {
        let driver = Self { world, child: Mutex::default() };
        driver.start();
        driver
    }
    fn socket(&self) -> PathBuf {
        self.world.dir().join("plain.sock")
    }
    /// The driver's state directory, with one subdirectory per task.
    fn state_dir(&self) -> PathBuf {
        self.world.dir().join("plain")
    }
    fn task_count(&self) -> usize {
        fs::read_dir(self.state_dir()).map_or(0, |entries| entries.count())
    }
    fn start(&self) {
        let _ = fs::remove_file(self.socket());
        let (socket, state_dir) = (self.socket(), self.state_dir());
        // Ignore signals as a background `nohup` would. The driver's tasks must still receive them.
        let mut command = self
            .world
            .program("env", &["--ignore-signal=HUP,INT,QUIT", "python3", EXAMPLE, socket.to_str().unwrap(), state_dir.to_str().unwrap()]);
        *self.child.lock().unwrap() = Some(command.stdout(Stdio::null()).spawn().unwrap());
        eventually("the driver listens", || self.socket().exists().then_some(()));
    }
    fn kill(&self) {
        if let Some(mut child) = self.child.lock().unwrap().take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
    fn agent(&self) -> Arc<Agent> {
        self.world.agent("n1").set(|c| c["client"]["driver"] = json!({ "plain": { "socket": self.socket() } })).start()
    }
}

impl Drop for Driver<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}

fn plain(job: Job, script: &str) -> Job {
    job.driver("plain").task(|t| {
        t["Config"] = json!({ "command": ["/bin/sh", "-c", script] });
        t["Resources"]["MemoryMB"] = json!(64);
    })
}

/// Sends SIGHUP to the task and waits until it has printed `here` a total of `times` times.
fn ping(agent: &Agent, alloc: &str, times: usize) {
    agent.api().put(&format!("/v1/client/allocation/{alloc}/signal"), &json!({ "Task": "t", "Signal": "SIGHUP" }));
    agent.api().wait_output(alloc, "t", &"here\n".repeat(times));
}

fn wait_failed(agent: &Agent, job: &Job) -> Value {
    agent.api().submit(job);
    let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").cloned();
    agent.api().wait("an allocation fails", &job.path("/allocations"), failed)
}

#[test]
fn external_driver_task_survives_agent_and_driver_restarts() {
    world(|world| {
        let driver = Driver::new(world);
        let agent = driver.agent();
        let job = plain(service("s", ""), &format!("echo $GREETING >&2; {SIGNAL_LOOP}")).task(|t| {
            t["Env"] = json!({ "GREETING": "hello" });
            t["KillTimeout"] = json!(seconds(60));
        });
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "on\n");
        assert_eq!(agent.api().logs(&alloc, "t", "stderr"), "hello\n");
        ping(&agent, &alloc, 1);
        let usage = agent.api().get(&format!("/v1/client/allocation/{alloc}/stats"));
        assert!(usage["ResourceUsage"]["PidCount"].as_u64().unwrap() >= 2, "{usage:#}");
        let address = format!("http://{}", agent.http());
        world
            .floe(&["alloc", "exec", "-address", &address, &alloc, "true"])
            .fails(1, &["not supported yet: exec in tasks of the external driver \"plain\""]);

        agent.kill();
        agent.start();
        ping(&agent, &alloc, 2);
        driver.kill();
        driver.start();
        ping(&agent, &alloc, 3);
        assert_eq!(events(&agent.api().alloc(&alloc), "t").iter().filter(|kind| *kind == "Started").count(), 1);

        // A stop requested while the driver is down takes effect when the driver returns.
        driver.kill();
        agent.api().delete(&job.path(""));
        agent.api().wait_alloc(&alloc, "is being killed", |a| events(a, "t").iter().any(|kind| kind == "Killing"));
        driver.start();
        let stopped = agent.api().wait_status(&alloc, "complete");
        assert_eq!(event(&stopped, "t", "Terminated")["ExitCode"], 0, "{stopped:#}");
        assert!(agent.api().logs(&alloc, "t", "stdout").ends_with("bye\n"));
        assert_eq!(driver.task_count(), 0);

        let exited = wait_failed(&agent, &plain(batch("b", ""), "exit 3"));
        assert_eq!(event(&exited, "t", "Terminated")["ExitCode"], 3);
    });
}

#[test]
fn driver_rejections_and_lost_tasks_are_reported() {
    world(|world| {
        let driver = Driver::new(world);
        let agent = driver.agent();
        let refused = wait_failed(&agent, &plain(service("refused", ""), "").task(|t| t["Config"]["image"] = json!("x")));
        let driver_failure = event(&refused, "t", "Driver Failure");
        assert!(text(&driver_failure["DisplayMessage"]).contains("driver \"plain\": config: unknown key image"), "{driver_failure}");
        let missing = wait_failed(&agent, &plain(service("missing", ""), "").task(|t| t["Config"]["command"] = json!(["/no/such"])));
        assert!(text(&event(&missing, "t", "Driver Failure")["DisplayMessage"]).contains("No such file"), "{missing:#}");

        // When the shim is killed, the task restarts and the driver's old task is removed.
        let job = plain(service("s", ""), SIGNAL_LOOP).restarts(5, 10);
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "on\n");
        kill(agent.shim_pid(&alloc, "t"), Signal::SIGKILL).unwrap();
        agent.api().wait_output(&alloc, "t", "on\non\n");
        assert_eq!(driver.task_count(), 1);

        driver.kill();
        fs::remove_dir_all(driver.state_dir()).unwrap();
        driver.start();
        agent.api().wait_output(&alloc, "t", "on\non\non\n");
        let event_log = agent.api().alloc(&alloc)["TaskStates"]["t"]["Events"].to_string();
        assert!(event_log.contains("does not know the task any more"), "{event_log}");
        agent.api().stop(&job);
    });
}

mod slow {
    use super::*;

    #[test]
    fn driver_is_healthy_only_while_responsive_and_trusted() {
        world(|world| {
            let driver = Driver::new(world);
            let agent = driver.agent();
            let node = format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0]));
            let wait_health = |expected: &str| {
                agent
                    .api()
                    .wait(expected, &node, |n| text(&n["Drivers"]["plain"]["HealthDescription"]).contains(expected).then(|| n.clone()));
            };
            wait_health("Healthy");
            assert_eq!(agent.api().get(&node)["Attributes"]["driver.plain.version"], "1.0");
            fs::set_permissions(driver.socket(), fs::Permissions::from_mode(0o777)).unwrap();
            wait_health("non-root users can control it");
            driver.kill();
            wait_health("does not respond");
            let job = plain(service("s", ""), SIGNAL_LOOP);
            let eval = agent.api().evaluate(&job);
            assert!(eval["FailedTGAllocs"].to_string().contains("missing drivers"), "{eval:#}");
            driver.start();
            assert_eq!(agent.api().run(&job).len(), 1, "the job waited for the driver");
            agent.api().stop(&job);
        });
    }
}
