//! The most used sprig functions, which consul-template exposes with the prefix `sprig_`. They coerce their arguments: a non-numeric string
//! counts as 0.
//!
//! Functions that are not deterministic, or that change a map in place, are left out.

mod lists;
mod maps;
mod numbers;
mod strings;
#[cfg(test)]
pub(crate) mod tests;

use crate::{
    data::{self, MAX_NESTING, is_empty},
    lookup::{expect_args, expect_args_between, fail, has_read_secrets, map, string_arg},
    numbers::count_arg,
    text::{self, check_size, unary},
};
use gtmpl_ng::{Func, FuncError, Value};
use std::collections::HashMap;

type FuncResult = Result<Value, FuncError>;

/// The functions with their names.
pub(crate) fn all() -> impl Iterator<Item = &'static (&'static str, Func)> {
    [BASIC, lists::ALL, maps::ALL, numbers::ALL, strings::ALL].into_iter().flatten()
}

const BASIC: &[(&str, Func)] = &[
    ("sprig_all", |args| Ok(Value::from(!args.iter().any(is_empty)))),
    ("sprig_any", |args| Ok(Value::from(!args.iter().all(is_empty)))),
    ("sprig_fail", raise),
    ("sprig_fromJson", data::parse_json),
    ("sprig_mustFromJson", data::parse_json),
    ("sprig_mustToJson", data::json),
    ("sprig_mustToPrettyJson", data::json_pretty),
    ("sprig_mustToRawJson", data::json_unescaped),
    ("sprig_default", default),
    ("sprig_coalesce", |args| Ok(args.iter().find(|v| !is_empty(v)).cloned().unwrap_or(Value::Nil))),
    ("sprig_ternary", ternary),
    ("sprig_empty", |args| expect_args("sprig_empty", args, 1).map(|()| Value::from(args.iter().all(is_empty)))),
    ("sprig_trim", |args| unary("sprig_trim", args, |s| s.trim().to_owned())),
    ("sprig_trimAll", text::trim),
    ("sprig_trimPrefix", text::trim_prefix),
    ("sprig_trimSuffix", text::trim_suffix),
    ("sprig_upper", text::to_upper),
    ("sprig_lower", text::to_lower),
    ("sprig_quote", |args| format_each(args, quote)),
    ("sprig_squote", |args| format_each(args, |s| format!("'{s}'"))),
    ("sprig_indent", |args| indent("sprig_indent", args, "")),
    ("sprig_nindent", |args| indent("sprig_nindent", args, "\n")),
    ("sprig_repeat", repeat),
    ("sprig_replace", text::replace_all),
    ("sprig_contains", |args| string_predicate("sprig_contains", args, |s, part| s.contains(part))),
    ("sprig_hasPrefix", |args| string_predicate("sprig_hasPrefix", args, |s, part| s.starts_with(part))),
    ("sprig_hasSuffix", |args| string_predicate("sprig_hasSuffix", args, |s, part| s.ends_with(part))),
    ("sprig_toString", to_string),
    ("sprig_b64enc", text::base64_encode),
    ("sprig_b64dec", text::base64_decode),
    ("sprig_sha256sum", text::sha256_hex),
    ("sprig_join", join),
    ("sprig_splitList", split_list),
    ("sprig_list", |args| check_limits("sprig_list", Value::Array(args.to_vec()))),
    ("sprig_first", |args| pick_element("sprig_first", args, |items| items.first())),
    ("sprig_last", |args| pick_element("sprig_last", args, |items| items.last())),
    ("sprig_dict", dict),
    ("sprig_get", |args| Ok(entry("sprig_get", args)?.unwrap_or_else(|| Value::from("")))),
    ("sprig_hasKey", |args| Ok(Value::from(entry("sprig_hasKey", args)?.is_some()))),
    ("sprig_toJson", data::json),
    ("sprig_toPrettyJson", data::json_pretty),
    ("sprig_toRawJson", data::json_unescaped),
    ("sprig_int", |args| expect_args("sprig_int", args, 1).map(|()| Value::from(args.iter().map(to_int).sum::<i64>()))),
    ("sprig_add", |args| fold_ints("sprig_add", &[args, &[Value::from(0)]].concat(), i64::checked_add)),
    ("sprig_sub", |args| fold_ints("sprig_sub", args, i64::checked_sub)),
    ("sprig_mul", |args| fold_ints("sprig_mul", args, i64::checked_mul)),
    ("sprig_div", |args| fold_ints("sprig_div", args, i64::checked_div)),
    ("sprig_mod", |args| fold_ints("sprig_mod", args, i64::checked_rem)),
    ("sprig_min", |args| fold_ints("sprig_min", args, |a, b| Some(a.min(b)))),
    ("sprig_max", |args| fold_ints("sprig_max", args, |a, b| Some(a.max(b)))),
];

/// `fail MESSAGE`. The message is hidden if it may contain a secret.
fn raise(args: &[Value]) -> FuncResult {
    let message = string_arg("sprig_fail", args, 0)?;
    fail(if has_read_secrets() { "sprig_fail: its message is hidden because it may contain a secret".to_owned() } else { message })
}

/// `default DEFAULT VALUE`.
fn default(args: &[Value]) -> FuncResult {
    expect_args_between("sprig_default", args, 1, 2)?;
    Ok(args.iter().rev().find(|v| !is_empty(v)).or(args.first()).cloned().unwrap_or(Value::Nil))
}

/// `ternary YES NO CONDITION`.
fn ternary(args: &[Value]) -> FuncResult {
    match args {
        [yes, no, Value::Bool(condition)] => Ok(if *condition { yes } else { no }.clone()),
        _ => fail("sprig_ternary: it takes two values and a boolean"),
    }
}

fn quote(text: String) -> String {
    gtmpl_ng::funcs::printf(&["%q".into(), text.into()]).map(|quoted| quoted.to_string()).unwrap_or_default()
}

fn to_string(args: &[Value]) -> FuncResult {
    unary("sprig_toString", args, |s| if matches!(args, [Value::Nil | Value::NoValue]) { "<nil>".to_owned() } else { s })
}

/// `join SEPARATOR LIST`, without nil elements. Any other value counts as a list of one.
fn join(args: &[Value]) -> FuncResult {
    let (separator, elements) = match args {
        [separator, Value::Array(elements)] => (separator, elements.as_slice()),
        [separator, one] => (separator, std::slice::from_ref(one)),
        _ => return fail("sprig_join: expected a separator and a list"),
    };
    text::join(&[separator.clone(), Value::Array(elements.iter().filter(|v| !matches!(v, Value::Nil | Value::NoValue)).cloned().collect())])
}

/// Formats each non-nil argument, and joins the results with spaces.
fn format_each(args: &[Value], write: impl Fn(String) -> String) -> FuncResult {
    let present = args.iter().filter(|v| !matches!(v, Value::Nil | Value::NoValue));
    let formatted = present.map(|v| string_arg("sprig_quote", std::slice::from_ref(v), 0).map(&write)).collect::<Result<Vec<_>, _>>()?;
    Ok(Value::from(formatted.join(" ")))
}

/// `indent SPACES TEXT`: indents every line, including empty ones.
fn indent(name: &str, args: &[Value], before: &str) -> FuncResult {
    expect_args(name, args, 2)?;
    let (spaces, subject) = (count_arg(name, args, 0)?, string_arg(name, args, 1)?);
    let lines = subject.matches('\n').count().saturating_add(1);
    check_size(name, lines.saturating_mul(spaces).saturating_add(subject.len()))?;
    let margin = " ".repeat(spaces);
    Ok(Value::from(format!("{before}{margin}{}", subject.replace('\n', &format!("\n{margin}")))))
}

/// `repeat COUNT TEXT`.
fn repeat(args: &[Value]) -> FuncResult {
    expect_args("sprig_repeat", args, 2)?;
    let (times, subject) = (count_arg("sprig_repeat", args, 0)?, string_arg("sprig_repeat", args, 1)?);
    check_size("sprig_repeat", times.saturating_mul(subject.len()))?;
    Ok(Value::from(subject.repeat(times)))
}

/// `contains PART TEXT` and similar predicates.
fn string_predicate(name: &str, args: &[Value], predicate: impl FnOnce(&str, &str) -> bool) -> FuncResult {
    expect_args(name, args, 2)?;
    Ok(Value::from(predicate(&string_arg(name, args, 1)?, &string_arg(name, args, 0)?)))
}

/// `splitList SEPARATOR TEXT`, keeping empty parts.
fn split_list(args: &[Value]) -> FuncResult {
    expect_args("sprig_splitList", args, 2)?;
    let (separator, subject) = (string_arg("sprig_splitList", args, 0)?, string_arg("sprig_splitList", args, 1)?);
    if separator.is_empty() {
        return Ok(Value::Array(subject.chars().map(|c| Value::from(c.to_string())).collect()));
    }
    Ok(Value::Array(subject.split(&separator).map(Value::from).collect()))
}

fn pick_element(name: &str, args: &[Value], choose: impl FnOnce(&[Value]) -> Option<&Value>) -> FuncResult {
    match args {
        [Value::Array(items)] => Ok(choose(items).cloned().unwrap_or(Value::Nil)),
        _ => fail(format!("{name}: it takes a list")),
    }
}

/// `dict KEY VALUE ...`. A key without a value gets an empty string.
fn dict(args: &[Value]) -> FuncResult {
    let entry = |pair: &[Value]| Ok((string_arg("sprig_dict", pair, 0)?, pair.get(1).cloned().unwrap_or_else(|| Value::from(""))));
    check_limits("sprig_dict", map(args.chunks(2).map(entry).collect::<Result<HashMap<_, _>, FuncError>>()?))
}

/// Checks the size and depth of a list or map that the template built. In a loop, it could grow without bound.
fn check_limits(name: &str, value: Value) -> FuncResult {
    checked_size(name, &value).map(|_| value)
}

/// The approximate size of a value in bytes. Fails if the value is too large or too deep.
pub(crate) fn checked_size(name: &str, value: &Value) -> Result<usize, FuncError> {
    match approx_size(value, MAX_NESTING) {
        Some(bytes) => check_size(name, bytes).map(|()| bytes),
        None => fail(format!("{name}: lists and maps would nest more than {MAX_NESTING} levels deep")),
    }
}

/// The approximate size of a value in bytes; `None` if it is nested deeper than `depth`.
fn approx_size(value: &Value, depth: usize) -> Option<usize> {
    let sum_sizes = |items: &mut dyn Iterator<Item = &Value>| {
        let depth = depth.checked_sub(1)?;
        items.map(|item| approx_size(item, depth)).sum::<Option<usize>>()
    };
    let content_size = match value {
        Value::String(s) => s.len(),
        Value::Array(items) => sum_sizes(&mut items.iter())?,
        Value::Map(entries) | Value::Object(entries) => sum_sizes(&mut entries.values())? + entries.keys().map(String::len).sum::<usize>(),
        _ => 0,
    };
    Some(content_size.saturating_add(size_of::<Value>()))
}

/// Looks up a key in a map: `get MAP KEY`.
fn entry(name: &str, args: &[Value]) -> Result<Option<Value>, FuncError> {
    expect_args(name, args, 2)?;
    let key = string_arg(name, args, 1)?;
    match args.first() {
        Some(Value::Map(entries) | Value::Object(entries)) => Ok(entries.get(&key).cloned()),
        _ => fail(format!("{name}: argument 1 must be a map")),
    }
}

fn to_int(value: &Value) -> i64 {
    match crate::items::unwrap_item(value) {
        #[expect(clippy::cast_possible_truncation, reason = "truncates like Go, and saturates on overflow")]
        Value::Number(n) => n.as_i64().or_else(|| n.as_f64().map(|f| f as i64)).unwrap_or_default(),
        Value::String(s) => go_integer(s).unwrap_or_default(),
        Value::Bool(b) => i64::from(*b),
        _ => 0,
    }
}

/// Parses an integer in Go's syntax, where a leading zero means octal. A fractional part is truncated.
fn go_integer(text: &str) -> Option<i64> {
    let text = text.split_once('.').filter(|(_, decimals)| decimals.bytes().all(|b| b.is_ascii_digit())).map_or(text, |(whole, _)| whole);
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let digits = digits.replace('_', "").to_ascii_lowercase();
    let radixes = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)];
    let (digits, radix) = radixes.into_iter().find_map(|(prefix, radix)| Some((digits.strip_prefix(prefix)?, radix)))?;
    i64::from_str_radix(&format!("{sign}0{digits}"), radix).ok()
}

/// Folds the arguments from left to right.
fn fold_ints(name: &str, args: &[Value], op: fn(i64, i64) -> Option<i64>) -> FuncResult {
    let mut numbers = args.iter().map(to_int);
    let Some(first) = numbers.next() else { return fail(format!("{name}: it takes numbers")) };
    numbers.try_fold(first, op).map_or_else(|| fail(format!("{name}: there is no such number")), |n| Ok(Value::from(n)))
}
