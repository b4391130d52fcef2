//! `scratch`, a key-value store that lasts for one rendering. [`crate::rewrite`] turns its methods into the functions of this module.

use crate::{
    lookup::{expect_args, fail, map, string_arg},
    sprig::checked_size,
    text::check_size,
};
use gtmpl_ng::{Func, FuncError, Value};
use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
};

type FuncResult = Result<Value, FuncError>;

/// The methods, each with the prefix `_scratch`.
pub(crate) const ALL: &[(&str, Func)] = &[
    ("_scratchKey", |args| read("scratch.Key", args, |value| Value::from(value.is_some()))),
    ("_scratchGet", |args| read("scratch.Get", args, |value| value.cloned().unwrap_or(Value::NoValue))),
    ("_scratchMapValues", |args| read("scratch.MapValues", args, sorted_values)),
    ("_scratchSet", |args| write("scratch.Set", args, 2, Existing::Replace)),
    ("_scratchSetX", |args| write("scratch.SetX", args, 2, Existing::Keep)),
    ("_scratchMapSet", |args| write("scratch.MapSet", args, 3, Existing::Replace)),
    ("_scratchMapSetX", |args| write("scratch.MapSetX", args, 3, Existing::Keep)),
];

/// What a write does to a value that is already there.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Replace,
    Keep,
}

#[derive(Default)]
struct Scratch {
    values: HashMap<String, Value>,
    /// The approximate size of all keys and values.
    bytes: usize,
}

thread_local! {
    static SCRATCH: RefCell<Scratch> = RefCell::default();
}

/// Runs a rendering with an empty store, and drops its values afterwards.
pub(crate) fn scope<T>(render: impl FnOnce() -> T) -> T {
    SCRATCH.take();
    let result = render();
    SCRATCH.take();
    result
}

pub(crate) fn has_method(method: &str) -> bool {
    ALL.iter().any(|(name, _)| name.strip_prefix("_scratch") == Some(method))
}

fn read(name: &str, args: &[Value], convert: fn(Option<&Value>) -> Value) -> FuncResult {
    expect_args(name, args, 1)?;
    let key = string_arg(name, args, 0)?;
    Ok(SCRATCH.with_borrow(|scratch| convert(scratch.values.get(&key))))
}

fn sorted_values(value: Option<&Value>) -> Value {
    let Some(Value::Map(entries) | Value::Object(entries)) = value else { return Value::Array(Vec::new()) };
    Value::Array(entries.iter().collect::<BTreeMap<_, _>>().into_values().cloned().collect())
}

/// Stores the last of `count` arguments: `KEY VALUE`, or `KEY MAP_KEY VALUE`. Returns an empty string.
fn write(name: &str, args: &[Value], count: usize, existing: Existing) -> FuncResult {
    expect_args(name, args, count)?;
    let map_name = (count == 3).then(|| string_arg(name, args, 0)).transpose()?;
    let (key, value) = (string_arg(name, args, count - 2)?, args.last().cloned().unwrap_or(Value::Nil));
    let (key_bytes, value_bytes) = (key.len(), checked_size(name, &value)?);
    SCRATCH.with_borrow_mut(|Scratch { values, bytes }| {
        let entries = match map_name {
            None => values,
            Some(map_name) => {
                *bytes += if values.contains_key(&map_name) { 0 } else { map_name.len() + size_of::<Value>() };
                match values.entry(map_name).or_insert_with(|| map(HashMap::new())) {
                    Value::Map(entries) | Value::Object(entries) => entries,
                    _ => return fail(format!("{name}: the key holds a value that is not a map")),
                }
            }
        };
        if existing == Existing::Replace || !entries.contains_key(&key) {
            let freed = entries.insert(key, value).map_or(Ok(0), |old| checked_size(name, &old).map(|size| size + key_bytes))?;
            *bytes = (*bytes + key_bytes + value_bytes).saturating_sub(freed);
        }
        check_size(name, *bytes).map(|()| Value::from(""))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::{RenderOptions, Values, render};

    fn run(source: &str) -> Result<String, String> {
        render(source, &RenderOptions::default(), &Values::default()).map(|output| output.text.unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn values_last_for_one_rendering() {
        assert_eq!(
            run(r#"{{ scratch.Set "n" 1 }}{{ 2 | scratch.SetX "n" }}{{ scratch.Get "n" }} {{ scratch.Key "n" }}"#).unwrap(),
            "1 true"
        );
        assert_eq!(run(r#"{{ scratch.Key "n" }}"#).unwrap(), "false");
        let source = r#"{{ scratch.MapSet "m" "b" 2 }}{{ scratch.MapSet "m" "a" 1 }}{{ scratch.MapSetX "m" "a" 3 }}"#;
        assert_eq!(run(&format!(r#"{source}{{{{ scratch.MapValues "m" }}}} {{{{ (scratch.Get "m").b }}}}"#)).unwrap(), "[1 2] 2");
        assert!(run(r#"{{ scratch.Set "n" 1 }}{{ scratch.MapSet "n" "a" 1 }}"#).unwrap_err().contains("not a map"));
        assert!(run("{{ $s := scratch }}").unwrap_err().contains("call its methods directly"));
    }

    #[test]
    fn size_and_depth_are_bounded() {
        let fill = |key: &str| run(&format!(r#"{{{{ range 5 }}}}{{{{ scratch.Set {key} (sprig_repeat 1000000 "x") }}}}{{{{ end }}}}"#));
        assert!(fill(r#""same""#).is_ok());
        assert!(fill("(print .)").unwrap_err().contains("more than"));
        assert!(run(r#"{{ range 100 }}{{ scratch.MapSet "m" "k" (scratch.Get "m") }}{{ end }}"#).unwrap_err().contains("levels deep"));
    }
}
