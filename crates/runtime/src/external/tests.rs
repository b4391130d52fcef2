//! Tests of the driver client against a stub server with canned responses.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;
use crate::spec::{Driver, LogSpec, TaskDirs};
use std::io::{Read, Write};
use std::os::unix::net::UnixListener;
use std::thread::{JoinHandle, spawn};

/// Starts a stub driver that serves `responses`, one per connection, and then exits. Its thread returns the requests it received.
fn stub_driver(responses: &'static [&'static str]) -> (tempfile::TempDir, ExternalDriver, JoinHandle<Vec<String>>) {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("s");
    let listener = UnixListener::bind(&socket).unwrap();
    fs::set_permissions(&socket, fs::Permissions::from_mode(0o600)).unwrap();
    let requests = spawn(move || {
        let serve = |response: &&str| {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 8192];
            let length = stream.read(&mut request).unwrap();
            let (status, body) = response.split_once(' ').unwrap();
            let body_length = body.len();
            stream.write_all(format!("HTTP/1.1 {status} X\r\nContent-Length: {body_length}\r\n\r\n{body}").as_bytes()).unwrap();
            String::from_utf8_lossy(&request[..length]).into_owned()
        };
        responses.iter().map(serve).collect()
    });
    (dir, ExternalDriver { name: "d".to_owned(), socket }, requests)
}

#[test]
fn fingerprint_reports_state_and_errors() {
    let (_dir, driver, requests) = stub_driver(&[
        r#"200 {"version": "2", "attributes": {"a": "b"}, "later": 1}"#,
        r#"200 {"problem": "no disk"}"#,
        "404 ",
        "200 7",
        r#"503 {"error": "starting"}"#,
    ]);
    let state = driver.fingerprint().unwrap();
    assert_eq!((state.version.as_str(), state.problem.as_str(), state.attributes["a"].as_str()), ("2", "", "b"));
    assert_eq!(driver.fingerprint().unwrap().problem, "no disk");
    let error = || driver.fingerprint().unwrap_err().to_string();
    assert!(error().contains("use a driver that implements version 1 of the driver protocol"));
    assert!(error().contains("its response cannot be read"));
    assert_eq!(error(), "driver \"d\" failed: starting");
    assert!(requests.join().unwrap().iter().all(|request| request.starts_with("GET /v1/driver HTTP/1.1\r\n")));
    assert!(error().contains("does not respond"), "the stub has exited");
}

#[test]
fn world_writable_socket_is_untrusted() {
    let (_dir, driver, requests) = stub_driver(&[]);
    requests.join().unwrap();
    let (_dir, open, _listener) = {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("s");
        let listener = UnixListener::bind(&socket).unwrap();
        fs::set_permissions(&socket, fs::Permissions::from_mode(0o666)).unwrap();
        (dir, ExternalDriver { socket, ..driver }, listener)
    };
    assert!(open.fingerprint().unwrap_err().to_string().contains("non-root users can control it"));
}

#[test]
fn a_task_is_started_waited_for_signalled_and_removed() {
    let (dir, driver, requests) = stub_driver(&[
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
    let paths = TaskPaths { stdout: &pipe, stderr: &pipe, cgroups: &cgroups };
    driver.start(&spec, &task, &paths).unwrap();
    let state = || driver.wait("x.y", 5).unwrap().state().unwrap();
    assert_eq!(state(), TaskState::Running);
    assert_eq!(state(), TaskState::Exited { exit_code: 3, signal: 0, oom_killed: false, error: None });
    assert_eq!(state(), TaskState::Unknown);
    driver.signal("x.y", Signal::TERMINATE).unwrap();
    driver.remove("x.y").unwrap();
    driver.remove("x.y").unwrap();
    let refused = driver.start(&spec, &task, &paths).unwrap_err();
    assert_eq!((refused.to_string().as_str(), refused.is_retryable()), ("driver \"d\": config: bad", false));
    let failed = driver.start(&spec, &task, &paths).unwrap_err();
    assert_eq!(
        (failed.to_string().as_str(), failed.is_retryable()),
        ("driver \"d\" failed: it returned 500 without an error message", true)
    );

    let requests = requests.join().unwrap();
    let request_lines: Vec<&str> = requests.iter().filter_map(|request| request.split(" HTTP").next()).collect();
    let wait = "GET /v1/tasks/x.y?wait=5";
    let (put, delete) = ("PUT /v1/tasks/x.y", "DELETE /v1/tasks/x.y");
    assert_eq!(request_lines, [put, wait, wait, wait, "POST /v1/tasks/x.y/signal", delete, delete, put, put]);
    let body: Value = serde_json::from_str(requests[0].split("\r\n\r\n").nth(1).unwrap()).unwrap();
    assert_eq!(
        (&body["config"]["k"], &body["folders"]["local"], &body["cgroups"][0]),
        (&"v".into(), &"/l".into(), &"/sys/fs/cgroup/x".into())
    );
    assert!(body["user"].is_null() && body["network_namespace"].is_null() && body["volumes"] == serde_json::json!([]));
    assert!(requests[4].ends_with("{\"signal\":\"SIGTERM\"}"));
}

#[test]
fn record_is_kept_until_the_driver_confirms_removal() {
    let (dir, driver, requests) = stub_driver(&["500 ", "200 {}"]);
    clean_up(dir.path()).unwrap();
    records::write(&dir.path().join(RECORD_FILE), &(&driver, "x.y")).unwrap();
    assert!(clean_up(dir.path()).is_err());
    clean_up(dir.path()).unwrap();
    clean_up(dir.path()).unwrap();
    assert_eq!(requests.join().unwrap().len(), 2);
}

#[test]
fn response_size_is_limited() {
    let response = |bytes: usize| -> &'static str { format!("200 {{\"problem\": \"{}\"}}", "x".repeat(bytes)).leak() };
    let half = http::MAX_RESPONSE_BYTES / 2;
    let (_dir, driver, _requests) = stub_driver(vec![response(half), response(http::MAX_RESPONSE_BYTES)].leak());
    assert_eq!(driver.fingerprint().unwrap().problem.len(), half);
    assert!(driver.fingerprint().unwrap_err().to_string().contains("more than 262144 bytes"));
}

#[test]
fn an_oom_kill_without_an_exit_code_fails_only_an_external_task() {
    let dir = tempfile::tempdir().unwrap();
    for (driver, oom_killed, is_success) in [(Driver::External, true, false), (Driver::External, false, true), (Driver::Exec, true, true)] {
        let dirs = TaskDirs { alloc: "/a".into(), local: "/l".into(), secrets: "/s".into(), tmp: "/t".into() };
        let mut spec = TaskSpec::new("x.y", driver, "", dirs, LogSpec::new("/logs", "y"));
        let task = ExternalTask { driver: ExternalDriver { name: "d".to_owned(), socket: dir.path().join("s") }, config: [].into() };
        spec.external = matches!(spec.driver, Driver::External).then_some(task);
        records::write(&dir.path().join(records::TASK_FILE), &spec).unwrap();
        records::write(&dir.path().join(records::EXIT_FILE), &records::ExitStatus { oom_killed, ..Default::default() }).unwrap();
        let status = crate::task::read_exit(dir.path()).unwrap().unwrap();
        assert_eq!((status.is_success(), status.oom_killed), (is_success, oom_killed), "{:?}", spec.driver);
    }
}
