//! Adds and removes hosts in the text of an inventory, and keeps all other bytes.
//!
//! It works on rnix's tokens, and knows nothing of what the file means. The caller must evaluate the result before it stores it.

use rnix::SyntaxKind as Kind;
use serde_json::Value;

/// A token other than white space and comments.
struct Token<'a> {
    kind: Kind,
    text: &'a str,
    start: usize,
    /// The number of brackets around it.
    depth: usize,
}

fn tokens(source: &str) -> Vec<Token<'_>> {
    let body = source.trim_start_matches('\u{feff}');
    let (mut tokens, mut start, mut depth) = (Vec::new(), source.len() - body.len(), 0_usize);
    for (kind, text) in rnix::tokenize(body) {
        if matches!(kind, Kind::TOKEN_R_BRACE | Kind::TOKEN_R_BRACK | Kind::TOKEN_R_PAREN | Kind::TOKEN_INTERPOL_END) {
            depth = depth.saturating_sub(1);
        }
        if !matches!(kind, Kind::TOKEN_WHITESPACE | Kind::TOKEN_COMMENT) {
            tokens.push(Token { kind, text, start, depth });
        }
        depth += usize::from(matches!(kind, Kind::TOKEN_L_BRACE | Kind::TOKEN_L_BRACK | Kind::TOKEN_L_PAREN | Kind::TOKEN_INTERPOL_START));
        start += text.len();
    }
    tokens
}

/// A set that is written out in braces.
struct Set<'a> {
    /// The tokens of each binding, including its semicolon.
    bindings: Vec<&'a [Token<'a>]>,
    /// The offset of the closing brace.
    end: usize,
}

impl<'a> Set<'a> {
    /// The set with which `tokens` end.
    fn ending(tokens: &'a [Token<'a>]) -> Option<Self> {
        let (close, before) = tokens.split_last().filter(|(last, _)| last.kind == Kind::TOKEN_R_BRACE)?;
        let inside = before.rsplit(|token| token.depth == close.depth).next()?;
        let bindings = inside.split_inclusive(|token| token.kind == Kind::TOKEN_SEMICOLON && token.depth == close.depth + 1).collect();
        Some(Self { bindings, end: close.start })
    }

    fn find(&self, start: &[&str]) -> Option<&'a [Token<'a>]> {
        self.bindings.iter().copied().find(|binding| binding.iter().map(|token| token.text).take(start.len()).eq(start.iter().copied()))
    }

    /// The set to which hosts are added, and the prefix of their names there.
    fn of_hosts(tokens: &'a [Token<'a>]) -> Option<(Self, &'static str)> {
        let root = Self::ending(tokens)?;
        match root.find(&["hosts", "="]) {
            Some(_) => Some((Self::ending(root.find(&["hosts", "=", "{"])?.split_last()?.1)?, "")),
            None => Some((root, "hosts.")),
        }
    }
}

/// The text of the line before `offset`.
fn line_before(source: &str, offset: usize) -> &str {
    source.get(..offset).and_then(|text| text.rsplit('\n').next()).unwrap_or_default()
}

/// Adds a host after the others; `None` if the hosts are computed.
pub fn add_host(source: &str, name: &str, entry: &[(&str, Value)]) -> Option<String> {
    let tokens = tokens(source);
    let (set, prefix) = Set::of_hosts(&tokens)?;
    let last_line = line_before(source, set.end);
    let outer = last_line.strip_suffix(last_line.trim_start())?;
    let sibling = set.bindings.last().and_then(|binding| binding.first()).map(|token| line_before(source, token.start));
    let step = sibling.and_then(|line| line.strip_prefix(outer)).filter(|step| !step.is_empty() && step.trim().is_empty()).unwrap_or("  ");
    let newline = if source.contains("\r\n") { "\r\n" } else { "\n" };
    let lines: String =
        format!("{prefix}{}", host_text(name, entry, step)).lines().map(|line| format!("{outer}{step}{line}{newline}")).collect();
    let (before, after) = source.split_at_checked(set.end)?;
    let separator = if last_line == outer { "" } else { newline };
    Some(format!("{}{separator}{lines}{outer}{after}", before.trim_end_matches([' ', '\t'])))
}

/// Removes a host from `hosts = { ... };`; `None` if it is not written there.
pub fn remove_host(source: &str, name: &str) -> Option<String> {
    let tokens = tokens(source);
    let binding = Set::of_hosts(&tokens).filter(|(_, prefix)| prefix.is_empty())?.0.find(&[name, "="])?;
    let (before, after) = (source.get(..binding.first()?.start)?, source.get(binding.last()?.start + 1..)?);
    Some(match after.split_once('\n').filter(|(rest, _)| rest.trim().is_empty() && line_before(source, before.len()).trim().is_empty()) {
        Some((_, next_lines)) => [before.trim_end_matches([' ', '\t']), next_lines].concat(),
        None => [before, after].concat(),
    })
}

/// Formats a host's binding, indented by `step`.
pub fn host_text(name: &str, entry: &[(&str, Value)], step: &str) -> String {
    let is_identifier = matches!(tokens(name).as_slice(), [token] if token.kind == Kind::TOKEN_IDENT && token.text == name);
    let lines: String = entry.iter().map(|(key, value)| format!("{step}{key} = {};\n", literal(value, step))).collect();
    format!("{} = {{\n{lines}}};", if is_identifier { name.to_owned() } else { nix_string(name) })
}

fn literal(value: &Value, step: &str) -> String {
    match (value, value.as_array().map(Vec::as_slice)) {
        (Value::String(text), _) => nix_string(text),
        (_, Some([only])) => format!("[ {} ]", literal(only, step)),
        (_, Some(items)) => {
            format!("[\n{}{step}]", items.iter().map(|item| format!("{step}{step}{}\n", literal(item, step))).collect::<String>())
        }
        _ => value.to_string(),
    }
}

/// Quotes `text` as a Nix string literal.
pub fn nix_string(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$").replace('\n', "\\n").replace('\r', "\\r"))
}
