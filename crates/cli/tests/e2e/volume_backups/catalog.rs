//! Whose each backup is, what may displace it, and what happens when the repository differs from the cluster's records.

use super::{
    fixtures::{Repository, assert_contains, wait_for_start, writer},
    with_backup,
};
use crate::{
    agent::Agent,
    api::text,
    command::{Outcome, Running, run},
    images::image,
    integrations::programs::secret,
    job::service,
    regions::Region,
    world::{World, eventually, world},
};
use nix::{
    sys::{
        signal::{Signal, kill},
        stat::Mode,
    },
    unistd::{Pid, mkfifo},
};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

const RECOVER: &str = "operator recover -from-repository";

fn floe(world: &World, agent: &Agent, arguments: &str) -> Outcome {
    let mut command = world.command(&arguments.split(' ').collect::<Vec<_>>());
    command.env("FLOE_ADDR", format!("http://{}", agent.http())).current_dir(world.dir());
    run(command)
}

/// A cluster of one node `n1`, whose volume `data` is the directory `NAME.volume`.
fn cluster(world: &World, name: &str, repository: &Repository) -> Arc<Agent> {
    let agent = world.agent(name).backs_up_to(repository).static_volume("data", &world.dir().join(format!("{name}.volume")));
    agent.set(|c| c["name"] = json!("n1")).start()
}

fn table(world: &World, agent: &Agent) -> PathBuf {
    world.dir().join(format!("{}.volume/table", agent.name()))
}

/// Writes the table, and returns the short ID of its backup.
fn back_up(world: &World, agent: &Agent, content: &str) -> String {
    fs::write(table(world, agent), content).unwrap();
    text(&floe(world, agent, "volume backup -json data").json()["SnapshotID"])[..8].to_owned()
}

fn run_writer(agent: &Agent, name: &str, block: Value, start: usize) {
    let job = with_backup(writer(name, "data"), block);
    agent.api().submit(&job);
    wait_for_start(agent, &job, start);
}

/// The short IDs of the backups that a prune leaves.
fn pruned(world: &World, agent: &Agent) -> Vec<String> {
    floe(world, agent, "volume repository prune").ok();
    floe(world, agent, "volume backups -json").json().as_array().unwrap().iter().map(|b| text(&b["ID"])[..8].to_owned()).collect()
}

/// Waits until this many problems of the kind are open, and returns them as text.
fn problems(agent: &Agent, kind: &str, count: usize) -> String {
    agent.api().wait(&format!("{count} of {kind}"), "/v1/problems?namespace=*", |all| {
        let found: Vec<_> = all.as_array()?.iter().filter(|problem| problem["Kind"] == kind).collect();
        (found.len() == count).then(|| json!(found).to_string())
    })
}

/// The names of the complete files in a directory of the repository.
fn stored(repository: &Repository, directory: &str) -> Vec<String> {
    let entries = fs::read_dir(repository.path.join(directory)).into_iter().flatten();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).filter(|name| name.len() == 64).collect()
}

fn snapshot_file(repository: &Repository, id: &str) -> PathBuf {
    repository.path.join("snapshots").join(stored(repository, "snapshots").iter().find(|name| name.starts_with(id)).unwrap())
}

fn damage(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    bytes[50] ^= 1;
    fs::write(file, bytes).unwrap();
}

/// Waits for a snapshot of the cluster's present state, and returns its ID.
fn save_state(world: &World, agent: &Agent, repository: &Repository) -> String {
    let saved = || repository.restic(world, &["snapshots", "--no-lock", "--json", "--tag=floe-cluster"]).json().as_array().unwrap().clone();
    let before = saved().len();
    agent.reconfigure(|c| c["snapshot"] = json!({ "interval": "2s" }));
    floe(world, agent, "config reload").ok();
    // The first may have been begun earlier.
    eventually("the state is saved", || Some(text(&saved().get(before + 1)?["id"]).to_owned()))
}

#[test]
fn backups_that_will_not_happen_are_warned_about() {
    world(|world| {
        let agent = world.agent("n1").static_volume("data", &world.dir().join("data")).start();
        let (plain, saved) = (writer("db", "data"), with_backup(writer("db", "data"), json!({})));
        let manual = with_backup(plain.clone(), json!({ "Schedule": "manual" }));
        for (name, job) in [("plain.json", &plain), ("saved.json", &saved), ("manual.json", &manual)] {
            world.file(name, json!({ "Job": job.json() }).to_string());
        }
        let (unsaved, ended) = ("has no backup repository", "ends the job's scheduled backups of volume \"data\"");
        let warns = |arguments: &str, expected: [bool; 2]| {
            let outcome = floe(world, &agent, arguments);
            assert_eq!([unsaved, ended].map(|warning| outcome.stderr.contains(warning)), expected, "{outcome:#?}");
        };
        warns("job run -detach plain.json", [false, false]);
        wait_for_start(&agent, &plain, 1);
        warns("job plan saved.json", [true, false]);
        warns("job run -detach saved.json", [true, false]);
        let status = floe(world, &agent, "volume status -json data").json();
        assert_eq!((text(&status["Schedule"]), text(&status["NextBackupTime"])), ("@daily", "0001-01-01T00:00:00Z"));
        warns("job plan manual.json", [false, true]);
        // Without a block, the default policy goes on.
        warns("job revert -detach db 0", [false, false]);
        warns("job revert -detach db 1", [true, false]);
        warns("deploy -detach manual.json", [false, true]);
        for (job, warning) in [(&saved, unsaved), (&manual, ended)] {
            assert_contains(text(&agent.api().put("/v1/jobs", &json!({ "Job": job.json() }))["Warnings"]), &[warning]);
        }
    });
}

#[test]
fn a_second_block_changes_nothing_about_the_first() {
    world(|world| {
        let agent = cluster(world, "a", &Repository::new(world));
        run_writer(&agent, "db", json!({ "Schedule": "0 0 1 1 * 2098", "Keep": "1y" }), 1);
        let mut made = vec![back_up(world, &agent, "1"), back_up(world, &agent, "2")];
        let cleaner = with_backup(writer("cleaner", "data"), json!({ "Schedule": "0 0 1 1 * 2099", "KeepLast": 1 }));
        let warnings = |job: &Value| text(&agent.api().put("/v1/jobs", &json!({ "Job": job }))["Warnings"]).to_owned();
        assert_contains(&warnings(cleaner.json()), &["job \"db\" has a different `backup` block"]);
        assert_contains(&problems(&agent, "backup-conflict", 1), &["cleaner", "apply instead"]);
        assert_eq!(floe(world, &agent, "volume status -json data").json()["Schedule"], "0 0 1 1 * 2098");
        assert_eq!(pruned(world, &agent), made);

        floe(world, &agent, "job stop -purge db").ok();
        made.extend(["3", "4"].map(|content| back_up(world, &agent, content)).last().cloned());
        assert_eq!(pruned(world, &agent), made, "a block expires only its job's backups");

        problems(&agent, "backup-conflict", 0);
        agent.api().put("/v1/namespace/team", &json!({ "Name": "team" }));
        assert_contains(&warnings(cleaner.set(|job| job["Namespace"] = json!("team")).json()), &["another namespace has a different"]);
        assert_contains(&problems(&agent, "backup-conflict", 1), &["team", "only that namespace can restore"]);
        floe(world, &agent, "job stop -namespace team cleaner").ok();
    });
}

#[test]
fn retention_tells_data_clusters_and_sets_apart() {
    world(|world| {
        let repository = Repository::new(world);
        let agent = cluster(world, "a", &repository);
        run_writer(&agent, "db", json!({ "Schedule": "manual", "KeepLast": 1 }), 1);
        back_up(world, &agent, "first");
        let first = floe(world, &agent, "volume backups -json").json()[0].clone();
        let (cluster, data) = (text(&first["ClusterID"]), text(&first["DataID"]));
        assert!(!cluster.is_empty() && !data.is_empty(), "{first}");
        world.file("volume/table", "earlier");
        std::os::unix::fs::chown(world.dir().join("volume"), Some(65_534), Some(65_534)).unwrap();
        let add = |tags: &str| {
            let tags = format!("--tag=floe-volume,namespace=default,kind=static,job=db,{tags}");
            let mut restic = world.program("restic", &["--no-cache", "backup", "--json", "--quiet", "--host=n1", &tags, "volume"]);
            restic.env("RESTIC_REPOSITORY", &repository.path).env("RESTIC_PASSWORD_FILE", &repository.password_file);
            restic.current_dir(world.dir());
            text(&serde_json::from_str::<Value>(run(restic).ok().lines().last().unwrap()).unwrap()["snapshot_id"])[..8].to_owned()
        };
        // Backups with only the tags of cluster version 14 displace each other.
        add("volume=data");
        let mut kept = vec![add("volume=data")];
        kept.extend([0; 2].map(|_| add(&format!("volume=data,cluster=other,data={data}"))));
        floe(world, &agent, "volume restore -yes data").fails(1, &["is another cluster's", "-backup ID"]);
        kept.extend([0; 2].map(|_| add(&format!("volume=data,cluster={cluster},data=other"))));
        floe(world, &agent, "volume restore -yes data").fails(1, &["is of other data", "-backup ID"]);
        let member = |volume: &str, set: &str| add(&format!("volume={volume},cluster={cluster},data={data},set={set},set-size=2"));
        // A step that ran twice is listed once.
        member("data", "whole");
        kept.extend([member("data", "whole"), member("wal", "whole")]);
        let partial = snapshot_file(&repository, &member("data", "partial"));
        kept.push(back_up(world, &agent, "last"));
        assert_eq!(pruned(world, &agent), kept);
        assert!(!partial.exists());

        floe(world, &agent, &format!("volume restore -yes -backup {} data", kept[0])).ok();
        assert_eq!(fs::read_to_string(table(world, &agent)).unwrap(), "earlier");
    });
}

#[test]
fn a_restore_asks_before_it_takes_an_older_backup() {
    world(|world| {
        let repository = Repository::new(world);
        let agent = cluster(world, "a", &repository);
        let [monday, tuesday] = ["monday", "tuesday"].map(|day| back_up(world, &agent, day));
        agent.terminate();
        damage(&snapshot_file(&repository, &tuesday));
        fs::rename(agent.data().join("restic/cache"), world.dir().join("cache")).unwrap();
        agent.start();
        floe(world, &agent, "volume restore -yes data").fails(1, &["cannot be read", &tuesday, "-backup ID"]);
        assert_contains(&problems(&agent, "backup-missing", 2), &[&tuesday, "cannot be read"]);
        fs::remove_file(snapshot_file(&repository, &tuesday)).unwrap();
        floe(world, &agent, "volume restore -yes data").fails(1, &["is missing", &tuesday, "-backup ID"]);
        assert_eq!(fs::read_to_string(table(world, &agent)).unwrap(), "tuesday");
        floe(world, &agent, &format!("volume restore -yes -backup {monday} data")).ok();
        assert_eq!(fs::read_to_string(table(world, &agent)).unwrap(), "monday");
    });
}

#[test]
fn a_linked_region_cannot_take_the_repository() {
    world(|world| {
        let repository = Repository::new(world);
        let [fsn, hel] = ["fsn", "hel"].map(|name| Region::start_with(world, name, |agent| agent.server_only().backs_up_to(&repository)));
        fsn.join(&hel);
        fsn.api().submit(&service("db", "true"));
        eventually("the first region saves its state", || stored(&repository, "snapshots").pop());
        for command in ["volume repository prune", &format!("{RECOVER} -keep-state -confirm"), &format!("{RECOVER} -force -confirm")] {
            let error = floe(world, &hel.server, command).fails(1, &["the linked region \"fsn\"", "a repository of its own"]);
            assert!(!error.contains("-keep-state"), "{error}");
        }
    });
}

#[test]
fn a_damaged_blob_is_reported_and_not_saved() {
    world(|world| {
        let (repository, agent) = (Repository::new(world), world.agent("n1").server_only().start());
        image(world, "app").write_layout(&world.dir().join("layout"), "v1");
        floe(world, &agent, "image push ./layout app:v1").ok();
        agent.api().submit(&service("db", "true"));
        let blobs: Vec<_> = fs::read_dir(agent.data().join("uploads")).unwrap().map(Result::unwrap).collect();
        damage(&blobs[0].path());
        agent.reconfigure(|c| c["backup"] = repository.block());
        let saved = repository.restic(world, &["ls", "--no-lock", &save_state(world, &agent, &repository)]).ok();
        assert_eq!([0, 1].map(|n| saved.contains(blobs[n].file_name().to_str().unwrap())), [false, true], "{saved}");
        assert_contains(&problems(&agent, "upload-missing", 1), &["app"]);
    });
}

#[test]
fn an_ssh_key_that_ssh_would_ignore_is_named() {
    world(|world| {
        let key = world.dir().join("key");
        secret(world, "key", "-----END OPENSSH PRIVATE KEY-----");
        let block = json!({
            "repository": "sftp://floe@127.0.0.1:1/floe",
            "password_file": Repository::new(world).password_file,
            "ssh_key_file": key,
            "known_hosts_file": world.file("known_hosts", ""),
        });
        world.agent("n1").server_only().set(|c| c["backup"] = block).start();
        world.floe(&["volume", "backups"]).fails(1, &[key.to_str().unwrap(), "has no final newline"]);
        fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();
        world.floe(&["volume", "backups"]).fails(1, &[key.to_str().unwrap(), "has mode 0640", "chmod 0600"]);
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_backup_in_another_store_is_a_problem() {
        world(|world| {
            let old = Repository::new(world);
            let new = Repository { path: world.dir().join("new"), password_file: old.password_file.clone() };
            new.restic(world, &["init"]).ok();
            let server = world.agent("s").server_only().backs_up_to(&new).start();
            let node = world.agent("a").client_of(&server).backs_up_to(&old).static_volume("data", &world.dir().join("s.volume")).start();
            let lost = back_up(world, &server, "rows");
            assert_contains(&problems(&server, "backup-missing", 1), &[&lost, "backup.repository"]);
            for command in ["volume repository check", "volume restore -yes data"] {
                floe(world, &server, command).fails(1, &[&lost, "is missing from the servers' repository"]);
            }

            node.reconfigure(|c| c["backup"] = new.block());
            node.terminate();
            node.start();
            back_up(world, &server, "rows");
            problems(&server, "backup-missing", 0);
            floe(world, &server, "volume repository check").ok();
        });
    }

    #[test]
    fn the_lock_of_a_broken_check_is_removed_when_the_store_is_back() {
        world(|world| {
            let repository = Repository::new(world);
            let agent = world.agent("n1").server_only().backs_up_to(&repository).start();
            // restic waits for this index for ever, with its lock.
            fs::create_dir_all(repository.path.join("index")).unwrap();
            mkfifo(&repository.path.join("index").join("a".repeat(64)), Mode::S_IRWXU).unwrap();
            let check = Running::start(world.command(&["volume", "repository", "check"]));
            let lock = eventually("the check has a lock", || stored(&repository, "locks").pop());
            let pid = repository.restic(world, &["cat", "--no-lock", "lock", &lock]).json()["pid"].as_i64().unwrap();
            let away = world.dir().join("away");
            fs::rename(&repository.path, &away).unwrap();
            kill(Pid::from_raw(pid.try_into().unwrap()), Signal::SIGKILL).unwrap();
            assert_eq!(check.wait().code(), Some(1));
            eventually("the first attempt fails", || agent.log().contains("failed to unlock").then_some(()));
            assert!(away.join("locks").join(lock).exists());
            fs::rename(&away, &repository.path).unwrap();
            eventually("the lock is removed", || stored(&repository, "locks").is_empty().then_some(()));
        });
    }

    #[test]
    fn a_recovery_asks_before_it_takes_an_older_backup() {
        world(|world| {
            let repository = Repository::new(world);
            let old = cluster(world, "old", &repository);
            run_writer(&old, "db", json!({ "Schedule": "manual" }), 1);
            let [_, tuesday] = ["monday", "tuesday"].map(|day| back_up(world, &old, day));
            let snapshot = save_state(world, &old, &repository);
            old.api().stop_all_jobs();
            old.terminate();

            damage(&snapshot_file(&repository, &tuesday));
            let new = cluster(world, "new", &repository);
            floe(world, &new, &format!("{RECOVER} -confirm")).fails(1, &["cannot be read", &tuesday, "-snapshot"]);
            fs::remove_file(snapshot_file(&repository, &tuesday)).unwrap();
            floe(world, &new, &format!("{RECOVER} -confirm")).fails(1, &["is missing", &tuesday, "-snapshot"]);
            assert_eq!(new.api().get("/v1/jobs"), json!([]));
            for flags in ["", &format!(" -confirm -snapshot {snapshot}")] {
                let outcome = floe(world, &new, &format!("{RECOVER}{flags}"));
                assert_contains(&outcome.stderr, &["is missing", &tuesday]);
                outcome.ok();
            }
            assert_eq!(fs::read_to_string(table(world, &new)).unwrap(), "monday");
        });
    }

    #[test]
    fn clusters_that_take_turns_keep_their_backups_apart() {
        world(|world| {
            let (repository, take_over) = (Repository::new(world), format!("{RECOVER} -keep-state -confirm"));
            let first = cluster(world, "first", &repository);
            run_writer(&first, "db", json!({ "Schedule": "manual", "Keep": "1y" }), 1);
            let mut kept = ["1", "2"].map(|content| back_up(world, &first, content)).to_vec();
            save_state(world, &first, &repository);

            let second = cluster(world, "second", &repository);
            run_writer(&second, "db", json!({ "Schedule": "manual", "KeepLast": 1 }), 1);
            floe(world, &second, &take_over).ok();
            floe(world, &second, "volume restore -yes data").fails(1, &["is another cluster's"]);
            kept.extend(["3", "4"].map(|content| back_up(world, &second, content)).last().cloned());
            save_state(world, &second, &repository);
            let stops_writing = |agent: &Agent| {
                let error = || agent.api().get("/v1/operator/snapshot/status")[0]["Error"].to_string();
                eventually("the previous owner stops", || error().contains("belongs to another cluster").then_some(()));
            };
            stops_writing(&first);
            assert_eq!(pruned(world, &second), kept);

            floe(world, &first, &take_over).ok();
            stops_writing(&second);
            let snapshot = save_state(world, &first, &repository);
            for agent in [first, second] {
                agent.api().stop_all_jobs();
                agent.terminate();
            }
            let third = cluster(world, "third", &repository);
            floe(world, &third, &format!("{RECOVER} -confirm")).fails(1, &["have both been writing", "-snapshot"]);
            floe(world, &third, &format!("{RECOVER} -confirm -snapshot {snapshot}")).ok();
            assert_eq!(fs::read_to_string(table(world, &third)).unwrap(), "2");
        });
    }
}
