//! Decodes the configuration document, and collects all unknown keys and wrong types on the way.

use super::{
    ConfigFile,
    document::{get, take},
    durations, nomad, snapshot, stores,
};
use floe_model::{
    phrase::Phrase,
    wire::{self, WireError},
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Decoding stops after about this many problems.
const MAX_PROBLEMS: usize = 50;
/// Maximum number of decoding passes. Each value that needs a type conversion costs one pass over the document.
const MAX_PASSES: usize = 256;
/// Maximum number of ignored keys listed in one warning.
const MAX_NAMED_KEYS: usize = 20;

#[derive(Default)]
pub(super) struct Findings {
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// Ignored keys, grouped by the reason for ignoring them.
    ignored: BTreeMap<&'static str, Vec<String>>,
    converted: BTreeSet<String>,
}

/// Decodes the configuration, dropping and reporting invalid keys. Returns no configuration if there are too many.
pub(super) fn decode(mut document: Value) -> (Option<ConfigFile>, Findings) {
    let mut findings = Findings { warnings: nomad::translate(&mut document), ..Findings::default() };
    if let Some(Value::Object(plugins)) = get(&mut document, "plugin") {
        plugins
            .iter()
            .filter(|(name, _)| *name != "raw_exec")
            .for_each(|(name, block)| findings.classify(&format!("plugin.{name}"), block));
        plugins.retain(|name, _| name == "raw_exec");
    }
    findings.problems.extend(durations::take_invalid(&mut document));
    findings.warnings.extend(durations::warnings(&mut document));
    let file = findings.decode_leniently(document);
    for (reason, keys) in &findings.ignored {
        let more = if keys.len() > MAX_NAMED_KEYS { " and others" } else { "" };
        findings.warnings.push(format!("ignoring {}{more}: {reason}", keys.get(..MAX_NAMED_KEYS).unwrap_or(keys).join(", ")));
    }
    (file, findings)
}

impl Findings {
    /// Decodes repeatedly, each time converting or removing the reported values, because the decoder stops at the first type error.
    fn decode_leniently(&mut self, mut document: Value) -> Option<ConfigFile> {
        for _ in 0..MAX_PASSES {
            match wire::from_value::<ConfigFile>(document.clone()) {
                Ok(decoded) if decoded.unknown.is_empty() => return Some(decoded.value),
                _ if self.problems.len() >= MAX_PROBLEMS => break,
                Ok(decoded) => decoded.unknown.iter().try_for_each(|unknown| self.handle_unknown_key(&mut document, unknown))?,
                Err(error) => self.handle_type_error(&mut document, &error)?,
            }
        }
        self.problems.push("too many unknown keys or values of the wrong type; the rest was not checked".to_owned());
        None
    }

    fn handle_unknown_key(&mut self, document: &mut Value, unknown: &str) -> Option<()> {
        let key = Phrase::Suggestion.split(unknown).map_or(unknown, |(key, _)| key);
        let value = take(document, key);
        match (snapshot::inline_secret_error(unknown).or_else(|| stores::inline_secret_error(unknown)), &value) {
            (Some(_), Some(value)) if value == "" => {}
            (Some(advice), _) => self.problems.push(advice),
            (None, Some(value)) if nomad::rule_for(key).is_some() => self.classify(key, value),
            (None, _) => self.problems.push(format!("unknown key {unknown}")),
        }
        value.map(drop)
    }

    fn classify(&mut self, key: &str, value: &Value) {
        let Some(rule) = nomad::rule_for(key) else { return };
        let is_off = *value == false || value == "" || value.get("enabled").is_some_and(|enabled| *enabled == false);
        match value {
            _ if rule.is_refused && is_off => {}
            _ if rule.is_refused => self.problems.push(format!("not supported yet: {key}; {}", rule.reason)),
            Value::Object(block) => block.iter().for_each(|(name, value)| self.classify(&format!("{key}.{name}"), value)),
            _ => self.ignored.entry(rule.reason).or_default().push(key.to_owned()),
        }
    }

    fn handle_type_error(&mut self, document: &mut Value, error: &WireError) -> Option<()> {
        let key = error.path.split('[').next().unwrap_or_default();
        if self.converted.insert(key.to_owned())
            && let Some(value) = get(document, key)
            && let Some(converted) = convert(value, &error.message)
        {
            *value = converted;
            return Some(());
        }
        self.problems.push(error.to_string());
        take(document, key).map(drop)
    }
}

/// Converts `value` to the type that the decoder's error `message` expects. HCL1 converts between strings and other scalars, and
/// `client.options` uses comma-separated lists.
fn convert(value: &Value, message: &str) -> Option<Value> {
    let text = if value.is_number() || value.is_boolean() { value.to_string() } else { value.as_str()?.to_owned() };
    match (message.rsplit_once("expected ")?.1, text.as_str()) {
        ("a string", _) => Some(text.into()),
        ("a boolean", "1" | "true" | "True" | "TRUE") => Some(true.into()),
        ("a boolean", "0" | "false" | "False" | "FALSE") => Some(false.into()),
        ("a list", _) => Some(text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()),
        ("u8" | "u16" | "u32" | "u64" | "i64", _) => text.parse::<i64>().ok().map(Value::from),
        _ => None,
    }
}
