//! Built-in functions: the calling convention and the lookup tables. [`unsupported`] lists the Nix builtins that this evaluator does not
//! support.

mod attrs;
mod control;
mod library;
mod lists;
mod numbers;
mod posix;
mod strings;
mod toml;
mod types;
mod unsupported;
mod versions;

use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) use library::{LIBRARY_SOURCE, library_primitives};
pub(crate) use unsupported::{unsupported_global, unsupported_message};

use crate::error::{Failure, Fallible};
use crate::eval::{Evaluator, NO_SITE};
use crate::heap::{Pending, Thunk};
use crate::syntax::ExprId;
use crate::value::{Attrs, ThunkId, Value};

type BuiltinFn = fn(&mut Evaluator<'_>, &Call<'_>) -> Fallible<Value>;

/// A function implemented in Rust. It runs once it has `arity` arguments.
#[derive(Debug)]
pub(crate) struct Builtin {
    /// The qualified name, such as `builtins.map`.
    pub(crate) name: &'static str,
    pub(crate) arity: usize,
    pub(crate) run: BuiltinFn,
}

const fn builtin(name: &'static str, arity: usize, run: BuiltinFn) -> Builtin {
    Builtin { name, arity, run }
}

impl Builtin {
    /// The name without its `builtins.` or `lib.` prefix.
    fn short_name(&self) -> &'static str {
        self.name.split_once('.').map_or(self.name, |(_, name)| name)
    }
}

/// A call of a built-in function, with exactly as many arguments as its arity.
pub(crate) struct Call<'a> {
    pub(crate) name: &'static str,
    pub(crate) args: &'a [ThunkId],
    pub(crate) site: ExprId,
}

impl Call<'_> {
    /// The unevaluated argument at the 0-based `index`.
    fn arg(&self, index: usize) -> ThunkId {
        *self.args.get(index).expect("invariant: a built-in function runs with `arity` arguments")
    }

    fn value(&self, evaluator: &mut Evaluator<'_>, index: usize) -> Fallible<Value> {
        evaluator.force(self.arg(index), self.site)
    }

    fn int(&self, evaluator: &mut Evaluator<'_>, index: usize) -> Fallible<i64> {
        match self.value(evaluator, index)? {
            Value::Int(int) => Ok(int),
            other => Err(self.type_error(evaluator, index, "an integer", &other)),
        }
    }

    fn str(&self, evaluator: &mut Evaluator<'_>, index: usize) -> Fallible<Rc<str>> {
        match self.value(evaluator, index)? {
            Value::Str(text) => Ok(text),
            set @ Value::Attrs(_) => evaluator.coerce_strict(set, self.site),
            other => Err(self.type_error(evaluator, index, "a string", &other)),
        }
    }

    fn list(&self, evaluator: &mut Evaluator<'_>, index: usize) -> Fallible<Rc<[ThunkId]>> {
        match self.value(evaluator, index)? {
            Value::List(items) => Ok(items),
            other => Err(self.type_error(evaluator, index, "a list", &other)),
        }
    }

    fn attrs(&self, evaluator: &mut Evaluator<'_>, index: usize) -> Fallible<Rc<Attrs>> {
        match self.value(evaluator, index)? {
            Value::Attrs(attrs) => Ok(attrs),
            other => Err(self.type_error(evaluator, index, "a set", &other)),
        }
    }

    /// Calls the predicate in argument `index` with `args`. The result must be a Boolean.
    fn predicate(&self, evaluator: &mut Evaluator<'_>, index: usize, args: &[ThunkId]) -> Fallible<bool> {
        match evaluator.call_with(self.arg(index), args, self.site)? {
            Value::Bool(value) => Ok(value),
            other => {
                let message = format!("{}: the function must give a Boolean, gave {}", self.name, other.describe());
                Err(evaluator.error(self.site, message))
            }
        }
    }

    fn type_error(&self, evaluator: &Evaluator<'_>, index: usize, expected: &str, got: &Value) -> Box<Failure> {
        let got = got.describe();
        self.error(evaluator, format!("argument {} must be {expected}, got {got}", index + 1))
    }

    fn error(&self, evaluator: &Evaluator<'_>, message: impl std::fmt::Display) -> Box<Failure> {
        evaluator.error(self.site, format!("{}: {message}", self.name))
    }
}

/// The names that are bound without `builtins.`, besides `true`, `false` and `null`.
const GLOBAL_NAMES: [&str; 10] =
    ["fromTOML", "map", "toString", "throw", "abort", "import", "removeAttrs", "baseNameOf", "dirOf", "isNull"];

fn all_builtins() -> impl Iterator<Item = &'static Builtin> {
    [
        attrs::FUNCTIONS,
        control::FUNCTIONS,
        lists::FUNCTIONS,
        numbers::FUNCTIONS,
        strings::FUNCTIONS,
        toml::FUNCTIONS,
        types::FUNCTIONS,
        versions::FUNCTIONS,
    ]
    .into_iter()
    .flatten()
}

/// Builds the global scope, including `builtins`.
pub(crate) fn globals(evaluator: &mut Evaluator<'_>) -> Fallible<BTreeMap<&'static str, Value>> {
    let constants = [("true", Value::Bool(true)), ("false", Value::Bool(false)), ("null", Value::Null)];
    let mut globals = BTreeMap::from(constants.clone());
    let mut entries = Vec::new();
    for (name, value) in constants {
        entries.push((evaluator.intern(name, NO_SITE)?, evaluator.alloc_value(value, NO_SITE)?));
    }
    let version = evaluator.alloc_value(Value::Int(LANGUAGE_VERSION), NO_SITE)?;
    entries.push((evaluator.intern("langVersion", NO_SITE)?, version));
    for function in all_builtins() {
        let name = function.short_name();
        if GLOBAL_NAMES.contains(&name) {
            globals.insert(name, Value::Builtin(function));
        }
        let thunk = evaluator.alloc_value(Value::Builtin(function), NO_SITE)?;
        entries.push((evaluator.intern(name, NO_SITE)?, thunk));
    }
    for &name in unsupported::NAMES {
        let short = name.split_once('.').map_or(name, |(_, short)| short);
        let thunk = evaluator.alloc(Thunk::Pending(Pending::Unsupported(name)), NO_SITE)?;
        entries.push((evaluator.intern(short, NO_SITE)?, thunk));
    }
    globals.insert("builtins", evaluator.attrs(entries, NO_SITE)?);
    Ok(globals)
}

/// `builtins.langVersion`, as in Nix 2.3 and later.
const LANGUAGE_VERSION: i64 = 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builtin_names_are_unique() {
        let mut names: Vec<&str> = all_builtins().map(|function| function.name).collect();
        names.extend(unsupported::NAMES);
        names.sort_unstable();
        let count = names.len();
        names.dedup();
        assert_eq!(names.len(), count);
        for global in GLOBAL_NAMES {
            assert!(names.contains(&format!("builtins.{global}").as_str()), "{global}");
        }
    }
}
