//! File functions that read the job's directory, and path manipulation functions.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{Call, FnResult, Function, ValueError, function};
use crate::{
    FilesError,
    limits::{MAX_ELEMENTS, MAX_REGEX_BYTES},
    value::Value,
};

pub(super) const FUNCTIONS: &[Function] = &[
    function("abspath", 1, 1, absolute),
    function("pathexpand", 1, 1, expand_home),
    function("basename", 1, 1, |c| c.make_text(basename(&c.text(0)?))),
    function("dirname", 1, 1, |c| c.make_text(dirname(&c.text(0)?))),
    function("file", 1, 1, file),
    function("filebase64", 1, 1, |c| c.make_text(STANDARD.encode(read(c)?))),
    function("fileexists", 1, 1, |c| {
        let text = c.text(0)?;
        let found = c.files.exists(&path(c, &text)?).map_err(|e| format!("cannot look for {text}: {e}"))?;
        Ok(Value::Bool(found))
    }),
    function("fileset", 2, 2, fileset),
];

fn basename(path: &str) -> &str {
    let path = path.trim_end_matches('/');
    match path.rsplit_once('/') {
        Some((_, name)) => name,
        None if path.is_empty() => ".",
        None => path,
    }
}

fn dirname(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) => "/",
        Some((dir, _)) => dir,
        None => ".",
    }
}

fn path(c: &Call<'_>, text: &str) -> Result<String, ValueError> {
    c.files.resolve(text).ok_or_else(|| {
        let quoted_path = crate::diagnostic::quoted(text);
        ValueError::Message(format!("the path {quoted_path} is refused: name a file in the job file's directory, relative to it"))
    })
}

fn read(c: &Call<'_>) -> Result<Vec<u8>, ValueError> {
    let text = c.text(0)?;
    // Charge a fixed cost, because even an empty file takes a system call or two.
    c.budget.charge(1_000)?;
    let bytes = c.files.read(&path(c, &text)?, c.budget.limits().source_bytes);
    let bytes = bytes.map_err(|e| format!("cannot read {}: {e}", crate::diagnostic::quoted(&text)))?;
    c.reserve(bytes.len())?;
    Ok(bytes)
}

fn file(c: &Call<'_>) -> FnResult {
    match crate::decode_text(read(c)?) {
        Ok(text) => c.make_text(text),
        Err(error) => Err(format!("{} is not UTF-8 text: use filebase64 ({error})", c.arg(0).describe()).into()),
    }
}

fn fileset(c: &Call<'_>) -> FnResult {
    c.budget.charge(10_000)?;
    let (directory, pattern) = (path(c, &c.text(0)?)?, glob(&c.text(1)?)?);
    let mut found = Vec::new();
    for file in c.files.list_below(&directory, MAX_ELEMENTS).map_err(|e| format!("cannot list files: {e}"))? {
        c.budget.charge(1 + file.len() * pattern.as_str().len() / 256)?;
        if pattern.is_match(&file) {
            found.push(c.make_text(file)?);
        }
    }
    c.make_set(found)
}

/// Compiles a glob pattern with `*`, `**`, `?`, `[a-z]` and `{a,b}` to a regex.
fn glob(pattern: &str) -> Result<regex::Regex, ValueError> {
    if pattern.len() > MAX_REGEX_BYTES {
        return Err(format!("the pattern has more than {MAX_REGEX_BYTES} bytes").into());
    }
    let (mut out, mut braces) = (String::new(), 0_usize);
    let mut chars = pattern.trim_start_matches("./").chars().peekable();
    while let Some(c) = chars.next() {
        braces = (braces + usize::from(c == '{')).saturating_sub(usize::from(c == '}'));
        match c {
            '*' if chars.next_if_eq(&'*').is_none() => out.push_str("[^/]*"),
            '*' if chars.next_if_eq(&'/').is_some() => out.push_str("(?:.*/)?"),
            '*' => out.push_str(if chars.peek().is_none() { ".*" } else { "[^/]*" }),
            '?' => out.push_str("[^/]"),
            '[' => out.extend(std::iter::once('[').chain(chars.by_ref().take_while(|c| *c != ']')).chain([']'])),
            '{' => out.push_str("(?:"),
            ',' if braces > 0 => out.push('|'),
            '}' => out.push(')'),
            _ => out.push_str(&regex::escape(&chars.next_if(|_| c == '\\').unwrap_or(c).to_string())),
        }
    }
    regex::Regex::new(&format!("(?s)^{out}$")).map_err(|_| "the pattern is invalid: check its brackets and braces".into())
}

fn absolute(c: &Call<'_>) -> FnResult {
    let (base, path) = (c.files.working_directory().ok_or_else(|| FilesError::Refused.to_string())?, c.text(0)?);
    let mut parts = Vec::new();
    for part in base.split('/').filter(|_| !path.starts_with('/')).chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop(),
            name => parts.push(name),
        }
    }
    c.make_text(format!("/{}", parts.join("/")))
}

fn expand_home(c: &Call<'_>) -> FnResult {
    let path = c.text(0)?;
    let Some(rest) = path.strip_prefix('~') else { return c.make_text(path) };
    if !rest.is_empty() && !rest.starts_with('/') {
        return Err("another user's home directory cannot be expanded".into());
    }
    c.make_text(c.files.home_directory().ok_or("there is no home directory here")? + rest)
}
