//! Follows docs/guide/disaster-recovery.md after the loss of every machine. The scenario `total-loss` in nixos-tests covers the steps
//! with `floe cluster apply`.

mod slow {
    use crate::{
        agent::Agent,
        api::{id, text},
        command::{Outcome, run},
        job::service,
        keyring::{kek, wait_keys_settled},
        stack::slow::prepare_example,
        volume_backups::fixtures::{Repository, assert_contains, dynamic_volume, wait_for_start, writer},
        world::{World, eventually, world},
    };
    use serde_json::{Value, json};
    use std::{fs, path::Path, sync::Arc};

    const PAGE: &str = include_str!("../../../../docs/guide/disaster-recovery.md");
    const FOREIGN: &str = "the backup repository belongs to another cluster";

    /// The page's only command that contains `part` and ends with `end`, from the program's name on.
    fn from_page(part: &str, end: &str) -> Vec<&'static str> {
        let commands = PAGE.lines().filter(|line| line.starts_with("    ")).map(|line| line.trim().trim_start_matches("ssh root@SERVER "));
        let found: Vec<&str> = commands.filter(|command| command.starts_with(part) && command.ends_with(end)).collect();
        assert_eq!(found.len(), 1, "{part} ... {end}: {found:?}");
        found[0].split(' ').skip(1).collect()
    }

    fn floe(world: &World, agent: &Agent, arguments: &[&str]) -> Outcome {
        let mut command = world.command(arguments);
        command.env("FLOE_ADDR", format!("http://{}", agent.http())).current_dir(world.dir());
        run(command)
    }

    /// An empty machine with the node name `n1`, and what the secrets directory has.
    fn machine(world: &World, name: &str, repository: &Repository, key: &Path) -> Arc<Agent> {
        let volume = |volume: &str| world.dir().join(format!("{name}.{volume}"));
        let agent = world.agent(name).backs_up_to(repository).static_volume("files", &volume("files"));
        let agent = agent.static_volume("scratch", &volume("scratch")).set(|c| {
            c["name"] = json!("n1");
            c["keyring"] = json!({ "file": { "path": key } });
            c["snapshot"] = json!({ "retain": 1 });
        });
        let agent = agent.start();
        wait_keys_settled(&agent);
        agent
    }

    fn sql(world: &World, agent: &Agent, statement: &str) -> String {
        let script = format!("PGPASSWORD=$(cat /secrets/password) psql -h 127.0.0.1 -Atc \"{statement}\"");
        eventually("PostgreSQL responds", || {
            let outcome = floe(world, agent, &["alloc", "exec", "-job", "db", "sh", "-c", &script]);
            (outcome.code == Some(0)).then_some(outcome.stdout)
        })
    }

    fn snapshot_ids(world: &World, repository: &Repository, tags: &str) -> Vec<String> {
        let listed = repository.restic(world, &["snapshots", "--no-lock", "--json", "--tag", tags]).json();
        listed.as_array().unwrap().iter().map(|snapshot| text(&snapshot["id"]).to_owned()).collect()
    }

    /// Waits until the status of the snapshots in the repository passes `check`.
    fn wait_for_snapshots(agent: &Agent, what: &str, check: impl Fn(&Value) -> bool) {
        eventually(what, || check(&agent.api().get("/v1/operator/snapshot/status")[0]).then_some(()));
    }

    /// Runs a backup, and waits for the cluster snapshot that follows a volume's first one.
    fn back_up(world: &World, agent: &Agent, volume: &str) {
        let before = wait_for_first_snapshot(agent);
        floe(world, agent, &["volume", "backup", volume]).ok();
        wait_for_snapshots(agent, "the cluster's snapshot is saved", |status| status["Retained"].as_u64() > Some(before));
    }

    /// Waits for the snapshot that follows a cluster's first job, and returns the number of snapshots.
    fn wait_for_first_snapshot(agent: &Agent) -> u64 {
        eventually("a snapshot is saved", || agent.api().get("/v1/operator/snapshot/status")[0]["Retained"].as_u64().filter(|n| *n > 0))
    }

    /// Starts PostgreSQL from a pushed image, on a dynamic volume, with its password in a variable.
    fn deploy_database(world: &World, agent: &Agent, example: &str) {
        floe(world, agent, &["image", "push", "/var/cache/floe-stack/postgres.tar", "postgres:v1"]).ok();
        floe(world, agent, &["var", "put", "nomad/jobs", "db_password=secret"]).ok();
        floe(world, agent, &["volume", "create", &format!("{example}/db.volume.hcl")]).ok();
        let job = fs::read_to_string(format!("{example}/1-db.hcl")).unwrap();
        let job = job.replace("docker-archive:/var/cache/floe-stack/postgres.tar", "images.floe/postgres:v1");
        let backup = "backup {\n schedule = \"manual\"\n consistency = \"stop\"\n }\n    service {";
        world.file("jobs/db.hcl", job.replace("service {", backup));
        floe(world, agent, &["job", "reconcile", "-owner", "site", "jobs"]).ok();
    }

    fn read_with_restic(world: &World, agent: &Agent, repository: &Repository) {
        let in_world = |arguments: Vec<&str>, id: &str| {
            let expand = |word: &&str| match *word {
                "ID" => id.to_owned(),
                "restored" | "cluster" => world.dir().join(word).to_str().unwrap().to_owned(),
                word => word.to_owned(),
            };
            let arguments: Vec<String> = arguments.iter().map(expand).collect();
            repository.restic(world, &arguments.iter().map(String::as_str).collect::<Vec<_>>()).ok()
        };
        let id = snapshot_ids(world, repository, "volume=db").pop().unwrap();
        assert!(in_world(from_page("restic snapshots", ""), "").contains(&id[..8]));
        in_world(from_page("restic restore ID", ""), &id);
        assert!(world.dir().join("restored/volume/pg/PG_VERSION").exists());
        in_world(from_page("restic restore latest", ""), "");
        assert_contains(&floe(world, agent, &from_page("floe operator snapshot inspect", "")).ok(), &["Cluster ID", "uploads"]);
        assert!(fs::read_dir(world.dir().join("cluster/uploads")).unwrap().count() >= 3);
    }

    #[test]
    fn the_page_brings_back_the_cluster_and_the_rows() {
        let example = prepare_example();
        world(|world| {
            let (repository, key) = (Repository::new(world), kek(world, "keyring-key"));
            let old = machine(world, "old", &repository, &key);
            deploy_database(world, &old, example);
            sql(world, &old, "create table notes as select generate_series(1, 1000) as n");
            // A system job has no claim that would hold it back, and the other volume has no backup.
            let (everywhere, unsaved) = (writer("everywhere", "files").kind("system"), writer("unsaved", "scratch"));
            for job in [&everywhere, &unsaved] {
                old.api().submit(job);
                wait_for_start(&old, job, 1);
            }
            back_up(world, &old, "db");
            back_up(world, &old, "files");
            sql(world, &old, "insert into notes values (0)");
            // The disks are never read again. Only the test's leak check needs the tasks to stop.
            old.api().stop_all_jobs();
            assert!(old.terminate().success());
            let saved = snapshot_ids(world, &repository, "floe-cluster");

            let new = machine(world, "new", &repository, &key);
            let api = new.api();
            // As the server's unit does during `floe cluster apply`.
            let trial = world.file("lib/floe-apply/trial", "");
            assert_contains(&floe(world, &new, &["cluster", "jobs", "-owner", "site", "jobs"]).ok(), &["apply is in progress"]);
            fs::remove_dir_all(trial.parent().unwrap()).unwrap();
            floe(world, &new, &["job", "reconcile", "-owner", "site", "-wait", "1s", "jobs"]).fails(1, &[FOREIGN, "-from-repository"]);
            floe(world, &new, &["cluster", "jobs", "-owner", "site", "-force", "-wait", "1h", "jobs"]).fails(1, &[FOREIGN]);
            wait_for_snapshots(&new, "the snapshot is refused", |status| text(&status["Error"]).contains(FOREIGN));
            floe(world, &new, &["volume", "backup", "files"]).fails(1, &[FOREIGN]);
            floe(world, &new, &["volume", "repository", "prune"]).fails(1, &[FOREIGN]);
            let (plan, recover) = (from_page("floe operator recover", "repository"), from_page("floe operator recover", "-confirm"));
            floe(world, &new, &[&plan[..], &["-snapshot", "ffffffff"]].concat()).fails(1, &["no cluster snapshot has the ID"]);
            assert_contains(&floe(world, &new, &plan).ok(), &[&saved.last().unwrap()[..8], "db", "files", "none", "Nothing was changed"]);
            assert_eq!((api.get("/v1/jobs"), snapshot_ids(world, &repository, "floe-cluster")), (json!([]), saved.clone()));

            let obstacle = world.file("new.files/left over", "");
            floe(world, &new, &recover).fails(1, &["not empty", "1 of the volumes could not be restored"]);
            let node = api.get("/v1/nodes");
            assert_eq!((node.as_array().unwrap().len(), &node[0]["SchedulingEligibility"]), (1, &json!("ineligible")));
            assert_eq!(api.get(&format!("/v1/node/{}/allocations", id(&node[0]))), json!([]));
            assert_eq!(api.get("/v1/volumes?type=host").as_array().unwrap().len(), 1, "the old volume's record is gone");
            // Restoring the state once more keeps the volume that is already back.
            let again = [&recover[..], &["-force", "-snapshot", saved.last().unwrap()]].concat();
            floe(world, &new, &again).fails(1, &["not empty", "1 of the volumes could not be restored"]);
            fs::remove_file(obstacle).unwrap();
            let resumed = floe(world, &new, &recover);
            assert_contains(&resumed.stderr, &["\"scratch\" on node n1 was not restored", "it has no backup"]);
            let resumed = resumed.ok();
            assert_contains(&resumed, &["Done, except for 1 of the volumes"]);
            assert!(!resumed.contains("volume \"db\""), "the first run restored it");

            assert_eq!(sql(world, &new, "select count(*), sum(n) from notes").trim(), "1000|500500");
            wait_for_start(&new, &everywhere, 2);
            assert_contains(&floe(world, &new, &["job", "reconcile", "-owner", "site", "jobs"]).ok(), &["1 unchanged"]);
            api.run_one(&service("later", "sleep 10000"));
            assert!(api.allocs(&unsaved).iter().all(|alloc| alloc["ClientStatus"] == "lost"));

            // Retention applies to the new cluster's snapshots alone.
            let own = || snapshot_ids(world, &repository, "floe-cluster").len() - saved.len();
            eventually("the new cluster has saved twice", || (own() >= 2).then_some(()));
            floe(world, &new, &["volume", "repository", "prune"]).ok();
            assert_eq!((own(), &snapshot_ids(world, &repository, "floe-cluster")[..saved.len()]), (1, &saved[..]));
            read_with_restic(world, &new, &repository);
        });
    }

    #[test]
    fn volumes_whose_disks_survived_keep_their_later_writes() {
        world(|world| {
            let (repository, key) = (Repository::new(world), kek(world, "keyring-key"));
            let agent = machine(world, "n1", &repository, &key);
            let kept = [dynamic_volume(world, "made", "n1"), world.dir().join("n1.files")];
            let jobs = ["made", "files", "scratch"].map(|volume| writer(volume, volume));
            for job in &jobs {
                agent.api().submit(job);
                wait_for_start(&agent, job, 1);
                back_up(world, &agent, job.id());
            }
            kept.iter().for_each(|volume| fs::write(volume.join("starts"), "start\n".repeat(5)).unwrap());
            agent.kill();
            world.floe(&["operator", "reset", "-data-dir", agent.data().to_str().unwrap(), "-new-cluster", "-confirm"]).ok();
            crate::integrations::programs::shell(world, "rm -r n1.scratch/*");
            agent.start();

            let recovered = floe(world, &agent, &from_page("floe operator recover", "-confirm"));
            assert_eq!(recovered.stderr.matches("keeps the data on its disk").count(), 2, "{recovered:?}");
            assert_contains(&recovered.ok(), &["Restored host volume \"scratch\""]);
            for (job, starts) in jobs.iter().zip([6, 6, 2]) {
                wait_for_start(&agent, job, starts);
            }
        });
    }

    #[test]
    fn a_purged_job_gets_its_data_back_and_other_backups_are_named() {
        world(|world| {
            let (repository, key) = (Repository::new(world), kek(world, "keyring-key"));
            let old = machine(world, "old", &repository, &key);
            let job = writer("db", "files");
            old.api().submit(&job);
            wait_for_start(&old, &job, 1);
            wait_for_first_snapshot(&old);
            floe(world, &old, &["job", "stop", "-purge", "db"]).ok();
            back_up(world, &old, "files");
            let earlier = snapshot_ids(world, &repository, "floe-cluster").pop().unwrap();
            world.file("old.scratch/late", "");
            back_up(world, &old, "scratch");

            // A check never creates a repository in place of one that has vanished.
            let away = world.dir().join("unmounted");
            fs::rename(&repository.path, &away).unwrap();
            floe(world, &old, &["volume", "repository", "check"]).fails(1, &["there is no repository", "restic init"]);
            fs::rename(&away, &repository.path).unwrap();
            assert!(old.terminate().success());

            let new = machine(world, "new", &repository, &key);
            let recovered = floe(world, &new, &["operator", "recover", "-from-repository", "-snapshot", &earlier, "-confirm"]);
            assert_contains(&recovered.stderr, &["is the newest of volume \"scratch\"", "is not restored"]);
            assert!(!recovered.stderr.contains("\"files\""), "{}", recovered.stderr);
            assert_contains(&recovered.ok(), &["Restored host volume \"files\""]);
            assert!(!floe(world, &new, &["operator", "recover", "-from-repository", "-confirm"]).ok().contains("Restored"));
            new.api().submit(&job);
            wait_for_start(&new, &job, 2);
        });
    }

    #[test]
    fn the_plan_names_an_app_whose_data_is_newer_than_its_jobs() {
        world(|world| {
            let (repository, key) = (Repository::new(world), kek(world, "keyring-key"));
            let old = machine(world, "old", &repository, &key);
            let deploy = |version: u32| {
                let job = writer("db", "files").task(|t| t["Env"] = json!({ "V": version.to_string() }));
                world.file("db.json", json!({ "Job": job.json() }).to_string());
                floe(world, &old, &["deploy", "db.json"]).ok();
            };
            deploy(1);
            back_up(world, &old, "files");
            let snapshot = snapshot_ids(world, &repository, "floe-cluster").pop().unwrap();
            let new = machine(world, "new", &repository, &key);
            let plan = || floe(world, &new, &["operator", "recover", "-from-repository", "-snapshot", &snapshot]);
            assert_eq!(plan().stderr, "");
            deploy(2);
            floe(world, &old, &["volume", "backup", "files"]).ok();
            plan().fails(0, &["the data of app \"db\"", "saved under release 2", "those of release 1"]);
        });
    }

    #[test]
    fn a_cluster_with_jobs_must_choose_and_the_previous_one_then_stops_writing() {
        world(|world| {
            let repository = Repository::new(world);
            let start = |name: &str| {
                let agent = world.agent(name).server_only().backs_up_to(&repository).set(|c| c["snapshot"] = json!({ "interval": "2s" }));
                let agent = agent.start();
                agent.api().submit(&service(name, "true"));
                agent
            };
            let saves = |agent: &Agent| wait_for_snapshots(agent, "it saves", |status| status["Error"] == "" && status["Retained"] != 0);
            let refuses = |agent: &Agent| wait_for_snapshots(agent, "it refuses", |status| text(&status["Error"]).contains(FOREIGN));
            let recover =
                |agent: &Agent, flags: &[&str]| floe(world, agent, &[&["operator", "recover", "-from-repository"], flags].concat());

            let first = start("first");
            saves(&first);
            recover(&first, &["-confirm"]).fails(1, &["already belongs to this cluster"]);
            let second = start("second");
            refuses(&second);
            recover(&second, &["-confirm"]).fails(1, &["add -force to replace them, or -keep-state"]);
            recover(&second, &["-keep-state", "-confirm"]).ok();
            saves(&second);
            refuses(&first);
            assert_eq!(id(&second.api().get("/v1/jobs")[0]), "second");

            let oldest = snapshot_ids(world, &repository, "floe-cluster").remove(0);
            recover(&second, &["-snapshot", &oldest[..8], "-force", "-confirm"]).ok();
            assert_eq!(id(&second.api().get("/v1/jobs")[0]), "first");
        });
    }
}
