//! A live backup of a volume in which the node finds a database, although no block names one.

use super::{
    backups,
    fixtures::{Repository, assert_contains, wait_for_start, writer},
};
use crate::{
    command::run,
    world::{World, world},
};
use serde_json::{Value, json};
use std::{fs, path::Path, time::SystemTime};

fn sqlite(world: &World, file: &Path, sql: &str) -> String {
    let output = run(world.program("sqlite3", &[file.to_str().unwrap(), sql])).ok();
    std::os::unix::fs::chown(file, Some(65_534), Some(65_534)).unwrap();
    output
}

fn last_consistency(world: &World, volume: &str) -> Value {
    backups(world, volume).iter().max_by_key(|backup| backup["Time"].to_string()).unwrap()["Consistency"].clone()
}

#[test]
fn a_database_in_use_is_dumped_or_saved_with_its_tasks_stopped() {
    world(|world| {
        let data = world.dir().join("data");
        let agent = world.agent("n1").backs_up_to(&Repository::new(world)).static_volume("data", &data).start();
        let job = writer("app", "data").group(|group| group["Backup"] = json!({ "Schedule": "manual" }));
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        let back_up = || {
            world.floe(&["volume", "backup", "data"]).ok();
            (last_consistency(world, "data"), fs::read_to_string(data.join("starts")).unwrap().lines().count())
        };

        // A database that nothing writes is a file like any other.
        let file = data.join("app.db");
        sqlite(world, &file, "CREATE TABLE t (v); INSERT INTO t VALUES ('first')");
        fs::File::open(&file).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(back_up(), (json!("live"), 1));

        sqlite(world, &file, "INSERT INTO t VALUES ('second')");
        assert_eq!(back_up(), (json!("dump"), 1));
        assert_contains(&world.floe(&["volume", "drill", "data"]).ok(), &["passed its check"]);
        sqlite(world, &file, "DELETE FROM t");
        world.floe(&["volume", "restore", "-yes", "data"]).ok();
        assert_eq!(sqlite(world, &file, "SELECT group_concat(v) FROM t"), "first,second\n");
        wait_for_start(&agent, &job, 2);

        // No preset saves a LevelDB.
        fs::create_dir(data.join("queue")).unwrap();
        ["CURRENT", "LOCK"].iter().for_each(|name| fs::write(data.join("queue").join(name), "").unwrap());
        assert_eq!(back_up().0, json!("stop"));
        wait_for_start(&agent, &job, 3);
    });
}

#[test]
fn a_copy_during_which_a_database_was_written_fails_and_is_not_offered() {
    world(|world| {
        let data = world.dir().join("data");
        let agent = world.agent("n1").backs_up_to(&Repository::new(world)).static_volume("data", &data).start();
        // The database appears after the node's search. Its time is that of a write during the copy.
        let before = "sqlite3 /data/app.db 'CREATE TABLE IF NOT EXISTS t (v)' && touch -d '1 minute' /data/app.db";
        let job =
            writer("app", "data").group(|group| group["Backup"] = json!({ "Schedule": "manual", "Before": ["/bin/sh", "-c", before] }));
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        world.floe(&["volume", "backup", "data"]).fails(1, &["app.db", "was written while it was copied"]);
        assert_eq!(backups(world, "data"), [json!(null); 0]);
        world.floe(&["volume", "backup", "data"]).ok();
        assert_eq!(last_consistency(world, "data"), json!("stop"));
    });
}
