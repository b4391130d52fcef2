//! Rewrites custom delimiters to `{{` and `}}`, the only ones that the template engine supports.

use crate::Delimiters;

/// Returns the template with its delimiters replaced by `{{` and `}}`. A literal `{{` in the text becomes an action that prints it.
pub(crate) fn normalise(source: &str, delimiters: &Delimiters) -> String {
    let left = if delimiters.left.is_empty() { "{{" } else { &delimiters.left };
    let right = if delimiters.right.is_empty() { "}}" } else { &delimiters.right };
    if (left, right) == ("{{", "}}") {
        return source.to_owned();
    }
    let mut out = String::with_capacity(source.len());
    let mut rest = source;
    while let Some((text, after)) = rest.split_once(left) {
        out.push_str(&escape_braces(text));
        let Some((action, tail)) = after.split_once(right) else {
            // An unclosed action: let the engine report it.
            out.push_str("{{");
            out.push_str(after);
            return out;
        };
        out.push_str("{{");
        out.push_str(action);
        out.push_str("}}");
        rest = tail;
    }
    out.push_str(&escape_braces(rest));
    out
}

fn escape_braces(text: &str) -> String {
    text.replace("{{", "{{ \"{{\" }}")
}
