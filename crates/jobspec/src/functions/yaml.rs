//! `yamldecode` and `yamlencode`. The encoder uses Nomad's layout, with all strings quoted, but does not fold long lines.

use super::{Call, FnResult, Function, ValueError, function};
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[function("yamldecode", 1, 1, decode), function("yamlencode", 1, 1, encode)];

fn decode(c: &Call<'_>) -> FnResult {
    let text = c.text(0)?;
    // Charge extra if the text may contain aliases: they can expand a short text up to the YAML library's own limits, even if parsing then
    // fails.
    c.budget.charge(text.len() + if text.contains('&') && text.contains('*') { 250_000 } else { 0 })?;
    let options = serde_saphyr::options! { duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins };
    let json: serde_json::Value =
        serde_saphyr::from_str_with_options(&text, options).map_err(|e| format!("invalid YAML: {}", e.without_snippet()))?;
    Ok(Value::from_json(&json, c.budget)?)
}

fn encode(c: &Call<'_>) -> FnResult {
    let mut out = String::new();
    write_node(c, c.arg(0), 0, &mut out)?;
    out.push_str(if matches!(c.arg(0), Value::Null | Value::Bool(_) | Value::Number(_)) { "\n...\n" } else { "\n" });
    c.make_text(out)
}

fn new_line(c: &Call<'_>, indent: usize, out: &mut String) -> Result<(), ValueError> {
    c.reserve(indent + 1)?;
    out.push('\n');
    out.extend(std::iter::repeat_n(' ', indent));
    Ok(())
}

/// Appends `value` to the current line of `out`. Continuation lines are indented by `indent`.
fn write_node(c: &Call<'_>, value: &Value, indent: usize, out: &mut String) -> Result<(), ValueError> {
    c.budget.charge(1)?;
    match value {
        Value::List(list) if !list.items.is_empty() => {
            for (nth, item) in list.items.iter().enumerate() {
                if nth > 0 {
                    new_line(c, indent, out)?;
                }
                out.push_str("- ");
                write_node(c, item, indent + 2, out)?;
            }
        }
        Value::Map(map) if !map.entries.is_empty() => {
            for (nth, (key, item)) in map.entries.iter().enumerate() {
                if nth > 0 {
                    new_line(c, indent, out)?;
                }
                quote(key, out);
                out.push(':');
                let (is_block, inner) = match item {
                    Value::List(list) => (!list.items.is_empty(), indent),
                    Value::Map(map) => (!map.entries.is_empty(), indent + 2),
                    _ => (false, indent + 2),
                };
                if is_block {
                    new_line(c, inner, out)?
                } else {
                    out.push(' ')
                }
                write_node(c, item, inner, out)?;
            }
        }
        Value::Text(text) if can_be_block_scalar(text) => write_block_scalar(c, text, indent.max(2), out)?,
        Value::Text(text) => quote(text, out),
        other => out.push_str(&other.to_json().to_string()),
    }
    Ok(())
}

fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}'..)
}

fn can_be_block_scalar(text: &str) -> bool {
    text.contains('\n') && text.split('\n').all(|line| !line.ends_with(' ') && !line.contains(needs_escape))
}

fn write_block_scalar(c: &Call<'_>, text: &str, indent: usize, out: &mut String) -> Result<(), ValueError> {
    out.push_str(if text.starts_with([' ', '\n']) { "|2" } else { "|" });
    out.push_str(match text.strip_suffix('\n') {
        None => "-",
        Some(rest) if rest.is_empty() || rest.ends_with('\n') => "+",
        Some(_) => "",
    });
    for line in text.lines() {
        new_line(c, if line.is_empty() { 0 } else { indent }, out)?;
        out.push_str(line);
    }
    Ok(())
}

fn quote(text: &str, out: &mut String) {
    out.push('"');
    for c in text.chars() {
        match (c, u32::from(c)) {
            ('"' | '\\' | '\n' | '\r' | '\t', _) => out.extend(c.escape_default()),
            _ if !needs_escape(c) => out.push(c),
            (_, code @ ..=0xff) => out.push_str(&format!("\\x{code:02X}")),
            (_, code @ ..=0xffff) => out.push_str(&format!("\\u{code:04X}")),
            (_, code) => out.push_str(&format!("\\U{code:08X}")),
        }
    }
    out.push('"');
}
