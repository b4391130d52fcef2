//! Releases and their data. `app_sequences` has the refusals.

use crate::{
    app_sequences::project::{Cluster, Project},
    command::Running,
    volume_backups::fixtures::assert_contains,
    world::{eventually, world},
};
use std::fs;

#[test]
fn an_app_that_gets_its_name_brings_its_data_along() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let old = Project::new("shop", false, false);
        cluster.sh(&old, "floe deploy; floe volume backup data").ok();
        let rows = cluster.database(&old).insert("after the backup");
        let named = Project { is_named: true, ..old.clone() };
        for line in ["floe deploy", "floe job run jobs.nix"] {
            cluster.sh(&named, line).fails(1, &["floe app remove -namespace default shop", "-from default", "-leave data"]);
        }
        let deploy = "floe deploy -from default";
        cluster.sh(&named, deploy).fails(1, &["still writes volume"]);
        let switch = format!("floe app remove -yes -namespace default shop; floe system gc; {deploy}");
        cluster.sh(&Project { is_broken: true, ..named.clone() }, &switch).fails(2, &[]);
        assert_eq!(cluster.database(&named).rows, rows);

        // The old app serves again, so the first attempt's copy is out of date.
        cluster.sh(&named, "floe app remove -yes").ok();
        cluster.sh(&old, "floe deploy").fails(1, &["no successful release", "-delete-data -namespace shop shop"]);
        cluster.sh(&old, "floe deploy -leave data").ok();
        assert_eq!(cluster.database(&old).schema, [1]);
        let rows = cluster.database(&old).insert("after the first attempt");
        cluster.sh(&named, &switch).fails(1, &["its own copy", "first run floe app remove -delete-data -namespace shop shop"]);
        cluster.sh(&named, "floe deploy").fails(1, &["would start without volume"]);
        cluster.sh(&named, &format!("floe app remove -yes -delete-data; {deploy}; {deploy}; floe deploy")).ok();
        cluster.sh(&old, "floe deploy").fails(1, &["would start without volume", "in namespace \"shop\""]);
        cluster.sh(&named, "floe app remove -yes -delete-data -namespace default shop").ok();
        assert_eq!(cluster.database(&named).rows, rows);
    });
}

#[test]
fn a_compose_secret_that_turns_empty_is_refused() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let shop = Project { extra: "environment: ['TOKEN=${TOKEN}', 'MODE=${MODE}']".to_owned(), ..Project::new("shop", true, true) };
        cluster.sh(&shop, "export TOKEN=hidden MODE=fast; floe deploy").ok();
        for (token, is_named) in [("other", false), ("", true)] {
            let plan = cluster.sh(&shop, &format!("export TOKEN={token} MODE=; floe deploy -dry-run"));
            let named = ["web: the secret TOKEN had a value", "secret MODE"].map(|text| plan.stderr.contains(text));
            assert_eq!((plan.code, named), (Some(is_named.into()), [is_named, false]), "{plan:#?}");
        }
    });
}

#[test]
fn a_backup_waits_for_the_migration_and_a_snapshot_follows() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let keeping = |version, keep| Project {
            version,
            extra: format!(r#"job.db.group.db.backup = {{ consistency = "stop"; schedule = "manual"; keep = "{keep}"; }};"#),
            ..Project::new("shop", true, false)
        };
        cluster.sh(&keeping(1, "1d"), "floe deploy").ok();
        let shop = keeping(2, "9d");
        let hold = cluster.database(&shop).directory.join("hold");
        fs::write(&hold, "on").unwrap();
        cluster.sh(&shop, "floe deploy -detach").ok();
        let api = cluster.agent.api();
        api.wait("the migration runs", "/v1/job/migrate/allocations?namespace=shop", |all| {
            all.as_array()?.iter().any(|alloc| alloc["ClientStatus"] == "running").then_some(())
        });
        let backup = Running::start(world.command(&["volume", "backup", "-namespace", "shop", "data"]));
        backup.wait_for("waiting for a migration");
        fs::write(&hold, "").unwrap();
        assert!(backup.wait().success());
        cluster.sh(&shop, "floe releases status -monitor; floe rollback -yes").ok();
        assert_eq!(cluster.database(&shop).schema, [1, 2]);
        assert_eq!(api.get("/v1/job/db?namespace=shop")["TaskGroups"][0]["Backup"]["Keep"], "9d");
        let snapshots = || cluster.repository.as_ref().unwrap().restic(world, &["snapshots", "--json"]).ok();
        assert_contains(&snapshots(), &["release=shop%2F2"]);
        cluster.sh(&keeping(3, "9d"), "floe deploy").ok();
        eventually("a snapshot follows", || snapshots().contains("file=floe-migration-").then_some(()));
    });
}

#[test]
fn a_job_waits_for_the_node_of_its_restored_copy() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = Project::new("shop", true, false);
        cluster.sh(&shop, "floe deploy").ok();
        let rows = cluster.database(&shop).insert("saved");
        cluster.sh(&shop, "floe volume backup data; floe volume restore -to copy data; floe node eligibility -disable -self").ok();
        world.agent("n2").client_of(&cluster.agent).start();
        let copy = Project { job: "other".to_owned(), volume: "copy".to_owned(), ..shop };
        let waiting = cluster.sh(&copy, "floe deploy -prune -leave data");
        assert_contains(&waiting.stdout, &["it was restored on node n1"]);
        cluster.sh(&copy, "floe node eligibility -enable -self; floe releases status -monitor").ok();
        let database = cluster.database(&copy);
        assert_eq!((database.rows, database.schema), (rows, vec![1, 1]));
    });
}

#[test]
fn a_rollback_leaves_a_project_on_the_node_of_its_data() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let wiki = Project::new("wiki", true, true);
        cluster.sh(&wiki, "floe deploy -dry-run; floe deploy").ok();
        let rows = cluster.database(&wiki).insert("moved");
        world.agent("n2").client_of(&cluster.agent).start();
        let moved = Project { version: 2, ..wiki };
        cluster
            .sh(&moved, "floe app remove -yes; floe job stop wiki-migrate; floe volume move wiki_data n2; floe deploy; floe rollback -yes")
            .ok();
        assert_eq!(cluster.database(&moved).rows, rows);
    });
}

#[test]
fn a_failed_release_ends_with_what_is_down() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let shop = Project { extra: "job.db.group.db.backup.schedule = \"manual\";".to_owned(), ..Project::new("shop", true, false) };
        cluster.sh(&shop, "floe deploy").ok();
        let broken = Project { version: 2, extra: r#"job.db.group.db.restart.delay = "1s";"#.to_owned(), ..shop.clone() };
        let output = cluster.sh(&broken, "sed -i 's/exec sleep 86400/false/' jobs.nix; floe deploy").stdout;
        assert!(output.ends_with("Down now: db. Bring back release 1 with: floe rollback -namespace shop shop\n"), "{output}");
        cluster.sh(&shop, "floe rollback -namespace shop shop -yes").ok();

        let mistyped = Project { path: "/elsewhere", ..shop };
        cluster.sh(&mistyped, "floe deploy -leave data").ok();
        // Longer than a problem takes to open. The VOLUME has only empty files.
        std::thread::sleep(std::time::Duration::from_secs(5));
        assert!(!cluster.agent.api().get("/v1/problems?namespace=shop").to_string().contains("volume-bypassed"));
        cluster.database(&mistyped).insert("stray");
        cluster
            .agent
            .api()
            .wait("the problem opens", "/v1/problems?namespace=shop", |all| all.to_string().contains("volume-bypassed").then_some(()));
    });
}

#[test]
fn the_volume_of_a_failed_release_does_not_block_the_way_back() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let shop = Project { extra: r#"job.db.group.db.restart.delay = "1s";"#.to_owned(), ..Project::new("shop", true, false) };
        cluster.sh(&shop, "floe deploy").ok();
        let rows = cluster.database(&shop).insert("kept");
        let fail = |project: &Project, mounts: &str| {
            let edit = format!(r#"/job.db.group.db.task/ {{ s/exec sleep 86400/false/; s,"data:/data",{mounts}, }}"#);
            cluster.sh(project, &format!("sed -i '{edit}' jobs.nix; floe deploy -leave data")).fails(2, &[]);
        };
        for (mounts, volume) in [(r#""data:/data" "extra:/extra""#, "extra"), (r#""newer:/data""#, "newer")] {
            fail(&shop, mounts);
            let back = cluster.sh(&shop, "floe rollback -yes 2>&1").ok();
            assert_contains(&back, &[&format!("without volume {volume:?}, which no successful release has used")]);
            assert_eq!(cluster.database(&shop).rows, rows);
        }

        let reverting = Project { extra: format!("{} job.db.update.auto_revert = true;", shop.extra), ..shop };
        fail(&reverting, r#""data:/data" "third:/extra""#);
        cluster.sh(&reverting, "floe releases status -monitor").ok();
        assert_contains(&cluster.sh(&reverting, "floe deploy 2>&1").ok(), &["without volume \"third\""]);
        assert_eq!(cluster.database(&reverting).rows, rows);
    });
}

#[test]
fn a_task_with_a_secret_keeps_running_while_its_new_image_is_missing() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let extra = r#"job.db.secret.app = { provider = "nomad"; path = "nomad/apps/shop"; };"#.to_owned();
        let shop = Project { extra, ..Project::new("shop", false, false) };
        crate::keyring::wait_keys_settled(&cluster.agent);
        cluster.sh(&shop, "floe var set nomad/apps/shop KEY=a; floe deploy").ok();
        let before = cluster.databases(&shop);
        cluster.sh(&shop, "sed -i 's,/app\",/absent\",' jobs.nix; floe deploy -detach").ok();
        cluster
            .agent
            .api()
            .wait("the pull fails", "/v1/job/db/allocations", |all| all.to_string().contains("it keeps running").then_some(()));
        assert_eq!(cluster.databases(&shop), before);
    });
}

#[test]
fn a_new_volume_gets_the_migration_and_a_renamed_job_needs_prune() {
    world(|world| {
        let cluster = Cluster::start(world, false);
        let shop = Project::new("shop", true, false);
        // As with a real database, only its job has the volume.
        let deploy = r#"sed -i '/job.migrate/s,task ".*],task "true" [ ],' jobs.nix; floe deploy"#;
        let runs = || cluster.agent.api().get("/v1/job/migrate/allocations?namespace=shop").as_array().unwrap().len();
        cluster.sh(&shop, deploy).ok();
        cluster.sh(&Project { job: "pg".to_owned(), ..shop.clone() }, deploy).fails(1, &["would both write", "-prune"]);
        assert_eq!(runs(), 1);
        let shop = Project { volume: "new".to_owned(), ..shop };
        cluster.sh(&shop, &format!("{deploy} -leave data; floe deploy")).ok();
        assert_eq!(runs(), 2);
        cluster
            .sh(&shop, &format!("floe app remove -yes; floe job stop -purge -yes db; floe volume delete -force new; {deploy}; floe deploy"))
            .ok();
        assert_eq!(runs(), 3);
    });
}

#[test]
fn the_only_copy_of_a_volume_is_deleted_only_by_force() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = Project::new("shop", true, false);
        cluster.sh(&shop, "floe deploy; floe volume backup data; floe volume restore -to saved data; floe volume backup saved").ok();
        cluster.sh(&shop, "floe volume restore -to unsaved data; floe volume delete saved").ok();
        cluster.sh(&shop, "floe volume delete unsaved").fails(1, &["is the only copy of its files", "it has no backup", "-force"]);
        cluster.sh(&shop, "floe volume backup unsaved").ok();
        std::fs::write(cluster.agent.data().join("named_volumes/shop/unsaved/later"), "row").unwrap();
        cluster.sh(&shop, "floe volume delete unsaved").fails(1, &["may lack later writes", "-force"]);
        cluster.sh(&shop, "floe volume delete -force unsaved").ok();

        // The jobs start empty on another node, so the backup lacks the first node's last writes.
        world.agent("n2").client_of(&cluster.agent).start();
        let purge = "floe app remove -yes; floe job stop -purge -yes db; floe job stop -purge -yes migrate";
        cluster.sh(&shop, &format!("{purge}; floe node eligibility -disable -self; floe deploy")).ok();
        cluster.sh(&shop, "floe volume delete -node n1 data").fails(1, &["not moved to the volume of that name on node n2", "-force"]);
        assert!(cluster.agent.data().join("named_volumes/shop/data/schema").exists());
    });
}
