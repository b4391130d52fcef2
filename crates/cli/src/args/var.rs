//! `floe var ...`

use clap::{ArgAction, Args, Subcommand, ValueEnum};
use floe_model::Nanos;

#[derive(Debug, Subcommand)]
pub(crate) enum VarCommand {
    /// Create or replace a variable
    Put(VarPutArgs),
    /// Set single keys of a variable, and roll the jobs that use them
    Set {
        /// Variable path, such as nomad/apps/shop
        path: String,
        /// KEY=VALUE, KEY=@FILE, or KEY=- for standard input without its final newline; @FILE or - reads a .env file or a JSON object
        #[arg(value_name = "ITEM", required = true)]
        items: Vec<String>,
        /// Do not wait for the jobs
        #[arg(long)]
        detach: bool,
    },
    /// Remove single keys of a variable
    Unset {
        /// Variable path
        path: String,
        /// Key to remove
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
        /// Also remove keys that jobs use
        #[arg(long)]
        force: bool,
    },
    /// Show a variable and its items
    Get(VarGetArgs),
    /// List variables, without their items
    List {
        /// Path prefix
        prefix: Option<String>,
        /// Filter expression, for example 'Path contains "db"'
        #[arg(long, value_name = "EXPRESSION")]
        filter: Option<String>,
        /// Output format; the default is table, or json when started as nomad and not on a terminal
        #[arg(long, value_name = "FORMAT")]
        out: Option<ListFormat>,
    },
    /// Write an example variable specification
    Init {
        /// File to create; the default is spec.nv.hcl or spec.nv.json
        file: Option<std::path::PathBuf>,
        /// Output format
        #[arg(long, value_name = "FORMAT", default_value = "hcl", value_parser = ["hcl", "json"])]
        out: String,
    },
    /// Run a command while holding a variable's lock, and exit with its status
    Lock(VarLockArgs),
    /// Delete a variable permanently
    Purge {
        /// Variable path
        path: String,
        /// Delete only if the modify index matches
        #[arg(long, value_name = "INDEX")]
        check_index: Option<u64>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct VarPutArgs {
    /// Variable path, such as nomad/jobs/web, or a specification that includes the path
    #[arg(value_name = "PATH | @FILE | -")]
    pub(crate) target: String,
    /// KEY=VALUE, or KEY=@FILE to read the value from a file (write \@ for a literal leading @); @FILE or - reads a specification in
    /// HCL or JSON, as floe var init writes it, or items from a .env file or a flat JSON object
    #[arg(value_name = "ITEM")]
    pub(crate) items: Vec<String>,
    /// Write only if the modify index matches; 0 requires a new variable
    #[arg(long, value_name = "INDEX", conflicts_with = "force")]
    pub(crate) check_index: Option<u64>,
    /// Ignore the modify index in the specification, and store an unusable ingress certificate
    #[arg(long)]
    pub(crate) force: bool,
    /// Output format; the default is a table without the values
    #[arg(long, value_name = "FORMAT")]
    pub(crate) out: Option<VarFormat>,
}

#[derive(Debug, Args)]
pub(crate) struct VarLockArgs {
    /// How long the lock outlasts its last renewal, from 10s to 24h
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = Nanos::parse)]
    pub(crate) ttl: Nanos,
    /// How long others wait after the lock has expired
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = Nanos::parse)]
    pub(crate) delay: Nanos,
    /// If the lock is held, exit with 0 instead of waiting
    #[arg(long)]
    pub(crate) early_return: bool,
    /// Join the arguments and run them with /bin/sh
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) shell: bool,
    /// Variable path
    pub(crate) path: String,
    /// Command and arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) command: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct VarGetArgs {
    /// Variable path
    pub(crate) path: String,
    /// Print only the value of this item
    #[arg(long, value_name = "KEY", conflicts_with = "out")]
    pub(crate) item: Option<String>,
    /// Output format; the default is table, or json when started as nomad and not on a terminal
    #[arg(long, value_name = "FORMAT")]
    pub(crate) out: Option<VarFormat>,
}

/// How a variable is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum VarFormat {
    Table,
    Json,
    None,
}

/// How a list of variables is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ListFormat {
    Table,
    /// Paths only
    Terse,
    Json,
}
