//! Root keys: creation, rotation, prepublishing and removal; stolen or missing key-encryption keys; and recovery of a cluster from a
//! snapshot on another machine, under its old CA.

use crate::{
    agent::{Agent, AgentBuilder},
    api::text,
    cluster::{fast_autopilot, three_servers_with, wait_voters, write, write_retrying},
    command::Outcome,
    http::Request,
    job::web,
    world::{World, eventually, hosts::Host, world},
};
use serde_json::{Value, json};
use std::{fs, path::PathBuf, sync::Arc};

/// Writes a new key-encryption key to a file.
pub(crate) fn kek(world: &World, name: &str) -> PathBuf {
    let path = world.dir().join(name);
    world.floe(&["server", "keyring-key", "-out", path.to_str().unwrap()]).ok();
    path
}

pub(crate) fn keyring(world: &World, agent: &Agent, args: &[&str]) -> Outcome {
    let address = format!("http://{}", agent.http());
    world.floe(&[&["operator", "root", "keyring"], args, &["-address", &address]].concat())
}

fn keys(agent: &Agent) -> Option<Vec<Value>> {
    agent.api().try_get("/v1/operator/keyring/keys")?.as_array().cloned()
}

fn id(key: &Value) -> String {
    text(&key["KeyID"]).to_owned()
}

/// Waits until all encrypted items, including the CA key, use the active key and this server can decrypt every root key. Returns the active
/// key. In the API, `Sealed` counts the items that a key encrypts, and `Closed` is empty if the server can decrypt the key.
pub(crate) fn wait_keys_settled(agent: &Agent) -> Value {
    eventually(&format!("{} decrypts all keys, and the active key encrypts the CA key", agent.name()), || {
        let keys = keys(agent)?;
        let active = keys.iter().find(|key| key["State"] == "active")?;
        let encrypted: u64 = keys.iter().filter_map(|key| key["Sealed"].as_u64()).sum();
        let is_settled = encrypted > 0 && active["Sealed"] == encrypted && keys.iter().all(|key| key["Closed"] == "");
        is_settled.then(|| active.clone())
    })
}

/// The active root key, according to `agent`.
fn active_key(agent: &Agent) -> Value {
    keys(agent).unwrap().into_iter().find(|key| key["State"] == "active").unwrap()
}

/// The state of a root key, according to `agent`.
fn key_state(agent: &Agent, id: &str) -> Option<String> {
    keys(agent)?.iter().find(|key| key["KeyID"] == id).map(|key| text(&key["State"]).to_owned())
}

/// Restarts the servers one by one with new `keyring` blocks.
fn reconfigure(servers: &[Arc<Agent>], blocks: &Value) {
    for server in servers {
        assert!(server.terminate().success());
        server.reconfigure(|c| c["keyring"] = blocks.clone());
        server.start();
        wait_voters(server, &["s1", "s2", "s3"]);
    }
}

#[test]
fn a_full_keyring_is_reported_and_its_keys_can_be_removed_without_loss() {
    world(|world| {
        let file = kek(world, "a.kek");
        let server = world.agent("s").server_only().set(|c| c["keyring"] = json!({ "file": { "path": file } }));
        let server = server.set(|c| c["notifications"] = json!({ "delay": "1s" })).start();
        let (api, first) = (server.api(), id(&wait_keys_settled(&server)));
        for n in 1..64 {
            api.put(&format!("/v1/var/v{n}"), &json!({ "Items": { "n": n.to_string() } }));
            api.put("/v1/operator/keyring/rotate", &json!({}));
        }
        keyring(world, &server, &["rotate", "-full"]).fails(1, &["64 root keys already"]);
        wait_keys_settled(&server);
        api.wait("a problem opens", "/v1/problems", |open| open.to_string().contains("keyring-full").then_some(()));
        keyring(world, &server, &["remove", &first]).ok();
        keyring(world, &server, &["rotate", "-full"]).ok();
        (1..64).for_each(|n| assert_eq!(api.get(&format!("/v1/var/v{n}"))["Items"]["n"], n.to_string()));
    });
}

#[test]
fn keys_are_rotated_prepublished_and_removed() {
    world(|world| {
        let file = kek(world, "a.kek");
        let servers = three_servers_with(world, |c| c["keyring"] = json!({ "file": { "path": file } }));
        let first = id(&wait_keys_settled(&servers[0]));
        servers.iter().for_each(|server| assert_eq!(id(&wait_keys_settled(server)), first, "all servers have the same key"));
        keyring(world, &servers[0], &["remove", &first]).fails(1, &["is active: rotate first"]);
        let output = keyring(world, &servers[1], &["rotate", "-verbose"]).ok();
        assert!(output.contains("active") && output.contains("file:") | output.contains("key:"), "{output}");
        eventually("the first key is inactive", || (key_state(&servers[2], &first)? == "inactive").then_some(()));
        keyring(world, &servers[2], &["remove", &first]).fails(1, &["encrypted with root key", "-full"]);
        keyring(world, &servers[2], &["rotate", "-prepublish", "1h"]).ok();
        keyring(world, &servers[2], &["rotate", "-full"]).ok();
        assert!(keys(&servers[2]).unwrap().iter().all(|key| key["State"] != "prepublished"), "an older key would become active");
        let third = id(&wait_keys_settled(&servers[0]));
        assert_eq!(key_state(&servers[0], &first).as_deref(), Some("inactive"), "everything is re-encrypted");
        for old in keys(&servers[0]).unwrap().iter().map(id).filter(|id| *id != third) {
            keyring(world, &servers[1], &["remove", &old[..8]]).ok();
        }
        keyring(world, &servers[0], &["rotate", "-full", "-prepublish", "1h"]).fails(1, &["cannot be used with"]);
        keyring(world, &servers[1], &["rotate", "-prepublish", "3s"]).ok();
        let next = eventually("the key is prepublished", || {
            let found = keys(&servers[2])?.iter().find(|key| key["State"] == "prepublished").cloned()?;
            (found["Closed"] == "" && found["PublishTime"].as_i64()? > 0).then(|| id(&found))
        });
        eventually("the key becomes active at its publish time", || (key_state(&servers[0], &next)? == "active").then_some(()));
        assert_eq!(key_state(&servers[0], &third).as_deref(), Some("inactive"));
        // The next leader has the key too.
        servers[0].kill();
        eventually("the other servers accept writes", || write(&servers[1], "after").then_some(()));
        keyring(world, &servers[1], &["rotate", "-full"]).ok();
        wait_keys_settled(&servers[2]);
        servers[0].start();
        wait_keys_settled(&servers[0]);
        let all = keyring(world, &servers[0], &["list"]).ok();
        assert!(all.contains("Key") && all.contains("Publish Time") && all.matches("inactive").count() == 2, "{all}");
        assert!(servers.iter().all(|server| !server.log().contains("failed to decrypt")));
    });
}

#[test]
fn stolen_kek_decrypts_nothing_after_replacement() {
    world(|world| {
        let (stolen, new) = (kek(world, "stolen.kek"), kek(world, "new.kek"));
        let servers = three_servers_with(world, |c| c["keyring"] = json!({ "file": { "path": stolen } }));
        let first = wait_keys_settled(&servers[0]);
        let old_kek = text(&first["WrappedBy"][0]).to_owned();
        reconfigure(&servers, &json!({ "file": [{ "path": new }, { "path": stolen, "active": false }] }));
        eventually("the new key-encryption key also wraps the root key", || {
            let wraps = keys(&servers[0])?[0]["WrappedBy"].as_array()?.len();
            (wraps == 2).then_some(())
        });
        keyring(world, &servers[0], &["rotate", "-full"]).ok();
        eventually("a new root key is active", || (id(&wait_keys_settled(&servers[1])) != id(&first)).then_some(()));
        keyring(world, &servers[1], &["remove", &id(&first)]).ok();
        let remaining = keys(&servers[2]).unwrap();
        assert!(remaining.iter().all(|key| !key["WrappedBy"].as_array().unwrap().contains(&json!(old_kek))), "{remaining:#?}");
        // No server needs the stolen key any more.
        fs::remove_file(&stolen).unwrap();
        reconfigure(&servers, &json!({ "file": { "path": new } }));
        servers.iter().for_each(|server| drop(wait_keys_settled(server)));
    });
}

#[test]
fn server_reports_an_undecryptable_key_and_keeps_running() {
    world(|world| {
        let file = kek(world, "a.kek");
        let servers = three_servers_with(world, |c| c["keyring"] = json!({ "file": { "path": file } }));
        wait_keys_settled(&servers[0]);
        let other = &servers[2];
        assert!(other.terminate().success());
        other.reconfigure(|c| c["keyring"] = json!({ "file": { "path": world.dir().join("nowhere") } }));
        let output = other.base_command().output().unwrap();
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("nowhere"), "{output:?}");
        other.reconfigure(|c| drop(c.as_object_mut().unwrap().remove("keyring")));
        other.start();
        eventually("the server logs the failure", || other.log().contains("failed to decrypt a root key").then_some(()));
        assert!(other.log().contains("it needs one for any of these key-encryption keys"));
        let health = other.api().get("/v1/agent/health");
        assert!(
            health["server"]["ok"] == true && text(&health["server"]["message"]).contains("cannot be decrypted on this server"),
            "{health}"
        );
        let metrics = other.api().send(Request::get("/v1/metrics?format=prometheus")).text();
        assert!(metrics.contains("floe_root_keys_closed 1"), "{metrics}");
        keyring(world, other, &["rotate"]).fails(1, &["no key-encryption key", "keyring \"file\""]);
        assert!(keyring(world, other, &["list"]).ok().contains("active"));
        write_retrying(other, "goes-on");
    });
}

#[test]
fn a_lost_key_encryption_key_is_replaced_by_a_full_rotation() {
    world(|world| {
        let (lost, new) = (kek(world, "lost.kek"), kek(world, "new.kek"));
        let agent = world.agent("a").server_only().set(|c| c["keyring"] = json!({ "file": { "path": lost } })).start();
        let old = id(&wait_keys_settled(&agent));
        assert!(agent.terminate().success());
        fs::remove_file(&lost).unwrap();
        agent.reconfigure(|c| c["keyring"] = json!({ "file": { "path": new } }));
        agent.start();
        eventually("the server cannot decrypt the key", || (keys(&agent)?[0]["Closed"] != "").then_some(()));
        keyring(world, &agent, &["rotate", "-full"]).ok();
        // The CA key from the server's own disk is re-encrypted with the new root key.
        eventually("nothing is encrypted with the old key", || {
            let keys = keys(&agent)?;
            let found = keys.iter().find(|key| key["KeyID"] == old.as_str())?;
            (found["Sealed"] == 0 && found["State"] == "inactive").then_some(())
        });
        keyring(world, &agent, &["remove", &old]).ok();
        wait_keys_settled(&agent);
    });
}

#[test]
fn keys_work_after_everything_was_wiped_and_restored() {
    world(|world| {
        let file = kek(world, "a.kek");
        let set = |c: &mut Value| c["keyring"] = json!({ "file": { "path": file } });
        let agent = world.agent("a").server_only().set(set).start();
        let old = id(&wait_keys_settled(&agent));
        let snapshot = world.dir().join("backup.snap");
        let address = format!("http://{}", agent.http());
        let name = snapshot.to_str().unwrap();
        world.floe(&["var", "put", "app/db", "password=hunter2", "-address", &address]).ok();
        world.floe(&["operator", "snapshot", "save", name, "-address", &address]).ok();
        let output = world.floe(&["operator", "snapshot", "inspect", name]).ok();
        assert!(output.contains(&old) && output.contains("the CA key"), "{output}");
        assert!(agent.terminate().success());
        fs::remove_dir_all(agent.data()).unwrap();
        agent.start();
        let own = id(&wait_keys_settled(&agent));
        assert_ne!(own, old);
        world.floe(&["operator", "snapshot", "restore", name, "-address", &address]).ok();
        eventually("the old key is restored and decrypted", || {
            let keys = keys(&agent)?;
            let found = keys.iter().find(|key| key["KeyID"] == old.as_str())?;
            (found["State"] == "inactive" && found["Closed"] == "" && agent.log().matches(&old).count() > 1).then_some(())
        });
        assert_eq!(id(&active_key(&agent)), own, "the cluster's own key stays active");
        let read = || world.floe(&["var", "get", "-item", "password", "app/db", "-address", &address]).ok();
        assert_eq!(read(), "hunter2\n", "a variable encrypted with the old key is readable");
        keyring(world, &agent, &["remove", &old]).fails(1, &["1 items are encrypted with root key"]);
        keyring(world, &agent, &["rotate", "-full"]).ok();
        eventually("everything is re-encrypted", || {
            let keys = keys(&agent)?;
            keys.iter().all(|key| key["Sealed"] == if key["State"] == "active" { 2 } else { 0 }).then_some(())
        });
        keyring(world, &agent, &["remove", &old]).ok();
        assert_eq!(read(), "hunter2\n");
    });
}

/// A server on its own host, with the key-encryption key `kek`.
fn server_on<'w>(world: &'w World, name: &str, host: Host, kek: &PathBuf) -> AgentBuilder<'w> {
    fast_autopilot(world.agent(name).server_only().on(host)).set(|c| c["keyring"] = json!({ "file": { "path": kek } }))
}

#[test]
fn recovery_on_another_machine_keeps_client_tasks_running() {
    world(|world| {
        let (file, other_kek) = (kek(world, "a.kek"), kek(world, "other.kek"));
        let hosts = [world.host(), world.host(), world.host(), world.host()];
        let old = server_on(world, "s1", hosts[0], &file).start();
        let new = server_on(world, "s2", hosts[1], &file).build();
        let servers = json!([old.rpc(), new.rpc()]);
        let client = world.agent("c").client_of(&old).on(hosts[2]).set(|c| c["client"]["servers"] = servers).start();
        let alloc = old.api().run_one(&web("web"));
        let pid = client.task_pid(&alloc, "t");
        wait_keys_settled(&old);
        let snapshot = world.dir().join("backup.snap");
        let name = snapshot.to_str().unwrap();
        let address = format!("http://{}", old.http());
        hosts[0].run(|| world.floe(&["operator", "snapshot", "save", name, "-address", &address]).ok());
        // The machine and its disk are lost.
        old.kill();
        let old_disk = world.dir().join("s1.disk");
        fs::rename(old.data(), &old_disk).unwrap();
        let recover = |extra_args: &[&str]| {
            let config = new.config().to_str().unwrap();
            world.floe(&[&["operator", "recover", "-from-snapshot", name, "-config", config], extra_args].concat())
        };
        new.reconfigure(|c| c["keyring"] = json!({ "file": { "path": other_kek } }));
        recover(&["-confirm"]).fails(1, &["no key-encryption key of this agent decrypts root key"]);
        new.reconfigure(|c| drop(c.as_object_mut().unwrap().remove("keyring")));
        recover(&["-confirm"]).fails(1, &["no keyring block"]);
        new.reconfigure(|c| c["keyring"] = json!({ "file": { "path": file } }));
        assert!(recover(&[]).ok().contains("Nothing was changed"));
        assert!(!new.data().exists(), "a dry run creates nothing");
        assert!(recover(&["-confirm"]).ok().contains("Start its agent"));
        recover(&["-confirm"]).fails(1, &["is not empty"]);
        new.start();
        eventually("the node is back", || {
            let nodes = new.api().try_get("/v1/nodes")?;
            (nodes.as_array()?.len() == 1 && nodes[0]["Status"] == "ready").then_some(())
        });
        wait_keys_settled(&new);
        assert_eq!(job_ids(&new), ["web"]);
        new.api().run(&web("web").copies(2));
        assert_eq!(client.task_pid(&alloc, "t"), pid, "the task was not restarted");
        assert!(fs::exists(format!("/proc/{pid}")).unwrap(), "the task is still running");
        // The recovered cluster is fully functional: another server can join and decrypt the keys.
        let third = server_on(world, "s3", hosts[3], &file).joins(&new).start();
        wait_voters(&new, &["s2", "s3"]);
        wait_keys_settled(&third);
        // The old server returns with its old disk, and learns that it was removed.
        fs::rename(&old_disk, old.data()).unwrap();
        old.reconfigure(|c| c["server"]["retry_join"] = json!([new.rpc()]));
        old.launch();
        eventually("the old server logs its removal", || old.log().contains("was removed from the cluster").then_some(()));
        wait_voters(&new, &["s2", "s3"]);
        old.terminate();
        assert_eq!(client.task_pid(&alloc, "t"), pid);
    });
}

fn job_ids(agent: &Agent) -> Vec<String> {
    let jobs = agent.api().get("/v1/jobs");
    jobs.as_array().unwrap().iter().map(|job| text(&job["ID"]).to_owned()).collect()
}

mod slow {
    use super::*;

    #[test]
    fn recovered_cluster_rejects_servers_that_joined_after_the_backup() {
        world(|world| {
            let file = kek(world, "a.kek");
            let hosts = [world.host(), world.host(), world.host(), world.host()];
            let old = server_on(world, "s1", hosts[0], &file).start();
            let new = server_on(world, "s4", hosts[3], &file).build();
            write_retrying(&old, "before");
            wait_keys_settled(&old);
            let snapshot = world.dir().join("backup.snap");
            let (name, address) = (snapshot.to_str().unwrap(), format!("http://{}", old.http()));
            hosts[0].run(|| world.floe(&["operator", "snapshot", "save", name, "-address", &address]).ok());
            // Two servers join after the backup. They form a majority of the old cluster.
            let late: Vec<Arc<Agent>> =
                [("s2", hosts[1]), ("s3", hosts[2])].map(|(name, host)| server_on(world, name, host, &file).joins(&old).start()).to_vec();
            wait_voters(&old, &["s1", "s2", "s3"]);
            write_retrying(&late[0], "lost-with-the-backup");
            [&old, &late[0], &late[1]].iter().for_each(|server| server.kill());
            let config = new.config().to_str().unwrap();
            let output = world.floe(&["operator", "recover", "-from-snapshot", name, "-config", config, "-confirm"]).ok();
            assert!(output.contains("all that joined after the snapshot was made"), "{output}");
            new.start();
            for server in &late {
                server.reconfigure(|c| c["server"]["retry_join"] = json!([new.rpc(), late[0].rpc(), late[1].rpc()]));
                server.launch();
            }
            for server in &late {
                eventually("the server logs its removal and the remedy", || {
                    let log = server.log();
                    (log.contains("which was replaced by cluster") && log.contains("floe operator reset") && log.contains("was removed"))
                        .then_some(())
                });
            }
            // Although they are a majority of the old cluster, they must not revive it.
            eventually("the stale servers accept no writes", || (!write(&late[0], "in-a-second-cluster")).then_some(()));
            eventually("the new server logs the rejected servers", || {
                let log = new.log();
                (log.contains("(s2 at ") && log.contains("(s3 at ") && log.contains("cannot join with its old state")).then_some(())
            });
            wait_voters(&new, &["s4"]);
            assert_eq!(job_ids(&new), ["before"]);
            // Once wiped, a server can join as a new member.
            late[0].terminate();
            late[1].terminate();
            fs::remove_dir_all(late[0].data()).unwrap();
            let token = new.api().put("/v1/operator/join-token", &json!({ "Role": "server" }));
            world.file("s2.token", text(&token["Token"]));
            late[0].start();
            wait_voters(&new, &["s2", "s4"]);
            assert_eq!(job_ids(&late[0]), ["before"]);
            // Contact with the other stale server does not disturb the recovered cluster.
            late[1].launch();
            eventually("the remaining stale server is rejected again", || {
                (late[1].log().matches("which was replaced by cluster").count() > 1).then_some(())
            });
            wait_voters(&new, &["s2", "s4"]);
            write_retrying(&late[0], "after");
            late[1].terminate();
        });
    }
}
