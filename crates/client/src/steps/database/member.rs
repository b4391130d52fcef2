//! One start of a database's task: its command, the orders before its server starts, and the work while that runs.

use super::{
    archive, consul, former_member, hung_disk, script_arguments,
    settings::{self, Endpoint, Patroni},
    standby,
};
use crate::{
    archive_store::{ArchiveStore, MOUNT_POINT},
    events::{Event, send},
    exec::{self, Unattended},
    host::Host,
    steps::Launch,
    task::error::{LaunchError, blocking},
};
use floe_api::{
    node::{ActRequest, TaskAction},
    rpc::{DATABASE, DatabaseCall, DatabaseReply, DatabaseRequest, MAX_DATABASE_WAIT_MS},
};
use floe_model::{
    Allocation, Namespace, Nanos, StringMap,
    app::mount_targets,
    container_network::is_isolated,
    disconnect::group_of,
    failover::{PATRONI_PORT, STORE_PORT},
    managed_database::{MemberOrder, generation_start},
};
use floe_node::{
    files::{Attributes, read_beneath, write_beneath},
    link::{Link, RESPONSE_TIMEOUT},
};
use floe_runtime::{TaskProcess, TaskSpec, Volume};
use floe_tasks::env::host_and_port;
use serde::{Deserialize, Serialize};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{mpsc, oneshot, watch};

const PLAN_FILE: &str = "floe-plan";
const REPORT_FILE: &str = "floe-report";
const ORDER_FILE: &str = "floe-order";
const MAX_FILE_BYTES: usize = 64 << 10;
const MAX_OUTPUT_BYTES: usize = 32 << 20;
const REPORT_POLL: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(1);
/// The retention of an archive whose `backup` block has only counts.
pub(super) const DEFAULT_KEEP: Nanos = Nanos::from_hours(30 * 24);

/// What a restarted agent cannot derive from the job. It is kept in the secrets directory.
#[derive(Default, Serialize, Deserialize)]
struct Plan {
    data_directory: String,
    /// Lets Patroni, and no other program in the node's network, use the keys.
    token: String,
    /// The settings of the task's command.
    parameters: StringMap,
}

/// The task's directories on the node.
#[derive(Clone)]
pub(super) struct Files {
    secrets: PathBuf,
    local: PathBuf,
}

impl Files {
    pub(super) fn of(spec: &TaskSpec) -> Self {
        Self { secrets: spec.dirs.secrets.clone(), local: spec.dirs.local.clone() }
    }

    pub(super) fn read(&self, name: &str) -> Option<String> {
        read_beneath(&self.secrets, name, MAX_FILE_BYTES).ok().flatten()
    }

    /// Reads a file that is too large for the secrets directory. Blocks.
    pub(super) fn read_local(&self, name: &str) -> Result<String, String> {
        read_beneath(&self.local, name, MAX_OUTPUT_BYTES).map_err(|error| error.to_string())?.ok_or_else(|| format!("{name} is missing"))
    }

    fn write_in(directory: &Path, name: &str, content: &str) -> Result<(), String> {
        write_beneath(directory, name, content.as_bytes(), Attributes { mode: 0o644, uid: None, gid: None })
            .map_err(|error| error.to_string())
    }

    pub(super) fn write(&self, name: &str, content: &str) -> Result<(), String> {
        Self::write_in(&self.secrets, name, content)
    }

    /// Writes a file that the script copies for the server's user.
    fn write_setting(&self, name: &str, content: &str) -> Result<(), String> {
        self.write(&format!("floe-settings.{name}"), content)
    }

    /// Writes what pgBackRest needs for the archive of a volume. Blocks.
    pub(super) fn write_archive(&self, store: Option<&ArchiveStore>, archive: &ArchiveUse<'_>) -> Result<(), String> {
        let access = store.ok_or("this node has no backup.archive block")?.access(archive.namespace, archive.volume)?;
        access.files.iter().try_for_each(|(name, content)| self.write_setting(name, content))?;
        if let Some(pem) = access
            .certificates
            .filter(|pem| read_beneath(&self.local, "floe-settings.ca.pem", pem.len()).ok().flatten().as_ref() != Some(pem))
        {
            Self::write_in(&self.local, "floe-settings.ca.pem", &pem)?;
        }
        let days = archive.keep.to_std().as_secs().div_ceil(24 * 3_600);
        self.write_setting("pgbackrest.conf", &settings::pgbackrest(&access.options, days, archive.queue_bytes))?;
        access.error.map_or(Ok(()), Err)
    }
}

/// What a task does with an archive.
pub(super) struct ArchiveUse<'a> {
    pub(super) namespace: &'a Namespace,
    pub(super) volume: &'a str,
    pub(super) keep: Nanos,
    pub(super) queue_bytes: u64,
}

pub(super) fn data_directory(spec: &TaskSpec) -> Result<String, String> {
    let path = spec
        .env
        .get("PGDATA")
        .filter(|path| path.starts_with('/'))
        .ok_or("failover and archives need the data directory in the variable PGDATA")?;
    Ok(path.trim_end_matches('/').to_owned())
}

/// Puts the script before the task's own command.
pub(super) fn wrap(spec: &mut TaskSpec, action: &str) {
    let own = std::mem::replace(&mut spec.command, "sh".to_owned());
    spec.args = script_arguments().into_iter().chain([action.to_owned(), own]).chain(std::mem::take(&mut spec.args)).collect();
}

pub(super) fn mount(spec: &mut TaskSpec, source: Option<PathBuf>, read_only: bool) {
    spec.volumes.extend(source.map(|source| Volume { source, destination: MOUNT_POINT.into(), read_only, follows_node: false }));
    spec.volumes.sort_by(|a, b| a.destination.cmp(&b.destination));
}

/// Makes a task start as a member of its database. A store that cannot be used keeps no database from starting, and is returned as a warning.
pub(crate) async fn prepare(launch: &mut Launch, store: Option<ArchiveStore>) -> Result<Option<String>, LaunchError> {
    let (alloc, env) = (launch.alloc.clone(), launch.draft.env.clone());
    let prepare = move |spec: &mut TaskSpec| {
        let found = group_of(&alloc).and_then(|group| Some((group, group.database_task()?, group.database_volume()?)));
        let (group, task, volume) = found.ok_or_else(|| "the group has no database".to_owned())?;
        let data_directory = data_directory(spec)?;
        let mut targets = mount_targets(group, task, &volume).into_iter();
        if !targets.any(|target| Path::new(&data_directory).starts_with(Path::new("/").join(env.substitute(&target.path)))) {
            return Err(
                format!("PGDATA is {data_directory}, which is not on the {volume}: mount the volume there, or change PGDATA").into()
            );
        }
        let mut parameters = settings::of_command(&[std::slice::from_ref(&spec.command), &spec.args].concat());
        if let Some(directory) = spec.env.get("PGHOST").filter(|host| host.starts_with('/')) {
            parameters.entry("unix_socket_directories".to_owned()).or_insert_with(|| directory.clone());
        }
        let known: Vec<&str> = parameters.keys().map(String::as_str).chain(settings::REPLACED).collect();
        spec.env.insert("FLOE_KNOWN_SETTINGS".to_owned(), known.join(" ").replace('\'', ""));
        spec.env.insert("FLOE_SHARED_SETTINGS".to_owned(), settings::SHARED.join(" "));
        spec.env.insert("FLOE_MEMBER_MARK".to_owned(), former_member::mark(&alloc, &task.name));
        let (files, mut warning) = (Files::of(spec), None);
        if group.has_archive() {
            spec.env.insert("FLOE_ARCHIVE".to_owned(), "on".to_owned());
            spec.env.insert("FLOE_ARCHIVE_COMMAND".to_owned(), settings::archive_command());
            let directory = store.map(|store| store.directory(&alloc.namespace, &volume.name)).transpose();
            mount(spec, directory.map_err(|error| warning = Some(error)).ok().flatten().flatten(), false);
            let lines = settings::archive_parameters().map(|(name, value)| format!("{name} = '{value}'\n"));
            files.write_setting("archive.conf", &lines.concat())?;
            parameters.extend(settings::archive_parameters().map(|(name, value)| (name.to_owned(), value)));
        }
        let plan = Plan { data_directory, token: uuid::Uuid::new_v4().to_string(), parameters };
        files.write(PLAN_FILE, &serde_json::json!(plan).to_string())?;
        [REPORT_FILE, ORDER_FILE].into_iter().try_for_each(|name| files.write(name, ""))?;
        wrap(spec, if group.is_replicated_database() { "member" } else { "single" });
        Ok(warning)
    };
    launch.update_spec(prepare).await
}

/// Calls the servers for one member.
#[derive(Clone)]
pub(super) struct Servers {
    link: Link,
    alloc: floe_model::AllocId,
    generation: String,
}

impl Servers {
    pub(super) fn generation(&self) -> &str {
        &self.generation
    }

    pub(super) async fn call(&self, request: DatabaseRequest, timeout: Duration) -> Result<DatabaseReply, String> {
        let call = DatabaseCall::new(self.link.node_id().clone(), self.alloc.clone(), self.generation.clone(), request);
        self.link.call("ask about a database", DATABASE, &call, timeout).await.map_err(|error| error.to_string())
    }
}

/// The agent's work for a database's task, for as long as its process runs.
pub(crate) struct Member {
    pub(super) host: Arc<Host>,
    pub(super) alloc: watch::Receiver<Arc<Allocation>>,
    pub(super) store: watch::Receiver<Option<ArchiveStore>>,
    pub(super) files: Files,
    link: Link,
    task: String,
    netns: Option<PathBuf>,
    events: mpsc::Sender<Event>,
}

impl Member {
    pub(crate) fn new(
        launch: &Launch,
        (host, link): (Arc<Host>, Link),
        alloc: watch::Receiver<Arc<Allocation>>,
        store: watch::Receiver<Option<ArchiveStore>>,
    ) -> Self {
        let (spec, task) = (&launch.draft.spec, launch.draft.task.name.clone());
        Self { host, alloc, store, files: Files::of(spec), link, task, netns: spec.netns.clone(), events: launch.events.clone() }
    }

    pub(super) fn alloc(&self) -> Arc<Allocation> {
        self.alloc.borrow().clone()
    }

    pub(super) async fn say(&self, message: String) {
        send(&self.events, Event::DriverMessage(self.task.clone(), message)).await;
    }

    pub(super) async fn process(&self) -> Option<Arc<TaskProcess>> {
        let (reply, processes) = oneshot::channel();
        send(&self.events, Event::GetProcesses(reply)).await;
        processes.await.ok()?.remove(&self.task)
    }

    /// Runs an action of the script in the task, and returns its output.
    pub(super) async fn run_script(&self, arguments: Vec<String>, timeout: Duration) -> Result<String, String> {
        let process = self.process().await.ok_or("the task is not running")?;
        let command = ["sh".to_owned()].into_iter().chain(script_arguments()).chain(arguments).collect();
        let mut output = Vec::new();
        let keep = |data: &[u8]| output.extend(data.iter().take(MAX_OUTPUT_BYTES.saturating_sub(output.len())));
        let unattended = Unattended { process, command, timeout, pipe: None, network_of: None };
        let code = exec::run_piped(unattended, self.host.config.exe.clone(), keep).await?;
        let output = String::from_utf8_lossy(&output);
        match code {
            Some(0) => Ok(output.into_owned()),
            Some(_) => Err(output
                .split(|c: char| c.is_whitespace() || c.is_control())
                .filter(|word| !word.is_empty())
                .collect::<Vec<_>>()
                .join(" ")),
            None => Err(format!("pgBackRest did not end within {timeout:?}")),
        }
    }

    /// The volume's directory on the node.
    pub(super) fn volume_path(&self) -> Option<PathBuf> {
        let alloc = self.alloc();
        let volume = group_of(&alloc)?.database_volume()?;
        if volume.is_named {
            return Some(self.host.paths.named_volumes(alloc.namespace.as_str()).join(&volume.name));
        }
        self.host.node().host_volumes.get(&volume.name).map(|offered| PathBuf::from(&offered.path))
    }

    pub(super) fn keep(&self) -> Nanos {
        group_of(&self.alloc()).and_then(|group| group.backup.as_ref()?.keep_within()).unwrap_or(DEFAULT_KEEP)
    }

    pub(crate) async fn run(self) {
        if let Err(error) = self.work().await {
            tracing::error!(alloc = %self.alloc().id, error, "cannot run a database's task");
            self.say(format!("Restarting: {error}")).await;
            tokio::time::sleep(5 * RETRY).await;
        }
        let request = ActRequest { alloc: self.alloc().id.clone(), task: Some(self.task.clone()), action: TaskAction::Restart };
        send(&self.events, Event::RestartOrSignal(request, oneshot::channel().0)).await;
    }

    /// Returns when the task must restart. The files are in memory, so they do not block.
    async fn work(&self) -> Result<(), String> {
        let plan: Plan = self
            .files
            .read(PLAN_FILE)
            .and_then(|text| serde_json::from_str(&text).ok())
            .ok_or("its files in the secrets directory are gone")?;
        let alloc = self.alloc();
        let group = group_of(&alloc).ok_or("the allocation has no group")?;
        let listener = match group.is_replicated_database() {
            true => Some(consul::listen(self.netns.clone(), self.store_port()?).await?),
            false => None,
        };
        let servers = self.follow_orders(&plan).await?;
        let as_member = async {
            let Some(listener) = listener else { return };
            tokio::join!(
                consul::serve(listener, servers.clone(), &plan.token),
                hung_disk::watch(self, &servers),
                standby::attend(self, &servers)
            );
        };
        let archiving = async {
            if group.has_archive() {
                archive::maintain(self, &servers).await;
            }
        };
        tokio::select! {
            () = await_restart(&servers) => self.say("Restarting, because the database or this copy of it is being replaced".to_owned()).await,
            _ = futures::future::join3(as_member, archiving, std::future::pending::<()>()) => {}
        }
        Ok(())
    }

    /// Passes the script's reports to the servers, and their orders back, until it may start its server.
    async fn follow_orders(&self, plan: &Plan) -> Result<Servers, String> {
        let mut servers = Servers { link: self.link.clone(), alloc: self.alloc().id.clone(), generation: String::new() };
        let mut said = String::new();
        loop {
            let last = self.files.read(ORDER_FILE).unwrap_or_default();
            let (answered, order) = last.trim().split_once(' ').unwrap_or_default();
            if let Some(generation) = order.strip_prefix("run ").filter(|name| generation_start(name).is_some()) {
                generation.clone_into(&mut servers.generation);
                return Ok(servers);
            }
            let report = self.files.read(REPORT_FILE).and_then(|text| settings::parse_report(&text, &plan.parameters));
            let Some((serial, report)) = report.filter(|(serial, _)| answered.parse() != Ok(*serial)) else {
                tokio::time::sleep(REPORT_POLL).await;
                continue;
            };
            let (order, password) = match servers.call(DatabaseRequest::Join(report), RESPONSE_TIMEOUT).await {
                Ok(DatabaseReply::Order(order, password)) => (order, password),
                other => {
                    tracing::debug!(alloc = %servers.alloc, error = other.err(), "a database's member got no order; retrying");
                    tokio::time::sleep(RETRY).await;
                    (MemberOrder::Wait("no server has confirmed that it may start".to_owned()), String::new())
                }
            };
            let line = match order {
                MemberOrder::Found(generation) => format!("found {generation}"),
                MemberOrder::Discard => "discard -".to_owned(),
                MemberOrder::Run(generation) => format!("run {generation}"),
                MemberOrder::Wait(reason) if !reason.is_empty() && reason != said => {
                    self.say(format!("Waiting: {reason}")).await;
                    said = reason;
                    continue;
                }
                _ => {
                    tokio::time::sleep(REPORT_POLL).await;
                    continue;
                }
            };
            self.configure(plan, &password).await?;
            self.files.write(ORDER_FILE, &format!("{serial} {line}\n"))?;
        }
    }

    async fn configure(&self, plan: &Plan, password: &str) -> Result<(), String> {
        let alloc = self.alloc();
        let group = group_of(&alloc).ok_or("the allocation has no group")?;
        if let Some(error) =
            futures::future::OptionFuture::from(group.has_archive().then(|| archive::configure(self))).await.and_then(Result::err)
        {
            self.say(format!("The archive does not work: {error}")).await;
        }
        if !group.is_replicated_database() {
            return Ok(());
        }
        if !password.bytes().all(|b| b.is_ascii_alphanumeric()) {
            return Err("the password in the variable floe/failover must have only letters and digits".to_owned());
        }
        let patroni = Patroni {
            index: alloc.index().unwrap_or(0),
            data_directory: &plan.data_directory,
            sql: self.endpoint(&group.database_port().ok_or("the group has no port for SQL")?.label, true)?,
            api: self.endpoint(PATRONI_PORT, false)?,
            store_port: self.store_port()?,
            token: &plan.token,
            password,
            parameters: plan.parameters.clone(),
        };
        self.files.write_setting("password", password)?;
        self.files.write_setting("patroni.yml", &patroni.to_json())
    }

    fn mapping(&self, label: &str) -> Result<floe_model::network::PortMapping, String> {
        let found = self.alloc().allocated_resources.shared.ports.iter().find(|port| port.label == label).cloned();
        found.ok_or_else(|| format!("the allocation has no port {label:?}"))
    }

    fn store_port(&self) -> Result<u16, String> {
        u16::try_from(self.mapping(STORE_PORT)?.inner_port()).map_err(|error| error.to_string())
    }

    /// In the node's network, a port is bound only to its own address, which may be a private one.
    fn endpoint(&self, label: &str, has_loopback: bool) -> Result<Endpoint, String> {
        let (port, alloc) = (self.mapping(label)?, self.alloc());
        let has_own_network = group_of(&alloc).and_then(|group| Some(is_isolated(group, group.task(&self.task)?))) == Some(true);
        let connect = host_and_port(&port.host_ip, port.value);
        let listen = match (has_own_network, has_loopback) {
            (true, _) => format!("0.0.0.0:{}", port.inner_port()),
            (false, true) if port.host_ip != "127.0.0.1" => format!("127.0.0.1,{connect}"),
            (false, _) => connect.clone(),
        };
        Ok(Endpoint { listen, connect })
    }

    /// Runs blocking work with the task's files.
    pub(super) async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Files) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let files = self.files.clone();
        blocking(move || Ok(work(&files)?)).await.map_err(|error| error.message)
    }
}

async fn await_restart(servers: &Servers) {
    loop {
        match servers.call(DatabaseRequest::Watch, Duration::from_millis(MAX_DATABASE_WAIT_MS) + RESPONSE_TIMEOUT).await {
            Ok(DatabaseReply::Flag(true)) => return,
            Ok(_) => {}
            Err(error) => tracing::debug!(alloc = %servers.alloc, error, "cannot tell whether a database's member must restart; retrying"),
        }
        tokio::time::sleep(RETRY).await;
    }
}
