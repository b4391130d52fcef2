//! An app in the short form, with BusyBox as its site and as its database.

use super::Project;
use crate::{
    command::Running,
    images::{self, registry::Registry},
    volume_backups::fixtures::assert_contains,
    workload_identity::signing_agent,
    world::{World, eventually, world},
};
use serde_json::json;
use std::fs;

const APP: &str = r#"{ count ? 1 }: {
  app = {
    name = "shop";
    image = "@APP@";
    backup = false;
    secrets = { KEY = "random"; TOKEN = "required"; };
    postgres = { version = 17; image = "@DB@"; memory = 32; };
    memory = 32;
    migrate = "echo \"$DATABASE_URL $KEY\" >/files/seen";
    web = { inherit count; command = "busybox httpd -f -p $PORT -h /files"; port = 8000; check = "/seen"; };
    volumes.files = "/files";
  };
  job.db = { update.min_healthy_time = "0s"; group.db.task.db.config.init = true; };
  job.web.update.min_healthy_time = "0s";
}"#;

fn project<'w>(world: &'w World, registry: &Registry) -> Project<'w> {
    let mut image = images::image(world, "app");
    (image.run["Entrypoint"], image.run["User"]) = (json!(["busybox", "env"]), json!("1000"));
    image.run["Cmd"] = json!(["busybox", "httpd", "-f", "-p", "5432"]);
    registry.push("app", "v1", &image);
    world.file("app/jobs.nix", APP.replace("@APP@", &registry.name("app:v1")).replace("@DB@", &registry.name("app:v1")));
    Project { world, agent: signing_agent(world, "n1").start() }
}

#[test]
fn a_deploy_generates_secrets_once_and_never_beside_a_database() {
    world(|world| {
        let registry = Registry::start();
        let project = project(world, &registry);
        let floe = |line: &str| project.floe(line);
        let item = |flags: &str, key: &str| floe(&format!("var get {flags} -item {key} nomad/apps/shop")).ok().trim().to_owned();

        let planned = floe("deploy -dry-run");
        assert!(
            planned.stderr.contains("floe var set nomad/apps/shop TOKEN=-") && planned.stderr.matches("Warning").count() == 1,
            "{planned:#?}"
        );
        assert_contains(&planned.ok(), &["A deploy generates DB_PASSWORD, KEY in nomad/apps/shop"]);
        floe("deploy").fails(1, &["the app needs a value for TOKEN"]);
        floe("job run jobs.nix").fails(1, &["is not yet part of it: run floe deploy"]);
        let validated = floe("job validate jobs.nix");
        assert!(!validated.stderr.contains("may not read"), "{validated:#?}");
        assert_eq!(project.agent.api().get("/v1/vars?namespace=*"), json!([]));
        eventually("the key is stored", || floe("var set nomad/apps/shop TOKEN=t").code.filter(|code| *code == 0));

        let both = [(); 2].map(|()| Running::start(project.command("deploy")));
        both.iter().for_each(|deploy| assert!(deploy.wait().success(), "{}{}", deploy.stdout(), deploy.stderr()));
        assert_eq!(both.iter().filter(|deploy| deploy.stdout().contains("Generated DB_PASSWORD, KEY")).count(), 1);
        let (key, password) = (item("", "KEY"), item("", "DB_PASSWORD"));
        let seen = floe("exec -job web cat /files/seen").ok();
        assert_eq!((key.len(), seen), (64, format!("postgresql://app:{password}@db.service.floe:5432/app?sslmode=disable {key}\n")));

        assert_contains(&floe("job convert").ok(), &["jobs.long.nix"]);
        floe("job convert").fails(1, &["exists"]);
        let again = floe("deploy jobs.long.nix").ok();
        assert!(again.matches("unchanged").count() >= 3 && !again.contains("update") && !again.contains("Generated"), "{again}");

        floe("stage create qa").ok();
        floe("var set -stage qa nomad/apps/shop TOKEN=t").ok();
        floe("deploy -stage qa -detach").ok();
        assert_ne!(item("-stage qa", "KEY"), key);

        floe("var unset -force nomad/apps/shop KEY DB_PASSWORD").ok();
        floe("deploy").fails(1, &["DB_PASSWORD is missing", "volume \"postgres17\" exists"]);
        floe("job run jobs.nix").fails(1, &["DB_PASSWORD is missing"]);
        floe(&format!("var set nomad/apps/shop -detach DB_PASSWORD={password}")).ok();
        assert_contains(&floe("deploy -dry-run").ok(), &["A deploy generates KEY in"]);

        let file = world.dir().join("app/jobs.nix");
        let text = fs::read_to_string(&file).unwrap();
        let plan = |old: &str, new: &str| {
            fs::write(&file, text.replace(old, new)).unwrap();
            floe("deploy -dry-run")
        };
        let changed = plan("    memory = 32;", "memory = 48; env.A = \"b\";").ok();
        assert_contains(&changed, &["app.memory: \"32\" => \"48\"", "app.env.A: \"b\""]);
        plan("version = 17", "version = 18").fails(1, &["postgres17"]);
        plan("volumes.files", "volumes.other").fails(1, &["files"]);
        plan("memory = 32;\n", "crons.a = { schedule = \"daily\"; command = \"x\"; };").fails(1, &["app.crons.a: "]);
    });
}

#[test]
fn init_writes_a_valid_file_for_the_dockerfile_and_overwrites_nothing() {
    world(|world| {
        let init = |arguments: &[&str]| {
            let mut command = world.command(arguments);
            command.current_dir(world.dir().join("My_Shop")).env("FLOE_ADDR", "http://127.0.0.1:1");
            crate::command::run(command)
        };
        let file = world.file("My_Shop/other", "").with_file_name("jobs.nix");
        init(&["app", "init"]).fails(1, &["no Dockerfile"]);
        world.file("My_Shop/Dockerfile", "FROM a\nEXPOSE 22 3000\n");
        init(&["app", "init"]).fails(1, &["[22, 3000]", "-port"]);
        world.file("My_Shop/Dockerfile", "FROM a\nEXPOSE 3000\n");
        assert_contains(&init(&["app", "init"]).ok(), &["my-shop, on port 3000"]);
        init(&["app", "init", "-port", "80"]).fails(1, &["jobs.nix exists"]);
        let uncommented = fs::read_to_string(&file).unwrap().replace("# ", "");
        fs::write(&file, uncommented).unwrap();
        assert_contains(&init(&["job", "validate", "jobs.nix"]).ok(), &["\"db\", \"migrate\", \"web\""]);
        fs::remove_file(&file).unwrap();
        assert_contains(&init(&["app", "init", "-port", "80", "blog"]).ok(), &["blog, on port 80"]);
    });
}

mod slow {
    use super::*;

    /// The site takes a lock, as Gitea's queue does.
    const LOCKING: &str = r#"{ revision ? "1", exclusive ? false }: {
      app = {
        name = "git";
        image = "@APP@";
        env.REVISION = revision;
        volumes.data = "/files";
        web = { inherit exclusive; count = 1; port = 8000; };
        web.command = "busybox mkdir /files/lock || exit 1; trap 'busybox rmdir /files/lock; exit' TERM INT; busybox httpd -f -p $PORT & wait";
      };
      job.web = { update.min_healthy_time = "1s"; group.web.restart.delay = "1s"; };
    }"#;

    #[test]
    fn the_failed_release_of_an_app_that_locks_its_data_names_the_key() {
        world(|world| {
            let registry = Registry::start();
            let project = project(world, &registry);
            world.file("app/jobs.nix", LOCKING.replace("@APP@", &registry.name("app:v1")));
            project.floe("deploy").ok();
            let failed = project.floe("deploy -var revision=2");
            assert_eq!(failed.code, Some(2), "{failed:#?}");
            assert_contains(&(failed.stdout + &failed.stderr), &["volume \"data\"", "web.exclusive = true"]);
            project.floe("deploy -var revision=2 -var exclusive=true").ok();
            project.floe("job scale -namespace git web 2").fails(1, &["max"]);
        });
    }
}
