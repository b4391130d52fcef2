//! Converts a Docker Compose project to jobs.
//!
//! Conversion takes the keys that it understands out of the document and reports the rest, so no key is dropped silently. Secret values go
//! into [`Variable`]s and never into a job. The caller loads the project once, converts it to learn what it needs, gathers those
//! [`Facts`], and converts it again.

#![forbid(unsafe_code)]

mod basic;
mod budget;
mod build;
mod directories;
mod document;
mod dotenv;
mod extension;
mod hcl;
mod imports;
mod mount;
mod node;
mod options;
mod outline;
mod project;
mod routes;
mod secret;
mod service;
mod stages;
mod yaml;

pub use budget::{MAX_PROJECT_BYTES, MAX_SERVICES};
pub use build::{Build, ports::exposed_ports};
pub use directories::FileCopy;
pub use extension::app_name;
pub use floe_model::container::compose_secrets::split_version;
use floe_model::{StringMap, container::image_details::ImageDetails};
pub use options::Options;
pub use project::{Loaded, convert, load, variable};
pub use service::{MAX_KILL_TIMEOUT, template_name};
pub use stages::{InStages, stage_files};
use std::collections::{BTreeMap, BTreeSet};

/// The largest file that conversion reads.
pub const MAX_FILE_BYTES: usize = 1 << 20;
/// How to get what a portable job leaves out.
const UPGRADE_ADVICE: &str = "convert again when the cluster is upgraded and reachable";

/// A Compose project and its surroundings.
pub struct Input<'a> {
    /// The Compose files. Later ones override earlier ones.
    pub documents: &'a [Source],
    /// The files that set variables for interpolation, such as `.env`.
    pub env_files: &'a [Source],
    /// The caller's environment, which overrides `env_files`.
    pub environment: &'a BTreeMap<String, String>,
    /// The absolute path of the project's directory, whose name is the default project name.
    pub directory: &'a str,
    /// A project name that overrides all others.
    pub name: Option<&'a str>,
    /// The stage, for which `FILE.STAGE` or `FILE.stages` overrides an env file and replaces a secret's file.
    pub stage: Option<&'a str>,
    /// The enabled profiles.
    pub profiles: &'a [String],
    /// The node, in place of `x-floe.node`.
    pub node: Option<&'a str>,
    /// The files that the project refers to.
    pub files: &'a dyn Files,
    /// What the jobs are for.
    pub options: Options,
    /// What is known of the cluster.
    pub facts: &'a Facts,
}

/// What conversion cannot read from the project. It does not implement `Debug`, because it has secrets.
#[derive(Default)]
pub struct Facts {
    /// By the references in [`Conversion::images`], [`Build::reference`] and [`FileCopy::reference`].
    pub images: BTreeMap<String, ImageDetails>,
    /// The named volumes that exist.
    pub volumes: BTreeSet<String>,
    /// The stored items of the [`Variable`]s, by path.
    pub variables: BTreeMap<String, StringMap>,
    /// Whether ingress reaches the ports behind a password or allow-list on the loopback address.
    pub guards_on_loopback: bool,
    /// The templates that every user may read in the running jobs, as the job and the [`template_name`].
    pub open_files: BTreeSet<(String, String)>,
    /// The running jobs whose instances hand over their addresses.
    pub stop_first: BTreeSet<String>,
}

/// A file's text, and its name for messages.
#[derive(Clone)]
pub struct Source {
    /// The name.
    pub name: String,
    /// The text.
    pub text: String,
    /// For an env file, the stage's file that overrides it.
    pub overrides: Option<Box<Source>>,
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
        /// Its permission bits.
        mode: u32,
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
    /// Whether `x-floe.spread` applies: the services reach each other through ports of their nodes, and some jobs name no node.
    pub is_spread: bool,
    /// The node that the caller or the project names.
    pub node: Option<String>,
    /// The images that are not built, and whether `pull_policy` asks for the newest.
    pub images: BTreeMap<String, bool>,
    /// The files and directories that must be pushed.
    pub copies: Vec<FileCopy>,
    /// The jobs of the services whose profiles are not enabled.
    pub disabled: Vec<String>,
    options: Options,
    budget: budget::Budget,
    /// What the env files have set so far.
    assignments: Vec<stages::Assignment>,
    /// The keys of `x-floe.stages`.
    pub stages: InStages,
    /// The variables that the jobs read.
    pub variables: Vec<Variable>,
    /// The images that must be built and pushed, each after its bases.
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

/// A remark about one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The key's path, such as `services.web.ports[0]`.
    pub path: String,
    /// What to know or do. May be empty.
    pub text: String,
    /// Whether the project must not be released like this.
    pub is_fatal: bool,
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
        self.skipped.push(Note { path: path.to_owned(), text: text.into(), is_fatal: false });
    }

    /// Reports something without which the project would not work, or not be safe.
    fn refuse(&mut self, path: &str, text: impl Into<String>) {
        let note = Note { path: path.to_owned(), text: text.into(), is_fatal: true };
        if !self.skipped.contains(&note) {
            self.skipped.push(note);
        }
    }

    /// Names a setting of the node. For a release, the caller looks at the node instead.
    fn needs(&mut self, path: &str, text: impl Into<String>) {
        if !self.options.checks_node {
            self.note(path, text);
        }
    }

    fn note(&mut self, path: &str, text: impl Into<String>) {
        let note = Note { path: path.to_owned(), text: text.into(), is_fatal: false };
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Reports the keys that nothing has taken. Extension keys mean nothing to Compose either.
    fn skip_rest(&mut self, fields: node::Fields) {
        for (key, node) in fields.into_entries().filter(|(key, node)| !key.starts_with("x-") && !node.is_null() && node.str() != Ok("")) {
            if ["label_file", "post_start", "pre_start", "provider", "use_api_socket"].contains(&key.as_str()) {
                self.refuse(&node.path, "not supported");
            } else {
                self.skip(&node.path, advice(&key));
            }
        }
    }
}

fn advice(key: &str) -> &'static str {
    match key {
        "develop" | "watch" => "deploy again after a change",
        "driver" | "driver_opts" => "floe uses its own bridge and local directories",
        "internal" => "its services can reach other networks and the internet",
        "ipv4_address" | "ipv6_address" | "ipam" => "floe assigns the addresses; use the service's name",
        _ => "",
    }
}
