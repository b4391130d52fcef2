//! Template functions for lists, maps, JSON, YAML and TOML.

use crate::{
    bytes::escaped_byte,
    items::{METADATA, unwrap_item},
    lookup::{expect_args, fail, map, string_arg},
    numbers::{as_integer, float},
};
use gtmpl_ng::{FuncError, Value};
use std::collections::{BTreeMap, HashMap};

type FuncResult = Result<Value, FuncError>;

/// The list argument at `index`. A nil value is an empty list.
pub(crate) fn elements<'a>(name: &str, args: &'a [Value], index: usize) -> Result<&'a [Value], FuncError> {
    match args.get(index) {
        Some(Value::Array(items)) => Ok(items),
        Some(Value::Nil | Value::NoValue) => Ok(&[]),
        _ => fail(format!("{name}: argument {} must be a list", index + 1)),
    }
}

fn has_element(name: &str, args: &[Value], container: usize, needle: &Value) -> Result<bool, FuncError> {
    match args.get(container).map(unwrap_item) {
        Some(Value::String(s)) => Ok(s.contains(&string_arg(name, std::slice::from_ref(needle), 0)?)),
        Some(Value::Map(m) | Value::Object(m)) => Ok(m.values().any(|v| unwrap_item(v) == unwrap_item(needle))),
        Some(Value::Array(items)) => Ok(items.iter().any(|v| unwrap_item(v) == unwrap_item(needle))),
        _ => Ok(false),
    }
}

/// `in LIST VALUE`.
pub(crate) fn is_in(args: &[Value]) -> FuncResult {
    expect_args("in", args, 2)?;
    let needle = args.get(1).cloned().unwrap_or(Value::Nil);
    has_element("in", args, 0, &needle).map(Value::from)
}

/// `contains VALUE LIST`.
pub(crate) fn contains(args: &[Value]) -> FuncResult {
    expect_args("contains", args, 2)?;
    let needle = args.first().cloned().unwrap_or(Value::Nil);
    has_element("contains", args, 1, &needle).map(Value::from)
}

/// Returns how many elements of the first list are in the second, and the length of the first.
fn count_common(name: &str, args: &[Value]) -> Result<(usize, usize), FuncError> {
    expect_args(name, args, 2)?;
    let needles = elements(name, args, 0)?;
    let found: Result<usize, _> = needles.iter().map(|needle| has_element(name, args, 1, needle).map(usize::from)).sum();
    Ok((found?, needles.len()))
}

pub(crate) fn contains_all(args: &[Value]) -> FuncResult {
    count_common("containsAll", args).map(|(found, total)| Value::from(found == total))
}

pub(crate) fn contains_any(args: &[Value]) -> FuncResult {
    count_common("containsAny", args).map(|(found, _)| Value::from(found > 0))
}

pub(crate) fn contains_none(args: &[Value]) -> FuncResult {
    count_common("containsNone", args).map(|(found, _)| Value::from(found == 0))
}

pub(crate) fn contains_not_all(args: &[Value]) -> FuncResult {
    count_common("containsNotAll", args).map(|(found, total)| Value::from(found < total))
}

/// `byTag SERVICES`: groups services by tag.
pub(crate) fn by_tag(args: &[Value]) -> FuncResult {
    group_by("byTag", args, |service| match service.get("Tags") {
        Some(Value::Array(tags)) => Some(tags.iter().map(Value::to_string).collect()),
        _ => None,
    })
}

/// `byPort SERVICES`: groups services by port.
pub(crate) fn by_port(args: &[Value]) -> FuncResult {
    group_by("byPort", args, |service| Some(vec![service.get("Port")?.to_string()]))
}

/// `byMeta "KEY,KEY|int" SERVICES`: groups services by the values of their metadata keys, joined with `_`.
pub(crate) fn by_meta(args: &[Value]) -> FuncResult {
    expect_args("byMeta", args, 2)?;
    let keys = string_arg("byMeta", args, 0)?;
    let name_of = |service: &HashMap<String, Value>| {
        let (Value::Map(meta) | Value::Object(meta)) = service.get("ServiceMeta")? else { return None };
        let value_of = |key: &str| meta.get(key).map(Value::to_string).filter(|value| !value.is_empty());
        let part = |key: &str| match key.strip_suffix("|int") {
            Some(key) => value_of(key).map_or(Some(0), |value| value.parse::<i64>().ok()).map(|number| format!("{number:05}")),
            None => Some(value_of(key).unwrap_or_else(|| format!("_no_{key}_"))),
        };
        let name = keys.split(',').map(part).collect::<Option<Vec<_>>>()?.join("_");
        Some(vec![name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_")])
    };
    group_by("byMeta", args.get(1..).unwrap_or_default(), name_of)
        .or_else(|_| fail("byMeta: it takes the result of service, and a key with |int needs whole numbers"))
}

/// Groups services under each key that `keys_of` returns for them.
fn group_by(name: &str, args: &[Value], keys_of: impl Fn(&HashMap<String, Value>) -> Option<Vec<String>>) -> FuncResult {
    expect_args(name, args, 1)?;
    let mut groups: HashMap<String, Vec<Value>> = HashMap::new();
    for service in elements(name, args, 0)? {
        let keys = match service {
            Value::Map(fields) | Value::Object(fields) => keys_of(fields),
            _ => None,
        };
        let Some(keys) = keys else { return fail(format!("{name}: the argument must be a list of services")) };
        keys.into_iter().for_each(|key| groups.entry(key).or_default().push(service.clone()));
    }
    Ok(Value::Map(groups.into_iter().map(|(key, services)| (key, Value::Array(services))).collect()))
}

/// A key and all its fields, as returned by `ls` and `tree`.
type Pair<'a> = (&'a str, &'a HashMap<String, Value>);

fn pairs<'a>(name: &str, args: &'a [Value]) -> Result<Vec<Pair<'a>>, FuncError> {
    expect_args(name, args, 1)?;
    let pair = |pair: &'a Value| match pair {
        Value::Map(fields) | Value::Object(fields) => match fields.get("Key") {
            Some(Value::String(key)) => Some((key.as_str(), fields)),
            _ => None,
        },
        _ => None,
    };
    let found: Option<Vec<_>> = elements(name, args, 0)?.iter().map(pair).collect();
    found.map_or_else(|| fail(format!("{name}: the argument must be a list of keys, as tree gives it")), Ok)
}

/// `byKey KEYS`: groups keys by their first path segment, then by the rest of the path.
pub(crate) fn by_key(args: &[Value]) -> FuncResult {
    let mut groups: HashMap<String, HashMap<String, Value>> = HashMap::new();
    for (key, fields) in pairs("byKey", args)? {
        let Some((first, rest)) = key.split_once('/') else { continue };
        let mut fields = fields.clone();
        fields.insert("Key".to_owned(), Value::from(rest));
        groups.entry(first.to_owned()).or_default().insert(rest.to_owned(), Value::Object(fields));
    }
    Ok(map(groups.into_iter().map(|(first, nested)| (first, map(nested))).collect()))
}

/// `explode KEYS`: converts keys and values into nested maps, like `explodeMap`.
pub(crate) fn explode(args: &[Value]) -> FuncResult {
    let values =
        pairs("explode", args)?.into_iter().map(|(key, fields)| (key.to_owned(), fields.get("Value").cloned().unwrap_or(Value::Nil)));
    explode_paths("explode", values.collect())
}

/// Replaces variable items with their string values. Items are represented as objects, and would otherwise be merged as maps.
fn without_items(value: &Value) -> Value {
    match unwrap_item(value) {
        Value::Map(entries) | Value::Object(entries) => {
            map(entries.iter().map(|(key, value)| (key.clone(), without_items(value))).collect())
        }
        other => other.clone(),
    }
}

pub(crate) fn entries(name: &str, args: &[Value], index: usize) -> Result<HashMap<String, Value>, FuncError> {
    match args.get(index).map(without_items) {
        Some(Value::Map(entries) | Value::Object(entries)) => Ok(entries),
        Some(Value::Nil | Value::NoValue) => Ok(HashMap::new()),
        _ => fail(format!("{name}: argument {} must be a map", index + 1)),
    }
}

/// Maximum nesting depth of built values, because reading and dropping them is recursive.
pub(crate) const MAX_NESTING: usize = 64;

/// `explodeMap MAP`: a key `a/b` becomes a key `b` of the map `a`.
pub(crate) fn explode_map(args: &[Value]) -> FuncResult {
    expect_args("explodeMap", args, 1)?;
    explode_paths("explodeMap", entries("explodeMap", args, 0)?.into_iter().collect())
}

fn explode_paths(name: &str, sorted: BTreeMap<String, Value>) -> FuncResult {
    let mut all = HashMap::new();
    for (path, value) in sorted {
        if path.split('/').count() > MAX_NESTING {
            return fail(format!("{name}: a key has more than {MAX_NESTING} parts"));
        }
        insert_path(&mut all, &path, value)
            .or_else(|()| fail(format!("{name}: a key leads below another key that has a value of its own")))?;
    }
    Ok(map(all))
}

fn insert_path(into: &mut HashMap<String, Value>, path: &str, value: Value) -> Result<(), ()> {
    match path.split_once('/') {
        Some((first, rest)) => match into.entry(first.to_owned()).or_insert_with(|| map(HashMap::new())) {
            Value::Map(nested) | Value::Object(nested) => insert_path(nested, rest, value),
            _ => Err(()),
        },
        // Skip the key that some stores have for the directory itself.
        None if path.is_empty() => Ok(()),
        None => {
            into.insert(path.to_owned(), value);
            Ok(())
        }
    }
}

/// `mergeMap FIRST SECOND`: the keys of both maps. On a conflict, the first wins.
pub(crate) fn merge_map(args: &[Value]) -> FuncResult {
    merge_args("mergeMap", args, false)
}

/// `mergeMapWithOverride FIRST SECOND`: the keys of both maps. On a conflict, the second wins.
pub(crate) fn merge_map_with_override(args: &[Value]) -> FuncResult {
    merge_args("mergeMapWithOverride", args, true)
}

fn merge_args(name: &str, args: &[Value], overrides: bool) -> FuncResult {
    expect_args(name, args, 2)?;
    let mut all = entries(name, args, 0)?;
    merge(&mut all, entries(name, args, 1)?, overrides);
    Ok(map(all))
}

fn merge(into: &mut HashMap<String, Value>, from: HashMap<String, Value>, overrides: bool) {
    for (key, new) in from {
        match (into.get_mut(&key), new) {
            (Some(Value::Map(nested) | Value::Object(nested)), Value::Map(new) | Value::Object(new)) => merge(nested, new, overrides),
            (Some(old), _) if !overrides && !is_empty(old) => {}
            (_, Value::Nil) if !overrides => {}
            (_, new) => _ = into.insert(key, new),
        }
    }
}

pub(crate) fn is_empty(value: &Value) -> bool {
    match unwrap_item(value) {
        Value::NoValue | Value::Nil | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Map(entries) | Value::Object(entries) => entries.is_empty(),
        Value::Number(number) => number.as_i64() == Some(0) || number.as_f64() == Some(0.0),
        Value::Bool(true) | Value::Function(_) => false,
    }
}

fn to_json(value: &Value) -> Result<serde_json::Value, FuncError> {
    use serde_json::Value as Json;
    Ok(match unwrap_item(value) {
        Value::NoValue | Value::Nil => Json::Null,
        Value::Bool(b) => Json::Bool(*b),
        Value::String(s) => Json::String(s.clone()),
        Value::Array(items) => Json::Array(items.iter().map(to_json).collect::<Result<_, _>>()?),
        Value::Map(entries) | Value::Object(entries) => {
            let sorted: BTreeMap<&String, &Value> = entries.iter().filter(|(key, _)| *key != METADATA).collect();
            Json::Object(sorted.into_iter().map(|(k, v)| Ok((k.clone(), to_json(v)?))).collect::<Result<_, FuncError>>()?)
        }
        Value::Number(n) => {
            let integer = as_integer(value).map(Json::from).or_else(|| n.as_u64().map(Json::from));
            let found = integer.or_else(|| n.as_f64().and_then(serde_json::Number::from_f64).map(Json::Number));
            found.map_or_else(|| fail("toJSON: the number cannot be represented in JSON"), Ok)?
        }
        Value::Function(_) => return fail("toJSON: a function"),
    })
}

pub(crate) fn from_json(value: serde_json::Value) -> Value {
    convert(value, Value::from)
}

/// Converts a JSON integer to a float, because Go reads every JSON number as one. An integer that a float cannot hold exactly stays an
/// integer.
fn json_number(n: i64) -> Value {
    if n.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS { float(n as f64) } else { Value::from(n) }
}

fn convert(value: serde_json::Value, integer: fn(i64) -> Value) -> Value {
    use serde_json::Value as Json;
    let from_json = |value| convert(value, integer);
    match value {
        Json::Null => Value::Nil,
        Json::Bool(b) => Value::Bool(b),
        Json::String(s) => Value::String(s),
        Json::Array(items) => Value::Array(items.into_iter().map(from_json).collect()),
        Json::Object(entries) => map(entries.into_iter().map(|(k, v)| (k, from_json(v))).collect()),
        Json::Number(n) => match (n.as_i64(), n.as_u64()) {
            (Some(n), _) => integer(n),
            (None, Some(n)) => Value::from(n),
            (None, None) => n.as_f64().map_or(Value::Nil, float),
        },
    }
}

fn serialize<E>(name: &str, args: &[Value], write: impl FnOnce(&serde_json::Value) -> Result<String, E>) -> Result<String, FuncError> {
    expect_args(name, args, 1)?;
    let value = to_json(args.first().unwrap_or(&Value::Nil))?;
    write(&value).or_else(|_| fail(format!("{name}: the value cannot be written")))
}

/// Escapes `<`, `>` and `&` like Go, so that the JSON is safe inside an HTML script.
fn escape_html(json: &str) -> Value {
    escape_like_go(json.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026"))
}

/// Go always escapes JavaScript's line separators, and replaces bytes that are not UTF-8.
fn escape_like_go(json: String) -> Value {
    Value::from(json.replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029").replace(|c| escaped_byte(c).is_some(), "\\ufffd"))
}

pub(crate) fn json(args: &[Value]) -> FuncResult {
    serialize("toJSON", args, serde_json::to_string).map(|s| escape_html(&s))
}

pub(crate) fn json_pretty(args: &[Value]) -> FuncResult {
    serialize("toJSONPretty", args, serde_json::to_string_pretty).map(|s| escape_html(&s))
}

pub(crate) fn json_unescaped(args: &[Value]) -> FuncResult {
    serialize("toUnescapedJSON", args, serde_json::to_string).map(escape_like_go)
}

pub(crate) fn json_unescaped_pretty(args: &[Value]) -> FuncResult {
    serialize("toUnescapedJSONPretty", args, serde_json::to_string_pretty).map(escape_like_go)
}

/// Omits the trailing newline, like consul-template.
pub(crate) fn yaml(args: &[Value]) -> FuncResult {
    // Disable line folding, because a folded scalar would break `key: {{ .token | toYAML }}` in an indented block.
    let options = serde_saphyr::ser_options! { folded_wrap_chars: crate::MAX_OUTPUT_BYTES };
    serialize("toYAML", args, |value| serde_saphyr::to_string_with_options(value, options)).map(|s| Value::from(s.trim_end_matches('\n')))
}

/// Serializes a map, without surrounding newlines, like consul-template.
pub(crate) fn toml(args: &[Value]) -> FuncResult {
    serialize("toTOML", args, |value| toml::to_string(&without_nulls(value))).map(|s| Value::from(s.trim()))
}

/// Removes keys with null values, because TOML has no null.
fn without_nulls(value: &serde_json::Value) -> serde_json::Value {
    match value {
        serde_json::Value::Object(entries) => {
            entries.iter().filter(|(_, v)| !v.is_null()).map(|(k, v)| (k.clone(), without_nulls(v))).collect()
        }
        serde_json::Value::Array(values) => values.iter().map(without_nulls).collect(),
        other => other.clone(),
    }
}

pub(crate) fn parse_json(args: &[Value]) -> FuncResult {
    parse_with("parseJSON", args, json_number, |source| {
        serde_json::from_str(source).map_err(|e| format!("the text is not JSON (line {}, column {})", e.line(), e.column()))
    })
}

pub(crate) fn parse_yaml(args: &[Value]) -> FuncResult {
    parse_with("parseYAML", args, Value::from, |source| {
        let options = serde_saphyr::options! { legacy_octal_numbers: true, duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins };
        serde_saphyr::from_str_with_options(source, options).map_err(|e| {
            let position = e.location().map(|at| format!(" (line {}, column {})", at.line(), at.column())).unwrap_or_default();
            format!("the text is not YAML{position}")
        })
    })
}

/// Parses the text argument with `parse`, whose errors must give a position and never quote the input.
fn parse_with(
    name: &str,
    args: &[Value],
    integer: fn(i64) -> Value,
    parse: impl FnOnce(&str) -> Result<serde_json::Value, String>,
) -> FuncResult {
    expect_args(name, args, 1)?;
    let source = string_arg(name, args, 0)?;
    if source.is_empty() {
        // Return an empty map, because empty text may be the placeholder for a missing value.
        return Ok(map(HashMap::new()));
    }
    parse(&source).map_or_else(|reason| fail(format!("{name}: {reason}")), |v| Ok(convert(v, integer)))
}
