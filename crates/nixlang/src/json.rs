//! Conversion between values and JSON. A value that JSON cannot represent is an error that gives its path in the result.

use serde_json::{Map, Number, Value as Json};

use crate::error::{Failure, Fallible};
use crate::eval::Evaluator;
use crate::syntax::{ExprId, Span};
use crate::value::{ThunkId, Value};

/// The output bytes counted for each JSON value, in addition to any string content.
const NODE_BYTES: usize = 8;

/// Fully evaluates `root` and converts it to JSON.
pub(crate) fn render(evaluator: &mut Evaluator<'_>, root: ThunkId, site: ExprId) -> Fallible<Json> {
    let bytes_left = evaluator.limits.output_bytes;
    Renderer { evaluator, path: Vec::new(), bytes_left }.thunk(root, site)
}

enum PathSegment {
    Name(std::rc::Rc<str>),
    Index(usize),
}

struct Renderer<'r, 'a> {
    evaluator: &'r mut Evaluator<'a>,
    path: Vec<PathSegment>,
    bytes_left: usize,
}

impl Renderer<'_, '_> {
    fn thunk(&mut self, thunk: ThunkId, site: ExprId) -> Fallible<Json> {
        let value = self.evaluator.force(thunk, site);
        let value = match value {
            Ok(value) => value,
            Err(failure) if self.path.is_empty() => return Err(failure),
            Err(failure) => {
                let origin = self.evaluator.span(self.evaluator.heap.origin(thunk));
                return Err(failure.with_frame(origin, || format!("while rendering {}", self.path_string())));
            }
        };
        self.value(value, thunk)
    }

    fn value(&mut self, value: Value, thunk: ThunkId) -> Fallible<Json> {
        let site = self.evaluator.heap.origin(thunk);
        match value {
            Value::Null => self.charge_output(NODE_BYTES, site).map(|()| Json::Null),
            Value::Bool(value) => self.charge_output(NODE_BYTES, site).map(|()| Json::Bool(value)),
            Value::Int(int) => self.charge_output(NODE_BYTES, site).map(|()| Json::from(int)),
            Value::Float(float) => self.float(float, site),
            Value::Str(text) => {
                self.charge_output(NODE_BYTES + text.len(), site)?;
                self.evaluator.consume_bulk_fuel(text.len(), site)?;
                Ok(Json::String(text.to_string()))
            }
            Value::List(items) => self.nested(site, |renderer| renderer.list(&items, site)),
            Value::Attrs(_) => self.nested(site, |renderer| renderer.set(value, site)),
            Value::Path(_) => {
                let hint = "a path has no JSON form: use builtins.readFile for its text, or write it as a string";
                Err(self.error(self.evaluator.span(site), hint))
            }
            Value::Lambda(lambda, _) => Err(self.error(lambda.span, "a function has no JSON form")),
            Value::Builtin(_) | Value::Partial(_) => Err(self.error(self.evaluator.span(site), "a function has no JSON form")),
        }
    }

    fn float(&mut self, float: f64, site: ExprId) -> Fallible<Json> {
        self.charge_output(NODE_BYTES, site)?;
        match Number::from_f64(float) {
            Some(number) => Ok(Json::Number(number)),
            None => Err(self.error(self.evaluator.span(site), &format!("the float {float} has no JSON form"))),
        }
    }

    fn list(&mut self, items: &[ThunkId], site: ExprId) -> Fallible<Json> {
        let mut rendered = Vec::new();
        for (index, &item) in items.iter().enumerate() {
            self.path.push(PathSegment::Index(index));
            rendered.push(self.thunk(item, site)?);
            self.path.pop();
        }
        Ok(Json::Array(rendered))
    }

    /// As in Nix, a set with `__toString` or `outPath` is rendered as that attribute's result.
    fn set(&mut self, value: Value, site: ExprId) -> Fallible<Json> {
        if let Some(text) = self.evaluator.coerce_set(&value, site)? {
            let text = self.evaluator.alloc_value(text, site)?;
            return self.thunk(text, site);
        }
        let Value::Attrs(attrs) = value else {
            return Ok(Json::Null);
        };
        let mut rendered = Map::new();
        for (name, thunk) in self.evaluator.sorted(&attrs, site)? {
            self.charge_output(name.len(), site)?;
            self.path.push(PathSegment::Name(std::rc::Rc::clone(&name)));
            rendered.insert(name.to_string(), self.thunk(thunk, site)?);
            self.path.pop();
        }
        Ok(Json::Object(rendered))
    }

    fn nested(&mut self, site: ExprId, inner: impl FnOnce(&mut Self) -> Fallible<Json>) -> Fallible<Json> {
        let max = self.evaluator.limits.output_depth;
        if self.path.len() >= max as usize {
            let message = format!("{} is nested more than {max} deep (limit output_depth)", self.path_string());
            return Err(self.evaluator.limit_error(site, message));
        }
        self.charge_output(NODE_BYTES, site)?;
        // Also count this as evaluation depth: following `outPath` does not extend the path, and `toJSON` can be called within the value
        // being rendered.
        self.evaluator.enter(site)?;
        let rendered = inner(self);
        self.evaluator.leave();
        rendered
    }

    fn charge_output(&mut self, bytes: usize, site: ExprId) -> Fallible<()> {
        self.evaluator.consume_fuel(1, site)?;
        match self.bytes_left.checked_sub(bytes) {
            Some(left) => {
                self.bytes_left = left;
                Ok(())
            }
            None => {
                let max = self.evaluator.limits.output_bytes;
                Err(self.evaluator.limit_error(site, format!("the result has more than {max} bytes (limit output_bytes)")))
            }
        }
    }

    fn error(&self, span: Span, message: &str) -> Box<Failure> {
        let message = if self.path.is_empty() { message.into() } else { format!("{}: {message}", self.path_string()) };
        Failure::new(crate::error::ErrorKind::Evaluation, span, message)
    }

    /// The current path in the result, such as `groups[0].count`.
    fn path_string(&self) -> String {
        let mut path_string = String::new();
        for segment in &self.path {
            match segment {
                PathSegment::Name(name) if path_string.is_empty() => path_string.push_str(name),
                PathSegment::Name(name) => {
                    path_string.push('.');
                    path_string.push_str(name);
                }
                PathSegment::Index(index) => path_string.push_str(&format!("[{index}]")),
            }
        }
        if path_string.is_empty() { "the result".into() } else { path_string }
    }
}

/// Converts JSON to a value. `serde_json` limits the nesting of what it parses, which bounds this recursion. The depth is also counted,
/// which covers caller-supplied arguments.
pub(crate) fn to_value(evaluator: &mut Evaluator<'_>, json: Json, site: ExprId) -> Fallible<Value> {
    evaluator.consume_fuel(1, site)?;
    match json {
        Json::Null => Ok(Value::Null),
        Json::Bool(flag) => Ok(Value::Bool(flag)),
        Json::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(int), _) => Ok(Value::Int(int)),
            (None, Some(float)) if !number.is_u64() => Ok(Value::Float(float)),
            _ => Err(evaluator.error(site, format!("the number {number} does not fit into 64 bits"))),
        },
        Json::String(text) => evaluator.string(&text, site),
        Json::Array(items) => {
            let mut thunks = Vec::with_capacity(items.len());
            for item in items {
                thunks.push(nested(evaluator, item, site)?);
            }
            evaluator.list(thunks, site)
        }
        Json::Object(entries) => {
            let mut attrs = Vec::with_capacity(entries.len());
            for (name, item) in entries {
                attrs.push((evaluator.intern(&name, site)?, nested(evaluator, item, site)?));
            }
            evaluator.attrs(attrs, site)
        }
    }
}

fn nested(evaluator: &mut Evaluator<'_>, json: Json, site: ExprId) -> Fallible<ThunkId> {
    let value = evaluator.nested(site, |evaluator| to_value(evaluator, json, site))?;
    evaluator.alloc_value(value, site)
}
