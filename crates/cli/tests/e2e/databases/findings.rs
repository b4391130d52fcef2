//! What backups, loads and deploys say about a database, and dumps from a file.

use super::{DUMP, LOAD, with_commands};
use crate::{
    app_sequences::project::{Cluster, Project},
    volume_backups::fixtures::assert_contains,
    world::world,
};

#[test]
fn warnings_and_the_first_error_reach_the_user() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let warn = |text: &str, command: &str| format!("echo noise >&2; echo floe-warning: {text} >&2; {command}");
        let shop = with_commands(&warn("lacks a setting", DUMP), &warn("lacks a role", LOAD), "");
        cluster.sh(&shop, "floe deploy").ok();
        cluster.database(&shop).insert("good");
        let backup = cluster.sh(&shop, "floe volume backup data").fails(0, &["lacks a setting"]);
        assert!(!backup.contains("noise"), "{backup}");
        assert_contains(&cluster.sh(&shop, "floe volume status data").ok(), &["Backup Warning", "lacks a setting"]);
        cluster.sh(&shop, "floe volume restore -yes data").fails(0, &["lacks a role"]);

        let long = "echo ERROR: function unaccent does not exist >&2; seq 5000 >&2; exit 3";
        let line = "floe deploy; floe volume restore -yes data";
        cluster
            .sh(&with_commands(DUMP, long, ""), line)
            .fails(1, &["exit code 3: ERROR: function unaccent does not exist 1 ... 4999 5000"]);
        cluster.sh(&shop, "floe volume restore -yes -ignore-errors data").fails(1, &["only a preset can ignore errors"]);
        cluster.sh(&shop, "floe deploy -ignore-errors").fails(1, &["is for -upgrade and -from"]);
    });
}

#[test]
fn a_dump_from_a_file_is_loaded_and_never_taken_for_the_latest_backup() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let plain = Project::new("shop", true, false);
        let shop = with_commands(DUMP, LOAD, "keep_last = 1;");
        cluster.sh(&plain, "floe deploy; echo x | floe volume restore -yes -file - data").fails(1, &["no job could load a dump"]);
        cluster.sh(&shop, "floe deploy").ok();
        let saved = cluster.database(&shop).insert("good");
        cluster.sh(&shop, "floe volume backup data; seq 500000 >dump; floe volume restore -file dump data").fails(1, &["Add -yes"]);
        cluster.sh(&shop, "floe volume restore -yes -file /dev/null data").fails(1, &["is empty"]);
        cluster.sh(&shop, "floe volume restore -yes -file missing data").fails(1, &["read missing"]);
        assert_eq!(cluster.database(&shop).rows, saved);

        assert_contains(&cluster.sh(&shop, "floe volume restore -yes -file dump data").ok(), &["a dump from a file"]);
        assert_eq!(cluster.database(&shop).rows.lines().count(), 500_000);
        cluster.sh(&shop, "printf piped | floe volume restore -yes -file - data").ok();
        assert_eq!(cluster.database(&shop).rows, "piped");
        let uploads = cluster.sh(&shop, &format!("find {} -name 'shop.*'", cluster.agent.data().display())).ok();
        assert_eq!(uploads, "", "no dump stays on the server");

        let listed = |flag: &str| cluster.sh(&shop, &format!("floe volume backups -json {flag}")).json().as_array().unwrap().len();
        cluster.sh(&shop, "floe volume repository prune; floe volume restore -yes data").ok();
        assert_eq!((cluster.database(&shop).rows, listed(""), listed("-all")), (saved, 1, 3));
        cluster.sh(&shop, "floe volume backup data; floe volume repository prune").ok();
        assert_eq!(listed("-all"), 1);
        let snapshots = cluster.repository.as_ref().unwrap().restic(world, &["snapshots", "--json"]).ok();
        assert!(!snapshots.contains("offers="), "{snapshots}");
    });
}

#[test]
fn a_scratch_task_that_ends_shows_its_output() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let shop = with_commands("echo rows", "sleep 99", "");
        cluster.sh(&shop, "floe deploy").ok();
        let script = "sed 's/data:/newer:/; s/cd .data && touch/echo these files are of another version; exit 1;/' jobs.nix >new.nix; \
                      floe deploy -upgrade data new.nix 2>&1";
        let outcome = cluster.sh(&shop, script);
        assert_eq!(outcome.code, Some(1));
        assert_contains(&outcome.stdout, &["| these files are of another version", "nothing was upgraded"]);
    });
}

#[test]
fn a_deploy_and_a_job_run_warn_if_the_image_lacks_the_tools() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let extra = r#"job.db.group.db.backup.database = "sqlite";"#.to_owned();
        let shop = Project { extra, ..Project::new("shop", false, false) };
        cluster.sh(&shop, "floe deploy").fails(0, &["may fail", "sqlite3"]);
        cluster.sh(&shop, "floe job run -job db jobs.nix").fails(0, &["may fail", "sqlite3"]);
    });
}

#[test]
fn an_empty_volume_beside_data_in_the_images_own_is_named() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let extra = r#"job.db.group.db.backup.schedule = "manual";"#.to_owned();
        let shop = Project { extra, path: "/data/spool", ..Project::new("shop", true, false) };
        // The migration would write to the volume.
        let deploy = "floe deploy -job db";
        let warning = "is empty, while task \"db\" has data in its image's VOLUME \"/data\"";
        for line in [deploy, "floe volume backup data"] {
            let outcome = cluster.sh(&shop, line);
            assert!(outcome.code == Some(0) && !outcome.stderr.contains(warning), "{}", outcome.stderr);
        }
        cluster.database(&shop).insert("mail");
        cluster.sh(&shop, deploy).fails(0, &[warning]);
        cluster.sh(&shop, "floe volume backup data").fails(0, &[warning]);
    });
}

#[test]
fn compose_takes_the_files_name_for_the_dumped_volume() {
    world(|world| {
        let cluster = Cluster::start(world, true);
        let wiki = Project { has_dumps: true, ..Project::new("wiki", true, true) };
        for name in ["data", "wiki_data"] {
            let edit =
                format!("s/schedule: manual,/& dump_volume: {name},/; s/^volumes: {{/& logs: ,/; 0,/'data:.data'/s//&, 'logs:\\/logs'/");
            let line = format!("sed -i \"{edit}\" compose.yaml; floe deploy >&2; floe job inspect wiki-db");
            assert_eq!(cluster.sh(&wiki, &line).json()["Job"]["TaskGroups"][0]["Backup"]["DumpVolume"], "wiki_data");
        }
    });
}
