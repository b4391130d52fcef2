//! Go templates for tasks: `{{ env "NOMAD_PORT_http" }}`, `{{ with nomadVar "nomad/jobs/web" }}{{ .password }}{{ end }}` and helper
//! functions.
//!
//! Rendering reads only the [`Values`] that it is given, and reports what it read and what was missing; the caller fetches the missing
//! values and renders again. Unsupported functions are rejected by name. Templates are untrusted input, so size, output, loops and nesting
//! are limited. Errors never contain the content of variables or files.
#![forbid(unsafe_code)]

mod builtins;
mod bytes;
mod catalog;
mod data;
mod delimiters;
mod external;
mod functions;
mod host;
mod items;
mod json;
pub mod keys;
mod lookup;
mod missing_keys;
mod nested;
mod nodes;
mod numbers;
mod pattern;
mod rewrite;
mod scratch;
mod sprig;
mod text;
mod tokens;
mod values;
mod vault;

pub use external::{MAX_STORE_PATH_BYTES, is_kv2_api_path, kv2_paths};
use gtmpl_ng::{Context, Limits, Template, Value, error::ExecError};
pub use host::Machine;
pub use json::{check_json, render_json};
pub use lookup::choose;
use rewrite::Rewritten;
use std::collections::BTreeSet;
pub use values::{Dependency, Found, Rendered, ServiceName, Store, Values, VariableItems};
pub use vault::{VaultOperation, VaultRequest};

/// Largest template in bytes.
pub const MAX_SOURCE_BYTES: usize = 1 << 20;
/// Largest result in bytes.
pub const MAX_OUTPUT_BYTES: usize = 4 << 20;
/// Maximum total number of loop iterations.
pub const MAX_ITERATIONS: usize = 100_000;
/// Largest file that `file` reads, in bytes.
pub const MAX_FILE_BYTES: usize = 512 << 10;

/// A template that cannot be rendered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// Larger than [`MAX_SOURCE_BYTES`].
    #[error("template of {0} bytes is larger than the limit of {MAX_SOURCE_BYTES}")]
    TooLarge(usize),
    /// Uses a function that floe does not have yet.
    #[error("not supported yet: template function {0:?}: {advice}", advice = functions::advice(.0))]
    NotSupportedYet(String),
    /// The template has a syntax error.
    #[error("parse template: {0}")]
    Parse(String),
    /// Failed while rendering.
    #[error("render template: {0}")]
    Render(String),
}

/// The delimiters of an action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delimiters {
    /// The left delimiter; empty for `{{`.
    pub left: String,
    /// The right delimiter; empty for `}}`.
    pub right: String,
}

/// Options for parsing and rendering a template.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RenderOptions {
    /// The action delimiters.
    pub delimiters: Delimiters,
    /// Whether a missing map key fails the rendering, instead of printing `<no value>`.
    pub error_on_missing_key: bool,
}

fn parse(source: &str, delimiters: &Delimiters) -> Result<(Template, Rewritten), TemplateError> {
    parse_without(&[], source, delimiters)
}

/// Parses a template as if these functions were not defined.
fn parse_without(functions: &[&str], source: &str, delimiters: &Delimiters) -> Result<(Template, Rewritten), TemplateError> {
    if source.len() > MAX_SOURCE_BYTES {
        return Err(TemplateError::TooLarge(source.len()));
    }
    let mut limits = Limits::default();
    limits.output_bytes = Some(MAX_OUTPUT_BYTES);
    limits.function_output = Some(MAX_OUTPUT_BYTES);
    limits.total_iterations = Some(MAX_ITERATIONS);
    let mut template = Template::with_limits(limits);
    let known: Vec<_> = functions::all().filter(|(name, _)| !functions.contains(name)).copied().collect();
    template.add_funcs(&known);
    template.add_funcs(builtins::ALL);
    template.add_funcs(scratch::ALL);
    let rewritten = Rewritten::new(&delimiters::normalise(source, delimiters)).map_err(TemplateError::Parse)?;
    template.parse(rewritten.text.as_str()).map_err(|e| {
        let message = match e {
            gtmpl_ng::ParseError::WithContext(at, reason) => format!("{}: {reason}", rewritten.locate(at.line, at.col)),
            other => other.to_string(),
        };
        match functions::unsupported_in(&message) {
            Some(name) => TemplateError::NotSupportedYet(name.to_owned()),
            None => TemplateError::Parse(message),
        }
    })?;
    Ok((template, rewritten))
}

/// Validates a template as far as possible without its values. Returns the external stores that it reads.
///
/// # Errors
/// If it is too large, has a syntax error, or uses a function that is not supported yet.
pub fn check(source: &str, delimiters: &Delimiters) -> Result<BTreeSet<Store>, TemplateError> {
    let (_, rewritten) = parse(source, delimiters)?;
    if rewritten.sockaddr_literals.iter().any(|expression| host::parse_sockaddr(expression).is_none()) {
        return Err(TemplateError::Parse(host::UNSUPPORTED_SOCKADDR.to_owned()));
    }
    let reads = |store: &Store| {
        let store_functions = functions::for_store(*store);
        // Detect calls by parsing without the store's functions, which fails only if the template calls one.
        store_functions.iter().any(|name| source.contains(name)) && parse_without(store_functions, source, delimiters).is_err()
    };
    Ok([Store::Vault, Store::Consul].into_iter().filter(reads).collect())
}

/// Like [`render_on`], at the Unix epoch and without network interfaces.
///
/// # Errors
/// As [`render_on`].
pub fn render(source: &str, options: &RenderOptions, values: &Values) -> Result<Rendered, TemplateError> {
    render_on(&Machine::default(), source, options, values)
}

/// Renders a template. If any dependency is missing, there is no text and the result lists what to fetch. The next rendering may reveal
/// more missing dependencies.
///
/// # Errors
/// As [`check`], and if a function fails, a limit is reached, or the template reads a store path that the task may not read.
pub fn render_on(machine: &Machine, source: &str, options: &RenderOptions, values: &Values) -> Result<Rendered, TemplateError> {
    let (template, rewritten) = parse(source, &options.delimiters)?;
    let execute = || template.render(&Context::from(Value::NoValue)).map(|text| bytes::from_text(&text));
    let execute = || nested::scope(source, || parse(source, &options.delimiters).ok().map(|(copy, _)| copy), execute);
    let execute = || host::scope(machine, || scratch::scope(execute));
    let ((result, mut missing_keys), session) = lookup::with_session(values, options.error_on_missing_key, || missing_keys::scope(execute));
    if !session.reads.iter().any(|read| matches!(read, Dependency::Variable(_)) || read.store() == Some(Store::Vault)) {
        missing_keys.clear();
    }
    let mut output = None;
    match result {
        Ok(rendered) => output = session.missing.is_empty().then_some(rendered),
        // A placeholder for a missing value can cause spurious errors, so ignore errors while values are missing. A denied read is always
        // reported.
        Err(_) if !session.missing.is_empty() && !session.denied => {}
        Err(error) => return Err(TemplateError::Render(describe_error(&error, &session, &rewritten))),
    }
    let text = output.as_deref().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let binary = output.filter(|bytes| std::str::from_utf8(bytes).is_err());
    Ok(Rendered { text, binary, reads: session.reads, missing: session.missing, missing_keys })
}

/// Formats a render error without leaking variable or file content, which the engine's messages may quote.
fn describe_error(error: &ExecError, session: &lookup::Session, rewritten: &Rewritten) -> String {
    let message = error.as_structured().map_or_else(|| error.to_string(), |s| s.message.clone());
    let field =
        message.strip_prefix("no field `").and_then(|rest| rest.split_once('`')).map(|(name, _)| format!("there is no {name:?} in it"));
    let detail = session
        .last_error
        .clone()
        .or(field)
        .unwrap_or_else(|| "it failed; details are hidden because they may contain a secret".to_owned());
    // Limit errors are safe to show, because the engine's messages for them contain no values.
    let is_limit = [
        format!("a function produced a value larger than the {MAX_OUTPUT_BYTES} allowed"),
        format!("the render would write more than the {MAX_OUTPUT_BYTES} bytes allowed"),
        format!("the render would run more than the {MAX_ITERATIONS} iterations allowed"),
    ]
    .contains(&message);
    let detail = if session.has_read_secrets() && !is_limit { detail } else { message };
    match error.as_structured() {
        Some(s) => format!("{}: {detail}", rewritten.locate(s.context.line, s.context.col)),
        None => detail,
    }
}

/// Parses the `KEY=VALUE` lines that a template with `env = true` renders. Blank lines and `#` comments are skipped. A value may be in
/// single quotes, or in double quotes with JSON escapes, as `toJSON` writes it.
///
/// # Errors
/// If a line is malformed. The error gives the line number, but not the line's content.
pub fn parse_env_file(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut vars = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let line = line.strip_prefix("export ").unwrap_or(line);
        let (key, value) = line.split_once('=').ok_or_else(|| format!("line {}: expected KEY=VALUE", number + 1))?;
        let (key, value) = (key.trim(), value.trim());
        if key.is_empty() || key.contains(char::is_whitespace) {
            return Err(format!("line {}: the text before the = is not a valid variable name", number + 1));
        }
        // Fallback: strip surrounding quotes without processing escapes.
        let bare = || ['"', '\''].iter().find_map(|q| value.strip_prefix(*q)?.strip_suffix(*q)).unwrap_or(value).to_owned();
        vars.push((key.to_owned(), env_value(value).unwrap_or_else(bare)));
    }
    Ok(vars)
}

/// Parses a value, removing its quotes and any trailing comment.
fn env_value(text: &str) -> Option<String> {
    let (value, rest) = if text.starts_with('"') {
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<String>();
        (values.next()?.ok()?, text.get(values.byte_offset()..)?)
    } else if let Some(quoted) = text.strip_prefix('\'') {
        quoted.split_once('\'').map(|(value, rest)| (value.to_owned(), rest))?
    } else {
        (text.split(" #").next()?.trim_end().to_owned(), "")
    };
    (rest.is_empty() || rest.trim_start().starts_with('#')).then_some(value)
}

#[cfg(test)]
mod tests;
