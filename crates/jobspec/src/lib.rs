//! Parses HCL2, JSON and Nix job files into the job model, with source positions in errors.
//!
//! The three syntaxes express the same language. Each is lowered to a tree of blocks and attributes with source locations. Schema tables
//! convert the tree to API JSON, which [`floe_model::wire`] decodes into a [`Job`]:
//!
//! | step | modules |
//! |---|---|
//! | text to syntax | `hcl` (the hcl-edit parser, guarded by `hcl::scan`), `json`, `nix` (floe's evaluator), `nix::form` |
//! | an app in the short form to jobs | `short_form` |
//! | expressions, variables, functions | `hcl::eval`, `hcl::variables`, `functions` |
//! | syntax to tree | `hcl::body`, `data_body` |
//! | tree to job | `schema`, `convert`; `api_form` for jobs in API JSON format |
//! | the same for host volumes and policies | `specification` |
//!
//! The job is returned as written: `floe_model::canonical` fills in defaults and `floe_model::validate` validates it. All access to files,
//! directories and random bytes goes through [`Files`].
//!
//! Job files are untrusted input. Size, nesting, counts, steps, memory and output are bounded by [`Limits`] and the constants in
//! [`limits`]. Exceeding a limit produces an error that names it.
#![forbid(unsafe_code)]

mod api_form;
mod app;
mod budget;
mod convert;
mod data;
mod data_body;
mod diagnostic;
mod directives;
mod files;
mod functions;
mod hcl;
mod job_file;
mod json;
pub mod limits;
mod nix;
mod nix_source_map;
mod outline;
mod parse;
mod schema;
mod shared;
mod short_form;
mod specification;
mod text;
mod tree;
mod value;
mod yaml;

pub use app::app_name;
pub use diagnostic::{Diagnostic, ParseErrors, Position};
pub use directives::{Directives, InStages, Origin};
pub use files::{Files, FilesError, MemoryFiles, NoFiles, RandomOnly};
pub use floe_nixlang::{DirEntries, FileType};
pub use hcl::variables::{VariableFile, Variables};
pub use hcl::{format::format_hcl, legacy::parse_hcl1};
pub use job_file::{JobFile, JobFileError, NeedsNix};
pub use limits::Limits;
pub use nix::print::to_nix;
pub use outline::{BlockOutline, job_outline};
pub use parse::{parse, parse_jobs, parse_rendered};
pub use shared::{FileRole, file_role, may_define_job, names_job, referenced_files};
pub use specification::{VolumeSpec, parse_any_volume, parse_namespace, parse_node_pools, parse_policy, parse_volume};
pub use text::decode_text;

use floe_model::Job;
use std::collections::BTreeMap;

/// The syntax of a job file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Format {
    /// HCL version 2, Nomad's usual job syntax.
    Hcl2,
    /// JSON: either HCL's JSON syntax or a job in API format.
    Json,
    /// Nix: either the same blocks as attribute sets or a job in API format.
    Nix,
}

impl Format {
    /// Chooses the format by file extension: `.nix`, `.json`, and HCL for anything else (`.hcl`, `.nomad`).
    pub fn from_path(path: &str) -> Format {
        match path.rsplit_once('.').map(|(_, extension)| extension.to_ascii_lowercase()).as_deref() {
            Some("nix") => Format::Nix,
            Some("json") => Format::Json,
            _ => Format::Hcl2,
        }
    }

    /// Guesses the format of unnamed input. A `{` followed by a quote or `}` starts JSON. Any other `{`, or `let`, `rec`, `with` or
    /// `import`, starts Nix. Everything else is HCL.
    pub fn sniff(text: &str) -> Format {
        let mut rest = text.trim_start_matches('\u{feff}').trim_start();
        while let Some(comment) = rest.strip_prefix('#') {
            rest = comment.split_once('\n').map_or("", |(_, tail)| tail).trim_start();
        }
        if let Some(inside) = rest.strip_prefix('{') {
            let inside = inside.trim_start();
            return if inside.starts_with(['"', '}']) && !inside.trim_start_matches('}').trim_start().starts_with(':') {
                Format::Json
            } else {
                Format::Nix
            };
        }
        let word = rest.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or("");
        if matches!(word, "let" | "rec" | "with" | "import") { Format::Nix } else { Format::Hcl2 }
    }

    /// The format's name in a job submission: `hcl2`, `json` or `nix`.
    pub fn as_str(self) -> &'static str {
        match self {
            Format::Hcl2 => "hcl2",
            Format::Json => "json",
            Format::Nix => "nix",
        }
    }
}

/// A job file and everything that the parser may access.
#[derive(Clone)]
pub struct ParseInput<'a> {
    /// The source text.
    pub source: &'a str,
    /// The file name, for messages. Functions resolve paths relative to the file's directory.
    pub name: &'a str,
    /// The file's syntax.
    pub format: Format,
    /// The file's directory; [`NoFiles`] for input received over the network.
    pub files: &'a dyn Files,
    /// Values for the file's variables.
    pub variables: Variables,
    /// Resource limits for the parse.
    pub limits: Limits,
}

impl<'a> ParseInput<'a> {
    /// Input without files or variables, as the HTTP API receives it.
    pub fn text(source: &'a str, name: &'a str, format: Format) -> Self {
        Self {
            source,
            name,
            format,
            files: &NoFiles,
            variables: Variables { strict: true, ..Variables::default() },
            limits: Limits::default(),
        }
    }
}

/// A parsed job file.
#[derive(Clone, Debug, PartialEq)]
pub struct Parsed {
    /// The job as written: without defaults, not validated.
    pub job: Job,
    /// The file's syntax.
    pub format: Format,
    /// The values of all declared variables, for the job submission.
    pub variables: BTreeMap<String, serde_json::Value>,
    /// Warnings about valid but suspicious input, at most [`limits::MAX_WARNINGS`].
    pub warnings: Vec<Diagnostic>,
}

/// Parses HCL for the HTTP API, without file access. Variables come only from the file's defaults and from `variables`, which holds `name =
/// value` lines.
///
/// # Errors
/// As [`parse`].
pub fn parse_hcl_text(source: &str, variables: &str) -> Result<Parsed, ParseErrors> {
    parse_hcl_text_with(source, variables, &NoFiles)
}

/// Like [`parse_hcl_text`], but functions can access `files`.
///
/// # Errors
/// As [`parse`].
pub fn parse_hcl_text_with(source: &str, variables: &str, files: &dyn Files) -> Result<Parsed, ParseErrors> {
    let mut input = ParseInput { files, ..ParseInput::text(source, "job.hcl", Format::Hcl2) };
    if !variables.trim().is_empty() {
        input.variables.files.push(VariableFile { name: "variables".to_owned(), text: variables.to_owned() });
    }
    parse(&input)
}
