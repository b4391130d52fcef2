//! Snapshots: saving under load, verifying, and restoring onto a wiped machine or into a running cluster.

#[path = "../../../s3/tests/support/mod.rs"]
mod s3;

use crate::{
    agent::Agent,
    api::{id, text},
    cluster::{job_ids, leader, three_servers, three_servers_with, write, write_retrying},
    command::Outcome,
    http::Request,
    job::web,
    world::{HOST, World, eventually, world},
};
use s3::{Fake, Fault};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

/// Runs `floe operator snapshot` with `args` against `agent`.
fn snapshot(world: &World, agent: &Agent, args: &[&str]) -> Outcome {
    let address = format!("http://{}", agent.http());
    world.floe(&[&["operator", "snapshot"], args, &["-address", &address]].concat())
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The metadata of a snapshot file.
fn inspect(world: &World, file: &Path) -> Value {
    world.floe(&["operator", "snapshot", "inspect", "-json", path_str(file)]).json()
}

/// The digest of this server's local state.
fn digest(world: &World, agent: &Agent) -> String {
    let file = world.dir().join("digest.snap");
    snapshot(world, agent, &["save", "-stale", "-overwrite", path_str(&file)]).ok();
    text(&inspect(world, &file)["ContentDigest"]).to_owned()
}

/// Saves a snapshot while jobs are continuously registered. Returns the file path.
fn save_under_load(world: &World, agent: &Agent) -> PathBuf {
    let file = world.dir().join("backup.snap");
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut n = 0;
            while !is_done.load(Ordering::Relaxed) {
                write_retrying(agent, &format!("load-{n}"));
                n += 1;
            }
            n
        });
        eventually("some jobs are registered", || (job_ids(agent).len() > 20).then_some(()));
        snapshot(world, agent, &["save", path_str(&file)]).ok();
        is_done.store(true, Ordering::Relaxed);
        assert!(load.join().unwrap() > 20);
    });
    file
}

#[test]
fn restore_recovers_cluster_on_a_wiped_machine() {
    world(|world| {
        let agent = world.start_agent("a");
        agent.api().run(&web("web").copies(2));
        let file = save_under_load(world, &agent);
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let metadata = inspect(world, &file);
        snapshot(world, &agent, &["save", path_str(&file)]).fails(1, &["already exists", "-overwrite"]);
        assert!(world.floe(&["operator", "snapshot", "verify", path_str(&file)]).ok().contains("is intact"));
        let output = world.floe(&["operator", "snapshot", "inspect", path_str(&file)]).ok();
        assert!(output.contains(text(&metadata["ClusterID"])) && output.contains("job_versions"), "{output}");
        let redacted = world.dir().join("redacted.snap");
        world.floe(&["operator", "snapshot", "redact", path_str(&file), path_str(&redacted)]).ok();
        assert_eq!(inspect(world, &redacted)["Redacted"], true);
        snapshot(world, &agent, &["restore", path_str(&redacted)]).fails(1, &["it is redacted", "-force"]);
        // Simulate total loss: stop the jobs, then wipe the data directory.
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        fs::remove_dir_all(agent.data()).unwrap();
        agent.start();
        assert_eq!(job_ids(&agent), Vec::<String>::new());
        let truncated = world.file("cut.snap", &fs::read(&file).unwrap()[..1000]);
        world.floe(&["operator", "snapshot", "verify", path_str(&truncated)]).fails(1, &["cut off or damaged"]);
        snapshot(world, &agent, &["restore", path_str(&truncated)]).fails(1, &["cut off or damaged"]);
        let refused = Request::new("PUT", "/v1/operator/snapshot").body(fs::read(&truncated).unwrap()).send(agent.http()).unwrap();
        assert_eq!(refused.status(), 400, "{}", refused.text());
        assert_eq!(job_ids(&agent), Vec::<String>::new(), "nothing was changed");
        let before = agent.api().send(Request::get("/v1/jobs")).index();
        let out = snapshot(world, &agent, &["restore", path_str(&file)]).ok();
        assert!(out.contains(text(&metadata["ContentDigest"])), "the content is what was saved: {out}, {metadata:#}");
        assert!(agent.api().send(Request::get("/v1/jobs")).index() > before.max(metadata["Index"].as_u64().unwrap()));
        assert!(job_ids(&agent).len() > 20);
        // The node in the snapshot no longer exists, so its allocations move to the new node.
        let node = id(&agent.api().get("/v1/nodes?filter=Status==ready")[0]);
        agent.api().wait("the job runs again", "/v1/job/web/allocations", |allocs| {
            let up = |a: &&Value| a["ClientStatus"] == "running" && a["DesiredStatus"] == "run" && text(&a["NodeID"]) == node;
            (allocs.as_array()?.iter().filter(up).count() == 2).then_some(())
        });
    });
}

#[test]
fn restore_rolls_back_a_running_cluster() {
    world(|world| {
        let servers = three_servers(world);
        let client = world.agent("c").client_of(&servers[0]).start();
        servers[0].api().run(&web("web"));
        servers[0].api().run(&web("kept"));
        let file = world.dir().join("backup.snap");
        snapshot(world, &client, &["save", path_str(&file)]).fails(1, &["must go through a server"]);
        snapshot(world, &servers[2], &["save", path_str(&file)]).ok();
        let metadata = inspect(world, &file);
        let kept = id(&servers[0].api().get("/v1/job/kept/allocations")[0]);
        let pid = client.task_pid(&kept, "t");
        // Simulate an operator mistake: one job is purged and another is added.
        servers[0].api().delete("/v1/job/web?purge=true");
        servers[1].api().run(&web("mistake"));
        servers[1].api().wait_quiet("/v1/jobs");
        let index = servers[1].api().send(Request::get("/v1/job/kept")).index();
        let waiting = thread::scope(|scope| {
            let (path, address) = (format!("/v1/job/kept?index={index}&wait=30s"), servers[1].http());
            let waiting = scope.spawn(move || Request::get(&path).send(address).unwrap().index());
            let out = snapshot(world, &servers[1], &["restore", path_str(&file)]).ok();
            assert!(out.contains(text(&metadata["ContentDigest"])), "{out}, {metadata:#}");
            waiting.join().unwrap()
        });
        assert!(waiting > metadata["Index"].as_u64().unwrap().max(index), "the restore wakes a blocking query on an unchanged job");
        for server in &servers {
            assert_eq!(job_ids(server), ["kept", "web"]);
        }
        servers[0].api().wait("the purged job runs again", "/v1/job/web/allocations", |allocs| {
            let up = allocs.as_array()?.iter().find(|a| a["ClientStatus"] == "running" && a["DesiredStatus"] == "run")?;
            // The snapshot restores the allocation as running, so check that its process really exists.
            let pid = client.try_task_pid(&id(up), "t")?;
            Path::new(&format!("/proc/{pid}")).exists().then_some(())
        });
        eventually("the job added by mistake is gone", || {
            let client_allocs = client.api().get("/v1/allocations");
            client_allocs.as_array()?.iter().all(|a| a["JobID"] != "mistake").then_some(())
        });
        assert_eq!(client.task_pid(&kept, "t"), pid, "the unchanged job keeps running");
        eventually("all servers have the same digest", || {
            let all: Vec<String> = servers.iter().map(|s| digest(world, s)).collect();
            all.iter().all(|d| *d == all[0]).then_some(())
        });
        // The restored cluster still tolerates a server restart.
        servers[0].kill();
        eventually("the other servers accept writes", || write(&servers[1], "after").then_some(()));
        servers[0].start();
        eventually("the restarted server catches up", || job_ids(&servers[0]).contains(&"after".to_owned()).then_some(()));
    });
}

/// Reads a snapshot metric for the `local_storage` target.
fn metric(agent: &Agent, name: &str) -> Option<f64> {
    target_metric(agent, "local_storage", name)
}

/// Reads a snapshot metric for `target`.
fn target_metric(agent: &Agent, target: &str, name: &str) -> Option<f64> {
    let text = Request::get("/v1/metrics?format=prometheus").send(agent.http()).ok()?.text();
    let name = format!("{name}{{target=\"{target}\"}} ");
    text.lines().find_map(|line| line.strip_prefix(&name)?.trim().parse().ok())
}

/// The snapshot files in a directory, sorted by name and thus oldest first.
fn snapshot_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten();
    let mut files: Vec<PathBuf> = entries.map(|e| e.unwrap().path()).filter(|p| path_str(p).contains("/night-")).collect();
    files.sort();
    files
}

#[test]
fn periodic_snapshots_continue_after_leader_failover() {
    world(|world| {
        let dir = world.dir().join("snapshots");
        let set = |c: &mut Value| {
            c["snapshot"] = json!({ "interval": "1s", "retain": 3, "prefix": "night", "local_storage": { "path": dir } });
        };
        let servers = three_servers_with(world, set);
        fs::write(dir.join("night-foreign.snap"), "mine").unwrap();
        let first = leader(&servers, &servers[0]).clone();
        write(&first, "job");
        let saved_snapshots = |dir: &Path| snapshot_files(dir).into_iter().filter(|p| !path_str(p).contains("foreign")).collect::<Vec<_>>();
        let early = eventually("three snapshots exist", || saved_snapshots(dir.as_path()).get(2).cloned());
        eventually("old snapshots are pruned", || (!early.exists() && saved_snapshots(&dir).len() <= 4).then_some(()));
        for (server, is_leader) in servers.iter().map(|s| (s, s.name() == first.name())) {
            assert_eq!(metric(server, "floe_snapshot_made_total").unwrap() > 0.0, is_leader, "only the leader takes snapshots");
            assert_eq!(metric(server, "floe_snapshot_age_seconds").is_some(), is_leader);
        }
        assert!(metric(&first, "floe_snapshot_age_seconds").unwrap() < 30.0);
        assert!(metric(&first, "floe_snapshot_size_bytes").unwrap() > 100.0);
        first.kill();
        let survivor = servers.iter().find(|s| s.is_running()).unwrap();
        eventually("writes resume", || write(survivor, "later").then_some(()));
        let next = leader(&servers, survivor);
        eventually("the new leader takes snapshots", || metric(next, "floe_snapshot_made_total").filter(|n| *n >= 2.0));
        let newest = saved_snapshots(&dir).pop().unwrap();
        let copy = world.dir().join("newest.snap");
        fs::copy(&newest, &copy).unwrap();
        assert_eq!(fs::metadata(&newest).unwrap().permissions().mode() & 0o777, 0o600);
        world.floe(&["operator", "snapshot", "verify", path_str(&copy)]).ok();
        assert!(dir.join("night-foreign.snap").exists());
        first.start();
    });
}

#[test]
fn failed_periodic_snapshot_is_reported() {
    world(|world| {
        let file = world.file("no-folder", "a file");
        let agent = world.agent("a").server_only().set(|c| c["snapshot"] = json!({ "interval": "1s", "local_storage": { "path": file } }));
        let agent = agent.start();
        eventually("snapshots fail repeatedly", || metric(&agent, "floe_snapshot_failures_total").filter(|n| *n >= 2.0));
        assert!(agent.log().contains("failed to save a snapshot"), "{}", agent.log());
        assert_eq!(metric(&agent, "floe_snapshot_made_total"), Some(0.0));
        assert_eq!(metric(&agent, "floe_snapshot_age_seconds"), None);
        // Snapshots resume as soon as the directory can be created.
        fs::remove_file(&file).unwrap();
        eventually("a snapshot succeeds", || metric(&agent, "floe_snapshot_made_total").filter(|n| *n >= 1.0));
    });
}

/// The keys and contents of the stored objects, oldest first.
fn stored_objects(store: &Fake) -> Vec<(String, Vec<u8>)> {
    store.state().objects.iter().map(|(key, stored)| (key.clone(), stored.bytes.to_vec())).collect()
}

#[test]
fn a_refused_deletion_is_a_problem_while_no_snapshot_is_due() {
    world(|world| {
        let store = Fake::start_tls(HOST.into());
        store.fail_times(10_000, "delete", Fault::Reject(403, "AccessDenied"));
        let keys = world.file("keys", format!("aws_access_key_id = {}\naws_secret_access_key = {}\n", s3::KEY_ID, s3::SECRET));
        fs::set_permissions(&keys, fs::Permissions::from_mode(0o600)).unwrap();
        let bucket = json!({
            "s3_bucket": s3::BUCKET, "s3_region": s3::REGION, "s3_endpoint": store.endpoint(),
            "credentials_file": keys, "ca_cert": world.file("ca.pem", s3::CA_CERT),
        });
        let server = world.agent("s").server_only().set(|c| c["snapshot"] = json!({ "interval": "1s", "aws_storage": bucket })).start();
        eventually("two snapshots exist", || (store.keys().len() >= 2).then_some(()));
        assert!(server.terminate().success());
        server.reconfigure(|c| c["snapshot"] = json!({ "interval": "1h", "retain": 1, "aws_storage": bucket }));
        server.start();
        server.api().wait_problem_text("snapshot-failed", Some("403 AccessDenied"));
    });
}

#[test]
fn s3_and_local_snapshots_continue_after_leader_failover() {
    world(|world| {
        let store = Fake::start_tls(HOST.into());
        let (dir, ca) = (world.dir().join("snapshots"), world.file("ca.pem", s3::CA_CERT));
        let keys = world.file("keys", format!("[default]\naws_access_key_id = {}\naws_secret_access_key = {}\n", s3::KEY_ID, s3::SECRET));
        fs::set_permissions(&keys, fs::Permissions::from_mode(0o600)).unwrap();
        let set = |c: &mut Value| {
            let bucket = json!({
                "s3_bucket": s3::BUCKET, "s3_region": s3::REGION, "s3_endpoint": store.endpoint(), "s3_key_prefix": "floe/prod",
                "credentials_file": keys, "ca_cert": ca,
            });
            c["snapshot"] = json!({ "interval": "1s", "retain": 3, "local_storage": { "path": dir }, "aws_storage": bucket });
        };
        store.state().objects.insert("floe/prod/notes.txt".to_owned(), s3::Stored::default());
        let servers = three_servers_with(world, set);
        let first = leader(&servers, &servers[0]).clone();
        write(&first, "job");
        let saved_snapshots = || stored_objects(&store).into_iter().filter(|(key, _)| key.ends_with(".snap")).collect::<Vec<_>>();
        let early = eventually("three snapshots exist", || saved_snapshots().get(2).cloned());
        eventually("old snapshots are pruned", || (!saved_snapshots().contains(&early) && saved_snapshots().len() <= 4).then_some(()));
        for server in &servers {
            let is_leader = server.name() == first.name();
            assert_eq!(
                target_metric(server, "aws_storage", "floe_snapshot_made_total").unwrap() > 0.0,
                is_leader,
                "only the leader takes snapshots"
            );
            assert_eq!(target_metric(server, "aws_storage", "floe_snapshot_age_seconds").is_some(), is_leader);
        }
        // The store starts refusing requests. Local snapshots continue, and the log gives the reason but no credentials.
        let before = target_metric(&first, "aws_storage", "floe_snapshot_failures_total").unwrap();
        store.fail("list", Fault::Reject(403, "AccessDenied"));
        eventually("an S3 snapshot fails", || target_metric(&first, "aws_storage", "floe_snapshot_failures_total").filter(|n| *n > before));
        let log = first.log();
        assert!(log.contains(&format!("bucket backups at {}", store.endpoint())) && log.contains("403 AccessDenied"), "{log}");
        assert!(!log.contains(s3::SECRET) && !log.contains(s3::KEY_ID), "{log}");
        first.kill();
        let survivor = servers.iter().find(|s| s.is_running()).unwrap();
        eventually("writes resume", || write(survivor, "later").then_some(()));
        let next = leader(&servers, survivor);
        for target in ["aws_storage", "local_storage"] {
            eventually("the new leader takes snapshots", || target_metric(next, target, "floe_snapshot_made_total").filter(|n| *n >= 2.0));
        }
        let (key, bytes) = saved_snapshots().pop().unwrap();
        assert!(key.starts_with("floe/prod/floe-"), "{key}");
        let copy = world.file("newest.snap", bytes);
        world.floe(&["operator", "snapshot", "verify", path_str(&copy)]).ok();
        assert!(store.keys().contains(&"floe/prod/notes.txt".to_owned()));
        first.start();
    });
}
