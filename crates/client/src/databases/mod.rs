//! Runs a database with failover or an archive in its task, in place of the task's own command.
//!
//! `postgres.sh` reports the data directory and follows the servers' orders. While the server runs, the agent serves Patroni's sessions and
//! keys, works on the archive, and restarts the task when the database is replaced.

mod archive;
mod consul;
mod hung_disk;
mod member;
mod settings;
mod store;

pub use store::{ArchiveSettings, ArchiveStore};

pub(crate) use member::{Member, prepare, prepare_recovery};

const SCRIPT: &str = include_str!("postgres.sh");

/// The arguments of `sh` that run one of the script's actions.
fn script_arguments(action: &str) -> Vec<String> {
    ["-c", SCRIPT, "floe-postgres", action].map(str::to_owned).into()
}
