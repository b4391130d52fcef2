//! Rewrites a template so that the engine evaluates it as Go does. The inserted functions, whose names start with an underscore, are
//! defined in [`crate::builtins`].
//!
//! | source | becomes | because the engine |
//! |---|---|---|
//! | `"\101"`, `` `\n` `` | `"A"`, `"\\n"` | misreads escapes |
//! | `2.0` | `(_float 2.0)` | reads it as an integer |
//! | `{{ X }}`, `if X`, `range X` | X piped to `_print`, `_test`, `_range` | has no `String` methods, and treats `0.0` as true |
//! | `$v.a.b` | `(_field "a.b" $v)` | has no methods on maps, and no zero values |
//! | `scratch.Get` | `_scratchGet` | has no methods that take arguments |
//! | `else with X` | `else`, `with X`, and one more `end` | does not support `else with` |
//! | `.a`, each action | piped to `_key`, `_flow` | does not report [missing keys](crate::missing_keys) |

use crate::{
    missing_keys::{GUARDS, OUTPUT},
    tokens::{self, Kind, Token, take},
};
use base64::{Engine, engine::general_purpose::STANDARD};

const KEYWORDS: [&str; 10] = ["if", "else", "with", "range", "end", "define", "block", "template", "break", "continue"];

/// A rewritten template, with a map back to source positions.
#[derive(Default)]
pub(crate) struct Rewritten {
    pub(crate) text: String,
    /// The expressions that are passed to `sockaddr` as one literal.
    pub(crate) sockaddr_literals: Vec<String>,
    source: String,
    /// For each token, its offset in `text` and its distance from the end of `source`.
    origins: Vec<(usize, usize)>,
    /// For each open block, the number of `else with` clauses so far.
    blocks: Vec<usize>,
    /// Whether field accesses are rewritten to `_field`. It copies its receiver, so it is used only in templates that call `nomadVar*` or
    /// `splitToMap`, which return maps of items.
    rewrite_fields: bool,
    /// Whether missing keys are tracked, which is so in templates that may read secrets.
    tracks_keys: bool,
}

impl Rewritten {
    pub(crate) fn new(source: &str) -> Result<Self, String> {
        let rewrite_fields = source.contains("nomadVar") || source.contains("splitToMap");
        let tracks_keys = source.contains("nomadVar") || source.contains("secret");
        let mut out = Self { source: source.to_owned(), rewrite_fields, tracks_keys, ..Self::default() };
        let mut rest = source;
        while let Some(start) = rest.find("{{") {
            out.text += take(&mut rest, start);
            out.origins.push((out.text.len(), rest.len()));
            out.action(&mut rest).map_err(|reason| format!("{}: {reason}", out.position(rest.len())))?;
        }
        out.text += rest;
        Ok(out)
    }

    /// Maps a position that the engine reports in the rewritten text to a position in the source.
    pub(crate) fn locate(&self, line: usize, column: usize) -> String {
        let offset = self.text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum::<usize>() + column;
        self.position(self.origins.iter().rfind(|(at, _)| *at < offset).map_or(self.source.len(), |(_, remaining)| *remaining))
    }

    fn position(&self, remaining: usize) -> String {
        let before = self.source.get(..self.source.len() - remaining).unwrap_or_default();
        format!("line {}, column {}", before.matches('\n').count() + 1, before.chars().rev().take_while(|c| *c != '\n').count() + 1)
    }

    fn action(&mut self, rest: &mut &str) -> Result<(), &'static str> {
        let trims = rest.strip_prefix("{{-").is_some_and(|tail| tail.starts_with([' ', '\t', '\r', '\n']));
        take(rest, if trims { 4 } else { 2 });
        self.text += if trims { "{{- " } else { "{{" };
        if rest.starts_with("/*") {
            let end = rest.find("*/").ok_or("unclosed comment")?;
            self.text += take(rest, end);
            return Ok(());
        }
        let tokens = tokens::read(rest, 0)?;
        let (keywords, pipeline) = tokens.split_at(tokens.iter().take_while(|token| KEYWORDS.contains(&token.text)).count());
        let keywords: Vec<&str> = keywords.iter().map(|token| token.text).collect();
        self.keywords(&keywords);
        self.pipeline(pipeline);
        // After these keywords, the first token is a template's name.
        let names = usize::from(matches!(keywords.as_slice(), ["define" | "block" | "template"]));
        if self.tracks_keys && is_complete(pipeline) && pipeline.len() > names {
            self.text += &flow(&keywords, pipeline);
        }
        self.text += match keywords.last().copied() {
            _ if !is_complete(pipeline) => "",
            Some("if" | "with") => " | _test",
            Some("range") => " | _range",
            None if !pipeline.iter().any(|token| matches!(token.text, ":=" | "=")) => " | _print",
            _ => "",
        };
        self.text.push(' ');
        Ok(())
    }

    fn keywords(&mut self, keywords: &[&str]) {
        match (keywords, self.blocks.last_mut()) {
            (["else", "with"], Some(chained)) => {
                *chained += 1;
                return self.text.push_str("else }}{{ with");
            }
            (["end"], _) => self.text += &"end }}{{ ".repeat(self.blocks.pop().unwrap_or(0)),
            (["if" | "with" | "range" | "define" | "block"], _) => self.blocks.push(0),
            _ => {}
        }
        self.text += &keywords.join(" ");
    }

    fn pipeline(&mut self, tokens: &[Token<'_>]) {
        let mut is_piped = false;
        for command in tokens.split_inclusive(|token| matches!(token.kind, Kind::Separator)) {
            let operands = command.len() - usize::from(!is_complete(command));
            if let (false, Some([Token { text: "sockaddr", .. }, Token { kind: Kind::Literal(value), .. }])) =
                (is_piped, command.get(..operands))
            {
                self.sockaddr_literals.push(String::from_utf8_lossy(value).into_owned());
            }
            let is_tracked_index = self.tracks_keys && !is_piped && command.first().is_some_and(|head| head.text == "index");
            let is_logic = command.first().is_some_and(|head| matches!(head.text, "and" | "or"));
            for (index, token) in command.iter().enumerate() {
                let is_tested = is_logic && (1..operands).contains(&index);
                if token.text != "," {
                    self.text += if is_tested { " (_test " } else { " " };
                }
                // Leave a field that is called with arguments unchanged, so that the engine rejects it.
                let is_called = index == 0 && (is_piped || operands > 1);
                // `_field` tracks its keys itself.
                let key = last_field(token).filter(|_| self.tracks_keys && !self.rewrite_fields && !is_called);
                self.text += if key.is_some() { "(" } else { "" };
                self.token(token, self.rewrite_fields && !is_called);
                self.text.extend(key.map(|key| format!(" | _key \"{key}\")")));
                if let Kind::Literal(key) = &token.kind
                    && is_tracked_index
                    && index + 1 == operands
                {
                    self.text += &format!(" | _key {}", literal(token.text, key));
                }
                self.text += if is_tested { ")" } else { "" };
                is_piped = token.text == "|";
            }
        }
    }

    fn token(&mut self, token: &Token<'_>, rewrite_fields: bool) {
        self.origins.push((self.text.len(), token.remaining));
        let should_rewrite = |chain: &str| rewrite_fields && chain.split('.').all(is_name);
        let text = match (&token.kind, token.text.split_once('.')) {
            (Kind::Group(inner, chain), _) => {
                self.text.push('(');
                self.pipeline(inner);
                match chain.strip_prefix('.').filter(|chain| should_rewrite(chain) && is_complete(inner)) {
                    Some(chain) => format!(" | _field \"{chain}\")"),
                    None => format!("){chain}"),
                }
            }
            (Kind::Literal(value), _) => literal(token.text, value),
            (_, Some(("scratch", method))) if crate::scratch::has_method(method) => format!("_scratch{method}"),
            _ if is_float(token.text) => format!("(_float {})", token.text),
            (_, Some(("", chain))) if should_rewrite(chain) => format!("(_field \"{chain}\" .)"),
            (_, Some((variable, chain))) if variable.starts_with('$') && should_rewrite(chain) => {
                format!("(_field \"{chain}\" {variable})")
            }
            _ => token.text.to_owned(),
        };
        self.text += &text;
    }
}

/// The last name of a field chain.
fn last_field<'a>(token: &Token<'a>) -> Option<&'a str> {
    let chain = match &token.kind {
        Kind::Group(_, chain) => *chain,
        Kind::Word if token.text.starts_with(['.', '$']) => token.text,
        _ => return None,
    };
    chain.rsplit_once('.').map(|(_, name)| name).filter(|name| is_name(name))
}

/// The words of a pipeline, including those in parentheses.
fn words<'a>(tokens: &[Token<'a>]) -> Vec<&'a str> {
    let of_token = |token: &Token<'a>| match &token.kind {
        Kind::Group(inner, _) => words(inner),
        Kind::Word => vec![token.text],
        Kind::Separator | Kind::Literal(_) => Vec::new(),
    };
    tokens.iter().flat_map(of_token).collect()
}

/// The call of `_flow` that ends an action.
fn flow(keywords: &[&str], pipeline: &[Token<'_>]) -> String {
    let (assigned, value) = pipeline.split_at(pipeline.iter().position(|token| matches!(token.text, ":=" | "=")).unwrap_or(0));
    let is_variable = |word: &&str| word.strip_prefix('$').is_some_and(is_name);
    let target = assigned.last().map_or(OUTPUT, |token| Some(token.text).filter(is_variable).unwrap_or_default());
    let words = words(value);
    let is_optional = !keywords.is_empty() || words.iter().any(|word| GUARDS.contains(word));
    let variables = words.iter().filter_map(|word| word.split('.').next()).filter(is_variable);
    let sources: Vec<&str> = variables.chain(["."]).filter(|_| !is_optional).collect();
    format!(" | _flow \"{target}\" \"{}\"", sources.join(" "))
}

fn is_complete(pipeline: &[Token<'_>]) -> bool {
    pipeline.last().is_some_and(|token| !matches!(token.kind, Kind::Separator))
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit()) && text.chars().all(|c| c.is_alphanumeric() || c == '_')
}

fn is_float(text: &str) -> bool {
    text.contains(['.', 'e', 'E']) && text.parse::<f64>().is_ok()
}

fn literal(source: &str, value: &[u8]) -> String {
    match (source.starts_with('\''), value, std::str::from_utf8(value)) {
        (true, [byte], _) => byte.to_string(),
        (true, _, Ok(text)) if text.chars().count() == 1 => text.chars().map(u32::from).sum::<u32>().to_string(),
        (true, ..) => "''".to_owned(),
        (false, _, Ok(text)) => {
            // Write a trailing backslash as a Unicode escape, because the engine reads `\\"` as an escaped quote.
            let (text, end) = text.strip_suffix('\\').map_or((text, ""), |text| (text, r"\U0000005C"));
            format!("\"{}{end}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
        }
        (false, _, Err(_)) => format!("(base64Decode \"{}\")", STANDARD.encode(value)),
    }
}
