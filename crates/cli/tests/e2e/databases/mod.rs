//! Dumps, drills, undoing a restore, shared volumes and `floe node replace`. Scripts inject the faults here; `slow` has real databases.

mod findings;
pub(crate) mod slow;
mod uploads;

use crate::{
    agent::Agent,
    api::text,
    app_sequences::project::{Cluster, Project},
    command::{FLOE, run},
    full_disk::SmallDisk,
    volume_backups::fixtures::{Repository, assert_contains, wait_for_start, writer},
    world::{World, eventually, world},
};
use serde_json::json;
use std::fs;

fn with_commands(dump: &str, load: &str, rest: &str) -> Project {
    let commands =
        format!(r#"dump = [ "sh" "-ec" "{dump}" ]; load = [ "sh" "-ec" "{load}" ]; check = [ "sh" "-c" "grep good /data/rows" ];"#);
    Project {
        extra: format!(r#"job.db.group.db.backup = {{ schedule = "manual"; {commands} {rest} }};"#),
        ..Project::new("shop", true, false)
    }
}

const DUMP: &str = "cat /data/rows";
const LOAD: &str = "if grep eth0 /proc/net/dev; then exit 9; fi; cat >/data/rows";

/// Kills a node with its tasks, and waits until the servers have given it up.
fn lose(world: &World, agent: &Agent) {
    let node = agent.name();
    agent.kill();
    world.floe(&["operator", "reset", "-confirm", "-data-dir", agent.data().to_str().unwrap()]).ok();
    let remains = format!("umount /run/{node}/netns/*-*; rm /run/{node}/netns/*-* {}/client/images/users/*", agent.data().display());
    run(world.program("sh", &["-ec", &remains])).ok();
    let is_lost = |found: &serde_json::Value| found["Name"] == node && found["Status"] != "ready";
    eventually("the node is lost", || world.floe(&["node", "status", "-json"]).json().as_array()?.iter().any(is_lost).then_some(()));
}

#[test]
fn a_bad_dump_or_load_displaces_nothing() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = with_commands(DUMP, LOAD, "keep_last = 1;");
        cluster.sh(&shop, "floe deploy").ok();
        let saved = cluster.database(&shop).insert("good");
        cluster.sh(&shop, "floe volume backup data; floe volume backup data").ok();
        let live = cluster.database(&shop).insert("later");
        for (dump, error) in
            [("echo part; exec >&-; sleep 2; false", "dump command"), ("true", "wrote nothing"), ("echo part; sleep 99", "timeout")]
        {
            let broken = with_commands(dump, LOAD, r#"keep_last = 1; timeout = "4s";"#);
            cluster.sh(&broken, "floe deploy; floe volume backup data").fails(1, &[error]);
        }
        cluster.sh(&shop, "floe volume repository prune").ok();
        assert_eq!(cluster.sh(&shop, "floe volume backups -json").json().as_array().unwrap().len(), 1);
        assert_eq!(cluster.sh(&shop, "floe volume dump data").ok(), saved);
        let snapshots = cluster.repository.as_ref().unwrap().restic(world, &["snapshots", "--json"]).ok();
        assert_eq!((snapshots.matches("confirms=").count(), snapshots.contains("floe-volume")), (1, false));

        let broken = with_commands(DUMP, "head -c 2 >/data/rows; echo broken >&2; false", "");
        let before = cluster.database(&shop);
        cluster.sh(&broken, "floe deploy; floe volume restore -yes data").fails(1, &["load command", "broken"]);
        assert_eq!(cluster.database(&shop), before);

        cluster.sh(&shop, "floe volume restore -yes -undo data").fails(1, &["no restore has kept"]);
        cluster.sh(&shop, "floe deploy; floe node eligibility -disable -self; floe volume restore -yes data").ok();
        for (line, rows) in
            [("true", &saved), ("floe volume restore -yes -undo data", &live), ("floe volume restore -yes -undo data", &saved)]
        {
            cluster.sh(&shop, line).ok();
            assert_eq!(&cluster.database(&shop).rows, rows);
        }
    });
}

#[test]
fn a_load_that_meets_a_restart_of_the_agent_fails() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = with_commands(DUMP, "cat >>/data/rows; echo half >>/data/rows; sleep 999", "");
        cluster.sh(&shop, "floe deploy").ok();
        let rows = cluster.database(&shop).insert("good");
        let started = cluster.sh(&shop, "floe volume backup data >&2; floe volume restore -yes -detach -json data").json();
        eventually("the load has begun", || cluster.databases(&shop).iter().any(|own| own.rows.contains("half")).then_some(()));
        cluster.agent.kill();
        cluster.agent.start();
        cluster.sh(&shop, &format!("floe volume operation status -monitor {}", started["ID"])).fails(1, &["interrupted"]);
        assert_eq!(cluster.database(&shop).rows, rows);
    });
}

#[test]
fn a_failed_drill_is_a_problem_until_one_works() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = with_commands(DUMP, LOAD, r#"drill = "* * * * * * *";"#);
        cluster.sh(&shop, "floe deploy").ok();
        cluster.database(&shop).insert("bad");
        cluster.sh(&shop, "floe node eligibility -disable -self; floe volume backup data").ok();
        let api = cluster.agent.api();
        let has_problem = || api.get("/v1/problems?namespace=shop").to_string().contains("drill-failed");
        eventually("the scheduled drill fails", || has_problem().then_some(()));
        cluster.sh(&shop, "floe node eligibility -enable -self").ok();

        let shop = with_commands(DUMP, LOAD, "");
        cluster.sh(&shop, "floe deploy; while floe volume operation list | grep running; do sleep 1; done").ok();
        cluster.database(&shop).insert("good");
        let output = cluster.sh(&shop, "floe volume backup -consistency stop data; floe volume drill data; floe app status").ok();
        assert_contains(&output, &["passed its check", "Last Drill", "worked "]);
        eventually("the problem ends", || (!has_problem()).then_some(()));
    });
}

#[test]
fn a_dump_is_loaded_into_a_host_volume_that_is_a_mount_point() {
    world(|world| {
        let data = world.dir().join("disk");
        let node = world.agent("n1").backs_up_to(&Repository::new(world)).static_volume("data", &data);
        run(world.program("mount", &["--bind", data.to_str().unwrap(), data.to_str().unwrap()])).ok();
        let agent = node.start();
        let block =
            json!({ "Schedule": "manual", "Dump": ["cat", "/data/rows"], "Load": ["tee", "/data/rows"], "Check": ["ls", "/data/rows"] });
        let job = writer("db", "data").group(|group| group["Backup"] = block);
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        fs::write(data.join("rows"), "saved").unwrap();
        world.floe(&["volume", "backup", "data"]).ok();
        fs::write(data.join("rows"), "later").unwrap();
        world.floe(&["volume", "drill", "data"]).ok();
        assert_eq!(fs::read_to_string(data.join("rows")).unwrap(), "later");
        assert_contains(&world.floe(&["volume", "restore", "-yes", "data"]).ok(), &["previous content is deleted"]);
        assert_eq!(fs::read_to_string(data.join("rows")).unwrap(), "saved");
        run(world.program("umount", &["-l", data.to_str().unwrap()])).ok();
    });
}

#[test]
fn a_replacement_takes_the_place_of_a_stale_copy_and_starts_empty_only_on_request() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let projects = ["shop", "blog"].map(|name| Project { has_dumps: true, ..Project::new(name, true, false) });
        let [shop, blog] = &projects;
        let rows = projects.each_ref().map(|project| {
            cluster.sh(project, "floe deploy").ok();
            cluster.database(project).insert("saved")
        });
        let doomed = world.agent("n2").client_of(&cluster.agent).backs_up_to(cluster.repository.as_ref().unwrap()).start();
        cluster.sh(shop, "floe volume move data n2; floe volume backup data").ok();
        // Its stale copy is newer than its backup.
        cluster.sh(blog, "floe volume backup data; floe volume move data n2").ok();
        let wiki = Project::new("wiki", true, true);
        cluster.sh(&wiki, "floe deploy -node n2").ok();
        cluster.database(&wiki).insert("lost");
        lose(world, &doomed);
        let replace = |flags: &str| cluster.sh(&wiki, &format!("floe node replace n2 -with n1 -yes {flags}"));
        replace("").fails(1, &["blog/data: its stale copy", "-overwrite-copies", "wiki/wiki_data: it has no backup; -start-empty"]);
        assert_eq!((cluster.database(shop).rows, cluster.databases(blog), cluster.databases(&wiki)), (rows[0].clone(), vec![], vec![]));
        let output = replace("-start-empty -overwrite-copies").ok();
        assert!(output.lines().any(|line| line.starts_with("blog ") && line.contains("blog.example.com")), "{output}");
        assert_eq!((cluster.database(blog).rows, cluster.database(&wiki).rows), (rows[1].clone(), String::new()));
    });
}

#[test]
fn a_replacement_names_a_newer_copy_on_a_third_node() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = Project { has_dumps: true, ..Project::new("shop", true, false) };
        cluster.sh(&shop, "floe deploy").ok();
        cluster.database(&shop).insert("saved");
        cluster.sh(&shop, "floe volume backup data").ok();
        let rows = cluster.database(&shop).insert("after the backup");
        let start = |name| world.agent(name).client_of(&cluster.agent).backs_up_to(cluster.repository.as_ref().unwrap()).start();
        let (doomed, _spare) = (start("n2"), start("n3"));
        cluster.sh(&shop, "floe volume move data n2").ok();
        lose(world, &doomed);
        let accept = "floe volume accept -namespace shop -node n1 data";
        cluster.sh(&shop, "floe node replace n2 -with n3 -yes").fails(1, &[accept, "-with n1"]);
        cluster.sh(&shop, &format!("{accept} -yes; floe node replace n2 -with n1 -yes")).ok();
        assert_eq!(cluster.database(&shop).rows, rows);
    });
}

#[test]
fn a_compose_project_follows_its_dump_to_another_node() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let doomed = world.agent("n2").client_of(&cluster.agent).backs_up_to(cluster.repository.as_ref().unwrap()).start();
        let wiki = Project { has_dumps: true, ..Project::new("wiki", true, true) };
        cluster.sh(&wiki, "floe deploy -node n2").ok();
        let pin = json!([{ "LTarget": "${node.unique.name}", "RTarget": "n2", "Operand": "=" }]);
        let pinned = crate::job::service("pinned", "exec sleep 999").set(|job| job["Constraints"] = pin);
        world.floe(&["deploy", world.file("pinned.json", json!({ "Job": pinned.json() }).to_string()).to_str().unwrap()]).ok();
        cluster.sh(&Project { stage: Some("qa".to_owned()), ..wiki.clone() }, "floe deploy -node n2").ok();
        let rows = cluster.database(&wiki).insert("saved");
        cluster.sh(&wiki, "floe volume backup wiki_data; floe node replace n2 -with n1 -yes").fails(1, &["is up"]);
        lose(world, &doomed);
        cluster.sh(&wiki, "floe node replace n2 -with n1").fails(1, &["-yes"]);
        cluster.sh(&wiki, "floe node replace n2 -with n1 -yes").fails(1, &["floe stage remove"]);
        cluster.sh(&wiki, "floe stage remove -yes qa; floe node replace n2 -with n1 -yes; floe deploy").ok();
        world.floe(&["rollback", "-yes", "-to", "1", "pinned"]).ok();
        let database = cluster.database(&wiki);
        assert_eq!((database.rows, database.schema), (rows, vec![1]));
    });
}

#[test]
fn dumps_drills_and_kept_data_give_way_on_a_full_disk() {
    world(|world| {
        let [store, disk] = ["repository", "disk"].map(|name| SmallDisk::with_options(world, name, "size=32m"));
        let data = disk.0.join("data");
        let agent = world.agent("n1").backs_up_to(&Repository::new(world)).static_volume("data", &data).start();
        let dump = ["head", "-c", "3M", "/dev/urandom"];
        let block = json!({ "Schedule": "manual", "Dump": dump, "Load": ["dd", "of=/data/rows"], "Check": ["true"] });
        let job = writer("db", "data").group(|group| group["Backup"] = block);
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        world.floe(&["volume", "backup", "data"]).ok();
        store.leave_free(1 << 20);
        world.floe(&["volume", "backup", "data"]).fails(1, &["is full"]);
        world.floe(&["volume", "restore", "-yes", "data"]).ok();
        let is_kept = || fs::read_dir(&disk.0).unwrap().any(|entry| entry.unwrap().file_name().to_str().unwrap().starts_with(".floe"));
        assert!(is_kept());

        disk.leave_free(2 << 20);
        eventually("the kept data is deleted", || (!is_kept()).then_some(()));
        world.floe(&["volume", "restore", "-yes", "-undo", "data"]).fails(1, &["the replaced data is gone"]);
        world.floe(&["volume", "drill", "data"]).fails(1, &["too little for the jobs"]);
        world.floe(&["volume", "restore", "-yes", "data"]).fails(1, &["The data is still in"]);
        assert_eq!((data.join("rows").metadata().unwrap().len(), is_kept()), (3 << 20, false));
        run(world.program("umount", &["-l", store.0.to_str().unwrap(), disk.0.to_str().unwrap()])).ok();
    });
}

#[test]
fn the_old_backups_of_a_removed_stage_expire() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let stage = Project { stage: Some("qa".to_owned()), ..Project::new("shop", true, false) };
        cluster.sh(&stage, "floe deploy; floe volume backup data").ok();
        let restic = |arguments: &[&str]| cluster.repository.as_ref().unwrap().restic(world, arguments);
        let saved = || restic(&["snapshots", "--json", "--tag=floe-volume"]).json().as_array().unwrap().clone();
        let tags = saved()[0]["tags"].as_array().unwrap().iter().map(text).collect::<Vec<_>>().join(",");
        for tags in [tags.clone(), tags.replace(",temporary=true", "")] {
            restic(&["backup", "--time=2020-01-01 00:00:00", "--tag", &tags, world.file("old", "old").to_str().unwrap()]).ok();
        }
        for (line, left) in [("true", 3), ("floe stage remove -yes qa", 2)] {
            cluster.sh(&stage, &format!("{line}; floe volume repository prune")).ok();
            assert_eq!(saved().len(), left);
        }
    });
}

#[test]
fn a_database_without_a_backup_block_is_named_once() {
    world(|world| {
        let agent = world.start_agent("n1");
        let task =
            r#"driver = "docker"; config = { image = "127.0.0.1:1/postgres:17"; volume_driver = "local"; volumes = [ "db:/db" ]; };"#;
        let file = world.file("db.nix", format!("{{ job.db.group.db.task.db = {{ {task} }}; }}"));
        let warns = || world.floe(&["job", "run", "-detach", file.to_str().unwrap()]).stderr.contains("is not backed up");
        assert_eq!([warns(), warns()], [true, false]);
        agent.api().wait("it has its volume", "/v1/volumes/overview", |all| all[0]["UnsavedDatabase"].as_bool());
        assert_contains(&world.floe(&["doctor"]).stdout, &["the database in volume \"db\""]);
    });
}

#[test]
fn an_upgrade_whose_terminal_closes_starts_the_app_again() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = with_commands("sleep 20", LOAD, "");
        cluster.sh(&shop, "floe deploy").ok();
        let script = format!(
            "sed s/data:/newer:/ jobs.nix >new.nix; {FLOE} deploy -upgrade data new.nix >log & \
            until grep stopped log; do kill -0 $!; sleep 1; done; kill -HUP $!; wait $!"
        );
        cluster.sh(&shop, &script).fails(1, &["the terminal was closed"]);
        assert_eq!(cluster.sh(&shop, "floe job inspect shop").json()["Job"]["Stop"], false);
    });
}
