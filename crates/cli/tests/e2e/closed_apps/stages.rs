//! A stage never acts as production, even with production's data.

use super::{Site, reads_images};
use crate::{
    volume_backups::fixtures::{Repository, assert_contains},
    workload_identity::signing_agent,
    world::{eventually, world},
};
use serde_json::{Value, json};

const SHOP: &str = r#"{
  app = {
    name = "shop"; image = "IMAGE"; memory = 32;
    env = { A_URL = "\${FLOE_APP_URL}"; LOGIN = "https://shop.example.com/login"; MAIL = "smtp.example.com"; };
    secrets.TOKEN = "required";
    stages = { secrets.TOKEN = "harmless"; env.MAIL = "localhost"; STAGES };
    redis = { version = 8; image = "IMAGE"; memory = 32; };
    web = { command = "busybox httpd -f -p $PORT -h /etc"; port = 8000; count = 1; hostnames = [ "shop.example.com" ]; };
    workers.mail = "sleep 10000";
    crons.invoice = { schedule = "@yearly"; command = "true"; };
    volumes.files = "/files";
  };
  job.redis = { update.min_healthy_time = "0s"; group.redis = {
    backup = { before = [ "busybox" "true" ]; after = [ "busybox" "true" ]; };
    task.redis.config = { init = true; args = [ "busybox" "httpd" "-f" "-p" "6379" ]; }; }; };
  job.web.update.min_healthy_time = "0s";
  job.mail.update.min_healthy_time = "0s";
}"#;

#[test]
fn a_filled_stage_has_a_password_no_crons_and_no_queue_until_its_file_says_so() {
    world(|world| {
        let agent = signing_agent(world, "n1").set(reads_images(world)).backs_up_to(&Repository::new(world)).start();
        let site = Site::new(world, agent, None);
        site.write("jobs.nix", &SHOP.replace("STAGES", ""));
        eventually("the key is stored", || site.sh("floe var set nomad/apps/shop TOKEN=marked").code.filter(|code| *code == 0));
        site.sh("floe deploy; floe exec -job web touch /files/row; floe exec -job redis touch /data/queue").ok();
        site.sh("floe volume backup files; floe volume backup redis").ok();
        let state = |stage: &str| {
            let job = |name: &str| site.agent.api().get(&format!("/v1/job/{name}?namespace=shop--{stage}"));
            let users = job("web")["TaskGroups"][0]["Services"][0]["Ingress"]["BasicAuth"].as_object().map_or(0, |users| users.len());
            let has = |job: &str, file: &str| site.sh(&format!("floe exec -stage {stage} -job {job} cat {file}")).code == Some(0);
            json!({ "password": users, "cron": job("invoice")["Periodic"]["Enabled"], "row": has("web", "/files/row"), "queue": has("redis", "/data/queue") })
        };
        let expected = |password: usize, [cron, row, queue]: [bool; 3]| -> Value {
            json!({ "password": password, "cron": cron, "row": row, "queue": queue })
        };

        // A new preview needs no typing.
        assert_contains(&site.sh("floe deploy -stage pr-1 2>&1").ok(), &["LOGIN has production's host name shop.example.com"]);
        let variables = |flag: &str| site.sh(&format!("floe exec {flag} -job mail sh -c 'echo $A_URL $TOKEN $MAIL $FLOE_STAGE'")).ok();
        assert_eq!(variables("-stage pr-1").trim(), "https://pr-1.shop.example.com harmless localhost pr-1");
        assert_eq!(variables("").trim(), "https://shop.example.com marked smtp.example.com");
        assert_eq!(state("pr-1"), expected(0, [true, false, false]));
        site.sh("floe deploy -stage pr-2 -from '*'").fails(1, &["-from names one namespace"]);
        site.sh("floe deploy -stage pr-2").ok();
        assert_eq!(state("pr-2"), expected(0, [true, false, false]));

        for line in [
            "floe stage remove -namespace blog -yes pr-2",
            "floe stage remove -namespace default -yes pr-2",
            "FLOE_NAMESPACE=blog--pr-2 floe stage remove -yes pr-2",
            "cd /; floe stage list -namespace shop",
        ] {
            site.sh(line).fails(1, &["takes the app from the directory"]);
        }
        site.sh("cd /; FLOE_NAMESPACE=shop floe stage remove -yes pr-2").fails(1, &["app \"shop\" keeps its stage"]);
        assert_contains(&site.sh("floe stage list -namespace shop").ok(), &["pr-2"]);

        // Its first versions have no guards.
        site.sh("floe deploy -stage pr-2 -from shop").ok();
        site.sh("floe rollback -yes -stage pr-2").fails(1, &["the stage has production's data"]);
        site.sh("floe job revert -stage pr-2 web 0").fails(1, &["has a site without a password"]);
        site.sh("floe job revert -stage pr-2 invoice 0").fails(1, &["is a periodic job that is not suspended"]);
        site.sh("floe console -stage pr-2 web -- busybox true").ok();
        assert_eq!(state("pr-2"), expected(1, [false, false, false]));

        let said = site.sh("floe deploy -stage qa -from shop 2>&1").ok();
        assert_contains(&said, &["can act on the copied rows: mail\n", "stages.crons = true: invoice", "stages.copy_redis = true: redis"]);
        assert_contains(&site.sh("floe app status -stage qa | grep invoice").ok(), &["suspended"]);
        assert_contains(&site.sh("floe app status | grep invoice").ok(), &["scheduled"]);
        let password = site.sh(said.lines().find(|line| line.contains("floe var get")).unwrap()).ok();
        let hash =
            site.agent.api().get("/v1/job/web?namespace=shop--qa")["TaskGroups"][0]["Services"][0]["Ingress"]["BasicAuth"]["stage"].clone();
        assert!(bcrypt::verify(password.trim(), hash.as_str().unwrap()).unwrap());
        let again = site.sh("floe deploy -stage qa").ok();
        assert!(!again.contains("update"), "{again}");
        for line in ["true", "floe job run -detach -stage qa jobs.nix", "floe var purge -stage qa stage/login; floe deploy -stage qa"] {
            site.sh(line).ok();
            assert_eq!(state("qa"), expected(1, [false, true, false]), "{line}");
        }

        site.write("jobs.nix", &SHOP.replace("STAGES", "public = true; crons = true; copy_redis = true;"));
        site.sh("floe deploy -stage demo -from shop").ok();
        assert_eq!(state("demo"), expected(0, [true, true, true]));
    });
}

#[test]
fn a_cron_from_before_the_stage_was_filled_does_not_launch() {
    world(|world| {
        let site = Site::new(world, signing_agent(world, "n1").start(), None);
        let task = r#"{ driver = "exec"; config.command = "/bin/true"; constraint = { attribute = "\${node.class}"; value = "none"; }; }"#;
        site.write("jobs.nix", &format!(r#"{{ job.c = {{ type = "batch"; periodic.crons = [ "* * * * * * *" ]; task.t = {task}; }}; }}"#));
        site.sh("floe job run jobs.nix; floe stage create qa; floe job run -stage qa jobs.nix").ok();
        let runs = |namespace: &str| site.agent.api().get(&format!("/v1/jobs?namespace={namespace}")).as_array().unwrap().len();
        let wait_for_runs = |namespace: &str| {
            let before = runs(namespace);
            eventually("the cron launches twice", || (runs(namespace) >= before + 2).then_some(()));
        };
        wait_for_runs("qa");
        eventually("the stage is marked", || site.sh("floe var set -stage qa stage/login PASSWORD=x").code.filter(|code| *code == 0));
        wait_for_runs("default");
        let held = runs("qa");
        wait_for_runs("default");
        assert_eq!(runs("qa"), held);
    });
}

#[test]
fn the_database_alone_starts_in_a_new_stage_from_a_pushed_image() {
    world(|world| {
        let site = Site::new(world, signing_agent(world, "n1").start(), None);
        let app = r#"name = "shop"; image = "floe.local/app:v1"; backup = false; workers.w = "sleep 1000"; postgres = { version = 17; image = "floe.local/app:v1"; };"#;
        let database =
            r#"update.min_healthy_time = "0s"; group.db.task.db.config = { init = true; args = [ "busybox" "httpd" "-f" "-p" "5432" ]; };"#;
        site.write(
            "jobs.nix",
            &format!("{{ app = {{ {app} }}; job.db = {{ {database} }}; }}").replace("floe.local", floe_model::upload::IMAGE_REGISTRY),
        );
        site.sh(&format!("floe image push {} app:v1", site.image)).ok();
        let said = eventually("the keyring works", || {
            Some(site.sh("floe deploy -stage past -job db")).filter(|own| !own.stderr.contains("keyring"))
        });
        assert_contains(&said.ok(), &["Generated DB_PASSWORD", "Copied the image app:v1 from namespace shop"]);
    });
}

#[test]
fn no_name_of_a_stage_falls_back_to_production() {
    world(|world| {
        let site = Site::new(world, world.agent("n1").set(reads_images(world)).start(), None);
        let job = |name: &str| {
            let task =
                r#"{ driver = "docker"; resources.memory = 32; config = { image = "IMAGE"; init = true; args = [ "sleep" "1000" ]; }; }"#;
            let group = format!(r#"{{ network.port.p = {{ }}; service = {{ name = "{name}"; port = "p"; }}; task.t = {task}; }}"#);
            format!(r#"job.{name} = {{ update.min_healthy_time = "0s"; group.g = {group}; }};"#)
        };
        site.write("jobs.nix", &format!("{{ {} {} }}", job("cache"), job("worker")));
        site.sh("floe deploy; floe deploy -stage qa -job worker; floe namespace apply team; floe deploy -namespace team -job worker").ok();
        let resolves = |namespace: &str| {
            site.sh(&format!("floe exec -namespace {namespace} -job worker busybox nslookup -type=a cache.service.consul")).code == Some(0)
        };
        assert_eq!(["default", "team", "qa"].map(resolves), [true, true, false]);
    });
}
