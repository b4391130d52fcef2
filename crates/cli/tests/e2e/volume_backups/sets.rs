//! The volumes of an allocation are saved and restored together.

mod slow {
    use crate::{
        agent::{Agent, AgentBuilder},
        api::text,
        command::run,
        job::{Job, service},
        volume_backups::{
            backups,
            fixtures::{Repository, assert_contains, wait_for_start, writer},
            on_terminal, shell, with_backup,
        },
        world::{World, eventually, world},
    };
    use floe_model::Timestamp;
    use serde_json::{Value, json};
    use std::{fs, path::PathBuf};

    const VOLUMES: [&str; 2] = ["data", "wal"];

    /// Counts its starts in both volumes, and fails if they differ.
    fn database() -> Job {
        let script = "trap 'exit 0' TERM INT; echo >>/data/starts; echo >>/wal/starts; n=$(wc -l </data/starts); \
                      [ $n = $(wc -l </wal/starts) ] || exit 1; echo start $n.; sleep 10000 & wait";
        service("db", script)
            .group(|g| g["Volumes"] = VOLUMES.map(|name| (name, json!({ "Type": "host", "Source": name }))).into_iter().collect())
            .task(|t| t["VolumeMounts"] = json!(VOLUMES.map(|name| json!({ "Volume": name, "Destination": format!("/{name}") }))))
    }

    fn path(world: &World, node: &str, file: &str) -> PathBuf {
        world.dir().join(format!("{node}.volumes/{file}"))
    }

    fn node<'w>(world: &'w World, name: &str, repository: &Repository) -> AgentBuilder<'w> {
        let agent = world.agent(name).backs_up_to(repository);
        VOLUMES.iter().fold(agent, |agent, volume| agent.static_volume(volume, &path(world, name, volume)))
    }

    fn starts(world: &World, node: &str) -> [usize; 2] {
        VOLUMES.map(|volume| fs::read(path(world, node, volume).join("starts")).unwrap().len())
    }

    fn run_database(agent: &Agent) -> Job {
        let job = with_backup(database(), json!({ "Schedule": "manual", "Consistency": "stop" }));
        agent.api().submit(&job);
        wait_for_start(agent, &job, 1);
        job
    }

    #[test]
    fn old_copies_are_accepted_together_or_not_at_all() {
        world(|world| {
            let repository = Repository::new(world);
            let agent = node(world, "a", &repository).start();
            let job = run_database(&agent);
            node(world, "b", &repository).client_of(&agent).start();
            world.floe(&["volume", "move", "data", "wal", "b"]).ok();
            wait_for_start(&agent, &job, 2);
            for volume in VOLUMES {
                fs::write(path(world, "a", volume).join("starts"), "\n".repeat(10)).unwrap();
            }
            world.floe(&["volume", "accept", "-node", "a", "data"]).fails(1, &["stops the jobs", "-yes"]);
            world.floe(&["volume", "accept", "-yes", "-node", "a", "data"]).ok();
            assert_eq!(wait_for_start(&agent, &job, 11)["NodeName"], "a");
            let delete = || world.floe(&["volume", "delete", "-force", "-node", "b", "wal"]);
            eventually("the old copy is deleted", || (delete().code == Some(0)).then_some(()));
            world.floe(&["volume", "accept", "-yes", "-node", "b", "data"]).fails(1, &["also needs", "wal"]);
        });
    }

    /// Gives the running job a schedule that is due once.
    fn schedule_once(agent: &Agent, job: &Job, mut block: Value) {
        let api = agent.api();
        // The time counts only if it follows the submission.
        eventually("the schedule is submitted in time", || {
            let due = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 3).unwrap();
            block["Schedule"] = json!(due.strftime("%-S %-M %-H * * * *").to_string());
            api.submit(&with_backup(job.clone(), block.clone()));
            (jiff::Timestamp::now() < due).then_some(())
        });
    }

    /// Returns the two operations of one scheduled time when they have completed.
    fn back_up_on_schedule(agent: &Agent, job: &Job, block: Value) -> Vec<Value> {
        schedule_once(agent, job, block);
        let ended = agent.api().wait("two backups end", "/v1/volumes/operations", |all| {
            all.as_array().filter(|all| all.len() == 2 && all.iter().all(|operation| operation["Status"] != "running")).cloned()
        });
        assert!(ended.iter().all(|operation| operation["Status"] == "complete"), "{ended:#?}");
        ended
    }

    #[test]
    fn a_schedule_stops_the_job_once_and_a_set_is_restored_whole_or_not_at_all() {
        world(|world| {
            let repository = Repository::new(world);
            let agent = node(world, "a", &repository).start();
            let job = run_database(&agent);
            let [before, after] = ["before", "after"].map(|name| shell(&format!("echo {name} >>/data/commands")));
            back_up_on_schedule(&agent, &job, json!({ "Consistency": "stop", "Before": before, "After": after }));
            wait_for_start(&agent, &job, 2);
            assert_eq!(starts(world, "a"), [2, 2]);
            assert_eq!(fs::read_to_string(path(world, "a", "data/commands")).unwrap(), "before\nafter\n");

            // One volume cannot be swapped, so the other gets its content back.
            let chattr = |flag| run(world.program("chattr", &[flag, path(world, "a", "wal/later").to_str().unwrap()])).ok();
            let later = VOLUMES.map(|volume| world.file(&format!("a.volumes/{volume}/later"), ""));
            chattr("+i");
            let failed = world.floe(&["volume", "restore", "-yes", "data", "wal"]);
            chattr("-i");
            failed.fails(1, &["the restore of host volume \"wal\" on node a failed"]);
            wait_for_start(&agent, &job, 3);
            assert!(later.iter().all(|file| file.exists()));

            let advice = ["nothing was restored", "`floe volume restore wal data`", "`floe volume restore -only wal`"];
            world.floe(&["volume", "restore", "-yes", "wal"]).fails(1, &advice);
            assert!(later.iter().all(|file| file.exists()));
            assert_contains(&on_terminal(world, "volume restore wal", "y").ok(), &["It also stops", "add -only"]);
            assert!(!later.iter().any(|file| file.exists()));

            node(world, "b", &repository).client_of(&agent).start();
            world.floe(&["volume", "restore", "-yes", "-to-node", "b", "data"]).ok();
            assert_eq!(wait_for_start(&agent, &job, 2)["NodeName"], "b");
        });
    }

    #[test]
    fn an_incomplete_set_is_not_restored_and_a_recovery_takes_the_last_complete_one() {
        world(|world| {
            let repository = Repository::new(world);
            let old = node(world, "a", &repository).start();
            let job = run_database(&old);
            assert_eq!(world.floe(&["volume", "backup", "wal", "data"]).ok().matches("is in the repository").count(), 2);
            let complete = backups(world, "data");
            assert_eq!(complete.len(), 1);
            eventually("the cluster's snapshot has the job", || {
                let saved = repository.restic(world, &["snapshots", "--no-lock", "--json", "--tag", "floe-cluster"]).json();
                let time = |value: &Value| text(value).parse::<jiff::Timestamp>().unwrap();
                saved.as_array()?.iter().any(|snapshot| time(&snapshot["time"]) > time(&complete[0]["Time"])).then_some(())
            });

            let last = world.floe(&["volume", "backup", "-json", "data"]).json();
            let (last, wal) = (text(&last["SnapshotID"]), backups(world, "wal"));
            fs::remove_file(repository.path.join("snapshots").join(text(&wal[1]["ID"]))).unwrap();
            assert_eq!(backups(world, "data"), complete);
            world.floe(&["volume", "restore", "-yes", "data"]).fails(1, &["has a later backup", "-backup ID"]);
            world.floe(&["volume", "restore", "-yes", "-backup", last, "data"]).fails(1, &["is incomplete", "-only"]);
            world.floe(&["volume", "restore", "-only", "-backup", last, "data"]).fails(1, &["\"wal\" on node a is not restored"]);
            let snapshots = repository.restic(world, &["snapshots", "--no-lock", "--json", "--tag", "floe-cluster"]).json();
            old.api().stop_all_jobs();
            assert!(old.terminate().success());

            let new = node(world, "new", &repository).set(|c| c["name"] = json!("a")).start();
            let snapshot = text(&snapshots.as_array().unwrap().last().unwrap()["id"]);
            let mut recover = world.command(&["operator", "recover", "-from-repository", "-snapshot", snapshot, "-confirm"]);
            recover.env("FLOE_ADDR", format!("http://{}", new.http()));
            assert_contains(&run(recover).ok(), &["Restored host volume \"data\"", "Restored host volume \"wal\""]);
            wait_for_start(&new, &job, 2);
        });
    }

    #[test]
    fn backups_without_a_set_are_restored_in_one_stop_if_all_are_named() {
        world(|world| {
            let agent = node(world, "a", &Repository::new(world)).start();
            VOLUMES.iter().for_each(|volume| drop(world.file(&format!("a.volumes/{volume}/old"), "")));
            world.floe(&["volume", "backup", "data", "wal"]).ok();
            let saved = backups(world, "data").remove(0);
            assert_eq!(saved["Set"], Value::Null);
            run_database(&agent);
            world.floe(&["volume", "restore", "data"]).fails(1, &["\"wal\" on node a is not restored"]);
            world.floe(&["volume", "restore", "-backup", text(&saved["ID"]), "data", "wal"]).fails(1, &["was not saved with"]);
            world.floe(&["volume", "restore", "-to", "copy", "data", "wal"]).fails(1, &["to one name"]);
            assert_eq!(world.floe(&["volume", "restore", "-yes", "data", "wal"]).ok().matches("Unavailable for").count(), 2);
            assert_eq!(agent.api().allocs(&database())[0]["TaskStates"]["t"]["Restarts"], 1);
        });
    }

    /// With `FLOE_OLDER_BUILD`, that build makes the backups. It can neither pause an allocation nor label a set.
    #[test]
    fn an_older_client_stops_once_and_its_backups_are_restored_after_its_upgrade() {
        world(|world| {
            let repository = Repository::new(world);
            let server = world.agent("s").server_only().backs_up_to(&repository).start();
            let client = node(world, "a", &repository).client_of(&server).older_build().start();
            let job = run_database(&server);
            assert_eq!(world.floe(&["volume", "backup", "data"]).ok().matches("Unavailable for").count(), 2);
            wait_for_start(&server, &job, 2);
            assert!(client.terminate().success());
            client.upgrade();
            client.start();
            let later = VOLUMES.map(|volume| world.file(&format!("a.volumes/{volume}/later"), ""));
            world.floe(&["volume", "restore", "-yes", "data", "wal"]).ok();
            assert!(!later.iter().any(|file| file.exists()));
            eventually("the job has started on the restored pair", || (starts(world, "a") == [2, 2]).then_some(()));
        });
    }

    #[test]
    fn a_live_set_overwrites_only_what_is_named_and_a_job_that_was_down_is_awaited() {
        world(|world| {
            let agent = node(world, "a", &Repository::new(world)).start();
            let job = database().task(|t| t["Config"]["args"][1] = json!("echo start 1.; [ ! -e /data/broken ] && exec sleep 10000"));
            let file = |name: &str| world.file(&format!("a.volumes/{name}"), "");
            let saved = ["data/saved", "wal/saved"].map(file);
            agent.api().submit(&job);
            wait_for_start(&agent, &job, 1);
            world.floe(&["volume", "backup", "data"]).ok();
            let later = ["data/later", "wal/later"].map(file);
            let restored = world.floe(&["volume", "restore", "-yes", "-json", "data"]).json();
            assert_contains(text(&restored["Warning"]), &["\"wal\" on node a is not restored"]);
            assert_eq!(later.map(|file| file.exists()), [false, true]);

            let lose_data = || {
                agent.api().stop(&job);
                for directory in VOLUMES.map(|volume| path(world, "a", volume)) {
                    fs::remove_dir_all(&directory).unwrap();
                    fs::create_dir(&directory).unwrap();
                }
                agent.api().submit(&job);
                agent.api().wait("both volumes lack their data", "/v1/problems", |problems| {
                    let problems = problems.to_string();
                    VOLUMES.iter().all(|volume| problems.contains(&format!("{volume}\\\" on node a lacks"))).then_some(())
                });
            };
            lose_data();
            let restored = world.floe(&["volume", "restore", "-yes", "-json", "-only", "data"]).json();
            assert_contains(text(&restored["Warning"]), &["db.g[0] is not running yet", "needs the data of volume \"wal\""]);
            world.floe(&["volume", "restore", "-yes", "wal"]).ok();
            assert!(agent.api().allocs(&job).iter().any(|alloc| alloc["ClientStatus"] == "running"));

            file("data/broken");
            world.floe(&["volume", "backup", "data"]).ok();
            lose_data();
            world.floe(&["volume", "restore", "-yes", "data"]).fails(1, &["but db.g[0] has failed", "The job is down"]);
            assert!(saved.iter().all(|file| file.exists()));
        });
    }

    #[test]
    fn a_schedule_stops_no_further_replica_after_one_stays_down() {
        world(|world| {
            let (names, agent) = (["db[0]", "db[1]", "db[2]"], world.agent("a").backs_up_to(&Repository::new(world)));
            let agent = names.iter().fold(agent, |agent, name| agent.static_volume(name, &path(world, "a", name))).start();
            let job = writer("db", "db").copies(3).group(|g| g["Volumes"]["data"]["PerAlloc"] = json!(true));
            let job = job.task(|t| t["Config"]["args"][1] = json!("mkdir /data/once && exec sleep 10000"));
            let api = agent.api();
            api.run(&job);
            schedule_once(&agent, &job, json!({ "Consistency": "stop" }));
            for (part, count) in [("the backup is saved, but", 1), ("no further allocation of the group is stopped, because db.g[", 2)] {
                api.wait(part, "/v1/volumes/operations", |all| {
                    (all.as_array()?.iter().filter(|operation| text(&operation["Error"]).contains(part)).count() >= count).then_some(())
                });
            }
            assert_eq!(api.allocs(&job).iter().filter(|alloc| alloc["ClientStatus"] == "running").count(), 2);
        });
    }

    #[test]
    fn replicas_are_stopped_in_turn() {
        world(|world| {
            let repository = Repository::new(world);
            let server = world.agent("a").backs_up_to(&repository).static_volume("db[0]", &path(world, "a", "db")).start();
            world.agent("b").client_of(&server).backs_up_to(&repository).static_volume("db[1]", &path(world, "b", "db")).start();
            let job = writer("db", "db").copies(2).group(|g| g["Volumes"]["data"]["PerAlloc"] = json!(true));
            server.api().run(&job);
            let ended = back_up_on_schedule(&server, &job, json!({ "Consistency": "stop" }));
            let time = |value: &Value| serde_json::from_value::<Timestamp>(value.clone()).unwrap();
            let mut outages: Vec<_> =
                ended.iter().map(|operation| [time(&operation["HoldTime"]), time(&operation["ResumeTime"])]).collect();
            outages.sort();
            assert!(outages.concat().is_sorted(), "{ended:#?}");
        });
    }
}
