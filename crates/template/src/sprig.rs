//! The most used sprig functions, which consul-template exposes with the prefix `sprig_`. They coerce their arguments: a non-numeric string
//! counts as 0.
//!
//! Functions that read clocks, random numbers, files or the network, or that are otherwise non-deterministic, are left out.

use crate::{
    data::{self, DEEPEST, is_empty},
    lookup::{between, exactly, failed, map, text},
    numbers::count,
    text::{self as texts, bounded, of_one},
};
use gtmpl_ng::{Func, FuncError, Value};
use std::collections::HashMap;

type Answer = Result<Value, FuncError>;

/// The functions with their names.
pub(crate) const ALL: &[(&str, Func)] = &[
    ("sprig_default", default),
    ("sprig_coalesce", |args| Ok(args.iter().find(|v| !is_empty(v)).cloned().unwrap_or(Value::Nil))),
    ("sprig_ternary", ternary),
    ("sprig_empty", |args| exactly("sprig_empty", args, 1).map(|()| Value::from(args.iter().all(is_empty)))),
    ("sprig_trim", |args| of_one("sprig_trim", args, |s| s.trim().to_owned())),
    ("sprig_trimAll", texts::trim),
    ("sprig_trimPrefix", texts::trim_prefix),
    ("sprig_trimSuffix", texts::trim_suffix),
    ("sprig_upper", texts::to_upper),
    ("sprig_lower", texts::to_lower),
    ("sprig_quote", |args| each(args, quote)),
    ("sprig_squote", |args| each(args, |s| format!("'{s}'"))),
    ("sprig_indent", |args| indented("sprig_indent", args, "")),
    ("sprig_nindent", |args| indented("sprig_nindent", args, "\n")),
    ("sprig_repeat", repeat),
    ("sprig_replace", texts::replace_all),
    ("sprig_contains", |args| of_part("sprig_contains", args, |s, part| s.contains(part))),
    ("sprig_hasPrefix", |args| of_part("sprig_hasPrefix", args, |s, part| s.starts_with(part))),
    ("sprig_hasSuffix", |args| of_part("sprig_hasSuffix", args, |s, part| s.ends_with(part))),
    ("sprig_toString", to_string),
    ("sprig_b64enc", texts::base64_encode),
    ("sprig_b64dec", texts::base64_decode),
    ("sprig_sha256sum", texts::sha256_hex),
    ("sprig_join", join),
    ("sprig_splitList", split_list),
    ("sprig_list", |args| built("sprig_list", Value::Array(args.to_vec()))),
    ("sprig_first", |args| end("sprig_first", args, |items| items.first())),
    ("sprig_last", |args| end("sprig_last", args, |items| items.last())),
    ("sprig_dict", dict),
    ("sprig_get", |args| Ok(entry("sprig_get", args)?.unwrap_or_else(|| Value::from("")))),
    ("sprig_hasKey", |args| Ok(Value::from(entry("sprig_hasKey", args)?.is_some()))),
    ("sprig_toJson", data::json),
    ("sprig_toPrettyJson", data::json_pretty),
    ("sprig_toRawJson", data::json_unescaped),
    ("sprig_int", |args| exactly("sprig_int", args, 1).map(|()| Value::from(args.iter().map(whole).sum::<i64>()))),
    ("sprig_add", |args| folded("sprig_add", &[args, &[Value::from(0)]].concat(), i64::checked_add)),
    ("sprig_sub", |args| folded("sprig_sub", args, i64::checked_sub)),
    ("sprig_mul", |args| folded("sprig_mul", args, i64::checked_mul)),
    ("sprig_div", |args| folded("sprig_div", args, i64::checked_div)),
    ("sprig_mod", |args| folded("sprig_mod", args, i64::checked_rem)),
    ("sprig_min", |args| folded("sprig_min", args, |a, b| Some(a.min(b)))),
    ("sprig_max", |args| folded("sprig_max", args, |a, b| Some(a.max(b)))),
];

/// `default DEFAULT VALUE`.
fn default(args: &[Value]) -> Answer {
    between("sprig_default", args, 1, 2)?;
    Ok(args.iter().rev().find(|v| !is_empty(v)).or(args.first()).cloned().unwrap_or(Value::Nil))
}

/// `ternary YES NO CONDITION`.
fn ternary(args: &[Value]) -> Answer {
    match args {
        [yes, no, Value::Bool(condition)] => Ok(if *condition { yes } else { no }.clone()),
        _ => failed("sprig_ternary: it takes two values and a boolean"),
    }
}

fn quote(text: String) -> String {
    gtmpl_ng::funcs::printf(&["%q".into(), text.into()]).map(|quoted| quoted.to_string()).unwrap_or_default()
}

fn to_string(args: &[Value]) -> Answer {
    of_one("sprig_toString", args, |s| if matches!(args, [Value::Nil | Value::NoValue]) { "<nil>".to_owned() } else { s })
}

/// `join SEPARATOR LIST`, without nil elements. Any other value counts as a list of one.
fn join(args: &[Value]) -> Answer {
    let (separator, elements) = match args {
        [separator, Value::Array(elements)] => (separator, elements.as_slice()),
        [separator, one] => (separator, std::slice::from_ref(one)),
        _ => return failed("sprig_join: expected a separator and a list"),
    };
    texts::join(&[
        separator.clone(),
        Value::Array(elements.iter().filter(|v| !matches!(v, Value::Nil | Value::NoValue)).cloned().collect()),
    ])
}

/// Formats each non-nil argument, and joins the results with spaces.
fn each(args: &[Value], write: impl Fn(String) -> String) -> Answer {
    let given = args.iter().filter(|v| !matches!(v, Value::Nil | Value::NoValue));
    let written = given.map(|v| text("sprig_quote", std::slice::from_ref(v), 0).map(&write)).collect::<Result<Vec<_>, _>>()?;
    Ok(Value::from(written.join(" ")))
}

/// `indent SPACES TEXT`: indents every line, including empty ones.
fn indented(name: &str, args: &[Value], before: &str) -> Answer {
    exactly(name, args, 2)?;
    let (spaces, subject) = (count(name, args, 0)?, text(name, args, 1)?);
    let lines = subject.matches('\n').count().saturating_add(1);
    bounded(name, lines.saturating_mul(spaces).saturating_add(subject.len()))?;
    let margin = " ".repeat(spaces);
    Ok(Value::from(format!("{before}{margin}{}", subject.replace('\n', &format!("\n{margin}")))))
}

/// `repeat COUNT TEXT`.
fn repeat(args: &[Value]) -> Answer {
    exactly("sprig_repeat", args, 2)?;
    let (times, subject) = (count("sprig_repeat", args, 0)?, text("sprig_repeat", args, 1)?);
    bounded("sprig_repeat", times.saturating_mul(subject.len()))?;
    Ok(Value::from(subject.repeat(times)))
}

/// `contains PART TEXT` and similar predicates.
fn of_part(name: &str, args: &[Value], is: impl FnOnce(&str, &str) -> bool) -> Answer {
    exactly(name, args, 2)?;
    Ok(Value::from(is(&text(name, args, 1)?, &text(name, args, 0)?)))
}

/// `splitList SEPARATOR TEXT`, keeping empty parts.
fn split_list(args: &[Value]) -> Answer {
    exactly("sprig_splitList", args, 2)?;
    let (separator, subject) = (text("sprig_splitList", args, 0)?, text("sprig_splitList", args, 1)?);
    if separator.is_empty() {
        return Ok(Value::Array(subject.chars().map(|c| Value::from(c.to_string())).collect()));
    }
    Ok(Value::Array(subject.split(&separator).map(Value::from).collect()))
}

fn end(name: &str, args: &[Value], choose: impl FnOnce(&[Value]) -> Option<&Value>) -> Answer {
    match args {
        [Value::Array(items)] => Ok(choose(items).cloned().unwrap_or(Value::Nil)),
        _ => failed(format!("{name}: it takes a list")),
    }
}

/// `dict KEY VALUE ...`. A key without a value gets an empty string.
fn dict(args: &[Value]) -> Answer {
    let entry = |pair: &[Value]| Ok((text("sprig_dict", pair, 0)?, pair.get(1).cloned().unwrap_or_else(|| Value::from(""))));
    built("sprig_dict", map(args.chunks(2).map(entry).collect::<Result<HashMap<_, _>, FuncError>>()?))
}

/// Checks the size and depth of a list or map that the template built. In a loop, it could grow without bound.
fn built(name: &str, value: Value) -> Answer {
    match weight(&value, DEEPEST) {
        Some(bytes) => bounded(name, bytes).map(|()| value),
        None => failed(format!("{name}: lists and maps would nest more than {DEEPEST} levels deep")),
    }
}

/// The approximate size of a value in bytes; `None` if it is nested deeper than `depth`.
fn weight(value: &Value, depth: usize) -> Option<usize> {
    let below = |items: &mut dyn Iterator<Item = &Value>| {
        let depth = depth.checked_sub(1)?;
        items.map(|item| weight(item, depth)).sum::<Option<usize>>()
    };
    let inside = match value {
        Value::String(s) => s.len(),
        Value::Array(items) => below(&mut items.iter())?,
        Value::Map(entries) | Value::Object(entries) => below(&mut entries.values())? + entries.keys().map(String::len).sum::<usize>(),
        _ => 0,
    };
    Some(inside.saturating_add(size_of::<Value>()))
}

/// Looks up a key in a map: `get MAP KEY`.
fn entry(name: &str, args: &[Value]) -> Result<Option<Value>, FuncError> {
    exactly(name, args, 2)?;
    let key = text(name, args, 1)?;
    match args.first() {
        Some(Value::Map(entries) | Value::Object(entries)) => Ok(entries.get(&key).cloned()),
        _ => failed(format!("{name}: argument 1 must be a map")),
    }
}

fn whole(value: &Value) -> i64 {
    match crate::items::unwrap(value) {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "what is behind the point is cut off, as in Go, and what is too large is the largest"
        )]
        Value::Number(n) => n.as_i64().or_else(|| n.as_f64().map(|f| f as i64)).unwrap_or_default(),
        Value::String(s) => go_integer(s).unwrap_or_default(),
        Value::Bool(b) => i64::from(*b),
        _ => 0,
    }
}

/// An integer in Go's syntax, where a leading zero means octal. Decimals are cut off.
fn go_integer(text: &str) -> Option<i64> {
    let text = text.split_once('.').filter(|(_, decimals)| decimals.bytes().all(|b| b.is_ascii_digit())).map_or(text, |(whole, _)| whole);
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let digits = digits.replace('_', "").to_ascii_lowercase();
    let radixes = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)];
    let (digits, radix) = radixes.into_iter().find_map(|(prefix, radix)| Some((digits.strip_prefix(prefix)?, radix)))?;
    i64::from_str_radix(&format!("{sign}0{digits}"), radix).ok()
}

/// Folds the arguments from left to right.
fn folded(name: &str, args: &[Value], with: fn(i64, i64) -> Option<i64>) -> Answer {
    let mut numbers = args.iter().map(whole);
    let Some(first) = numbers.next() else { return failed(format!("{name}: it takes numbers")) };
    numbers.try_fold(first, with).map_or_else(|| failed(format!("{name}: there is no such number")), |n| Ok(Value::from(n)))
}
