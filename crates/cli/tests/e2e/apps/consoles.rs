//! `floe console`.

use super::{Project, node};
use crate::{
    command::Running,
    volume_backups::fixtures::{wait_for_start, writer},
    world::{eventually, world},
};
use nix::sys::signal::Signal;

fn has_console(jobs: &serde_json::Value) -> bool {
    jobs.to_string().contains("/console-")
}

#[test]
fn console_has_the_secrets_and_runs_only_its_command() {
    world(|world| {
        let app = Project::deployed(world);
        app.floe("job stop web").ok();
        for job in ["web", "migrate", "report"] {
            let outcome = app.floe(&format!("console {job} -- sh -c 'echo $V $KEY; exit 7'"));
            assert_eq!((outcome.code, outcome.stdout.as_str()), (Some(7), "1 a\n"), "{outcome:#?}");
        }
        assert_eq!(app.floe("console migrate <<END\ncat /data/runs\nEND").ok(), "1\n");

        let reader = app.token("reader", "namespace \"default\" { policy = \"read\" }");
        app.floe(&format!("{reader} console web -- true")).fails(1, &["alloc-exec"]);
        let support = app.token("support", "namespace \"default\" {\npolicy = \"read\"\ncapabilities = [\"alloc-exec\"]\n}");
        app.floe(&format!("{support} console web -- true")).ok();
        app.floe(&format!("{support} console migrate -- true")).fails(1, &["mount-readwrite"]);
        assert!(!has_console(&app.agent.api().get("/v1/jobs")));
    });
}

#[test]
fn console_gets_no_traffic_and_is_no_second_writer() {
    world(|world| {
        let app = Project::new(world, node(world).start());
        let api = app.agent.api();
        let db = writer("db", "data").network("bridge").static_port("http", 8080, 80).with_service("db", &[]);
        let db = db.group(|g| g["Volumes"]["data"]["AccessMode"] = "single-node-single-writer".into());
        api.submit(&db);
        wait_for_start(&app.agent, &db, 1);
        app.floe("console db -- true").fails(1, &["is the single writer", "floe exec"]);

        api.stop(&db);
        let console = Running::start(app.command("console db -- sh -c 'cat /data/stops; exec sleep 10000'"));
        console.wait_for("stop");
        assert_eq!(api.get("/v1/service/db"), serde_json::json!([]));
        assert!(api.evaluate(&db)["FailedTGAllocs"]["g"].is_object());
        console.signal(Signal::SIGINT);
        wait_for_start(&app.agent, &db, 2);
    });
}

#[test]
fn audit_log_names_what_was_deployed_and_entered() {
    world(|world| {
        let path = world.dir().join("audit.log");
        let app = Project::new(world, node(world).set(|c| c["audit"] = serde_json::json!({ "enabled": true, "path": path })).start());
        app.floe("deploy").ok();
        app.floe("console report -- true").ok();
        let record = |route: &str| -> serde_json::Value {
            eventually(route, || std::fs::read_to_string(&path).ok()?.lines().find(|line| line.contains(route))?.parse().ok())
        };
        assert_eq!(record("StartRelease")["object"], "web");
        assert_eq!(record("StartRelease")["jobs"], serde_json::json!(["migrate", "report", "web"]));
        assert_eq!(record("OpenConsole")["object"], "report");
    });
}

mod slow {
    use super::{Project, Running, Signal, has_console, world};

    #[test]
    fn abandoned_console_goes_away_and_a_used_one_stays() {
        world(|world| {
            let app = Project::deployed(world);
            let [used, abandoned] = ["report", "web"].map(|job| {
                let console = Running::start(app.command(&format!("console {job} -- sh -c 'echo open; exec sleep 10000'")));
                console.wait_for("open");
                console
            });
            abandoned.signal(Signal::SIGKILL);
            app.agent.api().wait("the console is gone", "/v1/jobs?prefix=web", |jobs| (!has_console(jobs)).then_some(()));
            assert!(has_console(&app.agent.api().get("/v1/jobs?prefix=report")));
            used.signal(Signal::SIGINT);
            used.wait();
        });
    }
}
