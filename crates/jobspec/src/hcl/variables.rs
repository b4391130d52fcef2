//! Job file variables: their declarations, and values from flags, variable files and the environment.

use std::{collections::BTreeMap, rc::Rc};

use super::{
    eval::{Context, Env, SourceUnit},
    scope::LazyExpr,
    types::Type,
};
use crate::{
    diagnostic::{Error, Errors, Fallible, Location, Sources},
    limits::MAX_VARIABLES,
    value::Value,
};

/// Values for a job file's variables. In order of decreasing precedence: flags, files, the environment, and the job file's own defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Variables {
    /// Values from `-var name=value`.
    pub flags: BTreeMap<String, String>,
    /// Variable files. Later files override earlier ones.
    pub files: Vec<VariableFile>,
    /// Values from `NOMAD_VAR_name`, without the prefix. Undeclared names are ignored.
    pub environment: BTreeMap<String, String>,
    /// Whether an undeclared name in a variable file is an error rather than a warning.
    pub strict: bool,
}

/// A variable file: `name = value` lines in HCL, or JSON if the name ends in `.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VariableFile {
    /// The file name, for messages.
    pub name: String,
    /// The file's content.
    pub text: String,
}

impl VariableFile {
    pub(crate) fn is_json(&self) -> bool {
        crate::Format::from_path(&self.name) == crate::Format::Json
    }

    /// The text without a byte order mark.
    pub(crate) fn content(&self) -> &str {
        self.text.strip_prefix('\u{feff}').unwrap_or(&self.text)
    }
}

/// `variable "name" { ... }`.
pub(crate) struct Declaration<'a> {
    pub(crate) name: Rc<str>,
    pub(crate) at: Location,
    pub(crate) kind: Type,
    pub(crate) default: Option<Value>,
    pub(crate) validations: Vec<Validation<'a>>,
}

/// `validation { condition, error_message }`.
pub(crate) struct Validation<'a> {
    pub(crate) condition: LazyExpr<'a>,
    pub(crate) message: LazyExpr<'a>,
}

/// An externally supplied value, before type conversion.
pub(crate) struct Input {
    pub(crate) value: Value,
    pub(crate) at: Location,
}

/// Supplied values by name. They are inserted in order of increasing precedence, so the last one wins.
pub(crate) type Inputs = BTreeMap<String, Input>;

/// Parses a `-var` or environment value: literal text for scalars, an expression for lists and maps.
fn parse_input(cx: &Context<'_>, text: &str, kind: &Type, source: u32) -> Fallible<Input> {
    let at = Location::File(source);
    let is_collection = text.trim_start().starts_with(['[', '{']);
    let is_expression = match kind {
        Type::Text | Type::Number | Type::Bool => false,
        Type::Any => is_collection,
        _ => true,
    };
    if !is_expression {
        return Ok(Input { value: cx.text(text, &at)?, at });
    }
    let expression = super::parse_expression(text, source)?;
    let value = cx.eval(&expression, SourceUnit { source, text, error_span: None }, &Env::EMPTY)?;
    Ok(Input { value, at })
}

fn add_text_inputs<'v>(
    cx: &Context<'_>,
    values: &'v BTreeMap<String, String>,
    declared: &BTreeMap<&str, &Declaration<'_>>,
    prefix: &str,
    sources: &mut Sources<'v>,
    inputs: &mut Inputs,
    errors: &mut Errors,
) {
    for (name, text) in values {
        let source = sources.add(&format!("{prefix}{name}"), text.as_str());
        match declared.get(name.as_str()) {
            Some(declaration) => {
                if let Some(input) = errors.take(parse_input(cx, text, &declaration.kind, source)) {
                    inputs.insert(name.clone(), input);
                }
            }
            None if prefix == FLAG_PREFIX => errors.push(undeclared(cx, name, declared, &Location::File(source))),
            None => {}
        }
    }
}

const FLAG_PREFIX: &str = "-var ";
const ENV_PREFIX: &str = "NOMAD_VAR_";

fn undeclared(cx: &Context<'_>, name: &str, declared: &BTreeMap<&str, &Declaration<'_>>, at: &Location) -> Box<Error> {
    let near = cx.budget.nearest(name, declared.keys().copied());
    let hint = near.map_or_else(|| format!("declare it with variable \"{name}\" {{ }}"), |near| format!("did you mean {near}?"));
    Error::new(at, format!("the job has no variable {name}: {hint}"))
}

/// Resolves the value of every declared variable. `cx` has no variables, because inputs must be constants.
pub(crate) fn resolve<'v>(
    cx: &Context<'_>,
    declarations: &[Declaration<'_>],
    variables: &'v Variables,
    sources: &mut Sources<'v>,
    errors: &mut Errors,
    warnings: &mut Errors,
) -> BTreeMap<Rc<str>, Option<Value>> {
    let declared: BTreeMap<&str, &Declaration<'_>> = declarations.iter().map(|d| (&*d.name, d)).collect();
    let count = variables.flags.len() + variables.environment.len() + variables.files.len();
    if count > MAX_VARIABLES {
        errors.push(Error::fatal(&Location::File(0), format!("more than {MAX_VARIABLES} variables are given, the limit")));
        return BTreeMap::new();
    }
    let mut inputs = Inputs::new();
    add_text_inputs(cx, &variables.environment, &declared, ENV_PREFIX, sources, &mut inputs, errors);
    for file in &variables.files {
        let source = sources.add(&file.name, file.content());
        for (name, at, value) in errors.take(read_file(cx, file, source)).unwrap_or_default() {
            if declared.contains_key(&*name) {
                inputs.insert(name.to_string(), Input { value, at });
            } else {
                let sink = if variables.strict { &mut *errors } else { &mut *warnings };
                sink.push(undeclared(cx, &name, &declared, &at));
            }
        }
    }
    add_text_inputs(cx, &variables.flags, &declared, FLAG_PREFIX, sources, &mut inputs, errors);
    declarations.iter().map(|d| (d.name.clone(), errors.take(value_of(cx, d, inputs.get(&*d.name))))).collect()
}

fn value_of(cx: &Context<'_>, declaration: &Declaration<'_>, input: Option<&Input>) -> Fallible<Value> {
    let name = &declaration.name;
    match (input, &declaration.default) {
        (Some(input), _) => {
            declaration.kind.convert(&input.value, cx.budget).map_err(|e| e.context(&format!("variable {name}")).at(&input.at))
        }
        (None, Some(default)) => Ok(default.clone()),
        (None, None) => {
            let message = format!("variable {name} has no value and no default: give it with -var '{name}=...' or NOMAD_VAR_{name}");
            Err(Error::new(&declaration.at, message))
        }
    }
}

type Pairs = Vec<(Rc<str>, Location, Value)>;

fn read_file(cx: &Context<'_>, file: &VariableFile, source: u32) -> Fallible<Pairs> {
    let limit = cx.budget.limits().source_bytes;
    if file.text.len() > limit {
        return Err(Error::fatal(&Location::File(source), format!("the file has more than {limit} bytes, the limit")));
    }
    if file.is_json() {
        return json_file(cx, file.content(), source);
    }
    let body = super::parse_body(file.content(), source)?;
    let unit = SourceUnit { source, text: file.content(), error_span: None };
    let mut pairs = Pairs::new();
    for structure in body.iter() {
        match structure {
            hcl_edit::structure::Structure::Attribute(attribute) => {
                let value = cx.eval(&attribute.value, unit, &Env::EMPTY)?;
                pairs.push((attribute.key.as_str().into(), unit.at_node(&attribute.key), value));
            }
            hcl_edit::structure::Structure::Block(block) => {
                let message = format!("a variable file holds name = value, not blocks like {}", block.ident.as_str());
                return Err(Error::new(&unit.at_node(&block.ident), message));
            }
        }
    }
    Ok(pairs)
}

fn json_file(cx: &Context<'_>, text: &str, source: u32) -> Fallible<Pairs> {
    let data = crate::json::parse(text, source)?;
    let crate::data::Node::Map(entries) = &data.node else {
        return Err(Error::new(&data.at, "a variable file holds an object of names and values"));
    };
    entries
        .iter()
        .map(|e| Ok((e.key.clone(), e.key_at.clone(), e.value.eval(cx, crate::data::StringMode::Verbatim, &Env::EMPTY)?)))
        .collect()
}

/// Checks the `validation` blocks once all variables are resolved.
pub(crate) fn validate(cx: &Context<'_>, declarations: &[Declaration<'_>], errors: &mut Errors) {
    for declaration in declarations {
        for validation in &declaration.validations {
            if let Err(error) = check(cx, declaration, validation) {
                errors.push(error);
            }
        }
    }
}

fn check(cx: &Context<'_>, declaration: &Declaration<'_>, validation: &Validation<'_>) -> Fallible<()> {
    let value = validation.condition.eval(cx, &Env::EMPTY)?;
    match value.to_bool() {
        Some(true) => Ok(()),
        Some(false) => {
            let message = validation.message.eval(cx, &Env::EMPTY)?.to_text().unwrap_or_else(|| "the value is not allowed".into());
            Err(Error::new(&declaration.at, format!("variable {}: {message}", declaration.name)))
        }
        None => Err(Error::new(&validation.condition.at(), format!("a condition must be true or false, found {}", value.describe()))),
    }
}
