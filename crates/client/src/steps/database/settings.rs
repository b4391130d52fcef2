//! The configuration of Patroni and pgBackRest, and the settings that a task's command gives PostgreSQL.

use crate::archive_store::HOME;
use floe_model::{
    StringMap,
    failover::MAX_MEMBERS,
    managed_database::{DataState, MemberReport, generation_start, member_name},
};
use serde_json::json;

/// Patroni overrides these on the command line, with the values in its `config` key.
pub(super) const SHARED: [&str; 9] = [
    "max_connections",
    "max_locks_per_transaction",
    "max_prepared_transactions",
    "max_replication_slots",
    "max_wal_senders",
    "max_worker_processes",
    "track_commit_timestamp",
    "wal_keep_size",
    "wal_level",
];
/// Patroni sets these by itself.
pub(super) const REPLACED: [&str; 2] = ["listen_addresses", "port"];

/// Without pgBackRest, the log is let go. It would otherwise fill the disk of a database that was never going to archive it. Patroni runs
/// the command too, before it rewinds a former primary, and from another directory.
pub(super) fn archive_command() -> String {
    format!(
        "test -z \"$FLOE_ARCHIVE\" || pgbackrest --config={HOME}/pgbackrest.conf --stanza=$(cat \"$PGDATA/floe-generation\") archive-push %p"
    )
}

/// PostgreSQL's settings for an archive. Half a minute leaves the other half for the upload.
pub(super) fn archive_parameters() -> [(&'static str, String); 3] {
    [("archive_mode", "on".to_owned()), ("archive_timeout", "30s".to_owned()), ("archive_command", archive_command())]
}

/// The settings in a command such as `docker-entrypoint.sh postgres -c max_connections=200`.
pub(super) fn of_command(words: &[String]) -> StringMap {
    let is_server = |word: &String| ["postgres", "docker-entrypoint.sh"].contains(&word.rsplit('/').next().unwrap_or_default());
    let (mut found, mut words) = (StringMap::new(), words.iter().skip_while(|word| !is_server(word)));
    while let Some(word) = words.next() {
        let Some((flag, rest)) = word.strip_prefix('-').and_then(|option| option.split_at_checked(1)) else { continue };
        let mut value = || if rest.is_empty() { words.next().cloned().unwrap_or_default() } else { rest.to_owned() };
        let setting = match flag {
            "c" | "-" => value(),
            "N" => format!("max_connections={}", value()),
            "B" => format!("shared_buffers={}", value()),
            "k" => format!("unix_socket_directories={}", value()),
            _ => continue,
        };
        found.extend(setting.split_once('=').map(|(name, value)| (name.replace('-', "_").to_ascii_lowercase(), value.to_owned())));
    }
    found
}

/// The serial number and the content of the script's report. `stated` are the settings of the task's command.
pub(super) fn parse_report(text: &str, stated: &StringMap) -> Option<(u64, MemberReport)> {
    let fields: StringMap =
        text.lines().filter_map(|line| line.split_once('=')).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut report = MemberReport::default();
    report.data = fields.get("data")?.parse::<DataState>().ok()?;
    report.generation = fields.get("generation").filter(|name| generation_start(name).is_some()).cloned().unwrap_or_default();
    report.timeline = fields.get("timeline").and_then(|digits| u32::from_str_radix(digits, 16).ok()).unwrap_or(0);
    let value = |name: &str| {
        stated.get(name).or(fields.get(name)).filter(|value| (1..=32).contains(&value.len()) && *value != "0" && *value != "minimal")
    };
    report.settings = SHARED.iter().filter_map(|name| Some(((*name).to_owned(), value(name)?.clone()))).collect();
    Some((fields.get("serial")?.parse().ok()?, report))
}

/// Where a port is bound, and where the other members reach it.
pub(super) struct Endpoint {
    pub(super) listen: String,
    pub(super) connect: String,
}

/// What a member's Patroni is told.
pub(super) struct Patroni<'a> {
    pub(super) index: u32,
    pub(super) data_directory: &'a str,
    pub(super) sql: Endpoint,
    pub(super) api: Endpoint,
    pub(super) store_port: u16,
    pub(super) token: &'a str,
    pub(super) password: &'a str,
    pub(super) parameters: StringMap,
}

impl Patroni<'_> {
    /// The file. It has no `bootstrap` section, so Patroni never creates a database. Its own `postgresql.conf` is outside the data
    /// directory, which therefore also starts without Patroni.
    pub(super) fn to_json(&self) -> String {
        let data = self.data_directory;
        let defaults = [
            ("hba_file", format!("{data}/pg_hba.conf")),
            ("ident_file", format!("{data}/pg_ident.conf")),
            ("max_slot_wal_keep_size", "4GB".to_owned()),
        ];
        let mut parameters: StringMap = defaults.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        parameters.extend(self.parameters.clone());
        parameters.retain(|name, _| !SHARED.contains(&name.as_str()) && !REPLACED.contains(&name.as_str()));
        let login = json!({ "username": "floe_failover", "password": self.password });
        json!({
            "scope": "db",
            "name": member_name(self.index),
            "log": { "deduplicate_heartbeat_logs": true },
            "consul": { "host": format!("127.0.0.1:{}", self.store_port), "token": self.token },
            "restapi": { "listen": self.api.listen, "connect_address": self.api.connect, "authentication": login },
            "watchdog": { "mode": "off" },
            // The way back to one instance needs the first member to become the primary.
            "tags": { "failover_priority": MAX_MEMBERS.saturating_sub(self.index).max(1) },
            "postgresql": {
                "listen": self.sql.listen,
                "connect_address": self.sql.connect,
                "data_dir": data,
                "config_dir": format!("{HOME}/config"),
                "custom_conf": format!("{data}/postgresql.conf"),
                "pgpass": format!("{HOME}/pgpass"),
                "authentication": { "superuser": login, "replication": login },
                "parameters": parameters,
                "basebackup": { "checkpoint": "fast" },
                // What a former primary has beyond the new one was never acknowledged.
                "use_pg_rewind": true,
                "remove_data_directory_on_rewind_failure": true,
                "remove_data_directory_on_diverged_timelines": true,
            },
        })
        .to_string()
    }
}

/// pgBackRest's file. `queue_bytes` is the most that may wait on the database's disk before it is dropped.
pub(super) fn pgbackrest(store: &[(&str, String)], keep_days: u64, queue_bytes: u64) -> String {
    let own = [
        ("repo1-retention-full-type", "time".to_owned()),
        ("repo1-retention-full", keep_days.to_string()),
        ("repo1-bundle", "y".to_owned()),
        ("archive-push-queue-max", queue_bytes.to_string()),
        ("archive-timeout", "30".to_owned()),
        ("compress-type", "zst".to_owned()),
        ("start-fast", "y".to_owned()),
        ("lock-path", format!("{HOME}/locks")),
        ("spool-path", format!("{HOME}/spool")),
        ("log-level-file", "off".to_owned()),
        ("log-level-console", "off".to_owned()),
        ("log-level-stderr", "warn".to_owned()),
    ];
    let lines = store.iter().chain(&own).map(|(name, value)| format!("{name}={}\n", value.replace(['\n', '\r'], "")));
    format!("[global]\n{}", lines.collect::<String>())
}
