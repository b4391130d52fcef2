//! An app's files, and what its database has. That is read from /proc, so floe has no say in it.

use crate::{
    agent::Agent,
    cluster::{fast_autopilot, wait_voters},
    command::{FLOE, Outcome, run},
    images::{image, registry::Registry},
    keyring::kek,
    volume_backups::fixtures::Repository,
    world::World,
};
use std::{collections::BTreeSet, fs, os::unix::fs::MetadataExt, path::PathBuf, process::Command, sync::Arc};

const DATABASE: &str = "cd /data && touch rows schema hold; exec sleep 86400";
const DUMP: &str = "tar -cC /data rows schema";
const LOAD: &str = "until [ -e /data/hold ]; do sleep 0.1; done; sleep 0.5; tar -xC /data; cat";

fn binary() -> String {
    std::env::var("FLOE_SEQUENCE_BINARY").unwrap_or_else(|_| FLOE.to_owned())
}

/// Nodes, and a registry with the image `app`, whose `VOLUME` is /data.
pub(crate) struct Cluster<'w> {
    pub(crate) world: &'w World,
    pub(crate) agent: Arc<Agent>,
    /// All servers, of which `agent` is the first.
    pub(crate) servers: Vec<Arc<Agent>>,
    pub(crate) repository: Option<Repository>,
    registry: Registry,
}

/// One app. All have a job or service `db`, a migration and a volume, as the guide's has.
#[derive(Clone, Debug)]
pub(crate) struct Project {
    pub(crate) name: &'static str,
    pub(crate) directory: String,
    pub(crate) is_named: bool,
    pub(crate) is_compose: bool,
    pub(crate) stage: Option<String>,
    pub(crate) version: u32,
    pub(crate) is_broken: bool,
    pub(crate) has_dumps: bool,
    /// Whether a job file has a worker, which shares the volume `files` with the site.
    pub(crate) has_worker: bool,
    pub(crate) job: String,
    pub(crate) site: String,
    pub(crate) volume: String,
    pub(crate) path: &'static str,
    /// Further attributes of a job file, or keys of the Compose service `web`.
    pub(crate) extra: String,
}

/// A running database.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Database {
    pub(crate) directory: PathBuf,
    pub(crate) rows: String,
    /// The version of each migration that has run on the data.
    pub(crate) schema: Vec<u32>,
}

impl Database {
    pub(crate) fn insert(&self, row: &str) -> String {
        let rows = format!("{}{row};", self.rows);
        fs::write(self.directory.join("rows"), &rows).unwrap();
        rows
    }
}

impl Project {
    pub(crate) fn new(name: &'static str, is_named: bool, is_compose: bool) -> Self {
        Self {
            name,
            directory: name.to_owned(),
            is_named,
            is_compose,
            stage: None,
            version: 1,
            is_broken: false,
            has_dumps: false,
            has_worker: false,
            job: "db".to_owned(),
            site: name.to_owned(),
            volume: "data".to_owned(),
            path: "/data",
            extra: String::new(),
        }
    }

    fn mark(&self, world: &World) -> String {
        format!("{}/{}/{}", world.dir().display(), self.name, self.stage.as_deref().unwrap_or_default())
    }

    fn migration(&self) -> String {
        if self.is_broken {
            "false".to_owned()
        } else {
            format!("while [ -s /data/hold ]; do sleep 0.1; done; echo {} >>/data/schema", self.version)
        }
    }

    fn nix(&self, image: &str, mark: &str) -> String {
        let Self { name, job, site, volume, path, version, extra, .. } = self;
        let line = if self.is_named { format!("app = \"{name}\";") } else { String::new() };
        let migration = self.migration();
        let block = format!(r#"{{ schedule = "manual"; dump = [ "sh" "-ec" "{DUMP}" ]; load = [ "sh" "-ec" "{LOAD}" ]; }}"#);
        let backup = if self.has_dumps { format!("job.{job}.group.db.backup = {block};") } else { String::new() };
        let mut site_task = format!(r#"task "exec sleep 1000{version}" [ ] // {{ env.MARK = "{mark}"; }}"#);
        let mut worker = String::new();
        if self.has_worker {
            let mount = format!(
                r#"{{ type = "volume"; source = "files-{name}"; target = "/files"; volume_options.access_mode = "single-node-multi-writer"; }}"#
            );
            let with_files = |task: &str| format!("let t = {task}; in t // {{ config = t.config // {{ mount = [ {mount} ]; }}; }}");
            let task = with_files(&format!(r#"task "exec sleep 7777" [ ] // {{ env.MARK = "{mark}"; }}"#));
            worker = format!(
                r#"job.{name}-worker = {{ depends_on.job = "migrate"; update.min_healthy_time = "200ms"; group.w.task.t = {task}; }};"#
            );
            site_task = with_files(&site_task);
        }
        format!(
            r#"let task = script: volumes: {{
  driver = "docker"; resources = {{ cpu = 10; memory = 32; }};
  config = {{ image = "{image}"; init = true; args = [ script ]; volume_driver = "local"; inherit volumes; }};
}}; in
{{
  {line}
  job.{job}.update.min_healthy_time = "200ms";
  job.{job}.group.db.service = {{ name = "db"; provider = "nomad"; }};
  job.{job}.group.db.task.db = task "{DATABASE}" [ "{volume}:{path}" ] // {{ env.MARK = "{mark}"; }};
  job.migrate = {{ type = "batch"; depends_on.job = "{job}"; group.migrate.task.t = task "{migration}" [ "{volume}:/data" ]; }};
  job.{site}.depends_on.job = "migrate";
  job.{site}.update.min_healthy_time = "200ms";
  job.{site}.group.web.shutdown_delay = "0s";
  job.{site}.group.web.network = {{ mode = "bridge"; port.http.to = 80; }};
  job.{site}.group.web.service = {{ name = "{site}"; provider = "nomad"; port = "http"; hostnames = [ "{name}.example.com" ]; }};
  job.{site}.group.web.task.t = {site_task};
  {worker}
  {backup}
  {extra}
}}"#
        )
    }

    fn compose(&self, image: &str, mark: &str) -> String {
        let Self { name, job, volume, path, version, extra, .. } = self;
        let line = if self.is_named { format!("x-floe: {{ app: {name} }}") } else { String::new() };
        let backup = if self.has_dumps { format!("{{ schedule: manual, dump: '{DUMP}', load: '{LOAD}' }}") } else { "false".to_owned() };
        let site_mark = if extra.contains("environment") { String::new() } else { format!("environment: [MARK={mark}],") };
        let secret = if self.has_dumps { ", DB_PASSWORD=tiger" } else { "" };
        let base = format!("image: '{image}', init: true");
        let migration = self.migration();
        format!(
            "{line}
services:
  {job}: {{ {base}, restart: always, command: ['{DATABASE}'], environment: [MARK={mark}{secret}], volumes: ['{volume}:{path}'],
    x-floe: {{ backup: {backup} }} }}
  migrate: {{ {base}, command: ['{migration}'], depends_on: [{job}], volumes: ['{volume}:/data'] }}
  web: {{ {base}, restart: always, command: [exec sleep 1000{version}], {site_mark} tmpfs: [/data],
    depends_on: {{ migrate: {{ condition: service_completed_successfully }} }}, {extra} }}
volumes: {{ {volume}: }}"
        )
    }
}

impl<'w> Cluster<'w> {
    pub(crate) fn start(world: &'w World, has_backups: bool) -> Self {
        Self::of_nodes(world, has_backups, &["n1"])
    }

    /// Each node is a server too.
    pub(crate) fn of_nodes(world: &'w World, has_backups: bool, names: &[&str]) -> Self {
        let registry = Registry::start();
        let mut app = image(world, "app");
        app.run["Volumes"] = serde_json::json!({ "/data": {} });
        registry.push("app", "latest", &app);
        let repository = has_backups.then(|| Repository::new(world));
        let keyring = serde_json::json!({ "file": { "path": kek(world, "a.kek") } });
        let mut servers = Vec::<Arc<Agent>>::new();
        for name in names {
            let agent = world.agent(name).set(|c| c["keyring"] = keyring.clone()).wrapper(binary().into());
            let mut agent = repository.iter().fold(agent, |agent, repository| agent.backs_up_to(repository));
            if names.len() > 1 {
                agent = servers
                    .first()
                    .into_iter()
                    .fold(fast_autopilot(agent), |agent, first| agent.joins(first))
                    .set(|c| c["client"]["enabled"] = true.into());
            }
            servers.push(agent.start());
        }
        if names.len() > 1 {
            wait_voters(&servers[0], names);
        }
        Self { world, agent: servers[0].clone(), servers, repository, registry }
    }

    /// Writes the project into a repository of its name, and runs a shell line there, in which `floe` acts on its stage.
    pub(crate) fn sh(&self, project: &Project, line: &str) -> Outcome {
        run(self.script(project, line))
    }

    /// The command of [`Cluster::sh`]. In it, `$FLOE` is the same program for `exec`.
    pub(crate) fn script(&self, project: &Project, line: &str) -> Command {
        let image = self.registry.name("app");
        let mark = project.mark(self.world);
        let file = if project.is_compose {
            self.world.file(&format!("{}/compose.yaml", project.directory), project.compose(&image, &mark))
        } else {
            self.world.file(&format!("{}/jobs.nix", project.directory), project.nix(&image, &mark))
        };
        let stage = project.stage.as_ref().map(|stage| format!("-stage={stage}")).unwrap_or_default();
        let script = format!(
            "[ -e .git ] || {{ git init -q; git remote add origin git@example.com:acme/{}; }}\nfloe() {{ '{}' {stage} \"$@\"; }}\n{line}",
            project.name,
            binary()
        );
        let mut command = self.world.program("sh", &["-ec", &script]);
        command
            .current_dir(file.parent().unwrap())
            .env("FLOE_ADDR", format!("http://{}", self.agent.http()))
            .env("FLOE", format!("{} {stage}", binary()));
        command
    }

    /// The root directory of each of the project's tasks that sleeps, with the number in its command.
    fn sleepers(&self, project: &Project) -> Vec<(PathBuf, String)> {
        let mark = format!("MARK={}\0", project.mark(self.world));
        let read = |process: PathBuf| {
            let number = fs::read_to_string(process.join("cmdline")).ok()?.strip_prefix("sleep\0")?.trim_end_matches('\0').to_owned();
            fs::read_to_string(process.join("environ")).ok().filter(|all| all.contains(&mark))?;
            Some((process.join("root"), number))
        };
        fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| read(entry.path())).collect()
    }

    pub(crate) fn databases(&self, project: &Project) -> Vec<Database> {
        let read = |(root, _): (PathBuf, String)| {
            let directory = root.join("data");
            let schema = fs::read_to_string(directory.join("schema")).ok()?.lines().map(|line| line.parse().unwrap()).collect();
            Some(Database { rows: fs::read_to_string(directory.join("rows")).ok()?, schema, directory })
        };
        self.sleepers(project).into_iter().filter(|(_, number)| number == "86400").filter_map(read).collect()
    }

    /// The version of each instance of the site.
    pub(crate) fn sites(&self, project: &Project) -> Vec<u32> {
        self.sleepers(project).iter().filter_map(|(_, number)| number.strip_prefix("1000")?.parse().ok()).collect()
    }

    /// How many different directories the site and the worker have at /files.
    pub(crate) fn copies_of_files(&self, project: &Project) -> usize {
        let inodes = self.sleepers(project).into_iter().filter_map(|(root, _)| Some(fs::metadata(root.join("files")).ok()?.ino()));
        inodes.collect::<BTreeSet<_>>().len()
    }

    /// The project's only database.
    pub(crate) fn database(&self, project: &Project) -> Database {
        crate::world::eventually(&format!("{} has one database", project.name), || {
            <[_; 1]>::try_from(self.databases(project)).ok().map(|[only]| only)
        })
    }
}
