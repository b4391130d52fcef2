//! Sprig's conversions, float arithmetic and number sequences.

use super::{FuncResult, fold_ints, to_int};
use crate::{
    MAX_ITERATIONS,
    items::unwrap_item,
    lookup::{expect_args, expect_args_between, fail, string_arg},
    numbers::{as_float, float, integer_arg},
};
use gtmpl_ng::{Func, FuncError, Value};

pub(super) const ALL: &[(&str, Func)] = &[
    ("sprig_atoi", atoi),
    ("sprig_int64", |args| expect_args("sprig_int64", args, 1).map(|()| Value::from(args.first().map_or(0, to_int)))),
    ("sprig_add1", |args| {
        expect_args("sprig_add1", args, 1).and_then(|()| fold_ints("sprig_add1", &[args, &[Value::from(1)]].concat(), i64::checked_add))
    }),
    ("sprig_float64", |args| convert("sprig_float64", args, |number| number)),
    ("sprig_ceil", |args| convert("sprig_ceil", args, f64::ceil)),
    ("sprig_floor", |args| convert("sprig_floor", args, f64::floor)),
    ("sprig_round", round),
    ("sprig_addf", |args| fold("sprig_addf", args, |a, b| decimal(a + b))),
    ("sprig_subf", |args| fold("sprig_subf", args, |a, b| decimal(a - b))),
    ("sprig_mulf", |args| fold("sprig_mulf", args, |a, b| decimal(a * b))),
    ("sprig_divf", |args| fold("sprig_divf", args, |a, b| decimal(a / b))),
    ("sprig_minf", |args| fold("sprig_minf", args, f64::min)),
    ("sprig_maxf", |args| fold("sprig_maxf", args, f64::max)),
    ("sprig_until", until),
    ("sprig_untilStep", until_step),
    ("sprig_seq", seq),
];

fn atoi(args: &[Value]) -> FuncResult {
    expect_args("sprig_atoi", args, 1)?;
    Ok(Value::from(string_arg("sprig_atoi", args, 0)?.parse::<i64>().unwrap_or_default()))
}

fn to_float(value: &Value) -> f64 {
    match unwrap_item(value) {
        Value::String(text) => text.parse().unwrap_or_default(),
        Value::Bool(is_true) => f64::from(u8::from(*is_true)),
        other => as_float(other).unwrap_or_default(),
    }
}

/// Rounds to 15 significant digits. Sprig calculates in decimal, where 100 times 0.29 is exactly 29.
fn decimal(number: f64) -> f64 {
    format!("{number:.14e}").parse().unwrap_or(number)
}

fn finite(name: &str, number: Option<f64>) -> FuncResult {
    number.filter(|number| number.is_finite()).map_or_else(|| fail(format!("{name}: there is no such number")), |number| Ok(float(number)))
}

fn convert(name: &str, args: &[Value], apply: fn(f64) -> f64) -> FuncResult {
    expect_args(name, args, 1)?;
    finite(name, args.first().map(to_float).map(apply))
}

fn fold(name: &str, args: &[Value], apply: fn(f64, f64) -> f64) -> FuncResult {
    finite(name, args.iter().map(to_float).reduce(apply))
}

/// `round NUMBER PLACES [THRESHOLD]`: rounds up if the signed remainder reaches the threshold, and down otherwise.
fn round(args: &[Value]) -> FuncResult {
    expect_args_between("sprig_round", args, 2, 3)?;
    let argument = |index: usize, default: f64| args.get(index).map_or(default, to_float);
    let scale = 10_f64.powf(argument(1, 0.0));
    let scaled = argument(0, 0.0) * scale;
    let rounded = if scaled.fract() >= argument(2, 0.5) { scaled.ceil() } else { scaled.floor() };
    finite("sprig_round", Some(rounded / scale))
}

fn integers(name: &str, args: &[Value]) -> Result<Vec<i64>, FuncError> {
    (0..args.len()).map(|index| integer_arg(name, args, index)).collect()
}

/// The numbers from `start` up or down to `stop`, which is excluded. Empty if `step` leads away from it.
fn range(name: &str, start: i64, stop: i64, step: i64) -> Result<Vec<i64>, FuncError> {
    let is_before_stop = |number: &i64| (step > 0 && *number < stop) || (step < 0 && *number > stop);
    let numbers = std::iter::successors(Some(start), |number| number.checked_add(step)).take_while(is_before_stop);
    let numbers: Vec<i64> = numbers.take(MAX_ITERATIONS + 1).collect();
    if numbers.len() > MAX_ITERATIONS { fail(format!("{name}: more than {MAX_ITERATIONS} numbers")) } else { Ok(numbers) }
}

fn until(args: &[Value]) -> FuncResult {
    let [count] = *integers("sprig_until", args)? else { return fail("sprig_until: it takes a count") };
    range("sprig_until", 0, count, count.signum()).map(Value::from)
}

fn until_step(args: &[Value]) -> FuncResult {
    let [start, stop, step] = *integers("sprig_untilStep", args)? else {
        return fail("sprig_untilStep: it takes a start, a stop and a step");
    };
    range("sprig_untilStep", start, stop, step).map(Value::from)
}

/// `seq [FIRST [STEP]] LAST`: the numbers, separated by spaces.
fn seq(args: &[Value]) -> FuncResult {
    let (first, step, last) = match *integers("sprig_seq", args)? {
        [last] => (1, None, last),
        [first, last] => (first, None, last),
        [first, step, last] => (first, Some(step), last),
        _ => return fail("sprig_seq: it takes one to three numbers"),
    };
    let direction = if last < first { -1 } else { 1 };
    let numbers = range("sprig_seq", first, last.saturating_add(direction), step.unwrap_or(direction))?;
    Ok(Value::from(numbers.iter().map(i64::to_string).collect::<Vec<_>>().join(" ")))
}
