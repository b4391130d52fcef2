//! An app with a real database, on one node.

use super::IMAGES;
use crate::{
    agent::Agent,
    command::{FLOE, Outcome, run},
    volume_backups::fixtures::Repository,
    workload_identity::signing_agent,
    world::{World, eventually},
};
use serde_json::json;
use std::sync::Arc;

pub(super) const SCHEMAS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/databases/schemas");

#[derive(Clone, Copy)]
pub(super) struct Site<'w> {
    pub(super) world: &'w World,
    pub(super) image: &'static str,
    pub(super) flags: &'static str,
}

pub(super) fn start_node(world: &World) -> Arc<Agent> {
    let node = signing_agent(world, "n1").backs_up_to(&Repository::new(world));
    let agent = node.set(|c| c["client"]["images"]["sources"] = json!([IMAGES])).start();
    crate::keyring::wait_keys_settled(&agent);
    agent
}

impl<'w> Site<'w> {
    pub(super) fn new(world: &'w World, image: &'static str) -> Self {
        Self { world, image, flags: "" }
    }

    /// The preset, which for MariaDB and MySQL is also the client's name.
    pub(super) fn preset(self) -> &'static str {
        self.image.trim_end_matches(|c: char| c.is_ascii_digit())
    }

    pub(super) fn data(self) -> &'static str {
        match self.preset() {
            "postgres" => "/var/lib/postgresql/data",
            "sqlite" => "/data",
            _ => "/var/lib/mysql",
        }
    }

    /// Writes the job file. `task` is added to the database's task, and `jobs` to the file.
    pub(super) fn write(self, volume: &str, mounts: &str, task: &str, jobs: &str) {
        let (image, preset, data) = (self.image, self.preset(), self.data());
        let text = format!(
            r#"let image = "docker-archive:{IMAGES}/db-{image}.tar"; key = name: "\${{secret.app.${{name}}}}";
  secret.app = {{ provider = "nomad"; path = "nomad/apps/shop"; }};
in {{
  app = "shop";
  job.db.update.min_healthy_time = "1s";
  job.db.group.db.backup = {{ database = "{preset}"; schedule = "manual"; }};
  job.db.group.db.task.db = {{
    inherit secret; driver = "docker"; resources.memory = 1024;
    config = {{ inherit image; volume_driver = "local"; volumes = [ "{volume}:{data}" {mounts} ]; }};
    {task}
  }};
  {jobs}
}}"#
        );
        self.world.file("shop/jobs.nix", text);
    }

    pub(super) fn sh(self, line: &str) -> Outcome {
        let script = format!("floe() {{ '{FLOE}' {} \"$@\"; }}\n{line}", self.flags);
        let mut command = self.world.program("sh", &["-ec", &script]);
        command.current_dir(self.world.dir().join("shop"));
        run(command)
    }

    /// Runs a shell script in the database's task.
    pub(super) fn inside(self, script: &str) -> Outcome {
        self.world.file("shop/inside.sh", script);
        self.sh(r#"floe exec -job db sh -ec "$(cat inside.sh)" </dev/null"#)
    }

    /// Runs SQL as the superuser.
    pub(super) fn sql(self, database: &str, sql: &str) -> Outcome {
        let client = match self.preset() {
            "postgres" => "PGHOST= psql -U postgres -qAt -v ON_ERROR_STOP=1".to_owned(),
            client => format!("MYSQL_PWD=$MYSQL_ROOT_PASSWORD {client} -u root -N"),
        };
        self.inside(&format!("{client} {database} <<'END'\n{sql}\nEND"))
    }

    /// Waits for the server that follows the first start's, which has no network.
    pub(super) fn wait(self) {
        let listens = "grep -E ':(1538|0CEA) [0:]+ 0A ' /proc/net/tcp /proc/net/tcp6";
        let responds = if self.preset() == "postgres" { "pg_isready -h 127.0.0.1" } else { "" };
        eventually("the database listens", || (self.inside(&format!("{listens}; {responds}")).code == Some(0)).then_some(()));
    }

    pub(super) fn assert_no_crash(self) {
        let log = self.sh("floe logs -all db 2>&1").ok();
        assert!(log.contains("ready to accept connections") || log.contains("ready for connections"), "{log}");
        for sign in
            ["terminated by signal", "not properly shut down", "got signal", "not shutdown normally", "crash recovery from checkpoint"]
        {
            assert!(!log.contains(sign), "{log}");
        }
    }
}
