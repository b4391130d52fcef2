//! Arithmetic and number parsing. The piped value is the last argument: `5 | subtract 2` is 3.

use crate::lookup::{expect_args, expect_args_between, fail, string_arg};
use gtmpl_ng::{FuncError, Value};

type FuncResult = Result<Value, FuncError>;

/// Maximum number of values that one `loop` yields.
const MAX_LOOP: i64 = 10_000;

#[derive(Clone, Copy)]
enum Number {
    Integer(i64),
    Float(f64),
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

fn number_arg(name: &str, args: &[Value], index: usize) -> Result<Number, FuncError> {
    let found = match args.get(index) {
        Some(Value::Number(n)) => n.as_i64().map(Number::Integer).or_else(|| n.as_f64().map(Number::Float)),
        _ => None,
    };
    found.map_or_else(|| fail(format!("{name}: argument {} is not a number; use parseInt or parseFloat", index + 1)), Ok)
}

pub(crate) fn integer_arg(name: &str, args: &[Value], index: usize) -> Result<i64, FuncError> {
    number_arg(name, args, index)?;
    args.get(index).and_then(as_integer).map_or_else(|| fail(format!("{name}: argument {} is not a whole number", index + 1)), Ok)
}

/// A non-negative integer argument.
pub(crate) fn count_arg(name: &str, args: &[Value], index: usize) -> Result<usize, FuncError> {
    usize::try_from(integer_arg(name, args, index)?).or_else(|_| fail(format!("{name}: argument {} is negative", index + 1)))
}

fn calculate(
    name: &str,
    args: &[Value],
    integer_op: impl FnOnce(i64, i64) -> Option<i64>,
    float_op: impl FnOnce(f64, f64) -> f64,
) -> FuncResult {
    expect_args(name, args, 2)?;
    let as_f64 = |n| match n {
        #[expect(clippy::cast_precision_loss, reason = "float arithmetic is inexact, as in Go")]
        Number::Integer(n) => n as f64,
        Number::Float(f) => f,
    };
    let result = match (number_arg(name, args, 1)?, number_arg(name, args, 0)?) {
        (Number::Integer(a), Number::Integer(b)) => integer_op(a, b).map(Value::from),
        (a, b) => Some(float_op(as_f64(a), as_f64(b))).filter(|f| f.is_finite()).map(float),
    };
    result.map_or_else(|| fail(format!("{name}: there is no such number")), Ok)
}

pub(crate) fn add(args: &[Value]) -> FuncResult {
    calculate("add", args, i64::checked_add, |a, b| a + b)
}

pub(crate) fn subtract(args: &[Value]) -> FuncResult {
    calculate("subtract", args, i64::checked_sub, |a, b| a - b)
}

pub(crate) fn multiply(args: &[Value]) -> FuncResult {
    calculate("multiply", args, i64::checked_mul, |a, b| a * b)
}

pub(crate) fn divide(args: &[Value]) -> FuncResult {
    calculate("divide", args, i64::checked_div, |a, b| a / b)
}

pub(crate) fn modulo(args: &[Value]) -> FuncResult {
    calculate("modulo", args, i64::checked_rem, |a, b| a % b)
}

pub(crate) fn minimum(args: &[Value]) -> FuncResult {
    calculate("minimum", args, |a, b| Some(a.min(b)), f64::min).map(|min| argument_equal_to(min, args))
}

pub(crate) fn maximum(args: &[Value]) -> FuncResult {
    calculate("maximum", args, |a, b| Some(a.max(b)), f64::max).map(|max| argument_equal_to(max, args))
}

/// Returns the argument that equals `result`, so that an integer stays an integer after a comparison with a float.
fn argument_equal_to(result: Value, args: &[Value]) -> Value {
    args.iter().find(|argument| **argument == result).cloned().unwrap_or(result)
}

/// `loop END` or `loop START END`: the integers from START (default zero) up to but excluding END.
pub(crate) fn loop_range(args: &[Value]) -> FuncResult {
    expect_args_between("loop", args, 1, 2)?;
    let bound = |index: usize| match args.get(index).map(crate::items::unwrap_item) {
        Some(digits @ Value::String(_)) => integer_arg("loop", &[parse_int(std::slice::from_ref(digits))?], 0),
        _ => integer_arg("loop", args, index),
    };
    let (start, end) = if args.len() == 1 { (0, bound(0)?) } else { (bound(0)?, bound(1)?) };
    if end.saturating_sub(start) > MAX_LOOP {
        return fail(format!("loop: more than {MAX_LOOP} numbers"));
    }
    Ok(Value::Array((start..end).map(Value::from).collect()))
}

fn parse<T: Into<Value>>(name: &str, expected: &str, args: &[Value], read: impl FnOnce(&str) -> Option<T>) -> FuncResult {
    expect_args(name, args, 1)?;
    let source = string_arg(name, args, 0)?;
    if source.is_empty() {
        // Return zero, because empty text may be the placeholder for a missing value.
        return Ok(Value::from(0));
    }
    read(&source).map_or_else(|| fail(format!("{name}: the text is not {expected}")), |n| Ok(n.into()))
}

pub(crate) fn parse_int(args: &[Value]) -> FuncResult {
    parse("parseInt", "a whole number", args, |s| s.parse::<i64>().ok())
}

pub(crate) fn parse_uint(args: &[Value]) -> FuncResult {
    parse("parseUint", "a whole number that is not negative", args, |s| s.parse::<u64>().ok())
}

pub(crate) fn parse_float(args: &[Value]) -> FuncResult {
    parse("parseFloat", "a number", args, |s| s.parse::<f64>().ok().filter(|f| f.is_finite()).map(float))
}

pub(crate) fn parse_bool(args: &[Value]) -> FuncResult {
    expect_args("parseBool", args, 1)?;
    match string_arg("parseBool", args, 0)?.as_str() {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::from(true)),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::from(false)),
        _ => fail("parseBool: the text is neither true nor false"),
    }
}
