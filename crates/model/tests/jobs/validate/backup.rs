//! The `backup` block.

use super::problems;
use crate::generate::job_with;
use floe_model::{Job, Nanos, change::needs_replacement};
use serde_json::{Value, json};

fn with_block(block: Value) -> Job {
    let volumes = json!({"db": {"Type": "host", "Source": "data"}, "models": {"Type": "host", "Source": "models", "ReadOnly": true}});
    job_with(&[("/TaskGroups/0/Volumes", volumes), ("/TaskGroups/0/Backup", block)])
}

#[test]
fn an_empty_block_backs_up_daily_for_30_days() {
    let job = with_block(json!({}));
    assert_eq!(problems(&job), Vec::<String>::new());
    let (group, policy) = (&job.task_groups[0], job.task_groups[0].backup.as_ref().unwrap());
    assert_eq!((policy.schedule.as_str(), policy.keep_within()), ("@daily", Some(Nanos::from_hours(30 * 24))));
    assert_eq!(policy.covered(group, "web.front[0]").into_iter().map(|volume| volume.name).collect::<Vec<_>>(), ["data"]);

    let other = with_block(json!({"KeepDaily": 7, "Volumes": ["db"], "Before": ["/bin/dump"]}));
    assert_eq!(problems(&other), Vec::<String>::new());
    let policy = other.task_groups[0].backup.as_ref().unwrap();
    assert_eq!((policy.keep_within(), policy.task.as_str()), (None, "server"));
    assert_eq!(needs_replacement(&job, &other, "front"), None);
}

#[test]
fn mistakes_are_named() {
    let without_volumes = job_with(&[("/TaskGroups/0/Backup", json!({}))]);
    let blocks = [
        (json!({"Volumes": ["models"]}), "does not write a volume \"models\""),
        (json!({"Volumes": ["data"]}), "does not write a volume \"data\""),
        (json!({"Keep": "6m"}), "keep \"6m\" is not a time"),
        (json!({"Keep": "0d"}), "keep \"0d\" is not a time"),
        (json!({"Keep": "101y"}), "keep \"101y\" is not a time"),
        (json!({"Task": "db", "Before": ["x"]}), "task \"db\" is not in the group"),
        (json!({"Task": "server"}), "only apply to the before and after commands"),
        (json!({"After": [""]}), "after must be a program"),
        (json!({"Schedule": "manual", "TimeZone": "UTC"}), "time_zone has no effect"),
    ];
    for (job, part) in blocks.map(|(block, part)| (with_block(block), part)).into_iter().chain([(without_volumes, "nothing to back up")]) {
        let found = problems(&job);
        assert!(matches!(&found[..], [only] if only.starts_with("group \"front\" -> backup: ") && only.contains(part)), "{found:?}");
    }
}

fn csi(source: &str) -> Value {
    json!({"Type": "csi", "Source": source, "AccessMode": "single-node-writer", "AttachmentMode": "file-system"})
}

#[test]
fn a_block_covers_a_csi_volume_that_it_names_or_that_is_alone() {
    let host = json!({"Type": "host", "Source": "logs"});
    let read_only = json!({"Type": "host", "Source": "logs", "ReadOnly": true});
    for (volumes, block, expected) in [
        (json!({"db": csi("pg")}), json!({}), "pg"),
        (json!({"db": csi("pg"), "logs": read_only}), json!({}), "pg"),
        (json!({"db": csi("pg"), "logs": host}), json!({}), "logs"),
        (json!({"db": csi("pg"), "logs": host}), json!({"Volumes": ["db"]}), "pg"),
        (json!({"db": csi("pg"), "logs": host}), json!({"Volumes": ["db", "logs"]}), "logs pg"),
    ] {
        let job = job_with(&[("/TaskGroups/0/Volumes", volumes), ("/TaskGroups/0/Backup", block)]);
        assert_eq!(problems(&job), Vec::<String>::new());
        let group = &job.task_groups[0];
        let covered: Vec<_> = group.backup.as_ref().unwrap().covered(group, "").into_iter().map(|volume| volume.name).collect();
        assert_eq!(covered.join(" "), expected);
    }
    let mut device = csi("pg");
    device["AttachmentMode"] = json!("block-device");
    for (volumes, block, part) in [
        (json!({"db": device}), json!({}), "a block device has no files"),
        (json!({"db": csi("logs"), "logs": host}), json!({"Volumes": ["db", "logs"]}), "has the name of another volume"),
    ] {
        let found = problems(&job_with(&[("/TaskGroups/0/Volumes", volumes), ("/TaskGroups/0/Backup", block)]));
        assert!(found.iter().any(|problem| problem.contains(part)), "{found:?}");
    }
}

fn database(preset: &str, volumes: &[&str], env: Value, args: &[&str]) -> Job {
    let config = json!({"image": "db", "volume_driver": "local", "volumes": volumes, "args": args});
    let task = |key: &str| format!("/TaskGroups/0/Tasks/0/{key}");
    job_with(&[
        (&task("Driver"), json!("docker")),
        (&task("Config"), config),
        (&task("Env"), env),
        ("/TaskGroups/0/Backup", json!({"Database": preset})),
    ])
}

#[test]
fn a_preset_dumps_the_volume_that_has_the_data_directory() {
    let old_and_new = ["db:/var/lib/postgresql/data", "image:/var/lib/postgresql"];
    for (job, expected) in [
        (database("postgres", &old_and_new, json!({"PGDATA": "/var/lib/postgresql/data"}), &[]), "db"),
        (database("postgres", &["db:/pg", "image:/var/lib/postgresql/data"], json!({"PGDATA": "/pg/main/"}), &[]), "db"),
        (database("postgres", &["db:/var/lib/postgresql/data", "logs:/logs"], json!({}), &[]), "db"),
        (database("postgres", &["db:/var/lib/postgresql", "logs:/var/lib/postgresql-logs"], json!({}), &[]), "db"),
        (database("mysql", &["a:/var/log/mysql", "db:/var/lib/mysql"], json!({}), &[]), "db"),
        (database("mariadb", &["db:/data", "image:/var/lib/mysql"], json!({}), &["--datadir=/data/mysql"]), "db"),
        // A job that names no volume because it has only one is stored as before.
        (database("postgres", &["db:/var/lib/postgresql/data"], json!({}), &[]), ""),
    ] {
        assert_eq!(problems(&job), Vec::<String>::new());
        assert_eq!(job.task_groups[0].backup.as_ref().unwrap().dump_volume, expected);
    }
    let found = problems(&database("postgres", &old_and_new, json!({}), &[])).concat();
    for part in ["\"db\" at \"/var/lib/postgresql/data\"", "\"image\" at \"/var/lib/postgresql\"", "floe deploy -upgrade db"] {
        assert!(found.contains(part), "{found}");
    }
    let found = problems(&database("postgres", &["a:/a", "b:/b"], json!({}), &[])).concat();
    assert!(found.ends_with("name it in dump_volume. The task has \"a\" at \"/a\" and \"b\" at \"/b\""), "{found}");
}
