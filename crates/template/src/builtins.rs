//! Go's built-in functions, adapted to floats and to the variable item types of [`crate::items`], and the helper functions (`_print`,
//! `_test` and so on) that [`crate::rewrite`] inserts into templates.

use crate::{
    bytes, items,
    lookup::{expect_args, string_arg},
    numbers::{as_float, as_integer, float},
};
use gtmpl_ng::{Func, FuncError, Value, funcs};

type FuncResult = Result<Value, FuncError>;

pub(crate) const ALL: &[(&str, Func)] = &[
    ("_print", |args| hook(args, plain)),
    ("_test", |args| hook(args, condition)),
    ("_range", |args| hook(args, |value| scalar(value).unwrap_or_else(|| value.clone()))),
    ("_float", |args| hook(args, |value| as_float(value).map_or(Value::Nil, float))),
    ("_field", field),
    ("_key", crate::missing_keys::key),
    ("_flow", crate::missing_keys::flow),
    ("eq", |args| funcs::eq(&all_plain(args))),
    ("ne", |args| funcs::ne(&all_plain(args))),
    ("lt", |args| funcs::lt(&all_plain(args))),
    ("le", |args| funcs::le(&all_plain(args))),
    ("gt", |args| funcs::gt(&all_plain(args))),
    ("ge", |args| funcs::ge(&all_plain(args))),
    ("not", |args| funcs::not(&all_plain(args))),
    ("html", |args| funcs::html(&all_plain(args))),
    ("js", |args| funcs::js(&all_plain(args))),
    ("urlquery", |args| funcs::urlquery(&all_plain(args))),
    ("print", |args| funcs::print(&all_plain(args))),
    ("println", |args| funcs::println(&all_plain(args))),
    ("printf", |args| funcs::printf(&all_plain(args))),
    ("slice", |args| funcs::slice(&scalars(args))),
    ("index", index),
    ("len", len),
];

fn hook(args: &[Value], convert: impl Fn(&Value) -> Value) -> FuncResult {
    Ok(args.first().map_or(Value::NoValue, convert))
}

/// Converts a variable item or metadata to its string, and a whole float to an integer; `None` for other values. Go would print a million
/// as `1e+06`, which few programs accept.
fn scalar(value: &Value) -> Option<Value> {
    items::as_printed(value).cloned().or_else(|| as_integer(value).map(Value::from))
}

fn scalars(args: &[Value]) -> Vec<Value> {
    args.iter().map(|value| scalar(value).unwrap_or_else(|| value.clone())).collect()
}

/// Converts a value, recursively, to the form in which it is printed and compared.
pub(crate) fn plain(value: &Value) -> Value {
    scalar(value).unwrap_or_else(|| match value {
        Value::Array(values) => Value::Array(all_plain(values)),
        Value::Map(entries) | Value::Object(entries) => {
            Value::Map(entries.iter().map(|(key, value)| (key.clone(), plain(value))).collect())
        }
        other => other.clone(),
    })
}

fn all_plain(values: &[Value]) -> Vec<Value> {
    values.iter().map(plain).collect()
}

/// Prepares a value for a truth test, so that an empty variable item and `0.0` are false. Other values are unchanged.
fn condition(value: &Value) -> Value {
    scalar(value).filter(crate::data::is_empty).unwrap_or_else(|| value.clone())
}

fn field(args: &[Value]) -> FuncResult {
    expect_args("_field", args, 2)?;
    let (chain, receiver) = (string_arg("_field", args, 0)?, args.last().unwrap_or(&Value::NoValue));
    let mut names = chain.split('.');
    let first = items::field(receiver, names.next().unwrap_or_default())?;
    names.try_fold(first, |value, name| items::field(&value, name))
}

fn index(args: &[Value]) -> FuncResult {
    let args = scalars(args);
    match args.as_slice() {
        [Value::Map(entries) | Value::Object(entries), Value::String(key)] if !entries.contains_key(key) => {
            items::zero_value(entries).map_or_else(|| funcs::index(&args), Ok)
        }
        _ => funcs::index(&args),
    }
}

fn len(args: &[Value]) -> FuncResult {
    match scalars(args).as_slice() {
        [Value::String(text)] => Ok(Value::from(bytes::from_text(text).len())),
        other => funcs::len(other),
    }
}
