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

type Answer = Result<Value, FuncError>;

/// The state of one rendering.
#[derive(Default)]
pub(crate) struct Session {
    values: Values,
    /// Whether a missing map key is an error.
    strict: bool,
    pub(crate) reads: BTreeSet<Dependency>,
    pub(crate) missing: BTreeSet<Dependency>,
    /// The message of the last failed function. Unlike the engine's messages, these never quote variable content.
    pub(crate) said: Option<String>,
    /// The template requested something forbidden, which no later value can change.
    pub(crate) refused: bool,
    /// Strings may hold bytes that are not UTF-8; see [`crate::bytes`].
    has_binary: bool,
}

impl Session {
    /// Whether the rendering may have read a secret.
    pub(crate) fn knows_secrets(&self) -> bool {
        self.reads.iter().any(|d| matches!(d, Dependency::Variable(_) | Dependency::File(_)) || d.store().is_some())
    }
}

thread_local! {
    static SESSION: RefCell<Session> = RefCell::default();
}

/// Runs a rendering, and returns its result with the final session.
pub(crate) fn with_session<T>(values: &Values, strict: bool, f: impl FnOnce() -> T) -> (T, Session) {
    let session = Session { values: values.clone(), strict, ..Session::default() };
    let before = SESSION.with(|s| s.replace(session));
    let result = f();
    (result, SESSION.with(|s| s.replace(before)))
}

/// Whether a missing map key is an error in the current rendering.
pub(crate) fn is_strict() -> bool {
    SESSION.with(|s| s.borrow().strict)
}

/// Whether the current rendering may have read a secret.
pub(crate) fn knows_secrets() -> bool {
    SESSION.with(|s| s.borrow().knows_secrets())
}

pub(crate) fn has_binary() -> bool {
    SESSION.with(|s| s.borrow().has_binary)
}

pub(crate) fn note_binary() {
    SESSION.with(|s| s.borrow_mut().has_binary = true);
}

/// Fails the function with a message, which must not contain values.
pub(crate) fn failed<T>(words: impl Into<String>) -> Result<T, FuncError> {
    let words = words.into();
    SESSION.with(|s| s.borrow_mut().said = Some(words.clone()));
    Err(FuncError::Generic(words))
}

/// Builds a template map that honors the missing-key setting.
pub(crate) fn map(entries: HashMap<String, Value>) -> Value {
    // The engine tolerates missing keys in a map, but not in an object.
    if is_strict() { Value::Object(entries) } else { Value::Map(entries) }
}

pub(crate) fn text(name: &str, args: &[Value], index: usize) -> Result<String, FuncError> {
    match args.get(index) {
        Some(Value::String(s)) => Ok(s.clone()),
        Some(Value::Nil | Value::NoValue) => Ok(String::new()),
        Some(other) => Ok(crate::builtins::plain(other).to_string()),
        None => failed(format!("{name}: argument {} is missing", index + 1)),
    }
}

pub(crate) fn exactly(name: &str, args: &[Value], count: usize) -> Result<(), FuncError> {
    between(name, args, count, count)
}

pub(crate) fn between(name: &str, args: &[Value], least: usize, most: usize) -> Result<(), FuncError> {
    match args.len() {
        n if n < least => failed(format!("{name}: {n} argument(s), and it takes {least} or more")),
        n if n > most => failed(format!("{name}: {n} argument(s), and it takes at most {most}")),
        _ => Ok(()),
    }
}

pub(crate) fn variable(key: &str) -> Option<String> {
    SESSION.with(|s| s.borrow().values.env.get(key).cloned())
}

pub(crate) fn env(args: &[Value]) -> Answer {
    exactly("env", args, 1)?;
    Ok(Value::from(variable(&text("env", args, 0)?).unwrap_or_default()))
}

pub(crate) fn env_or_default(args: &[Value]) -> Answer {
    exactly("envOrDefault", args, 2)?;
    let value = variable(&text("envOrDefault", args, 0)?);
    Ok(Value::from(value.map_or_else(|| text("envOrDefault", args, 1), Ok)?))
}

pub(crate) fn must_env(args: &[Value]) -> Answer {
    exactly("mustEnv", args, 1)?;
    let key = text("mustEnv", args, 0)?;
    variable(&key)
        .filter(|value| !value.is_empty())
        .map_or_else(|| failed(format!("mustEnv: variable {key:?} is not set or is empty")), |value| Ok(Value::from(value)))
}

/// Looks up a dependency and records the read. An unknown dependency is recorded as missing.
pub(crate) fn look(dependency: Dependency) -> Option<Found> {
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
pub(crate) fn needs(dependency: Dependency) {
    SESSION.with(|s| s.borrow_mut().missing.insert(dependency));
}

/// Fails permanently, regardless of values that arrive later.
pub(crate) fn refused<T>(words: String) -> Result<T, FuncError> {
    SESSION.with(|s| s.borrow_mut().refused = true);
    failed(words)
}

/// Fails permanently, unless a value is missing: its placeholder may have caused the failure.
pub(crate) fn refused_as_far_as_known<T>(words: String) -> Result<T, FuncError> {
    if SESSION.with(|s| s.borrow().missing.is_empty()) { refused(words) } else { failed(words) }
}

/// The node's external stores, with the paths that the job may read.
pub(crate) fn stores() -> BTreeMap<Store, Vec<String>> {
    SESSION.with(|s| s.borrow().values.stores.clone())
}

/// Whether the rendering has continued with a placeholder for a missing value.
pub(crate) fn misses_anything() -> bool {
    SESSION.with(|s| !s.borrow().missing.is_empty())
}

/// Whether a dependency is known. This does not count as reading it.
pub(crate) fn knows(dependency: &Dependency) -> bool {
    SESSION.with(|s| s.borrow().values.found.contains_key(dependency))
}

pub(crate) fn has_vault_token() -> bool {
    SESSION.with(|s| s.borrow().values.has_vault_token)
}

/// `PATH` or `PATH@NAMESPACE`. The servers decide whether the task may read it.
fn variable_name(name: &str, args: &[Value]) -> Result<String, FuncError> {
    let text = if args.is_empty() { String::new() } else { text(name, args, 0)? };
    if text.len() > crate::MAX_STORE_PATH_BYTES {
        return refused(format!("{name}: the path has {} bytes, and at most {} are allowed", text.len(), crate::MAX_STORE_PATH_BYTES));
    }
    if text.split_once('@').is_some_and(|(_, namespace)| namespace.contains('.') || namespace == "*") {
        return refused(format!("{name}: not supported yet: regions and wildcard namespaces; write PATH or PATH@NAMESPACE"));
    }
    Ok(text.trim_start_matches('/').trim_end_matches('@').to_owned())
}

/// The normalized path of a single variable.
fn readable(name: &str, args: &[Value]) -> Result<String, FuncError> {
    let path = variable_name(name, args)?.trim_end_matches('/').replace("/@", "@");
    if path.is_empty() { failed(format!("{name}: the path is empty")) } else { Ok(path) }
}

fn items(path: &str) -> Option<Arc<VariableItems>> {
    match look(Dependency::Variable(path.to_owned())) {
        Some(Found::Variable(variable)) => Some(variable),
        _ => None,
    }
}

/// Returns a variable only if the template has already read it, because a template can forge the path in an item.
pub(crate) fn own_variable(path: &str) -> Option<Arc<VariableItems>> {
    if SESSION.with(|s| s.borrow().reads.contains(&Dependency::Variable(path.to_owned()))) { items(path) } else { None }
}

/// `nomadVar PATH`: the variable's items. Rendering waits until the variable exists.
pub(crate) fn nomad_var(args: &[Value]) -> Answer {
    exactly("nomadVar", args, 1)?;
    let path = readable("nomadVar", args)?;
    match items(&path) {
        Some(variable) => Ok(crate::items::of_variable(&path, &variable)),
        None => {
            needs(Dependency::Variable(path));
            Ok(Value::NoValue)
        }
    }
}

/// `nomadVarExists PATH`.
pub(crate) fn nomad_var_exists(args: &[Value]) -> Answer {
    exactly("nomadVarExists", args, 1)?;
    Ok(Value::from(items(&readable("nomadVarExists", args)?).is_some()))
}

/// `nomadVarList [PREFIX]`: the variables with this prefix that the task may list.
pub(crate) fn nomad_var_list(args: &[Value]) -> Answer {
    Ok(Value::Array(list("nomadVarList", args)?.1))
}

/// Like `nomadVarList`, but rendering waits while the list is empty.
pub(crate) fn nomad_var_list_safe(args: &[Value]) -> Answer {
    let (dependency, found) = list("nomadVarListSafe", args)?;
    if found.is_empty() {
        needs(dependency);
    }
    Ok(Value::Array(found))
}

fn list(name: &str, args: &[Value]) -> Result<(Dependency, Vec<Value>), FuncError> {
    between(name, args, 0, 1)?;
    let dependency = Dependency::Variables(variable_name(name, args)?);
    let found = match look(dependency.clone()) {
        Some(Found::Variables(listed)) => listed.iter().map(|(path, variable)| crate::items::metadata(path, variable)).collect(),
        Some(Found::VariablePaths(paths)) => {
            paths.iter().filter_map(|path| items(path).map(|variable| crate::items::metadata(path, &variable))).collect()
        }
        _ => Vec::new(),
    };
    Ok((dependency, found))
}

/// `nomadService NAME`, or `nomadService COUNT KEY NAME`: all instances, or COUNT of them, chosen as stably as possible for KEY.
pub(crate) fn nomad_service(args: &[Value]) -> Answer {
    const NAME: &str = "nomadService";
    let (choice, name) = match args.len() {
        1 => (None, text(NAME, args, 0)?),
        3 => (Some((crate::numbers::count(NAME, args, 0)?, text(NAME, args, 1)?)), text(NAME, args, 2)?),
        n => return failed(format!("{NAME}: {n} argument(s), and it takes a name, or a count, a key and a name")),
    };
    if name.is_empty() || name.contains(['@', '|']) {
        return failed(format!("{NAME}: not supported yet: filters and regions in {name:?}; name the service, or TAG.SERVICE"));
    }
    let (tag, name) = name.rsplit_once('.').map_or((None, name.as_str()), |(tag, name)| (Some(tag.to_owned()), name));
    let instances: Vec<ServiceRegistration> = match look(Dependency::Service(name.to_owned())) {
        Some(Found::Service(all)) => all.iter().filter(|one| tag.as_ref().is_none_or(|tag| one.tags.contains(tag))).cloned().collect(),
        _ => return Ok(Value::Array(Vec::new())),
    };
    let chosen = choice.map_or_else(|| instances.iter().collect(), |(count, key)| choose(&instances, count, &key));
    Ok(Value::Array(chosen.into_iter().map(instance).collect()))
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

fn instance(s: &ServiceRegistration) -> Value {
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
pub(crate) fn nomad_services(args: &[Value]) -> Answer {
    exactly("nomadServices", args, 0)?;
    let Some(Found::Services(names)) = look(Dependency::Services) else { return Ok(Value::Array(Vec::new())) };
    let entry = |s: &crate::ServiceName| map([("Name".to_owned(), Value::from(&s.name)), ("Tags".to_owned(), tags(&s.tags))].into());
    Ok(Value::Array(names.iter().map(entry).collect()))
}

/// `file PATH`: the text of one of the task's files.
pub(crate) fn file(args: &[Value]) -> Answer {
    exactly("file", args, 1)?;
    let path = text("file", args, 0)?;
    if path.is_empty() {
        return Ok(Value::from(""));
    }
    let dependency = Dependency::File(path.trim().to_owned());
    match look(dependency.clone()) {
        Some(Found::File(content)) => Ok(Value::from(&*content)),
        _ => {
            needs(dependency);
            Ok(Value::from(""))
        }
    }
}
