//! Name resolution for `var` and `local`.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use hcl_edit::expr::Expression;

use super::eval::{Context, Env, SourceUnit, check_limit};
use crate::{
    data::{Data, StringMode},
    diagnostic::{Error, Fallible, Location},
    value::{Entries, Value},
};

/// A lazily evaluated expression.
#[derive(Clone, Copy)]
pub(crate) enum LazyExpr<'a> {
    Hcl(&'a Expression, SourceUnit<'a>),
    Json(&'a Data),
}

impl LazyExpr<'_> {
    pub(crate) fn eval(&self, cx: &Context<'_>, env: &Env<'_>) -> Fallible<Value> {
        match self {
            LazyExpr::Hcl(expression, unit) => cx.eval(expression, *unit, env),
            LazyExpr::Json(data) => data.eval(cx, StringMode::Templates, env),
        }
    }
    pub(crate) fn at(&self) -> Location {
        match self {
            LazyExpr::Hcl(expression, unit) => unit.at_node(*expression),
            LazyExpr::Json(data) => data.at.clone(),
        }
    }
}

enum Local<'a> {
    Pending(LazyExpr<'a>),
    Evaluating,
    Done(Value),
    Failed,
}

/// Variables with their values, and locals with their expressions.
#[derive(Default)]
pub(crate) struct Scope<'a> {
    variables: BTreeMap<Rc<str>, Option<Value>>,
    locals: RefCell<BTreeMap<Rc<str>, Local<'a>>>,
    /// True for a job's scope, where an undefined name is left for the client node to interpolate. False for constant expressions such as
    /// variable defaults, where an undefined name is an error.
    pub(crate) is_job: bool,
}

impl<'a> Scope<'a> {
    /// Creates a job's scope. A variable is `None` if its value could not be resolved; that error has already been reported.
    pub(crate) fn new(variables: BTreeMap<Rc<str>, Option<Value>>, locals: BTreeMap<Rc<str>, LazyExpr<'a>>) -> Self {
        let locals = locals.into_iter().map(|(name, expr)| (name, Local::Pending(expr))).collect();
        Self { variables, locals: RefCell::new(locals), is_job: true }
    }

    /// Whether this scope resolves references that start with `name`.
    pub(crate) fn is_root(name: &str) -> bool {
        matches!(name, "var" | "local")
    }

    /// The values of all variables that have one.
    pub(crate) fn values(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.variables.iter().filter_map(|(name, value)| Some((&**name, value.as_ref()?)))
    }

    /// The names of all locals.
    pub(crate) fn local_names(&self) -> Vec<Rc<str>> {
        self.locals.borrow().keys().cloned().collect()
    }

    /// Whether this is the scope of a job without variables and locals.
    pub(crate) fn is_job_without_declarations(&self) -> bool {
        self.is_job && self.variables.is_empty() && self.locals.borrow().is_empty()
    }

    /// Evaluates bare `var` or `local` to a map of all its members.
    pub(crate) fn root(&self, cx: &Context<'_>, root: &str, at: &Location) -> Fallible<Option<Value>> {
        let names = match root {
            "var" => self.variables.keys().cloned().collect(),
            "local" => self.local_names(),
            _ => return Ok(None),
        };
        let mut entries = Entries::new();
        for name in names {
            let value = self.member(cx, root, &name, at)?;
            entries.insert(name, value);
        }
        check_limit(at, Value::map(entries, cx.budget)).map(Some)
    }

    /// Evaluates `var.name` or `local.name`.
    pub(crate) fn member(&self, cx: &Context<'_>, root: &str, name: &str, at: &Location) -> Fallible<Value> {
        if root == "var" { self.variable(cx, name, at) } else { self.local(cx, name, at) }
    }

    fn variable(&self, cx: &Context<'_>, name: &str, at: &Location) -> Fallible<Value> {
        let Some(value) = self.variables.get(name) else {
            let hint = match cx.budget.nearest(name, self.variables.keys().map(|n| &**n)) {
                Some(near) => format!("did you mean var.{near}?"),
                None => format!("declare it with variable \"{name}\" {{ }}"),
            };
            return Err(Error::new(at, format!("undeclared variable {name}: {hint}")));
        };
        value.clone().ok_or_else(|| Error::already_reported(at))
    }

    fn local(&self, cx: &Context<'_>, name: &str, at: &Location) -> Fallible<Value> {
        let expr = match self.locals.borrow().get(name) {
            Some(Local::Done(value)) => return Ok(value.clone()),
            Some(Local::Failed) => return Err(Error::already_reported(at)),
            Some(Local::Evaluating) => {
                return Err(Error::new(at, format!("the local {name} depends on itself: break the cycle")));
            }
            Some(Local::Pending(expr)) => *expr,
            None => {
                let locals = self.locals.borrow();
                let hint = match cx.budget.nearest(name, locals.keys().map(|n| &**n)) {
                    Some(near) => format!("did you mean local.{near}?"),
                    None => "define it in locals { }".to_owned(),
                };
                return Err(Error::new(at, format!("unknown local {name}: {hint}")));
            }
        };
        self.set(name, Local::Evaluating);
        let result = expr.eval(cx, &Env::EMPTY);
        self.set(name, result.as_ref().map_or(Local::Failed, |value| Local::Done(value.clone())));
        result
    }

    fn set(&self, name: &str, state: Local<'a>) {
        if let Some(slot) = self.locals.borrow_mut().get_mut(name) {
            *slot = state;
        }
    }
}
