//! Inspects the parameters of a Nix file that evaluates to a function, so that a caller can check and convert text arguments such as `-var`
//! values.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    error::EvalError,
    evaluation::{Request, with_root},
    syntax::{Param, nearest},
    value::Value,
};

/// The type of a parameter's default value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultType {
    /// `true` or `false`.
    Bool,
    /// An integer or a float.
    Number,
    /// Any other type, no default, or a default that cannot be evaluated without the required arguments.
    Other,
}

/// The parameters in the file's set pattern (`{ a, b ? 1, ... }:`); empty if it has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters {
    /// The parameters that the pattern names.
    pub named: BTreeMap<String, DefaultType>,
    /// The parameters without a default.
    pub required: BTreeSet<String>,
    /// The pattern has `...` and no `@` binding, so other arguments are accepted but cannot be read.
    ignores_others: bool,
}

impl Parameters {
    /// An error message if the file would silently ignore the argument `name`.
    pub fn ignored_argument_message(&self, name: &str) -> Option<String> {
        (self.ignores_others && !self.named.contains_key(name)).then(|| match nearest(name, self.named.keys().map(String::as_str)) {
            Some(near) => format!("the job has no variable {name}: did you mean {near}?"),
            None => format!("the job has no variable {name}: declare it, as in {{ {name}, ... }}:"),
        })
    }
}

/// Returns the file's parameters, evaluating the file without calling it. `request.args` is not used.
///
/// # Errors
/// As [`crate::evaluate`].
pub fn parameters(request: &Request<'_>) -> Result<Parameters, EvalError> {
    with_root(request, |evaluator, value, root| {
        let Value::Lambda(lambda, env) = value else { return Ok(Parameters::default()) };
        let Param::Pattern(pattern) = &lambda.param else { return Ok(Parameters::default()) };
        // Build the function's scope, because defaults may refer to other parameters. Required parameters are bound to an empty set as a
        // placeholder.
        let empty = evaluator.attrs(Vec::new(), root)?;
        let empty = evaluator.alloc_value(empty, root)?;
        let scope = evaluator.fill_pattern(pattern, &vec![None; pattern.formals.len()], env, empty, root)?;
        let named = pattern.formals.iter().map(|&(name, default)| {
            let kind = match default.map(|default| evaluator.eval(default, scope)) {
                Some(Ok(Value::Bool(_))) => DefaultType::Bool,
                Some(Ok(Value::Int(_) | Value::Float(_))) => DefaultType::Number,
                // Ignore an error in a default here. The real evaluation reports it if it needs that default.
                _ => DefaultType::Other,
            };
            (evaluator.program.name(name).to_string(), kind)
        });
        let named = named.collect();
        let required = pattern.formals.iter().filter(|formal| formal.1.is_none());
        let required = required.map(|formal| evaluator.program.name(formal.0).to_string()).collect();
        Ok(Parameters { named, required, ignores_others: pattern.has_ellipsis && !pattern.binds_whole })
    })
}
