//! The result of parsing a file that may hold several jobs.

use std::collections::BTreeMap;

use floe_model::{Job, JobKey};
use serde_json::{Map, Value as Json};

use crate::{Diagnostic, Directives, Format, ParseErrors};

/// The jobs of one file.
#[derive(Clone, Debug, PartialEq)]
pub struct JobFile {
    /// At least one job, as written: without defaults, not validated.
    pub jobs: Vec<Job>,
    /// The app that the file names. All its jobs are then in the namespace of that name.
    pub app: Option<String>,
    /// What the file asks of the CLI, for the jobs that have any.
    pub directives: BTreeMap<JobKey, Directives>,
    /// For an app in the short form, the file's value in the long form, unless Nix has rendered it.
    pub long_form: Option<Json>,
    /// The file's syntax.
    pub format: Format,
    /// The values of all declared HCL variables.
    pub variables: BTreeMap<String, Json>,
    /// Warnings about valid but suspicious input.
    pub warnings: Vec<Diagnostic>,
}

/// Why a file gave no jobs.
#[derive(Clone, Debug, PartialEq)]
pub enum JobFileError {
    /// The file has errors.
    Invalid(ParseErrors),
    /// The built-in evaluator cannot evaluate the file, but Nix may.
    NeedsNix(NeedsNix),
}

/// A Nix file that uses packages, modules or other features of real Nix.
#[derive(Clone, Debug, PartialEq)]
pub struct NeedsNix {
    /// The first such feature.
    pub reason: ParseErrors,
    /// The variable values to call the file with, converted to the types of their defaults.
    pub arguments: Map<String, Json>,
}

impl From<ParseErrors> for JobFileError {
    fn from(errors: ParseErrors) -> Self {
        Self::Invalid(errors)
    }
}

impl From<JobFileError> for ParseErrors {
    fn from(error: JobFileError) -> Self {
        match error {
            JobFileError::Invalid(errors) | JobFileError::NeedsNix(NeedsNix { reason: errors, .. }) => errors,
        }
    }
}
