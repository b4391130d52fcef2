//! The types that `nomadVar` and `nomadVarList` return, with their fields and methods.
//!
//! An item is one key-value pair of a variable: it has `.Key` and `.Value`, and prints as its value. A variable's metadata prints as its
//! path. Both are represented as objects with a hidden marker field that identifies the type.

use crate::{
    builtins::plain,
    lookup::{fail, map, previously_read_variable},
    values::VariableItems,
};
use gtmpl_ng::{FuncError, Value};
use std::collections::{BTreeMap, HashMap};

type Fields = HashMap<String, Value>;

/// The marker field of an item. Its value is the path of the item's variable.
const ITEM: &str = "\0item";
/// The marker field of a metadata object.
pub(crate) const METADATA: &str = "\0metadata";

fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    Value::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn item(path: &str, key: &str, value: &str) -> Value {
    object([(ITEM, path.into()), ("Key", key.into()), ("Value", value.into())])
}

/// Builds a map of items, in which a missing key yields an empty item. `path` is empty if the items belong to no variable.
pub(crate) fn item_map<'a>(path: &str, pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Value {
    map(pairs.map(|(key, value)| (key.to_owned(), item(path, key, value))).collect())
}

pub(crate) fn from_variable(path: &str, variable: &VariableItems) -> Value {
    item_map(path, variable.items.iter().map(|(key, value)| (key.as_str(), value.as_str())))
}

fn common_fields(path: &str, variable: &VariableItems) -> [(&'static str, Value); 4] {
    [
        ("Path", path.split('@').next().unwrap_or_default().into()),
        ("Namespace", variable.namespace.as_str().into()),
        ("CreateIndex", variable.create_index.into()),
        ("ModifyIndex", variable.modify_index.into()),
    ]
}

pub(crate) fn metadata(path: &str, variable: &VariableItems) -> Value {
    object(common_fields(path, variable).into_iter().chain([(METADATA, Value::Nil)]))
}

fn fields_if_marked<'a>(value: &'a Value, mark: &str) -> Option<&'a Fields> {
    match value {
        Value::Object(fields) if fields.contains_key(mark) => Some(fields),
        _ => None,
    }
}

/// Returns an item's value, or any other value unchanged.
pub(crate) fn unwrap_item(value: &Value) -> &Value {
    fields_if_marked(value, ITEM).and_then(|item| item.get("Value")).unwrap_or(value)
}

/// The string that an item or metadata prints as.
pub(crate) fn as_printed(value: &Value) -> Option<&Value> {
    fields_if_marked(value, ITEM).and_then(|item| item.get("Value")).or_else(|| fields_if_marked(value, METADATA)?.get("Path"))
}

/// Returns the item with the smallest key, if the map holds only items.
fn first_item(entries: &Fields) -> Option<&Fields> {
    let all_items = entries.values().all(|value| fields_if_marked(value, ITEM).is_some());
    fields_if_marked(entries.iter().take_while(|_| all_items).min_by_key(|(key, _)| *key)?.1, ITEM)
}

/// The value of a missing key in a map of items.
pub(crate) fn zero_value(entries: &Fields) -> Option<Value> {
    first_item(entries).map(|_| item("", "", ""))
}

/// Whether this is the [`zero_value`].
pub(crate) fn is_zero(value: &Value) -> bool {
    matches!(fields_if_marked(value, ITEM).and_then(|item| item.get("Key")), Some(Value::String(key)) if key.is_empty())
}

/// Evaluates `receiver.name` for a receiver of any type.
pub(crate) fn field(receiver: &Value, name: &str) -> Result<Value, FuncError> {
    let found = match receiver {
        Value::NoValue => Some(Value::NoValue),
        // The receiver was an item, but a function or a condition has already converted it to a string.
        Value::String(_) if name == "Value" => Some(receiver.clone()),
        Value::Object(fields) => fields.get(name).cloned().or_else(|| method(receiver, fields, name)),
        Value::Map(fields) => fields.get(name).cloned().or_else(|| method(receiver, fields, name)).or_else(|| {
            crate::missing_keys::record(name);
            zero_value(fields).or(Some(Value::NoValue))
        }),
        _ => None,
    };
    found.map_or_else(|| fail(format!("there is no {name:?} in it")), Ok)
}

fn method(receiver: &Value, fields: &Fields, name: &str) -> Option<Value> {
    let list = |build: fn(Value, Value) -> Value| {
        let sorted: BTreeMap<_, _> = fields.iter().collect();
        first_item(fields).map(|_| Value::Array(sorted.into_iter().map(|(key, item)| build(key.into(), plain(item))).collect()))
    };
    let parent = || {
        let path = fields_if_marked(receiver, ITEM).or_else(|| first_item(fields))?.get(ITEM)?.to_string();
        previously_read_variable(&path).map(|variable| (path, variable))
    };
    match name {
        "String" => as_printed(receiver).cloned(),
        "Keys" => list(|key, _| key),
        "Values" => list(|_, value| value),
        "Tuples" => list(|key, value| object([("K", key), ("V", value)])),
        "ItemsMap" => first_item(fields).map(|_| map(fields.iter().map(|(key, item)| (key.clone(), plain(item))).collect())),
        "Metadata" => parent().map(|(path, variable)| metadata(&path, &variable)).or_else(|| match fields.get("Items")? {
            // The receiver is the result of `.Parent`, so look the method up on its items.
            items @ (Value::Map(entries) | Value::Object(entries)) => method(items, entries, name),
            _ => None,
        }),
        "Parent" => parent().map(|(path, v)| object(common_fields(&path, &v).into_iter().chain([("Items", from_variable(&path, &v))]))),
        _ => None,
    }
}
