//! The `filter` parameter of list endpoints: a boolean expression in go-bexpr syntax, evaluated against each object.
//!
//! ```text
//! or       = and { "or" and }
//! and      = not { "and" not }
//! not      = { "not" } ( "(" or ")" | each | match )
//! each     = ( "any" | "all" ) selector "as" name [ "," name ] "{" or "}"
//! match    = selector ( "==" | "!=" | [ "not" ] "contains" | [ "not" ] "matches" ) value
//!          | selector "is" [ "not" ] ( "empty" | "nil" )
//!          | value [ "not" ] "in" selector
//! selector = name { "." name | "[" text "]" } | JSON pointer in double quotes
//! value    = bare word or number | "text" | `text`
//! ```
//!
//! Selectors are the JSON names of the object, and are case-sensitive. A literal is parsed as the type of the selected value: a number, a
//! Go boolean or a string. `contains` (and `in`, with the operands swapped) tests for a list element, an object key or a substring. In
//! `any` and `all`, a single name binds the list element or the object key; two names bind the index or key, and the element.
//!
//! A missing or `null` value equals nothing, contains nothing and is empty. It is only an error if no object in the list has the selector's
//! top-level field, which indicates a typo. As in go-bexpr, there are no `<` and `>` operators.
//!
//! The grammar is small enough for a hand-written recursive descent parser. The `regex` crate never backtracks, whatever the pattern.

mod evaluate;
mod expression;
mod lex;
mod parse;
mod pattern;

use expression::Expression;
use serde::Serialize;
use serde_json::Value;
use std::fmt;

/// Maximum expression length in bytes.
pub const MAX_LENGTH: usize = 4096;
/// Maximum nesting depth of parentheses and of `any` and `all` bodies.
pub const MAX_DEPTH: usize = 32;
/// Maximum number of comparisons in an expression.
pub const MAX_TERMS: usize = 128;
/// Maximum compiled size of one `matches` pattern, in bytes.
pub const MAX_PATTERN_BYTES: usize = 32 << 10;
/// Maximum number of patterns in an expression.
pub const MAX_PATTERNS: usize = 16;
/// Step budget for evaluating a whole list: about half a second. Each comparison, each visited element and every [`BYTES_PER_STEP`] bytes
/// of searched text cost one step. Matching one byte costs a step per 512 bytes of compiled pattern.
pub const MAX_STEPS: u64 = 10_000_000;
/// Bytes of text searched per step.
pub const BYTES_PER_STEP: usize = 64;

/// A parsed filter.
#[derive(Clone, Debug)]
pub struct Filter {
    text: String,
    root: Expression,
    fields: Vec<Field>,
}

/// The top-level field of a selector.
#[derive(Clone, Debug)]
struct Field {
    name: String,
    /// Byte offset in the expression.
    offset: usize,
    /// Whether the selector continues into the field's value.
    is_nested: bool,
}

/// A filter with a syntax error, or one that does not apply to the objects being filtered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct FilterError {
    /// The error message.
    pub message: String,
    /// The 1-based character position of the error.
    pub position: usize,
    /// The expression.
    pub text: String,
}

/// An error message with its byte offset in the expression.
#[derive(Debug)]
struct SpannedError {
    message: String,
    offset: usize,
}

impl SpannedError {
    fn new(offset: usize, message: impl Into<String>) -> Self {
        SpannedError { message: message.into(), offset }
    }
}

/// Number of characters shown before and after the error position.
const ERROR_CONTEXT: (usize, usize) = (60, 20);

impl fmt::Display for FilterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offset = self.position.saturating_sub(1);
        let from = offset.saturating_sub(ERROR_CONTEXT.0);
        let window = self.text.chars().skip(from).take(offset - from + ERROR_CONTEXT.1);
        // A line break would separate the caret from the character it points at.
        let excerpt: String = window.map(|c| if c.is_control() { ' ' } else { c }).collect();
        write!(f, "filter: {} at character {}\n  {excerpt}\n  {:>width$}", self.message, self.position, '^', width = offset - from + 1)
    }
}

impl Filter {
    /// Parses an expression.
    ///
    /// # Errors
    /// If the expression is invalid or exceeds one of this module's limits.
    pub fn parse(text: &str) -> Result<Filter, FilterError> {
        let (root, fields) = parse::parse(text).map_err(|p| to_filter_error(text, p))?;
        Ok(Filter { text: text.to_owned(), root, fields })
    }

    /// Completes a list's short form of an object with the fields that the expression needs from the whole object. `whole` is called only
    /// if there are any, because it is usually much larger.
    pub fn complete(&self, mut stub: Value, whole: impl FnOnce() -> Value) -> Value {
        let is_incomplete = |field: &&Field| match stub.get(&field.name) {
            // A stub may have only some entries of a map.
            None | Some(Value::Object(_)) => true,
            // A stub reduces a block such as `Periodic` to whether it is present.
            Some(Value::Bool(_)) => field.is_nested,
            Some(_) => false,
        };
        let needed: Vec<&String> = self.fields.iter().filter(is_incomplete).map(|field| &field.name).collect();
        if !needed.is_empty()
            && let (Some(fields), Value::Object(whole)) = (stub.as_object_mut(), whole())
        {
            for (name, value) in whole {
                if needed.contains(&&name) || !fields.contains_key(&name) {
                    fields.insert(name, value);
                }
            }
        }
        stub
    }

    /// Whether a selector starts with this field.
    pub fn selects(&self, name: &str) -> bool {
        self.fields.iter().any(|field| field.name == name)
    }

    /// The fields with which the selectors start.
    pub fn field_names(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(|field| field.name.as_str())
    }

    /// Starts filtering a list.
    pub fn selection(&self) -> Selection<'_> {
        Selection { filter: self, steps_left: MAX_STEPS, missing: self.fields.iter().collect(), last: Value::Null }
    }
}

/// The state of filtering one list.
#[derive(Debug)]
pub struct Selection<'f> {
    filter: &'f Filter,
    /// Remaining step budget.
    steps_left: u64,
    /// Top-level fields that no object has had so far.
    missing: Vec<&'f Field>,
    last: Value,
}

impl Selection<'_> {
    /// Whether the next object matches the expression.
    ///
    /// # Errors
    /// If a comparison has a type mismatch, or the list exceeds [`MAX_STEPS`].
    pub fn keeps(&mut self, object: &impl Serialize) -> Result<bool, FilterError> {
        let text = &self.filter.text;
        let object = serde_json::to_value(object);
        self.keeps_json(
            object.map_err(|e| to_filter_error(text, SpannedError::new(0, format!("write an object of the list as JSON: {e}"))))?,
        )
    }

    /// As [`Selection::keeps`], for an object that is already JSON.
    ///
    /// # Errors
    /// As [`Selection::keeps`].
    pub fn keeps_json(&mut self, object: Value) -> Result<bool, FilterError> {
        let text = &self.filter.text;
        self.last = object;
        self.missing.retain(|field| self.last.get(&field.name).is_none());
        evaluate::evaluate(&self.filter.root, text, &self.last, &mut self.steps_left).map_err(|p| to_filter_error(text, p))
    }

    /// Finishes the list, or the requested page of it.
    ///
    /// # Errors
    /// If the list was not empty and no object had a selector's top-level field.
    pub fn finish(self) -> Result<(), FilterError> {
        match self.missing.first() {
            Some(Field { name, offset, .. }) if !self.last.is_null() => {
                Err(to_filter_error(&self.filter.text, SpannedError::new(*offset, unknown_field_message(name, &self.last))))
            }
            _ => Ok(()),
        }
    }
}

fn to_filter_error(text: &str, error: SpannedError) -> FilterError {
    let before = text.get(..error.offset).unwrap_or(text).chars().count();
    FilterError { message: error.message, position: before + 1, text: text.to_owned() }
}

fn unknown_field_message(name: &str, object: &Value) -> String {
    let names: Vec<&str> = object.as_object().map(|o| o.keys().map(String::as_str).collect()).unwrap_or_default();
    let suggestion = floe_model::wire::nearest(name, &names).map(|n| format!(" (did you mean {n}?)")).unwrap_or_default();
    format!("no object of this list has a field {name:?}{suggestion}")
}

#[cfg(test)]
mod tests;
