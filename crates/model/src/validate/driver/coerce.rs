//! HCL's conversions between strings, numbers and booleans, applied to a driver's `config`.

use super::keys::{self, Kind};
use crate::{Task, Value};

/// Converts each value to its key's type. Values that already have it, or cannot be converted, stay as they are.
pub(crate) fn coerce_config(task: &mut Task) {
    for (key, kind) in keys::for_driver(&task.driver).unwrap_or_default() {
        let Some(value) = task.config.get_mut(*key) else { continue };
        if task.driver == "podman" && *key == "entrypoint" && value.is_string() {
            *value = Value::Array(vec![value.take()]);
        }
        restore_integers(value);
        coerce(*kind, value);
    }
}

/// Converts whole floats back to integers, because Nomad's API writes the integers in a `config` like `80.0`.
pub(super) fn restore_integers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.to_string().strip_suffix(".0").and_then(|digits| digits.parse::<i64>().ok()) {
                *value = whole.into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(restore_integers),
        Value::Object(fields) => fields.values_mut().for_each(restore_integers),
        _ => {}
    }
}

fn coerce(kind: Kind, value: &mut Value) {
    match (kind, &mut *value) {
        (Kind::Text, Value::Number(_) | Value::Bool(_)) => *value = value.to_string().into(),
        (Kind::Flag, Value::String(text)) => match text.as_str() {
            "true" | "1" => *value = true.into(),
            "false" | "0" => *value = false.into(),
            _ => {}
        },
        (Kind::Integer, Value::String(text)) => {
            if let Ok(number) = text.parse::<i64>() {
                *value = number.into();
            }
        }
        (Kind::TextList, Value::Array(items)) => items.iter_mut().for_each(|item| coerce(Kind::Text, item)),
        (Kind::TextMap, Value::Object(map)) => map.values_mut().for_each(|item| coerce(Kind::Text, item)),
        (Kind::TextMap, Value::Array(items)) if items.len() != 1 && items.iter().all(Value::is_object) => {
            *value = Value::Object(items.iter().filter_map(Value::as_object).flat_map(Clone::clone).collect());
            coerce(kind, value);
        }
        (Kind::TextMap | Kind::Blocks, Value::Array(items)) => items.iter_mut().for_each(|item| coerce(kind, item)),
        (Kind::Blocks, Value::Object(fields)) => fields.iter_mut().for_each(|(key, field)| coerce(nested_kind(key), field)),
        _ => {}
    }
}

fn nested_kind(key: &str) -> Kind {
    match key {
        "readonly" | "no_copy" | "chown" | "disable" => Kind::Flag,
        "mode" => Kind::Integer,
        "username" | "password" | "source" => Kind::Text,
        _ => Kind::Blocks,
    }
}
