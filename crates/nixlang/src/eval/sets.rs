//! Evaluates the bindings of sets, `let` and `with` into environments and attributes.

use std::rc::Rc;

use super::Evaluator;
use crate::error::{ErrorKind, Failure, Fallible};
use crate::heap::{ENV_BYTES, Pending, SLOT_BYTES, Thunk};
use crate::syntax::{BindValue, Bindings, ExprId, Symbol, escape_hint, nearest};
use crate::value::{Attrs, EnvId, ThunkId, Value};

impl Evaluator<'_> {
    /// Creates a child environment of `parent` whose slots are `thunks`.
    pub(super) fn new_env(&mut self, parent: EnvId, thunks: &[ThunkId], site: ExprId) -> Fallible<EnvId> {
        self.charge_memory(ENV_BYTES + thunks.len() as u64 * SLOT_BYTES, site)?;
        let env = self.heap.new_env(parent);
        for &thunk in thunks {
            self.heap.push_slot(thunk);
        }
        Ok(env)
    }

    pub(super) fn new_with_env(&mut self, namespace: ExprId, env: EnvId, site: ExprId) -> Fallible<EnvId> {
        let namespace = self.delay(namespace, env)?;
        self.new_env(env, &[namespace], site)
    }

    /// Creates the environment for recursive bindings.
    pub(super) fn bind(&mut self, bindings: &Bindings, env: EnvId, site: ExprId) -> Fallible<EnvId> {
        Ok(self.bind_fields(bindings, env, site)?.0)
    }

    /// Returns the environment in which the values are evaluated, and the static attributes.
    fn bind_fields(&mut self, bindings: &Bindings, outer: EnvId, site: ExprId) -> Fallible<(EnvId, Vec<(Symbol, ThunkId)>)> {
        // Recursive values refer to the new environment, so allocate its ID first and fill its slots below.
        self.charge_memory(ENV_BYTES + bindings.fields.len() as u64 * SLOT_BYTES, site)?;
        let env = if bindings.recursive { self.heap.new_env(outer) } else { outer };
        let mut sources = Vec::with_capacity(bindings.inherit_from.len());
        for &source in &bindings.inherit_from {
            sources.push(self.alloc(Thunk::Pending(Pending::Expr(source, env)), source)?);
        }
        let mut entries = Vec::with_capacity(bindings.fields.len());
        for &(name, value) in &bindings.fields {
            self.consume_fuel(1, site)?;
            let thunk = match value {
                BindValue::Plain(expr) if bindings.recursive => self.delay_new(expr, env)?,
                BindValue::Plain(expr) | BindValue::Inherit(expr) => self.delay(expr, outer)?,
                BindValue::InheritFrom(source, at) => {
                    let from = sources.get(source).copied();
                    let from = from.expect("invariant: lowering counts the sources of inherit");
                    self.alloc(Thunk::Pending(Pending::Select(from, name)), at)?
                }
            };
            if bindings.recursive {
                self.heap.push_slot(thunk);
            }
            entries.push((name, thunk));
        }
        Ok((env, entries))
    }

    pub(super) fn eval_set(&mut self, bindings: &Bindings, env: EnvId, site: ExprId) -> Fallible<Value> {
        self.charge_len(bindings.fields.len() + bindings.dynamic.len(), site)?;
        let (inner, mut entries) = self.bind_fields(bindings, env, site)?;
        for &(key, value) in &bindings.dynamic {
            let Some(name) = self.key_name(key, inner)? else {
                continue;
            };
            if entries.iter().any(|entry| entry.0 == name) {
                let message = format!("the attribute '{}' is already defined", self.program.name(name));
                return Err(self.error(key, message));
            }
            self.consume_bulk_fuel(entries.len(), site)?;
            entries.push((name, self.delay(value, inner)?));
        }
        if bindings.dynamic.is_empty() {
            // The entries are already in order, because lowering sorts the static fields by symbol.
            return Ok(Value::Attrs(Rc::new(Attrs::from_sorted(entries))));
        }
        Ok(Value::Attrs(Rc::new(Attrs::from_unsorted(entries))))
    }

    /// Evaluates a dynamic `${key}`. Returns `None` for null.
    fn key_name(&mut self, key: ExprId, env: EnvId) -> Fallible<Option<Symbol>> {
        match self.eval(key, env)? {
            Value::Null => Ok(None),
            Value::Str(name) => Ok(Some(self.intern(&name, key)?)),
            other => {
                let message = format!("an attribute name must be a string, got {}", other.describe());
                Err(self.error(key, message))
            }
        }
    }

    /// Looks up a name in the enclosing `with` scopes, innermost first.
    pub(super) fn with_variable(&mut self, name: Symbol, level: u32, withs: &[u32], env: EnvId, site: ExprId) -> Fallible<Value> {
        let (mut suggestion, mut has_library) = (None, false);
        for &with in withs {
            self.consume_fuel(1, site)?;
            let thunk = self.variable(env, level - with, 0, site)?;
            match self.force(thunk, site)? {
                Value::Attrs(attrs) => match attrs.get(name) {
                    Some(found) => return self.force(found, site),
                    None => {
                        suggestion = suggestion.or_else(|| self.suggest_attr(&attrs, name));
                        has_library |= self.is_library(&attrs, site)?;
                    }
                },
                other => {
                    let message = format!("'with' needs a set, got {}", other.describe());
                    return Err(self.error(self.heap.origin(thunk), message));
                }
            }
        }
        let hint = suggestion.map(|suggestion| format!("; did you mean '{suggestion}'?")).unwrap_or_default();
        let name = self.program.name(name);
        let escape = escape_hint(&name);
        let kind = if has_library && escape.is_none() { ErrorKind::Unsupported } else { ErrorKind::Evaluation };
        let message = format!("undefined variable '{name}': no enclosing 'with' binds it{hint}{}", escape.unwrap_or_default());
        Err(Failure::new(kind, self.span(site), message))
    }

    /// Suggests the attribute whose name is closest to `name`.
    pub(crate) fn suggest_attr(&self, attrs: &Attrs, name: Symbol) -> Option<String> {
        let missing = self.program.name(name);
        let names: Vec<Rc<str>> = attrs.iter().map(|(name, _)| self.program.name(name)).collect();
        nearest(&missing, names.iter().map(|name| &**name)).map(str::to_owned)
    }
}
