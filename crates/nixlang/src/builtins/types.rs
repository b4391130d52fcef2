//! `builtins.typeOf`, the type predicates and `builtins.functionArgs`.

use super::{Builtin, Call, builtin};
use crate::error::Fallible;
use crate::eval::Evaluator;
use crate::syntax::Param;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin("builtins.typeOf", 1, type_of),
    builtin("builtins.isAttrs", 1, |evaluator, call| has_type(evaluator, call, "set")),
    builtin("builtins.isBool", 1, |evaluator, call| has_type(evaluator, call, "bool")),
    builtin("builtins.isFloat", 1, |evaluator, call| has_type(evaluator, call, "float")),
    builtin("builtins.isFunction", 1, |evaluator, call| has_type(evaluator, call, "lambda")),
    builtin("builtins.isInt", 1, |evaluator, call| has_type(evaluator, call, "int")),
    builtin("builtins.isList", 1, |evaluator, call| has_type(evaluator, call, "list")),
    builtin("builtins.isNull", 1, |evaluator, call| has_type(evaluator, call, "null")),
    builtin("builtins.isPath", 1, |evaluator, call| has_type(evaluator, call, "path")),
    builtin("builtins.isString", 1, |evaluator, call| has_type(evaluator, call, "string")),
    builtin("builtins.functionArgs", 1, function_args),
];

fn type_of(evaluator: &mut Evaluator<'_>, call: &Call<'_>) -> Fallible<Value> {
    let name = call.value(evaluator, 0)?.type_name();
    evaluator.string(name, call.site)
}

fn has_type(evaluator: &mut Evaluator<'_>, call: &Call<'_>, name: &str) -> Fallible<Value> {
    Ok(Value::Bool(call.value(evaluator, 0)?.type_name() == name))
}

/// Maps each formal parameter of a function to whether it has a default.
fn function_args(evaluator: &mut Evaluator<'_>, call: &Call<'_>) -> Fallible<Value> {
    let mut entries = Vec::new();
    match call.value(evaluator, 0)? {
        Value::Lambda(lambda, _) => {
            if let Param::Pattern(pattern) = &lambda.param {
                for &(name, default) in &pattern.formals {
                    entries.push((name, evaluator.alloc_value(Value::Bool(default.is_some()), call.site)?));
                }
            }
        }
        Value::Builtin(_) | Value::Partial(_) => {}
        other => return Err(call.type_error(evaluator, 0, "a function", &other)),
    }
    evaluator.attrs(entries, call.site)
}
