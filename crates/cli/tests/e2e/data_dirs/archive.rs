//! What a release stores of a replicated database: its row with Patroni's sessions and keys, the primary's files, and its archive.
//!
//! `fixtures/RELEASE/archive.tar.xz` has those of a release, as after a power cut. Only the server, which has the primary, comes back.

use crate::{
    agent::Agent,
    api::text,
    command::{FLOE, Outcome, run},
    data_dirs::{FIXTURES, WITHOUT_RESERVE, agent_without_gc, files::older_floe, save_fixture},
    databases::slow::build_images,
    keyring::{kek, wait_keys_settled},
    notifications::receivers::secret_file,
    volume_backups::fixtures::Repository,
    world::{World, eventually, hosts::Host, world},
};
use floe_model::managed_database::ArchiveStatus;
use serde_json::{Value, json};
use std::{fs, path::Path, sync::Arc, thread, time::Duration};

/// Without `template0` and recycled log segments, the fixture is much smaller.
const JOBS: &str = r#"{
  app = "shop";
  job.db.group.db = {
    @REPLICATION@
    backup = { database = "postgres"; schedule = "manual"; keep = "100y"; };
    network = { mode = "bridge"; port.db.to = 5432; };
    service = { name = "db"; port = "db"; check = { type = "tcp"; interval = "1s"; timeout = "2s"; }; };
    update.min_healthy_time = "1s";
    task.db = {
      driver = "docker"; resources.memory = 512;
      config = { image = "docker-archive:/var/cache/floe-stack/db-patroni17.tar"; volume_driver = "local"; volumes = [ "db:/var/lib/postgresql/data" ]; };
      env.POSTGRES_PASSWORD = "secret";
      env.INIT_SQL = "ALTER DATABASE template0 IS_TEMPLATE false; DROP DATABASE template0; ALTER SYSTEM SET wal_recycle = off; CREATE TABLE t (id text);";
    };
  };
}"#;
const REPLICATION: &str = r#"count = 3; failover.database = "postgres"; backup.archive = true;"#;

struct Cluster<'w> {
    world: &'w World,
    binary: String,
    /// The first is the server.
    nodes: Vec<(Host, Arc<Agent>)>,
}

impl<'w> Cluster<'w> {
    fn start(world: &'w World, binary: String) -> Self {
        world.expect_errors(&[""]);
        let mut cluster = Self { world, binary, nodes: Vec::new() };
        cluster.add("n1");
        wait_keys_settled(&cluster.nodes[0].1);
        cluster
    }

    fn add(&mut self, name: &str) {
        let (world, host) = (self.world, self.world.host());
        let builder = match self.nodes.first() {
            None => agent_without_gc(world, name, &world.dir().join("a.kek"))
                .set(|c| (c["server"]["min_heartbeat_ttl"], c["server"]["heartbeat_grace"]) = (json!("4s"), json!("5s"))),
            Some((_, server)) => world.agent(name).client_of(server),
        };
        let password = secret_file(world, "archive.password", "for archives");
        let builder = builder.on(host).wrapper(self.binary.clone().into()).backs_up_to(&Repository::uninitialized(world)).set(|c| {
            c["data_dir"] = json!(world.dir().join(name));
            c["backup"]["archive"] = json!({ "repository": world.dir().join("archive"), "password_file": password });
            c["client"]["advertise_ip"] = json!(host.ip());
            c["client"]["images"]["sources"] = json!(["/var/cache/floe-stack"]);
        });
        self.nodes.push((host, builder.start()));
    }

    fn floe(&self, arguments: &[&str]) -> Outcome {
        let mut command = self.world.program(&self.binary, arguments);
        command.env("FLOE_NAMESPACE", "shop");
        self.nodes[0].0.run(|| run(command))
    }

    fn deploy(&self, replication: &str) {
        self.floe(&["deploy", self.world.file("jobs.nix", JOBS.replace("@REPLICATION@", replication)).to_str().unwrap()]).ok();
    }

    fn sql(&self, query: &str) -> String {
        let arguments =
            ["exec", "-job", "db", "env", "PGPASSWORD=secret", "psql", "-h", "db.service.floe", "-U", "postgres", "-qAtc", query];
        eventually(query, || Some(self.floe(&arguments)).filter(|outcome| outcome.code == Some(0))).stdout
    }

    fn await_status<T>(&self, what: &str, check: impl Fn(&Value) -> Option<T>) -> T {
        eventually(what, || {
            thread::sleep(Duration::from_millis(300));
            check(self.nodes[0].1.api().try_get("/v1/failover/db?namespace=shop")?.get(0)?)
        })
    }

    fn await_members(&self, standbys: usize) -> String {
        self.await_status(&format!("the database has a primary and {standbys} standbys"), |status| {
            let with_role = |role: &'static str| status["Members"].as_array().into_iter().flatten().filter(move |own| own["Role"] == role);
            let primary = with_role("primary").next().filter(|_| with_role("standby").count() == standbys)?;
            Some(text(&primary["NodeName"]).to_owned())
        })
    }

    /// Waits until the archive has a base backup and reaches the next whole second, which it returns.
    fn await_archive(&self) -> jiff::Timestamp {
        let range =
            |status: &Value| serde_json::from_value::<ArchiveStatus>(status["Archive"].clone()).ok().filter(|own| !own.from.is_never());
        self.await_status("the archive has a base backup", range);
        let time = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 2).unwrap();
        self.await_status("the archive reaches the time", |status| {
            range(status).filter(|own| i128::from(own.until.0) > time.as_nanosecond())
        });
        time
    }

    fn power_off(&self) {
        for (host, agent) in &self.nodes {
            self.world.power_off(*host, agent);
            let namespaces = format!("for file in /run/{}/netns/*-*; do umount $file; rm $file; done", agent.name());
            run(self.world.program("sh", &["-ec", &namespaces])).ok();
        }
    }
}

fn create_fixture(archive: &Path) {
    world(|world| {
        kek(world, "a.kek");
        Repository::new(world);
        fs::create_dir(world.dir().join("archive")).unwrap();
        let mut cluster = Cluster::start(world, older_floe());
        // A conversion makes the server's copy the primary.
        cluster.deploy("");
        cluster.sql("INSERT INTO t VALUES ('before')");
        // The log of `initdb` would be archived twice.
        cluster.sql("SELECT pg_switch_wal(); CHECKPOINT");
        cluster.add("n2");
        cluster.add("n3");
        cluster.deploy(REPLICATION);
        assert_eq!(cluster.await_members(2), "n1");
        world.file("time", cluster.await_archive().to_string());
        cluster.sql("INSERT INTO t VALUES ('after')");
        cluster.power_off();
        // A node fetches its images again.
        let mut tar = world.program("tar", &["--sparse", "--xattrs", WITHOUT_RESERVE, "--exclude=n1/client/images", "--xz", "-cf"]);
        tar.arg(archive)
            .arg("-C")
            .arg(world.dir())
            .args(["a.kek", "n1", "archive", "repository", "time"])
            .env("XZ_OPT", "--lzma2=dict=128M");
        run(tar).ok();
    });
}

fn check_fixture(archive: &Path) {
    world(|world| {
        let mut tar = world.program("tar", &["--xattrs", "--xattrs-include=*", "--numeric-owner", "-xf", archive.to_str().unwrap()]);
        tar.arg("-C").arg(world.dir());
        run(tar).ok();
        let mut cluster = Cluster::start(world, FLOE.to_owned());
        assert_eq!(cluster.await_members(0), "n1");
        for (dead, new) in [("n2", "n4"), ("n3", "n5")] {
            cluster.add(new);
            let is_lost = |node: &Value| node["Name"] == dead && node["Status"] != "ready";
            cluster.nodes[0].1.api().wait("the node is lost", "/v1/nodes", |nodes| nodes.as_array()?.iter().any(is_lost).then_some(()));
            cluster.floe(&["node", "replace", "-yes", "-with", new, dead]).ok();
        }
        cluster.await_members(2);
        cluster.sql("INSERT INTO t VALUES ('later')");
        assert_eq!(cluster.sql("SELECT id FROM t ORDER BY id"), "after\nbefore\nlater\n");

        let time = fs::read_to_string(world.dir().join("time")).unwrap();
        cluster.floe(&["volume", "restore", "-yes", "-at", &time, "db"]).ok();
        assert_eq!(cluster.sql("SELECT id FROM t"), "before\n");
    });
}

mod slow {
    use super::*;

    #[test]
    fn replicated_databases_and_archives_of_every_release_stay_usable() {
        build_images(&["patroni17"]);
        let archives = fs::read_dir(FIXTURES).unwrap().map(|entry| entry.unwrap().path().join("archive.tar.xz"));
        let archives: Vec<_> = archives.filter(|archive| archive.exists()).collect();
        assert!(!archives.is_empty());
        for archive in archives {
            check_fixture(&archive);
        }
    }

    #[test]
    fn a_new_replicated_database_and_its_archive_are_usable() {
        build_images(&["patroni17"]);
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("archive.tar.xz");
        create_fixture(&archive);
        save_fixture(&archive);
        check_fixture(&archive);
    }
}
