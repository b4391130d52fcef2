//! Sprig's list functions. All return a new list.

use super::{FuncResult, check_limits, to_int};
use crate::{
    builtins::plain,
    data::{self, elements, is_empty},
    lookup::{expect_args, expect_args_between, fail, string_arg},
    numbers::count_arg,
};
use gtmpl_ng::{Func, FuncError, Value};
use std::collections::BTreeSet;

pub(super) const ALL: &[(&str, Func)] = &[
    ("sprig_tuple", |args| check_limits("sprig_tuple", Value::Array(args.to_vec()))),
    ("sprig_append", |args| insert("sprig_append", args, <[Value]>::len)),
    ("sprig_push", |args| insert("sprig_push", args, <[Value]>::len)),
    ("sprig_prepend", |args| insert("sprig_prepend", args, |_| 0)),
    ("sprig_concat", concat),
    ("sprig_rest", |args| transform("sprig_rest", args, |list| list.iter().skip(1).cloned().collect())),
    ("sprig_initial", |args| transform("sprig_initial", args, |list| list.split_last().map(|(_, rest)| rest.to_vec()).unwrap_or_default())),
    ("sprig_reverse", |args| transform("sprig_reverse", args, |list| list.iter().rev().cloned().collect())),
    ("sprig_compact", |args| transform("sprig_compact", args, |list| list.iter().filter(|value| !is_empty(value)).cloned().collect())),
    ("sprig_uniq", uniq),
    ("sprig_without", without),
    ("sprig_has", has),
    ("sprig_slice", slice),
    ("sprig_chunk", chunk),
    ("sprig_toStrings", |args| Ok(Value::from(strings("sprig_toStrings", args)?))),
    ("sprig_sortAlpha", sort_alpha),
];

fn transform(name: &str, args: &[Value], apply: fn(&[Value]) -> Vec<Value>) -> FuncResult {
    expect_args(name, args, 1)?;
    Ok(Value::Array(apply(elements(name, args, 0)?)))
}

/// `append LIST VALUE` and `prepend LIST VALUE`.
fn insert(name: &str, args: &[Value], position: fn(&[Value]) -> usize) -> FuncResult {
    expect_args(name, args, 2)?;
    let list = elements(name, args, 0)?;
    let (before, after) = list.split_at(position(list));
    check_limits(name, Value::Array(before.iter().chain(args.last()).chain(after).cloned().collect()))
}

fn concat(args: &[Value]) -> FuncResult {
    let lists = (0..args.len()).map(|index| elements("sprig_concat", args, index)).collect::<Result<Vec<_>, _>>()?;
    check_limits("sprig_concat", Value::Array(lists.concat()))
}

/// Identifies a value for comparisons in a set, because values have no order or hash.
fn identity(value: &Value) -> Result<String, FuncError> {
    data::json_unescaped(std::slice::from_ref(value)).map(|json| json.to_string())
}

/// Keeps the elements whose identity `keep` accepts.
fn retain(list: &[Value], mut keep: impl FnMut(String) -> bool) -> FuncResult {
    let mut kept = Vec::new();
    for value in list {
        if keep(identity(value)?) {
            kept.push(value.clone());
        }
    }
    Ok(Value::Array(kept))
}

fn uniq(args: &[Value]) -> FuncResult {
    expect_args("sprig_uniq", args, 1)?;
    let mut seen = BTreeSet::new();
    retain(elements("sprig_uniq", args, 0)?, |id| seen.insert(id))
}

/// `without LIST VALUE...`.
fn without(args: &[Value]) -> FuncResult {
    let omitted = args.iter().skip(1).map(identity).collect::<Result<BTreeSet<_>, _>>()?;
    retain(elements("sprig_without", args, 0)?, |id| !omitted.contains(&id))
}

/// `has VALUE LIST`.
fn has(args: &[Value]) -> FuncResult {
    expect_args("sprig_has", args, 2)?;
    let needle = args.first().map(plain);
    Ok(Value::from(elements("sprig_has", args, 1)?.iter().any(|value| Some(plain(value)) == needle)))
}

/// `slice LIST [START [END]]`.
fn slice(args: &[Value]) -> FuncResult {
    expect_args_between("sprig_slice", args, 1, 3)?;
    let list = elements("sprig_slice", args, 0)?;
    let bound = |index: usize, default: usize| args.get(index).map_or(Some(default), |value| usize::try_from(to_int(value)).ok());
    match bound(1, 0).zip(bound(2, list.len())).and_then(|(start, end)| list.get(start..end)) {
        Some(part) => Ok(Value::Array(part.to_vec())),
        None if list.is_empty() => Ok(Value::Array(Vec::new())),
        None => fail("sprig_slice: the range is outside the list"),
    }
}

/// `chunk SIZE LIST`.
fn chunk(args: &[Value]) -> FuncResult {
    expect_args("sprig_chunk", args, 2)?;
    let size = count_arg("sprig_chunk", args, 0)?;
    if size == 0 {
        return fail("sprig_chunk: the size must be at least 1");
    }
    check_limits(
        "sprig_chunk",
        Value::Array(elements("sprig_chunk", args, 1)?.chunks(size).map(|part| Value::Array(part.to_vec())).collect()),
    )
}

/// The elements as strings, without nil ones. Any other value counts as a list of one.
fn strings(name: &str, args: &[Value]) -> Result<Vec<String>, FuncError> {
    expect_args(name, args, 1)?;
    let list = if let [Value::Array(list)] = args { list.as_slice() } else { args };
    let present = list.iter().filter(|value| !matches!(value, Value::Nil | Value::NoValue));
    present.map(|value| string_arg(name, std::slice::from_ref(value), 0)).collect()
}

fn sort_alpha(args: &[Value]) -> FuncResult {
    let mut sorted = strings("sprig_sortAlpha", args)?;
    sorted.sort();
    Ok(Value::from(sorted))
}
