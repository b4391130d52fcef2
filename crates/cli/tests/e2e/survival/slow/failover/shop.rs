//! A database under Patroni on three machines, with a writer on each.

use crate::{
    api::text,
    command::Outcome,
    databases::slow::build_images,
    survival::machines::Machines,
    world::{World, eventually, world},
};
use floe_model::{Nanos, managed_database::ArchiveStatus};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::PermissionsExt,
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub(super) const REPLICATED: &str = r#"count = 3; failover.database = "postgres"; backup = { database = "postgres"; archive = true; };"#;
pub(super) const ARCHIVED: &str = r#"backup = { database = "postgres"; archive = true; schedule = "manual"; };"#;
pub(super) const PLAIN: &str = r#"backup.database = "postgres";"#;

const JOBS: &str = r#"{
  app = "shop";
  job.db.group.db = {
    @GROUP@
    network = { mode = "bridge"; port.db.to = 5432; };
    service = { name = "db"; port = "db"; check = { type = "tcp"; interval = "2s"; timeout = "2s"; }; };
    update.min_healthy_time = "2s";
    task.db = {
      driver = "docker"; resources.memory = 512;
      config = { image = "docker-archive:/var/cache/floe-stack/db-@IMAGE@.tar"; volume_driver = "local"; volumes = [ "@VOLUME@:/var/lib/postgresql/data" ]; };
      env = { POSTGRES_USER = "shop"; POSTGRES_PASSWORD = "secret"; INIT_SQL = "CREATE TABLE t (id text PRIMARY KEY)"; };
    };
  };
}"#;

const WRITERS: &str = r#"{
  job.writer.type = "system";
  job.writer.group.writer = {
    network.mode = "bridge";
    volume.acks = { type = "host"; source = "acks"; };
    task.writer = {
      driver = "docker"; resources.memory = 64; kill_timeout = "1s";
      config = { image = "docker-archive:/var/cache/floe-stack/db-patroni17.tar"; command = "python3"; args = [ "/local/writer.py" ]; };
      env.NODE = "\${node.unique.name}";
      volume_mount = { volume = "acks"; destination = "/acks"; };
      template = { data = builtins.readFile ./writer.py; destination = "local/writer.py"; };
    };
  };
}"#;

/// An acknowledged row. The times are seconds since the epoch.
pub(super) struct Ack {
    pub(super) row: String,
    pub(super) sent: f64,
    pub(super) received: f64,
    timeline: u32,
}

pub(super) struct Shop<'w> {
    pub(super) world: &'w World,
    pub(super) machines: Machines<'w>,
}

pub(super) fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

/// Runs a test on three machines without jobs. Those in `with_disks` get disks that can hang.
pub(super) fn on_machines(with_disks: &[usize], test: impl FnOnce(&Shop<'_>) + Send) {
    with_store(with_disks, |world| json!({ "repository": world.dir().join("archive") }), test);
}

/// The same with the settings of another store for archives.
pub(super) fn with_store(with_disks: &[usize], store: impl FnOnce(&World) -> Value + Send, test: impl FnOnce(&Shop<'_>) + Send) {
    // A world has no route to the packages.
    build_images(&["patroni15", "patroni17", "postgres15", "postgres17"]);
    world(|world| {
        world.expect_errors(&[""]);
        let [acks, archive] = ["acks", "archive"].map(|name| world.dir().join(name));
        [&acks, &archive].into_iter().for_each(|dir| fs::create_dir(dir).unwrap());
        fs::set_permissions(&acks, fs::Permissions::from_mode(0o777)).unwrap();
        let password = crate::notifications::receivers::secret_file(world, "archive.password", "for archives");
        let mut store = store(world);
        store["password_file"] = json!(password);
        let machines = Machines::start_with(world, with_disks, |c| {
            c["backup"]["archive"] = store.clone();
            c["client"]["host_volume"]["acks"] = json!({ "path": acks });
        });
        let shop = Shop { world, machines };
        test(&shop);
        shop.machines.stop();
    });
}

impl Shop<'_> {
    /// Runs a shell line in the app's directory, on a machine that is on.
    pub(super) fn sh(&self, line: &str) -> Outcome {
        self.sh_on(self.machines.all.iter().position(|machine| machine.agent.is_running()).unwrap(), line)
    }

    pub(super) fn sh_on(&self, index: usize, line: &str) -> Outcome {
        self.machines.sh(index, "shop", line)
    }

    /// Writes the app's file, with these attributes in the database's group.
    pub(super) fn declare(&self, group: &str, image: &str, volume: &str) {
        self.world.file("shop/jobs.nix", JOBS.replace("@GROUP@", group).replace("@IMAGE@", image).replace("@VOLUME@", volume));
    }

    /// Deploys the replicated database and the writers.
    pub(super) fn open(&self) {
        self.declare(REPLICATED, "patroni17", "db");
        self.sh("floe deploy").ok();
        self.start_writers();
        self.settle();
    }

    pub(super) fn start_writers(&self) {
        self.world.file("shop/writers.nix", WRITERS);
        self.world.file("shop/writer.py", include_str!("writer.py"));
        self.sh("floe job run -namespace shop writers.nix").ok();
    }

    /// The database as a machine's server reports it.
    pub(super) fn status(&self, index: usize) -> Option<Value> {
        thread::sleep(Duration::from_millis(300));
        Some(self.machines.all[index].agent.api().try_get("/v1/failover/db?namespace=shop")?.get(0)?.clone())
    }

    /// The allocation of the member on a machine.
    pub(super) fn member_on(&self, index: usize) -> String {
        let (status, name) = (eventually("the status", || self.status(index)), self.machines.all[index].agent.name());
        text(&status["Members"].as_array().unwrap().iter().find(|member| member["NodeName"] == name).unwrap()["AllocID"]).to_owned()
    }

    /// Waits for a primary, two standbys, and writes from all machines. Returns the primary's machine.
    pub(super) fn settle(&self) -> usize {
        let primary = self.await_members();
        self.await_writes(&[0, 1, 2]);
        primary
    }

    /// Waits for a primary and two standbys. Returns the primary's machine.
    pub(super) fn await_members(&self) -> usize {
        eventually("the database has a primary and two standbys", || {
            let status = self.status(0)?;
            let members = status["Members"].as_array()?;
            let with_role = |role: &'static str| members.iter().filter(move |member| member["Role"] == role);
            let name = text(&with_role("primary").next()?["NodeName"]).to_owned();
            self.machines.all.iter().position(|machine| machine.agent.name() == name).filter(|_| with_role("standby").count() == 2)
        })
    }

    /// Waits until each of these machines' writers has had a new row acknowledged.
    pub(super) fn await_writes(&self, writers: &[usize]) {
        let since = now();
        for index in writers {
            eventually(&format!("writer {index} writes"), || {
                thread::sleep(Duration::from_millis(200));
                self.acks(*index).last().filter(|ack| ack.sent > since).map(drop)
            });
        }
    }

    pub(super) fn acks(&self, index: usize) -> Vec<Ack> {
        let log = fs::read_to_string(self.world.dir().join("acks").join(self.machines.all[index].agent.name())).unwrap_or_default();
        let ack = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
            [row, sent, received, timeline] if timeline.len() == 8 => Some(Ack {
                row: row.to_owned(),
                sent: sent.parse().ok()?,
                received: received.parse().ok()?,
                timeline: u32::from_str_radix(timeline, 16).ok()?,
            }),
            _ => None,
        };
        log.lines().filter_map(ack).collect()
    }

    pub(super) fn all_acks(&self) -> Vec<Ack> {
        (0..3).flat_map(|index| self.acks(index)).collect()
    }

    /// The longest time since `since` in which one of these writers had no row acknowledged.
    pub(super) fn longest_pause(&self, writers: &[usize], since: f64) -> f64 {
        let pauses = |index: &usize| {
            let acks = self.acks(*index);
            Vec::from_iter(acks.windows(2).filter(|pair| pair[1].received > since).map(|pair| pair[1].received - pair[0].received))
        };
        writers.iter().flat_map(pauses).fold(0.0, f64::max)
    }

    /// Runs a query through the database's service. `flags` select a stage.
    pub(super) fn sql(&self, flags: &str, query: &str) -> String {
        let client = "env PGPASSWORD=secret psql -h db.service.floe -U shop -qAt";
        eventually(query, || {
            let outcome = self.sh(&format!("floe exec {flags} -job db {client} -c \"{query}\" </dev/null"));
            (outcome.code == Some(0)).then(|| outcome.ok())
        })
    }

    pub(super) fn rows(&self, flags: &str) -> BTreeSet<String> {
        self.sql(flags, "SELECT id FROM t").lines().map(str::to_owned).collect()
    }

    /// Asserts that no acknowledged row is lost, and that no member has acknowledged a row that was sent after its successor had.
    /// Returns the number of rows.
    pub(super) fn verify(&self) -> usize {
        let (acks, rows) = (self.all_acks(), self.rows(""));
        assert_eq!(acks.iter().filter(|ack| !rows.contains(&ack.row)).count(), 0, "rows are lost, of {}", acks.len());
        for timeline in acks.iter().map(|ack| ack.timeline).collect::<BTreeSet<_>>() {
            let first = acks.iter().filter(|ack| ack.timeline == timeline).map(|ack| ack.received).fold(f64::MAX, f64::min);
            let late = acks.iter().filter(|ack| ack.timeline < timeline && ack.sent > first).count();
            assert_eq!(late, 0, "a former primary has acknowledged rows beside that of timeline {timeline}");
        }
        acks.len()
    }

    /// Forgets the acknowledgements so far, after a restore that has taken rows back on purpose.
    pub(super) fn forget_acks(&self) {
        for file in fs::read_dir(self.world.dir().join("acks")).unwrap() {
            fs::File::options().write(true).open(file.unwrap().path()).unwrap().set_len(0).unwrap();
        }
    }

    /// The archive's status, from a machine that is on.
    pub(super) fn archive(&self) -> ArchiveStatus {
        let index = self.machines.all.iter().position(|machine| machine.agent.is_running()).unwrap();
        eventually("the archive has a status", || serde_json::from_value(self.status(index)?["Archive"].clone()).ok())
    }

    /// Waits until the archive can restore a time, or a later one.
    pub(super) fn await_archive(&self, time: f64) {
        eventually("the archive reaches the time", || {
            self.archive().spans().pop().filter(|span| Nanos(span.until.0).to_std().as_secs_f64() > time)
        });
    }

    /// The number of failovers and switchovers so far, plus one.
    pub(super) fn timeline(&self) -> u32 {
        self.all_acks().iter().map(|ack| ack.timeline).max().unwrap()
    }
}
