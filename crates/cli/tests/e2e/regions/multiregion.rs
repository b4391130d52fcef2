//! Multiregion jobs across two real regions.

use super::{Region, cut};
use crate::{
    api::text,
    command::Running,
    http::Request,
    job::{batch, service},
    world::{World, eventually, world},
};
use serde_json::{Value, json};

fn pair(world: &World) -> (Region<'_>, Region<'_>) {
    let fsn = Region::start(world, "fsn", Some("fsn"));
    let hel = Region::start(world, "hel", Some("fsn"));
    fsn.join(&hel);
    (fsn, hel)
}

/// Writes a job that runs `script` once in fsn and then twice in hel. `update` is added to its update block.
fn job_file(world: &World, script: &str, update: &str) -> String {
    let source = format!(
        r#"job "web" {{
  multiregion {{
    strategy {{
      max_parallel = 1
      on_failure   = "fail_all"
    }}
    region "fsn" {{
      meta {{ zone = "south" }}
    }}
    region "hel" {{
      count = 2
      meta {{ zone = "north" }}
    }}
  }}
  update {{
    max_parallel      = 2
    min_healthy_time  = "300ms"
    progress_deadline = "0s"
    auto_revert       = true
    {update}
  }}
  group "g" {{
    count = 0
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    task "t" {{
      driver = "exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", {script:?}]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}"#
    );
    world.file("web.hcl", source).display().to_string()
}

fn wait_deployment(region: &Region<'_>, status: &str, description: &str) -> Value {
    eventually(&format!("the deployment in {} is {status}: {description}", region.name()), || {
        let deployment = region.api().try_get("/v1/job/web/deployment")?;
        (deployment["Status"] == status && text(&deployment["StatusDescription"]).contains(description)).then_some(deployment)
    })
}

fn assert_contains(output: &str, expected: &[&str]) {
    expected.iter().for_each(|fragment| assert!(output.contains(fragment), "{fragment:?} is not in:\n{output}"));
}

#[test]
fn a_job_is_planned_rolled_out_rolled_back_and_stopped_in_all_regions() {
    world(|world| {
        let (fsn, hel) = pair(world);
        let stored = || [&fsn, &hel].map(|region| region.api().get("/v1/job/web"));
        let file = job_file(world, "exec sleep 1000", "");
        let plan = fsn.floe(&["job", "plan", &file]);
        assert_eq!(plan.code, Some(1), "{plan:#?}");
        assert_contains(&plan.stdout, &["Region \"fsn\"", "1 create", "Region \"hel\"", "2 create"]);

        // The receiving server coordinates, whichever region the request names.
        let output = fsn.floe(&["job", "run", "-region", "hel", &file]).ok();
        assert_contains(&output, &["submitted to fsn, hel", "hel: placed", "waiting for peer region \"fsn\"", "healthy in all regions"]);
        let first = stored();
        let settings =
            first.each_ref().map(|job| json!([job["Region"], job["TaskGroups"][0]["Count"], job["Meta"]["zone"], job["Stable"]]));
        assert_eq!(settings, [json!(["fsn", 1, "south", true]), json!(["hel", 2, "north", true])]);
        assert_contains(&fsn.floe(&["job", "status", "web"]).ok(), &["Regions", "\nfsn ", "\nhel "]);
        let id = text(&fsn.api().get("/v1/job/web/deployment")["ID"]).to_owned();
        let other = text(&hel.api().get("/v1/job/web/deployment")["ID"])[..8].to_owned();
        assert_contains(&fsn.floe(&["deployment", "status", &id]).ok(), &["Multiregion Deployment", &other]);

        fsn.floe(&["job", "plan", &file]).ok();
        fsn.floe(&["job", "run", &file]).ok();
        assert_eq!(stored(), first);

        let broken = job_file(world, "test $NOMAD_META_zone = south && exec sleep 1000", "");
        let failed = fsn.floe(&["job", "run", &broken]);
        assert_eq!(failed.code, Some(2), "{failed:#?}");
        assert_contains(&failed.stdout, &["Failed because of an error in peer region \"hel\" - rolling back to job version 0"]);
        assert_eq!(stored().map(|job| job["TaskGroups"].clone()), first.map(|job| job["TaskGroups"].clone()));

        let reverted = fsn.floe(&["job", "revert", "web", "1"]);
        assert_contains(&reverted.stderr, &["changes only in region \"fsn\""]);
        reverted.ok();
        assert_eq!(stored().map(|job| job["Version"].clone()), [3, 2]);

        fsn.floe(&["job", "stop", "-global", "web"]).ok();
        assert_eq!(stored().map(|job| job["Stop"] == true), [true, true]);
        // Starting one region's copy leaves the other region alone.
        let started = fsn.floe(&["job", "start", "-region", "hel", "web"]);
        assert_contains(&started.stderr, &["only that region changes"]);
        started.ok();
        assert_eq!(stored().map(|job| job["Stop"] == true), [true, false]);
        fsn.floe(&["job", "stop", "-global", "-purge", "web"]).ok();
        assert_eq!([&fsn, &hel].map(|region| region.api().get("/v1/jobs")), [json!([]), json!([])]);
    });
}

#[test]
fn a_refusal_in_one_region_changes_nothing_in_any() {
    world(|world| {
        let (fsn, hel) = pair(world);
        let regions = |names: &[&str]| json!({ "Regions": names.iter().map(|name| json!({ "Name": name })).collect::<Vec<_>>() });
        let job = |names: &[&str]| service("web", "exec sleep 1000").set(|j| j["Multiregion"] = regions(names));
        let refused = |from: &Region<'_>, body: Value, status: u16, expected: &[&str]| {
            let response = from.api().send(Request::new("PUT", "/v1/jobs").body(body.to_string()));
            assert_eq!(response.status(), status, "{}", response.text());
            assert_contains(&response.text(), expected);
        };
        refused(&fsn, json!({ "Job": job(&["fsn", "ash"]).json() }), 504, &["No path to region", "\"ash\"", "not changed in any region"]);
        refused(&fsn, json!({ "Job": job(&["hel", "hel"]).json() }), 400, &["multiregion", "\"hel\""]);
        refused(&fsn, json!({ "Job": job(&["fsn", "hel"]).json(), "EnforceIndex": true, "JobModifyIndex": 5 }), 400, &["check index"]);
        // Root on a server of hel is nobody in the authoritative region.
        refused(&hel, json!({ "Job": job(&["fsn", "hel"]).json() }), 403, &["\"fsn\""]);
        assert_eq!([&fsn, &hel].map(|region| region.api().get("/v1/jobs")), [json!([]), json!([])]);

        let once = batch("once", "true").set(|j| j["Multiregion"] = regions(&["fsn", "hel"]));
        let file = world.file("once.json", json!({ "Job": once.json() }).to_string()).display().to_string();
        assert_contains(&fsn.floe(&["job", "run", "-json", &file]).ok(), &["Region \"fsn\"", "Region \"hel\""]);
        assert_eq!([&fsn, &hel].map(|region| region.api().allocs(&once).len()), [1, 1]);
        // Only the state machine of hel can refuse this one.
        hel.api().submit(&batch("taken", "true"));
        let taken = batch("taken", "true").set(|j| j["Multiregion"] = regions(&["fsn", "hel"]));
        refused(&fsn, json!({ "Job": taken.json(), "EnforceIndex": true }), 500, &["region \"hel\": Enforcing job modify index 0"]);
        assert_eq!(fsn.api().send(Request::new("GET", "/v1/job/taken")).status(), 404);

        let nix = r#"{ job.listed = {
          type = "batch";
          multiregion.region = [ { hel.count = 2; } { fsn.count = 1; } ];
          group.g = { count = 0; task.t = { driver = "exec"; config.command = "/bin/true"; resources = { cpu = 20; memory = 32; }; }; };
        }; }"#;
        let dir = world.dir().join("declared");
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("listed.nix"), nix).unwrap();
        let file = dir.join("listed.nix").display().to_string();
        assert_contains(&fsn.floe(&["job", "run", "-detach", &file]).ok(), &["submitted to hel, fsn"]);
        let reconciled = fsn.floe(&["job", "reconcile", "-owner", "test", &dir.display().to_string()]);
        assert_contains(&reconciled.stdout, &["listed.nix: job \"listed\": job reconcile manages one region"]);

        let periodic = batch("nightly", "true").set(|j| j["Periodic"] = json!({ "Spec": "@yearly" }));
        let body = |names: &[&str]| json!({ "Job": periodic.clone().set(|j| j["Multiregion"] = regions(names)).json() });
        assert_eq!(fsn.api().put("/v1/jobs", &body(&["fsn", "hel"]))["Regions"][1]["Region"], "hel");
        assert_contains(text(&fsn.api().put("/v1/jobs", &body(&["fsn"]))["Warnings"]), &["no longer lists region \"hel\""]);
        // A global stop that names the dropped region concerns the copy that was left there.
        fsn.api().send(Request::new("DELETE", "/v1/job/nightly?global=true&region=hel"));
        assert_eq!(fsn.api().get("/v1/job/nightly")["Stop"], false);

        let mut misplaced = body(&["fsn"]);
        misplaced["Job"]["Namespace"] = json!("default");
        assert_contains(text(&fsn.api().put("/v1/jobs?namespace=b", &misplaced)["Warnings"]), &["overrides namespace \"b\""]);
        [&fsn, &hel].into_iter().for_each(|region| region.api().stop_all_jobs());
    });
}

#[test]
fn a_missing_link_is_refused_and_a_leftover_zero_count_is_warned_about() {
    world(|world| {
        let (fsn, hel) = pair(world);
        let ash = Region::start(world, "ash", Some("fsn"));
        fsn.join(&ash);
        let plain = service("web", "exec sleep 1000").set(|j| j["TaskGroups"][0]["Count"] = json!(0));
        let body = |regions: Value| json!({ "Job": plain.clone().set(|j| j["Multiregion"] = json!({ "Regions": regions })).json() });
        let paths = ["/v1/job/web/plan", "/v1/jobs"];
        for path in paths {
            let unlinked = body(json!([{ "Name": "fsn" }, { "Name": "hel" }, { "Name": "ash" }]));
            let response = fsn.api().send(Request::new("PUT", path).body(unlinked.to_string()));
            assert_eq!(response.status(), 400, "{}", response.text());
            assert_contains(&response.text(), &["region \"hel\" has no link to region \"ash\""]);
        }
        assert_eq!([&fsn, &hel, &ash].map(|region| region.api().get("/v1/jobs")), [json!([]), json!([]), json!([])]);

        fsn.api().put("/v1/jobs", &body(json!([{ "Name": "fsn" }])));
        for path in paths {
            assert_contains(text(&fsn.api().put(path, &json!({ "Job": plain.json() }))["Warnings"]), &["has count = 0"]);
        }
        fsn.api().stop_all_jobs();
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_partition_holds_the_rollout_which_resumes_after_a_restart_and_healing() {
        world(|world| {
            let (fsn, hel) = pair(world);
            fsn.floe(&["job", "run", &job_file(world, "exec sleep 1000", "")]).ok();
            // The canary keeps the first region busy until the link is cut.
            let file = job_file(world, "exec sleep 2000", "canary = 1");
            let mut command = world.command(&["job", "run", &file]);
            command.env("FLOE_ADDR", fsn.address());
            let run = Running::start(command);
            run.wait_for("canaries await promotion: floe deployment promote -region fsn");
            let partition = cut(&[&fsn, &hel]);
            let id = text(&wait_deployment(&fsn, "running", "")["ID"]).to_owned();
            fsn.floe(&["deployment", "promote", &id]).ok();
            wait_deployment(&fsn, "blocked", "held: region \"hel\" is unreachable");
            wait_deployment(&hel, "pending", "held: region \"fsn\" is unreachable");
            assert_eq!(run.wait().code(), Some(2), "{}", run.stdout());
            assert_contains(&run.stdout(), &["hel: cannot be followed"]);
            fsn.floe(&["job", "run", &job_file(world, "exec sleep 3000", "")]).fails(1, &["\"hel\"", "not changed in any region"]);
            assert_contains(&fsn.floe(&["job", "status", "web"]).ok(), &["Regions", "\nhel "]);

            hel.server.terminate();
            hel.server.start();
            partition.heal();
            let id = text(&wait_deployment(&hel, "running", "promotion")["ID"]).to_owned();
            fsn.floe(&["deployment", "unblock", text(&wait_deployment(&fsn, "blocked", "waiting for peer region \"hel\"")["ID"])]).ok();
            wait_deployment(&fsn, "successful", "");
            eventually("the canary is promoted", || (hel.floe(&["deployment", "promote", &id]).code == Some(0)).then_some(()));
            wait_deployment(&hel, "successful", "");

            // A global stop does what it can, and keeps the job so that a second attempt finds its regions.
            let partition = cut(&[&fsn, &hel]);
            fsn.wait_unreachable(&hel);
            let purge = || fsn.floe(&["job", "stop", "-global", "-purge", "web"]);
            purge().fails(1, &["\"hel\"", "stopped in region \"fsn\""]);
            partition.heal();
            fsn.wait_reachable(&hel);
            purge().ok();
            assert_eq!([&fsn, &hel].map(|region| region.api().get("/v1/jobs")), [json!([]), json!([])]);
        });
    }
}
