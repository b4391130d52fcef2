//! Evaluates an expression against an object.

use super::{
    BYTES_PER_STEP, MAX_STEPS, SpannedError,
    expression::{Base, Bindings, Expression, Literal, Quantifier, Selector, Test},
    pattern::Pattern,
};
use crate::query::parse_bool;
use serde_json::{Number, Value};

/// Evaluates `root`, whose source is `text`, against `object`. Steps are deducted from `steps_left`.
pub(super) fn evaluate(root: &Expression, text: &str, object: &Value, steps_left: &mut u64) -> Result<bool, SpannedError> {
    Evaluation { text, object, frames: Vec::new(), steps_left }.expression(root)
}

/// The value that a selector resolves to.
#[derive(Clone, Copy)]
enum Resolved<'v> {
    Value(&'v Value),
    /// An object key bound by `any` or `all`.
    Key(&'v str),
    /// A list index bound by `any` or `all`.
    Index(usize),
    Nothing,
}

struct Evaluation<'a, 'v> {
    text: &'a str,
    object: &'v Value,
    /// Bindings of the enclosing `any` and `all` bodies, outermost first.
    frames: Vec<[Resolved<'v>; 2]>,
    steps_left: &'a mut u64,
}

impl<'v> Evaluation<'_, 'v> {
    fn expression(&mut self, expression: &Expression) -> Result<bool, SpannedError> {
        match expression {
            Expression::And(parts) => self.short_circuit(parts, false),
            Expression::Or(parts) => self.short_circuit(parts, true),
            Expression::Not(inner) => Ok(!self.expression(inner)?),
            Expression::Match { selector, test } => self.test(selector, test),
            Expression::Each { quantifier, over: collection, names, body } => self.each(*quantifier, collection, *names, body),
        }
    }

    /// Evaluates `parts` in order, stopping at the first whose result is `stop_on`.
    fn short_circuit(&mut self, parts: &[Expression], stop_on: bool) -> Result<bool, SpannedError> {
        for part in parts {
            if self.expression(part)? == stop_on {
                return Ok(stop_on);
            }
        }
        Ok(!stop_on)
    }

    fn each(&mut self, quantifier: Quantifier, collection: &Selector, names: Bindings, body: &Expression) -> Result<bool, SpannedError> {
        let stop_on = quantifier == Quantifier::Any;
        let frames: Box<dyn Iterator<Item = [Resolved<'v>; 2]>> = match (self.resolve(collection), names) {
            (Resolved::Nothing, _) => return Ok(!stop_on),
            (Resolved::Value(Value::Array(items)), Bindings::One) => {
                Box::new(items.iter().map(|v| [Resolved::Value(v), Resolved::Nothing]))
            }
            (Resolved::Value(Value::Array(items)), Bindings::Two) => {
                Box::new(items.iter().enumerate().map(|(i, v)| [Resolved::Index(i), Resolved::Value(v)]))
            }
            (Resolved::Value(Value::Object(map)), _) => Box::new(map.iter().map(|(k, v)| [Resolved::Key(k), Resolved::Value(v)])),
            (other, _) => return Err(self.type_error(collection, other, "any and all require a list or an object")),
        };
        for frame in frames {
            self.spend(1, collection)?;
            self.frames.push(frame);
            let result = self.expression(body);
            self.frames.pop();
            if result? == stop_on {
                return Ok(stop_on);
            }
        }
        Ok(!stop_on)
    }

    fn test(&mut self, selector: &Selector, test: &Test) -> Result<bool, SpannedError> {
        let resolved = self.resolve(selector);
        self.spend(1 + scan_cost(resolved), selector)?;
        match (test, resolved) {
            // List responses encode an absent block, such as `Periodic`, as `false`, so `false` counts as nil.
            (Test::IsNil, resolved) => Ok(matches!(resolved, Resolved::Nothing | Resolved::Value(Value::Bool(false)))),
            (Test::IsEmpty, Resolved::Nothing) => Ok(true),
            (_, Resolved::Nothing) => Ok(false),
            (Test::Equals(literal), resolved) => self.equals(selector, resolved, literal),
            (Test::Contains(literal), resolved) => self.contains(selector, resolved, literal),
            (Test::IsEmpty, Resolved::Value(Value::Array(items))) => Ok(items.is_empty()),
            (Test::IsEmpty, Resolved::Value(Value::Object(map))) => Ok(map.is_empty()),
            (Test::IsEmpty, Resolved::Value(Value::String(s))) => Ok(s.is_empty()),
            (Test::IsEmpty, Resolved::Key(s)) => Ok(s.is_empty()),
            (Test::IsEmpty, resolved) => Err(self.type_error(selector, resolved, "it is never empty")),
            (Test::Matches(pattern), Resolved::Value(Value::String(s))) => self.matches(selector, pattern, s),
            (Test::Matches(pattern), Resolved::Key(s)) => self.matches(selector, pattern, s),
            (Test::Matches(_), resolved) => Err(self.type_error(selector, resolved, "matches requires a string")),
        }
    }

    fn equals(&self, selector: &Selector, resolved: Resolved<'v>, literal: &Literal) -> Result<bool, SpannedError> {
        let mismatch =
            |kind: &str| SpannedError::new(literal.offset, format!("{} is {kind}, but {:?} is not", self.source(selector), literal.text));
        match resolved {
            Resolved::Value(Value::Bool(b)) => Ok(parse_bool(&literal.text).ok_or_else(|| mismatch("a boolean"))? == *b),
            Resolved::Value(Value::Number(n)) => same_number(n, &literal.text).ok_or_else(|| mismatch("a number")),
            Resolved::Index(i) => same_number(&Number::from(i), &literal.text).ok_or_else(|| mismatch("a number")),
            Resolved::Value(Value::String(s)) => Ok(*s == literal.text),
            Resolved::Key(s) => Ok(s == literal.text),
            resolved => Err(self.type_error(selector, resolved, "use contains, or any with a name for its elements")),
        }
    }

    fn contains(&self, selector: &Selector, resolved: Resolved<'v>, literal: &Literal) -> Result<bool, SpannedError> {
        match resolved {
            Resolved::Value(Value::Object(map)) => Ok(map.contains_key(&literal.text)),
            Resolved::Value(Value::String(s)) => Ok(s.contains(&literal.text)),
            Resolved::Key(s) => Ok(s.contains(&literal.text)),
            Resolved::Value(Value::Array(items)) => {
                if items.iter().any(|i| i.is_object() || i.is_array()) {
                    return Err(self.type_error(selector, resolved, "its elements are not scalars: use any with a name for them"));
                }
                Ok(items.iter().any(|item| match item {
                    Value::String(s) => *s == literal.text,
                    Value::Number(n) => same_number(n, &literal.text) == Some(true),
                    Value::Bool(b) => parse_bool(&literal.text) == Some(*b),
                    _ => false,
                }))
            }
            resolved => Err(self.type_error(selector, resolved, "contains and in require a list, an object or a string")),
        }
    }

    fn matches(&mut self, selector: &Selector, pattern: &Pattern, text: &str) -> Result<bool, SpannedError> {
        self.spend(pattern.steps(text), selector)?;
        Ok(pattern.is_match(text))
    }

    fn resolve(&self, selector: &Selector) -> Resolved<'v> {
        let base = match selector.base {
            Base::Object => Resolved::Value(self.object),
            Base::Name { depth, second } => {
                self.frames.get(depth).map_or(Resolved::Nothing, |[first, other]| if second { *other } else { *first })
            }
        };
        let resolved = selector.path.iter().fold(base, |current, key| {
            let next = match current {
                Resolved::Value(Value::Object(map)) => map.get(key),
                Resolved::Value(Value::Array(items)) => key.parse::<usize>().ok().and_then(|i| items.get(i)),
                _ => None,
            };
            next.map_or(Resolved::Nothing, Resolved::Value)
        });
        if matches!(resolved, Resolved::Value(Value::Null)) { Resolved::Nothing } else { resolved }
    }

    fn spend(&mut self, steps: u64, selector: &Selector) -> Result<(), SpannedError> {
        let remaining = self.steps_left.checked_sub(steps);
        *self.steps_left = remaining.ok_or_else(|| {
            SpannedError::new(
                selector.span.0,
                format!("the evaluation takes more than {MAX_STEPS} steps; narrow the list with prefix or namespace"),
            )
        })?;
        Ok(())
    }

    fn source(&self, selector: &Selector) -> &str {
        self.text.get(selector.span.0..selector.span.1).unwrap_or_default()
    }

    fn type_error(&self, selector: &Selector, resolved: Resolved<'v>, hint: &str) -> SpannedError {
        let kind = match resolved {
            Resolved::Value(Value::Bool(_)) => "a boolean",
            Resolved::Value(Value::Number(_)) | Resolved::Index(_) => "a number",
            Resolved::Value(Value::String(_)) | Resolved::Key(_) => "a text",
            Resolved::Value(Value::Array(_)) => "a list",
            Resolved::Value(Value::Object(_)) => "an object",
            Resolved::Value(Value::Null) | Resolved::Nothing => "nothing",
        };
        SpannedError::new(selector.span.0, format!("{} is {kind}: {hint}", self.source(selector)))
    }
}

/// Extra steps for inspecting a value, beyond the one step of the comparison.
fn scan_cost(resolved: Resolved<'_>) -> u64 {
    let steps = match resolved {
        Resolved::Value(Value::Array(items)) => items.len(),
        Resolved::Value(Value::String(s)) => s.len() / BYTES_PER_STEP,
        Resolved::Key(s) => s.len() / BYTES_PER_STEP,
        _ => 0,
    };
    u64::try_from(steps).unwrap_or(u64::MAX)
}

/// Whether `text` equals `number`, or `None` if `text` is not a number. Integers are compared exactly.
fn same_number(number: &Number, text: &str) -> Option<bool> {
    if let Ok(integer) = text.parse::<i64>() {
        return Some(number.as_i64() == Some(integer) || number.is_f64() && number.as_f64() == text.parse().ok());
    }
    if let Ok(integer) = text.parse::<u64>() {
        return Some(number.as_u64() == Some(integer) || number.is_f64() && number.as_f64() == text.parse().ok());
    }
    let float: f64 = text.parse().ok().filter(|r: &f64| r.is_finite())?;
    Some(number.as_f64() == Some(float))
}
