//! Values of the job language. Collections track their serialized size and depth, so that sharing cannot produce an exponentially large
//! value: nesting `[x, x]` a hundred times is rejected at construction.

use std::{collections::BTreeMap, fmt, rc::Rc};

use crate::budget::{Budget, BudgetResult, LimitExceeded};

/// Maximum nesting depth of a value.
pub(crate) const MAX_VALUE_DEPTH: usize = 48;

/// A number. Integers that fit in an `i64` are exact.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Number {
    Int(i64),
    Float(f64),
}

impl Number {
    /// Converts a finite float, to an integer if it is whole and exactly representable.
    #[allow(clippy::cast_possible_truncation, reason = "the range was checked")]
    pub(crate) fn from_f64(value: f64) -> Option<Self> {
        const MAX_EXACT: f64 = 9_007_199_254_740_992.0;
        if !value.is_finite() {
            None
        } else if value.fract() == 0.0 && value.abs() <= MAX_EXACT {
            Some(Self::Int(value as i64))
        } else {
            Some(Self::Float(value))
        }
    }
    #[allow(clippy::cast_precision_loss, reason = "the caller wants a float")]
    pub(crate) fn as_f64(self) -> f64 {
        match self {
            Self::Int(i) => i as f64,
            Self::Float(f) => f,
        }
    }
    /// Whether `text` is an integer that an `i64` cannot hold. Such a literal is kept as a string, because a float would change its digits.
    pub(crate) fn is_long_integer(text: &str) -> bool {
        let digits = text.strip_prefix('-').unwrap_or(text);
        !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<i64>().is_err()
    }
    /// Parses an HCL or JSON number literal.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if let Ok(int) = text.parse::<i64>() {
            return Some(Self::Int(int));
        }
        let digits = text.strip_prefix('-').unwrap_or(text);
        if !digits.starts_with(|c: char| c.is_ascii_digit()) || digits.len() > 400 {
            return None;
        }
        text.parse::<f64>().ok().and_then(Self::from_f64)
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Int(i) => write!(f, "{i}"),
            Self::Float(x) => write!(f, "{x}"),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    Number(Number),
    Text(Rc<str>),
    List(Rc<List>),
    Map(Rc<Map>),
}

#[derive(Debug)]
pub(crate) struct List {
    pub(crate) items: Vec<Value>,
    /// Whether this list is a set. When iterating over a set, each element's key is the element itself.
    pub(crate) is_set: bool,
    bytes: usize,
    depth: usize,
}

pub(crate) type Entries = BTreeMap<Rc<str>, Value>;

#[derive(Debug)]
pub(crate) struct Map {
    pub(crate) entries: Entries,
    bytes: usize,
    depth: usize,
}

fn increment_depth(depth: usize) -> BudgetResult<usize> {
    if depth >= MAX_VALUE_DEPTH {
        return Err(LimitExceeded(format!("a value nests deeper than {MAX_VALUE_DEPTH} levels")));
    }
    Ok(depth + 1)
}

impl Value {
    pub(crate) fn text(text: impl Into<Rc<str>>, budget: &Budget) -> BudgetResult<Self> {
        let text: Rc<str> = text.into();
        budget.allocate(text.len())?;
        Ok(Self::Text(text))
    }

    pub(crate) fn list(items: Vec<Value>, budget: &Budget) -> BudgetResult<Self> {
        Self::sequence(items, false, budget)
    }

    /// A set of distinct `items`. Scalars are sorted.
    pub(crate) fn set(mut items: Vec<Value>, budget: &Budget) -> BudgetResult<Self> {
        budget.charge(items.len())?;
        let number = |value: &Value| if let Self::Number(number) = value { number.as_f64() } else { f64::INFINITY };
        items.sort_by(|a, b| number(a).total_cmp(&number(b)).then_with(|| a.to_text().cmp(&b.to_text())));
        Self::sequence(items, true, budget)
    }

    fn sequence(items: Vec<Value>, is_set: bool, budget: &Budget) -> BudgetResult<Self> {
        let bytes = items.iter().fold(2_usize, |sum, item| sum.saturating_add(item.bytes() + 1));
        let depth = increment_depth(items.iter().map(Value::depth).max().unwrap_or(0))?;
        check_size(bytes, budget)?;
        budget.allocate(items.len() * size_of::<Value>())?;
        Ok(Self::List(Rc::new(List { items, is_set, bytes, depth })))
    }

    pub(crate) fn map(entries: Entries, budget: &Budget) -> BudgetResult<Self> {
        let bytes = entries.iter().fold(2_usize, |sum, (key, value)| sum.saturating_add(key.len() + value.bytes() + 4));
        let depth = increment_depth(entries.values().map(Value::depth).max().unwrap_or(0))?;
        check_size(bytes, budget)?;
        budget.allocate(entries.len() * (size_of::<Value>() + size_of::<Rc<str>>()))?;
        Ok(Self::Map(Rc::new(Map { entries, bytes, depth })))
    }

    /// The approximate size in bytes when serialized as JSON.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) => 5,
            Self::Number(_) => 8,
            Self::Text(text) => text.len() + 2,
            Self::List(list) => list.bytes,
            Self::Map(map) => map.bytes,
        }
    }

    fn depth(&self) -> usize {
        match self {
            Self::List(list) => list.depth,
            Self::Map(map) => map.depth,
            _ => 0,
        }
    }

    /// Describes the value for an error message, such as `the number 3`.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Null => "null".to_owned(),
            Self::Bool(b) => format!("{b}"),
            Self::Number(n) => format!("the number {n}"),
            Self::Text(text) => crate::diagnostic::quoted(text),
            Self::List(_) => "a list".to_owned(),
            Self::Map(_) => "a map".to_owned(),
        }
    }

    /// Converts a scalar to a string by HCL's rules.
    pub(crate) fn to_text(&self) -> Option<Rc<str>> {
        match self {
            Self::Text(text) => Some(text.clone()),
            Self::Number(n) => Some(n.to_string().into()),
            Self::Bool(b) => Some(if *b { "true" } else { "false" }.into()),
            Self::Null | Self::List(_) | Self::Map(_) => None,
        }
    }

    /// Converts a scalar to a number by HCL's rules.
    pub(crate) fn to_number(&self) -> Option<Number> {
        match self {
            Self::Number(n) => Some(*n),
            Self::Text(text) => Number::parse(text),
            _ => None,
        }
    }

    /// Converts a scalar to a boolean by HCL's rules.
    pub(crate) fn to_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(b) => Some(*b),
            Self::Text(text) => match &**text {
                "true" | "1" => Some(true),
                "false" | "0" => Some(false),
                _ => None,
            },
            _ => None,
        }
    }

    /// Converts to JSON. The caller must have checked the size.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        use serde_json::Value as Json;
        match self {
            Self::Null => Json::Null,
            Self::Bool(b) => Json::Bool(*b),
            Self::Number(Number::Int(i)) => Json::from(*i),
            Self::Number(Number::Float(f)) => Json::from(*f),
            Self::Text(text) => Json::from(&**text),
            Self::List(list) => Json::Array(list.items.iter().map(Value::to_json).collect()),
            Self::Map(map) => Json::Object(map.entries.iter().map(|(k, v)| (k.to_string(), v.to_json())).collect()),
        }
    }

    /// Converts from JSON, for `jsondecode` and `yamldecode`.
    pub(crate) fn from_json(json: &serde_json::Value, budget: &Budget) -> BudgetResult<Self> {
        use serde_json::Value as Json;
        Ok(match json {
            Json::Null => Self::Null,
            Json::Bool(b) => Self::Bool(*b),
            Json::Number(n) => match n.as_i64() {
                Some(int) => Self::Number(Number::Int(int)),
                None if n.is_u64() => Self::text(n.to_string(), budget)?,
                None if n.as_f64().is_some_and(|float| float.abs() >= i64::MAX as f64) => {
                    return Err(LimitExceeded(format!("the number {n} has too many digits to be exact: put it in quotes")));
                }
                None => n.as_f64().and_then(Number::from_f64).map_or(Self::Null, Self::Number),
            },
            Json::String(text) => Self::text(text.as_str(), budget)?,
            Json::Array(items) => {
                let items = items.iter().map(|item| Self::from_json(item, budget)).collect::<BudgetResult<_>>()?;
                Self::list(items, budget)?
            }
            Json::Object(map) => {
                let entries = map.iter().map(|(k, v)| Ok((k.as_str().into(), Self::from_json(v, budget)?))).collect::<BudgetResult<_>>()?;
                Self::map(entries, budget)?
            }
        })
    }

    /// Implements `==`, without type conversion. The comparison is charged to the budget.
    pub(crate) fn equals(&self, other: &Value, budget: &Budget) -> BudgetResult<bool> {
        budget.charge(1 + self.bytes().min(other.bytes()) / 16)?;
        Ok(self.deep_eq(other))
    }

    fn deep_eq(&self, other: &Value) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Number(a), Self::Number(b)) => a == b,
            (Self::Text(a), Self::Text(b)) => a == b,
            (Self::List(a), Self::List(b)) => {
                Rc::ptr_eq(a, b) || (a.items.len() == b.items.len() && a.items.iter().zip(&b.items).all(|(x, y)| x.deep_eq(y)))
            }
            (Self::Map(a), Self::Map(b)) => {
                Rc::ptr_eq(a, b)
                    || (a.entries.len() == b.entries.len()
                        && a.entries.iter().zip(&b.entries).all(|((k, x), (l, y))| k == l && x.deep_eq(y)))
            }
            _ => false,
        }
    }
}

fn check_size(bytes: usize, budget: &Budget) -> BudgetResult<()> {
    if bytes > budget.limits().value_bytes {
        return Err(LimitExceeded(format!("a value has more than {} bytes, the limit", budget.limits().value_bytes)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::limits::Limits;

    #[test]
    fn exponential_growth_is_rejected_at_construction() {
        let budget = Budget::new(Limits::default());
        let mut value = Value::text("0123456789", &budget).unwrap();
        let mut doublings = 0;
        while let Ok(twice) = Value::list(vec![value.clone(), value.clone()], &budget) {
            value = twice;
            doublings += 1;
        }
        assert!((15..25).contains(&doublings), "{doublings}");
    }

    #[test]
    fn depth_is_bounded() {
        let budget = Budget::new(Limits::default());
        let nested = |depth| (0..depth).try_fold(Value::Null, |inner, _| Value::list(vec![inner], &budget));
        assert!(nested(MAX_VALUE_DEPTH).is_ok());
        assert!(nested(MAX_VALUE_DEPTH + 1).unwrap_err().0.contains("48 levels"));
    }

    #[test]
    fn numbers_are_exact_where_they_can_be() {
        for (text, expected) in
            [("3", "3"), ("3.0", "3"), ("-0.5", "-0.5"), ("9223372036854775807", "9223372036854775807"), ("1e3", "1000")]
        {
            assert_eq!(Number::parse(text).unwrap().to_string(), expected);
        }
        for text in ["", "three", "inf", "NaN", "1e999", "0x10", " 1"] {
            assert_eq!(Number::parse(text), None, "{text}");
        }
    }
}
