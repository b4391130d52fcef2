//! Job file variables: their declarations, and values from flags, variable files and the environment.

use std::{collections::BTreeMap, rc::Rc};

use super::{
    eval::{Context, Env, Unit},
    scope::Code,
    types::Type,
};
use crate::{
    diagnostic::{At, Fallible, Fault, Faults, Sources},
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
    pub(crate) at: At,
    pub(crate) kind: Type,
    pub(crate) default: Option<Value>,
    pub(crate) rules: Vec<Rule<'a>>,
}

/// `validation { condition, error_message }`.
pub(crate) struct Rule<'a> {
    pub(crate) condition: Code<'a>,
    pub(crate) message: Code<'a>,
}

/// An externally supplied value, before type conversion.
pub(crate) struct Given {
    pub(crate) value: Value,
    pub(crate) at: At,
}

/// Supplied values by name. They are inserted in order of increasing precedence, so the last one wins.
pub(crate) type Inputs = BTreeMap<String, Given>;

/// Parses a `-var` or environment value: literal text for scalars, an expression for lists and maps.
fn given_text(cx: &Context<'_>, text: &str, kind: &Type, source: u32) -> Fallible<Given> {
    let at = At::File(source);
    let opens = text.trim_start().starts_with(['[', '{']);
    let is_expression = match kind {
        Type::Text | Type::Number | Type::Bool => false,
        Type::Any => opens,
        _ => true,
    };
    if !is_expression {
        return Ok(Given { value: cx.text(text, &at)?, at });
    }
    let expression = super::parse_expression(text, source)?;
    let value = cx.eval(&expression, Unit { source, text, fixed: None }, &Env::EMPTY)?;
    Ok(Given { value, at })
}

fn flags<'v>(
    cx: &Context<'_>,
    values: &'v BTreeMap<String, String>,
    declared: &BTreeMap<&str, &Declaration<'_>>,
    label: &str,
    sources: &mut Sources<'v>,
    inputs: &mut Inputs,
    faults: &mut Faults,
) {
    for (name, text) in values {
        let source = sources.add(&format!("{label}{name}"), text.as_str());
        match declared.get(name.as_str()) {
            Some(declaration) => {
                if let Some(given) = faults.take(given_text(cx, text, &declaration.kind, source)) {
                    inputs.insert(name.clone(), given);
                }
            }
            None if label == FLAG => faults.push(undeclared(cx, name, declared, &At::File(source))),
            None => {}
        }
    }
}

const FLAG: &str = "-var ";
const ENVIRONMENT: &str = "NOMAD_VAR_";

fn undeclared(cx: &Context<'_>, name: &str, declared: &BTreeMap<&str, &Declaration<'_>>, at: &At) -> Box<Fault> {
    let near = cx.budget.nearest(name, declared.keys().copied());
    let hint = near.map_or_else(|| format!("declare it with variable \"{name}\" {{ }}"), |near| format!("did you mean {near}?"));
    Fault::new(at, format!("the job has no variable {name}: {hint}"))
}

/// Resolves the value of every declared variable. `cx` has no variables, because inputs must be constants.
pub(crate) fn resolve<'v>(
    cx: &Context<'_>,
    declarations: &[Declaration<'_>],
    variables: &'v Variables,
    sources: &mut Sources<'v>,
    faults: &mut Faults,
    warnings: &mut Faults,
) -> BTreeMap<Rc<str>, Option<Value>> {
    let declared: BTreeMap<&str, &Declaration<'_>> = declarations.iter().map(|d| (&*d.name, d)).collect();
    let count = variables.flags.len() + variables.environment.len() + variables.files.len();
    if count > MAX_VARIABLES {
        faults.push(Fault::fatal(&At::File(0), format!("more than {MAX_VARIABLES} variables are given, the limit")));
        return BTreeMap::new();
    }
    let mut inputs = Inputs::new();
    flags(cx, &variables.environment, &declared, ENVIRONMENT, sources, &mut inputs, faults);
    for file in &variables.files {
        let source = sources.add(&file.name, file.content());
        for (name, at, value) in faults.take(read_file(cx, file, source)).unwrap_or_default() {
            if declared.contains_key(&*name) {
                inputs.insert(name.to_string(), Given { value, at });
            } else {
                let to = if variables.strict { &mut *faults } else { &mut *warnings };
                to.push(undeclared(cx, &name, &declared, &at));
            }
        }
    }
    flags(cx, &variables.flags, &declared, FLAG, sources, &mut inputs, faults);
    declarations.iter().map(|d| (d.name.clone(), faults.take(value_of(cx, d, inputs.get(&*d.name))))).collect()
}

fn value_of(cx: &Context<'_>, declaration: &Declaration<'_>, given: Option<&Given>) -> Fallible<Value> {
    let name = &declaration.name;
    match (given, &declaration.default) {
        (Some(given), _) => {
            declaration.kind.convert(&given.value, cx.budget).map_err(|e| e.within(&format!("variable {name}")).at(&given.at))
        }
        (None, Some(default)) => Ok(default.clone()),
        (None, None) => {
            let message = format!("variable {name} has no value and no default: give it with -var '{name}=...' or NOMAD_VAR_{name}");
            Err(Fault::new(&declaration.at, message))
        }
    }
}

type Pairs = Vec<(Rc<str>, At, Value)>;

fn read_file(cx: &Context<'_>, file: &VariableFile, source: u32) -> Fallible<Pairs> {
    let limit = cx.budget.limits().source_bytes;
    if file.text.len() > limit {
        return Err(Fault::fatal(&At::File(source), format!("the file has more than {limit} bytes, the limit")));
    }
    if file.is_json() {
        return json_file(cx, file.content(), source);
    }
    let body = super::parse_body(file.content(), source)?;
    let unit = Unit { source, text: file.content(), fixed: None };
    let mut pairs = Pairs::new();
    for structure in body.iter() {
        match structure {
            hcl_edit::structure::Structure::Attribute(attribute) => {
                let value = cx.eval(&attribute.value, unit, &Env::EMPTY)?;
                pairs.push((attribute.key.as_str().into(), unit.at_node(&attribute.key), value));
            }
            hcl_edit::structure::Structure::Block(block) => {
                let message = format!("a variable file holds name = value, not blocks like {}", block.ident.as_str());
                return Err(Fault::new(&unit.at_node(&block.ident), message));
            }
        }
    }
    Ok(pairs)
}

fn json_file(cx: &Context<'_>, text: &str, source: u32) -> Fallible<Pairs> {
    let data = crate::json::parse(text, source)?;
    let crate::data::Node::Map(entries) = &data.node else {
        return Err(Fault::new(&data.at, "a variable file holds an object of names and values"));
    };
    entries.iter().map(|e| Ok((e.key.clone(), e.key_at.clone(), e.value.eval(cx, crate::data::Strings::Verbatim, &Env::EMPTY)?))).collect()
}

/// Checks the `validation` blocks once all variables are resolved.
pub(crate) fn validate(cx: &Context<'_>, declarations: &[Declaration<'_>], faults: &mut Faults) {
    for declaration in declarations {
        for rule in &declaration.rules {
            if let Err(fault) = check(cx, declaration, rule) {
                faults.push(fault);
            }
        }
    }
}

fn check(cx: &Context<'_>, declaration: &Declaration<'_>, rule: &Rule<'_>) -> Fallible<()> {
    let value = rule.condition.eval(cx, &Env::EMPTY)?;
    match value.to_bool() {
        Some(true) => Ok(()),
        Some(false) => {
            let message = rule.message.eval(cx, &Env::EMPTY)?.to_text().unwrap_or_else(|| "the value is not allowed".into());
            Err(Fault::new(&declaration.at, format!("variable {}: {message}", declaration.name)))
        }
        None => Err(Fault::new(&rule.condition.at(), format!("a condition must be true or false, found {}", value.describe()))),
    }
}
