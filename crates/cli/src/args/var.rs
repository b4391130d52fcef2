//! `floe var ...`

use clap::{Args, Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub(crate) enum VarCommand {
    /// Create or replace a variable
    Put(VarPutArgs),
    /// Show a variable and its items
    Get(VarGetArgs),
    /// List variables, without their items
    List {
        /// Path prefix
        prefix: Option<String>,
        /// Filter expression, for example 'Path contains "db"'
        #[arg(long, value_name = "EXPRESSION")]
        filter: Option<String>,
        /// Output format
        #[arg(long, value_name = "FORMAT", default_value = "table")]
        out: ListForm,
    },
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
    /// Variable path, such as nomad/jobs/web, or a JSON specification that includes the path
    #[arg(value_name = "PATH | @FILE | -")]
    pub(crate) target: String,
    /// KEY=VALUE, or KEY=@FILE to read the value from a file (write \@ for a literal leading @); @FILE or - reads a JSON specification,
    /// {"Items": {"KEY": "VALUE"}}
    #[arg(value_name = "ITEM")]
    pub(crate) items: Vec<String>,
    /// Write only if the modify index matches; 0 requires a new variable
    #[arg(long, value_name = "INDEX", conflicts_with = "force")]
    pub(crate) check_index: Option<u64>,
    /// Ignore the modify index in the specification
    #[arg(long)]
    pub(crate) force: bool,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(crate) out: VarForm,
}

#[derive(Debug, Args)]
pub(crate) struct VarGetArgs {
    /// Variable path
    pub(crate) path: String,
    /// Print only the value of this item
    #[arg(long, value_name = "KEY", conflicts_with = "out")]
    pub(crate) item: Option<String>,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(crate) out: VarForm,
}

/// How a variable is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum VarForm {
    Table,
    Json,
    None,
}

/// How a list of variables is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ListForm {
    Table,
    /// Paths only
    Terse,
    Json,
}
