//! `floe acl ...`

use clap::{Args, Subcommand};
use floe_model::{Nanos, acl::TokenKind};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Create the initial management token
    Bootstrap {
        /// Print the token as JSON
        #[arg(long)]
        json: bool,
    },
    /// Manage ACL policies
    Policy {
        #[command(subcommand)]
        command: PolicyCommand,
    },
    /// Manage ACL tokens
    Token {
        #[command(subcommand)]
        command: TokenCommand,
    },
    /// Manage ACL roles, which are named sets of policies
    #[command(subcommand)]
    Role(super::auth::RoleCommand),
    /// Manage the identity providers with which users log in
    #[command(subcommand)]
    AuthMethod(super::auth::MethodCommand),
    /// Manage the rules that grant roles and policies to logins
    #[command(subcommand)]
    BindingRule(super::auth::RuleCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Create or update a policy
    Apply {
        /// Policy name
        name: String,
        /// Policy file in HCL or JSON, or - for standard input
        file: PathBuf,
        /// Policy description
        #[arg(long, default_value = "")]
        description: String,
        /// Attach the policy to the tasks of this job in -namespace
        #[arg(long, value_name = "ID")]
        job: Option<String>,
        /// Attach the policy to all tasks in -namespace
        #[arg(long, conflicts_with = "job")]
        all_jobs: bool,
        /// Attach it only to this group of the job
        #[arg(long, value_name = "NAME", requires = "job")]
        group: Option<String>,
        /// Attach it only to this task of the group
        #[arg(long, value_name = "NAME", requires = "group")]
        task: Option<String>,
    },
    /// List the policies of the current token or workload identity
    #[command(name = "self")]
    Own {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// List policies
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a policy
    Info {
        /// Policy name
        name: String,
    },
    /// Delete a policy; tokens lose its permissions
    Delete {
        /// Policy name
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token; its secret is shown only once
    Create(TokenCreateArgs),
    /// List tokens
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a token, without its secret
    Info {
        /// Accessor ID of the token
        accessor: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show the token in use
    #[command(name = "self")]
    Own {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Update a token; omitted fields keep their values
    Update {
        /// Accessor ID of the token
        accessor: String,
        #[command(flatten)]
        what: TokenArgs,
    },
    /// Delete a token, revoking its access
    Delete {
        /// Accessor ID of the token
        accessor: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct TokenCreateArgs {
    #[command(flatten)]
    pub(crate) what: TokenArgs,
    /// Token lifetime, such as 8h; by default it does not expire
    #[arg(long, value_name = "DURATION", value_parser = Nanos::parse)]
    pub(crate) ttl: Option<Nanos>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    /// Token name
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Token type: client, or management for full access
    #[arg(long = "type", value_name = "TYPE", value_parser = str::parse::<TokenKind>)]
    pub(crate) kind: Option<TokenKind>,
    /// Policy to attach; may be repeated
    #[arg(long = "policy", value_name = "NAME")]
    pub(crate) policies: Vec<String>,
    /// Role to attach, by name; may be repeated
    #[arg(long = "role-name", value_name = "NAME")]
    pub(crate) role_names: Vec<String>,
    /// Role to attach, by ID; may be repeated
    #[arg(long = "role-id", value_name = "ID")]
    pub(crate) role_ids: Vec<String>,
    /// Make the token valid in all regions that replicate from the authoritative one
    #[arg(long)]
    pub(crate) global: bool,
}
