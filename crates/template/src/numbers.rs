//! Arithmetic and number parsing. The piped value is the last argument: `5 | subtract 2` is 3.

use crate::lookup::{between, exactly, failed, text};
use gtmpl_ng::{FuncError, Value};

type Answer = Result<Value, FuncError>;

/// Maximum number of values that one `loop` yields.
const MAX_LOOP: i64 = 10_000;

#[derive(Clone, Copy)]
enum Number {
    Whole(i64),
    Fraction(f64),
}

/// A float value. Unlike `Value::from`, this does not turn a whole float into an integer.
pub(crate) fn float(number: f64) -> Value {
    Value::Number(gtmpl_ng::Number::float(number))
}

pub(crate) fn as_float(value: &Value) -> Option<f64> {
    let Value::Number(number) = value else { return None };
    number.as_f64().or_else(|| number.as_i64().map(|n| n as f64)).or_else(|| number.as_u64().map(|n| n as f64))
}

/// An integer, or a whole float.
pub(crate) fn as_integer(value: &Value) -> Option<i64> {
    let Value::Number(number) = value else { return None };
    number.as_f64().map_or(*number, gtmpl_ng::Number::from).as_i64()
}

fn number(name: &str, args: &[Value], index: usize) -> Result<Number, FuncError> {
    let found = match args.get(index) {
        Some(Value::Number(n)) => n.as_i64().map(Number::Whole).or_else(|| n.as_f64().map(Number::Fraction)),
        _ => None,
    };
    found.map_or_else(|| failed(format!("{name}: argument {} is not a number; use parseInt or parseFloat", index + 1)), Ok)
}

fn whole(name: &str, args: &[Value], index: usize) -> Result<i64, FuncError> {
    number(name, args, index)?;
    args.get(index).and_then(as_integer).map_or_else(|| failed(format!("{name}: argument {} is not a whole number", index + 1)), Ok)
}

/// A non-negative integer argument.
pub(crate) fn count(name: &str, args: &[Value], index: usize) -> Result<usize, FuncError> {
    usize::try_from(whole(name, args, index)?).or_else(|_| failed(format!("{name}: argument {} is negative", index + 1)))
}

fn calculate(name: &str, args: &[Value], whole: impl FnOnce(i64, i64) -> Option<i64>, fraction: impl FnOnce(f64, f64) -> f64) -> Answer {
    exactly(name, args, 2)?;
    let as_f64 = |n| match n {
        #[expect(clippy::cast_precision_loss, reason = "arithmetic with a fraction is inexact, as in Go")]
        Number::Whole(n) => n as f64,
        Number::Fraction(f) => f,
    };
    let result = match (number(name, args, 1)?, number(name, args, 0)?) {
        (Number::Whole(a), Number::Whole(b)) => whole(a, b).map(Value::from),
        (a, b) => Some(fraction(as_f64(a), as_f64(b))).filter(|f| f.is_finite()).map(float),
    };
    result.map_or_else(|| failed(format!("{name}: there is no such number")), Ok)
}

pub(crate) fn add(args: &[Value]) -> Answer {
    calculate("add", args, i64::checked_add, |a, b| a + b)
}

pub(crate) fn subtract(args: &[Value]) -> Answer {
    calculate("subtract", args, i64::checked_sub, |a, b| a - b)
}

pub(crate) fn multiply(args: &[Value]) -> Answer {
    calculate("multiply", args, i64::checked_mul, |a, b| a * b)
}

pub(crate) fn divide(args: &[Value]) -> Answer {
    calculate("divide", args, i64::checked_div, |a, b| a / b)
}

pub(crate) fn modulo(args: &[Value]) -> Answer {
    calculate("modulo", args, i64::checked_rem, |a, b| a % b)
}

pub(crate) fn minimum(args: &[Value]) -> Answer {
    calculate("minimum", args, |a, b| Some(a.min(b)), f64::min).map(|least| argument_equal_to(least, args))
}

pub(crate) fn maximum(args: &[Value]) -> Answer {
    calculate("maximum", args, |a, b| Some(a.max(b)), f64::max).map(|most| argument_equal_to(most, args))
}

/// Keeps an integer an integer when it was compared with a float.
fn argument_equal_to(result: Value, args: &[Value]) -> Value {
    args.iter().find(|argument| **argument == result).cloned().unwrap_or(result)
}

/// `loop END` or `loop START END`: the integers from START (default zero) up to but excluding END.
pub(crate) fn numbers(args: &[Value]) -> Answer {
    between("loop", args, 1, 2)?;
    let bound = |index: usize| match args.get(index).map(crate::items::unwrap) {
        Some(digits @ Value::String(_)) => whole("loop", &[parse_int(std::slice::from_ref(digits))?], 0),
        _ => whole("loop", args, index),
    };
    let (begin, end) = if args.len() == 1 { (0, bound(0)?) } else { (bound(0)?, bound(1)?) };
    if end.saturating_sub(begin) > MAX_LOOP {
        return failed(format!("loop: more than {MAX_LOOP} numbers"));
    }
    Ok(Value::Array((begin..end).map(Value::from).collect()))
}

fn parse<T: Into<Value>>(name: &str, what: &str, args: &[Value], read: impl FnOnce(&str) -> Option<T>) -> Answer {
    exactly(name, args, 1)?;
    let source = text(name, args, 0)?;
    if source.is_empty() {
        // Empty text may be the placeholder for a missing value.
        return Ok(Value::from(0));
    }
    read(&source).map_or_else(|| failed(format!("{name}: the text is not {what}")), |n| Ok(n.into()))
}

pub(crate) fn parse_int(args: &[Value]) -> Answer {
    parse("parseInt", "a whole number", args, |s| s.parse::<i64>().ok())
}

pub(crate) fn parse_uint(args: &[Value]) -> Answer {
    parse("parseUint", "a whole number that is not negative", args, |s| s.parse::<u64>().ok())
}

pub(crate) fn parse_float(args: &[Value]) -> Answer {
    parse("parseFloat", "a number", args, |s| s.parse::<f64>().ok().filter(|f| f.is_finite()).map(float))
}

pub(crate) fn parse_bool(args: &[Value]) -> Answer {
    exactly("parseBool", args, 1)?;
    match text("parseBool", args, 0)?.as_str() {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::from(true)),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::from(false)),
        _ => failed("parseBool: the text is neither true nor false"),
    }
}
