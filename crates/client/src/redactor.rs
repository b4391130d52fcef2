//! The secret values that an allocation's tasks have been given, which nothing reported about it may contain.

use crate::secrets::{self, CREDENTIALS_DIR};
use floe_errors::IfExists;
use floe_model::{Allocation, StringMap, Value};
use floe_os::Durability;
use floe_template::Found;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    path::Path,
    sync::Arc,
};

/// The record with the variables and secrets that a running process was started with.
pub(crate) const INJECTED_FILE: &str = "injected.json";
/// The record from which a restarted agent learns the values before it reaches a server, and those that have changed since.
const VALUES_FILE: &str = "redacted.json";
/// How many versions of each source are kept. A process may still have an earlier one.
const KEPT_VERSIONS: usize = 4;

/// The versions of a task's values, newest first, by source.
type Sources = BTreeMap<String, VecDeque<BTreeSet<String>>>;

/// Clones share the values.
#[derive(Clone)]
pub(crate) struct Redactor {
    by_task: Arc<Mutex<BTreeMap<String, Sources>>>,
    /// The names of the job and its parts, which every reader knows.
    public: Arc<[String]>,
}

impl Redactor {
    pub(crate) fn new(alloc: &Allocation) -> Self {
        let names = [alloc.namespace.to_string(), alloc.job_id.to_string(), alloc.task_group.clone()];
        Self { by_task: Arc::default(), public: names.into_iter().chain(floe_node::task_names(alloc)).collect() }
    }

    /// Adds a version of a source's values. Returns whether it is new.
    pub(crate) fn add(&self, task: &str, source: &str, values: impl IntoIterator<Item = String>) -> bool {
        let values: BTreeSet<String> = values.into_iter().filter(|value| !self.public.contains(value)).collect();
        if values.is_empty() {
            return false;
        }
        let mut by_task = self.by_task.lock();
        let versions = by_task.entry(task.to_owned()).or_default().entry(source.to_owned()).or_default();
        if versions.front().is_some_and(|newest| newest.is_superset(&values)) {
            return false;
        }
        versions.push_front(values);
        versions.truncate(KEPT_VERSIONS);
        true
    }

    pub(crate) fn add_injected(&self, task: &str, tokens: &StringMap, secrets: &StringMap) {
        let tokens = tokens.iter().filter(|(name, _)| name.contains("TOKEN"));
        self.add(task, "environment", tokens.chain(secrets).map(|(_, value)| value.clone()));
    }

    pub(crate) fn redact(&self, text: &str) -> String {
        let by_task = self.by_task.lock();
        let values: BTreeSet<&str> = by_task.values().flat_map(Sources::values).flatten().flatten().map(String::as_str).collect();
        if values.is_empty() { text.to_owned() } else { floe_tasks::redaction::redact(text, values) }
    }

    /// Saves a task's values in memory-backed storage. Blocks.
    pub(crate) fn save(&self, task: &str, task_dir: &Path) -> io::Result<()> {
        let json = serde_json::to_vec(&self.by_task.lock().get(task).cloned().unwrap_or_default())?;
        secrets::mount_credentials(task_dir).map_err(io::Error::other)?;
        floe_os::write_atomic(&task_dir.join(CREDENTIALS_DIR).join(VALUES_FILE), &json, 0o600, Durability::Unsynced)
    }

    /// Reads a task's values as an earlier agent left them. The files are in memory.
    pub(crate) fn load(&self, task: &str, task_dir: &Path) -> io::Result<()> {
        let saved = read(task_dir, VALUES_FILE)?;
        self.by_task.lock().insert(task.to_owned(), saved);
        let (tokens, secrets): (StringMap, StringMap) = read(task_dir, INJECTED_FILE)?;
        self.add_injected(task, &tokens, &secrets);
        Ok(())
    }
}

fn read<T: DeserializeOwned + Default>(task_dir: &Path, name: &str) -> io::Result<T> {
    let Some(json) = std::fs::read(task_dir.join(CREDENTIALS_DIR).join(name)).if_exists()? else { return Ok(T::default()) };
    // The parser's message could quote a value.
    serde_json::from_slice(&json).map_err(|_| io::Error::other(format!("{name} is damaged")))
}

/// The secret values in what a template has read.
pub(crate) fn secrets_in(found: &Found) -> Vec<String> {
    match found {
        Found::Variable(variable) => variable.items.values().cloned().collect(),
        Found::Variables(all) => all.values().flat_map(|variable| variable.items.values().cloned()).collect(),
        Found::Vault(response) => {
            ["/data", "/auth/client_token", "/wrap_info/token"].iter().filter_map(|part| response.pointer(part)).flat_map(leaves).collect()
        }
        Found::Secret(data, _) => leaves(data),
        Found::Absent | Found::Service(_) | Found::Services(_) | Found::File(_) | Found::Key(_) | Found::Tree(_) => Vec::new(),
    }
}

fn leaves(value: &Value) -> Vec<String> {
    match value {
        Value::String(text) => vec![text.clone()],
        Value::Number(number) => vec![number.to_string()],
        Value::Array(items) => items.iter().flat_map(leaves).collect(),
        Value::Object(fields) => fields.values().flat_map(leaves).collect(),
        Value::Null | Value::Bool(_) => Vec::new(),
    }
}
