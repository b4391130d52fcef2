//! Functions that read data from outside the template, and the state of the current rendering.
//!
//! The engine takes only stateless functions, so that state lives in a thread-local; a rendering never leaves its thread. A function that
//! lacks a value records the dependency and continues with an empty placeholder, so that one pass finds all missing values.

use crate::values::{Dependency, Found, Store, Values, VariableItems};
use floe_model::ServiceRegistration;
use gtmpl_ng::{FuncError, Value};
use sha2::{Digest, Sha256};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

type FuncResult = Result<Value, FuncError>;

/// The state of one rendering.
#[derive(Default)]
pub(crate) struct Session {
    values: Values,
    /// Whether a missing map key is an error.
    strict: bool,
    pub(crate) reads: BTreeSet<Dependency>,
    pub(crate) missing: BTreeSet<Dependency>,
    /// The message of the last failed function. Unlike the engine's messages, it never quotes variable content.
    pub(crate) last_error: Option<String>,
    /// Whether the template requested something forbidden. Values that arrive later cannot change this.
    pub(crate) denied: bool,
    /// Strings may hold bytes that are not UTF-8; see [`crate::bytes`].
    has_binary: bool,
}

impl Session {
    /// Whether the rendering may have read a secret.
    pub(crate) fn has_read_secrets(&self) -> bool {
        self.reads
            .iter()
            .any(|d| matches!(d, Dependency::Variable(_) | Dependency::VariableTree(_) | Dependency::File(_)) || d.store().is_some())
    }
}

thread_local! {
    static SESSION: RefCell<Session> = RefCell::default();
}

/// Runs a rendering, and returns its result with the final session.
pub(crate) fn with_session<T>(values: &Values, strict: bool, f: impl FnOnce() -> T) -> (T, Session) {
    let session = Session { values: values.clone(), strict, ..Session::default() };
    let previous = SESSION.with(|s| s.replace(session));
    let result = f();
    (result, SESSION.with(|s| s.replace(previous)))
}

/// Whether a missing map key is an error in the current rendering.
pub(crate) fn is_strict() -> bool {
    SESSION.with(|s| s.borrow().strict)
}

/// Whether the current rendering may have read a secret.
pub(crate) fn has_read_secrets() -> bool {
    SESSION.with(|s| s.borrow().has_read_secrets())
}

pub(crate) fn has_binary() -> bool {
    SESSION.with(|s| s.borrow().has_binary)
}

pub(crate) fn mark_binary() {
    SESSION.with(|s| s.borrow_mut().has_binary = true);
}

/// Fails the function with a message, which must not contain values.
pub(crate) fn fail<T>(message: impl Into<String>) -> Result<T, FuncError> {
    let message = message.into();
    SESSION.with(|s| s.borrow_mut().last_error = Some(message.clone()));
    Err(FuncError::Generic(message))
}

/// Builds a template map that honors the missing-key setting.
pub(crate) fn map(entries: HashMap<String, Value>) -> Value {
    // The engine tolerates missing keys in a map, but not in an object.
    if is_strict() { Value::Object(entries) } else { Value::Map(entries) }
}

pub(crate) fn string_arg(name: &str, args: &[Value], index: usize) -> Result<String, FuncError> {
    match args.get(index) {
        Some(Value::String(s)) => Ok(s.clone()),
        Some(Value::Nil | Value::NoValue) => Ok(String::new()),
        Some(other) => Ok(crate::builtins::plain(other).to_string()),
        None => fail(format!("{name}: argument {} is missing", index + 1)),
    }
}

pub(crate) fn expect_args(name: &str, args: &[Value], count: usize) -> Result<(), FuncError> {
    expect_args_between(name, args, count, count)
}

pub(crate) fn expect_args_between(name: &str, args: &[Value], min: usize, max: usize) -> Result<(), FuncError> {
    match args.len() {
        n if n < min => fail(format!("{name}: {n} argument(s), and it takes {min} or more")),
        n if n > max => fail(format!("{name}: {n} argument(s), and it takes at most {max}")),
        _ => Ok(()),
    }
}

pub(crate) fn env_var(key: &str) -> Option<String> {
    SESSION.with(|s| s.borrow().values.env.get(key).cloned())
}

pub(crate) fn env(args: &[Value]) -> FuncResult {
    expect_args("env", args, 1)?;
    Ok(Value::from(env_var(&string_arg("env", args, 0)?).unwrap_or_default()))
}

pub(crate) fn env_or_default(args: &[Value]) -> FuncResult {
    expect_args("envOrDefault", args, 2)?;
    let value = env_var(&string_arg("envOrDefault", args, 0)?);
    Ok(Value::from(value.map_or_else(|| string_arg("envOrDefault", args, 1), Ok)?))
}

pub(crate) fn must_env(args: &[Value]) -> FuncResult {
    expect_args("mustEnv", args, 1)?;
    let key = string_arg("mustEnv", args, 0)?;
    env_var(&key)
        .filter(|value| !value.is_empty())
        .map_or_else(|| fail(format!("mustEnv: variable {key:?} is not set or is empty")), |value| Ok(Value::from(value)))
}

/// Looks up a dependency and records the read. An unknown dependency is recorded as missing.
pub(crate) fn lookup(dependency: Dependency) -> Option<Found> {
    SESSION.with(|s| {
        let mut session = s.borrow_mut();
        let found = session.values.found.get(&dependency).cloned();
        session.reads.insert(dependency.clone());
        if found.is_none() {
            session.missing.insert(dependency);
        }
        found
    })
}

/// Records a dependency as missing: it is known to be absent, but the template requires it.
pub(crate) fn mark_missing(dependency: Dependency) {
    SESSION.with(|s| s.borrow_mut().missing.insert(dependency));
}

/// Fails permanently, regardless of values that arrive later.
pub(crate) fn deny<T>(message: String) -> Result<T, FuncError> {
    SESSION.with(|s| s.borrow_mut().denied = true);
    fail(message)
}

/// Fails permanently, unless a value is missing: its placeholder may have caused the failure.
pub(crate) fn deny_unless_missing<T>(message: String) -> Result<T, FuncError> {
    if SESSION.with(|s| s.borrow().missing.is_empty()) { deny(message) } else { fail(message) }
}

/// The node's external stores, with the paths that the job may read.
pub(crate) fn stores() -> BTreeMap<Store, Vec<String>> {
    SESSION.with(|s| s.borrow().values.stores.clone())
}

/// Whether the rendering has continued with a placeholder for a missing value.
pub(crate) fn has_missing() -> bool {
    SESSION.with(|s| !s.borrow().missing.is_empty())
}

/// Whether a dependency is known. This does not count as reading it.
pub(crate) fn is_known(dependency: &Dependency) -> bool {
    SESSION.with(|s| s.borrow().values.found.contains_key(dependency))
}

/// Whether `key` and related functions read variables instead of Consul.
pub(crate) fn has_variable_keys() -> bool {
    SESSION.with(|s| {
        let values = &s.borrow().values;
        values.prefers_variable_keys || !values.stores.contains_key(&Store::Consul)
    })
}

pub(crate) fn has_vault_token() -> bool {
    SESSION.with(|s| s.borrow().values.has_vault_token)
}

/// Parses a `PATH` or `PATH@NAMESPACE` argument. The servers decide whether the task may read the variable.
fn variable_name(name: &str, args: &[Value]) -> Result<String, FuncError> {
    let path = if args.is_empty() { String::new() } else { string_arg(name, args, 0)? };
    if path.len() > crate::MAX_STORE_PATH_BYTES {
        return deny(format!("{name}: the path has {} bytes, and at most {} are allowed", path.len(), crate::MAX_STORE_PATH_BYTES));
    }
    if path.split_once('@').is_some_and(|(_, namespace)| namespace.contains('.') || namespace == "*") {
        return deny(format!("{name}: not supported yet: regions and wildcard namespaces; write PATH or PATH@NAMESPACE"));
    }
    Ok(path.trim_start_matches('/').trim_end_matches('@').to_owned())
}

/// The normalized path of a single variable.
fn variable_path(name: &str, args: &[Value]) -> Result<String, FuncError> {
    let path = variable_name(name, args)?.trim_end_matches('/').replace("/@", "@");
    if path.is_empty() { fail(format!("{name}: the path is empty")) } else { Ok(path) }
}

fn variable_items(path: &str) -> Option<Arc<VariableItems>> {
    match lookup(Dependency::Variable(path.to_owned())) {
        Some(Found::Variable(variable)) => Some(variable),
        _ => None,
    }
}

/// Returns a variable only if the template has already read it, because a template can forge the path in an item.
pub(crate) fn previously_read_variable(path: &str) -> Option<Arc<VariableItems>> {
    if SESSION.with(|s| s.borrow().reads.contains(&Dependency::Variable(path.to_owned()))) { variable_items(path) } else { None }
}

/// `nomadVar PATH`: the variable's items. Rendering waits until the variable exists.
pub(crate) fn nomad_var(args: &[Value]) -> FuncResult {
    expect_args("nomadVar", args, 1)?;
    let path = variable_path("nomadVar", args)?;
    match variable_items(&path) {
        Some(variable) => Ok(crate::items::from_variable(&path, &variable)),
        None => {
            mark_missing(Dependency::Variable(path));
            Ok(Value::NoValue)
        }
    }
}

/// `nomadVarExists PATH`.
pub(crate) fn nomad_var_exists(args: &[Value]) -> FuncResult {
    expect_args("nomadVarExists", args, 1)?;
    Ok(Value::from(variable_items(&variable_path("nomadVarExists", args)?).is_some()))
}

/// `nomadVarList [PREFIX]`: the variables with this prefix that the task may list.
pub(crate) fn nomad_var_list(args: &[Value]) -> FuncResult {
    Ok(Value::Array(list_variables("nomadVarList", args)?.1))
}

/// Like `nomadVarList`, but rendering waits while the list is empty.
pub(crate) fn nomad_var_list_safe(args: &[Value]) -> FuncResult {
    let (dependency, found) = list_variables("nomadVarListSafe", args)?;
    if found.is_empty() {
        mark_missing(dependency);
    }
    Ok(Value::Array(found))
}

fn list_variables(name: &str, args: &[Value]) -> Result<(Dependency, Vec<Value>), FuncError> {
    expect_args_between(name, args, 0, 1)?;
    let dependency = Dependency::Variables(variable_name(name, args)?);
    let found = match lookup(dependency.clone()) {
        Some(Found::Variables(listed)) => listed.iter().map(|(path, variable)| crate::items::metadata(path, variable)).collect(),
        _ => Vec::new(),
    };
    Ok((dependency, found))
}

/// `nomadService NAME`, or `nomadService COUNT KEY NAME`: all instances, or COUNT of them, chosen as stably as possible for KEY.
pub(crate) fn nomad_service(args: &[Value]) -> FuncResult {
    const NAME: &str = "nomadService";
    let (choice, name) = match args.len() {
        1 => (None, string_arg(NAME, args, 0)?),
        3 => (Some((crate::numbers::count_arg(NAME, args, 0)?, string_arg(NAME, args, 1)?)), string_arg(NAME, args, 2)?),
        n => return fail(format!("{NAME}: {n} argument(s), and it takes a name, or a count, a key and a name")),
    };
    if name.is_empty() || name.contains(['@', '|']) {
        return fail(format!("{NAME}: not supported yet: filters and regions in {name:?}; name the service, or TAG.SERVICE"));
    }
    let (tag, name) = name.rsplit_once('.').map_or((None, name.as_str()), |(tag, name)| (Some(tag.to_owned()), name));
    let instances: Vec<ServiceRegistration> = match lookup(Dependency::Service(name.to_owned())) {
        Some(Found::Service(all)) => all.iter().filter(|one| tag.as_ref().is_none_or(|tag| one.tags.contains(tag))).cloned().collect(),
        _ => return Ok(Value::Array(Vec::new())),
    };
    // As in Nomad, the agents are visible only to Consul's functions.
    let is_agent = |one: &ServiceRegistration| one.alloc_id.is_empty() && one.provider == floe_model::service::PROVIDER_CONSUL;
    let instances: Vec<_> = instances.into_iter().filter(|one| !is_agent(one)).collect();
    let chosen = choice.map_or_else(|| instances.iter().collect(), |(count, key)| choose(&instances, count, &key));
    Ok(Value::Array(chosen.into_iter().map(instance_value).collect()))
}

/// Rendezvous hashing: the `count` instances with the highest hash of `key` and instance ID. Adding or removing an instance does not
/// reorder the others.
pub fn choose<'a>(instances: &'a [ServiceRegistration], count: usize, key: &str) -> Vec<&'a ServiceRegistration> {
    let score = |instance: &ServiceRegistration| Sha256::digest(format!("{key}\0{}", instance.id));
    let mut chosen: Vec<_> = instances.iter().map(|i| (score(i), i)).collect();
    chosen.sort_by(|(a, x), (b, y)| b.cmp(a).then_with(|| x.id.cmp(&y.id)));
    chosen.into_iter().take(count).map(|(_, instance)| instance).collect()
}

pub(crate) fn tags(tags: &[String]) -> Value {
    let mut sorted = tags.to_vec();
    sorted.sort();
    Value::Array(sorted.into_iter().map(Value::from).collect())
}

fn instance_value(s: &ServiceRegistration) -> Value {
    let fields = [
        ("ID", Value::from(&s.id)),
        ("Name", Value::from(&s.service_name)),
        ("Namespace", Value::from(s.namespace.as_str())),
        ("Node", Value::from(s.node_id.as_str())),
        ("NodeID", Value::from(s.node_id.as_str())),
        ("Datacenter", Value::from(&s.datacenter)),
        ("DC", Value::from(&s.datacenter)),
        ("JobID", Value::from(s.job_id.as_str())),
        ("AllocID", Value::from(s.alloc_id.as_str())),
        ("Address", Value::from(&s.address)),
        ("Port", Value::from(s.port)),
        ("Tags", tags(&s.tags)),
    ];
    map(fields.into_iter().map(|(k, v)| (k.to_owned(), v)).collect())
}

/// `nomadServices`: the names of all services with their tags.
pub(crate) fn nomad_services(args: &[Value]) -> FuncResult {
    expect_args("nomadServices", args, 0)?;
    let Some(Found::Services(names)) = lookup(Dependency::Services) else { return Ok(Value::Array(Vec::new())) };
    let entry = |s: &crate::ServiceName| map([("Name".to_owned(), Value::from(&s.name)), ("Tags".to_owned(), tags(&s.tags))].into());
    Ok(Value::Array(names.iter().map(entry).collect()))
}

/// `file PATH`: the text of one of the task's files.
pub(crate) fn file(args: &[Value]) -> FuncResult {
    expect_args("file", args, 1)?;
    let path = string_arg("file", args, 0)?;
    if path.is_empty() {
        return Ok(Value::from(""));
    }
    let dependency = Dependency::File(path.trim().to_owned());
    match lookup(dependency.clone()) {
        Some(Found::File(content)) => Ok(Value::from(&*content)),
        _ => {
            mark_missing(dependency);
            Ok(Value::from(""))
        }
    }
}
