//! Reading allocation files through any server, from any node.

use crate::{
    agent::Agent,
    api::{id, text},
    command::Running,
    http::Request,
    job::service,
    world::{World, eventually, world},
};
use serde_json::Value;
use std::{io::Write, sync::Arc};

/// Starts one server and two client-only agents.
pub(crate) fn cluster(world: &World) -> (Arc<Agent>, [Arc<Agent>; 2]) {
    let server = world.agent("s").server_only().start();
    let clients = ["c1", "c2"].map(|name| world.agent(name).client_of(&server).start());
    (server, clients)
}

/// Returns the client that runs `alloc`, then the other client.
pub(crate) fn owner_and_other<'a>(clients: &'a [Arc<Agent>; 2], alloc: &Value) -> (&'a Agent, &'a Agent) {
    let [first, second] = clients;
    if alloc["NodeName"] == first.name() { (first, second) } else { (second, first) }
}

/// Runs a CLI command against `agent`.
pub(crate) fn floe(world: &World, agent: &Agent, arguments: &[&str]) -> crate::command::Outcome {
    let address = format!("http://{}", agent.http());
    world.floe(&[&["-address", &address], arguments].concat())
}

#[test]
fn files_are_readable_through_any_server_and_confined_to_the_allocation() {
    world(|world| {
        let (server, clients) = cluster(world);
        let script = "mkdir /local/www; echo page >/local/www/index.html; echo key >/secrets/key; mkfifo /local/pipe; ln -s /etc/passwd /local/out; \
                      ln -s ../secrets/key /local/secret; seq 1 100 >/local/numbers; echo ready; exec sleep 10000";
        let alloc = server.api().run(&service("files", script)).remove(0);
        let alloc_id = id(&alloc);
        let (owner, other) = owner_and_other(&clients, &alloc);
        server.api().wait_output(&alloc_id, "t", "ready");
        for agent in [server.as_ref(), owner] {
            let listed = floe(world, agent, &["alloc", "fs", &alloc_id, "t/local"]).ok();
            assert!(listed.contains("www/") && listed.contains("numbers") && listed.contains("prw-"), "{listed}");
            assert_eq!(floe(world, agent, &["alloc", "fs", &alloc_id, "t/local/www/index.html"]).ok(), "page\n");
            assert_eq!(floe(world, agent, &["alloc", "fs", "-n", "2", &alloc_id, "/t/local/numbers"]).ok(), "99\n100\n");
            assert_eq!(floe(world, agent, &["alloc", "fs", "-c", "4", &alloc_id, "/t/local/numbers"]).ok(), "100\n");
            let stat = floe(world, agent, &["alloc", "fs", "-stat", "-H", &alloc_id, "t/local/numbers"]).ok();
            assert!(stat.contains("-rw-r--r--") && stat.contains("292"), "{stat}");
            for (path, expected) in [
                ("t/secrets/key", "prohibited"),
                ("t/local/secret", "prohibited"),
                ("t/local/out", "escapes the allocation directory"),
                ("t/local/pipe", "not a regular file"),
                ("../../etc/passwd", "must stay inside the allocation directory"),
                ("t/local/nothing", "no such file"),
            ] {
                floe(world, agent, &["alloc", "fs", &alloc_id, path]).fails(1, &[expected]);
            }
            let read = agent.api().send(Request::get(&format!("/v1/client/fs/readat/{alloc_id}?path=t/local/numbers&offset=2&limit=3")));
            assert_eq!((read.status(), read.text().as_str()), (200, "2\n3"));
        }
        // A client gives no access to the allocations of another client.
        let refused = other.api().send(Request::get(&format!("/v1/client/fs/ls/{alloc_id}?path=/")));
        assert_eq!(refused.status(), 403, "{}", refused.text());
        assert!(refused.text().contains("use a server agent"), "{}", refused.text());
        let via_client = other.api().with_token_of(&server.api());
        assert_eq!(via_client.wait_output(&alloc_id, "t", "ready"), "ready\n", "logs can be read through any agent");
    });
}

#[test]
fn followed_file_can_grow_be_truncated_and_be_deleted() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("files", "cd /local; echo one >f; echo ready; while [ ! -e go ]; do sleep 0.05; done; rm f; exec sleep 10000");
        let alloc = id(&agent.api().run(&job)[0]);
        agent.api().wait_output(&alloc, "t", "ready");
        let local = agent.data().join(format!("alloc/{alloc}/t/local"));
        let command = world.command(&["-address", &format!("http://{}", agent.http()), "alloc", "fs", "-f", &alloc, "t/local/f"]);
        let follower = Running::start(command);
        let wait_printed =
            |expected: &str| eventually(&format!("the follower prints {expected:?}"), || (follower.stdout() == expected).then_some(()));
        wait_printed("one\n");
        std::fs::OpenOptions::new().append(true).open(local.join("f")).unwrap().write_all(b"two\n").unwrap();
        wait_printed("one\ntwo\n");
        std::fs::write(local.join("f"), "3\n").unwrap();
        wait_printed("one\ntwo\n3\n");
        std::fs::write(local.join("go"), "").unwrap();
        assert!(follower.wait().success(), "the follower failed");
        assert_eq!(follower.stdout(), "one\ntwo\n3\n");
        // A stream frame carries the file name, offset and data.
        std::fs::write(local.join("f"), "x").unwrap();
        let frame = agent.api().send(Request::get(&format!("/v1/client/fs/stream/{alloc}?path=t/local/f&follow=false"))).json();
        assert_eq!((text(&frame["File"]), &frame["Offset"], text(&frame["Data"])), ("t/local/f", &1.into(), "eA=="));
    });
}

#[test]
fn gc_endpoint_removes_terminal_allocation_dirs() {
    world(|world| {
        let (server, clients) = cluster(world);
        let job = service("s", "echo on; exec sleep 10000");
        let alloc = server.api().run(&job).remove(0);
        let (owner, other) = owner_and_other(&clients, &alloc);
        let alloc = id(&alloc);
        let gc = |agent: &Agent| agent.api().send(Request::get(&format!("/v1/client/allocation/{alloc}/gc")));
        let refused = gc(&server);
        assert!(refused.status() == 400 && refused.text().contains("has not ended"), "{}", refused.text());
        assert_eq!(gc(other).status(), 404, "the allocation is not on that node");
        let dir = owner.data().join(format!("alloc/{alloc}"));
        server.api().delete(&job.path(""));
        server.api().wait_status(&alloc, "complete");
        assert!(dir.exists());
        assert_eq!(gc(&server).status(), 200);
        assert!(!dir.exists());
        floe(world, &server, &["alloc", "fs", &alloc]).fails(1, &["no such file"]);
        assert_eq!(gc(&server).status(), 200, "collecting again is a no-op");
        // The allocation stays terminal and collected after an agent restart.
        owner.kill();
        owner.start();
        assert_eq!(server.api().alloc(&alloc)["ClientStatus"], "complete");
        assert!(!dir.exists());
    });
}
