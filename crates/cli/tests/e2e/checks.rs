//! Service health checks against real servers that succeed, fail or do not respond.

use crate::{
    api::{event, id, text},
    job::{Job, seconds, service, web},
    restart::port,
    traffic::wait_page,
    world::{HOST, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
};

/// A web job on port `http` with an HTTP check. `overrides` replaces fields of the check.
fn job_with_check(overrides: Value) -> Job {
    let mut check = json!({ "Name": "page", "Type": "http", "Path": "/index.html", "Interval": seconds(1), "Timeout": seconds(5) });
    check.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    web("web").with_service("web", &[]).group(|g| {
        g["Services"][0]["TaskName"] = json!("t");
        g["Services"][0]["Checks"] = json!([check]);
        g["Update"] = json!({ "MinHealthyTime": seconds(1), "HealthyDeadline": seconds(60) });
    })
}

#[test]
fn failing_check_restarts_the_task() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = job_with_check(json!({ "CheckRestart": { "Limit": 2, "Grace": seconds(1) } })).restarts(3, 100);
        let alloc = agent.api().run_one(&job);
        agent.api().wait_alloc(&alloc, "is healthy", |a| a["DeploymentStatus"]["Healthy"] == true);
        let pid = agent.task_pid(&alloc, "t");
        fs::remove_file(agent.data().join(format!("alloc/{alloc}/t/local/www/index.html"))).unwrap();
        let full = agent
            .api()
            .wait_alloc(&alloc, "was restarted", |a| a["TaskStates"]["t"]["Restarts"] == 1 && a["TaskStates"]["t"]["State"] == "running");
        let restart = event(&full, "t", "Restart Signaled");
        let message = text(&restart["DisplayMessage"]);
        assert!(message.starts_with("check \"page\" failed 2 times in a row: "), "{message}");
        assert_ne!(agent.task_pid(&alloc, "t"), pid);
        assert_eq!(wait_page(HOST, port(&full, "http")).trim(), alloc);
    });
}

#[test]
fn a_check_passes_once_its_task_listens_and_early_tries_do_not_count_as_failures() {
    world(|world| {
        let job = job_with_check(json!({ "Interval": seconds(3_600), "CheckRestart": { "Limit": 2, "Grace": 1 } })).group(|g| {
            let script = &mut g["Tasks"][0]["Config"]["args"][1];
            *script = json!(format!("sleep 1; {}", text(script)));
        });
        let agent = world.start_agent("n1");
        let alloc = agent.api().run_one(&job);
        let full = agent.api().wait_alloc(&alloc, "is healthy", |a| a["DeploymentStatus"]["Healthy"] == true);
        assert_eq!(full["TaskStates"]["t"]["Restarts"], 0);
    });
}

#[test]
fn alloc_is_unhealthy_if_its_check_never_passes() {
    world(|world| {
        let agent = world.start_agent("n1");
        for (n, overrides) in
            [json!({ "Path": "/nothing" }), json!({ "Type": "tcp", "PortLabel": "1", "AddressMode": "alloc" })].into_iter().enumerate()
        {
            let job = job_with_check(overrides).group(|g| g["Update"]["HealthyDeadline"] = json!(seconds(2))).set(|j| {
                j["ID"] = json!(format!("bad{n}"));
                j["Name"] = json!(format!("bad{n}"));
                j["TaskGroups"][0]["Reschedule"] = json!({ "Attempts": 0, "Unlimited": false });
            });
            let alloc = id(&agent.api().run(&job)[0]);
            let full = agent.api().wait_alloc(&alloc, "is unhealthy", |a| a["DeploymentStatus"]["Healthy"] == false);
            assert_eq!(full["TaskStates"]["t"]["State"], "running", "a check without check_restart restarts nothing");
        }
        let healthy = agent.api().run_one(&job_with_check(json!({ "Type": "tcp", "AddressMode": "alloc" })));
        agent.api().wait_alloc(&healthy, "is healthy", |a| a["DeploymentStatus"]["Healthy"] == true);
    });
}

/// Responds by path. `/hops/N` redirects N times, and the body of `/stream` never ends.
fn respond(mut stream: &TcpStream) {
    let head: Vec<_> = BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let has = |name: &str| head.iter().any(|line| line.to_ascii_lowercase().starts_with(name));
    let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
    let status = match (path, path.strip_prefix("/hops/").map(|n| n.parse::<u8>().unwrap())) {
        _ if !has("user-agent: floe") || !has("accept: ") => "403 No".to_owned(),
        (_, Some(left @ 1..)) => format!("302 Found\r\nLocation: {}", left - 1),
        ("/moved", _) => "301 Moved\r\nLocation: /broken".to_owned(),
        ("/away", _) => format!("302 Found\r\nLocation: http://{HOST}:1/"),
        ("/broken", _) => "500 Broken".to_owned(),
        _ => "200 OK".to_owned(),
    };
    drop(write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\nok", if path == "/stream" { 1_000 } else { 2 }));
}

#[test]
fn http_checks_send_common_headers_follow_redirects_and_do_not_wait_for_the_body() {
    world(|world| {
        let (agent, listener) = (world.start_agent("n1"), TcpListener::bind((HOST, 0)).unwrap());
        listener.set_nonblocking(true).unwrap();
        let expected = json!({ "/": 200, "/stream": 200, "/hops/9": 200, "/hops/10": 0, "/moved": 500, "/away": 302 });
        let check = |path: &String| json!({ "Name": path, "Type": "http", "Path": path, "Interval": seconds(60), "Timeout": seconds(30) });
        let checks: Vec<_> = expected.as_object().unwrap().keys().map(check).collect();
        let services = json!([{ "Name": "s", "PortLabel": listener.local_addr().unwrap().port().to_string(), "Checks": checks }]);
        let alloc = id(&agent.api().run(&service("s", "exec sleep 10000").group(|g| g["Services"] = services))[0]);
        let mut open = Vec::new();
        let results = eventually("all checks have run", || {
            open.extend(listener.incoming().map_while(Result::ok).inspect(respond));
            let all: Vec<_> = agent.api().get(&format!("/v1/client/allocation/{alloc}/checks")).as_object()?.values().cloned().collect();
            (all.len() == 6 && all.iter().all(|result| result["Status"] != "pending")).then_some(all)
        });
        for result in results {
            let code = &expected[text(&result["Check"])];
            assert_eq!(result["StatusCode"].as_u64().unwrap_or(0), code.as_u64().unwrap(), "{result}");
            assert_eq!(result["Status"] == "success", code == 200 || code == 302, "{result}");
            assert_eq!(text(&result["Output"]).contains("still redirected"), code == 0, "{result}");
            assert_eq!(result["Output"] == "nomad: http ok", code == 200, "{result}");
        }
    });
}
