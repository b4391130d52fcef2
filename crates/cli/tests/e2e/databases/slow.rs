//! Real databases go through a backup under writes, a drill, a restore, a stage and the loss of their node.

mod passwords;
mod site;
mod table;

use super::lose;
use crate::{
    agent::{Agent, AgentBuilder},
    command::{FLOE, Outcome, run},
    volume_backups::fixtures::{Repository, assert_contains},
    workload_identity::signing_agent,
    world::{World, eventually, world},
};
use serde_json::json;
use std::{process::Command, sync::Arc, thread};

const IMAGES: &str = "/var/cache/floe-stack";

#[derive(Clone, Copy)]
struct Engine {
    image: &'static str,
    preset: &'static str,
    mount: &'static str,
    /// Runs the SQL of its input, over TCP with the app's password if it can.
    client: &'static str,
}

const POSTGRES: Engine = Engine {
    image: "postgres15",
    preset: "postgres",
    mount: "db:/var/lib/postgresql/data",
    client: "PGPASSWORD=$POSTGRES_PASSWORD psql -h 127.0.0.1 -U shop -qAt -v ON_ERROR_STOP=1",
};

pub(crate) fn prepare_images() {
    build_images(&["postgres15", "postgres17", "mariadb", "sqlite"]);
}

pub(crate) fn build_images(names: &[&str]) {
    assert!(Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/databases/images")).args(names).status().unwrap().success());
}

#[derive(Clone, Copy)]
struct Shop<'w> {
    world: &'w World,
    engine: Engine,
    flags: &'static str,
}

impl<'w> Shop<'w> {
    /// Deploys to the node that is returned, which is not the server.
    fn start(world: &'w World, engine: Engine) -> (Self, Arc<Agent>) {
        let repository = Repository::new(world);
        let start =
            |node: AgentBuilder<'_>| node.backs_up_to(&repository).set(|c| c["client"]["images"]["sources"] = json!([IMAGES])).start();
        let server = start(signing_agent(world, "n1"));
        let node = start(world.agent("n2").client_of(&server));
        crate::keyring::wait_keys_settled(&server);
        let shop = Self { world, engine, flags: "" };
        shop.write();
        shop.sh("floe node eligibility -disable n1; floe var set nomad/apps/shop KEY=first; floe deploy; floe node eligibility -enable n1")
            .ok();
        assert_eq!(shop.rows(), 1);
        (shop, node)
    }

    fn write(self) {
        let Engine { image, preset, mount, .. } = self.engine;
        let text = format!(
            r#"let key = "\${{secret.app.KEY}}"; image = "docker-archive:{IMAGES}/db-{image}.tar"; in {{
  app = "shop";
  job.db.update.min_healthy_time = "1s";
  job.db.group.db.backup = {{ database = "{preset}"; schedule = "manual"; }};
  job.db.group.db.task.db = {{
    driver = "docker"; resources.memory = 512; secret.app = {{ provider = "nomad"; path = "nomad/apps/shop"; }};
    config = {{ inherit image; volume_driver = "local"; volumes = [ "{mount}" ]; }};
    env = {{ POSTGRES_USER = "shop"; POSTGRES_PASSWORD = key; INIT_SQL = "CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)";
      MARIADB_DATABASE = "shop"; MARIADB_USER = "shop"; MARIADB_PASSWORD = key; MARIADB_ROOT_PASSWORD = key; }};
  }};
  job.web.update.min_healthy_time = "1s";
  job.web.group.web.task.web = {{ driver = "exec"; config = {{ command = "/bin/sleep"; args = [ "9999" ]; }}; }};
}}"#
        );
        self.world.file("shop/jobs.nix", text);
    }

    fn sh(self, line: &str) -> Outcome {
        let script = format!("floe() {{ '{FLOE}' {} \"$@\"; }}\n{line}", self.flags);
        let mut command = self.world.program("sh", &["-ec", &script]);
        command.current_dir(self.world.dir().join("shop"));
        run(command)
    }

    /// Runs the SQL that a shell command prints.
    fn feed(self, source: &str) -> Outcome {
        self.sh(&format!("{source} | floe exec -i -job db sh -c '{}'", self.engine.client))
    }

    fn insert(self) {
        self.feed("echo 'INSERT INTO t SELECT max(n) + 1 FROM t;'").ok();
    }

    /// The number of rows, once the database responds. None may be missing below the last.
    fn rows(self) -> u64 {
        let query = || Some(self.feed("echo 'SELECT count(*) FROM t; SELECT max(n) FROM t;'")).filter(|outcome| outcome.code == Some(0));
        let numbers: Vec<u64> = eventually("the database responds", query).stdout.lines().map(|line| line.parse().unwrap()).collect();
        assert_eq!(numbers[0], numbers[1]);
        numbers[0]
    }
}

fn life_cycle(engine: Engine) {
    prepare_images();
    world(|world| {
        let (shop, node) = Shop::start(world, engine);
        let before = thread::scope(|scope| {
            let writes =
                "for i in $(seq 9000); do [ ! -e done ] || break; echo 'INSERT INTO t SELECT max(n) + 1 FROM t;'; sleep 0.02; done";
            scope.spawn(move || shop.feed(writes).ok());
            let count = || shop.feed("echo 'SELECT max(n) FROM t;'").ok().trim().parse::<u64>().ok();
            let before = eventually("rows are written", || count().filter(|rows| *rows > 20));
            assert_contains(&shop.sh("trap 'touch done' EXIT; floe volume backup db").ok(), &["Consistency: dump"]);
            before
        });
        shop.insert();
        let live = shop.rows();
        shop.sh("floe volume drill db; floe volume dump db >dump; grep -aq 'CREATE TABLE' dump").ok();
        assert_eq!(shop.rows(), live);
        shop.sh("floe volume restore -yes db").ok();
        let saved = shop.rows();
        assert!((before..live).contains(&saved), "{before} {saved} {live}");
        shop.sh("floe volume restore -yes -undo db").ok();
        assert_eq!(shop.rows(), live);

        let stage = Shop { flags: "-stage=qa", ..shop };
        stage.sh("floe stage create qa; floe var set nomad/apps/shop KEY=other; floe deploy -from shop").ok();
        assert_eq!(stage.rows(), saved);
        stage.sh("floe volume backup db").ok();
        assert_contains(&shop.sh("floe stage remove -yes qa").ok(), &["backups of db, until they are a week old"]);

        lose(world, &node);
        shop.sh("floe node replace n2 -with n1 -yes").ok();
        assert_eq!(shop.rows(), saved);
    });
}

#[test]
fn postgres_15() {
    life_cycle(POSTGRES);
}

#[test]
fn postgres_17() {
    life_cycle(Engine { image: "postgres17", ..POSTGRES });
}

#[test]
fn mariadb() {
    let client = "mariadb -h 127.0.0.1 -u shop -p$MARIADB_PASSWORD -N shop";
    life_cycle(Engine { image: "mariadb", preset: "mariadb", mount: "db:/var/lib/mysql", client });
}

#[test]
fn sqlite() {
    life_cycle(Engine {
        image: "sqlite",
        preset: "sqlite",
        mount: "db:/data",
        client: "sqlite3 -bail -cmd \".timeout 9000\" /data/shop.db",
    });
}

#[test]
fn postgres_gets_a_new_password_and_a_new_major_version() {
    prepare_images();
    world(|world| {
        let (shop, _node) = Shop::start(world, POSTGRES);
        shop.sh("floe exec -job db psql -U shop -c \"ALTER USER shop PASSWORD 'second'\"; floe var set nomad/apps/shop KEY=second").ok();
        assert_eq!(shop.rows(), 1);
        shop.insert();
        Shop { flags: "-stage=qa", ..shop }.sh("floe stage create qa; floe var set nomad/apps/shop KEY=other; floe deploy").ok();
        let upgrade = |image, mount| {
            Shop { engine: Engine { image, mount, ..POSTGRES }, ..shop }.write();
            shop.sh("floe deploy -upgrade db")
        };
        let version = || (shop.rows(), shop.feed("echo 'SHOW server_version'").ok()[..2].to_owned());
        upgrade("postgres17", POSTGRES.mount).fails(1, &["a new name"]);
        upgrade("postgres17", "db17:/elsewhere").fails(1, &["another path", "nothing was upgraded"]);
        assert_eq!(shop.sh("floe job inspect web").json()["Job"]["Stop"], false);
        let outcome = upgrade("postgres17", "db17:/var/lib/postgresql/data");
        assert!(!outcome.stderr.contains("scheduled backups"), "{}", outcome.stderr);
        let output = outcome.ok();
        assert_eq!(version(), (2, "17".to_owned()));
        assert_eq!(shop.sh("floe volume backups -json db17").json()[0]["Consistency"], "stop");
        let back = output.lines().find_map(|line| line.split_once("later writes: ")).unwrap().1;
        shop.sh("sed -i s/9999/9998/ jobs.nix; floe deploy").ok();
        shop.sh(&format!("{back} -yes")).ok();
        assert_eq!(version(), (2, "15".to_owned()));
    });
}
