//! The table of template dependencies: their subscribers and cached values. Does no I/O.

use super::{
    MissingReason, OUTAGE_GRACE, Reader,
    stores::{Failure, Round},
};
use floe_api::rpc::{self, MAX_WANTS, Want};
use floe_model::{AllocId, Namespace, acl::Workload};
use floe_template::{Dependency, Found, ServiceName, Store, VariableItems, VaultRequest};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// The wait time of a blocking query: when all values are known, and when some are not.
const WAIT: Duration = Duration::from_secs(10);
const SHORT_WAIT: Duration = Duration::from_secs(2);

/// The set of readers that share a cached value. A value is shared only among readers with the same permissions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    Namespace(Namespace),
    /// Variables, which ACL policies grant by job, group and task.
    Workload(Arc<Workload>),
    /// Values that a task reads with its own Vault token.
    Task(AllocId, String),
}

pub(super) type Key = (Scope, Dependency);

impl Reader {
    pub(super) fn key(&self, dependency: &Dependency) -> Key {
        let scope = match dependency {
            Dependency::Variable(_) | Dependency::Variables(_) | Dependency::VariableTree(_) => Scope::Workload(self.workload.clone()),
            Dependency::Vault(_) => Scope::Task(self.alloc.clone(), self.workload.task.clone()),
            _ => Scope::Namespace(self.workload.namespace.clone()),
        };
        (scope, dependency.clone())
    }
}

#[derive(Default)]
struct Entry {
    readers: BTreeMap<u64, Reader>,
    found: Option<Found>,
    /// The server's version of the value; zero to make the server send it (again).
    version: u64,
    /// The state index at which a server sent the value.
    read_at: Option<u64>,
    /// A local change counter. Subscribers compare this, because server versions mean nothing to them.
    changes: u64,
    error: Option<MissingReason>,
    /// When reads from its store started failing. A short failure is not reported.
    failed_since: Option<Instant>,
}

impl Entry {
    /// Whether the value exists and nothing suggests that it is stale.
    fn is_healthy(&self) -> bool {
        self.found.as_ref().is_some_and(|found| *found != Found::Absent) && self.error.is_none() && self.failed_since.is_none()
    }

    /// Whether the value was read before the reader's allocation existed. That allocation may have been placed to get a newer value, which
    /// has not arrived yet, and a `secret` block would keep the old one for good.
    fn predates(&self, reader: &Reader) -> bool {
        self.read_at.is_some_and(|index| index < reader.created)
    }

    /// Whether a subscriber waits for the servers to send the value again.
    fn is_awaited(&self) -> bool {
        self.readers.values().any(|reader| self.predates(reader))
    }

    /// The subscriber on whose behalf the value is queried: the newest, which is the most likely to keep running. Every subscriber is
    /// allowed to read the value.
    fn querier(&self) -> Option<&Reader> {
        self.readers.values().next_back()
    }
}

/// What a subscriber compares to notice a change of one dependency.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Version {
    changes: u64,
    is_withheld: bool,
}

/// All dependencies of the node's templates, with their cached values.
#[derive(Default)]
pub(super) struct Table {
    entries: BTreeMap<Key, Entry>,
    last_id: u64,
    index: u64,
    /// The error of the last server query, and whether queries have been failing for a while.
    last_failure: Option<(String, bool)>,
}

/// A snapshot of the dependencies that one server query covers.
pub(super) struct Query {
    pub(super) wants: Vec<Want>,
    keys: Vec<Key>,
    pub(super) index: u64,
    pub(super) wait: Duration,
}

impl Query {
    /// Whether some value is still unknown. The response then comes quickly, and the query must not be cancelled.
    pub(super) fn is_urgent(&self) -> bool {
        self.wants.iter().any(|w| w.known == 0)
    }
}

/// The outcome of applying a server response.
pub(super) struct ApplyOutcome {
    pub(super) has_changed: bool,
    /// Some value is temporarily unavailable and must be requested again.
    pub(super) needs_retry: bool,
}

impl Table {
    pub(super) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Replaces a subscriber's dependencies. Returns whether any of them must be fetched.
    pub(super) fn subscribe(&mut self, id: u64, reader: &Reader, dependencies: &BTreeSet<Dependency>) -> Result<bool, String> {
        let key = |d: &Dependency| reader.key(d);
        let new_count = dependencies.iter().filter(|d| !self.entries.contains_key(&key(d))).count();
        if self.entries.len() + new_count > MAX_WANTS {
            return Err(format!("the templates of this node read more than {MAX_WANTS} values together"));
        }
        self.entries.retain(|(_, dependency), entry| {
            if !dependencies.contains(dependency) {
                entry.readers.remove(&id);
            }
            !entry.readers.is_empty()
        });
        let mut must_fetch = new_count > 0;
        for dependency in dependencies {
            let entry = self.entries.entry(key(dependency)).or_default();
            entry.readers.insert(id, reader.clone());
            must_fetch |= entry.predates(reader);
        }
        Ok(must_fetch)
    }

    pub(super) fn unsubscribe(&mut self, id: u64) {
        self.entries.retain(|_, entry| {
            entry.readers.remove(&id);
            !entry.readers.is_empty()
        });
    }

    /// Builds the next server query; `None` if nothing is needed from the servers.
    pub(super) fn query(&self) -> Option<Query> {
        let mut query = Query { wants: Vec::new(), keys: Vec::new(), index: self.index, wait: WAIT };
        for (key, entry) in &self.entries {
            let Some(reader) = entry.querier() else { continue };
            let (kind, name) = match &key.1 {
                Dependency::Variable(path) => (rpc::VARIABLE, path.as_str()),
                Dependency::Variables(prefix) => (rpc::VARIABLES, prefix.as_str()),
                Dependency::VariableTree(prefix) => (rpc::VARIABLE_TREE, prefix.as_str()),
                Dependency::Service(name) => (rpc::SERVICE, name.as_str()),
                Dependency::Services => (rpc::SERVICES, ""),
                Dependency::File(_) | Dependency::Secret(_) | Dependency::Key(_) | Dependency::Tree(_) | Dependency::Vault(_) => continue,
                Dependency::ConsulService(_) | Dependency::ConsulServices => continue,
            };
            query.wants.push(Want {
                alloc: reader.alloc.clone(),
                task: reader.workload.task.clone(),
                kind: kind.to_owned(),
                name: name.to_owned(),
                known: if entry.is_awaited() { 0 } else { entry.version },
            });
            query.keys.push(key.clone());
            query.index = entry.readers.values().map(|reader| reader.index.max(reader.created)).fold(query.index, u64::max);
        }
        if query.is_urgent() {
            query.wait = SHORT_WAIT;
        }
        Some(query).filter(|q| !q.wants.is_empty())
    }

    pub(super) fn apply_response(&mut self, query: Query, response: rpc::Values) -> ApplyOutcome {
        self.index = self.index.max(response.index);
        let mut outcome = ApplyOutcome { has_changed: self.last_failure.take().is_some(), needs_retry: false };
        for value in response.values {
            let Ok(position) = usize::try_from(value.want) else { continue };
            let Some((key, want)) = query.keys.get(position).zip(query.wants.get(position)) else { continue };
            let Some(entry) = self.entries.get_mut(key) else { continue };
            if value.denied {
                // Drop the cached value, so that no task that starts later gets it. Files that are already rendered stay.
                (entry.found, entry.error, entry.version) = (None, Some(MissingReason::Refused(value.trouble)), value.version);
                entry.read_at = Some(response.index);
                entry.changes += 1;
                outcome.has_changed = true;
                continue;
            }
            if !value.trouble.is_empty() {
                if entry.querier().is_some_and(|reader| reader.alloc != want.alloc) {
                    // The allocation that the query named may have ended while it waited. Ask again at once, for the present subscriber.
                    entry.version = 0;
                    continue;
                }
                outcome.needs_retry = true;
                let error = Some(MissingReason::Failed(value.trouble));
                if entry.error != error {
                    outcome.has_changed = true;
                    entry.changes += 1;
                }
                // Keep the cached value.
                (entry.error, entry.version) = (error, 0);
                continue;
            }
            outcome.has_changed |= entry.is_awaited();
            entry.version = value.version;
            entry.read_at = Some(response.index);
            let found = decode_value(&key.1, value);
            if entry.found.as_ref() != Some(&found) || entry.error.is_some() {
                outcome.has_changed = true;
                entry.changes += 1;
            }
            (entry.found, entry.error) = (Some(found), None);
        }
        outcome
    }

    /// The values to read from a store in this round, each with whether it was found there before.
    pub(super) fn due_in_store(&self, store: Store, round: Round) -> Vec<(Key, bool)> {
        let is_due = |entry: &Entry| match round {
            Round::New => entry.found.is_none() && entry.failed_since.is_none(),
            Round::Unhealthy => !entry.is_healthy(),
            Round::All => true,
        };
        let due_in_store = self.entries.iter().filter(|(key, entry)| node_store(key) == Some(store) && is_due(entry));
        due_in_store.map(|(key, entry)| (key.clone(), entry.found.as_ref().is_some_and(|found| *found != Found::Absent))).collect()
    }

    /// The Vault requests of one task, each with whether it has a response.
    pub(super) fn vault_requests(&self, reader: &Reader) -> BTreeMap<VaultRequest, bool> {
        let first = reader.key(&Dependency::Vault(VaultRequest::default()));
        let own = self.entries.range(&first..).map_while(|((scope, dependency), entry)| match dependency {
            Dependency::Vault(request) if *scope == first.0 => Some((request.clone(), entry.found.is_some())),
            _ => None,
        });
        own.collect()
    }

    /// Whether all values requested from a store are healthy.
    pub(super) fn is_healthy(&self, store: Store) -> bool {
        self.entries.iter().all(|(key, entry)| node_store(key) != Some(store) || entry.is_healthy())
    }

    /// Applies the result of a store read. Returns whether subscribers must be notified. A short failure is ignored while a value is
    /// cached.
    pub(super) fn apply_read(&mut self, key: &Key, read: Result<Found, Failure>, now: Instant) -> bool {
        let Some(entry) = self.entries.get_mut(key) else { return false };
        entry.failed_since = read.is_err().then(|| entry.failed_since.unwrap_or(now));
        let is_short = entry.failed_since.is_some_and(|since| now.duration_since(since) < OUTAGE_GRACE);
        let error = match &read {
            Ok(_) => None,
            Err(_) if entry.found.is_some() && entry.error.is_none() && is_short => return false,
            Err(failure) => Some(failure.reason()),
        };
        let found = read.ok().or_else(|| entry.found.clone());
        let has_changed = found != entry.found || error != entry.error;
        entry.changes += u64::from(has_changed);
        (entry.found, entry.error) = (found, error);
        has_changed
    }

    pub(super) fn record_failure(&mut self, reason: String, is_prolonged: bool) {
        self.last_failure = Some((reason, is_prolonged));
    }

    pub(super) fn found(&self, reader: &Reader, dependencies: &BTreeSet<Dependency>) -> BTreeMap<Dependency, Found> {
        let known = |d: &Dependency| {
            let entry = self.entries.get(&reader.key(d)).filter(|entry| !entry.predates(reader))?;
            Some((d.clone(), entry.found.clone()?))
        };
        dependencies.iter().filter_map(known).collect()
    }

    pub(super) fn versions(&self, reader: &Reader, dependencies: &BTreeSet<Dependency>) -> BTreeMap<Dependency, Version> {
        let known = |d: &Dependency| {
            let entry = self.entries.get(&reader.key(d))?;
            Some((d.clone(), Version { changes: entry.changes, is_withheld: entry.predates(reader) }))
        };
        dependencies.iter().filter_map(known).collect()
    }

    pub(super) fn missing_reason(&self, reader: &Reader, dependency: &Dependency) -> Option<MissingReason> {
        // Report a failed server query only for values that come from the servers, not from Vault or Consul.
        let failed =
            || self.last_failure.as_ref().filter(|_| dependency.store().is_none()).map(|(reason, _)| MissingReason::Failed(reason.clone()));
        self.stale_reason(reader, dependency, true).or_else(failed)
    }

    /// Why the cached value may be stale. With `needed`, a value that does not exist also counts.
    pub(super) fn stale_reason(&self, reader: &Reader, dependency: &Dependency, needed: bool) -> Option<MissingReason> {
        let entry = self.entries.get(&reader.key(dependency))?;
        if entry.predates(reader) {
            // An absence or a refusal is as old as the value. Only a failure says why the reader has to wait.
            return entry.error.clone().filter(|error| matches!(error, MissingReason::Failed(_)));
        }
        let absent = || (needed && entry.found == Some(Found::Absent)).then_some(MissingReason::Absent);
        entry.error.clone().or_else(absent)
    }

    pub(super) fn server_outage(&self) -> Option<String> {
        self.last_failure.as_ref().filter(|(_, is_prolonged)| *is_prolonged).map(|(reason, _)| reason.clone())
    }
}

/// The store from which the node reads this key with the node's token, if any.
fn node_store((scope, dependency): &Key) -> Option<Store> {
    dependency.store().filter(|_| matches!(scope, Scope::Namespace(_)))
}

fn variable_items(rpc::VariableValue { namespace, create_index, modify_index, items }: rpc::VariableValue) -> VariableItems {
    VariableItems { namespace, create_index, modify_index, items }
}

fn decode_value(dependency: &Dependency, value: rpc::Value) -> Found {
    match dependency {
        Dependency::Variable(_) => value.variable.map_or(Found::Absent, |v| Found::Variable(Arc::new(variable_items(v)))),
        Dependency::Variables(_) | Dependency::VariableTree(_) => {
            Found::Variables(Arc::new(value.variables.into_iter().flatten().map(|(path, v)| (path, variable_items(v))).collect()))
        }
        Dependency::Service(_) => {
            let mut instances = value.service.unwrap_or_default();
            instances.sort_by(|a, b| a.id.cmp(&b.id));
            Found::Service(Arc::new(instances))
        }
        Dependency::Services => {
            let names = value.services.unwrap_or_default().into_iter().map(|s| ServiceName { name: s.name, tags: s.tags });
            Found::Services(Arc::new(names.collect()))
        }
        // These are never requested from a server.
        Dependency::File(_) | Dependency::Secret(_) | Dependency::Key(_) | Dependency::Tree(_) | Dependency::Vault(_) => Found::Absent,
        Dependency::ConsulService(_) | Dependency::ConsulServices => Found::Absent,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    fn reader(alloc: &str, index: u64) -> Reader {
        let workload = Workload { namespace: "default".into(), job: "j".into(), group: "g".to_owned(), task: "t".to_owned() };
        Reader { alloc: alloc.into(), workload: Arc::new(workload), index, created: index }
    }

    fn wants(paths: &[&str]) -> BTreeSet<Dependency> {
        paths.iter().map(|p| Dependency::Variable((*p).to_owned())).collect()
    }

    fn variable(want: u64, version: u64, item: &str) -> rpc::Value {
        let items = [("k".to_owned(), item.to_owned())].into();
        let variable = Some(rpc::VariableValue { items, ..rpc::VariableValue::default() });
        rpc::Value { want, version, variable, ..rpc::Value::default() }
    }

    fn response(index: u64, values: Vec<rpc::Value>) -> rpc::Values {
        rpc::Values { index, values }
    }

    #[test]
    fn shared_dependency_is_queried_once_and_dropped_with_its_last_subscriber() {
        let mut table = Table::default();
        assert!(table.query().is_none());
        let (a, b) = (table.new_id(), table.new_id());
        assert!(table.subscribe(a, &reader("a", 7), &wants(&["x", "y"])).unwrap());
        assert!(!table.subscribe(b, &reader("b", 9), &wants(&["x"])).unwrap());
        let query = table.query().unwrap();
        let requested: Vec<_> = query.wants.iter().map(|w| (w.name.as_str(), w.alloc.as_str())).collect();
        assert_eq!(requested, [("x", "b"), ("y", "a")]);
        assert!(query.is_urgent() && query.index == 9);
        table.unsubscribe(b);
        assert_eq!(table.query().unwrap().wants[0].alloc.as_str(), "a");
        assert!(!table.subscribe(a, &reader("a", 7), &wants(&["y"])).unwrap());
        assert_eq!(table.query().unwrap().wants.len(), 1);
        table.unsubscribe(a);
        assert!(table.query().is_none());
    }

    #[test]
    fn only_changes_notify_and_stale_responses_are_harmless() {
        let mut table = Table::default();
        let id = table.new_id();
        let (task, all) = (reader("a", 1), wants(&["x", "y"]));
        table.subscribe(id, &reader("a", 1), &all).unwrap();
        let old = table.query().unwrap();
        assert!(
            table
                .apply_response(
                    table.query().unwrap(),
                    response(5, vec![variable(0, 3, "one"), rpc::Value { want: 1, version: 1, ..rpc::Value::default() }])
                )
                .has_changed
        );
        assert_eq!(table.found(&task, &all).len(), 2);
        assert_eq!(table.missing_reason(&task, &Dependency::Variable("y".to_owned())), Some(MissingReason::Absent));
        let query = table.query().unwrap();
        assert!(!query.is_urgent() && query.index == 5 && query.wants[0].known == 3);
        let before = table.versions(&task, &all);
        assert!(
            !table.apply_response(query, response(6, vec![variable(0, 4, "one")])).has_changed,
            "a new version with the same content is not a change"
        );
        assert_eq!(table.versions(&task, &all), before);
        assert!(
            table.apply_response(table.query().unwrap(), response(7, vec![variable(0, 8, "two"), variable(9, 1, "nobody's")])).has_changed
        );
        assert_ne!(table.versions(&task, &all), before);
        table.unsubscribe(id);
        assert!(!table.apply_response(old, response(4, vec![variable(0, 3, "late")])).has_changed);
        assert!(table.entries.is_empty() && table.index == 7);
    }

    #[test]
    fn a_new_allocation_gets_no_value_from_before_its_creation() {
        let (mut table, all) = (Table::default(), wants(&["x"]));
        let old = reader("old", 1);
        let new = reader("new", 9);
        table.subscribe(1, &old, &all).unwrap();
        table.apply_response(table.query().unwrap(), response(5, vec![variable(0, 3, "one")]));
        let in_flight = table.query().unwrap();
        assert!(table.subscribe(2, &new, &all).unwrap());
        assert!(table.found(&new, &all).is_empty());
        table.apply_response(in_flight, response(6, vec![variable(0, 4, "two")]));
        assert!(table.found(&new, &all).is_empty());

        let query = table.query().unwrap();
        assert!(query.is_urgent() && query.index == 9);
        let old_before = table.versions(&old, &all);
        let new_before = table.versions(&new, &all);
        assert!(table.apply_response(query, response(9, vec![variable(0, 4, "two")])).has_changed);
        assert_eq!(table.found(&new, &all).len(), 1);
        assert_ne!(table.versions(&new, &all), new_before);
        assert_eq!(table.versions(&old, &all), old_before, "a running task does not render again");
        assert!(!table.query().unwrap().is_urgent());

        // A restart after an update in place needs no server.
        let restarted = Reader { index: 20, ..new };
        assert!(!table.subscribe(3, &restarted, &all).unwrap());
        assert_eq!(table.found(&restarted, &all).len(), 1);
    }

    #[test]
    fn the_end_of_the_queried_allocation_is_no_error_for_the_others() {
        let (mut table, all) = (Table::default(), wants(&["x"]));
        let stays = reader("stays", 1);
        table.subscribe(1, &stays, &all).unwrap();
        table.subscribe(2, &reader("ends", 2), &all).unwrap();
        table.apply_response(table.query().unwrap(), response(5, vec![variable(0, 3, "one")]));
        let in_flight = table.query().unwrap();
        table.unsubscribe(2);
        let failure = rpc::Value { trouble: "does not run on this node".to_owned(), version: 7, ..rpc::Value::default() };
        let outcome = table.apply_response(in_flight, response(6, vec![failure]));
        assert!(!outcome.has_changed && !outcome.needs_retry);
        assert_eq!(table.stale_reason(&stays, &Dependency::Variable("x".to_owned()), true), None);
        let query = table.query().unwrap();
        assert!(query.is_urgent() && query.wants[0].alloc.as_str() == "stays");
    }

    #[test]
    fn last_good_value_survives_failures() {
        let mut table = Table::default();
        let id = table.new_id();
        let (task, all) = (reader("a", 1), wants(&["x"]));
        table.subscribe(id, &reader("a", 1), &all).unwrap();
        table.apply_response(table.query().unwrap(), response(5, vec![variable(0, 3, "one")]));
        let good = table.found(&task, &all);
        let failure = rpc::Value { trouble: "no key".to_owned(), version: 3, ..rpc::Value::default() };
        let outcome = table.apply_response(table.query().unwrap(), response(6, vec![failure]));
        assert!(outcome.has_changed && outcome.needs_retry);
        assert_eq!((table.found(&task, &all), table.query().unwrap().wants[0].known), (good.clone(), 0), "the value is requested again");
        table.record_failure("nobody there".to_owned(), false);
        assert_eq!(table.server_outage(), None, "a short outage is not reported");
        table.record_failure("nobody there".to_owned(), true);
        assert_eq!((table.server_outage().as_deref(), table.found(&task, &all)), (Some("nobody there"), good));
        assert!(table.apply_response(table.query().unwrap(), response(6, vec![])).has_changed, "the servers are back");
        assert_eq!(table.server_outage(), None);
    }

    #[test]
    fn tasks_with_different_permissions_do_not_share_values() {
        let mut table = Table::default();
        let (allowed, mut other) = (reader("a", 1), reader("b", 1));
        Arc::make_mut(&mut other.workload).job = "other".into();
        let all = wants(&["shared/db"]);
        table.subscribe(1, &allowed, &all).unwrap();
        table.apply_response(table.query().unwrap(), response(5, vec![variable(0, 3, "one")]));
        assert!(table.subscribe(2, &other, &all).unwrap() && table.found(&other, &all).is_empty());
        table.unsubscribe(2);
        let denied = rpc::Value { trouble: "no".to_owned(), denied: true, version: 4, ..rpc::Value::default() };
        assert!(!table.apply_response(table.query().unwrap(), response(6, vec![denied])).needs_retry);
        assert!(table.found(&allowed, &all).is_empty(), "a revoked permission takes the value away");
        table.subscribe(3, &allowed, &[Dependency::Vault(VaultRequest::read("db/creds/a").unwrap())].into()).unwrap();
        assert_eq!((table.vault_requests(&allowed).len(), table.vault_requests(&reader("b", 1)).len()), (1, 0));
        assert!(table.due_in_store(Store::Vault, Round::All).is_empty(), "the node's token is not used for it");
    }

    #[test]
    fn dependencies_per_node_are_limited() {
        let mut table = Table::default();
        let id = table.new_id();
        let names: Vec<String> = (0..=MAX_WANTS).map(|n| format!("v{n}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        assert!(table.subscribe(id, &reader("a", 1), &wants(&names[..MAX_WANTS])).is_ok());
        let other = table.new_id();
        assert!(table.subscribe(other, &reader("b", 1), &wants(&names[MAX_WANTS..])).unwrap_err().contains("more than"));
        assert!(table.subscribe(other, &reader("b", 1), &wants(&names[..1])).is_ok());
    }
}
