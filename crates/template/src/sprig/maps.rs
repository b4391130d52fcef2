//! Sprig's functions that read maps. Keys and values are in key order, so that the output never changes by itself.

use super::{FuncResult, check_limits};
use crate::{
    builtins::plain,
    data::entries,
    lookup::{expect_args, fail, map, string_arg},
};
use gtmpl_ng::{Func, FuncError, Value};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const ALL: &[(&str, Func)] = &[
    ("sprig_keys", keys),
    ("sprig_values", |args| expect_args("sprig_values", args, 1).and_then(|()| values(args))),
    ("sprig_pick", |args| select("sprig_pick", args, |named, key| named.contains(key))),
    ("sprig_omit", |args| select("sprig_omit", args, |named, key| !named.contains(key))),
    ("sprig_pluck", pluck),
    ("sprig_dig", dig),
    ("sprig_deepCopy", |args| expect_args("sprig_deepCopy", args, 1).map(|()| args.first().cloned().unwrap_or(Value::Nil))),
    ("sprig_deepEqual", |args| {
        expect_args("sprig_deepEqual", args, 2).map(|()| Value::from(args.first().map(plain) == args.last().map(plain)))
    }),
];

fn sorted(name: &str, args: &[Value], index: usize) -> Result<BTreeMap<String, Value>, FuncError> {
    Ok(entries(name, args, index)?.into_iter().collect())
}

/// `keys MAP...`.
fn keys(args: &[Value]) -> FuncResult {
    let maps = (0..args.len()).map(|index| sorted("sprig_keys", args, index)).collect::<Result<Vec<_>, _>>()?;
    check_limits("sprig_keys", Value::Array(maps.into_iter().flat_map(BTreeMap::into_keys).map(Value::from).collect()))
}

fn values(args: &[Value]) -> FuncResult {
    Ok(Value::Array(sorted("sprig_values", args, 0)?.into_values().collect()))
}

/// `pick MAP KEY...` and `omit MAP KEY...`.
fn select(name: &str, args: &[Value], keep: fn(&BTreeSet<String>, &str) -> bool) -> FuncResult {
    let named = (1..args.len()).map(|index| string_arg(name, args, index)).collect::<Result<BTreeSet<_>, _>>()?;
    Ok(map(entries(name, args, 0)?.into_iter().filter(|(key, _)| keep(&named, key)).collect()))
}

/// `pluck KEY MAP...`: the key's value in each map that has it.
fn pluck(args: &[Value]) -> FuncResult {
    let key = string_arg("sprig_pluck", args, 0)?;
    let found = (1..args.len()).filter_map(|index| entries("sprig_pluck", args, index).map(|mut all| all.remove(&key)).transpose());
    check_limits("sprig_pluck", Value::Array(found.collect::<Result<_, _>>()?))
}

/// `dig KEY... DEFAULT MAP`.
fn dig(args: &[Value]) -> FuncResult {
    let [path @ .., default, root] = args else { return fail("sprig_dig: it takes keys, a default and a map") };
    let mut current = root;
    for index in 0..path.len() {
        let (Value::Map(fields) | Value::Object(fields)) = current else { return fail("sprig_dig: a value on the path is not a map") };
        let Some(next) = fields.get(&string_arg("sprig_dig", path, index)?) else { return Ok(default.clone()) };
        current = next;
    }
    Ok(current.clone())
}
