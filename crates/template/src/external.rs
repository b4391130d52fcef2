//! Functions that read external stores: `secret` for Vault, and `key` and related functions for Consul.
//!
//! Each node's configuration lists the store paths that a job may read. Other paths are denied before any request is made.
//! Without Consul, keys come from variables ([`keys`]), and the servers check the access.

use crate::{
    bytes::to_text,
    data::from_json,
    keys,
    lookup::{
        deny, deny_unless_missing, expect_args, expect_args_between, fail, has_variable_keys, lookup, mark_missing, stores, string_arg,
    },
    values::{Dependency, Found, Store},
};
use gtmpl_ng::{FuncError, Value};
use std::{collections::BTreeMap, sync::Arc};

type FuncResult = Result<Value, FuncError>;

/// Maximum length of a store path, in bytes.
pub const MAX_STORE_PATH_BYTES: usize = 512;

/// Validates the path argument, and checks that the job may read it.
fn allowed_path(name: &str, args: &[Value], store: Store) -> Result<String, FuncError> {
    let text = string_arg(name, args, 0)?;
    let path = text.trim_matches('/');
    if path.is_empty() {
        return fail(format!("{name}: the path is empty"));
    }
    if path.len() > MAX_STORE_PATH_BYTES {
        return deny(format!("{name}: the path has {} bytes, and at most {MAX_STORE_PATH_BYTES} are allowed", path.len()));
    }
    let unsupported: &[char] = match store {
        Store::Vault => &['?'],
        Store::Consul => &['?', '@'],
    };
    if path.contains(unsupported) {
        return deny(format!(
            "{name}: not supported yet: versions, datacenters and the like in {path:?}; remove the ? or @ and what follows"
        ));
    }
    if path.split('/').any(|part| matches!(part, "" | "." | "..")) || path.contains(char::is_control) {
        return deny_unless_missing(format!("{name}: {path:?} is not a valid path"));
    }
    if store == Store::Consul && has_variable_keys() {
        return Ok(path.to_owned());
    }
    match stores().get(&store) {
        None => deny(format!("{name}: this node does not read {store}: the configuration of its agent has no {} block", store.block())),
        Some(prefixes) if prefixes.iter().any(|prefix| is_under(path, prefix)) => Ok(path.to_owned()),
        Some(prefixes) => {
            let allowed = kv2_paths(path).find(|path| store == Store::Vault && prefixes.iter().any(|prefix| is_under(path, prefix)));
            allowed.map_or_else(|| deny_unless_missing(format!("{name}: {}", denial_message(path, store, prefixes))), Ok)
        }
    }
}

/// Lists the API paths that a Vault KV v2 path without `data/` could refer to, one for each possible mount point.
pub fn kv2_paths(path: &str) -> impl Iterator<Item = String> {
    let splits = path.match_indices('/').map(|(at, _)| path.split_at(at));
    splits.take_while(|(_, rest)| !is_kv2_api_path(rest.trim_start_matches('/'))).map(|(mount, rest)| format!("{mount}/data{rest}"))
}

/// Whether a path below a KV v2 mount already starts with an API endpoint.
pub fn is_kv2_api_path(path: &str) -> bool {
    ["data/", "metadata/", "subkeys/"].iter().any(|endpoint| path.starts_with(endpoint))
}

/// Whether `path` is `prefix` or below it. The empty prefix matches everything.
fn is_under(path: &str, prefix: &str) -> bool {
    prefix.is_empty() || path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn denial_message(path: &str, store: Store, prefixes: &[String]) -> String {
    let allowed =
        if prefixes.is_empty() { "nothing there".to_owned() } else { format!("{} and their subpaths: put it there", prefixes.join(", ")) };
    format!(
        "the job may not read {path:?} of {store}; on this node it may read {allowed}, or ask the operator to add a path to {}.paths",
        store.block()
    )
}

/// `secret PATH`: a Vault secret, with its data under `.Data`. Rendering waits until the secret exists.
pub(crate) fn secret(args: &[Value]) -> FuncResult {
    if crate::lookup::has_vault_token() || args.len() > 1 {
        return crate::vault::secret(args);
    }
    expect_args("secret", args, 1)?;
    let dependency = Dependency::Secret(allowed_path("secret", args, Store::Vault)?);
    match lookup(dependency.clone()) {
        // Use an object, so that a typo such as `.data` is an error instead of empty text.
        Some(Found::Secret(data, lease_seconds)) => {
            // `LeaseID` and `Renewable` are constant, because secrets with a lease are rejected when they are fetched.
            let lease = [("LeaseDuration", Value::from(lease_seconds)), ("LeaseID", Value::from("")), ("Renewable", Value::from(false))];
            let fields = lease.into_iter().chain([("Data", from_json((*data).clone()))]);
            Ok(Value::Object(fields.map(|(name, value)| (name.to_owned(), value)).collect()))
        }
        _ => {
            mark_missing(dependency);
            Ok(Value::NoValue)
        }
    }
}

fn lookup_key(name: &str, args: &[Value]) -> Result<(Option<Dependency>, Option<String>), FuncError> {
    if string_arg(name, args, 0)?.is_empty() {
        return Ok((None, None));
    }
    let path = allowed_path(name, args, Store::Consul)?;
    if has_variable_keys() {
        let (dependency, value) = keys::read(&path);
        return Ok((Some(dependency), value.map(|value| to_text(&value))));
    }
    let dependency = Dependency::Key(path);
    let found = match lookup(dependency.clone()) {
        Some(Found::Key(value)) => Some(to_text(&value)),
        _ => None,
    };
    Ok((Some(dependency), found))
}

/// `key PATH`: the value of a Consul key. Rendering waits until the key exists.
pub(crate) fn key(args: &[Value]) -> FuncResult {
    expect_args("key", args, 1)?;
    let (dependency, found) = lookup_key("key", args)?;
    if let (Some(dependency), None) = (dependency, &found) {
        mark_missing(dependency);
    }
    Ok(Value::from(found.as_deref().unwrap_or_default()))
}

/// `keyExists PATH`.
pub(crate) fn key_exists(args: &[Value]) -> FuncResult {
    expect_args("keyExists", args, 1)?;
    Ok(Value::from(lookup_key("keyExists", args)?.1.is_some()))
}

/// `keyOrDefault PATH DEFAULT`: as in consul-template, an empty value also yields the default.
pub(crate) fn key_or_default(args: &[Value]) -> FuncResult {
    expect_args("keyOrDefault", args, 2)?;
    let (_, found) = lookup_key("keyOrDefault", args)?;
    match found.filter(|value| !value.is_empty()) {
        Some(value) => Ok(Value::from(value)),
        None => Ok(Value::from(string_arg("keyOrDefault", args, 1)?)),
    }
}

/// Whether a listing function is recursive, and whether rendering waits for at least one key.
struct Listing {
    name: &'static str,
    is_recursive: bool,
    requires_keys: bool,
}

/// `ls PREFIX`: the keys directly below the prefix.
pub(crate) fn ls(args: &[Value]) -> FuncResult {
    list(args, &Listing { name: "ls", is_recursive: false, requires_keys: false })
}

/// Like `ls`, but rendering waits while there are no keys.
pub(crate) fn safe_ls(args: &[Value]) -> FuncResult {
    list(args, &Listing { name: "safeLs", is_recursive: false, requires_keys: true })
}

/// `tree PREFIX`: all keys below the prefix, recursively.
pub(crate) fn tree(args: &[Value]) -> FuncResult {
    list(args, &Listing { name: "tree", is_recursive: true, requires_keys: false })
}

/// Like `tree`, but rendering waits while there are no keys.
pub(crate) fn safe_tree(args: &[Value]) -> FuncResult {
    list(args, &Listing { name: "safeTree", is_recursive: true, requires_keys: true })
}

fn lookup_tree(prefix: &str) -> (Dependency, Arc<BTreeMap<String, Vec<u8>>>) {
    if has_variable_keys() {
        let (dependency, all) = keys::read_tree(prefix);
        return (dependency, Arc::new(all));
    }
    let dependency = Dependency::Tree(prefix.to_owned());
    match lookup(dependency.clone()) {
        Some(Found::Tree(all)) => (dependency, all),
        _ => (dependency, Arc::default()),
    }
}

fn list(args: &[Value], listing: &Listing) -> FuncResult {
    expect_args_between(listing.name, args, 1, 1)?;
    if string_arg(listing.name, args, 0)?.is_empty() {
        return Ok(Value::Array(Vec::new()));
    }
    let prefix = allowed_path(listing.name, args, Store::Consul)?;
    let (dependency, all) = lookup_tree(&prefix);
    let pair = |(key, value): (&String, &Vec<u8>)| {
        let fields = [("Key", Value::from(key)), ("Value", Value::from(to_text(value))), ("Path", Value::from(format!("{prefix}/{key}")))];
        Value::Object(fields.into_iter().map(|(k, v)| (k.to_owned(), v)).collect())
    };
    let found: Vec<Value> = all.iter().filter(|(key, _)| listing.is_recursive || !key.contains('/')).map(pair).collect();
    if found.is_empty() && listing.requires_keys {
        mark_missing(dependency);
    }
    Ok(Value::Array(found))
}
