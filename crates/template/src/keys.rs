//! Consul keys that are stored as variables; [`kv`] maps their names. A key's variable has one item: `value` for text, or `base64`.

use crate::{
    Delimiters,
    lookup::lookup,
    values::{Dependency, Found},
};
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use floe_model::{StringMap, variable::kv};
use std::collections::BTreeMap;

const TEXT_ITEM: &str = "value";
const BINARY_ITEM: &str = "base64";

/// The value of a key, given its variable's items.
///
/// # Errors
/// If the items are not those of a key.
pub fn decode(items: &StringMap) -> Result<Vec<u8>, &'static str> {
    match (items.len(), items.get(TEXT_ITEM), items.get(BINARY_ITEM)) {
        (1, Some(text), _) => Ok(text.clone().into_bytes()),
        (1, _, Some(encoded)) => BASE64.decode(encoded.split_whitespace().collect::<String>()).map_err(|_| "the item base64 is not Base64"),
        _ => Err("a variable below nomad/kv/ holds one Consul key: give it the single item value, or base64 for binary data"),
    }
}

/// The items for a value in Base64, as Consul's API returns it; `None` if it is not Base64.
pub fn items_from_base64(encoded: &str) -> Option<StringMap> {
    let (item, value) = match String::from_utf8(BASE64.decode(encoded).ok()?) {
        Ok(text) => (TEXT_ITEM, text),
        Err(_) => (BINARY_ITEM, encoded.to_owned()),
    };
    Some([(item.to_owned(), value)].into())
}

/// Reads one key. Servers refuse other items, so a variable without a value is only a lock, and counts as absent.
pub(crate) fn read(key: &str) -> (Dependency, Option<Vec<u8>>) {
    let dependency = Dependency::Variable(kv::path_of(key));
    match lookup(dependency.clone()) {
        Some(Found::Variable(variable)) => (dependency, decode(&variable.items).ok()),
        _ => (dependency, None),
    }
}

/// Reads all keys below `prefix`. Their names are relative to it.
pub(crate) fn read_tree(prefix: &str) -> (Dependency, BTreeMap<String, Vec<u8>>) {
    let directory = format!("{prefix}/");
    let dependency = Dependency::VariableTree(kv::path_of(&directory));
    let Some(Found::Variables(all)) = lookup(dependency.clone()) else { return (dependency, BTreeMap::new()) };
    let name = |path: &str| Some(kv::key_of(path)?.strip_prefix(&directory)?.to_owned());
    (dependency, all.iter().filter_map(|(path, variable)| Some((name(path)?, decode(&variable.items).ok()?))).collect())
}

/// The calls of key functions with a literal path, as the function and the path. This scan misses computed paths and includes branches that
/// never run, so it is good only for warnings.
pub fn literal_calls<'s>(source: &'s str, delimiters: &Delimiters) -> Vec<(&'s str, &'s str)> {
    literal_calls_of(crate::functions::for_store(crate::Store::Consul), source, delimiters)
}

/// As [`literal_calls`], for any functions.
pub fn literal_calls_of<'s>(functions: &[&str], source: &'s str, delimiters: &Delimiters) -> Vec<(&'s str, &'s str)> {
    let left = if delimiters.left.is_empty() { "{{" } else { delimiters.left.as_str() };
    let right = if delimiters.right.is_empty() { "}}" } else { delimiters.right.as_str() };
    let mut calls = Vec::new();
    for (action, _) in source.split(left).skip(1).filter_map(|rest| rest.split_once(right)) {
        let mut parts = action.split(['"', '`']);
        while let (Some(code), Some(literal)) = (parts.next(), parts.next()) {
            let function = code.trim_end().rsplit([' ', '\t', '\n', '(', '|']).next().unwrap_or_default();
            let path = literal.trim_matches('/');
            if functions.contains(&function) && !path.is_empty() {
                calls.push((function, path));
            }
        }
    }
    calls
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{RenderOptions, Store, Values, VariableItems, render};
    use std::sync::Arc;

    fn variable(encoded: &str) -> VariableItems {
        VariableItems { namespace: "default".into(), create_index: 1, modify_index: 1, items: items_from_base64(encoded).unwrap() }
    }

    fn values() -> Values {
        let all = [("app/a.b", "MQ=="), ("app/a-b", "Mg=="), ("app/db/host", "aA==")];
        let tree = all.iter().map(|(key, value)| (kv::path_of(key), variable(value))).collect();
        let found = [
            (Dependency::VariableTree("nomad/kv/app/".to_owned()), Found::Variables(Arc::new(tree))),
            (Dependency::Variable("nomad/kv/app/a~2Eb".to_owned()), Found::Variable(Arc::new(variable("MQ==")))),
            (Dependency::Variable("nomad/kv/bin".to_owned()), Found::Variable(Arc::new(variable("/u0=")))),
            (Dependency::Variable("nomad/kv/none".to_owned()), Found::Absent),
        ];
        Values { found: found.into(), ..Values::default() }
    }

    #[test]
    fn keys_come_from_variables_without_consul_or_by_choice() {
        let by_choice = Values { prefers_variable_keys: true, stores: [(Store::Consul, Vec::new())].into(), ..values() };
        for values in [values(), by_choice] {
            let rendered = |source: &str| render(source, &RenderOptions::default(), &values).unwrap();
            for (source, expected) in [
                ("{{ key `/app/a.b` }} {{ keyOrDefault `none` `x` }} {{ keyExists `none` }}", "1 x false"),
                ("{{ range ls `app/` }}{{ .Path }}={{ .Value }} {{ end }}", "app/a-b=2 app/a.b=1 "),
                ("{{ range safeTree `app` }}{{ .Key }} {{ end }}", "a-b a.b db/host "),
            ] {
                assert_eq!(rendered(source).text.as_deref(), Some(expected));
            }
            assert_eq!(rendered("{{ key `bin` }}").binary, Some(vec![0xfe, 0xed]));
            assert!(rendered("{{ key `none` }}").missing.contains(&Dependency::Variable("nomad/kv/none".to_owned())));
        }
    }

    #[test]
    fn literal_calls_are_found_only_in_actions() {
        let source = r#"key "text" {{key "a"}} {{ with (ls "/b/") }}{{ keyOrDefault `c` "key" }}{{ key (env "d") }}{{ $key "e" }}"#;
        assert_eq!(literal_calls(source, &Delimiters::default()), [("key", "a"), ("ls", "b"), ("keyOrDefault", "c")]);
    }
}
