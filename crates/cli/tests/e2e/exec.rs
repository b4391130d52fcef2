//! `alloc exec`: running commands in tasks through any server and on any node, and how sessions end.

use crate::{
    agent::Agent,
    api::id,
    command::{Outcome, Running, run},
    files::{cluster, floe, owner_and_other},
    http::Request,
    job::service,
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs::File,
    io::Read,
    net::TcpStream,
    process::{Command, Stdio},
    thread,
    time::Duration,
};
use tokio_tungstenite::tungstenite::{self, Message};

/// Builds a `floe alloc exec` command against `agent`.
fn command(world: &World, agent: &Agent, arguments: &[&str]) -> Command {
    let address = format!("http://{}", agent.http());
    world.command(&[&["-address", &address, "alloc", "exec"], arguments].concat())
}

fn exec(world: &World, agent: &Agent, arguments: &[&str]) -> Outcome {
    run(command(world, agent, arguments))
}

/// Runs `floe alloc exec` with `input` on standard input and returns its output.
fn exec_with_input(world: &World, agent: &Agent, arguments: &[&str], input: &str) -> String {
    let mut command = command(world, agent, arguments);
    command.stdin(File::open(world.file("input", input)).unwrap());
    run(command).ok()
}

/// The allocation's process count.
fn process_count(agent: &Agent, alloc: &str) -> u64 {
    agent.api().get(&format!("/v1/client/allocation/{alloc}/stats"))["ResourceUsage"]["PidCount"].as_u64().unwrap()
}

const IGNORES_SIGNALS: &str = "trap '' HUP INT TERM; echo started; sleep 12345 & while :; do sleep 1; done";

#[test]
fn a_command_runs_in_a_task_through_any_server() {
    world(|world| {
        let (server, clients) = cluster(world);
        let alloc = server.api().run(&service("s", "echo mine >/local/f; echo on; exec sleep 10000")).remove(0);
        let (owner, other) = owner_and_other(&clients, &alloc);
        let alloc = id(&alloc);
        server.api().wait_output(&alloc, "t", "on");
        for agent in [server.as_ref(), owner] {
            let exec = |arguments: &[&str]| exec(world, agent, arguments);
            assert_eq!(exec(&[&alloc, "cat", "/local/f"]).ok(), "mine\n");
            let outcome = exec(&[&alloc, "sh", "-c", "echo out; echo err >&2; exit 7"]);
            assert_eq!((outcome.code, outcome.stdout.as_str(), outcome.stderr.as_str()), (Some(7), "out\n", "err\n"));
            assert_eq!(exec(&[&alloc, "sh", "-c", "kill -9 $$"]).code, Some(137));
            let long = "0123456789".repeat(30_000);
            assert!(exec_with_input(world, agent, &[&alloc, "cat"], &long) == long);
            assert_eq!(exec_with_input(world, agent, &["-i=false", &alloc, "cat"], "not passed on"), "");
            let output = exec(&["-t", &alloc, "sh", "-c", "tty; [ -t 1 ] && echo terminal"]).ok();
            assert!(output.contains("/dev/pts/") && output.contains("terminal"), "{output:?}");
            exec(&[&alloc, "nothing-like-it"]).fails(1, &["was not found in the task's file system"]);
            exec(&["-task", "nope", &alloc, "true"]).fails(1, &["task \"nope\" not found", "its tasks are: t"]);
            let path = format!("/v1/client/allocation/{alloc}/exec");
            for (query, status, expected) in [
                ("", 400, "must provide a command"),
                ("?command=ls", 400, "not a JSON list of strings"),
                ("?command=%5B%22ls%22%5D", 400, "requires a websocket"),
            ] {
                let refused = agent.api().send(Request::get(&format!("{path}{query}")));
                assert!(refused.status() == status && refused.text().contains(expected), "{query}: {}", refused.text());
            }
            let cross_origin = Request::get(&format!("{path}?command=%5B%22ls%22%5D")).header("Origin", "http://evil.example");
            assert_eq!(agent.api().send(cross_origin).status(), 403);
        }
        // Root on another client has no access to the allocation.
        exec(world, other, &[&alloc, "true"]).fails(1, &["no allocation with id"]);
        // The log records the caller and the command, but not the arguments, which may be secrets.
        exec(world, &server, &[&alloc, "echo", "a-secret-word"]).ok();
        let log = owner.log();
        assert!(log.contains("exec session started") && log.contains("command=echo") && log.contains("via a server"), "{log}");
        assert!(!log.contains("a-secret-word"));
        server.api().put(&format!("/v1/allocation/{alloc}/stop"), &json!({}));
        server.api().wait_status(&alloc, "complete");
        exec(world, &server, &[&alloc, "true"]).fails(1, &["is not running"]);
    });
}

#[test]
fn job_actions_run_by_name() {
    world(|world| {
        let (server, _clients) = cluster(world);
        let job = service("s", "echo mine >/local/f; echo on; exec sleep 10000").task(|t| {
            t["Actions"] = json!([{ "Name": "show", "Command": "cat", "Args": ["/local/f"] }, { "Name": "fail", "Command": "/bin/false" }]);
        });
        let alloc = id(&server.api().run(&job).remove(0));
        server.api().wait_output(&alloc, "t", "on");
        let action = |arguments: &[&str]| world.floe(&[&["job", "action", "-job", "s"], arguments].concat());
        assert_eq!(action(&["show"]).ok(), "mine\n");
        assert_eq!(action(&["-group", "g", "-task", "t", "-alloc", &alloc, "fail"]).code, Some(1));
        let listed = action(&[]).ok();
        assert!(listed.contains("show") && listed.contains("fail"), "{listed}");
        action(&["-task", "other", "show"]).fails(1, &["no running task of job \"s\" has an action \"show\""]);
        let listed = server.api().get("/v1/job/s/actions")[0].clone();
        assert_eq!(["Name", "TaskName", "TaskGroupName"].map(|field| &listed[field]), ["show", "t", "g"]);
        assert_eq!(listed["Command"], server.api().get("/v1/job/s")["TaskGroups"][0]["Tasks"][0]["Actions"][0]["Command"]);
    });
}

#[test]
fn session_ends_with_its_caller_task_or_agent() {
    world(|world| {
        let (server, clients) = cluster(world);
        let alloc = server.api().run(&service("s", "echo on; exec sleep 10000")).remove(0);
        let owner = owner_and_other(&clients, &alloc).0;
        let alloc = id(&alloc);
        server.api().wait_output(&alloc, "t", "on");
        let before = process_count(&server, &alloc);
        let start_session = |agent: &Agent| {
            let running = Running::start(command(world, agent, &[&alloc, "sh", "-c", IGNORES_SIGNALS]));
            running.wait_for("started");
            running
        };
        for agent in [server.as_ref(), owner] {
            let running = start_session(agent);
            assert!(process_count(&server, &alloc) > before);
            drop(running);
            eventually("the session's processes are gone", || (process_count(&server, &alloc) == before).then_some(()));
        }
        // When the agent dies, its exec sessions end but the task keeps running.
        let running = start_session(&server);
        let pid = owner.task_pid(&alloc, "t");
        owner.kill();
        assert!(!running.wait().success());
        owner.start();
        eventually("the session's processes are gone", || {
            let stats = server.api().try_get(&format!("/v1/client/allocation/{alloc}/stats"))?;
            (stats["ResourceUsage"]["PidCount"] == before).then_some(())
        });
        assert_eq!(owner.task_pid(&alloc, "t"), pid);
        let running = start_session(&server);
        server.api().put(&format!("/v1/allocation/{alloc}/stop"), &json!({}));
        assert_eq!(running.wait().code(), Some(137));
    });
}

#[test]
fn slow_reader_receives_all_output() {
    world(|world| {
        let agent = world.start_agent("n1");
        let alloc = agent.api().run_one(&service("s", "echo on; exec sleep 10000"));
        agent.api().wait_output(&alloc, "t", "on");
        let script = "head -c 2000000 /dev/zero | tr '\\0' x; echo; echo the last word";
        let mut command = command(world, &agent, &[&alloc, "sh", "-c", script]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        // Delay reading for longer than the interval of the CLI's keepalives, which tell the agent that the caller is still connected.
        thread::sleep(Duration::from_secs(22));
        let mut text = String::new();
        child.stdout.take().unwrap().read_to_string(&mut text).unwrap();
        assert!(child.wait().unwrap().success() && text.len() > 2_000_000 && text.ends_with("the last word\n"), "{} bytes", text.len());
    });
}

#[test]
fn third_party_clients_use_the_websocket_handshake_and_frames() {
    world(|world| {
        let agent = world.start_agent("n1");
        let raw = service("raw", "echo on; exec sleep 10000").driver("raw_exec");
        let alloc = agent.api().run_one(&raw);
        agent.api().wait_output(&alloc, "t", "on");
        let open = |query: &str| {
            let url = format!("ws://{}/v1/client/allocation/{alloc}/exec?{query}", agent.http());
            tungstenite::client(url, TcpStream::connect(agent.http()).unwrap()).unwrap().0
        };
        let send = |socket: &mut tungstenite::WebSocket<TcpStream>, frame: Value| socket.send(Message::text(frame.to_string())).unwrap();
        let mut socket = open("task=t&tty=false&ws_handshake=true&command=%5B%22cat%22%5D");
        let token = std::fs::read_to_string(format!("/run/floe/tokens/{}", agent.http().port())).unwrap();
        send(&mut socket, json!({ "version": 1, "auth_token": token }));
        send(&mut socket, json!({ "stdin": { "data": "aGk=" } }));
        send(&mut socket, json!({}));
        send(&mut socket, json!({ "stdin": { "close": true } }));
        let mut frames = Vec::new();
        while let Ok(message) = socket.read() {
            match message {
                Message::Text(text) => frames.push(serde_json::from_str::<Value>(&text).unwrap()),
                Message::Close(_) => break,
                _ => {}
            }
        }
        assert!(frames.contains(&json!({ "stdout": { "data": "aGk=" } })), "{frames:?}");
        assert_eq!(frames.last(), Some(&json!({ "exited": true, "result": { "exit_code": 0 } })), "{frames:?}");
        // An invalid handshake frame or a missing or wrong token is rejected.
        for (frame, reason) in [
            (json!({ "stdin": { "close": true } }), "first frame"),
            (json!({ "version": 1, "auth_token": "" }), "Permission denied"),
            (json!({ "version": 1, "auth_token": "another" }), "ACL token not found"),
        ] {
            let mut socket = open("task=t&ws_handshake=true&command=%5B%22cat%22%5D");
            send(&mut socket, frame);
            let refused = loop {
                if let Message::Close(close) = socket.read().unwrap() {
                    break close.unwrap().reason.to_string();
                }
            };
            assert!(refused.contains(reason), "{reason}: {refused}");
        }
        let output = floe(world, &agent, &["alloc", "exec", &alloc, "pwd"]).ok();
        assert!(output.trim().ends_with(&format!("{alloc}/t")), "{output}");
    });
}

mod slow {
    use super::*;

    /// The buffers fill up in both directions, so the session must keep draining output while it writes input.
    #[test]
    fn large_input_and_output_do_not_deadlock() {
        world(|world| {
            let agent = world.start_agent("n1");
            let alloc = agent.api().run_one(&service("s", "echo on; exec sleep 10000"));
            agent.api().wait_output(&alloc, "t", "on");
            let line = "x".repeat(999) + "\n";
            let output = exec_with_input(world, &agent, &[&alloc, "sed", "h;G;G;G;G"], &line.repeat(16_000));
            assert_eq!(output.len(), 5 * 16_000_000);
        });
    }
}
