//! Tests of the driver client against a stub server with canned responses.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;
use crate::spec::{Driver, LogSpec, TaskDirs};
use std::io::{Read, Write};
use std::os::unix::net::UnixListener;
use std::thread::{JoinHandle, spawn};

/// Starts a stub driver that serves `responses`, one per connection, and then exits. Its thread returns the requests it received.
fn driver(answers: &'static [&'static str]) -> (tempfile::TempDir, ExternalDriver, JoinHandle<Vec<String>>) {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("s");
    let listener = UnixListener::bind(&socket).unwrap();
    fs::set_permissions(&socket, fs::Permissions::from_mode(0o600)).unwrap();
    let asked = spawn(move || {
        let one = |answer: &&str| {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 8192];
            let length = stream.read(&mut request).unwrap();
            let (status, body) = answer.split_once(' ').unwrap();
            let length_of_body = body.len();
            stream.write_all(format!("HTTP/1.1 {status} X\r\nContent-Length: {length_of_body}\r\n\r\n{body}").as_bytes()).unwrap();
            String::from_utf8_lossy(&request[..length]).into_owned()
        };
        answers.iter().map(one).collect()
    });
    (dir, ExternalDriver { name: "d".to_owned(), socket }, asked)
}

#[test]
fn a_driver_says_what_it_is_and_why_not() {
    let (_dir, driver, asked) = driver(&[
        r#"200 {"version": "2", "attributes": {"a": "b"}, "later": 1}"#,
        r#"200 {"problem": "no disk"}"#,
        "404 ",
        "200 7",
        r#"503 {"error": "starting"}"#,
    ]);
    let state = driver.look().unwrap();
    assert_eq!((state.version.as_str(), state.problem.as_str(), state.attributes["a"].as_str()), ("2", "", "b"));
    assert_eq!(driver.look().unwrap().problem, "no disk");
    let why = || driver.look().unwrap_err().to_string();
    assert!(why().contains("use a driver that implements version 1 of the driver protocol"));
    assert!(why().contains("its response cannot be read"));
    assert_eq!(why(), "driver \"d\" failed: starting");
    assert!(asked.join().unwrap().iter().all(|request| request.starts_with("GET /v1/driver HTTP/1.1\r\n")));
    assert!(why().contains("does not respond"), "nobody listens any more");
}

#[test]
fn who_is_not_root_is_no_driver() {
    let (_dir, driver, asked) = driver(&[]);
    asked.join().unwrap();
    let (_dir, open, _listener) = {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("s");
        let listener = UnixListener::bind(&socket).unwrap();
        fs::set_permissions(&socket, fs::Permissions::from_mode(0o666)).unwrap();
        (dir, ExternalDriver { socket, ..driver }, listener)
    };
    assert!(open.look().unwrap_err().to_string().contains("non-root users can control it"));
}

#[test]
fn a_task_is_started_waited_for_signalled_and_removed() {
    let (dir, driver, asked) = driver(&[
        "200 {}",
        r#"200 {"state": "running"}"#,
        r#"200 {"state": "exited", "exit_code": 3}"#,
        r#"404 {"error": "no such task"}"#,
        "200 {}",
        "200 {}",
        "404 ",
        r#"400 {"error": "config: bad"}"#,
        "500 ",
    ]);
    let dirs = TaskDirs { alloc: "/a".into(), local: "/l".into(), secrets: "/s".into(), tmp: "/t".into() };
    let mut spec = TaskSpec::new("x.y", Driver::External, "", dirs, LogSpec::new("/logs", "y"));
    let task = ExternalTask { driver: driver.clone(), config: [("k".to_owned(), Value::from("v"))].into() };
    spec.external = Some(task.clone());
    spec.validate().unwrap();
    let (pipe, cgroups) = (dir.path().join("stdout"), [PathBuf::from("/sys/fs/cgroup/x")]);
    let places = Places { stdout: &pipe, stderr: &pipe, cgroups: &cgroups };
    driver.start(&spec, &task, &places).unwrap();
    let state = || driver.wait("x.y", 5).unwrap().state().unwrap();
    assert_eq!(state(), TaskState::Running);
    assert_eq!(state(), TaskState::Exited { exit_code: 3, signal: 0, oom_killed: false, error: None });
    assert_eq!(state(), TaskState::Unknown);
    driver.signal("x.y", Signal::TERMINATE).unwrap();
    driver.remove("x.y").unwrap();
    driver.remove("x.y").unwrap();
    let refused = driver.start(&spec, &task, &places).unwrap_err();
    assert_eq!((refused.to_string().as_str(), refused.may_pass()), ("driver \"d\": config: bad", false));
    let failed = driver.start(&spec, &task, &places).unwrap_err();
    assert_eq!((failed.to_string().as_str(), failed.may_pass()), ("driver \"d\" failed: it returned 500 without an error message", true));

    let asked = asked.join().unwrap();
    let firsts: Vec<&str> = asked.iter().filter_map(|request| request.split(" HTTP").next()).collect();
    let wait = "GET /v1/tasks/x.y?wait=5";
    let (put, delete) = ("PUT /v1/tasks/x.y", "DELETE /v1/tasks/x.y");
    assert_eq!(firsts, [put, wait, wait, wait, "POST /v1/tasks/x.y/signal", delete, delete, put, put]);
    let body: Value = serde_json::from_str(asked[0].split("\r\n\r\n").nth(1).unwrap()).unwrap();
    assert_eq!(
        (&body["config"]["k"], &body["folders"]["local"], &body["cgroups"][0]),
        (&"v".into(), &"/l".into(), &"/sys/fs/cgroup/x".into())
    );
    assert!(body["user"].is_null() && body["network_namespace"].is_null() && body["volumes"] == serde_json::json!([]));
    assert!(asked[4].ends_with("{\"signal\":\"SIGTERM\"}"));
}

#[test]
fn what_a_driver_may_have_is_remembered_until_it_says_otherwise() {
    let (dir, driver, asked) = driver(&["500 ", "200 {}"]);
    clear(dir.path()).unwrap();
    records::write(&dir.path().join(RECORD), &(&driver, "x.y")).unwrap();
    assert!(clear(dir.path()).is_err());
    clear(dir.path()).unwrap();
    clear(dir.path()).unwrap();
    assert_eq!(asked.join().unwrap().len(), 2);
}

#[test]
fn an_answer_has_a_bound() {
    let answer = |bytes: usize| -> &'static str { format!("200 {{\"problem\": \"{}\"}}", "x".repeat(bytes)).leak() };
    let half = http::MAX_ANSWER_BYTES / 2;
    let (_dir, driver, _asked) = driver(vec![answer(half), answer(http::MAX_ANSWER_BYTES)].leak());
    assert_eq!(driver.look().unwrap().problem.len(), half);
    assert!(driver.look().unwrap_err().to_string().contains("more than 262144 bytes"));
}
