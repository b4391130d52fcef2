//! Evaluates Nix job files with floe's own evaluator. Locations in the result are attribute paths such as `job.web.group`.

use std::collections::BTreeMap;

use floe_nixlang::{DefaultType, EvalError, Evaluation, NixPath, Request};
use serde_json::{Map, Value as Json};

use crate::{
    ParseInput,
    data::{Data, Entry, Node},
    diagnostic::{Diagnostic, Error, Fallible, Location, ParseErrors, Position, quoted},
    files::{Files, FilesError},
    limits::{Limits, MAX_DEPTH, MAX_VARIABLES},
    value::Number,
};

/// Adapts the job's directory, including the job file itself, to the evaluator's file interface.
struct JobDir<'a> {
    files: &'a dyn Files,
    name: &'a str,
    source: &'a str,
}

impl floe_nixlang::Files for JobDir<'_> {
    fn read(&self, path: &NixPath, max_bytes: usize) -> Result<String, floe_nixlang::FilesError> {
        if path.as_str() == self.name {
            return Ok(self.source.to_owned());
        }
        let bytes = self.files.read(path.as_str(), max_bytes).map_err(|error| match error {
            FilesError::NotFound => floe_nixlang::FilesError::NotFound,
            FilesError::IsDir => floe_nixlang::FilesError::IsDir,
            FilesError::TooLarge(max) => floe_nixlang::FilesError::TooLarge(max),
            other @ (FilesError::Refused | FilesError::Other(_)) => floe_nixlang::FilesError::Other(other.to_string()),
        })?;
        crate::decode_text(bytes).map_err(|_| floe_nixlang::FilesError::NotText)
    }
    fn exists(&self, path: &NixPath) -> bool {
        path.as_str() == self.name || self.files.exists(path.as_str()).unwrap_or(false)
    }
}

fn limits(job_limits: &Limits) -> floe_nixlang::Limits {
    floe_nixlang::Limits {
        source_bytes: job_limits.source_bytes,
        output_bytes: job_limits.output_bytes,
        string_bytes: job_limits.value_bytes,
        fuel: job_limits.steps,
        memory_bytes: job_limits.allocated_bytes,
        ..floe_nixlang::Limits::default()
    }
}

/// Evaluates the file. Returns its value and the warnings, including messages from `builtins.trace` and `builtins.warn`.
pub(crate) fn evaluate(input: &ParseInput<'_>) -> Result<(Json, Vec<String>), ParseErrors> {
    // Paths are relative to the job file's directory, so only the base name is needed.
    let name = input.name.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("job.nix");
    let dir = JobDir { files: input.files, name, source: input.source };
    let mut warnings = Vec::new();
    let args = arguments(input, &dir, &mut warnings)?;
    let run = |source: &str, args: Option<&Map<String, Json>>| -> Result<Evaluation, EvalError> {
        floe_nixlang::evaluate(&Request { source_name: name, source, files: &dir, limits: &limits(&input.limits), args })
    };
    let evaluation = run(input.source, (!args.is_empty()).then_some(&args)).map_err(|error| report(&error, name, input.name))?;
    warnings.extend(evaluation.messages);
    Ok((evaluation.value, warnings))
}

fn file_error(input: &ParseInput<'_>, message: String) -> ParseErrors {
    ParseErrors { errors: vec![Diagnostic { file: input.name.to_owned(), position: None, message }], truncated: false }
}

/// Converts the job's variables to arguments, for a file that evaluates to a function.
fn arguments(input: &ParseInput<'_>, dir: &JobDir<'_>, warnings: &mut Vec<String>) -> Result<Map<String, Json>, ParseErrors> {
    let (mut args, variables) = (Map::new(), &input.variables);
    if variables.flags.len() + variables.environment.len() > MAX_VARIABLES {
        return Err(file_error(input, format!("more than {MAX_VARIABLES} variables are given, the limit")));
    }
    if variables.flags.is_empty() && variables.environment.is_empty() && variables.files.is_empty() {
        return Ok(args);
    }
    let request = Request { source_name: dir.name, source: input.source, files: dir, limits: &limits(&input.limits), args: None };
    let parameters = floe_nixlang::parameters(&request).map_err(|error| report(&error, dir.name, input.name))?;
    let typed = |(name, text): (&String, &String)| match argument(text, parameters.named.get(name).copied()) {
        Ok(value) => Ok((name.clone(), value)),
        Err(expected) => Err(file_error(input, format!("variable {name}: expected {expected}, like its default, found {}", quoted(text)))),
    };
    for pair in variables.environment.iter().filter(|(name, _)| parameters.named.contains_key(*name)) {
        args.extend([typed(pair)?]);
    }
    for file in &variables.files {
        if !file.is_json() {
            let message = format!("not supported yet: the variable file {} in HCL for a job in Nix: write it in JSON", file.name);
            return Err(file_error(input, message));
        }
        match serde_json::from_str::<Map<String, Json>>(file.content()) {
            Ok(map) => args.extend(map),
            Err(error) => return Err(file_error(input, format!("the variable file {}: {error}", file.name))),
        }
    }
    for pair in &variables.flags {
        args.extend([typed(pair)?]);
    }
    for message in args.keys().filter_map(|name| parameters.ignored_argument_message(name)) {
        if variables.strict {
            return Err(file_error(input, message));
        }
        warnings.push(message);
    }
    Ok(args)
}

/// Converts the text of a `-var` to the type of the parameter's default. On failure, returns a description of the expected value.
fn argument(text: &str, default: Option<DefaultType>) -> Result<Json, &'static str> {
    let json = || serde_json::from_str::<Json>(text).ok();
    match default {
        Some(DefaultType::Bool) => json().filter(Json::is_boolean).ok_or("true or false"),
        Some(DefaultType::Number) => json().filter(|n| n.is_number() && !Number::is_long_integer(text)).ok_or("a number"),
        _ => Ok(text.starts_with(['[', '{']).then(json).flatten().unwrap_or_else(|| Json::from(text))),
    }
}

fn report(error: &EvalError, name: &str, display_name: &str) -> ParseErrors {
    let file = if error.file == name { display_name.to_owned() } else { error.file.clone() };
    let mut message = error.message.clone();
    for frame in &error.trace {
        message.push_str(&format!("; {} ({}:{}:{})", frame.message, frame.file, frame.line, frame.column));
    }
    let caret = error.column.saturating_sub(1);
    // Omit the position if the evaluator truncated the line, because the column no longer indexes into it.
    let has_position = error.line_text.chars().count() >= error.column && !error.line_text.starts_with("...");
    let position =
        has_position.then(|| Position { line: error.line, column: error.column, line_text: error.line_text.clone(), caret, caret_len: 1 });
    let message = if has_position { message } else { format!("line {}: {message}", error.line) };
    ParseErrors { errors: vec![Diagnostic { file, position, message }], truncated: false }
}

/// Converts an evaluated Nix value to `Data`.
pub(crate) fn data(json: &Json) -> Fallible<Data> {
    convert(json, "", 0)
}

fn convert(json: &Json, path: &str, depth: usize) -> Fallible<Data> {
    let at = Location::Path(path.into());
    if depth > MAX_DEPTH {
        return Err(Error::fatal(&at, format!("nested deeper than {MAX_DEPTH} levels, the limit")));
    }
    let node = match json {
        Json::Null => Node::Null,
        Json::Bool(b) => Node::Bool(*b),
        Json::String(text) => Node::Text(text.as_str().into()),
        Json::Number(n) => match n.as_i64().map(Number::Int).or_else(|| n.as_f64().and_then(Number::from_f64)) {
            Some(number) => Node::Number(number),
            None => return Err(Error::new(&at, "this number is too large")),
        },
        Json::Array(items) => {
            let item = |(i, item): (usize, &Json)| convert(item, &format!("{path}[{i}]"), depth + 1);
            Node::List(items.iter().enumerate().map(item).collect::<Fallible<_>>()?)
        }
        Json::Object(map) => {
            let sorted: BTreeMap<&String, &Json> = map.iter().collect();
            let entry = |(key, value): (&String, &Json)| {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                Ok(Entry {
                    key: key.as_str().into(),
                    key_at: Location::Path(path.as_str().into()),
                    value: convert(value, &path, depth + 1)?,
                })
            };
            Node::Map(sorted.into_iter().map(entry).collect::<Fallible<_>>()?)
        }
    };
    Ok(Data { at, node })
}
