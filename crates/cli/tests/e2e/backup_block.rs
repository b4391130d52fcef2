//! A group's `backup` block, and what a hold does to batch and system jobs.

use crate::{
    api::{id, text},
    volume_backups::fixtures::{Repository, assert_contains, wait_for_start, writer},
    world::world,
};
use serde_json::json;

#[test]
fn block_is_validated_updates_in_place_and_reports_a_missing_repository() {
    world(|world| {
        let agent = world.agent("n1").static_volume("data", &world.dir().join("data")).start();
        let api = agent.api();
        for (block, message) in [
            ("schedule = \"nightly\"", "backup: schedule: invalid cron"),
            ("keep = \"6m\"", "keep \"6m\" is not a time"),
            ("volumes = [\"other\"]", "does not write a volume \"other\""),
            ("task = \"other\"\nbefore = [\"/bin/true\"]", "task \"other\" is not in the group"),
            ("consistency = \"frozen\"", "live, stop, snapshot"),
        ] {
            let volume = "volume \"data\" {\ntype = \"host\"\nsource = \"data\"\n}";
            let task = "task \"t\" {\ndriver = \"exec\"\nconfig {\ncommand = \"/bin/true\"\n}\n}";
            let file = world.file("db.hcl", format!("job \"db\" {{\ngroup \"g\" {{\n{volume}\nbackup {{\n{block}\n}}\n{task}\n}}\n}}\n"));
            world.floe(&["job", "run", "-detach", file.to_str().unwrap()]).fails(1, &[message]);
        }

        let job = writer("db", "data");
        api.submit(&job);
        let alloc = id(&wait_for_start(&agent, &job, 1));
        api.submit(&job.group(|g| g["Backup"] = json!({ "Schedule": "* * * * * * *" })));
        let updated = api.wait_alloc(&alloc, "it is updated in place", |alloc| alloc["Job"]["Version"] == 1);
        assert_eq!((&updated["DesiredStatus"], &updated["Job"]["TaskGroups"][0]["Backup"]["Keep"]), (&json!("run"), &json!("30d")));

        let problem = api.wait("the failed backup is a problem", "/v1/problems", |problems| {
            problems.as_array()?.iter().find(|problem| problem["Kind"] == "backup-failed").cloned()
        });
        assert_contains(text(&problem["Summary"]), &["host volume \"data\" on node n1"]);
        assert_contains(&problem["Cause"].to_string(), &["repository"]);
    });
}

#[test]
fn batch_and_system_jobs_run_again_after_a_hold() {
    world(|world| {
        let mut builder = world.agent("n1").backs_up_to(&Repository::uninitialized(world));
        let kinds = ["batch", "system"];
        for kind in kinds {
            builder = builder.static_volume(kind, &world.dir().join(kind));
        }
        let agent = builder.start();
        for kind in kinds {
            let job = writer(kind, kind).kind(kind);
            agent.api().submit(&job);
            let first = wait_for_start(&agent, &job, 1);
            world.floe(&["volume", "backup", "-consistency", "stop", kind]).ok();
            let second = wait_for_start(&agent, &job, 2);
            assert_eq!((&second["NodeID"], &second["RescheduleTracker"]), (&first["NodeID"], &json!(null)));
            if kind == "system" {
                assert_eq!(second["ID"], first["ID"]);
                continue;
            }
            let stopped = agent.api().alloc(&id(&first));
            assert_eq!((&stopped["ClientStatus"], &stopped["NextAllocation"]), (&json!("complete"), &second["ID"]));
            assert_contains(text(&stopped["DesiredDescription"]), &["stopped because", "is held by backup"]);
        }
    });
}
