//! Functions that read external stores: `secret` for Vault, and `key` and related functions for Consul.
//!
//! Each node's configuration lists the store paths that a job may read. Other paths are denied before any request is made.

use crate::{
    bytes::to_text,
    data::from_json,
    lookup::{between, exactly, failed, look, needs, refused, refused_as_far_as_known, stores, text},
    values::{Dependency, Found, Store},
};
use gtmpl_ng::{FuncError, Value};
use std::{collections::BTreeMap, sync::Arc};

type Answer = Result<Value, FuncError>;

/// Maximum length of a store path, in bytes.
pub const MAX_STORE_PATH_BYTES: usize = 512;

/// Validates the path argument, and checks that the job may read it.
fn readable(name: &str, args: &[Value], store: Store) -> Result<String, FuncError> {
    let text = text(name, args, 0)?;
    let path = text.trim_matches('/');
    if path.is_empty() {
        return failed(format!("{name}: the path is empty"));
    }
    if path.len() > MAX_STORE_PATH_BYTES {
        return refused(format!("{name}: the path has {} bytes, and at most {MAX_STORE_PATH_BYTES} are allowed", path.len()));
    }
    let marks: &[char] = match store {
        Store::Vault => &['?'],
        Store::Consul => &['?', '@'],
    };
    if path.contains(marks) {
        return refused(format!(
            "{name}: not supported yet: versions, datacenters and the like in {path:?}; remove the ? or @ and what follows"
        ));
    }
    if path.split('/').any(|part| matches!(part, "" | "." | "..")) || path.contains(char::is_control) {
        return refused_as_far_as_known(format!("{name}: {path:?} is not a valid path"));
    }
    match stores().get(&store) {
        None => refused(format!("{name}: this node does not read {store}: the configuration of its agent has no {} block", store.block())),
        Some(folders) if folders.iter().any(|folder| is_in(path, folder)) => Ok(path.to_owned()),
        Some(folders) => {
            let allowed = kv2_paths(path).find(|path| store == Store::Vault && folders.iter().any(|folder| is_in(path, folder)));
            allowed.map_or_else(|| refused_as_far_as_known(format!("{name}: {}", refusal(path, store, folders))), Ok)
        }
    }
}

/// The API paths that a KV v2 path without `data/` can mean, one for each possible mount point.
fn kv2_paths(path: &str) -> impl Iterator<Item = String> {
    let splits = path.match_indices('/').map(|(at, _)| path.split_at(at));
    splits.take_while(|(_, rest)| !is_kv2_api_path(rest.trim_start_matches('/'))).map(|(mount, rest)| format!("{mount}/data{rest}"))
}

/// Whether a path below a KV v2 mount already starts with an API endpoint.
pub fn is_kv2_api_path(path: &str) -> bool {
    ["data/", "metadata/", "subkeys/"].iter().any(|endpoint| path.starts_with(endpoint))
}

/// Whether `path` is `prefix` or below it. The empty prefix matches everything.
fn is_in(path: &str, folder: &str) -> bool {
    folder.is_empty() || path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn refusal(path: &str, store: Store, folders: &[String]) -> String {
    let may =
        if folders.is_empty() { "nothing there".to_owned() } else { format!("{} and their subpaths: put it there", folders.join(", ")) };
    format!(
        "the job may not read {path:?} of {store}; on this node it may read {may}, or ask the operator to add a path to {}.paths",
        store.block()
    )
}

/// `secret PATH`: a Vault secret, with its data under `.Data`. Rendering waits until the secret exists.
pub(crate) fn secret(args: &[Value]) -> Answer {
    if crate::lookup::has_vault_token() || args.len() > 1 {
        return crate::vault::secret(args);
    }
    exactly("secret", args, 1)?;
    let dependency = Dependency::Secret(readable("secret", args, Store::Vault)?);
    match look(dependency.clone()) {
        // Use an object, so that a typo such as `.data` is an error instead of empty text.
        Some(Found::Secret(data, lease_seconds)) => {
            // Secrets with a lease are rejected when they are fetched.
            let lease = [("LeaseDuration", Value::from(lease_seconds)), ("LeaseID", Value::from("")), ("Renewable", Value::from(false))];
            let fields = lease.into_iter().chain([("Data", from_json((*data).clone()))]);
            Ok(Value::Object(fields.map(|(name, value)| (name.to_owned(), value)).collect()))
        }
        _ => {
            needs(dependency);
            Ok(Value::NoValue)
        }
    }
}

fn value_of(name: &str, args: &[Value]) -> Result<(Option<Dependency>, Option<String>), FuncError> {
    if text(name, args, 0)?.is_empty() {
        return Ok((None, None));
    }
    let dependency = Dependency::Key(readable(name, args, Store::Consul)?);
    let found = match look(dependency.clone()) {
        Some(Found::Key(value)) => Some(to_text(&value)),
        _ => None,
    };
    Ok((Some(dependency), found))
}

/// `key PATH`: the value of a Consul key. Rendering waits until the key exists.
pub(crate) fn key(args: &[Value]) -> Answer {
    exactly("key", args, 1)?;
    let (dependency, found) = value_of("key", args)?;
    if let (Some(dependency), None) = (dependency, &found) {
        needs(dependency);
    }
    Ok(Value::from(found.as_deref().unwrap_or_default()))
}

/// `keyExists PATH`.
pub(crate) fn key_exists(args: &[Value]) -> Answer {
    exactly("keyExists", args, 1)?;
    Ok(Value::from(value_of("keyExists", args)?.1.is_some()))
}

/// `keyOrDefault PATH DEFAULT`: as in consul-template, an empty value also yields the default.
pub(crate) fn key_or_default(args: &[Value]) -> Answer {
    exactly("keyOrDefault", args, 2)?;
    let (_, found) = value_of("keyOrDefault", args)?;
    match found.filter(|value| !value.is_empty()) {
        Some(value) => Ok(Value::from(value)),
        None => Ok(Value::from(text("keyOrDefault", args, 1)?)),
    }
}

/// Whether a listing function is recursive, and whether rendering waits for at least one key.
struct Listing {
    name: &'static str,
    is_deep: bool,
    needs_one: bool,
}

/// `ls PREFIX`: the keys directly below the prefix.
pub(crate) fn ls(args: &[Value]) -> Answer {
    list(args, &Listing { name: "ls", is_deep: false, needs_one: false })
}

/// Like `ls`, but rendering waits while there are no keys.
pub(crate) fn safe_ls(args: &[Value]) -> Answer {
    list(args, &Listing { name: "safeLs", is_deep: false, needs_one: true })
}

/// `tree PREFIX`: all keys below the prefix, recursively.
pub(crate) fn tree(args: &[Value]) -> Answer {
    list(args, &Listing { name: "tree", is_deep: true, needs_one: false })
}

/// Like `tree`, but rendering waits while there are no keys.
pub(crate) fn safe_tree(args: &[Value]) -> Answer {
    list(args, &Listing { name: "safeTree", is_deep: true, needs_one: true })
}

fn list(args: &[Value], listing: &Listing) -> Answer {
    between(listing.name, args, 1, 1)?;
    if text(listing.name, args, 0)?.is_empty() {
        return Ok(Value::Array(Vec::new()));
    }
    let folder = readable(listing.name, args, Store::Consul)?;
    let dependency = Dependency::Tree(folder.clone());
    let all = match look(dependency.clone()) {
        Some(Found::Tree(all)) => all,
        _ => Arc::new(BTreeMap::new()),
    };
    let pair = |(key, value): (&String, &Vec<u8>)| {
        let fields = [("Key", Value::from(key)), ("Value", Value::from(to_text(value))), ("Path", Value::from(format!("{folder}/{key}")))];
        Value::Object(fields.into_iter().map(|(k, v)| (k.to_owned(), v)).collect())
    };
    let found: Vec<Value> = all.iter().filter(|(key, _)| listing.is_deep || !key.contains('/')).map(pair).collect();
    if found.is_empty() && listing.needs_one {
        needs(dependency);
    }
    Ok(Value::Array(found))
}
