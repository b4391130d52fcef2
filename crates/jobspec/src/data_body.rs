//! Lowers JSON or Nix data to the tree. The schema determines which keys are blocks and which are attributes.

use std::{collections::BTreeMap, rc::Rc};

use crate::{
    data::{Data, Entry, Node, StringMode},
    diagnostic::{Error, Errors, Fallible, Location},
    hcl::{
        body::{Preamble, declare, iterator_value, label_values, resolve_default},
        eval::{Context, Env, SourceUnit, check_limit, pairs},
        scope::LazyExpr,
        types::{self, Type},
        variables::{Declaration, Validation},
    },
    schema::{Child, Label, Schema},
    tree::{self, Attribute, Block, Body},
};

pub(crate) struct Reader<'r, 'a> {
    pub(crate) cx: &'r Context<'a>,
    pub(crate) strings: StringMode,
    pub(crate) errors: &'r mut Errors,
}

/// The key for comments in HCL's JSON syntax.
const COMMENT: &str = "//";

impl Reader<'_, '_> {
    /// Reads an object as a block body.
    pub(crate) fn body(&mut self, schema: &Schema, entries: &[Entry], at: &Location, env: &Env<'_>) -> Body {
        let mut out = Body::new(at.clone());
        for entry in entries {
            if self.errors.is_fatal() {
                break;
            }
            let result = match (schema.child(&entry.key), &*entry.key) {
                (_, COMMENT) if self.strings == StringMode::Templates => Ok(()),
                (Some(child), _) => self.blocks(child, entry, env, &mut out),
                (None, "dynamic") if self.strings == StringMode::Templates => self.dynamic(schema, entry, env, &mut out),
                (None, _) => self.attribute(schema, entry, env, &mut out),
            };
            if let Err(error) = result {
                self.errors.push(error);
            }
        }
        out
    }

    fn attribute(&mut self, schema: &Schema, entry: &Entry, env: &Env<'_>, out: &mut Body) -> Fallible<()> {
        let is_map = schema.attr(&entry.key).is_some_and(|a| a.kind.is_map());
        // A map that HCL writes as a block may be given as a single-element list.
        let data = match &entry.value.node {
            Node::List(items) if is_map => match items.as_slice() {
                [one] => one,
                _ => &entry.value,
            },
            _ => &entry.value,
        };
        let value = data.eval(self.cx, self.strings, env)?;
        check_limit(&data.at, self.cx.budget.charge_output(value.bytes() + entry.key.len()))?;
        let (name, name_at, value_at) = (entry.key.clone(), entry.key_at.clone(), data.at.clone());
        out.attributes.push(Attribute { name, name_at, value, value_at });
        Ok(())
    }

    fn blocks(&mut self, child: &Child, entry: &Entry, env: &Env<'_>, out: &mut Body) -> Fallible<()> {
        self.block_values(child, &entry.key_at, &entry.value, env, out)
    }

    fn block_values(&mut self, child: &Child, key_at: &Location, value: &Data, env: &Env<'_>, out: &mut Body) -> Fallible<()> {
        match (&value.node, child.label) {
            (Node::Null, _) => Ok(()),
            (Node::List(items), _) => {
                for item in items {
                    if matches!(item.node, Node::List(_)) {
                        return Err(self.not_a_block(child, item));
                    }
                    self.block_values(child, &item.at, item, env, out)?;
                }
                Ok(())
            }
            (Node::Map(entries), Label::None) => self.block(child, key_at, Vec::new(), entries, env, out),
            (Node::Map(labels), _) => {
                for label in labels {
                    if &*label.key == COMMENT && self.strings == StringMode::Templates {
                        continue;
                    }
                    self.labelled(child, label, env, out)?;
                }
                Ok(())
            }
            _ => Err(self.not_a_block(child, value)),
        }
    }

    fn labelled(&mut self, child: &Child, entry: &Entry, env: &Env<'_>, out: &mut Body) -> Fallible<()> {
        let bodies: &[Data] = match &entry.value.node {
            Node::List(items) => items,
            Node::Null => &[],
            _ => std::slice::from_ref(&entry.value),
        };
        for data in bodies {
            let Node::Map(entries) = &data.node else { return Err(self.not_a_block(child, data)) };
            let label = tree::Label { text: entry.key.clone(), at: entry.key_at.clone() };
            self.block(child, &entry.key_at, vec![label], entries, env, out)?;
        }
        Ok(())
    }

    fn not_a_block(&self, child: &Child, data: &Data) -> Box<Error> {
        let expected = match child.label {
            Label::None => "a map, or a list of maps",
            _ => "a map of names to maps",
        };
        Error::new(&data.at, format!("{}: expected {expected}, found {}", child.name, data.describe()))
    }

    fn block(
        &mut self,
        child: &Child,
        at: &Location,
        labels: Vec<tree::Label>,
        entries: &[Entry],
        env: &Env<'_>,
        out: &mut Body,
    ) -> Fallible<()> {
        check_limit(at, self.cx.budget.charge_block())?;
        let body = self.body(child.schema, entries, at, env);
        out.blocks.push(Block { kind: child.name.into(), kind_at: at.clone(), labels, body });
        Ok(())
    }

    fn dynamic(&mut self, schema: &Schema, entry: &Entry, env: &Env<'_>, out: &mut Body) -> Fallible<()> {
        let usage_error = || Error::new(&entry.key_at, "dynamic is written {\"block\": {\"for_each\": [...], \"content\": {...}}}");
        let Node::Map(kinds) = &entry.value.node else { return Err(usage_error()) };
        for kind in kinds {
            let Some(child) = schema.child(&kind.key) else {
                return Err(Error::new(&kind.key_at, format!("unknown block {}", kind.key)));
            };
            let specs = match &kind.value.node {
                Node::List(items) => items.as_slice(),
                _ => std::slice::from_ref(&kind.value),
            };
            for spec in specs {
                self.expand(child, kind, spec, env, out)?;
            }
        }
        Ok(())
    }

    fn expand(&mut self, child: &Child, kind: &Entry, spec: &Data, env: &Env<'_>, out: &mut Body) -> Fallible<()> {
        let at = &kind.key_at;
        let (Some(for_each), Some(content)) = (spec.get("for_each"), spec.get("content")) else {
            return Err(Error::new(at, "a dynamic block needs for_each and content"));
        };
        let Node::Map(entries) = &content.node else { return Err(self.not_a_block(child, content)) };
        let iterator: Rc<str> = match spec.get("iterator").map(|i| &i.node) {
            None => kind.key.clone(),
            Some(Node::Text(name)) => name.clone(),
            Some(_) => return Err(Error::new(at, "iterator must be a name")),
        };
        let collection = for_each.eval(self.cx, self.strings, env)?;
        for (key, value) in pairs(&collection, &for_each.at)? {
            if self.errors.is_fatal() {
                break;
            }
            let names = [(&*iterator, iterator_value(self.cx, key, value).map_err(|e| e.at(at))?)];
            let inner = env.with(&names);
            let labels = match spec.get("labels") {
                None => Vec::new(),
                Some(labels) => label_values(&labels.eval(self.cx, self.strings, &inner)?, &labels.at)?,
            };
            self.block(child, at, labels, entries, &inner, out)?;
        }
        Ok(())
    }
}

/// Splits a JSON job file into its variables and locals, and the remaining entries.
pub(crate) fn preamble<'a>(cx: &Context<'_>, file: &'a [Entry], errors: &mut Errors) -> (Preamble<'a>, Vec<&'a Entry>) {
    let mut out = Preamble { declarations: Vec::new(), locals: BTreeMap::new() };
    let mut rest = Vec::new();
    for entry in file {
        let result = match &*entry.key {
            "variable" => declarations(cx, entry, &mut out, errors),
            "variables" => shorthand_declarations(cx, entry, &mut out, errors),
            "locals" => locals(entry, &mut out),
            _ => {
                rest.push(entry);
                Ok(())
            }
        };
        if let Err(error) = result {
            errors.push(error);
        }
    }
    (out, rest)
}

fn entries(entry: &Entry) -> Fallible<&[Entry]> {
    match &entry.value.node {
        Node::Map(entries) => Ok(entries),
        _ => Err(Error::new(&entry.value.at, format!("{}: expected a map, found {}", entry.key, entry.value.describe()))),
    }
}

fn locals<'a>(entry: &'a Entry, out: &mut Preamble<'a>) -> Fallible<()> {
    for local in entries(entry)? {
        out.locals.insert(local.key.clone(), LazyExpr::Json(&local.value));
    }
    Ok(())
}

fn shorthand_declarations<'a>(cx: &Context<'_>, entry: &'a Entry, out: &mut Preamble<'a>, errors: &mut Errors) -> Fallible<()> {
    for variable in entries(entry)? {
        let default = variable.value.eval(cx, StringMode::Templates, &Env::EMPTY)?;
        let kind = Type::of(&default);
        let (name, at) = (variable.key.clone(), variable.key_at.clone());
        declare(out, Declaration { name, at, kind, default: Some(default), validations: Vec::new() }, errors);
    }
    Ok(())
}

fn declarations<'a>(cx: &Context<'_>, entry: &'a Entry, out: &mut Preamble<'a>, errors: &mut Errors) -> Fallible<()> {
    for variable in entries(entry)? {
        let declaration = declaration(cx, variable)?;
        declare(out, declaration, errors);
    }
    Ok(())
}

fn declaration<'a>(cx: &Context<'_>, variable: &'a Entry) -> Fallible<Declaration<'a>> {
    let (name, at) = (variable.key.clone(), variable.key_at.clone());
    let mut out = Declaration { name, at, kind: Type::Any, default: None, validations: Vec::new() };
    let mut typed = false;
    for field in entries(variable)? {
        match (&*field.key, &field.value.node) {
            ("description" | COMMENT, _) => {}
            ("default", _) => out.default = Some(field.value.eval(cx, StringMode::Templates, &Env::EMPTY)?),
            ("type", Node::Text(text)) => {
                out.kind = parse_type(text, &field.value.at)?;
                typed = true;
            }
            ("validation", Node::List(items)) => {
                for item in items {
                    out.validations.push(validation(item)?);
                }
            }
            ("validation", _) => out.validations.push(validation(&field.value)?),
            _ => {
                return Err(Error::new(
                    &field.key_at,
                    format!("a variable has no {}: it has type, default, description and validation", field.key),
                ));
            }
        }
    }
    resolve_default(cx, &mut out, typed)?;
    Ok(out)
}

fn validation(data: &Data) -> Fallible<Validation<'_>> {
    match (data.get("condition"), data.get("error_message")) {
        (Some(condition), Some(message)) => Ok(Validation { condition: LazyExpr::Json(condition), message: LazyExpr::Json(message) }),
        _ => Err(Error::new(&data.at, "a validation needs condition and error_message")),
    }
}

/// Parses a type constraint. In JSON it is a string that holds an expression, optionally wrapped in the older `${...}`.
fn parse_type(text: &str, at: &Location) -> Fallible<Type> {
    let Location::Text(span) = at else { return Err(Error::new(at, "a type must be text")) };
    let inner = text.strip_prefix("${").and_then(|t| t.strip_suffix('}')).unwrap_or(text);
    let expression = crate::hcl::parse_expression(inner, span.source).map_err(|_| Error::new(at, "invalid type"))?;
    types::parse(&expression, SourceUnit { source: span.source, text: inner, error_span: Some(*span) })
}
