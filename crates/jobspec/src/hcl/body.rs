//! Lowers a parsed HCL file to the block tree of [`crate::tree`]: collects declarations, evaluates attributes and expands `dynamic` blocks.

use std::{collections::BTreeMap, rc::Rc};

use hcl_edit::structure::{Attribute as HclAttribute, Block as HclBlock, BlockLabel, Body as HclBody, Structure};

use super::{
    eval::{Context, Env, SourceUnit, check_limit, pairs},
    scope::LazyExpr,
    types::{self, Type},
    variables::{Declaration, Validation},
};
use crate::{
    diagnostic::{Error, Errors, Fallible},
    tree::{Attribute, Block, Body, Label},
    value::Value,
};

/// The file's top-level variable and local declarations.
#[derive(Default)]
pub(crate) struct Preamble<'a> {
    pub(crate) declarations: Vec<Declaration<'a>>,
    pub(crate) locals: BTreeMap<Rc<str>, LazyExpr<'a>>,
}

/// Collects variables and locals. `cx` has no variables, because defaults must be constants.
pub(crate) fn preamble<'a>(cx: &Context<'_>, file: &'a HclBody, unit: SourceUnit<'a>, errors: &mut Errors) -> Preamble<'a> {
    let mut out = Preamble::default();
    for block in file.blocks() {
        match block.ident.as_str() {
            "variable" => {
                if let Some(declaration) = errors.take(declaration(cx, block, unit)) {
                    declare(&mut out, declaration, errors);
                }
            }
            "variables" => {
                for attribute in block.body.attributes() {
                    let value = cx.eval(&attribute.value, unit, &Env::EMPTY);
                    let Some(default) = errors.take(value) else { continue };
                    let kind = Type::of(&default);
                    let name = attribute.key.as_str().into();
                    let at = unit.at_node(&attribute.key);
                    declare(&mut out, Declaration { name, at, kind, default: Some(default), validations: Vec::new() }, errors);
                }
                reject_blocks(&block.body, unit, "variables", errors);
            }
            "locals" => {
                for attribute in block.body.attributes() {
                    let name: Rc<str> = attribute.key.as_str().into();
                    if out.locals.insert(name.clone(), LazyExpr::Hcl(&attribute.value, unit)).is_some() {
                        errors.add(&unit.at_node(&attribute.key), format!("the local {name} is defined twice: remove one"));
                    }
                }
                reject_blocks(&block.body, unit, "locals", errors);
            }
            _ => {}
        }
    }
    out
}

pub(crate) fn declare<'a>(out: &mut Preamble<'a>, declaration: Declaration<'a>, errors: &mut Errors) {
    if out.declarations.iter().any(|d| d.name == declaration.name) {
        errors.add(&declaration.at, format!("the variable {} is declared twice: remove one", declaration.name));
    } else {
        out.declarations.push(declaration);
    }
}

fn reject_blocks(body: &HclBody, unit: SourceUnit<'_>, owner: &str, errors: &mut Errors) {
    for block in body.blocks() {
        let message = format!("{owner} accepts name = value, not blocks: write {} = {{ ... }}", block.ident.as_str());
        errors.add(&unit.at_node(&block.ident), message);
    }
}

const VARIABLE_FIELDS: &[&str] = &["type", "default", "description", "validation"];

fn declaration<'a>(cx: &Context<'_>, block: &'a HclBlock, unit: SourceUnit<'a>) -> Fallible<Declaration<'a>> {
    let at = unit.at_node(&block.ident);
    let [label] = block.labels.as_slice() else {
        return Err(Error::new(&at, "a variable has one label, its name: variable \"name\" { }"));
    };
    let mut declaration =
        Declaration { name: label.as_str().into(), at: unit.at_node(label), kind: Type::Any, default: None, validations: Vec::new() };
    let mut typed = false;
    for structure in block.body.iter() {
        match structure {
            Structure::Attribute(a) if a.key.as_str() == "type" => {
                declaration.kind = types::parse(&a.value, unit)?;
                typed = true;
            }
            Structure::Attribute(a) if a.key.as_str() == "default" => {
                declaration.default = Some(cx.eval(&a.value, unit, &Env::EMPTY)?);
            }
            Structure::Attribute(a) if a.key.as_str() == "description" => {}
            Structure::Block(b) if b.ident.as_str() == "validation" => declaration.validations.push(validation(b, unit)?),
            other => {
                let (name, node) = match other {
                    Structure::Attribute(a) => (a.key.as_str(), unit.at_node(&a.key)),
                    Structure::Block(b) => (b.ident.as_str(), unit.at_node(&b.ident)),
                };
                let near = floe_model::wire::nearest(name, VARIABLE_FIELDS).map(|n| format!("; did you mean {n}?")).unwrap_or_default();
                return Err(Error::new(&node, format!("a variable has no {name}{near}")));
            }
        }
    }
    resolve_default(cx, &mut declaration, typed)?;
    Ok(declaration)
}

/// Infers the variable's type from its default unless the type was declared (`typed`), then converts the default to that type.
pub(crate) fn resolve_default(cx: &Context<'_>, declaration: &mut Declaration<'_>, typed: bool) -> Fallible<()> {
    let Some(default) = &declaration.default else { return Ok(()) };
    if !typed {
        declaration.kind = Type::of(default);
    }
    let converted = declaration.kind.convert(default, cx.budget);
    let name = format!("the default of variable {}", declaration.name);
    declaration.default = Some(converted.map_err(|e| e.context(&name).at(&declaration.at))?);
    Ok(())
}

fn validation<'a>(block: &'a HclBlock, unit: SourceUnit<'a>) -> Fallible<Validation<'a>> {
    let field = |name: &str| {
        let attribute = block.body.get_attribute(name);
        attribute
            .map(|a| LazyExpr::Hcl(&a.value, unit))
            .ok_or_else(|| Error::new(&unit.at_node(&block.ident), format!("a validation needs {name}")))
    };
    Ok(Validation { condition: field("condition")?, message: field("error_message")? })
}

/// Lowers the top level of the file, skipping variable and local declarations.
pub(crate) fn file(cx: &Context<'_>, file: &HclBody, unit: SourceUnit<'_>, errors: &mut Errors) -> Body {
    let mut out = Body::new(unit.at(Some(0..0)));
    for structure in file.iter() {
        match structure {
            Structure::Block(b) if matches!(b.ident.as_str(), "variable" | "variables" | "locals") => {}
            other => self::structure(cx, other, unit, &Env::EMPTY, &mut out, errors),
        }
    }
    out
}

fn body(
    cx: &Context<'_>,
    hcl: &HclBody,
    at: crate::diagnostic::Location,
    unit: SourceUnit<'_>,
    env: &Env<'_>,
    errors: &mut Errors,
) -> Body {
    let mut out = Body::new(at);
    for structure in hcl.iter() {
        if errors.is_fatal() {
            break;
        }
        self::structure(cx, structure, unit, env, &mut out, errors);
    }
    out
}

fn structure(cx: &Context<'_>, structure: &Structure, unit: SourceUnit<'_>, env: &Env<'_>, out: &mut Body, errors: &mut Errors) {
    match structure {
        Structure::Attribute(a) => {
            let value = attribute(cx, a, unit, env);
            out.attributes.extend(errors.take(value));
        }
        Structure::Block(b) if b.ident.as_str() == "dynamic" => {
            if let Err(error) = dynamic(cx, b, unit, env, out, errors) {
                errors.push(error);
            }
        }
        Structure::Block(b) => {
            let block = block(cx, b, unit, env, errors);
            out.blocks.extend(errors.take(block));
        }
    }
}

fn attribute(cx: &Context<'_>, a: &HclAttribute, unit: SourceUnit<'_>, env: &Env<'_>) -> Fallible<Attribute> {
    let value_at = unit.at_node(&a.value);
    let value = cx.eval(&a.value, unit, env)?;
    check_limit(&value_at, cx.budget.charge_output(value.bytes() + a.key.as_str().len()))?;
    Ok(Attribute { name: a.key.as_str().into(), name_at: unit.at_node(&a.key), value, value_at })
}

fn block(cx: &Context<'_>, b: &HclBlock, unit: SourceUnit<'_>, env: &Env<'_>, errors: &mut Errors) -> Fallible<Block> {
    let kind_at = unit.at_node(&b.ident);
    check_limit(&kind_at, cx.budget.charge_block())?;
    let labels = b.labels.iter().map(|l| label(l, unit)).collect();
    let body = body(cx, &b.body, kind_at.clone(), unit, env, errors);
    Ok(Block { kind: b.ident.as_str().into(), kind_at, labels, body })
}

/// Lowers a block label. As in HCL, labels are literal: `${...}` is not interpolated.
fn label(label: &BlockLabel, unit: SourceUnit<'_>) -> Label {
    Label { text: label.as_str().into(), at: unit.at_node(label) }
}

const DYNAMIC_USAGE: &str = "a dynamic block is written dynamic \"block\" { for_each = [...]  content { ... } }";

/// The parts of a `dynamic` block.
struct Dynamic<'b> {
    kind: Rc<str>,
    iterator: &'b str,
    labels: Option<&'b HclAttribute>,
    content: &'b HclBlock,
    for_each: &'b HclAttribute,
}

fn dynamic_parts<'b>(b: &'b HclBlock, unit: SourceUnit<'_>) -> Fallible<Dynamic<'b>> {
    let error = |message: &str| Error::new(&unit.at_node(&b.ident), message);
    let [label] = b.labels.as_slice() else { return Err(error(DYNAMIC_USAGE)) };
    let mut blocks = b.body.blocks();
    let (Some(content), None) = (blocks.next().filter(|c| c.ident.as_str() == "content"), blocks.next()) else {
        return Err(error(DYNAMIC_USAGE));
    };
    for a in b.body.attributes() {
        if !matches!(a.key.as_str(), "for_each" | "iterator" | "labels") {
            let message = format!("a dynamic block has no {}: it has for_each, iterator, labels and content", a.key.as_str());
            return Err(Error::new(&unit.at_node(&a.key), message));
        }
    }
    let iterator = match b.body.get_attribute("iterator") {
        None => label.as_str(),
        Some(a) => match a.value.as_variable() {
            Some(name) => name.as_str(),
            None => return Err(Error::new(&unit.at_node(&a.value), "iterator is a name without quotes")),
        },
    };
    let for_each = b.body.get_attribute("for_each").ok_or_else(|| error(DYNAMIC_USAGE))?;
    Ok(Dynamic { kind: label.as_str().into(), iterator, labels: b.body.get_attribute("labels"), content, for_each })
}

fn dynamic(cx: &Context<'_>, b: &HclBlock, unit: SourceUnit<'_>, env: &Env<'_>, out: &mut Body, errors: &mut Errors) -> Fallible<()> {
    let parts = dynamic_parts(b, unit)?;
    let collection = cx.eval(&parts.for_each.value, unit, env)?;
    for (key, value) in pairs(&collection, &unit.at_node(&parts.for_each.value))? {
        if errors.is_fatal() {
            break;
        }
        let kind_at = unit.at_node(&b.ident);
        check_limit(&kind_at, cx.budget.charge_block())?;
        let names = [(parts.iterator, iterator_value(cx, key, value).map_err(|e| e.at(&kind_at))?)];
        let inner = env.with(&names);
        let labels = match parts.labels {
            None => Vec::new(),
            Some(a) => label_values(&cx.eval(&a.value, unit, &inner)?, &unit.at_node(&a.value))?,
        };
        let body = body(cx, &parts.content.body, kind_at.clone(), unit, &inner, errors);
        out.blocks.push(Block { kind: parts.kind.clone(), kind_at, labels, body });
    }
    Ok(())
}

/// Builds the `{ key, value }` map that a `dynamic` block's iterator holds in one iteration.
pub(crate) fn iterator_value(cx: &Context<'_>, key: Value, value: Value) -> Result<Value, crate::budget::ValueError> {
    Ok(Value::map([("key".into(), key), ("value".into(), value)].into(), cx.budget)?)
}

pub(crate) fn label_values(labels: &Value, at: &crate::diagnostic::Location) -> Fallible<Vec<Label>> {
    let type_error = || Error::new(at, format!("labels must be a list of text, found {}", labels.describe()));
    let Value::List(list) = labels else { return Err(type_error()) };
    list.items.iter().map(|item| item.to_text().map(|text| Label { text, at: at.clone() }).ok_or_else(type_error)).collect()
}
