//! Reads configuration files into a single JSON document, and edits it by dotted path before it is decoded.

use crate::files::{has_extension, read_text};
use anyhow::{Context, anyhow, bail};
use serde_json::{Map, Value, json};
use std::path::{Path, PathBuf};

/// Maximum size of a configuration file.
const MAX_FILE_BYTES: usize = 1 << 20;

/// Reads and merges the files; later ones override earlier ones.
pub(super) fn read(paths: &[PathBuf]) -> anyhow::Result<Value> {
    let mut merged = json!({});
    for path in paths {
        for file in config_files(path)? {
            merge(&mut merged, read_file(&file).with_context(|| format!("configuration file {}", file.display()))?);
        }
    }
    Ok(merged)
}

/// Expands a path to configuration files: the file itself, or a directory's `.hcl` and `.json` files sorted by name.
fn config_files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let is_config = |p: &Path| has_extension(p, &["hcl", "json"]);
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = std::fs::read_dir(path).with_context(|| format!("read configuration directory {}", path.display()))?;
    let mut files: Vec<PathBuf> = entries.filter_map(|e| Some(e.ok()?.path())).filter(|p| p.is_file() && is_config(p)).collect();
    files.sort();
    if files.is_empty() {
        bail!("configuration directory {} has no .hcl or .json file", path.display());
    }
    Ok(files)
}

fn read_file(path: &Path) -> anyhow::Result<Value> {
    let text = &read_text(path, MAX_FILE_BYTES)?;
    let mut document = if has_extension(path, &["json"]) || text.trim_start().starts_with('{') {
        serde_json::from_str(text)?
    } else {
        // Accept HCL2, and fall back to the HCL1 that Nomad reads. The error omits the source line, which may hold a secret.
        let first_line = |error: floe_jobspec::ParseErrors| anyhow!("{}", error.to_string().lines().next().unwrap_or_default());
        hcl::from_str(text)
            .or_else(|_| floe_jobspec::parse_hcl1(text, &path.file_name().unwrap_or_default().to_string_lossy()))
            .map_err(first_line)?
    };
    // Merging two receivers would silently drop one.
    for kind in ["webhook", "email"] {
        let mut receivers = document.pointer(&format!("/notifications/{kind}")).and_then(Value::as_object).into_iter().flatten();
        if let Some((name, _)) = receivers.find(|(_, blocks)| blocks.as_array().is_some_and(|blocks| blocks.len() > 1)) {
            bail!("notifications: two {kind} receivers are both named {name:?}; rename one");
        }
    }
    let Value::Object(blocks) = &mut document else { bail!("expected a JSON object") };
    // Merge repeated blocks, except `keyring` blocks: each of those defines a separate encryption key.
    for (key, block) in blocks.iter_mut().filter(|(key, _)| !key.eq_ignore_ascii_case("keyring")) {
        let is_other_cluster = |block: &Value| block.get("name").is_some_and(|name| name != "default");
        let mut repeats = block.as_array().map_or(std::slice::from_ref(&*block), Vec::as_slice).iter();
        if matches!(key.as_str(), "vault" | "consul") && repeats.any(is_other_cluster) {
            bail!("not supported yet: named {key} clusters; keep one {key} block without a name");
        }
        merge_repeated(block);
    }
    Ok(document)
}

/// Merges each list of objects into one object. Repeated blocks are parsed as such lists.
fn merge_repeated(value: &mut Value) {
    match value {
        Value::Object(block) => block.values_mut().for_each(merge_repeated),
        Value::Array(blocks) if !blocks.is_empty() && blocks.iter().all(Value::is_object) => {
            for mut block in std::mem::take(blocks) {
                merge_repeated(&mut block);
                merge(value, block);
            }
        }
        _ => {}
    }
}

/// Merges `overlay` into `base`. Objects merge key by key; any other value is replaced.
fn merge(base: &mut Value, overlay: Value) {
    match (base, overlay) {
        (Value::Object(base), Value::Object(overlay)) => {
            for (key, value) in overlay {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, overlay) => *base = overlay,
    }
}

/// Resolves a dotted path to its parent object and the key within it. Keys match case-insensitively, and may themselves contain dots.
fn locate<'a>(document: &'a mut Value, path: &str) -> Option<(&'a mut Map<String, Value>, String)> {
    let block = document.as_object_mut()?;
    let is_prefix = |key: &&String| {
        path.split_at_checked(key.len())
            .is_some_and(|(head, rest)| head.eq_ignore_ascii_case(key) && (rest.is_empty() || rest.starts_with('.')))
    };
    let key = block.keys().filter(is_prefix).max_by_key(|key| (key.len(), path.starts_with(*key)))?.clone();
    match path.get(key.len() + 1..) {
        Some(rest) => locate(block.get_mut(&key)?, rest),
        None => Some((block, key)),
    }
}

pub(super) fn get<'a>(document: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    locate(document, path).and_then(|(block, key)| block.get_mut(&key))
}

pub(super) fn take(document: &mut Value, path: &str) -> Option<Value> {
    locate(document, path).and_then(|(block, key)| block.remove(&key))
}

/// Sets the value at a dotted path, creating any missing parent blocks.
pub(super) fn set(document: &mut Value, path: &str, value: Value) {
    merge(document, path.rsplit('.').fold(value, |inner, key| json!({ key: inner })));
}
