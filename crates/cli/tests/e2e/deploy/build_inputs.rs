//! Deploys from machines without a build cache, on which each build by Podman gives a new image.

use crate::{
    agent::Agent,
    command::Outcome,
    image_push::with_podman,
    world::{World, world},
};
use serde_json::Value;
use std::fs;

const KEPT: &str = "because its inputs have not changed";

fn write_context(world: &World, name: &str) {
    world.file(&format!("shop/{name}/Dockerfile"), "FROM scratch\nCOPY sleep src /\nCMD [\"/sleep\", \"10000\"]\n");
    world.file(&format!("shop/{name}/src/text"), name);
    fs::copy("/usr/bin/busybox", world.dir().join(format!("shop/{name}/sleep"))).unwrap();
}

/// Deploys a new checkout, on a machine that has built nothing.
fn deploy(world: &World, flags: &str) -> Outcome {
    let outcome = with_podman(world, &format!("rm -rf podman; cd shop; find . -type f -exec touch {{}} +; $FLOE deploy {flags}"));
    let _absent_without_a_build = fs::remove_dir_all(world.dir().join("lib/containers"));
    outcome
}

fn image(agent: &Agent, job: &str) -> Value {
    agent.api().get(&format!("/v1/job/{job}"))["TaskGroups"][0]["Tasks"][0]["Config"]["image"].clone()
}

fn version(agent: &Agent, job: &str) -> Value {
    agent.api().get(&format!("/v1/job/{job}"))["Version"].clone()
}

#[test]
fn a_job_keeps_its_image_until_an_input_changes() {
    world(|world| {
        let agent = world.start_agent("n1");
        write_context(world, "api");
        let declare = |jobs: &[&str], inputs: &str| {
            let job = |name: &&str| {
                format!(
                    r#"job.{name} = {{ update.min_healthy_time = "0s"; group.g.task.t = {{ driver = "docker"; kill_signal = "SIGKILL";
                    resources = {{ cpu = 10; memory = 32; }}; config.build = {{ context = "api"; inputs = {inputs}; }}; }}; }};"#
                )
            };
            world.file("shop/jobs.nix", format!("{{ {} }}", jobs.iter().map(job).collect::<String>()));
        };
        declare(&["web"], r#"[ "src" "sleep" ]"#);
        deploy(world, "-app shop").ok();
        let first = image(&agent, "web");

        // The new job comes first, and takes the image of the old one.
        declare(&["mail", "web"], r#"[ "src" "sleep" ]"#);
        world.file("shop/api/README.md", "no input");
        let said = deploy(world, "-app shop").ok();
        assert!(said.matches(KEPT).count() == 1 && !said.contains("Building"), "{said}");
        assert_eq!((image(&agent, "web"), image(&agent, "mail"), version(&agent, "web")), (first.clone(), first.clone(), 0.into()));

        deploy(world, "-app shop -pull").ok();
        let pulled = image(&agent, "web");
        assert!(pulled != first && pulled == image(&agent, "mail"));

        world.file("shop/api/src/text", "changed");
        assert!(!deploy(world, "-app shop").ok().contains(KEPT));
        assert!(image(&agent, "web") != pulled && image(&agent, "web") == image(&agent, "mail"));

        for (inputs, message) in [(r#"[ "scr" ]"#, "api/scr does not exist"), ("[ ]", "must be a list of paths")] {
            declare(&["web"], inputs);
            deploy(world, "-app shop").fails(1, &[message]);
        }
    });
}

#[test]
fn a_migration_does_not_keep_the_image_of_a_failed_pull() {
    world(|world| {
        let agent = world.start_agent("n1");
        world.file("shop/Dockerfile", "FROM scratch\nCOPY busybox package /\n");
        fs::copy("/usr/bin/busybox", world.dir().join("shop/busybox")).unwrap();
        world.file(
            "shop/jobs.nix",
            r#"let task = args: { driver = "docker"; kill_signal = "SIGKILL"; resources = { cpu = 10; memory = 32; };
              config = { build.inputs = [ "busybox" ]; command = "/busybox"; inherit args; }; };
            in { job.migrate = { type = "batch"; group.g.task.t = task [ "grep" "good" "/package" ]; };
              job.web = { depends_on.job = "migrate"; update.min_healthy_time = "0s"; group.g.task.t = task [ "sleep" "10000" ]; }; }"#,
        );
        // It is no input, like a package that the Dockerfile downloads.
        world.file("shop/package", "good");
        deploy(world, "-app shop").ok();
        let good = image(&agent, "web");

        world.file("shop/package", "broken");
        deploy(world, "-app shop -pull").fails(2, &[]);
        assert!(image(&agent, "migrate") != good && image(&agent, "web") == good);

        assert!(deploy(world, "-app shop").ok().contains(KEPT));
        assert_eq!((image(&agent, "migrate"), image(&agent, "web")), (good.clone(), good));
    });
}

#[test]
fn a_compose_service_is_replaced_only_for_its_own_inputs() {
    world(|world| {
        let agent = world.start_agent("n1");
        let declare = |more: &str| {
            let service = |name: &str| format!("  {name}: {{ build: {name}, stop_signal: SIGKILL, x-floe: {{ build_inputs: [.] }} }}\n");
            world.file("shop/compose.yaml", format!("services:\n{}{}{more}", service("api"), service("site")));
        };
        write_context(world, "api");
        write_context(world, "site");
        declare("");
        deploy(world, "").ok();
        world.file("shop/site/src/text", "changed");
        let planned = deploy(world, "-dry-run").ok();
        assert!(planned.contains("update Config;"), "{planned}");
        let said = deploy(world, "").ok();
        assert!(said.contains("Keeping the image of api") && said.contains("Building site"), "{said}");
        assert_eq!((version(&agent, "shop-api"), version(&agent, "shop-site")), (0.into(), 1.into()));

        for (service, message) in [
            ("image: web", "the service has no build"),
            ("build: 'https://example.invalid/web.git'", "remote context"),
            ("build: { context: api, additional_contexts: { base: 'service:base' } }", "the image of base, which needs this key too"),
        ] {
            declare(&format!("  base: {{ build: api }}\n  bad: {{ {service}, x-floe: {{ build_inputs: [.] }} }}\n"));
            deploy(world, "").fails(1, &["services.bad.x-floe.build_inputs", message]);
        }
    });
}
