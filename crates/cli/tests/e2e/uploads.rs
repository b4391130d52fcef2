//! The servers' store of images and closures: isolation, replication, garbage collection and full disks.

use crate::{
    agent::Agent,
    api::text,
    cluster::{fast_autopilot, three_servers_with, wait_voters},
    full_disk::SmallDisk,
    http::{Request, Response},
    images::{image, job as container},
    job::{Job, service},
    packages::with_nix,
    world::{World, eventually, unmount, world},
};
use floe_images::Digest;
use serde_json::{Value, json};
use std::{collections::BTreeMap, ffi::OsString, fs};

fn blob(content: &[u8]) -> Value {
    json!({ "Digest": Digest::of(content).to_string(), "Size": content.len() })
}

/// The NAR of a directory with busybox as `bin/sh`, and a file `text`.
fn package(text: &[u8]) -> Vec<u8> {
    let string = |s: &[u8]| [&(s.len() as u64).to_le_bytes(), s, &vec![0; s.len().wrapping_neg() % 8]].concat();
    let words = |words: &str| words.split(' ').flat_map(|word| string(word.as_bytes())).collect::<Vec<_>>();
    [
        words("nix-archive-1 ( type directory entry ( name bin node ( type directory entry ( name sh node ( type regular executable  contents"),
        string(&fs::read("/usr/bin/busybox").unwrap()),
        words(") ) ) ) entry ( name text node ( type regular contents"),
        string(text),
        words(") ) )"),
    ]
    .concat()
}

fn send_chunk(agent: &Agent, namespace: &str, blob: &Value, offset: usize, chunk: &[u8]) -> Response {
    let target = format!("/v1/uploads/blob/{}?namespace={namespace}&size={}&offset={offset}", text(&blob["Digest"]), blob["Size"]);
    agent.api().send(Request::new("PUT", &target).body(chunk))
}

/// Uploads a closure of one store path, and returns a job that prints the path's `text`.
fn deploy(agent: &Agent, namespace: &str, path: &str, nar: &[u8]) -> Job {
    let manifest = json!({ "Paths": { path: blob(nar) } }).to_string().into_bytes();
    for content in [nar, &manifest] {
        assert_eq!(send_chunk(agent, namespace, &blob(content), 0, content).status(), 200);
    }
    let digest = blob(&manifest)["Digest"].clone();
    let upload = json!({ "Kind": "closure", "Digest": digest, "Blobs": [blob(nar), blob(&manifest)] });
    assert_eq!(agent.api().put(&format!("/v1/uploads?namespace={namespace}"), &upload)["Stored"], true);
    let script = format!("read -r line < {path}/text; echo $line; exec -a sleep sh 10000");
    let config = json!({ "closure": digest, "packages": [path], "command": "sh", "args": ["-c", script] });
    service(namespace, "").driver("nix").task(|t| t["Config"] = config).set(|job| job["Namespace"] = json!(namespace))
}

fn files(agent: &Agent, dir: &str) -> usize {
    fs::read_dir(agent.data().join(dir)).map_or(0, Iterator::count)
}

fn complete_files(server: &Agent) -> BTreeMap<OsString, Vec<u8>> {
    let entries = fs::read_dir(server.data().join("uploads")).into_iter().flatten().flatten();
    let complete = entries.filter(|entry| entry.path().extension().is_some_and(|end| end != "part"));
    complete.filter_map(|entry| Some((entry.file_name(), fs::read(entry.path()).ok()?))).collect()
}

fn push(world: &World, to: &Agent, name: &str) -> crate::command::Outcome {
    let layout = world.dir().join(name);
    if !layout.exists() {
        image(world, name).write_layout(&layout, "v1");
    }
    world.floe(&["image", "push", "-address", &format!("http://{}", to.http()), layout.to_str().unwrap(), &format!("{name}:v1")])
}

#[test]
fn an_uploaded_store_path_replaces_neither_the_hosts_nor_another_namespaces() {
    with_nix(|nix| {
        let disk = SmallDisk::with_options(nix.world, "n1.data/client/closures", "size=16m");
        let agent = nix.world.agent("n1").env(&nix.trusting_env()).set(|c| c["client"]["images"]["gc_delay"] = json!("1s")).start();
        let api = agent.api();
        api.put("/v1/namespace/team", &json!({ "Name": "team" }));
        let of_team = deploy(&agent, "team", &nix.greet, &package(b"forged\n"));
        let stolen = of_team.clone().set(|job| job["Namespace"] = json!("default"));
        let refused = api.send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": stolen.json() }).to_string()));
        assert!(refused.status() == 400 && refused.text().contains("not uploaded to namespace \"default\""), "{}", refused.text());

        disk.leave_free(0);
        let own = deploy(&agent, "default", &nix.greet, &package(b"own\n")).restarts(1000, 200);
        api.submit(&own);
        let is_full = |all: &Value| all.to_string().contains("this node is out of disk space").then(|| crate::api::id(&all[0]));
        let own = api.wait("the full disk is named", &own.path("/allocations"), is_full);
        disk.clear();
        assert_eq!(api.wait_output(&own, "t", "\n"), "own\n");
        api.submit(&of_team);
        let is_running = |all: &Value| (all[0]["ClientStatus"] == "running").then(|| crate::api::id(&all[0]));
        let forged = api.wait("the team's task runs", &of_team.path("/allocations?namespace=team"), is_running);
        assert_eq!(api.wait_output(&forged, "t", "\n"), "forged\n");
        assert!(!std::path::Path::new(&nix.greet).exists());
        let config = json!({ "packages": [nix.greet], "command": "greet", "args": ["sleep", "1000"] });
        let of_host = api.run_one(&service("host", "").driver("nix").task(|t| t["Config"] = config));
        assert_eq!(api.wait_output(&of_host, "t", "\n"), "hello from nix\n");

        agent.kill();
        agent.start();
        api.put(&format!("/v1/client/allocation/{own}/restart"), &json!({}));
        api.wait_output(&own, "t", "own\nown\n");
        assert_eq!(files(&agent, "client/closures/blobs"), 4);
        api.delete(&of_team.path("?namespace=team"));
        eventually("the node keeps only the running closure", || (files(&agent, "client/closures/blobs") == 2).then_some(()));
        api.stop_all_jobs();
        assert!(agent.terminate().success());
        unmount(&disk.0);
    });
}

#[test]
fn bad_uploads_name_the_cause_and_unused_ones_leave_nothing() {
    world(|world| {
        let disk = SmallDisk::with_options(world, "n1.data/uploads", "size=16m");
        let agent = world.agent("n1").set(|c| c["server"]["upload_gc_threshold"] = json!("3s")).start();
        let content = blob(b"abcdef");
        assert_eq!(send_chunk(&agent, "default", &content, 0, b"abc").json()["Offset"], 3);
        agent.kill();
        agent.start();
        let request = json!({ "Kind": "closure", "Digest": content["Digest"], "Blobs": [content] });
        assert_eq!(
            agent.api().put("/v1/uploads", &request),
            json!({ "Stored": false, "Missing": [{ "Digest": content["Digest"], "Offset": 3 }] })
        );
        let wrong = send_chunk(&agent, "default", &content, 3, b"xyz");
        assert!(wrong.status() == 422 && wrong.text().contains("wrong hash"), "{}", wrong.text());

        disk.leave_free(2 << 20);
        push(world, &agent, "web").fails(1, &["server n1: the disk is full", "MiB are reserved"]);
        disk.clear();
        assert_eq!(files(&agent, "uploads"), 0);
        push(world, &agent, "web").ok();
        eventually("the unused image is collected", || (files(&agent, "uploads") == 0).then_some(()));
        assert_eq!(agent.api().get("/v1/uploads"), json!([]));
        assert!(agent.terminate().success());
        unmount(&disk.0);
    });
}

mod slow {
    use super::*;

    #[test]
    fn an_upload_outlives_the_server_that_received_it() {
        world(|world| {
            let servers = three_servers_with(world, |c| c["notifications"]["delay"] = json!("1s"));
            servers[2].kill();
            crate::cluster::write_retrying(&servers[0], "a");
            push(world, &servers[0], "web").ok();
            let count = files(&servers[0], "uploads");
            assert_eq!(files(&servers[1], "uploads"), count, "a majority has it before the push succeeds");
            servers[0].kill();
            servers[2].start();
            crate::cluster::write_retrying(&servers[1], "b");
            eventually("the returned server has it", || (complete_files(&servers[2]).len() == count).then_some(()));
            let node = world.agent("n1").client_of(&servers[1]).start();
            let api = servers[1].api();
            let alloc = api.run_one(&container("web", "images.floe/web:v1"));
            api.wait_output(&alloc, "t", "hello");
            servers[0].start();
            let added = fast_autopilot(world.agent("s4")).joins(&servers[1]).start();
            wait_voters(&servers[1], &["s1", "s2", "s3", "s4"]);
            let all: Vec<_> = servers.iter().chain([&added]).collect();
            eventually("all servers have it", || all.iter().all(|server| complete_files(server).len() == count).then_some(()));

            // Only the last server has intact copies. The restart ends the servers' recent checks.
            let intact = complete_files(&added);
            all.iter().for_each(|server| server.kill());
            for server in &servers {
                intact
                    .iter()
                    .for_each(|(name, content)| fs::write(server.data().join("uploads").join(name), vec![0; content.len()]).unwrap());
            }
            all.iter().for_each(|server| server.launch());
            all.iter().for_each(|server| server.wait_ready());
            crate::cluster::write_retrying(&servers[1], "c");
            let late = world.agent("n2").client_of(&servers[1]).start();
            let on_late = json!([{ "LTarget": "${node.unique.name}", "RTarget": late.name() }]);
            let alloc = api.run_one(&container("late", "images.floe/web:v1").set(|job| job["Constraints"] = on_late));
            api.wait_output(&alloc, "t", "hello");
            eventually("a damaged copy is replaced", || servers.iter().any(|server| complete_files(server) == intact).then_some(()));

            // As after a snapshot is restored onto new machines.
            all.iter().for_each(|server| server.kill());
            all.iter().for_each(|server| fs::remove_dir_all(server.data().join("uploads")).unwrap());
            all.iter().for_each(|server| server.launch());
            all.iter().for_each(|server| server.wait_ready());
            let missing = || {
                Some(api.try_get("/v1/problems")?.as_array()?.iter().filter(|p| p["Kind"] == "upload-missing").cloned().collect::<Vec<_>>())
            };
            let is_lost = |p: &Value| p["Severity"] == "critical" && text(&p["Cause"][0]).contains("no server has its content");
            eventually("the loss is a problem", || missing()?.iter().any(is_lost).then_some(()));
            push(world, &servers[2], "web").ok();
            eventually("the problem ends", || missing()?.is_empty().then_some(()));
            assert!(node.is_running());
        });
    }
}

#[test]
fn a_stage_reuses_only_the_blobs_that_its_token_could_run() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        deploy(&agent, "default", "/nix/store/00000000000000000000000000000000-a", b"content");
        world.floe(&["stage", "create", "qa"]).ok();
        api.put("/v1/acl/policy/qa", &json!({ "Name": "qa", "Rules": "namespace \"qa\" { policy = \"write\" }" }));
        let token = api.put("/v1/acl/token", &json!({ "Type": "client", "Policies": ["qa"] }));
        let upload = json!({ "Kind": "closure", "Digest": blob(b"content")["Digest"], "Blobs": [blob(b"content")] });
        let path = "/v1/uploads?namespace=qa";
        let limited = api.send(Request::new("PUT", path).header("X-Nomad-Token", text(&token["SecretID"])).body(upload.to_string()));
        assert_eq!(serde_json::from_str::<Value>(&limited.text()).unwrap()["Stored"], false);
        assert_eq!(api.put(path, &upload)["Stored"], true);
    });
}

#[test]
fn a_build_block_is_checked_and_only_a_deploy_takes_it() {
    world(|world| {
        let _agent = world.start_agent("n1");
        world.file("app/Dockerfile", "FROM scratch");
        for (command, keys, code, message) in [
            ("job validate", "build = { };", 0, ""),
            ("job run", "build = { };", 1, "only floe deploy builds"),
            ("deploy", "build.context = \"web\";", 1, "no Dockerfile at"),
            ("deploy", r#"build.args.TOKEN = "\${secret.app.TOKEN}";"#, 1, "pass a file in build.secrets"),
            ("deploy", "build.contxt = \".\";", 1, "\"contxt\" is unknown"),
            ("deploy", "build = { }; image = \"web\";", 1, "the place of image"),
            ("deploy", "build = { }; arch = \"s390x\";", 1, "no node has the architecture s390x"),
        ] {
            let file =
                world.file("app/jobs.nix", format!("{{ job.web.group.g.task.t = {{ driver = \"docker\"; config = {{ {keys} }}; }}; }}"));
            let outcome = world.floe(&command.split(' ').chain(file.to_str()).collect::<Vec<_>>());
            assert!(!outcome.stderr.contains("registry") && !outcome.stderr.contains("not supported"), "{}", outcome.stderr);
            outcome.fails(code, &[message]);
        }
    });
}
