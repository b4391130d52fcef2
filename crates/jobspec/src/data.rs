//! JSON-like data with source locations, the common form of parsed JSON and evaluated Nix.

use std::rc::Rc;

use crate::{
    diagnostic::{Fallible, Location},
    hcl::eval::{Context, Env, check_limit},
    value::{Entries, Number, Value},
};

#[derive(Clone, Debug)]
pub(crate) struct Data {
    pub(crate) at: Location,
    pub(crate) node: Node,
}

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Null,
    Bool(bool),
    Number(Number),
    Text(Rc<str>),
    List(Vec<Data>),
    Map(Vec<Entry>),
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) key: Rc<str>,
    pub(crate) key_at: Location,
    pub(crate) value: Data,
}

/// How strings in the data are interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StringMode {
    /// As templates, in HCL's JSON syntax.
    Templates,
    /// Literally, because Nix has its own interpolation.
    Verbatim,
}

impl Data {
    pub(crate) fn get(&self, key: &str) -> Option<&Data> {
        match &self.node {
            Node::Map(entries) => entries.iter().find(|e| &*e.key == key).map(|e| &e.value),
            _ => None,
        }
    }

    /// Describes the value for an error message.
    pub(crate) fn describe(&self) -> String {
        match &self.node {
            Node::Null => "null".to_owned(),
            Node::Bool(b) => b.to_string(),
            Node::Number(n) => format!("the number {n}"),
            Node::Text(text) => crate::diagnostic::quoted(text),
            Node::List(_) => "a list".to_owned(),
            Node::Map(_) => "a map".to_owned(),
        }
    }

    /// Evaluates the data, rendering templates if `strings` is `Templates`.
    pub(crate) fn eval(&self, cx: &Context<'_>, strings: StringMode, env: &Env<'_>) -> Fallible<Value> {
        check_limit(&self.at, cx.budget.charge(1))?;
        match &self.node {
            Node::Null => Ok(Value::Null),
            Node::Bool(b) => Ok(Value::Bool(*b)),
            Node::Number(n) => Ok(Value::Number(*n)),
            Node::Text(text) if strings == StringMode::Templates && (text.contains("${") || text.contains("%{")) => {
                self.template(text, cx, env)
            }
            Node::Text(text) => cx.text(text.clone(), &self.at),
            Node::List(items) => {
                let items = items.iter().map(|item| item.eval(cx, strings, env)).collect::<Fallible<Vec<_>>>()?;
                check_limit(&self.at, Value::list(items, cx.budget))
            }
            Node::Map(entries) => {
                let mut map = Entries::new();
                for entry in entries {
                    map.insert(entry.key.clone(), entry.value.eval(cx, strings, env)?);
                }
                check_limit(&self.at, Value::map(map, cx.budget))
            }
        }
    }

    fn template(&self, text: &str, cx: &Context<'_>, env: &Env<'_>) -> Fallible<Value> {
        let (source, error_span) = match self.at {
            Location::Text(span) => (span.source, Some(span)),
            Location::Path(_) | Location::File(_) => (0, None),
        };
        let unit = crate::hcl::eval::SourceUnit { source, text, error_span };
        check_limit(&self.at, cx.budget.charge(text.len()))?;
        match crate::hcl::parse_template(text, source) {
            Ok(template) => crate::hcl::template::quoted(cx, &template, unit, env, &self.at),
            // Keep a string that is not a valid template as literal text if the job declares no variables or locals. Generated JSON, such
            // as a rendered Nix job, declares none and does not escape a shell's `${PORT:-80}`.
            Err(error) if !error.fatal && cx.scope.is_job_without_declarations() => cx.text(text.to_owned(), &self.at),
            Err(mut error) => {
                error.at = self.at.clone();
                Err(error)
            }
        }
    }

    /// Converts to JSON without rendering templates.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        use serde_json::Value as Json;
        match &self.node {
            Node::Null => Json::Null,
            Node::Bool(b) => Json::Bool(*b),
            Node::Number(Number::Int(i)) => Json::from(*i),
            Node::Number(Number::Float(f)) => Json::from(*f),
            Node::Text(text) => Json::from(&**text),
            Node::List(items) => Json::Array(items.iter().map(Data::to_json).collect()),
            Node::Map(entries) => Json::Object(entries.iter().map(|e| (e.key.to_string(), e.value.to_json())).collect()),
        }
    }
}
