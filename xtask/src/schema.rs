//! Extracts the serialized shape of stored types from source text: one line for each field or variant.
//!
//! It works on tokens, so it also sees private types and those declared in `wire!` and `string_enum!`. A type name is looked up in the file
//! that uses it, then in that file's crate, then in the crates that the caller lists. Manual `Serialize` implementations are not analyzed.

use std::collections::BTreeSet;
use std::str::FromStr;

use anyhow::{Result, anyhow, ensure};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// A struct, enum or type alias.
#[derive(Debug)]
struct Definition {
    /// The source file's path, relative to `crates/`.
    file: String,
    name: String,
    is_serialized: bool,
    members: Vec<String>,
    referenced_names: BTreeSet<String>,
}

impl Definition {
    fn krate(&self) -> &str {
        self.file.split('/').next().unwrap_or_default()
    }
}

/// The type definitions of some source files.
#[derive(Debug, Default)]
pub(crate) struct Types(Vec<Definition>);

impl Types {
    /// Adds the definitions of one file, whose path is relative to `crates/`.
    pub(crate) fn add(&mut self, file: &str, source: &str) -> Result<()> {
        let stream = TokenStream::from_str(source).map_err(|error| anyhow!("{file}: {error}"))?;
        self.walk(file, source, stream, false);
        Ok(())
    }

    fn walk(&mut self, file: &str, source: &str, stream: TokenStream, in_macro: bool) {
        let tokens: Vec<TokenTree> = stream.into_iter().collect();
        for item in tokens.split_inclusive(|token| is_punct(token, ';') || braced_tokens(token).is_some()) {
            let keyword = item.iter().position(|token| ["struct", "enum", "type"].iter().any(|word| is_ident(token, word)));
            if let Some((head, [keyword, TokenTree::Ident(name), body @ ..])) = keyword.map(|at| item.split_at(at)) {
                let is_serialized = in_macro
                    || is_ident(keyword, "type")
                    || identifiers(head).contains("Serialize")
                    || source.contains(&format!("Serialize for {name} "));
                let mut members = body.last().and_then(braced_tokens).map_or_else(|| vec![render(body)], split_members);
                members.push(render(head));
                members.retain(|member| !member.is_empty());
                let referenced_names = if is_ident(keyword, "enum") { payload_identifiers(body) } else { identifiers(body) };
                self.0.push(Definition { file: file.to_owned(), name: name.to_string(), is_serialized, members, referenced_names });
            } else if let [.., bang, TokenTree::Group(arguments)] = item
                && is_punct(bang, '!')
            {
                self.walk(file, source, arguments.stream(), true);
            }
        }
    }

    /// The members (fields and variants) of all types reachable from `roots`. A root is `crate::Type`, or a file, which stands for all its
    /// serialized types. `crates` lists the other crates in which type names are looked up.
    pub(crate) fn reachable(&self, roots: &[&str], crates: &[&str]) -> Result<BTreeSet<String>> {
        let mut pending = Vec::new();
        for root in roots {
            let before = pending.len();
            pending.extend(self.0.iter().filter(|d| (d.file == *root && d.is_serialized) || format!("{}::{}", d.krate(), d.name) == *root));
            ensure!(pending.len() > before, "{root} is gone: update the roots in xtask/src/formats.rs");
        }
        let (mut seen, mut lines) = (BTreeSet::new(), BTreeSet::new());
        while let Some(next) = pending.pop() {
            if seen.insert((&next.file, &next.name)) {
                lines.extend(next.members.iter().map(|member| format!("{}::{} {member}", next.krate(), next.name)));
                pending.extend(next.referenced_names.iter().flat_map(|name| self.resolve(next, name, crates)));
            }
        }
        Ok(lines)
    }

    fn resolve(&self, from: &Definition, name: &str, crates: &[&str]) -> Vec<&Definition> {
        let visible = |d: &&Definition| d.is_serialized && d.name == name && (d.krate() == from.krate() || crates.contains(&d.krate()));
        let distance = |d: &Definition| (d.krate() != from.krate(), d.file != from.file);
        let nearest = self.0.iter().filter(visible).map(distance).min();
        self.0.iter().filter(visible).filter(|d| Some(distance(d)) == nearest).collect()
    }
}

fn is_punct(token: &TokenTree, expected: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == expected)
}

fn is_ident(token: &TokenTree, expected: &str) -> bool {
    matches!(token, TokenTree::Ident(ident) if ident == expected)
}

fn is_visibility_scope(token: &TokenTree) -> bool {
    group_tokens(token).first().is_some_and(|first| ["crate", "super", "in"].iter().any(|word| is_ident(first, word)))
}

fn braced_tokens(token: &TokenTree) -> Option<Vec<TokenTree>> {
    matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Brace).then(|| group_tokens(token))
}

fn group_tokens(token: &TokenTree) -> Vec<TokenTree> {
    if let TokenTree::Group(group) = token { group.stream().into_iter().collect() } else { Vec::new() }
}

fn identifiers(tokens: &[TokenTree]) -> BTreeSet<String> {
    let collect = |token: &TokenTree| {
        if let TokenTree::Ident(ident) = token { [ident.to_string()].into() } else { identifiers(&group_tokens(token)) }
    };
    tokens.iter().flat_map(collect).collect()
}

/// The identifiers in an enum's body without the names of its variants, which are not types.
fn payload_identifiers(body: &[TokenTree]) -> BTreeSet<String> {
    body.iter().flat_map(group_tokens).flat_map(|token| identifiers(&group_tokens(&token))).collect()
}

/// Splits a struct or enum body into one line for each field or variant, and for each field of a struct variant.
fn split_members(body: Vec<TokenTree>) -> Vec<String> {
    let mut depth = 0;
    let members = body.split(|token| {
        depth += i32::from(is_punct(token, '<')) - i32::from(is_punct(token, '>'));
        depth == 0 && is_punct(token, ',')
    });
    let lines = |member: &[TokenTree]| match member.split_last().and_then(|(last, head)| Some((braced_tokens(last)?, render(head)))) {
        Some((fields, variant)) => split_members(fields).iter().map(|field| format!("{variant} {{ {field} }}")).collect(),
        None => vec![render(member)],
    };
    members.filter(|member| !member.is_empty()).flat_map(lines).collect()
}

/// Renders tokens as text, omitting visibility, module paths, and attributes that do not affect serialization.
fn render(mut tokens: &[TokenTree]) -> String {
    let (mut text, mut attributes) = (String::new(), String::new());
    loop {
        tokens = match tokens {
            [] => return format!("{}{attributes}", text.trim_end_matches([',', ';', ' '])).trim().to_owned(),
            [hash, bang, _, rest @ ..] if is_punct(hash, '#') && is_punct(bang, '!') => rest,
            [hash, attribute, rest @ ..] if is_punct(hash, '#') => {
                let attribute = group_tokens(attribute);
                if attribute.first().is_some_and(|name| is_ident(name, "serde") || is_ident(name, "default")) {
                    attributes += &format!(" #[{}]", render(&attribute));
                }
                rest
            }
            [word, scope, rest @ ..] if is_ident(word, "pub") && is_visibility_scope(scope) => rest,
            [word, rest @ ..] if is_ident(word, "pub") => rest,
            [TokenTree::Ident(_), one, two, rest @ ..] if is_punct(one, ':') && is_punct(two, ':') => rest,
            [token, rest @ ..] => {
                text += &match token {
                    TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket => format!("[{}]", render(&group_tokens(token))),
                    TokenTree::Group(_) => format!("({})", render(&group_tokens(token))),
                    TokenTree::Ident(_) if text.ends_with('"') => format!(" {token}"),
                    _ if is_punct(token, ':') || is_punct(token, ',') => format!("{token} "),
                    _ => token.to_string(),
                };
                rest
            }
        };
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn stored_members_are_found_across_crates_and_macros() {
        let mut types = Types::default();
        let state = r#"//! Docs.
            #[derive(Serialize)] #[serde(tag = "t")]
            pub(in crate::a) enum Command { /** Docs. */ Put { job: Box<model::Job>, #[serde(default)] at: Map<u8, u8>, }, Unrelated }
            #[derive(Serialize)] struct Unrelated { a: u8 }"#;
        types.add("state/src/a.rs", state).unwrap();
        types
            .add("model/src/a.rs", r#"wire! { pub struct Job { "Type" kind: Kind } } string_enum! { pub enum Kind { A = "a" } }"#)
            .unwrap();
        let expected = [
            r#"model::Job "Type" kind: Kind"#,
            r#"model::Kind A="a""#,
            r#"state::Command #[serde(tag="t")]"#,
            "state::Command Put { at: Map<u8, u8> #[serde(default)] }",
            "state::Command Put { job: Box<Job> }",
            "state::Command Unrelated",
        ];
        assert_eq!(Vec::from_iter(types.reachable(&["state::Command"], &["model"]).unwrap()), expected);
        assert!(types.reachable(&["state::Renamed"], &[]).is_err());
    }
}
