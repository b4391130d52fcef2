//! Requests that one region forwards to another.

use super::{Region, agent_in, cut};
use crate::{
    agent::AgentBuilder,
    api::{Api, text},
    command::Running,
    http::{Request, Response, TOKEN_HEADER},
    job::service,
    world::{eventually, world},
};
use floe_images::Digest;
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    thread,
};
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

fn server_under<'w>(authoritative_region: &'static str) -> impl Fn(AgentBuilder<'w>) -> AgentBuilder<'w> {
    move |builder| {
        builder.server_only().set(|c| {
            c["server"]["authoritative_region"] = json!(authoritative_region);
            c["audit"] = json!({ "enabled": true });
        })
    }
}

fn management_token(api: &Api, is_global: bool) -> String {
    text(&api.put("/v1/acl/token", &json!({ "Name": "ops", "Type": "management", "Global": is_global }))["SecretID"]).to_owned()
}

fn get_as(api: &Api, token: &str, path: &str) -> Response {
    api.send(Request::get(path).header(TOKEN_HEADER, token))
}

#[track_caller]
fn assert_fails(response: &Response, status: u16, expected: &str) {
    assert!(response.status() == status && response.text().contains(expected), "{}: {}", response.status(), response.text());
}

fn audit_log(region: &Region<'_>) -> Vec<Value> {
    let log = fs::read_to_string(region.server.data().join("audit/audit.log")).unwrap();
    log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Starts `cat` in an allocation of region hel as the web UI does, with the token in the first message.
fn browser_exec(origin: &Region<'_>, alloc: &str, token: &str) -> WebSocket<TcpStream> {
    let address = origin.server.http();
    let url = format!("ws://{address}/v1/client/allocation/{alloc}/exec?region=hel&ws_handshake=true&command=%5B%22cat%22%5D");
    let mut socket = tungstenite::client(url, TcpStream::connect(address).unwrap()).unwrap().0;
    socket.send(Message::text(json!({ "version": 1, "auth_token": token }).to_string())).unwrap();
    socket
}

fn close_reason(socket: &mut WebSocket<TcpStream>) -> String {
    loop {
        if let Message::Close(frame) = socket.read().unwrap() {
            return frame.unwrap().reason.to_string();
        }
    }
}

fn echo_through(address: SocketAddr, bytes: &[u8]) -> Option<Vec<u8>> {
    let (stream, mut response) = (TcpStream::connect(address).unwrap(), Vec::new());
    thread::scope(|scope| {
        scope.spawn(|| (&stream).write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write)));
        (&stream).read_to_end(&mut response).ok()
    })?;
    Some(response)
}

#[test]
fn jobs_and_streams_cross_a_link_until_it_is_left() {
    world(|world| {
        let (fsn, hel) = (Region::start_with(world, "fsn", server_under("fsn")), Region::start(world, "hel", Some("fsn")));
        fsn.join(&hel);
        let api = fsn.api();
        let open = |path: &str| {
            let (head, body) = Request::get(path).open(fsn.server.http()).unwrap();
            assert_eq!(head.status, 200, "{path}");
            BufReader::new(body)
        };
        let mut events = open("/v1/event/stream?topic=Job&topic=Node&region=hel");

        let job = service("echo", "echo mine >/local/f; echo on; exec busybox nc -ll -p $NOMAD_PORT_http -e busybox cat");
        let job = job.network("host").dynamic_port("http", 0).with_service("echo", &[]).set(|j| j["Region"] = json!("hel"));
        let job = job.task(|t| t["Actions"] = json!([{ "Name": "show", "Command": "cat", "Args": ["/local/f"] }]));
        let body = json!({ "Job": job.json() });
        assert_eq!(api.put("/v1/job/echo/plan", &body)["Annotations"]["DesiredTGUpdates"]["g"]["Place"], 1, "only hel has a node");
        assert!(text(&api.put("/v1/job/echo/plan?region=fsn", &body)["Warnings"]).contains("it runs in region \"fsn\""));
        api.submit(&job);
        let alloc = api.wait("the job runs in hel", "/v1/job/echo/allocations?region=hel", |allocs| {
            (allocs[0]["ClientStatus"] == "running").then(|| text(&allocs[0]["ID"]).to_owned())
        });
        assert_eq!(api.get("/v1/jobs"), json!([]));
        assert!(events.by_ref().lines().any(|line| line.unwrap().contains("JobRegistered")));

        let mut logs = open(&format!("/v1/client/fs/logs/{alloc}?task=t&type=stdout&follow=true&plain=true&region=hel"));
        assert_eq!(logs.by_ref().lines().next().unwrap().unwrap(), "on");
        let mut file = open(&format!("/v1/client/fs/stream/{alloc}?path=t/local/f&plain=true&region=hel"));
        assert_eq!(file.by_ref().lines().next().unwrap().unwrap(), "mine");
        let exec = fsn.floe(&["-region", "hel", "alloc", "exec", &alloc, "sh", "-c", "cat /local/f; exit 3"]);
        assert_eq!((exec.code, exec.stdout.as_str()), (Some(3), "mine\n"), "{exec:?}");
        assert_eq!(fsn.floe(&["-region", "hel", "job", "action", "-job", "echo", "show"]).ok(), "mine\n");
        fsn.floe(&["-region", "hel", "alloc", "exec", "-task", "none", &alloc, "true"]).fails(1, &["none"]);

        api.wait("the service is registered", "/v1/service/echo?region=hel", |all| all.get(0).map(drop));
        let proxy = Running::start(world.command(&["-address", &fsn.address(), "-region", "hel", "proxy", "echo"]));
        let address: SocketAddr = proxy.wait_for("Ctrl-C").split(' ').nth(1).unwrap().parse().unwrap();
        eventually("the service echoes", || echo_through(address, b"up").filter(|response| response == b"up"));
        let data: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
        assert!(echo_through(address, &data).as_ref() == Some(&data));
        let blob = format!("/v1/uploads/blob/{}?size={}&offset=0&region=hel", Digest::of(&data), data.len());
        assert_eq!(api.send(Request::new("PUT", &blob).body(data)).json()["Offset"], 3 << 20);

        assert!(close_reason(&mut browser_exec(&fsn, &alloc, &management_token(&api, false))).contains("valid only in region \"fsn\""));
        let mut session = browser_exec(&fsn, &alloc, &management_token(&hel.api(), false));
        session.send(Message::text(json!({ "stdin": { "data": "aGk=" } }).to_string())).unwrap();
        assert!(session.read().unwrap().to_string().contains("aGk="));

        hel.api().delete("/v1/operator/region/fsn");
        assert_eq!(close_reason(&mut session), "the connection to region \"hel\" was lost");
        for mut stream in [events, logs, file] {
            assert_ne!(stream.read_to_end(&mut Vec::new()).unwrap_err().kind(), ErrorKind::WouldBlock);
        }
        hel.api().stop(&job);
    });
}

#[test]
fn the_target_decides_who_the_caller_is() {
    world(|world| {
        let [fsn, hel] = ["fsn", "hel"].map(|name| Region::start_with(world, name, server_under("fsn")));
        let ash = Region::start_with(world, "ash", |b| server_under("fsn")(b).set(|c| c["acl"] = json!({ "enabled": false })));
        [(&fsn, &hel), (&fsn, &ash), (&hel, &ash)].iter().for_each(|(one, other)| one.join(other));
        let (in_fsn, in_hel) = (fsn.api(), hel.api());

        // Only root of the authoritative region has access elsewhere, even where ACLs are disabled.
        for region in ["hel", "ash"] {
            assert_eq!(in_fsn.get(&format!("/v1/jobs?region={region}")), json!([]));
        }
        for region in ["fsn", "ash"] {
            let path = format!("/v1/jobs?region={region}");
            assert_fails(&in_hel.send(Request::get(&path)), 403, "root of region \"hel\" has no access");
            assert_fails(&get_as(&in_hel, "", &path), 403, "no token was given");
            assert_fails(&get_as(&in_hel, "made-up", &path), 403, &format!("ACL token not found in region {region:?}"));
        }
        assert_fails(&ash.api().send(Request::get("/v1/jobs?region=fsn")), 403, "use a global token");
        assert_fails(&get_as(&in_fsn, "", "/v1/client/nix/nix-cache-info?region=hel"), 403, "a cluster agent or a local caller");
        assert_fails(&in_fsn.send(Request::new("PUT", "/v1/acl/bootstrap?region=hel").header(TOKEN_HEADER, "")), 403, "other regions");

        let (global, local) = (management_token(&in_fsn, true), management_token(&in_hel, false));
        for region in ["fsn", "hel", "ash"] {
            let path = format!("/v1/nodes?region={region}");
            eventually("the global token works", || (get_as(&in_hel, &global, &path).status() == 200).then_some(()));
        }
        assert_eq!(get_as(&in_fsn, &local, "/v1/nodes?region=hel").status(), 200);
        assert_fails(&get_as(&in_hel, &local, "/v1/var/kept-here?region=fsn"), 403, "this local token is valid only in region \"hel\"");
        assert_fails(&get_as(&in_hel, "a.b.c", "/v1/var/kept-here?region=fsn"), 403, "a workload identity is valid only");

        // A shared object is written in the authoritative region, whichever regions the request names and passes through.
        for (api, region) in [(&in_hel, "hel"), (&in_fsn, "hel"), (&in_hel, "ash")] {
            let name = format!("team-{}", in_fsn.get("/v1/namespaces").as_array().unwrap().len());
            let request = Request::new("PUT", &format!("/v1/namespace/{name}?region={region}")).body("{}");
            let response = api.send(request.header(TOKEN_HEADER, &global));
            assert_eq!(response.status(), 200, "{}", response.text());
            assert_eq!(in_fsn.get(&format!("/v1/namespace/{name}"))["Name"], name);
        }

        in_fsn.put("/v1/jobs?region=hel", &json!({ "Job": service("audited", "true").json() }));
        for (region, field, other) in [(&fsn, "to_region", "hel"), (&hel, "from_region", "fsn")] {
            let record = eventually("the write is audited", || audit_log(region).into_iter().find(|record| record["object"] == "audited"));
            assert_eq!((text(&record[field]), text(&record["caller"]["type"]), &record["status"]), (other, "root", &json!(200)));
        }
        assert!(audit_log(&hel).iter().any(|record| record["object"] == "kept-here"));
        assert!(!audit_log(&fsn).iter().any(|record| record["object"] == "kept-here"), "a refused token is not sent");
    });
}

#[test]
fn any_agent_lists_and_reaches_the_regions() {
    world(|world| {
        let [fsn, hel] = ["fsn", "hel"].map(|name| Region::start_with(world, name, server_under("fsn")));
        fsn.join(&hel);
        let (api, client) = (fsn.api(), agent_in(world, "fsn", "worker").client_of(&fsn.server).start().api());
        assert_eq!(client.get("/v1/regions"), json!(["fsn", "hel"]));
        assert_eq!(client.get("/v1/status/leader?region=hel"), hel.server.rpc());
        let remote =
            eventually("hel is alive", || api.get("/v1/agent/members")["Members"].get(1).filter(|m| m["Status"] == "alive").cloned());
        assert_eq!((text(&remote["Name"]), text(&remote["Tags"]["region"])), ("hel.hel", "hel"));
        assert_eq!(format!("{}:{}", text(&remote["Addr"]), text(&remote["Tags"]["port"])), hel.server.rpc());

        assert_eq!(api.get("/v1/agent/self?region=hel")["config"]["Region"], "fsn");
        for agent in [&api, &client] {
            assert_fails(&agent.send(Request::new("PUT", "/v1/agent/reload?region=hel")), 400, "in region \"fsn\", not \"hel\"");
        }
        assert_fails(&api.send(Request::get("/v1/jobs?region=mars")), 504, "No path to region");

        // A client agent's restrictions apply in the other region too.
        let token = management_token(&hel.api(), false);
        assert_eq!(get_as(&client, &token, "/v1/nodes?region=hel").json(), json!([]));
        assert_fails(&get_as(&client, &token, "/v1/event/stream?topic=ACLToken&region=hel"), 403, "a server agent");
        assert_fails(&client.send(Request::get("/v1/nodes?region=hel")), 403, "an agent's own identity is valid only in region \"fsn\"");

        let register = Request::new("PUT", "/v1/jobs?region=hel").header("Idempotency-Key", "once");
        let register = register.body(json!({ "Job": service("s", "true").json() }).to_string());
        let [first, second] = [(); 2].map(|()| api.send(register.clone()).json()["EvalID"].clone());
        assert!(first.is_string() && first == second, "{first} {second}");
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_write_into_a_partition_is_in_doubt_and_later_ones_are_not_sent() {
        world(|world| {
            let [fsn, hel] = ["fsn", "hel"].map(|name| Region::start_with(world, name, server_under("fsn")));
            fsn.join(&hel);
            let write = |name: &str| {
                let body = json!({ "Job": service(name, "true").json() }).to_string();
                fsn.api().send(Request::new("PUT", "/v1/jobs?region=hel").body(body))
            };
            assert_eq!(write("before").status(), 200);
            let partition = cut(&[&fsn, &hel]);
            let in_flight = write("in-flight");
            assert_fails(&in_flight, 502, "the outcome is unknown: check in region \"hel\"");
            assert_eq!(in_flight.header("x-floe-reason"), Some("in-doubt"));
            fsn.wait_unreachable(&hel);
            let unsent = write("unsent");
            assert_fails(&unsent, 502, "\"hel\"");
            assert_eq!(unsent.header("x-floe-reason"), None);
            assert_eq!(fsn.api().get("/v1/agent/members")["Members"][1]["Status"], "failed");
            partition.heal();
            fsn.wait_reachable(&hel);
            assert_eq!(write("after").status(), 200);
            assert_eq!(hel.api().try_get("/v1/job/unsent"), None);
        });
    }
}
