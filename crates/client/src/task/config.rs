//! Parses the values in a task's `config` block.

use floe_model::Value;
use floe_tasks::env::TaskEnv;
use std::collections::BTreeMap;

/// The container's labels, which are attached to its forwarded logs.
pub(crate) fn labels(task: &floe_model::Task, env: &TaskEnv) -> BTreeMap<String, String> {
    task.config.get("labels").and_then(|labels| string_map(labels, env).ok()).unwrap_or_default()
}

/// Unwraps a single block, which may be encoded as a list of one.
pub(crate) fn block(value: &Value) -> Result<Option<&Value>, String> {
    match value {
        Value::Array(items) if items.len() > 1 => Err("it must be one block".to_owned()),
        Value::Array(items) => Ok(items.first()),
        other => Ok(Some(other)),
    }
}

pub(crate) fn strings(value: &Value, env: &TaskEnv) -> Result<Vec<String>, String> {
    let items = value.as_array().ok_or("it must be a list of strings")?;
    items.iter().map(|item| item.as_str().map(|s| env.interpolate(s)).ok_or("it must be a list of strings".to_owned())).collect()
}

pub(crate) fn string_map(value: &Value, env: &TaskEnv) -> Result<BTreeMap<String, String>, String> {
    let Some(block) = block(value)? else { return Ok(BTreeMap::new()) };
    let fields = block.as_object().ok_or("it must be one block")?;
    fields.iter().map(|(k, v)| v.as_str().map(|s| (k.clone(), env.interpolate(s))).ok_or(format!("{k} must be text"))).collect()
}

/// Parses a byte count with an optional binary unit: `b`, `k`, `m` or `g`.
pub(crate) fn size(value: &Value) -> Option<u64> {
    let Value::String(text) = value else { return value.as_u64() };
    let text = text.trim().to_ascii_lowercase();
    let digits = text.trim_end_matches(['b', 'k', 'm', 'g']);
    let unit = match text.get(digits.len()..)? {
        "" | "b" => 1,
        "k" | "kb" => 1 << 10,
        "m" | "mb" => 1 << 20,
        "g" | "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(unit)
}
