//! HTTP API behavior that real clients rely on, tested against a real agent.

use crate::{
    api::{id, text},
    http::{Request, Response},
    job::{Job, batch, service, web},
    world::world,
};
use serde_json::{Value, json};
use std::{
    io::{Read, Write},
    net::TcpStream,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

fn empty_job(id: &str) -> Job {
    service(id, "exec sleep 10000").copies(0)
}

fn assert_plain(response: &Response, status: u16, expected: &str) {
    assert_eq!(response.status(), status, "{}", response.text());
    assert!(response.header("content-type").is_some_and(|t| t.starts_with("text/plain")), "{:?}", response.head);
    assert!(response.text().contains(expected), "{expected:?} is not in {:?}", response.text());
}

fn ids(list: &Value) -> Vec<String> {
    list.as_array().unwrap().iter().map(id).collect()
}

#[test]
fn writes_accept_put_and_post_any_key_case_and_unknown_keys() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        for method in ["PUT", "POST"] {
            for path in ["/v1/jobs", "/v1/job/a"] {
                let body = json!({ "Job": empty_job("a").json() }).to_string();
                let response = api.send(Request::new(method, path).body(body));
                assert_eq!(response.status(), 200, "{method} {path}: {}", response.text());
                assert!(response.index() > 0 && text(&response.json()["EvalID"]).len() == 36);
            }
        }
        let lower = json!({ "job": { "id": "lower", "type": "batch", "datacenters": ["*"], "color": "blue", "taskgroups": [{ "name": "g", "count": 0,
            "tasks": [{ "name": "t", "driver": "exec", "config": { "command": "/bin/true" }, "shape": 3 }] }] } });
        let response = api.put("/v1/jobs", &lower);
        let warnings = text(&response["Warnings"]);
        assert!(warnings.contains("color") && warnings.contains("shape"), "{response}");
        assert_eq!(api.get("/v1/job/lower")["TaskGroups"][0]["Tasks"][0]["Driver"], "exec");
        assert_plain(
            &api.send(Request::new("PUT", "/v1/job/other").body(json!({ "Job": empty_job("a").json() }).to_string())),
            400,
            "does not match",
        );
    });
}

#[test]
fn errors_are_plain_text_with_the_messages_that_clients_match() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let get = |path: &str| api.send(Request::get(path));
        let put = |path: &str, body: &str| api.send(Request::new("PUT", path).body(body));
        assert_plain(&get("/v1/job/none"), 404, "job not found");
        assert_plain(&get("/v1/allocation/00000000-0000-0000-0000-000000000000"), 404, "alloc not found");
        assert_plain(&get("/v1/evaluation/00000000-0000-0000-0000-000000000000"), 404, "eval not found");
        assert_plain(&get("/v1/node/00000000-0000-0000-0000-000000000000"), 404, "node not found");
        assert_plain(&get("/v1/deployment/00000000-0000-0000-0000-000000000000"), 404, "deployment not found");
        assert_plain(&get("/v1/nonsense"), 404, "/v1/nonsense");
        assert_plain(&get("/"), 404, "/");
        assert_plain(&get("/v1/quotas"), 501, "not supported");
        assert_plain(&put("/v1/nodes", "{}"), 405, "not allowed");
        assert_plain(&api.send(Request::new("PATCH", "/v1/jobs").body("{}")), 405, "not allowed");
        for (body, expected) in
            [("{", "EOF"), ("", "EOF"), ("{\"Job\": 5}", "Job"), ("[]", "object"), ("{}", "Job must be specified"), ("\u{fffd}", "")]
        {
            assert_plain(&put("/v1/jobs", body), 400, expected);
        }
        assert_plain(&api.send(Request::new("PUT", "/v1/jobs").body(vec![0xff, 0xfe, 0x00])), 400, "");
        assert_plain(&put("/v1/jobs", &"[".repeat(200_000)), 400, "");
        assert_plain(&put("/v1/jobs", &format!("{{\"Job\":{}1{}}}", "{\"a\":".repeat(50_000), "}".repeat(50_000))), 400, "");
        for bad in [
            "/v1/jobs?stale=maybe",
            "/v1/jobs?pretty=maybe",
            "/v1/jobs?index=x",
            "/v1/jobs?wait=5",
            "/v1/jobs?per_page=x",
            "/v1/jobs?reverse=2",
        ] {
            assert_plain(&get(bad), 400, "invalid query parameter");
        }
        let checked = json!({ "Job": empty_job("a").json(), "EnforceIndex": true, "JobModifyIndex": 99 });
        let refused = put("/v1/jobs", &checked.to_string());
        assert!(refused.status() >= 400 && refused.text().contains("job modify index"), "{}", refused.text());
    });
}

#[test]
fn request_bodies_and_headers_are_size_limited() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let put = |path: &str, bytes: usize| api.send(Request::new("PUT", path).body(vec![b' '; bytes]));
        assert_plain(&put("/v1/jobs", (4 << 20) + 1), 413, "4194304");
        assert_plain(&put("/v1/jobs", 4 << 20), 400, "");
        assert_plain(&put("/v1/allocation/x/stop", (1 << 20) + 1), 413, "1048576");
        // The server rejects a huge Content-Length without allocating that much.
        let mut stream = TcpStream::connect(agent.http()).unwrap();
        let token = std::fs::read_to_string("/run/floe/tokens/4646").unwrap();
        write!(stream, "PUT /v1/jobs HTTP/1.1\r\nHost: x\r\nX-Nomad-Token: {token}\r\nContent-Length: 99999999999\r\n\r\n").unwrap();
        let mut response = [0; 12];
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.read_exact(&mut response).unwrap();
        assert_eq!(&response, b"HTTP/1.1 413");
        let long = api.send(Request::get("/v1/jobs").header("X-Long", &"x".repeat(400_000)));
        assert_eq!(long.status(), 431);
        let query = api.send(Request::get(&format!("/v1/jobs?prefix={}", "x".repeat(9_000))));
        assert_eq!(query.status(), 400);
        // The agent still works afterwards.
        assert_eq!(api.get("/v1/jobs"), json!([]));
    });
}

#[test]
fn garbage_input_closes_only_its_own_connection() {
    world(|world| {
        let agent = world.start_agent("n1");
        let junk: [&[u8]; 5] =
            [b"\x16\x03\x01\x02\x00\x01", b"GET", b"\r\n\r\n\r\n", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff", &[0; 4096]];
        for port in [agent.http().port(), agent.http().port() + 1] {
            for bytes in junk {
                let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
                stream.write_all(bytes).unwrap();
                let _ = stream.shutdown(std::net::Shutdown::Write);
                stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
                let _ = stream.read_to_end(&mut Vec::new());
            }
        }
        for path in ["/rpc/v1/node/register", "/rpc/v1/join", "/v1/jobs"] {
            let response = Request::new("POST", path).body(vec![0xc1; 64]).send((agent.http().ip(), agent.http().port() + 1).into());
            assert!(response.is_err(), "{path}: the RPC port must refuse plaintext");
        }
        assert_eq!(agent.api().get("/v1/jobs"), json!([]));
    });
}

#[test]
fn reads_carry_headers_and_empty_lists_are_json_arrays() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        for path in ["/v1/jobs", "/v1/allocations", "/v1/evaluations", "/v1/deployments", "/v1/services", "/v1/service/none"] {
            let response = api.send(Request::get(&format!("{path}?index=0")));
            assert_eq!((response.status(), response.text().trim()), (200, "[]"), "{path}");
            assert_eq!(response.header("content-type"), Some("application/json"));
            assert!(response.index() >= 1, "{path}");
            assert_eq!(response.header("x-nomad-knownleader"), Some("true"));
            // On the leader itself, the last contact is always zero.
            assert_eq!(response.header("x-nomad-lastcontact"), Some("0"), "{path}");
        }
        api.submit(&empty_job("a"));
        for path in ["/v1/job/a/allocations", "/v1/job/a/services"] {
            assert_eq!(api.get(path), json!([]), "{path}");
        }
        let response = api.send(Request::get("/v1/jobs?pretty"));
        assert!(response.text().contains("\n  "), "{}", response.text());
        let head = api.send(Request::new("HEAD", "/v1/jobs"));
        assert_eq!((head.status(), head.body.len()), (200, 0));
        assert!(head.index() >= 1);
        assert_plain(&api.send(Request::get("/v1/jobs").header("X-Nomad-Token", "secret")), 403, "ACL token not found");
        assert_eq!(unzipped(&api.send(Request::get("/v1/nodes").header("Accept-Encoding", "gzip")))[0]["Name"], "n1");
    });
}

fn unzipped(response: &Response) -> Value {
    assert_eq!(response.header("content-encoding"), Some("gzip"));
    let mut gzip = Command::new("gzip").arg("-dc").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut stdin = gzip.stdin.take().unwrap();
    let output = std::thread::scope(|scope| {
        scope.spawn(move || stdin.write_all(&response.body).unwrap());
        gzip.wait_with_output().unwrap()
    });
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn a_streamed_list_is_complete_with_gzip() {
    world(|world| {
        let agent = world.agent("s").server_only().start();
        let api = agent.api();
        for number in 0..400 {
            api.submit(&empty_job(&format!("job-{number}")));
        }
        for path in ["/v1/jobs", "/v1/jobs?pretty"] {
            let plain = api.send(Request::get(path));
            assert_eq!(plain.header("content-length"), None, "{path} is streamed");
            assert_eq!(unzipped(&api.send(Request::get(path).header("Accept-Encoding", "gzip"))).as_array().unwrap().len(), 400);
        }
    });
}

#[test]
fn blocking_query_waits_for_a_newer_index() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        api.submit(&empty_job("a"));
        let index = api.wait_quiet("/v1/jobs");
        let start = Instant::now();
        let response = api.send(Request::get(&format!("/v1/jobs?index={index}&wait=800ms")));
        let waited = start.elapsed();
        assert!((Duration::from_millis(800)..Duration::from_millis(2_500)).contains(&waited), "it waited {waited:?}");
        assert_eq!(response.index(), index);
        let query = std::thread::spawn(move || {
            let start = Instant::now();
            let response = api.send(Request::get(&format!("/v1/jobs?index={index}&wait=60s")));
            (response.index(), response.json(), start.elapsed())
        });
        crate::world::eventually("the query is blocking", || (!query.is_finished()).then_some(()));
        api.submit(&empty_job("b"));
        let (newer, jobs, waited) = query.join().unwrap();
        assert!(newer > index && waited < Duration::from_secs(20), "{newer} after {waited:?}");
        assert_eq!(ids(&jobs), ["a", "b"]);
        // A query with an index that the cluster never reached still gets a response.
        assert_eq!(api.send(Request::get("/v1/jobs?index=1000000&wait=100ms")).status(), 200);
        // A pending blocking query does not delay agent shutdown.
        let waiting = std::thread::spawn(move || Request::get("/v1/jobs?index=1000000&wait=60s").send("127.0.0.1:4646".parse().unwrap()));
        crate::world::eventually("the query is blocking", || (!waiting.is_finished()).then_some(()));
        let start = Instant::now();
        assert!(agent.terminate().success());
        assert!(start.elapsed() < Duration::from_secs(15));
        let _ = waiting.join().unwrap();
    });
}

#[test]
fn lists_are_paginated_sorted_and_filtered() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let names = ["a-1", "a-2", "a-3", "b-1", "b-2", "c"];
        names.iter().for_each(|n| drop(api.submit(&empty_job(n))));
        assert_eq!(ids(&api.get("/v1/jobs")), names);
        assert_eq!(ids(&api.get("/v1/jobs?prefix=a-")), ["a-1", "a-2", "a-3"]);
        assert_eq!(ids(&api.get("/v1/jobs?namespace=*&prefix=b")), ["b-1", "b-2"]);
        assert_eq!(api.get("/v1/jobs?namespace=other"), json!([]));
        let mut backwards = names;
        backwards.reverse();
        assert_eq!(ids(&api.get("/v1/jobs?reverse=true")), backwards);
        for (extra, expected) in [("", names), ("&reverse=true", backwards)] {
            let (mut seen, mut token) = (Vec::new(), String::new());
            loop {
                let response = api.send(Request::get(&format!("/v1/jobs?per_page=2{extra}&next_token={token}")));
                let page = ids(&response.json());
                assert!(page.len() <= 2);
                seen.extend(page);
                match response.header("x-nomad-nexttoken") {
                    Some(next) => token = next.to_owned(),
                    None => break,
                }
            }
            assert_eq!(seen, expected, "{extra}");
        }
    });
}

#[test]
fn job_ids_may_contain_slashes_and_non_ascii_characters() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        for (job, paths) in [("a/b", ["/v1/job/a/b", "/v1/job/a%2Fb"]), ("ä+ö", ["/v1/job/%C3%A4+%C3%B6", "/v1/job/%C3%A4%2B%C3%B6"])] {
            let job = service(job, "exec sleep 10000");
            let alloc = api.run_one(&job);
            for path in paths {
                assert_eq!(api.get(path)["ID"], job.id(), "{path}");
                assert_eq!(api.get(&format!("{path}/allocations"))[0]["ID"], alloc.as_str());
                assert_eq!(api.get(&format!("{path}/summary"))["JobID"], job.id());
            }
            assert!(world.floe(&["job", "status", job.id()]).ok().contains(job.id()));
            world.floe(&["job", "stop", job.id()]).ok();
            api.wait_status(&alloc, "complete");
        }
    });
}

#[test]
fn agent_reports_its_identity_and_health() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let rpc = format!("127.0.0.1:{}", agent.http().port() + 1);
        assert_eq!(api.get("/v1/status/leader"), json!(rpc));
        assert_eq!(api.get("/v1/status/peers"), json!([rpc]));
        assert_eq!(api.get("/v1/regions"), json!(["global"]));
        let members = api.get("/v1/agent/members");
        assert_eq!((&members["Members"][0]["Status"], &members["Members"][0]["Name"]), (&json!("alive"), &json!("n1.global")));
        let agent_self = api.get("/v1/agent/self");
        assert_eq!(
            (&agent_self["config"]["Region"], &agent_self["config"]["Server"]["Enabled"]),
            (&json!("global"), &json!(true)),
            "{agent_self:#}"
        );
        assert_eq!(agent_self["member"]["Name"], "n1.global");
        let health = api.get("/v1/agent/health");
        assert_eq!((&health["server"]["ok"], &health["client"]["ok"]), (&json!(true), &json!(true)));
        for probe in ["/livez", "/readyz", "/healthz"] {
            assert_eq!(api.send(Request::get(probe)).status(), 200, "{probe}");
        }
    });
}

#[test]
fn metrics_use_the_prometheus_format() {
    world(|world| {
        let agent = world.start_agent("n1");
        agent.api().run_one(&service("s", "exec sleep 10000"));
        let response = agent.api().send(Request::get("/v1/metrics?format=prometheus"));
        assert_eq!(response.status(), 200);
        assert!(response.header("content-type").is_some_and(|t| t.starts_with("text/plain")));
        let mut values = std::collections::BTreeMap::new();
        for line in response.text().lines().filter(|l| !l.starts_with('#')) {
            let (name, value) = line.rsplit_once(' ').unwrap_or_else(|| panic!("not a sample: {line:?}"));
            let name = name.split('{').next().unwrap();
            assert!(name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':'), "{line}");
            values.insert(name.to_owned(), value.parse::<f64>().unwrap_or_else(|e| panic!("{e}: {line:?}")));
        }
        assert_eq!(values.get("nomad_client_allocations_running"), Some(&1.0), "{values:?}");
        assert_eq!(values.get("nomad_nomad_job_status_running"), Some(&1.0), "{values:?}");
        assert_eq!(values.get("nomad_nomad_heartbeat_active"), Some(&1.0), "{values:?}");
        assert_eq!(values.get("nomad_client_allocated_memory"), Some(&32.0), "{values:?}");
        for name in ["nomad_client_uptime", "nomad_client_unallocated_cpu", "nomad_raft_appliedIndex", "nomad_nomad_broker_total_ready"] {
            assert!(values.contains_key(name), "{name} is missing");
        }
        // Also check the other metric names that Grafana's Nomad dashboards use.
        let hosts = "cpu_idle memory_used memory_total memory_free memory_available disk_size disk_available disk_inodes_percent";
        let tasks = "memory_rss memory_cache cpu_total_ticks cpu_total_percent";
        for (prefix, names) in [("host", hosts), ("allocs", tasks), ("allocations", "pending migrating blocked terminal")] {
            names.split(' ').for_each(|name| assert!(values.contains_key(&format!("nomad_client_{prefix}_{name}")), "{name}: {values:?}"));
        }
        assert!(values["nomad_client_host_memory_total"] > values["nomad_client_host_memory_free"]);
        assert_eq!(values["nomad_client_allocs_memory_allocated"], f64::from(32 << 20));
    });
}

#[test]
fn logs_are_framed_or_plain_and_can_be_followed() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let alloc = api.run_one(&batch("b", "printf 'one\\ntwo\\n'; while [ ! -e /local/go ]; do sleep 0.02; done; printf 'three\\n'"));
        api.wait_output(&alloc, "t", "two\n");
        let path = format!("/v1/client/fs/logs/{alloc}?task=t&type=stdout");
        let plain = |extra: &str| api.send(Request::get(&format!("{path}&plain=true{extra}"))).text();
        assert_eq!(plain(""), "one\ntwo\n");
        assert_eq!(plain("&offset=4"), "two\n");
        assert_eq!(plain("&origin=end&offset=3"), "wo\n");
        assert_eq!(plain("&origin=end&offset=9999"), "one\ntwo\n");
        assert_eq!(plain("&offset=9999"), "");
        let framed = api.send(Request::get(&path));
        let frame: Value = serde_json::from_slice(&framed.body).unwrap_or_else(|e| panic!("{e} in {}", framed.text()));
        assert_eq!(frame["Data"], "b25lCnR3bwo=");
        assert!(text(&frame["File"]).contains("t.stdout.0"), "{frame}");
        assert_plain(&api.send(Request::get(&format!("/v1/client/fs/logs/{alloc}?type=stdout"))), 400, "task");
        assert_plain(&api.send(Request::get(&format!("/v1/client/fs/logs/{alloc}?task=none"))), 404, "none");
        assert_plain(&api.send(Request::get(&format!("/v1/client/fs/logs/{alloc}?task=t&type=x"))), 400, "stdout or stderr");
        assert_plain(&api.send(Request::get("/v1/client/fs/logs/nothing?task=t")), 404, "alloc not found");
        let (head, mut body) = Request::get(&format!("{path}&plain=true&follow=true")).open(agent.http()).unwrap();
        assert_eq!(head.status, 200);
        let mut first = [0; 8];
        body.read_exact(&mut first).unwrap();
        assert_eq!(&first, b"one\ntwo\n");
        std::fs::write(agent.data().join(format!("alloc/{alloc}/t/local/go")), "").unwrap();
        let mut rest = String::new();
        // The stream ends when the task exits.
        body.read_to_string(&mut rest).unwrap();
        assert_eq!(rest, "three\n");
    });
}

#[test]
fn jobs_are_parsed_and_validated_by_the_api() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let hcl = "variable \"n\" { default = 2 }\njob \"parsed\" {\n group \"g\" {\n count = var.n\n task \"t\" {\n driver = \"exec\"\n config { command = \"/bin/true\" }\n }\n }\n}";
        let parsed = api.put("/v1/jobs/parse", &json!({ "JobHCL": hcl, "Canonicalize": true, "Variables": "n = 5" }));
        assert_eq!((&parsed["ID"], &parsed["TaskGroups"][0]["Count"], &parsed["Type"]), (&json!("parsed"), &json!(5), &json!("service")));
        let bad = api.send(Request::new("PUT", "/v1/jobs/parse").body(json!({ "JobHCL": "job \"x\" {\n  nonsense = 1\n}" }).to_string()));
        assert_plain(&bad, 400, "nonsense");
        assert!(bad.text().contains("2"), "{}", bad.text());
        let file = api.send(
            Request::new("PUT", "/v1/jobs/parse").body(json!({ "JobHCL": "job \"x\" { name = file(\"/etc/passwd\") }" }).to_string()),
        );
        assert_eq!(file.status(), 400);
        assert!(!file.text().contains("root:"), "{}", file.text());
        let valid = api.put("/v1/validate/job", &json!({ "Job": web("w").json() }));
        assert_eq!((&valid["Error"], &valid["ValidationErrors"]), (&json!(""), &json!([])), "{valid}");
        let invalid = api.put("/v1/validate/job", &json!({ "Job": web("w").set(|j| j["Priority"] = json!(5000)).json() }));
        assert!(text(&invalid["Error"]).contains("priority"), "{invalid}");
        assert_plain(&api.send(Request::new("PUT", "/v1/validate/job").body("{}")), 400, "Job must be specified");
    });
}

#[test]
fn the_ui_can_be_turned_off() {
    world(|world| {
        let [on, off] = [("on", true), ("off", false)].map(|(name, enabled)| {
            world
                .agent(name)
                .server_only()
                .set(|c| c["ui"] = json!({ "enabled": enabled }))
                .start()
                .api()
                .send(Request::get("/ui"))
                .status()
        });
        assert_eq!((on, off), (307, 404));
    });
}
