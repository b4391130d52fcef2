//! Evaluates Nix job files with floe's own evaluator. Locations in the result are attribute paths such as `job.web.group`.

pub(crate) mod form;
pub(crate) mod print;

use std::collections::BTreeMap;

use floe_nixlang::{DefaultType, DirEntries, ErrorKind, EvalError, Evaluation, NixPath, Request};
use serde_json::{Map, Value as Json};

use crate::{
    JobFileError, NeedsNix, ParseInput,
    data::{Data, Entry, Node},
    diagnostic::{Diagnostic, Error, Fallible, Location, ParseErrors, Position, quoted},
    files::{Files, FilesError},
    limits::{Limits, MAX_DEPTH, MAX_VARIABLES},
    value::Number,
};

/// Arguments that only real Nix supplies. `config` and `options` come from the module system.
const NIX_ARGUMENTS: [&str; 6] = ["pkgs", "self", "inputs", "system", "config", "options"];
/// Top-level attributes that make a file a module, unless they are jobs with these names.
const MODULE_KEYS: [&str; 4] = ["imports", "config", "options", "defaults"];

/// Adapts the job's directory or project, including the job file itself, to the evaluator's file interface.
struct JobDir<'a> {
    files: &'a dyn Files,
    /// The job file's path in `files`.
    name: String,
    source: &'a str,
    limits: floe_nixlang::Limits,
}

impl<'a> JobDir<'a> {
    fn new(input: &ParseInput<'a>) -> Self {
        let name = input.name.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("job.nix");
        let directory = input.files.job_directory().filter(|directory| !directory.is_empty());
        let name = directory.map_or_else(|| name.to_owned(), |directory| format!("{directory}/{name}"));
        Self { files: input.files, name, source: input.source, limits: limits(&input.limits) }
    }

    fn request<'r>(&'r self, args: &'r Map<String, Json>) -> Request<'r> {
        let args = (!args.is_empty()).then_some(args);
        Request { source_name: &self.name, source: self.source, files: self, limits: &self.limits, args }
    }
}

impl floe_nixlang::Files for JobDir<'_> {
    fn read(&self, path: &NixPath, max_bytes: usize) -> Result<String, floe_nixlang::FilesError> {
        if path.as_str() == self.name {
            return Ok(self.source.to_owned());
        }
        let bytes = self.files.read(path.as_str(), max_bytes).map_err(convert_error)?;
        crate::decode_text(bytes).map_err(|_| floe_nixlang::FilesError::NotText)
    }
    fn exists(&self, path: &NixPath) -> bool {
        path.as_str() == self.name || self.files.exists(path.as_str()).unwrap_or(false)
    }
    fn read_dir(&self, path: &NixPath, max_entries: usize) -> Option<Result<DirEntries, floe_nixlang::FilesError>> {
        Some(self.files.read_dir(path.as_str(), max_entries)?.map_err(convert_error))
    }
}

fn convert_error(error: FilesError) -> floe_nixlang::FilesError {
    match error {
        FilesError::NotFound => floe_nixlang::FilesError::NotFound,
        FilesError::IsDir => floe_nixlang::FilesError::IsDir,
        FilesError::TooLarge(max) => floe_nixlang::FilesError::TooLarge(max),
        FilesError::Other(message) => floe_nixlang::FilesError::Other(message),
        FilesError::Refused => floe_nixlang::FilesError::Other(FilesError::Refused.to_string()),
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
    let (dir, mut warnings) = (JobDir::new(input), Vec::new());
    let args = arguments(input, &dir, &mut warnings)?;
    let evaluation = evaluate_typed_or_text(input, &dir, &args).map_err(|error| report(&error, &dir, input.name))?;
    warnings.extend(evaluation.messages);
    Ok((evaluation.value, warnings))
}

/// Like [`evaluate`], but distinguishes a job file that needs real Nix from an invalid one.
pub(crate) fn evaluate_jobs(input: &ParseInput<'_>) -> Result<(Json, Vec<String>), JobFileError> {
    let (dir, mut warnings) = (JobDir::new(input), Vec::new());
    let arguments = arguments(input, &dir, &mut warnings)?;
    let request = dir.request(&arguments);
    let reason = match evaluate_typed_or_text(input, &dir, &arguments) {
        Ok(Evaluation { value, messages, .. }) => {
            // Beside `job`, no attribute is a job's name, and `defaults` may have a `group` of its own.
            let has_jobs = value.get("job").is_some();
            let is_module_key = |key: &&str| value.get(*key).is_some_and(|value| has_jobs || value.get("group").is_none());
            match MODULE_KEYS.into_iter().find(is_module_key) {
                Some(key) => file_error(input, module_reason(key)),
                None => return Ok((value, [warnings, messages].concat())),
            }
        }
        Err(error) if error.kind == ErrorKind::Unsupported => report(&error, &dir, input.name),
        Err(error) => match (error.kind == ErrorKind::Evaluation).then(|| nix_feature(&request)).flatten() {
            Some(feature) => file_error(input, feature),
            None => return Err(report(&error, &dir, input.name).into()),
        },
    };
    Err(JobFileError::NeedsNix(NeedsNix { reason, arguments }))
}

/// Earlier releases passed numbers and booleans as strings, so a job may convert or interpolate them. After a type error, tries strings.
/// A failed `assert` or a `throw` is the job's own verdict on the value, and stands.
fn evaluate_typed_or_text(input: &ParseInput<'_>, dir: &JobDir<'_>, args: &Map<String, Json>) -> Result<Evaluation, EvalError> {
    let error = match floe_nixlang::evaluate(&dir.request(args)) {
        Err(error) if error.kind == ErrorKind::Evaluation => error,
        result => return result,
    };
    let (mut as_text, mut names) = (args.clone(), Vec::new());
    for (name, value) in args.iter().filter(|(_, value)| value.is_number() || value.is_boolean()) {
        let given = input.variables.flags.get(name).or_else(|| input.variables.environment.get(name));
        // A variable file may have overridden the environment.
        if let Some(text) = given.filter(|text| serde_json::from_str::<Json>(text).is_ok_and(|parsed| parsed == *value)) {
            as_text.insert(name.clone(), Json::from(text.as_str()));
            names.push(name.as_str());
        }
    }
    if names.is_empty() {
        return Err(error);
    }
    let Ok(mut evaluation) = floe_nixlang::evaluate(&dir.request(&as_text)) else { return Err(error) };
    evaluation.messages.push(format!(
        "passing {} as text, because the job fails with the type of the default: {}",
        names.join(", "),
        error.message
    ));
    Ok(evaluation)
}

/// Names the argument or top-level attribute that only real Nix understands, if the file has one.
fn nix_feature(request: &Request<'_>) -> Option<String> {
    let required = floe_nixlang::parameters(request).ok()?.required;
    let is_missing = |name: &&str| required.contains(*name) && !request.args.is_some_and(|args| args.contains_key(*name));
    if let Some(name) = NIX_ARGUMENTS.into_iter().find(is_missing) {
        return Some(format!("the file takes the argument {name}, which only Nix supplies"));
    }
    let names = floe_nixlang::top_level_names(request).ok()?;
    MODULE_KEYS.into_iter().find(|key| names.iter().any(|name| name == key)).map(module_reason)
}

fn module_reason(key: &str) -> String {
    format!("the top-level attribute {key} makes the file a module, which only Nix evaluates")
}

/// The attribute names of the file's value when it is given no variables.
pub(crate) fn top_level_names(input: &ParseInput<'_>) -> Result<Vec<String>, EvalError> {
    floe_nixlang::top_level_names(&JobDir::new(input).request(&Map::new()))
}

/// A top-level string of the file's value, or null. Of a set, only `name` is evaluated, and its other attributes are null. Required arguments
/// fail only if that uses them.
pub(crate) fn attribute(input: &ParseInput<'_>, name: &str) -> Result<Json, EvalError> {
    let source = format!(
        "let file = ({}\n); declared = builtins.functionArgs file; \
         required = builtins.removeAttrs declared (builtins.filter (name: declared.${{name}}) (builtins.attrNames declared)); \
         value = (if builtins.isFunction file then file (builtins.mapAttrs (name: _: throw name) required) else file).{name} or null; \
         in {{ found = if builtins.isAttrs value then builtins.mapAttrs (key: inner: if key == \"name\" then inner else null) value \
         else if builtins.isString value then value else null; }}",
        input.source.trim_start_matches('\u{feff}')
    );
    let dir = JobDir::new(input);
    let evaluation = floe_nixlang::evaluate(&Request { source: &source, ..dir.request(&Map::new()) })?;
    Ok(evaluation.value.get("found").cloned().unwrap_or_default())
}

pub(crate) fn file_error(input: &ParseInput<'_>, message: String) -> ParseErrors {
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
    let parameters = floe_nixlang::parameters(&dir.request(&args)).map_err(|error| report(&error, dir, input.name))?;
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

fn report(error: &EvalError, dir: &JobDir<'_>, display_name: &str) -> ParseErrors {
    let file = if error.file == dir.name { display_name.to_owned() } else { error.file.clone() };
    let mut message = error.message.clone();
    if error.kind == ErrorKind::File && dir.files.job_directory().is_some() {
        let project = "the project (the nearest directory with flake.nix or .git, or else the job file's directory)";
        message = message.replace("the job file's directory", project);
    }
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
