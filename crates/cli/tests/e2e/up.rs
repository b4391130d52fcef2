//! `floe up`: from a job file to a served page, with full cleanup however the command exits.

use crate::{
    command::Running,
    job::seconds,
    traffic::{page, wait_page},
    world::{HOST, World, eventually, world_with_defaults},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use std::{net::Ipv4Addr, os::unix::process::ExitStatusExt, process::Stdio, thread, time::Duration};

/// Port on which the example serves its page.
const PORT: u16 = 8080;

fn example(name: &str) -> String {
    format!("{}/../../examples/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn up(world: &World, arguments: &[&str]) -> Running {
    let example = example("hello.nix");
    // Reset SIGINT to its default action, as in a terminal. A test that runs in the background ignores SIGINT, and floe would inherit that
    // until it installs its handler.
    let mut all = vec!["--default-signal=INT", crate::command::FLOE, "up", example.as_str()];
    all.extend(arguments);
    let running = Running::start(world.program("env", &all));
    let name = format!("/proc/{}/comm", running.id());
    eventually("env has reset SIGINT", || (std::fs::read_to_string(&name).ok()? == "floe\n").then_some(()));
    running
}

fn run_example_once(file: &str) {
    world_with_defaults(|world| {
        let running = Running::start(world.command(&["up", &example(file), "--once"]));
        let page = wait_page(HOST, PORT);
        assert!(page.contains("<h1>Hello from floe</h1>") && page.contains("<dt>Job</dt><dd>hello</dd>"), "{page}");
        assert!(running.wait().success(), "{}", running.stdout());
        let output = running.stdout();
        for expected in
            ["agent ready", "submitted", "placed", "ready:", "started", "healthy", "http://127.0.0.1:8080", "nothing is left behind"]
        {
            assert!(output.contains(expected), "{expected:?} is not in:\n{output}");
        }
    });
}

#[test]
fn nix_example_runs_once() {
    run_example_once("hello.nix");
}

#[test]
fn hcl_example_runs_once() {
    run_example_once("hello.hcl");
}

#[test]
fn json_example_runs_once() {
    run_example_once("hello.json");
}

#[test]
fn the_page_is_served_until_ctrl_c() {
    world_with_defaults(|world| {
        let running = up(world, &[]);
        let output = running.wait_for("Press Ctrl-C");
        assert!(output.contains(&format!("http://{HOST}:{PORT}")), "{output}");
        let curl = |url: &str| crate::command::run(world.program("curl", &["--silent", "--fail", "--max-time", "10", url])).ok();
        assert!(curl("http://127.0.0.1:8080/").contains("Hello from floe"));
        assert!(world.outside(|| page(HOST, PORT)).is_some_and(|p| p.contains("Hello from floe")));
        running.signal(Signal::SIGINT);
        assert!(running.wait().success());
        assert!(page(Ipv4Addr::LOCALHOST, PORT).is_none());
    });
}

#[test]
fn ctrl_c_at_any_time_leaks_nothing() {
    world_with_defaults(|world| {
        for delay_ms in [5, 60, 120, 200, 300, 450, 700, 1000] {
            let running = up(world, &[]);
            // The sleep only varies the timing of the signal; it does not wait for anything.
            thread::sleep(Duration::from_millis(delay_ms));
            running.signal(Signal::SIGINT);
            let status = running.wait();
            // Before anything has started there is nothing to clean up, so the signal may simply kill the process.
            let exited_cleanly = status.success() || (status.signal() == Some(Signal::SIGINT as i32) && running.stdout().is_empty());
            assert!(exited_cleanly, "after {delay_ms} ms: {status}\n{}", running.stdout());
            world.assert_no_leaks();
        }
    });
}

#[test]
fn next_run_cleans_up_after_a_killed_run() {
    world_with_defaults(|world| {
        let first = up(world, &[]);
        first.wait_for("Press Ctrl-C");
        first.signal(Signal::SIGKILL);
        first.wait();
        // The task keeps running, because the killed process could not stop it.
        assert!(page(HOST, PORT).is_some());
        let second = up(world, &["--once"]);
        assert!(second.wait().success(), "{}", second.stdout());
    });
}

#[test]
fn closed_stdout_does_not_prevent_cleanup() {
    world_with_defaults(|world| {
        let mut command = world.command(&["up", &example("hello.nix")]);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        drop(child.stdout.take());
        wait_page(HOST, PORT);
        // Closing a terminal sends SIGHUP.
        kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), Signal::SIGHUP).unwrap();
        assert!(child.wait().unwrap().success());
    });
}

#[test]
fn persistent_data_dir_can_be_reused() {
    world_with_defaults(|world| {
        let data = world.dir().join("kept");
        let arguments = ["-data-dir", data.to_str().unwrap(), "--once"];
        let first = up(world, &arguments);
        assert!(first.wait().success(), "{}", first.stdout());
        world.assert_no_leaks();
        let second = up(world, &arguments);
        assert!(second.wait().success(), "{}", second.stdout());
    });
}

#[test]
fn a_later_run_waits_for_the_health_of_an_unchanged_job() {
    world_with_defaults(|world| {
        let data = world.dir().join("kept");
        let index = world.file("index.html", "served");
        let script = format!("sleep 2; exec busybox httpd -f -p {PORT} -h {}", world.dir().display());
        let check = json!({ "Name": "page", "Type": "http", "Path": "/", "Interval": seconds(1), "Timeout": seconds(1) });
        let job = crate::job::service("slow", &script).driver("raw_exec").network("host").static_port("http", PORT, 0);
        let job = job.with_service("slow", &[]).group(|g| g["Services"][0]["Checks"] = json!([check]));
        let job = job.set(|j| j["Update"]["HealthyDeadline"] = json!(seconds(20)));
        let file = world.file("slow.json", json!({ "Job": job.json() }).to_string());
        let arguments = ["up", file.to_str().unwrap(), "-data-dir", data.to_str().unwrap(), "--once"];
        crate::command::run(world.command(&arguments)).ok();

        let second = Running::start(world.command(&arguments[..4]));
        let output = second.wait_for("Press Ctrl-C");
        assert_eq!(page(HOST, PORT).as_deref(), Some("served"), "{output}");
        second.signal(Signal::SIGTERM);
        assert!(second.wait().success());

        std::fs::remove_file(index).unwrap();
        let third = Running::start(world.command(&arguments));
        assert_eq!(third.wait().code(), Some(2), "{}", third.stdout());
        assert!(third.stdout().contains("not healthy by the healthy_deadline: check \"page\""), "{}", third.stdout());
        assert!(third.stdout().contains("is critical: HTTP status 404"), "{}", third.stdout());
        assert!(!third.stdout().contains(&format!("http://127.0.0.1:{PORT}")), "{}", third.stdout());
    });
}

#[test]
fn second_instance_is_refused_with_a_clear_error() {
    world_with_defaults(|world| {
        let first = up(world, &[]);
        first.wait_for("Press Ctrl-C");
        crate::command::run(world.command(&["up", &example("hello.nix"), "--once"])).fails(1, &["another floe agent", "stop"]);
        assert!(page(HOST, PORT).is_some());
        first.signal(Signal::SIGTERM);
        assert!(first.wait().success());
    });
}

#[test]
fn batch_job_runs_to_completion_and_sets_the_exit_code() {
    world_with_defaults(|world| {
        for (script, code) in [("exit 0", Some(0)), ("exit 3", Some(2))] {
            let job = crate::job::batch("once", script);
            let file = world.file("once.json", json!({ "Job": job.json() }).to_string());
            let running = Running::start(world.command(&["up", file.to_str().unwrap(), "--once"]));
            assert_eq!(running.wait().code(), code, "{}", running.stdout());
        }
    });
}

#[test]
fn a_batch_job_that_fails_after_its_start_is_explained() {
    world_with_defaults(|world| {
        let job = crate::job::batch("late", "sleep 3; echo no such table >&2; exit 3");
        let file = world.file("late.json", json!({ "Job": job.json() }).to_string());
        let running = Running::start(world.command(&["up", file.to_str().unwrap(), "--once"]));
        assert_eq!(running.wait().code(), Some(2), "{}", running.stdout());
        for expected in ["Exit Code: 3", "no such table", "job \"late\" did not succeed"] {
            assert!(running.stdout().contains(expected), "{expected:?} is not in:\n{}", running.stdout());
        }
    });
}

#[test]
fn an_interrupted_once_is_no_success() {
    world_with_defaults(|world| {
        let job = crate::job::batch("long", "sleep 600");
        let file = world.file("long.json", json!({ "Job": job.json() }).to_string());
        for signal in [Signal::SIGINT, Signal::SIGTERM] {
            let running = Running::start(world.command(&["up", file.to_str().unwrap(), "--once"]));
            running.wait_for("started: task");
            running.signal(signal);
            assert_eq!(running.wait().code(), Some(130), "{}", running.stdout());
            world.assert_no_leaks();
        }
    });
}
