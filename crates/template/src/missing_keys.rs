//! Finds the missing keys that reach a template's output. A key that is only tested, or that has a default, is optional.
//!
//! [`crate::rewrite`] pipes each field to `_key` and each action to `_flow`. Both return their input unchanged. Only names that are written
//! in the template are recorded, because a computed one may be a secret.

use crate::{items, lookup::string_arg};
use gtmpl_ng::{FuncError, Value};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

/// The functions that make the keys of their action optional.
pub(crate) const GUARDS: [&str; 9] = ["or", "and", "not", "eq", "ne", "sprig_default", "sprig_coalesce", "sprig_ternary", "sprig_empty"];
/// The target of an action that prints its value.
pub(crate) const OUTPUT: &str = "output";

#[derive(Default)]
struct Misses {
    /// The keys that the current action has missed.
    current: BTreeSet<String>,
    /// The missed keys by where their values went: a variable, or [`OUTPUT`].
    targets: BTreeMap<String, BTreeSet<String>>,
}

thread_local! {
    static MISSES: RefCell<Misses> = RefCell::default();
}

/// Runs a rendering, and also returns the missing keys in its output.
pub(crate) fn scope<T>(render: impl FnOnce() -> T) -> (T, BTreeSet<String>) {
    MISSES.take();
    let result = render();
    (result, MISSES.take().targets.remove(OUTPUT).unwrap_or_default())
}

pub(crate) fn record(key: &str) {
    MISSES.with_borrow_mut(|misses| misses.current.insert(key.to_owned()));
}

/// `_key NAME VALUE`.
pub(crate) fn key(args: &[Value]) -> Result<Value, FuncError> {
    let value = args.get(1).cloned().unwrap_or(Value::NoValue);
    if matches!(value, Value::NoValue | Value::Nil) || items::is_zero(&value) {
        record(&string_arg("_key", args, 0)?);
    }
    Ok(value)
}

/// `_flow TARGET SOURCES VALUE` ends an action. Its sources are the variables that it reads, and `.` for its own fields.
pub(crate) fn flow(args: &[Value]) -> Result<Value, FuncError> {
    let (target, sources) = (string_arg("_flow", args, 0)?, string_arg("_flow", args, 1)?);
    MISSES.with_borrow_mut(|Misses { current, targets }| {
        let own = std::mem::take(current);
        let sources = sources.split_whitespace().filter_map(|source| if source == "." { Some(&own) } else { targets.get(source) });
        let keys: BTreeSet<String> = sources.flatten().cloned().collect();
        if target == OUTPUT {
            targets.entry(target).or_default().extend(keys);
        } else {
            targets.insert(target, keys);
        }
    });
    Ok(args.get(2).cloned().unwrap_or(Value::NoValue))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::{Dependency, Found, RenderOptions, Values, VariableItems, VaultRequest, render};
    use serde_json::json;
    use std::sync::Arc;

    /// Template bodies for a map that has only the key `a`, and whether `b` is reported.
    const CASES: [(&str, bool); 16] = [
        ("{{ .a }} {{ index . `a` }}", false),
        ("{{ .b }}", true),
        ("{{- .b | toJSON -}}", true),
        ("{{ printf `%v:%v` .a .b }}", true),
        ("{{ index . `b` | toJSON }}", true),
        ("{{ $m := . }}{{ toJSON $m.b }} {{ ($m).b }}", true),
        ("{{ $v := .b }}{{ if .a }}{{ $v }}{{ end }}", true),
        ("{{ $v := .b }}{{ .a }}{{ if $v }}{{ $v }}{{ end }}", false),
        ("{{ $v := .b }}{{ $v = 1.5 }}{{ $v }}", false),
        ("{{ if .b }}{{ .b }}{{ else if .c }}{{ end }}{{ .a }}", false),
        ("{{ with $v := .b }}{{ $v }}{{ else with .a }}{{ . }}{{ end }}", false),
        ("{{ or .b `x` }}{{ .a }}", false),
        ("{{ toJSON (.b | sprig_default `x`) }}", false),
        ("{{ range $k, $v := . }}{{ $k }}={{ $v }}{{ end }}", false),
        ("{{ if false }}{{ $v := .b }}{{ end }}{{ $v := .b }}{{ range $k, $v := . }}{{ $v }}{{ end }}", false),
        ("{{ block `t` .b }}{{ 1 }}{{ end }}{{ template `t` }}", false),
    ];

    fn run(map: &str, body: &str) -> (String, Vec<String>) {
        let items = [("a".to_owned(), "1".to_owned())].into();
        let variable = VariableItems { namespace: "default".into(), create_index: 1, modify_index: 1, items };
        let found = [
            (Dependency::Variable("v".to_owned()), Found::Variable(Arc::new(variable))),
            (Dependency::Vault(VaultRequest::read("v").unwrap()), Found::Vault(Arc::new(json!({ "data": { "a": "1" } })))),
        ];
        let values = Values { found: found.into(), has_vault_token: true, ..Values::default() };
        let rendered = render(&format!("{{{{ with {map} }}}}{body}{{{{ end }}}}"), &RenderOptions::default(), &values).unwrap();
        (rendered.text.unwrap(), rendered.missing_keys.into_iter().collect())
    }

    #[test]
    fn only_keys_that_reach_the_output_are_reported() {
        for (body, is_reported) in CASES {
            for map in ["nomadVar `v`", "(secret `v`).Data"] {
                assert_eq!(run(map, body).1, Vec::from_iter(is_reported.then_some("b")), "{map}: {body}");
            }
        }
        assert_eq!(run("nomadVar `v`", "<{{ .b.Value }}{{ index . .a }}>"), ("<>".to_owned(), vec!["b".to_owned()]));
    }

    #[test]
    fn tracking_does_not_change_the_output() {
        for (body, _) in CASES {
            assert_eq!(run("(secret `v`).Data", body).0, run(r#"parseJSON `{"a":"1"}`"#, body).0, "{body}");
        }
    }
}
