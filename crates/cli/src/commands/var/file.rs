//! Parses the files that `floe var put` reads: variable specifications in HCL or JSON, `.env` files and flat JSON objects. Errors never
//! quote a value, which may be a secret.

use super::MAX_SPEC_BYTES;
use crate::files::{read_stdin, read_text};
use anyhow::{Context, anyhow, bail, ensure};
use floe_api::types::Variable;
use floe_model::{Value, wire};

/// Reads a variable from `@FILE`, or from standard input for `-`.
pub(in crate::commands) fn read_spec(argument: &str) -> anyhow::Result<Variable> {
    let text = match argument.strip_prefix('@') {
        Some(file) => read_text(file.as_ref(), MAX_SPEC_BYTES).with_context(|| format!("read the specification {file}"))?,
        None => read_stdin(MAX_SPEC_BYTES)?,
    };
    let origin = if argument == "-" { "the specification on standard input" } else { argument };
    if text.trim_start().starts_with('{') {
        return from_document(serde_json::from_str(&text).with_context(|| format!("{origin} is not valid JSON"))?, origin, true);
    }
    let parsed = from_hcl(&text, origin).and_then(|document| from_document(document, origin, false));
    if is_env_file_name(argument) && parsed.as_ref().map_or(true, |variable| variable.items.is_empty()) {
        return from_env(&text).with_context(|| origin.to_owned());
    }
    parsed.or_else(|error| if starts_like_env(&text) { from_env(&text).with_context(|| origin.to_owned()) } else { Err(error) })
}

/// Matches names such as `.env`, `prod.env` or `.env.production`.
fn is_env_file_name(argument: &str) -> bool {
    let name = argument.rsplit(['/', '@']).next().unwrap_or_default().to_ascii_lowercase();
    name.ends_with(".env") || name.starts_with(".env.")
}

fn starts_like_env(text: &str) -> bool {
    let first = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
    let key = first.trim_start_matches("export ").split_once('=').map_or("", |(key, _)| key);
    !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
}

fn from_env(text: &str) -> anyhow::Result<Variable> {
    for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with('#') || line.contains('\r')) {
        let value = line.split_once('=').map_or("", |(_, value)| value.trim());
        let is_unclosed = ['"', '\''].iter().any(|&quote| value.strip_prefix(quote).is_some_and(|rest| !rest.contains(quote)));
        ensure!(!line.trim_end().contains('\r'), "line {}: the lines end with CR alone; save the file with LF line endings", index + 1);
        ensure!(!is_unclosed, "line {}: the quote is not closed; pass a value of several lines as KEY=@FILE", index + 1);
    }
    let items = floe_template::parse_env_file(text).map_err(|reason| anyhow!(reason))?;
    Ok(Variable { items: items.into_iter().collect(), ..Variable::default() })
}

/// Parses an HCL specification into the shape of a JSON one.
fn from_hcl(text: &str, origin: &str) -> anyhow::Result<Value> {
    // Keep only the first line of the error, and drop the quoted source line, which may hold a secret.
    let first_line = |error: floe_jobspec::ParseErrors| anyhow!("{}", error.to_string().lines().next().unwrap_or_default());
    let Value::Object(fields) = floe_jobspec::parse_hcl1(text, origin).map_err(first_line)? else { bail!("{origin} is not an HCL body") };
    let field = |(name, value): (String, Value)| match value {
        Value::Array(mut blocks) if blocks.len() == 1 => (name, blocks.remove(0)),
        value if matches!(name.to_ascii_lowercase().split_once('_'), Some(("create" | "modify", _))) => (name.replace('_', ""), value),
        value => (name, value),
    };
    Ok(fields.into_iter().map(field).collect())
}

/// Decodes a variable specification. With `may_be_flat`, an object of scalars that is not a specification is treated as the variable's
/// items.
fn from_document(mut document: Value, origin: &str, may_be_flat: bool) -> anyhow::Result<Variable> {
    let invalid = |error| anyhow!("{origin} is not a variable specification (see floe var init): {error}");
    let Value::Object(fields) = &mut document else { bail!("{origin} is not an object") };
    let is_flat = may_be_flat && fields.values().all(|value| !value.is_object() && !value.is_array());
    for items in fields.iter_mut().filter(|(name, _)| name.eq_ignore_ascii_case("items")).filter_map(|(_, items)| items.as_object_mut()) {
        items.iter_mut().try_for_each(|(key, value)| stringify(key, value, origin))?;
    }
    let decoded = wire::from_value::<Variable>(document.clone()).map_err(invalid)?;
    match decoded.unknown.first() {
        None => Ok(decoded.value),
        Some(_) if is_flat && decoded.value.path.is_empty() => from_document(serde_json::json!({ "Items": document }), origin, false),
        Some(unknown) => bail!("{origin} has an unknown key: {unknown}"),
    }
}

/// Turns an integer or a boolean into a string. Other numbers are rejected, because parsing has lost their written form, such as the
/// trailing zero of 1.10.
fn stringify(key: &str, value: &mut Value, origin: &str) -> anyhow::Result<()> {
    ensure!(!value.is_f64(), "{origin}: put the value of {key:?} in quotes, so that its digits are stored as written");
    if value.is_number() || value.is_boolean() {
        *value = value.to_string().into();
    }
    Ok(())
}
