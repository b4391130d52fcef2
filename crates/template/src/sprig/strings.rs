//! Sprig's functions for substrings, regular expressions, paths and hashes. Positions count bytes, as in Go.

use super::{FuncResult, check_limits, format_each};
use crate::{
    bytes::{from_text, to_text},
    lookup::{expect_args, fail, map, string_arg},
    numbers::integer_arg,
    text::{self, compile_pattern, unary},
};
use gtmpl_ng::{Func, FuncError, Value};
use regex::Regex;

pub(super) const ALL: &[(&str, Func)] = &[
    ("sprig_trunc", trunc),
    ("sprig_substr", substr),
    ("sprig_title", |args| unary("sprig_title", args, |s| title(&s))),
    ("sprig_nospace", |args| unary("sprig_nospace", args, |s| s.split_whitespace().collect())),
    ("sprig_cat", |args| format_each(args, |s| s)),
    ("sprig_plural", plural),
    ("sprig_split", |args| expect_args("sprig_split", args, 2).and_then(|()| split("sprig_split", args, usize::MAX))),
    ("sprig_splitn", |args| {
        expect_args("sprig_splitn", args, 3).and_then(|()| split("sprig_splitn", args, limit("sprig_splitn", args, 1)?))
    }),
    ("sprig_regexMatch", text::regex_match),
    ("sprig_regexFind", regex_find),
    ("sprig_regexFindAll", regex_find_all),
    ("sprig_regexSplit", regex_split),
    ("sprig_regexReplaceAll", |args| regex_replace("sprig_regexReplaceAll", args, |new| new)),
    ("sprig_regexReplaceAllLiteral", |args| regex_replace("sprig_regexReplaceAllLiteral", args, |new| new.replace('$', "$$"))),
    ("sprig_regexQuoteMeta", |args| unary("sprig_regexQuoteMeta", args, |s| quote_meta(&s))),
    ("sprig_base", |args| unary("sprig_base", args, |s| base(&s).to_owned())),
    ("sprig_dir", |args| unary("sprig_dir", args, |s| clean(s.trim_end_matches(|c| c != '/')))),
    ("sprig_clean", |args| unary("sprig_clean", args, |s| clean(&s))),
    ("sprig_ext", |args| unary("sprig_ext", args, |s| extension(&s))),
    ("sprig_isAbs", |args| Ok(Value::from(string_arg("sprig_isAbs", args, 0)?.starts_with('/')))),
    ("sprig_sha1sum", |args| unary("sprig_sha1sum", args, |s| hex::encode(<sha1::Sha1 as sha1::Digest>::digest(from_text(&s))))),
    ("sprig_sha512sum", |args| unary("sprig_sha512sum", args, |s| hex::encode(<sha2::Sha512 as sha2::Digest>::digest(from_text(&s))))),
];

/// `trunc COUNT TEXT`: the first bytes, or the last if the count is negative.
fn trunc(args: &[Value]) -> FuncResult {
    expect_args("sprig_trunc", args, 2)?;
    let (count, bytes) = (integer_arg("sprig_trunc", args, 0)?, from_text(&string_arg("sprig_trunc", args, 1)?));
    let kept = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX).min(bytes.len());
    Ok(Value::from(to_text(if count < 0 { bytes.split_at(bytes.len() - kept).1 } else { bytes.split_at(kept).0 })))
}

/// `substr START END TEXT`. A negative bound is open.
fn substr(args: &[Value]) -> FuncResult {
    expect_args("sprig_substr", args, 3)?;
    let bytes = from_text(&string_arg("sprig_substr", args, 2)?);
    let start = usize::try_from(integer_arg("sprig_substr", args, 0)?).unwrap_or(0);
    let end = limit("sprig_substr", args, 1)?.min(bytes.len());
    bytes.get(start..end).map_or_else(|| fail("sprig_substr: the start is after the end"), |part| Ok(Value::from(to_text(part))))
}

/// An upper limit, which is absent if it is negative.
fn limit(name: &str, args: &[Value], index: usize) -> Result<usize, FuncError> {
    Ok(usize::try_from(integer_arg(name, args, index)?).unwrap_or(usize::MAX))
}

/// Capitalizes each letter that follows a space or punctuation. Unlike `toTitle`, this includes apostrophes and full stops.
fn title(text: &str) -> String {
    let is_separator = |c: char| c.is_whitespace() || (c.is_ascii() && !c.is_ascii_alphanumeric() && c != '_');
    let capitalize = |word: &str| {
        let mut chars = word.chars();
        chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect::<String>()
    };
    text.split_inclusive(is_separator).map(capitalize).collect()
}

/// `plural ONE MANY COUNT`.
fn plural(args: &[Value]) -> FuncResult {
    expect_args("sprig_plural", args, 3)?;
    string_arg("sprig_plural", args, usize::from(integer_arg("sprig_plural", args, 2)? != 1)).map(Value::from)
}

/// Splits the last argument at the first, into a map with the keys `_0`, `_1` and so on.
fn split(name: &str, args: &[Value], limit: usize) -> FuncResult {
    let (separator, subject) = (string_arg(name, args, 0)?, string_arg(name, args, args.len().saturating_sub(1))?);
    let parts: Vec<&str> = if separator.is_empty() {
        subject.splitn(limit.saturating_add(1), "").filter(|part| !part.is_empty()).take(limit).collect()
    } else {
        subject.splitn(limit, &separator).collect()
    };
    check_limits(name, map(parts.into_iter().enumerate().map(|(index, part)| (format!("_{index}"), Value::from(part))).collect()))
}

/// The first two of `count` arguments: a pattern and a text.
fn pattern_and_text(name: &str, args: &[Value], count: usize) -> Result<(Regex, String), FuncError> {
    expect_args(name, args, count)?;
    Ok((compile_pattern(name, &string_arg(name, args, 0)?)?, string_arg(name, args, 1)?))
}

fn regex_find(args: &[Value]) -> FuncResult {
    let (pattern, subject) = pattern_and_text("sprig_regexFind", args, 2)?;
    Ok(Value::from(pattern.find(&subject).map_or("", |found| found.as_str())))
}

/// `regexFindAll PATTERN TEXT LIMIT`.
fn regex_find_all(args: &[Value]) -> FuncResult {
    const NAME: &str = "sprig_regexFindAll";
    let (pattern, subject) = pattern_and_text(NAME, args, 3)?;
    check_limits(NAME, Value::Array(pattern.find_iter(&subject).take(limit(NAME, args, 2)?).map(|found| found.as_str().into()).collect()))
}

/// `regexSplit PATTERN TEXT LIMIT`. An empty match at either end of the text splits nothing.
fn regex_split(args: &[Value]) -> FuncResult {
    const NAME: &str = "sprig_regexSplit";
    let ((pattern, subject), limit) = (pattern_and_text(NAME, args, 3)?, limit(NAME, args, 2)?);
    let separators = pattern.find_iter(&subject).filter(|found| found.end() > 0 && found.start() < subject.len());
    let (mut parts, mut start) = (Vec::new(), 0);
    for found in separators.take(limit.saturating_sub(1)) {
        parts.push(Value::from(subject.get(start..found.start()).unwrap_or_default()));
        start = found.end();
    }
    parts.extend(subject.get(start..).filter(|_| limit > 0).map(Value::from));
    check_limits(NAME, Value::Array(parts))
}

/// `regexReplaceAll PATTERN TEXT NEW`, whose arguments are in another order than those of consul-template's function.
fn regex_replace(name: &str, args: &[Value], escape: fn(String) -> String) -> FuncResult {
    let [pattern, subject, _] = args else { return fail(format!("{name}: it takes a pattern, a text and a replacement")) };
    text::regex_replace_all(&[pattern.clone(), Value::from(escape(string_arg(name, args, 2)?)), subject.clone()])
}

fn quote_meta(text: &str) -> String {
    text.chars().flat_map(|c| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c])).collect()
}

fn base(path: &str) -> &str {
    path.rsplit('/').find(|part| !part.is_empty()).unwrap_or(if path.is_empty() { "." } else { "/" })
}

fn extension(path: &str) -> String {
    path.rsplit_once('.').filter(|(_, end)| !end.contains('/')).map(|(_, end)| format!(".{end}")).unwrap_or_default()
}

/// The shortest equivalent path, without following links.
fn clean(path: &str) -> String {
    let (is_absolute, mut parts) = (path.starts_with('/'), Vec::new());
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else if part != ".." || !is_absolute {
            parts.push(part);
        }
    }
    match parts.join("/") {
        joined if is_absolute => format!("/{joined}"),
        joined if joined.is_empty() => ".".to_owned(),
        joined => joined,
    }
}
