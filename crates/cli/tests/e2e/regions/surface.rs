//! The CLI and problems across regions.

use super::{Region, cut, federation_port};
use crate::{
    api::text,
    command::{Outcome, Running, run},
    http::Request,
    images::image,
    job::{Job, service, web},
    world::{World, eventually, world},
};
use serde_json::{Value, json};

fn job_file(world: &World, job: &Job) -> String {
    world.file(&format!("{}.json", job.id()), json!({ "Job": job.json() }).to_string()).display().to_string()
}

fn floe_with(world: &World, region: &Region<'_>, env: &[(&str, &str)], arguments: &[&str]) -> Outcome {
    let mut command = world.command(arguments);
    command.env("FLOE_ADDR", region.address()).envs(env.iter().copied());
    run(command)
}

/// The name, status and leader columns of `server members`.
fn members(table: &str) -> Vec<String> {
    let rows = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.map(|row| [row[0], row[3], row[4]].join(" ")).collect()
}

#[test]
fn commands_reach_the_region_of_the_flag_the_environment_or_the_job() {
    world(|world| {
        let fsn = Region::start_with(world, "fsn", |agent| agent.server_only().set(|c| c["server"]["authoritative_region"] = json!("fsn")));
        let hel = Region::start(world, "hel", Some("fsn"));

        // Without links, NOMAD_REGION does not stop a script, but the other two still guard it.
        let ignored = floe_with(world, &fsn, &[("NOMAD_REGION", "hel")], &["job", "status"]);
        assert!(ignored.code == Some(0) && ignored.stderr.contains("ignoring NOMAD_REGION=hel"), "{ignored:?}");
        assert!(!floe_with(world, &fsn, &[("NOMAD_REGION", "hel")], &["ui", "-show-url"]).ok().contains("region="));
        // Validation does not need the job's region.
        fsn.floe(&["job", "validate", &job_file(world, &service("away", "true").set(|j| j["Region"] = json!("hel")))]).ok();
        floe_with(world, &fsn, &[("FLOE_REGION", "hel")], &["job", "status"]).fails(1, &["No path to region", "hel"]);
        fsn.floe(&["server", "members", "-region", "hel"]).fails(1, &["No path to region", "hel"]);
        fsn.join(&hel);
        floe_with(world, &fsn, &[("NOMAD_REGION", "ash")], &["job", "status"]).fails(1, &["No path to region", "ash"]);

        let follow =
            |arguments: &[&str]| Running::start(world.command(&[&["-address", &fsn.address(), "-region", "hel"], arguments].concat()));
        let events = follow(&["events", "-index", "1", "-topic", "Job"]);
        let script = "echo served >/local/index.html; echo from $NOMAD_REGION; exec busybox httpd -f -p 8080 -h /local";
        let job = web("shop").script(script).with_service("shop", &[]).set(|job| job["Region"] = json!("hel"));
        let file = job_file(world, &job);
        assert!(fsn.floe(&["job", "validate", &file]).ok().contains("successful"));
        assert!(fsn.floe(&["job", "plan", &file]).stdout.contains("All allocations can be placed"));
        let deployed = fsn.floe(&["deploy", "-region", "fsn", &file]);
        assert!(deployed.code == Some(0) && deployed.stderr.contains(r#"goes to region "hel""#), "{deployed:?}");
        assert_eq!((fsn.api().get("/v1/jobs"), hel.api().allocs(&job).len()), (json!([]), 1));
        events.wait_for("shop");

        for env in [&[("NOMAD_REGION", "hel")][..], &[("FLOE_REGION", "hel"), ("NOMAD_REGION", "fsn")]] {
            assert!(floe_with(world, &fsn, env, &["job", "status"]).ok().contains("shop"), "{env:?}");
            assert!(!floe_with(world, &fsn, env, &["job", "status", "-region", "fsn"]).ok().contains("shop"), "{env:?}");
            assert_eq!(floe_with(world, &fsn, env, &["operator", "api", "/v1/jobs?region=fsn"]).json(), json!([]), "{env:?}");
        }
        follow(&["logs", "-f", "shop"]).wait_for("from hel");
        assert_eq!(fsn.floe(&["exec", "-region", "hel", "-job", "shop", "cat", "/local/index.html"]).ok(), "served\n");
        let _proxy = follow(&["proxy", "-listen", "18080", "shop"]);
        let fetch = || Request::get("/").send(([127, 0, 0, 1], 18080).into()).ok();
        assert_eq!(eventually("the proxy reaches the service", fetch).text(), "served\n");

        let layout = world.dir().join("app");
        image(world, "app").write_layout(&layout, "v1");
        fsn.floe(&["image", "push", "-region", "hel", layout.to_str().unwrap(), "app:v1"]).ok();
        assert_eq!([&fsn, &hel].map(|region| region.floe(&["image", "list"]).ok().contains("app")), [false, true]);

        let plan = fsn.floe(&["job", "plan", "-region", "hel", &job_file(world, &service("other", "true"))]).stdout;
        assert!(plan.contains("floe job run -check-index 0 -region hel "), "{plan}");
        let parent = service("task", "true").kind("batch").set(|job| (job["Region"], job["ParameterizedJob"]) = (json!("hel"), json!({})));
        assert!(fsn.floe(&["job", "run", &job_file(world, &parent)]).ok().contains("floe job dispatch -region hel task"));
        assert!(fsn.floe(&["ui", "-show-url", "-region", "hel", "shop"]).ok().contains("/ui/jobs/shop@default?region=hel#ott="));

        let declared = world.file("declared/far.json", json!({ "Job": job.set(|job| job["ID"] = json!("far")).json() }).to_string());
        let reconciled = fsn.floe(&["job", "reconcile", "-owner", "test", declared.parent().unwrap().to_str().unwrap()]);
        assert!(reconciled.code == Some(1) && reconciled.stdout.contains("this command manages region \"fsn\""), "{reconciled:?}");
        assert!(hel.api().try_get("/v1/job/far").is_none());
    });
}

#[test]
fn members_and_problems_report_a_disagreeing_and_an_unreachable_region() {
    world(|world| {
        let [fsn, hel] = ["fsn", "hel"].map(|name| {
            Region::start_with(world, name, |agent| agent.server_only().set(|c| c["server"]["authoritative_region"] = json!(name)))
        });
        let joined = fsn.floe(&["region", "join", &hel.token()]);
        assert!(joined.stderr.contains(r#"authoritative_region is "fsn" here and "hel" in region "hel""#), "{joined:?}");
        fsn.wait_reachable(&hel);
        hel.wait_reachable(&fsn);
        let problem = |kind: &str| -> Value {
            fsn.api().wait(kind, "/v1/problems", |all| all.as_array()?.iter().find(|problem| problem["Kind"] == kind).cloned())
        };
        // Neither region accepts the other's root, and the list does not need that.
        assert_eq!(members(&fsn.floe(&["server", "members"]).ok()), ["fsn.fsn alive true", "hel.hel alive true"]);
        assert_eq!(hel.floe(&["server", "members", "-json"]).json()[0]["Tags"]["Leader"], "true");
        assert_eq!(problem("authoritative-region-mismatch")["Cause"][1], r#"Region "hel" names "hel"."#);

        let _partition = cut(&[&fsn, &hel]);
        // The link has not noticed yet, so the CLI's own deadline ends this.
        fsn.floe(&["server", "members"]).fails(1, &[r#"the leader of region "hel" is unknown"#]);
        assert_ne!(text(&problem("region-unreachable")["Cause"][0]), "");
        let listed = fsn.floe(&["server", "members", "-region", "hel"]);
        assert_eq!((listed.code, members(&listed.stdout)), (Some(1), vec!["fsn.fsn alive true".into(), "hel.hel failed false".into()]));
        let shown = fsn.floe(&["problems", "-region", "fsn"]).stdout;
        assert!(shown.contains(r#"Region "hel" is unreachable"#) && shown.contains("$ floe -region fsn region list"), "{shown}");
    });
}

#[test]
fn taken_federation_port_is_a_problem_until_it_is_free() {
    world(|world| {
        let fsn = Region::start_with(world, "fsn", |agent| agent.server_only().set(|c| c["notifications"] = json!({ "delay": "1s" })));
        let port = federation_port(&fsn.server);
        fsn.token();
        assert!(fsn.server.terminate().success());
        let other = std::net::TcpListener::bind(("0.0.0.0", port)).unwrap();
        fsn.server.start();
        let problem = || fsn.api().get("/v1/problems").as_array()?.iter().find(|problem| problem["Kind"] == "listen-failed").cloned();
        let cause = eventually("the port is reported", problem)["Cause"].to_string();
        assert!(cause.contains(&format!(":{port} for federation")), "{cause}");
        drop(other);
        eventually("the problem ends", || problem().is_none().then_some(()));
        std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    });
}
