//! `floe deploy`, `releases` and `rollback`, and declared apps.

use super::{Project, node};
use crate::{
    api::text,
    cluster::{leader, three_servers_with},
    command::Running,
    job::{seconds, web},
    keyring::kek,
    volume_backups::fixtures::{Repository, assert_contains, wait_for_start, writer},
    world::{eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::json;

const BAD_SQL: &str = "-var v=2 -var 'sql=echo bad SQL >&2; exit 3'";

#[test]
fn failed_migration_is_shown_and_changes_nothing() {
    world(|world| {
        let app = Project::deployed(world);
        let first = app.serving("1 a");
        assert_contains(&app.floe("deploy").ok(), &["unchanged, and has run"]);
        app.floe("job plan jobs.nix").ok();
        for runs in ["12", "122"] {
            app.fails(&format!("deploy {BAD_SQL}"), &["| bad SQL", "migration \"migrate\"", "Not changed: report, web."]);
            assert_eq!((app.runs().as_str(), app.version("report")), (runs, json!("1")));
        }
        app.agent.api().wait_problem_text("release-failed", Some("Release 4"));
        app.floe("deploy -job web -var v=2").fails(1, &["whose last run has not succeeded"]);
        app.floe("job revert migrate 0").ok();
        assert_eq!((app.serving("1 a"), app.version("web")), (first, json!("1")));

        app.floe("deploy -var v=3").ok();
        app.serving("3 a");
        app.agent.api().wait_problem_text("release-failed", None);
        app.fails(&format!("deploy {BAD_SQL}"), &[]);
        app.floe("job revert web 0").ok();
        app.serving("1 a");
    });
}

#[test]
fn reverted_migration_starts_no_version_from_job_run() {
    world(|world| {
        let app = Project::deployed(world);
        app.floe(&format!("job run -detach {BAD_SQL} jobs.nix")).ok();
        app.floe("job revert migrate 0").fails(1, &["revert or stop \"web\" first"]);
        app.floe("job revert web 0").ok();
        app.floe("job revert migrate 0").ok();
        app.serving("1 a");
    });
}

#[test]
fn rollback_needs_no_source_and_takes_all_jobs() {
    world(|world| {
        let app = Project::deployed(world);
        app.floe("rollback -yes").fails(1, &["no earlier"]);
        assert_contains(&app.floe("deploy -var v=2 -var report=no").stderr, &["\"report\" is no longer in the file"]);
        assert_contains(&app.floe("deploy -var v=3 -var report=no -prune").ok(), &["report: stopped"]);
        app.floe("rollback").fails(1, &["-yes"]);
        let reader = app.token("reader", "namespace \"default\" { policy = \"read\" }");
        app.floe(&format!("{reader} rollback -yes")).fails(1, &["Permission denied"]);

        std::fs::remove_file(world.dir().join("app/jobs.nix")).unwrap();
        app.floe("system gc").ok();
        app.agent.kill();
        app.agent.start();
        assert_contains(&app.floe("rollback -yes web").ok(), &["Data is not rolled back", "rollback to release 2"]);
        app.serving("2 a");
        assert_eq!((app.runs().as_str(), &app.agent.api().get("/v1/job/report")["Stop"]), ("123", &json!(false)));
        let listed = app.floe(&format!("{reader} releases -json web")).json();
        assert_eq!(["Number", "Restores", "Person"].map(|field| listed[0][field].clone()), [json!(4), json!(2), json!("ci")]);
        assert!(!listed.to_string().contains("TaskGroups"));
    });
}

#[test]
fn another_project_is_not_taken_for_the_app() {
    world(|world| {
        let app = Project::deployed(world);
        app.floe("deploy -job web").ok();
        for arguments in ["", "{ pkgs }:"] {
            let task = r#"task.t = { driver = "exec"; config.command = "/bin/true"; };"#;
            world.file("app/jobs.nix", format!("{arguments} {{ job.forum.group.web.{task} }}"));
            app.floe("rollback -yes").fails(1, &["name the app"]);
        }
    });
}

#[test]
fn project_finds_its_app_without_one_of_its_jobs() {
    world(|world| {
        let app = Project::deployed(world);
        world.file("app/jobs.nix", r#"{ job.web.group.g.task.t = { driver = "exec"; config.command = "/bin/true"; }; }"#);
        assert!(app.floe("releases status").ok().contains("migrate"));
    });
}

#[test]
fn release_outlives_the_command_and_the_leader() {
    world(|world| {
        let key = kek(world, "a.kek");
        let servers = three_servers_with(world, |c| c["keyring"] = json!({ "file": { "path": key } }));
        let old = leader(&servers, &servers[0]);
        let other = servers.iter().find(|server| server.name() != old.name()).unwrap();
        world.agent("n1").static_volume("data", &world.dir().join("data")).client_of(other).start();
        let app = Project::new(world, other.clone());

        let deploy = app.hold(1);
        app.floe("deploy -var v=2").fails(1, &["is running its migration"]);
        let same = Running::start(app.command("deploy"));
        same.wait_for("already running");
        deploy.signal(Signal::SIGINT);
        assert_eq!(deploy.wait().code(), Some(130));
        old.kill();
        app.resume();
        assert!(same.wait().success(), "{}", same.stdout());
        app.serving("1 a");
        assert_eq!(app.runs(), "1");
        old.start();
    });
}

#[test]
fn hanging_migration_is_cancelled_and_retried() {
    world(|world| {
        let app = Project::deployed(world);
        let deploy = app.hold(2);
        app.floe("releases cancel").ok();
        assert_eq!((deploy.wait().code(), app.version("web")), (Some(2), json!("1")));
        app.resume();
        app.floe("releases retry").ok();
        app.serving("2 a");
        assert_eq!(app.runs(), "122");
    });
}

#[test]
fn failing_check_shows_its_current_cause() {
    world(|world| {
        let app = Project::new(world, node(world).start());
        let job = web("site").script("sleep 2; exec busybox httpd -f -p 8080 -h /local").with_service("site", &[]);
        let check = json!([{ "Type": "http", "Path": "/nope", "Interval": seconds(1), "Timeout": seconds(1) }]);
        world.file("app/site.json", json!({ "Job": job.group(|g| g["Services"][0]["Checks"] = check).json() }).to_string());
        let deploy = Running::start(app.command("deploy site.json"));
        assert!(!deploy.wait_for("HTTP status 404").contains("Unhealthy"));
        app.floe("releases cancel site").ok();
        deploy.wait();
    });
}

#[test]
fn renamed_database_keeps_its_data_without_a_warning() {
    world(|world| {
        let app = Project::new(world, node(world).start());
        for name in ["db", "pg"] {
            world.file(&format!("app/{name}.json"), json!({ "Job": writer(name, "data").json() }).to_string());
        }
        let steps = [("deploy db.json", "db"), ("deploy -app db -prune pg.json", "pg"), ("rollback -yes db", "db")];
        for (starts, (line, name)) in (1..).zip(steps) {
            assert!(!app.floe(line).fails(0, &[]).contains("at the same time"), "{line}");
            wait_for_start(&app.agent, &writer(name, "data"), starts);
        }
    });
}

#[test]
fn restore_names_the_migration_that_it_interrupts() {
    world(|world| {
        let app = Project::deployed(world);
        app.floe("operator snapshot save before.snap").ok();
        let deploy = app.hold(2);
        let allocs = app.agent.api().get("/v1/job/migrate/allocations");
        let migration = allocs.as_array().unwrap().iter().max_by_key(|alloc| alloc["CreateIndex"].as_u64()).unwrap();
        let dir = app.agent.data().join("alloc").join(text(&migration["ID"]));
        assert!(dir.exists());
        app.floe("operator snapshot restore before.snap").fails(0, &["interrupts migration \"migrate\""]);
        assert_eq!(deploy.wait().code(), Some(2));
        eventually("the node has removed the migration", || (!dir.exists()).then_some(()));
        app.serving("1 a");
    });
}

#[test]
fn batch_pipeline_has_no_migration() {
    world(|world| {
        let app = Project::new(world, node(world).start());
        let jobs = r#"let step = { type = "batch"; group.g.task.t = { driver = "exec"; config = { command = "sleep"; args = [ "10000" ]; }; }; };
          in { job.extract = step; job.load = step // { depends_on.job = "extract"; }; }"#;
        world.file("app/jobs.nix", jobs);
        for _ in 0..2 {
            app.floe("deploy").ok();
        }
        let api = app.agent.api();
        assert_eq!(api.get("/v1/job/extract")["Release"]["Migration"], false);
        assert_eq!((&api.get("/v1/job/load")["Version"], api.get("/v1/job/load/allocations")), (&json!(0), json!([])));
    });
}

#[test]
fn backup_precedes_the_migration() {
    world(|world| {
        let app =
            Project::new(world, node(world).backs_up_to(&Repository::new(world)).static_volume("db", &world.dir().join("db")).start());
        let db = writer("db", "db");
        app.agent.api().submit(&db.clone().group(|g| g["Disconnect"] = json!({ "LostAfter": 0 })));
        wait_for_start(&app.agent, &db, 1);
        world.file("app/jobs.nix", include_str!("jobs.nix").replace("migrate.type", "migrate.depends_on.job = \"db\"; migrate.type"));
        app.floe("deploy -backup").fails(1, &["has no volume that is backed up"]);

        let block =
            json!({ "Schedule": "manual", "Before": ["/bin/sh", "-c", "test ! -e /data/broken || { cat /data/broken >&2; exit 1; }"] });
        app.agent.api().submit(&db.group(|g| g["Backup"] = block));
        app.floe("deploy -backup").ok();
        let recorded = app.floe("releases status -json").json()["Backups"][0]["SnapshotID"].clone();
        assert_eq!(text(&recorded)[..8], text(&app.floe("volume backups -json db").json()[0]["ID"])[..8]);
        world.file("db/broken", "card-4111");
        app.fails("deploy -backup -var v=2", &["no backup of", "The before command failed"]);
        assert!(!app.floe("releases -json").ok().contains("card-4111"), "the release quotes the task's output");
        let reader = app.token("reader", r#"namespace "default" { policy = "read" }"#);
        let of_logs = app.token("logs", r#"namespace "default" { capabilities = ["host-volume-read", "read-job", "read-logs"] }"#);
        for line in ["volume status db", "operator api /v1/volumes/overview", "operator api /v1/volumes/operations"] {
            assert_contains(&app.floe(&format!("{line} {of_logs}")).ok(), &["card-4111"]);
            let shown = app.floe(&format!("{line} {reader}")).ok();
            assert!(shown.contains("needs read-logs") && !shown.contains("card-4111"), "{shown}");
        }
        assert_eq!(app.runs(), "1");
    });
}

#[test]
fn declared_app_is_released_and_a_failure_is_not_repeated() {
    world(|world| {
        let app = Project::new(world, node(world).start());
        let reconcile = || app.floe("job reconcile -owner me -prune .");
        assert_contains(&reconcile().ok(), &["release 1 of app \"web\"", "3 created"]);
        app.floe("releases status -monitor").ok();
        assert_contains(&reconcile().ok(), &["3 unchanged"]);

        world.file("app/jobs.nix", include_str!("jobs.nix").replace("v ? \"1\"", "v ? \"2\"").replace("sql ? \"true\"", "sql ? \"false\""));
        reconcile().ok();
        app.fails("releases status -monitor", &["release 2 failed"]);
        for line in ["deploy -dry-run -take-over web", "rollback -yes"] {
            app.floe(line).fails(0, &["is declared by \"me\""]);
        }
        app.floe("job reconcile -owner me -dry-run .").fails(255, &[]);
        let again = reconcile();
        assert!(again.code != Some(0) && format!("{again:?}").contains("floe releases retry"), "{again:#?}");
        assert_eq!((app.runs().as_str(), app.version("web"), app.version("report")), ("12", json!("1"), json!("1")));
    });
}

mod slow {
    use super::{Project, Running, eventually, node, world};
    use crate::world::World;

    /// An app that was healthy, and now crashes while data/crash exists.
    fn crashed(world: &World, restarts: u32) -> Project<'_> {
        let app = Project::new(world, node(world).start());
        let jobs = r#"{ job.web.group.g = {
          update.min_healthy_time = "1s";
          volume.data = { type = "host"; source = "data"; };
          restart = { attempts = RESTARTS; delay = "12s"; };
          reschedule.delay = "5m";
          task.t = {
            driver = "exec";
            config = { command = "/bin/sh"; args = [ "-c" "until [ -e /data/crash ]; do sleep 0.1; done; exit 1" ]; };
            volume_mount = { volume = "data"; destination = "/data"; };
          };
        }; }"#;
        world.file("app/jobs.nix", jobs.replace("RESTARTS", &restarts.to_string()));
        app.floe("deploy").ok();
        world.file("data/crash", "");
        eventually("the app is down", || app.floe("apps").stdout.contains("down").then_some(()));
        app
    }

    #[test]
    fn app_is_up_after_a_reboot_that_outlasts_its_healthy_deadline() {
        world(|world| {
            let app = Project::new(world, node(world).start());
            let jobs = r#"{ job.web.group.g = {
              update = { min_healthy_time = "1s"; healthy_deadline = "10s"; };
              restart.delay = "12s";
              task.t = { driver = "exec"; config = { command = "/bin/sh"; args = [ "-c" "echo up; sleep 600" ]; }; };
            }; }"#;
            world.file("app/jobs.nix", jobs);
            app.floe("deploy").ok();
            let alloc = app.agent.api().get("/v1/allocations?namespace=*")[0]["ID"].as_str().unwrap().to_owned();

            crate::storage::power_off(&app.agent, &[(&alloc, "t")]);
            app.agent.start();
            app.agent.api().wait_output(&alloc, "t", "up\nup\n");
            app.floe("deploy").ok();
            assert!(!app.floe("apps").stdout.contains("down"));
        });
    }

    #[test]
    fn unchanged_deploy_fails_until_the_task_has_restarted() {
        world(|world| {
            let app = crashed(world, 20);
            let deploy = Running::start(app.command("deploy"));
            deploy.wait_for("Waiting up to");
            // Its release must not end the wait.
            app.floe("deploy -detach").ok();
            deploy.wait_for("Down now: web");

            std::fs::remove_file(world.dir().join("data/crash")).unwrap();
            app.floe("deploy").ok();
            assert!(!app.floe("apps").stdout.contains("down"));
        });
    }

    #[test]
    fn unchanged_deploy_fails_while_the_instance_awaits_rescheduling() {
        world(|world| {
            let app = crashed(world, 0);
            let api = app.agent.api();
            api.wait("it is stopped", "/v1/job/web/allocations", |allocs| (allocs[0]["DesiredStatus"] == "stop").then_some(()));
            app.fails("deploy", &["Down now: web"]);
        });
    }

    #[test]
    fn crash_loop_fails_the_release_and_the_old_version_serves() {
        world(|world| {
            let app = Project::deployed(world);
            app.fails("deploy -var v=2 -var 'start=echo no module >&2; exit 1'", &["no module", "floe rollback web"]);
            app.fails("var set nomad/apps/web KEY=b", &["web: keeps the old value"]);
            app.floe("rollback -yes").ok();
            app.serving("1 b");
        });
    }
}
