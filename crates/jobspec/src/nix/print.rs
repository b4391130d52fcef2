//! Writes data as a Nix expression.

use serde_json::Value as Json;

const KEYWORDS: [&str; 10] = ["assert", "else", "if", "in", "inherit", "let", "or", "rec", "then", "with"];
/// A list of plain values stays on one line up to this length.
const MAX_LIST_CHARS: usize = 80;

/// The text of a file with this value.
pub fn to_nix(json: &Json) -> String {
    value(json, "") + "\n"
}

fn value(json: &Json, indent: &str) -> String {
    let inner = format!("{indent}  ");
    match json {
        Json::String(text) => string(text, indent),
        Json::Number(number) if number.as_f64().is_some_and(|n| n < 0.0) => format!("({number})"),
        Json::Array(items) => {
            let items: Vec<_> = items.iter().map(|item| value(item, &inner)).collect();
            let line: String = items.iter().map(|item| format!("{item} ")).collect();
            if line.len() <= MAX_LIST_CHARS && !line.contains('\n') {
                return format!("[ {line}]");
            }
            format!("[\n{}{indent}]", items.iter().map(|item| format!("{inner}{item}\n")).collect::<String>())
        }
        Json::Object(fields) => {
            let mut lines: Vec<_> =
                fields.iter().filter(|(_, field)| !field.is_null()).map(|(key, field)| binding(key, field, &inner)).collect();
            // Plain values read better before the blocks.
            lines.sort_by(|a, b| (a.contains('\n'), a).cmp(&(b.contains('\n'), b)));
            match lines.as_slice() {
                [] => "{ }".to_owned(),
                [only] if !only.contains('\n') => format!("{{ {only} }}"),
                _ => format!("{{\n{}{indent}}}", lines.iter().map(|line| format!("{inner}{line}\n")).collect::<String>()),
            }
        }
        Json::Null | Json::Bool(_) | Json::Number(_) => json.to_string(),
    }
}

/// A set of one attribute becomes part of the path, as in `network.mode = "bridge";`.
fn binding(key: &str, json: &Json, indent: &str) -> String {
    let is_word = key.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && key.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
        && !KEYWORDS.contains(&key);
    let name = if is_word { key.to_owned() } else { quote(key) };
    match json.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.iter().next()) {
        Some((only, field)) => format!("{name}.{}", binding(only, field, indent)),
        None => format!("{name} = {};", value(json, indent)),
    }
}

/// Lines become an indented string, unless that would need an escape or lose their own indentation.
fn string(text: &str, indent: &str) -> String {
    let is_plain = !["''", "${", "\r", "\t"].iter().any(|part| text.contains(part));
    if !(is_plain && text.ends_with('\n') && !text.starts_with([' ', '\n'])) {
        return quote(text);
    }
    format!("''\n{}{indent}''", text.lines().map(|line| format!("{indent}  {line}\n")).collect::<String>())
}

fn quote(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace("${", "\\${").replace('\n', "\\n").replace('\r', "\\r");
    format!("\"{escaped}\"")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use floe_nixlang::{Limits, MemoryFiles, eval_file};
    use proptest::prelude::*;
    use serde_json::json;

    proptest! {
        #[test]
        fn the_text_evaluates_to_the_data(key in "(if|[a-b. \"$]{0,3})", text in "[a $'{}\"\\\\\n\r\té]{0,12}\n?", number in -9..9) {
            let data = json!({ key: { "one": [text, number, true, [], {}] }, "other": text });
            let nix = super::to_nix(&data);
            prop_assert_eq!(eval_file("a.nix", &nix, &MemoryFiles::default(), &Limits::default()).unwrap(), data, "{}", nix);
        }
    }
}
