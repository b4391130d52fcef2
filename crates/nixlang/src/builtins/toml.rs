//! `builtins.fromTOML`.

use serde_json::Value as Json;
use toml::Value as Toml;

use super::{Builtin, Call, builtin};
use crate::{error::Fallible, eval::Evaluator, value::Value};

pub(super) const FUNCTIONS: &[Builtin] = &[builtin("builtins.fromTOML", 1, from_toml)];

/// A generous estimate of the memory that the parser uses per source byte.
const PARSER_BYTES_PER_SOURCE_BYTE: u64 = 64;

fn from_toml(evaluator: &mut Evaluator<'_>, call: &Call<'_>) -> Fallible<Value> {
    let text = call.str(evaluator, 0)?;
    evaluator.consume_bulk_fuel(text.len() * 8, call.site)?;
    evaluator.charge_memory(text.len() as u64 * PARSER_BYTES_PER_SOURCE_BYTE, call.site)?;
    let table = text.parse::<toml::Table>().map_err(|error| call.error(evaluator, format!("not TOML: {error}")))?;
    let json = to_json(Toml::Table(table)).map_err(|message| call.error(evaluator, message))?;
    crate::json::to_value(evaluator, json, call.site)
}

/// The TOML parser limits nesting, which bounds this recursion.
fn to_json(value: Toml) -> Result<Json, &'static str> {
    Ok(match value {
        Toml::String(text) => Json::String(text),
        Toml::Integer(number) => number.into(),
        Toml::Float(number) => serde_json::Number::from_f64(number).ok_or("inf and nan are not supported")?.into(),
        Toml::Boolean(flag) => flag.into(),
        Toml::Datetime(_) => return Err("dates and times are not supported, as in Nix: put the value in quotes"),
        Toml::Array(items) => Json::Array(items.into_iter().map(to_json).collect::<Result<_, _>>()?),
        Toml::Table(table) => {
            Json::Object(table.into_iter().map(|(key, item)| to_json(item).map(|item| (key, item))).collect::<Result<_, _>>()?)
        }
    })
}
