//! The functions of the job language. All are pure; files and random bytes come from [`Files`](crate::Files).

mod cidr;
pub(crate) mod collections;
mod crypto;
mod encoding;
mod files;
mod format;
mod hash;
mod numbers;
mod sets;
mod strings;
mod time;
mod yaml;

use std::rc::Rc;

use crate::{
    budget::{Budget, ValueError},
    files::Files,
    hcl::eval::Context,
    value::{List, Map, Number, Value},
};

pub(crate) type FnResult = Result<Value, ValueError>;

/// A built-in function: its name, arity and implementation.
#[derive(Clone, Copy)]
pub(crate) struct Function {
    name: &'static str,
    min: usize,
    max: usize,
    run: fn(&Call<'_>) -> FnResult,
}

const fn function(name: &'static str, min: usize, max: usize, run: fn(&Call<'_>) -> FnResult) -> Function {
    Function { name, min, max, run }
}

/// Any number of arguments.
const VARIADIC: usize = usize::MAX;

const TABLES: &[&[Function]] = &[
    strings::FUNCTIONS,
    format::FUNCTIONS,
    numbers::FUNCTIONS,
    collections::FUNCTIONS,
    sets::FUNCTIONS,
    encoding::FUNCTIONS,
    hash::FUNCTIONS,
    time::FUNCTIONS,
    cidr::FUNCTIONS,
    files::FUNCTIONS,
    crypto::FUNCTIONS,
    yaml::FUNCTIONS,
];

/// Special forms, which do not evaluate all their arguments.
const SPECIAL_FORMS: &[&str] = &["try", "can", "convert"];

/// Looks up a function by name, or returns an error message.
pub(crate) fn find(name: &str) -> Result<Function, String> {
    let all = || TABLES.iter().copied().flatten();
    if let Some(found) = all().find(|f| f.name == name) {
        return Ok(*found);
    }
    if SPECIAL_FORMS.contains(&name) {
        let count = if name == "convert" { "a value and a type" } else { "one expression" };
        return Err(format!("{name} takes {count}"));
    }
    let names: Vec<&str> = all().map(|f| f.name).chain(SPECIAL_FORMS.iter().copied()).collect();
    let near = floe_model::wire::nearest(name, &names).map(|n| format!(": did you mean {n}?")).unwrap_or_default();
    Err(format!("unknown function {name}{near}"))
}

/// Checks the arity, charges the budget for the arguments and calls the function.
pub(crate) fn call(function: Function, args: &[Value], cx: &Context<'_>) -> FnResult {
    if args.len() < function.min || args.len() > function.max {
        let expected = match (function.min, function.max) {
            (min, VARIADIC) => format!("at least {min}"),
            (min, max) if min == max => min.to_string(),
            (min, max) => format!("{min} to {max}"),
        };
        return Err(format!("{} takes {expected} arguments, {} are given", function.name, args.len()).into());
    }
    let bytes: usize = args.iter().map(Value::bytes).sum();
    cx.budget.charge(args.len() + bytes / 64)?;
    (function.run)(&Call { args, budget: cx.budget, files: cx.files }).map_err(|e| e.context(function.name))
}

/// The context of one function call: its arguments, the budget and file access.
pub(crate) struct Call<'c> {
    args: &'c [Value],
    budget: &'c Budget,
    files: &'c dyn Files,
}

impl<'c> Call<'c> {
    fn len(&self) -> usize {
        self.args.len()
    }
    fn arg(&self, i: usize) -> &'c Value {
        self.args.get(i).unwrap_or(&Value::Null)
    }
    fn type_error(&self, i: usize, expected: &str) -> ValueError {
        ValueError::Message(format!("argument {}: expected {expected}, found {}", i + 1, self.arg(i).describe()))
    }
    fn text(&self, i: usize) -> Result<Rc<str>, ValueError> {
        self.arg(i).to_text().ok_or_else(|| self.type_error(i, "text"))
    }
    fn number(&self, i: usize) -> Result<Number, ValueError> {
        self.arg(i).to_number().ok_or_else(|| self.type_error(i, "a number"))
    }
    fn int(&self, i: usize) -> Result<i64, ValueError> {
        match self.arg(i).to_number() {
            Some(Number::Int(int)) => Ok(int),
            _ => Err(self.type_error(i, "a whole number")),
        }
    }
    fn count(&self, i: usize) -> Result<usize, ValueError> {
        usize::try_from(self.int(i)?).map_err(|_| self.type_error(i, "a number that is not negative"))
    }
    fn list(&self, i: usize) -> Result<&'c List, ValueError> {
        match self.arg(i) {
            Value::List(list) => Ok(list),
            _ => Err(self.type_error(i, "a list")),
        }
    }
    fn map(&self, i: usize) -> Result<&'c Map, ValueError> {
        match self.arg(i) {
            Value::Map(map) => Ok(map),
            _ => Err(self.type_error(i, "a map")),
        }
    }
    /// The elements of a list argument as strings.
    fn text_list(&self, i: usize) -> Result<Vec<Rc<str>>, ValueError> {
        self.list(i)?.items.iter().map(|item| item.to_text().ok_or_else(|| self.type_error(i, "a list of text"))).collect()
    }
    fn make_text(&self, text: impl Into<Rc<str>>) -> FnResult {
        Ok(Value::text(text, self.budget)?)
    }
    fn make_list(&self, items: Vec<Value>) -> FnResult {
        Ok(Value::list(items, self.budget)?)
    }
    fn make_set(&self, items: Vec<Value>) -> FnResult {
        Ok(Value::set(items, self.budget)?)
    }
    fn random(&self) -> Result<[u8; 16], ValueError> {
        self.files.random().ok_or_else(|| "random values are not available in this kind of file".into())
    }
    fn make_map(&self, entries: crate::value::Entries) -> FnResult {
        Ok(Value::map(entries, self.budget)?)
    }
    fn make_text_list(&self, strings: impl Iterator<Item = impl Into<Rc<str>>>) -> FnResult {
        let items = strings.map(|text| self.make_text(text)).collect::<Result<Vec<_>, _>>()?;
        self.make_list(items)
    }
    /// Charges `bytes` up front, so that an oversized result is rejected before it is built.
    fn reserve(&self, bytes: usize) -> Result<(), ValueError> {
        Ok(self.budget.allocate(bytes)?)
    }
    fn equals(&self, a: &Value, b: &Value) -> Result<bool, ValueError> {
        Ok(a.equals(b, self.budget)?)
    }
}

fn int(value: usize) -> Value {
    Value::Number(Number::Int(i64::try_from(value).unwrap_or(i64::MAX)))
}
