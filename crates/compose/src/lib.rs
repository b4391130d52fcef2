//! Converts a Docker Compose project to job files.
//!
//! Each service becomes a group of one job, and each one-shot service a batch job. Conversion takes the keys that it understands out of
//! the document and reports the rest, so no key is dropped silently. Secret values go into [`Variable`]s and never into a job file.

#![forbid(unsafe_code)]

mod document;
mod dotenv;
mod hcl;
mod node;
mod project;
mod secret;
mod service;
mod yaml;

pub use project::convert;
use std::collections::BTreeMap;

/// The largest file that conversion reads.
pub const MAX_FILE_BYTES: usize = 1 << 20;

/// A Compose project and its surroundings.
pub struct Input<'a> {
    /// The Compose files. Later ones override earlier ones.
    pub documents: &'a [Source],
    /// The files that set variables for interpolation, such as `.env`.
    pub env_files: &'a [Source],
    /// The caller's environment, which overrides `env_files`.
    pub environment: &'a BTreeMap<String, String>,
    /// The name of the project's directory, which is the default project name.
    pub directory_name: &'a str,
    /// A project name that overrides all others.
    pub name: Option<&'a str>,
    /// The enabled profiles.
    pub profiles: &'a [String],
    /// The default of the jobs' `node` variable.
    pub node: Option<&'a str>,
    /// The files that the project refers to.
    pub files: &'a dyn Files,
}

/// A file's text, and its name for messages.
pub struct Source {
    /// The name.
    pub name: String,
    /// The text.
    pub text: String,
}

/// Read access to files, by paths relative to the project's directory.
pub trait Files {
    /// What is at `path`.
    ///
    /// # Errors
    /// If it exists but cannot be read.
    fn read(&self, path: &str) -> Result<Entry, String>;
}

/// What a path leads to.
pub enum Entry {
    /// Nothing.
    Missing,
    /// A regular file of at most [`MAX_FILE_BYTES`].
    File {
        /// Its content.
        bytes: Vec<u8>,
        /// Whether it may be executed.
        is_executable: bool,
        /// Whether it is within the project's directory, where a job's `file` function can read it.
        is_inside: bool,
    },
    /// A directory, with the names of its entries.
    Directory(Vec<String>),
    /// A larger file, a socket or a device.
    Other,
}

/// The result of a conversion.
#[derive(Default)]
pub struct Conversion {
    /// The project's name.
    pub project: String,
    /// The jobs, in the order in which to submit them.
    pub jobs: Vec<JobFile>,
    /// Whether the jobs have a `node` variable.
    pub needs_node: bool,
    /// The variables that the jobs read.
    pub variables: Vec<Variable>,
    /// The images that must be built and pushed.
    pub builds: Vec<Build>,
    /// The keys that were not carried over.
    pub skipped: Vec<Note>,
    /// The keys that were carried over, but behave differently or need something.
    pub notes: Vec<Note>,
}

/// A generated job.
pub struct JobFile {
    /// The job's ID.
    pub id: String,
    /// Formatted HCL.
    pub text: String,
    /// Whether it is a batch job.
    pub is_batch: bool,
}

/// The secrets of one service. It does not implement `Debug`, so that it cannot be logged.
#[derive(Default)]
pub struct Variable {
    /// The name of the service's group.
    pub group: String,
    /// The variable's path.
    pub path: String,
    /// Its items.
    pub items: BTreeMap<String, Item>,
}

/// Where the value of a variable's item comes from.
#[derive(PartialEq, Eq)]
pub enum Item {
    /// The project contains it.
    Value(String),
    /// It is the content of this file.
    File(String),
    /// The user must supply it.
    External,
}

/// An image that Compose builds from source.
pub struct Build {
    /// The Compose service.
    pub service: String,
    /// The name that Compose gives the image.
    pub local_name: String,
    /// The `NAME:TAG` that the job expects in the cluster.
    pub pushed_name: String,
}

/// A remark about one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The key's path, such as `services.web.ports[0]`.
    pub path: String,
    /// What to know or do. May be empty.
    pub text: String,
}

/// Why a project cannot be converted. It never quotes a value that may be a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct Error {
    place: String,
    reason: String,
}

impl Error {
    fn new(place: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { place: place.into(), reason: reason.into() }
    }
}

impl Conversion {
    fn skip(&mut self, path: &str, text: impl Into<String>) {
        self.skipped.push(Note { path: path.to_owned(), text: text.into() });
    }

    fn note(&mut self, path: &str, text: impl Into<String>) {
        let note = Note { path: path.to_owned(), text: text.into() };
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Reports the keys that nothing has taken. Extension keys mean nothing to Compose either.
    fn skip_rest(&mut self, fields: node::Fields) {
        for (key, node) in fields.into_entries().filter(|(key, node)| !key.starts_with("x-") && !node.is_null()) {
            self.skip(&node.path, advice(&key));
        }
    }
}

fn advice(key: &str) -> &'static str {
    match key {
        "labels" => "for a reverse proxy's routes, set hostnames in the service block",
        "develop" | "watch" => "run floe image push and floe job run after a change",
        "logging" => "floe rotates the logs; see the logs block",
        "driver" | "driver_opts" => "floe uses its own bridge and local directories",
        "volumes_from" => "name the volumes in this service",
        "gpus" | "devices" => "add a device block to the task's resources",
        "ipv4_address" | "ipv6_address" | "ipam" => "addresses are assigned at each start; use the service's name",
        _ => "",
    }
}
