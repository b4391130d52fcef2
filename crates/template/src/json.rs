//! Renders a template over JSON data, for the CLI. Such a template has Go's and Sprig's functions, and reads nothing else.

use crate::{Delimiters, TemplateError, Values, bytes, data, describe_error, functions, lookup, parse_without, rewrite::Rewritten};
use gtmpl_ng::{Context, FuncError, Template, Value, funcs};
use serde_json::Value as Json;

fn parse(source: &str) -> Result<(Template, Rewritten), TemplateError> {
    let excluded: Vec<&str> = functions::all().map(|(name, _)| *name).filter(|name| !name.starts_with("sprig_")).collect();
    let (mut template, rewritten) = parse_without(&excluded, source, &Delimiters::default())?;
    template.add_func("index", index);
    Ok((template, rewritten))
}

/// Validates a template for [`render_json`].
///
/// # Errors
/// If it is too large, has a syntax error, or uses an unknown function.
pub fn check_json(source: &str) -> Result<(), TemplateError> {
    parse(source).map(drop)
}

/// Renders a template with `data` as its dot.
///
/// # Errors
/// As [`check_json`], and if a field does not exist, a function fails or a limit is reached.
pub fn render_json(source: &str, data: Json) -> Result<String, TemplateError> {
    let (template, rewritten) = parse(source)?;
    let execute = || template.render(&Context::from(convert(data))).map(|text| bytes::from_text(&text));
    let (result, session) = lookup::with_session(&Values::default(), false, execute);
    let output = result.map_err(|error| {
        // After an unknown field, the engine prints the whole object, which is long and can hold a token.
        let message = describe_error(&error, &session, &rewritten);
        TemplateError::Render(message.split(" in map[").next().unwrap_or_default().to_owned())
    })?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

/// An object of strings, such as `Meta`, is taken for a map, in which a key may be missing. Any other object is taken for a struct, so that
/// a misspelled field is an error.
fn convert(data: Json) -> Value {
    match data {
        Json::Array(items) => Value::Array(items.into_iter().map(convert).collect()),
        Json::Object(fields) if !fields.values().all(Json::is_string) => {
            Value::Object(fields.into_iter().map(|(name, value)| (name, convert(value))).collect())
        }
        other => data::from_json(other),
    }
}

/// As in a Go map of strings, a missing key gives an empty string.
fn index(args: &[Value]) -> Result<Value, FuncError> {
    match args {
        [Value::Map(entries) | Value::Object(entries), Value::String(key)] if !entries.contains_key(key) => Ok(Value::from("")),
        _ => funcs::index(args),
    }
}
