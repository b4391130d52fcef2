//! Compares two JSON values: scalars become field diffs, objects become object diffs, and list items are matched by name.

use super::pairs::{identity, matched_indexes, pairs};
use floe_model::diff::{DiffType, FieldDiff, ObjectDiff};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Maps with user-chosen keys. Each entry is diffed as a field of the enclosing block, such as `Env[PATH]`.
const MAPS: &[&str] = &["Meta", "Env", "CanaryMeta", "TaggedAddresses", "GetterOptions", "GetterHeaders", "Target"];
/// Objects whose schema only a driver or plugin knows. They are flattened to fields such as `args[0]` and `mount[target]`.
const OPAQUE: &[&str] = &["Config", "Policy"];
/// Maps from labels to blocks.
const LABELLED: &[&str] = &["Volumes"];
/// Lists of unnamed blocks, which are matched by position.
const BY_POSITION: &[&str] = &["Networks"];
/// The singular name for one block of a list.
const SINGULAR: &[(&str, &str)] = &[
    ("Constraints", "Constraint"),
    ("Affinities", "Affinity"),
    ("Spreads", "Spread"),
    ("Services", "Service"),
    ("Checks", "Check"),
    ("Networks", "Network"),
    ("DynamicPorts", "Dynamic Port"),
    ("ReservedPorts", "Static Port"),
    ("Templates", "Template"),
    ("Artifacts", "Artifact"),
    ("Volumes", "Volume"),
    ("VolumeMounts", "VolumeMount"),
    ("Devices", "Device"),
    ("Identities", "Identity"),
    ("Secrets", "Secret"),
    ("Actions", "Action"),
    ("ScalingPolicies", "ScalingPolicy"),
    ("Regions", "Region"),
    ("Links", "Link"),
    ("Upstreams", "Upstream"),
];

/// How unchanged fields are reported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnchangedFields {
    /// Omit them.
    Omit,
    /// Include them, with the type `None`.
    Show,
    /// The object exists in only one version, so no field is unchanged. Its empty fields are omitted.
    OneSided,
}

#[derive(Default)]
pub(super) struct Differences {
    pub(super) fields: Vec<FieldDiff>,
    pub(super) objects: Vec<ObjectDiff>,
}

impl Differences {
    /// Whether nothing changed. Fields included only as context do not count.
    pub(super) fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.fields.iter().all(|f| f.diff_type == DiffType::None)
    }
}

/// Compares two objects, key by key.
pub(super) fn diff_members(old: &Map<String, Value>, new: &Map<String, Value>, unchanged: UnchangedFields) -> Differences {
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let mut out = Differences::default();
    for key in keys {
        let [a, b] = [old, new].map(|map| map.get(key).unwrap_or(&Value::Null));
        if a == b && (unchanged != UnchangedFields::Show || !is_scalar(a)) {
            continue;
        }
        let mut changes = Differences::default();
        diff_value(&mut changes, key, a, b, unchanged);
        if a != b && changes.is_empty() && unchanged != UnchangedFields::OneSided {
            // Fall back to the whole values, so that no difference goes unreported.
            changes.fields = vec![field(DiffType::Edited, key, a.to_string(), b.to_string())];
        }
        out.fields.extend(changes.fields);
        out.objects.extend(changes.objects);
    }
    out
}

fn diff_value(out: &mut Differences, key: &str, old: &Value, new: &Value, unchanged: UnchangedFields) {
    match (old, new) {
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) if old.is_object() || new.is_object() => {
            diff_map(out, key, old.as_object(), new.as_object(), unchanged);
        }
        (Value::Array(_) | Value::Null, Value::Array(_) | Value::Null) if old.is_array() || new.is_array() => {
            let [a, b] = [old, new].map(|v| v.as_array().map(Vec::as_slice).unwrap_or_default());
            if a.iter().chain(b).any(|item| item.is_object() || item.is_array()) {
                diff_block_lists(out, key, a, b)
            } else {
                diff_scalar_lists(out, key, a, b)
            }
        }
        _ if is_scalar(old) && is_scalar(new) => out.fields.extend(diff_scalar(key, old, new, unchanged)),
        // The value changed its JSON type: report a deletion and an addition.
        _ => {
            diff_value(out, key, old, &Value::Null, unchanged);
            diff_value(out, key, &Value::Null, new, unchanged);
        }
    }
}

fn is_scalar(value: &Value) -> bool {
    !value.is_object() && !value.is_array()
}

/// Diffs two scalars.
fn diff_scalar(name: &str, old: &Value, new: &Value, unchanged: UnchangedFields) -> Option<FieldDiff> {
    let [a, b] = [old, new].map(text);
    let diff_type = match (a.is_empty(), b.is_empty()) {
        _ if old == new => DiffType::None,
        (true, true) if unchanged == UnchangedFields::OneSided => return None,
        (true, false) => DiffType::Added,
        (true, true) if old.is_null() => DiffType::Added,
        (_, true) => DiffType::Deleted,
        (false, false) => DiffType::Edited,
    };
    let shown = diff_type != DiffType::None || (unchanged == UnchangedFields::Show && !a.is_empty());
    shown.then(|| field(diff_type, name, a, b))
}

fn field(diff_type: DiffType, name: &str, old: String, new: String) -> FieldDiff {
    FieldDiff { diff_type, name: name.to_owned(), old, new, annotations: Vec::new() }
}

/// Formats a scalar as text; `null` becomes the empty string.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn singular(key: &str) -> &str {
    SINGULAR.iter().find(|(plural, _)| *plural == key).map_or(key, |(_, one)| one)
}

fn diff_map(
    out: &mut Differences,
    key: &str,
    old: Option<&Map<String, Value>>,
    new: Option<&Map<String, Value>>,
    unchanged: UnchangedFields,
) {
    let empty = Map::new();
    let [a, b] = [old, new].map(|map| map.unwrap_or(&empty));
    if MAPS.contains(&key) {
        for name in a.keys().chain(b.keys()).collect::<BTreeSet<_>>() {
            let [x, y] = [a, b].map(|map| map.get(name).unwrap_or(&Value::Null));
            diff_value(out, &format!("{key}[{name}]"), x, y, unchanged);
        }
    } else if LABELLED.contains(&key) {
        for label in a.keys().chain(b.keys()).collect::<BTreeSet<_>>() {
            out.objects.extend(diff_block(singular(key), a.get(label), b.get(label)));
        }
    } else {
        let [a, b] = [old, new].map(|map| map.cloned().map(Value::Object));
        out.objects.extend(diff_block(key, a.as_ref(), b.as_ref()));
    }
}

/// Diffs a block that exists in one or both versions; `None` if it is unchanged.
fn diff_block(name: &str, old: Option<&Value>, new: Option<&Value>) -> Option<ObjectDiff> {
    let (diff_type, unchanged) = match (old, new) {
        (a, b) if a == b => return None,
        (None, _) => (DiffType::Added, UnchangedFields::OneSided),
        (_, None) => (DiffType::Deleted, UnchangedFields::OneSided),
        _ => (DiffType::Edited, UnchangedFields::Show),
    };
    let map = |value: Option<&Value>| match value {
        Some(Value::Object(map)) if OPAQUE.contains(&name) => flatten_map(map),
        Some(Value::Object(map)) => map.clone(),
        Some(other) => Map::from_iter([(name.to_owned(), other.clone())]),
        None => Map::new(),
    };
    let mut changes = diff_members(&map(old), &map(new), unchanged);
    if diff_type == DiffType::Edited && changes.is_empty() {
        let [a, b] = [old, new].map(|v| v.map(Value::to_string).unwrap_or_default());
        changes.fields.push(field(DiffType::Edited, name, a, b));
    }
    Some(ObjectDiff { diff_type, name: name.to_owned(), fields: changes.fields, objects: changes.objects })
}

/// Flattens a nested object into scalars keyed by path. Empty containers and `null` become their JSON text.
fn flatten_map(map: &Map<String, Value>) -> Map<String, Value> {
    let mut out = Map::new();
    map.iter().for_each(|(key, value)| flatten(&mut out, key.clone(), value));
    out
}

fn flatten(out: &mut Map<String, Value>, path: String, value: &Value) {
    match value {
        Value::Object(map) if !map.is_empty() => map.iter().for_each(|(key, value)| flatten(out, format!("{path}[{key}]"), value)),
        Value::Array(items) if !items.is_empty() => {
            items.iter().enumerate().for_each(|(i, item)| flatten(out, format!("{path}[{i}]"), item))
        }
        Value::Object(_) | Value::Array(_) | Value::Null => _ = out.insert(path, Value::String(value.to_string())),
        scalar => _ = out.insert(path, scalar.clone()),
    }
}

/// Diffs two lists of scalars as an object with one field per added or removed item, or per changed position if only the order differs.
fn diff_scalar_lists(out: &mut Differences, key: &str, old: &[Value], new: &[Value]) {
    if old == new {
        return;
    }
    let mut delta: BTreeMap<String, i64> = BTreeMap::new();
    new.iter().for_each(|item| *delta.entry(text(item)).or_default() += 1);
    old.iter().for_each(|item| *delta.entry(text(item)).or_default() -= 1);
    let mut fields = Vec::new();
    for (item, delta) in &delta {
        let times = usize::try_from(delta.unsigned_abs()).unwrap_or(usize::MAX);
        let deleted = || field(DiffType::Deleted, key, item.clone(), String::new());
        let added = || field(DiffType::Added, key, String::new(), item.clone());
        fields.extend(std::iter::repeat_with(|| if *delta < 0 { deleted() } else { added() }).take(times));
    }
    if fields.is_empty() {
        let positions = old.iter().zip(new).enumerate().filter(|(_, (a, b))| a != b);
        fields.extend(positions.map(|(i, (a, b))| field(DiffType::Edited, &format!("{key}[{i}]"), text(a), text(b))));
    }
    let diff_type = match (old.is_empty(), new.is_empty()) {
        (true, _) => DiffType::Added,
        (_, true) => DiffType::Deleted,
        _ => DiffType::Edited,
    };
    out.objects.push(ObjectDiff { diff_type, name: key.to_owned(), fields, objects: Vec::new() });
}

/// Diffs two lists of blocks.
fn diff_block_lists(out: &mut Differences, key: &str, old: &[Value], new: &[Value]) {
    let name = singular(key);
    if BY_POSITION.contains(&key) {
        for i in 0..old.len().max(new.len()) {
            out.objects.extend(diff_block(name, old.get(i), new.get(i)));
        }
        return;
    }
    out.objects.extend(pairs("", old, new).filter_map(|(a, b)| diff_block(name, a, b)));
    out.fields.extend(diff_order(key, old, new));
}

/// A field diff that reports a changed order of the items that both lists share.
pub(super) fn diff_order(key: &str, old: &[Value], new: &[Value]) -> Option<FieldDiff> {
    let positions: Vec<usize> = matched_indexes("", old, new).into_iter().flatten().collect();
    if positions.is_sorted() {
        return None;
    }
    let names = |items: &[Value]| {
        let each = items.iter().enumerate().map(|(i, item)| identity("", item).map_or_else(|| format!("#{}", i + 1), str::to_owned));
        each.collect::<Vec<_>>().join(", ")
    };
    Some(field(DiffType::Edited, &format!("{key}[order]"), names(old), names(new)))
}
