//! Evaluates an inventory file with floe's Nix evaluator and validates it with the same rules as `lib.mkCluster`.
//!
//! ```text
//! FILE --evaluate--> data --rules (nix/lib/{inventory,regions}.nix, built in)--> errors, warnings, or the clusters
//! ```
//!
//! A file that only Nix can evaluate yields [`ReadError::NeedsNix`]. A caller that has Nix evaluates the file with it and passes the result
//! to [`check_data`], so the same rules apply.

use crate::declared::DeclaredCluster;
use floe_nixlang::{ErrorKind, EvalError, Files, FilesError, Limits, NixPath, Request};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;

/// The validation rules, shared with the Nix library.
pub const RULES: &str = include_str!("../../../nix/lib/inventory.nix");
/// The rules that concern several regions, also shared with the Nix library.
const REGION_RULES: &str = include_str!("../../../nix/lib/regions.nix");
/// A Nix function that replaces an inventory's paths and inline modules, which JSON cannot hold.
pub const TO_DATA: &str = include_str!("../../../nix/lib/inventory-data.nix");

/// Maximum size of an inventory evaluated by Nix, in bytes.
pub const MAX_DATA_BYTES: usize = 8 << 20;

/// Reserved names of the virtual files next to an inventory: the rules, the data, and the expression that combines them.
const RULES_FILE: &str = ".floe-rules.nix";
const REGION_RULES_FILE: &str = ".floe-region-rules.nix";
const TO_DATA_FILE: &str = ".floe-to-data.nix";
const DATA_FILE: &str = ".floe-data.json";
const ROOT_FILE: &str = ".floe-check.nix";

/// Nix code that applies the rules to the inventory bound to `given`. The cluster and hosts are evaluated only if there are no errors.
const CHECK: &str = "
  found = import ./.floe-region-rules.nix (import ./.floe-rules.nix) (import ./.floe-to-data.nix given);
in
{
  inherit (found) errors warnings;
  regions = if found.errors == [ ] then map (region: { inherit (region) cluster hosts; }) found.regions else [ ];
}
";

/// The result of validation.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Validation {
    /// All errors, each with the host's name and the remedy.
    pub errors: Vec<String>,
    /// Settings that are allowed but not advisable.
    pub warnings: Vec<String>,
    /// The cluster of each region, in the order of an upgrade: authoritative regions first. Empty exactly when there are errors.
    pub regions: Vec<DeclaredCluster>,
}

/// Why a file could not be checked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The file uses a construct that only Nix may be able to evaluate. The message names the construct and its location.
    #[error("{0}")]
    NeedsNix(String),
    /// The file is invalid, for example a syntax error or infinite recursion. The message gives the error and its location.
    #[error("{0}")]
    Invalid(String),
}

/// The kind of a Nix file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// An attribute set with `hosts`, `cluster` or `regions`.
    Inventory,
    /// A function, which may return an inventory.
    Function,
    /// Anything else.
    Other,
}

/// Classifies a file without evaluating all of it.
///
/// # Errors
/// If the file is not valid Nix, or its outermost expression cannot be evaluated.
pub fn file_kind(name: &str, files: &dyn Files) -> Result<FileKind, ReadError> {
    let root = format!(
        "let file = import {};
             hasRegions = builtins.isList (file.regions or null) && builtins.any (r: r ? hosts || r ? cluster) file.regions; in
         if builtins.isFunction file then \"function\"
         else if builtins.isAttrs file && (file ? hosts || file ? cluster || hasRegions) then \"inventory\" else \"other\"",
        nix_path(name)
    );
    let kind = evaluate(&root, &OverlayFiles { files, data: "" }).map_err(|e| read_error(&e, false))?;
    Ok(match kind.as_str() {
        Some("inventory") => FileKind::Inventory,
        Some("function") => FileKind::Function,
        _ => FileKind::Other,
    })
}

/// Lists the files that the inventory `name` imports for its `regions`; none if it has no such list. They are valid only as a part of it.
///
/// An evaluation error only shortens the result: [`check_file`] reports it.
pub fn region_files(name: &str, files: &dyn Files) -> Vec<String> {
    let recorder = RecordingFiles { files, read: Mutex::default() };
    let (files, path) = (OverlayFiles { files: &recorder, data: "" }, nix_path(name));
    if !matches!(evaluate(&format!("(import {path}) ? regions"), &files), Ok(Value::Bool(true))) {
        return Vec::new();
    }
    drop(evaluate(&format!("map builtins.isAttrs (import {path}).regions"), &files));
    let mut read = recorder.read.into_inner();
    read.retain(|file| file != name);
    read.sort();
    read.dedup();
    read
}

/// Evaluates and validates the file `name`. A file that is a function gets floe's subset of nixpkgs' `lib` if it takes that argument.
///
/// # Errors
/// If the file is invalid, or only Nix can evaluate it.
pub fn check_file(name: &str, files: &dyn Files) -> Result<Validation, ReadError> {
    let files = OverlayFiles { files, data: "" };
    let path = nix_path(name);
    let required_args = "builtins.filter (a: a != \"lib\" && !args.${a}) (builtins.attrNames args)";
    let root = format!(
        "let file = import {path}; args = builtins.functionArgs file; in if builtins.isFunction file then {required_args} else null"
    );
    let required = evaluate(&root, &files).map_err(|e| read_error(&e, false))?;
    if let Some(first) = required.get(0).and_then(Value::as_str) {
        return Err(ReadError::NeedsNix(format!("{name}: it is a function that asks for {first:?}")));
    }
    let is_function = required.is_array();
    let root = format!(
        "{{ lib }}:
let
  file = import {path};
  args = builtins.functionArgs file;
  all = {{ inherit lib; }};
  given = if builtins.isFunction file then file (if args == {{ }} then all else builtins.intersectAttrs args all) else file;{CHECK}"
    );
    decode_validation(evaluate(&root, &files).map_err(|e| read_error(&e, is_function))?)
}

/// Validates an inventory that was evaluated elsewhere, given as JSON of at most [`MAX_DATA_BYTES`].
///
/// # Errors
/// If the data is not JSON, or too large.
pub fn check_data(json: &str) -> Result<Validation, ReadError> {
    let root = format!("let\n  given = builtins.fromJSON (builtins.readFile ./{DATA_FILE});{CHECK}");
    let files = OverlayFiles { files: &floe_nixlang::MemoryFiles::default(), data: json };
    decode_validation(evaluate(&root, &files).map_err(|e| read_error(&e, false))?)
}

/// Evaluates `source` without validation, as if it were the text of the file `name`. [`TO_DATA`] is applied to the result.
///
/// # Errors
/// If the text is invalid, is a function, or only Nix can evaluate it.
pub fn evaluate_source(name: &str, source: &str, files: &dyn Files) -> Result<Value, EvalError> {
    // The text starts on the first line, so that errors have its line numbers.
    let root = format!("import ./{TO_DATA_FILE} ({source}\n)");
    floe_nixlang::eval_file(name, &root, &OverlayFiles { files, data: "" }, &Limits::default())
}

fn decode_validation(value: Value) -> Result<Validation, ReadError> {
    Validation::deserialize(value).map_err(|e| ReadError::Invalid(format!("the inventory passed validation but cannot be decoded: {e}")))
}

/// A Nix path expression for the file `name`, with special characters escaped.
fn nix_path(name: &str) -> String {
    let mut text = String::from("(./. + \"/");
    for c in name.chars() {
        if matches!(c, '"' | '\\' | '$') {
            text.push('\\');
        }
        text.push(c);
    }
    text.push_str("\")");
    text
}

fn evaluate(root: &str, files: &OverlayFiles<'_>) -> Result<Value, EvalError> {
    let limits = Limits { source_bytes: MAX_DATA_BYTES, ..Limits::default() };
    let request = Request { source_name: ROOT_FILE, source: root, files, limits: &limits, args: None };
    floe_nixlang::evaluate(&request).map(|evaluation| evaluation.value)
}

/// Converts an evaluation error, dropping the trace lines of floe's virtual files.
fn read_error(error: &EvalError, is_function: bool) -> ReadError {
    let text: Vec<String> = error.to_string().lines().filter(|l| !l.contains("(.floe-")).map(str::to_owned).collect();
    let text = text.join("\n");
    // Two more errors mean that real Nix may succeed: it can read files outside the inventory's directory, and nixpkgs' `lib` may have an
    // attribute that floe's `lib` lacks.
    let is_outside =
        error.kind == ErrorKind::File && error.message.contains("is refused:") || error.message.contains("leaves the job file's directory");
    let is_missing_from_lib = is_function && error.kind == ErrorKind::Evaluation && error.message.starts_with("attribute '");
    match error.kind == ErrorKind::Unsupported || is_outside || is_missing_from_lib {
        true => ReadError::NeedsNix(text),
        false => ReadError::Invalid(text),
    }
}

/// The inventory's directory, overlaid with the virtual rules and data files.
struct OverlayFiles<'a> {
    files: &'a dyn Files,
    data: &'a str,
}

impl Files for OverlayFiles<'_> {
    fn read(&self, path: &NixPath, max_bytes: usize) -> Result<String, FilesError> {
        let content = match path.as_str() {
            RULES_FILE => RULES,
            REGION_RULES_FILE => REGION_RULES,
            TO_DATA_FILE => TO_DATA,
            DATA_FILE => self.data,
            _ => return self.files.read(path, max_bytes),
        };
        if content.len() > max_bytes { Err(FilesError::TooLarge(max_bytes)) } else { Ok(content.to_owned()) }
    }

    fn exists(&self, path: &NixPath) -> bool {
        [RULES_FILE, REGION_RULES_FILE, TO_DATA_FILE, DATA_FILE].contains(&path.as_str()) || self.files.exists(path)
    }
}

/// Records which files an evaluation reads.
struct RecordingFiles<'a> {
    files: &'a dyn Files,
    read: Mutex<Vec<String>>,
}

impl Files for RecordingFiles<'_> {
    fn read(&self, path: &NixPath, max_bytes: usize) -> Result<String, FilesError> {
        self.read.lock().push(path.as_str().to_owned());
        self.files.read(path, max_bytes)
    }

    fn exists(&self, path: &NixPath) -> bool {
        self.files.exists(path)
    }
}
