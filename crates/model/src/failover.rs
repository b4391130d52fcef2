//! A group's `failover` block, and what its preset adds to the group.

use crate::{
    Job, Nanos, Task, TaskGroup, Value,
    backup_policy::{BackupPolicy, Database},
    console::equals,
    container::config_strings,
    data_directory,
    data_volume::DataVolume,
    group::Constraint,
    network::{NetworkResource, Port},
    role::CheckRole,
    service::{Service, ServiceCheck, requirements::group_services},
};

/// The attribute of nodes that know role checks and `failover` blocks.
pub const FAILOVER_ATTRIBUTE: &str = "floe.failover";
/// The attribute of nodes that have a store for archives.
pub const ARCHIVE_ATTRIBUTE: &str = "backup.archive";
/// The attribute of nodes that choose a generation by an archive's history, and compare the archive's end with a backup.
pub const ARCHIVE_HISTORY_ATTRIBUTE: &str = "floe.archive_history";
/// The label of the port of Patroni's REST API.
pub const PATRONI_PORT: &str = "floe_patroni";
/// The label of the port on which the node serves Patroni's sessions and keys, on the task's loopback.
pub const STORE_PORT: &str = "floe_store";
/// With two members, the loss of one would block all commits.
pub const MIN_MEMBERS: u32 = 3;
/// Each member holds a replication slot on each other one.
pub const MAX_MEMBERS: u32 = 7;
/// How far a standby's replay may be behind before it counts as lagging.
pub const MAX_LAG_BYTES: u64 = 64 << 20;

const POSTGRES_PORT: i64 = 5432;
const DEFAULT_PLUGIN: &str = "pgoutput";
const PRIMARY_CHECK: &str = "floe: primary";
const STANDBY_CHECK: &str = "floe: caught up";
/// Patroni stops PostgreSQL first, which ends with a checkpoint.
const KILL_TIMEOUT: Nanos = Nanos::from_secs(30);

wire! {
    /// floe extension: a group's `failover` block.
    #[non_exhaustive]
    pub struct Failover {
        /// Runs the task as a member of a replicated database.
        "Database" database: Option<Database>,
        /// The task that has the server.
        "Task" task: String,
        /// A command that runs in the primary before it is stopped.
        "Handover" handover: Vec<String>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Slots" slots: Vec<LogicalSlot>,
    }

    /// A logical replication slot that follows the primary.
    #[non_exhaustive]
    pub struct LogicalSlot {
        "Name" name: String,
        "Database" database: String,
        "Plugin" plugin: String,
    }
}

impl TaskGroup {
    /// Whether the group's instances are the members of one database that Patroni runs.
    pub fn is_replicated_database(&self) -> bool {
        self.failover.as_ref().is_some_and(|block| block.database.is_some())
    }

    /// Whether the group's write-ahead log is archived.
    pub fn has_archive(&self) -> bool {
        self.backup.as_ref().is_some_and(|block| block.archive)
    }

    /// The task that runs the server of a database with failover or an archive.
    pub fn database_task(&self) -> Option<&Task> {
        let of_failover = self.failover.as_ref().filter(|block| block.database.is_some()).map(|block| &block.task);
        self.task(of_failover.or(self.backup.as_ref().filter(|block| block.archive).map(|block| &block.task))?)
    }

    /// The volume with that server's data directory; `None` if that is ambiguous.
    pub fn database_volume(&self) -> Option<DataVolume> {
        let task = self.database_task()?;
        let preset = BackupPolicy { database: Some(Database::Postgres), task: task.name.clone(), ..BackupPolicy::default() };
        let dumped = || self.backup.as_ref().filter(|block| block.database.is_some())?.dumped(self, "");
        dumped().or_else(|| preset.dumped(self, "")).or_else(|| data_directory::holder(&preset, self))
    }

    /// The port on which that server takes SQL: the one that `PGPORT` names, or 5432, or else that of the group's only service.
    pub fn database_port(&self) -> Option<&Port> {
        let stated = self.database_task()?.env.get("PGPORT");
        let ports = || self.network().into_iter().flat_map(NetworkResource::ports);
        let is_stated = |port: &&Port| match stated {
            Some(value) => *value == format!("${{NOMAD_PORT_{}}}", port.label) || value.parse() == Ok(inner_port(port)),
            None => inner_port(port) == POSTGRES_PORT,
        };
        let mut served = ports().filter(|port| group_services(self).any(|service| serves(service, port)));
        ports().find(is_stated).or_else(|| served.next().filter(|_| served.next().is_none()))
    }
}

impl Job {
    /// Whether the job has a `failover` block, an archive or a role check.
    pub fn uses_failover_features(&self) -> bool {
        let has_role_check = |group| group_services(group).flat_map(|service| &service.checks).any(|check| check.role.is_some());
        self.task_groups.iter().any(|group| group.failover.is_some() || group.has_archive() || has_role_check(group))
    }
}

impl ServiceCheck {
    /// Whether this is the preset's check that asks Patroni for the primary.
    pub fn asks_patroni_for_primary(&self) -> bool {
        self.role == Some(CheckRole::Primary) && self.name == PRIMARY_CHECK
    }
}

fn inner_port(port: &Port) -> i64 {
    if port.to > 0 { port.to } else { port.value }
}

fn serves(service: &Service, port: &Port) -> bool {
    service.port_label == port.label || service.port_label.parse() == Ok(inner_port(port))
}

/// The constraint that keeps a group off the nodes that lack an attribute.
fn needs(attribute: &str) -> Constraint {
    equals(&format!("${{attr.{attribute}}}"), "true")
}

fn services_mut(group: &mut TaskGroup) -> impl Iterator<Item = &mut Service> {
    group.services.iter_mut().chain(group.tasks.iter_mut().flat_map(|task| &mut task.services))
}

/// Takes out what [`expand`] has added, so that a job from `floe job inspect` can be edited like its file.
fn collapse(group: &mut TaskGroup) {
    let is_added = |label: &str| [PATRONI_PORT, STORE_PORT].contains(&label);
    group.constraints.retain(|constraint| ![needs(FAILOVER_ATTRIBUTE), needs(ARCHIVE_ATTRIBUTE)].contains(constraint));
    let is_preset_check = |check: &ServiceCheck| check.role.is_some() && [PRIMARY_CHECK, STANDBY_CHECK].contains(&check.name.as_str());
    if !group_services(group).flat_map(|service| &service.checks).any(is_preset_check) {
        return;
    }
    services_mut(group).for_each(|service| service.checks.retain(|check| !is_preset_check(check)));
    group.networks.iter_mut().for_each(|network| network.dynamic_ports.retain(|port| !is_added(&port.label)));
    for ports in group.tasks.iter_mut().filter_map(|task| task.config.get_mut("ports").and_then(Value::as_array_mut)) {
        ports.retain(|label| !label.as_str().is_some_and(is_added));
    }
}

/// Fills in the block's defaults, and adds the ports, checks and constraints that it needs. Idempotent.
pub(crate) fn expand(group: &mut TaskGroup) {
    collapse(group);
    let mut main_tasks = group.tasks.iter().filter(|task| task.hook().is_none()).map(|task| &task.name);
    let only = main_tasks.next().filter(|_| main_tasks.next().is_none());
    let default = group.backup.as_ref().map(|block| &block.task).filter(|name| !name.is_empty()).or(only);
    if let Some((block, task)) = group.failover.as_mut().filter(|block| block.task.is_empty()).zip(default) {
        block.task.clone_from(task);
    }
    for slot in group.failover.iter_mut().flat_map(|block| &mut block.slots).filter(|slot| slot.plugin.is_empty()) {
        DEFAULT_PLUGIN.clone_into(&mut slot.plugin);
    }
    if group.is_replicated_database() {
        add_preset(group);
    }
    if group.has_roles() {
        group.constraints.push(needs(FAILOVER_ATTRIBUTE));
    }
    if group.has_archive() {
        group.constraints.push(needs(ARCHIVE_ATTRIBUTE));
    }
}

fn add_preset(group: &mut TaskGroup) {
    if group.constraints.iter().all(|constraint| constraint.operand != "distinct_hosts") {
        group.constraints.push(Constraint { operand: "distinct_hosts".to_owned(), r_target: "true".to_owned(), ..Constraint::default() });
    }
    let (Some(sql), Some(task)) = (group.database_port().cloned(), group.database_task().map(|task| task.name.clone())) else { return };
    if !group_services(group).any(|service| serves(service, &sql)) {
        return;
    }
    for service in services_mut(group).filter(|service| serves(service, &sql)) {
        service.checks.push(role_check(CheckRole::Primary, PRIMARY_CHECK, "/primary".to_owned()));
        // Only a standby that may acknowledge commits is in the quorum.
        service.checks.push(role_check(CheckRole::Standby, STANDBY_CHECK, format!("/quorum?lag={MAX_LAG_BYTES}")));
    }
    let port = |label: &str| Port { label: label.to_owned(), host_network: sql.host_network.clone(), ..Port::default() };
    group.networks.iter_mut().take(1).for_each(|network| network.dynamic_ports.extend([PATRONI_PORT, STORE_PORT].map(port)));
    for task in group.tasks.iter_mut().filter(|own| own.name == task) {
        task.kill_timeout.get_or_insert(KILL_TIMEOUT);
        if config_strings(task, "ports").contains(&sql.label.as_str()) {
            task.config.get_mut("ports").and_then(Value::as_array_mut).into_iter().for_each(|ports| ports.push(PATRONI_PORT.into()));
        }
    }
}

fn role_check(role: CheckRole, name: &str, path: String) -> ServiceCheck {
    ServiceCheck {
        name: name.to_owned(),
        role: Some(role),
        check_type: "http".to_owned(),
        port_label: PATRONI_PORT.to_owned(),
        address_mode: "host".to_owned(),
        path,
        interval: Nanos::from_secs(1),
        timeout: Nanos::from_secs(5),
        // One slow response must not take the primary's traffic away.
        failures_before_critical: 2,
        ..ServiceCheck::default()
    }
}

/// Makes a replicated or archived database an ordinary one with a single instance, as a stage runs it.
pub(crate) fn reduce_to_one(group: &mut TaskGroup) {
    if group.is_replicated_database() {
        (group.failover, group.count) = (None, Some(1));
    }
    group.backup.iter_mut().for_each(|block| block.archive = false);
}
