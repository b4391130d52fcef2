//! Flags of `floe acl role`, `floe acl auth-method`, `floe acl binding-rule` and `floe login`.

use clap::{Args, Subcommand};
use floe_model::Nanos;

#[derive(Debug, Args)]
pub(crate) struct Json {
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// Create a role
    #[command(mut_arg("name", |arg| arg.required(true)))]
    Create(RoleArgs),
    /// Update a role; omitted fields keep their values, and policies are added
    Update {
        /// Role ID or name
        role: String,
        /// Replace the whole role instead
        #[arg(long)]
        no_merge: bool,
        #[command(flatten)]
        fields: RoleArgs,
    },
    /// List roles
    List(Json),
    /// Show a role
    Info {
        /// Role ID or name
        role: String,
        /// Look it up by name only
        #[arg(long)]
        by_name: bool,
        #[command(flatten)]
        output: Json,
    },
    /// Delete a role; tokens lose its policies
    Delete {
        /// Role ID or name
        role: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RoleArgs {
    /// Role name
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Role description
    #[arg(long)]
    pub(crate) description: Option<String>,
    /// Policy to include; may be repeated
    #[arg(long = "policy", value_name = "NAME")]
    pub(crate) policies: Vec<String>,
    #[command(flatten)]
    pub(crate) output: Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MethodCommand {
    /// Create or replace an auth method
    Create {
        /// Method name
        #[arg(long)]
        name: String,
        #[command(flatten)]
        fields: MethodArgs,
    },
    /// Update an auth method; omitted flags keep their values
    Update {
        /// Method name
        name: String,
        #[command(flatten)]
        fields: MethodArgs,
    },
    /// List auth methods
    List(Json),
    /// Show an auth method
    Info {
        /// Method name
        name: String,
        #[command(flatten)]
        output: Json,
    },
    /// Delete an auth method and its binding rules
    Delete {
        /// Method name
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct MethodArgs {
    /// JWT or OIDC
    #[arg(long = "type", value_name = "TYPE")]
    pub(crate) kind: Option<String>,
    /// Lifetime of the tokens that it issues, such as 8h
    #[arg(long, value_name = "DURATION", value_parser = Nanos::parse)]
    pub(crate) max_token_ttl: Option<Nanos>,
    /// local (the default) for tokens of one region, or global for tokens that replicate
    #[arg(long, value_name = "LOCALITY")]
    pub(crate) token_locality: Option<String>,
    /// Name of its tokens, with ${auth_method_type}, ${auth_method_name} and ${value.NAME}
    #[arg(long, value_name = "FORMAT")]
    pub(crate) token_name_format: Option<String>,
    /// Use it when floe login names no method
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) default: Option<bool>,
    /// Configuration as JSON, @FILE, or - for standard input
    #[arg(long, value_name = "JSON")]
    pub(crate) config: Option<String>,
    #[command(flatten)]
    pub(crate) output: Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RuleCommand {
    /// Create a binding rule
    Create {
        /// Name of the auth method
        #[arg(long, value_name = "NAME")]
        auth_method: String,
        #[command(flatten)]
        fields: RuleArgs,
    },
    /// Update a binding rule; omitted flags keep their values
    Update {
        /// Rule ID
        id: String,
        #[command(flatten)]
        fields: RuleArgs,
    },
    /// List binding rules
    List(Json),
    /// Show a binding rule
    Info {
        /// Rule ID
        id: String,
        #[command(flatten)]
        output: Json,
    },
    /// Delete a binding rule
    Delete {
        /// Rule ID
        id: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RuleArgs {
    /// Rule description
    #[arg(long)]
    pub(crate) description: Option<String>,
    /// Filter over the mapped claims, such as 'admins in list.groups'; a new rule needs one, and an empty one matches every login
    #[arg(long, value_name = "EXPRESSION")]
    pub(crate) selector: Option<String>,
    /// What to grant: role, policy or management
    #[arg(long, value_name = "TYPE")]
    pub(crate) bind_type: Option<String>,
    /// Name of the role or policy; may contain ${value.NAME}
    #[arg(long, value_name = "NAME")]
    pub(crate) bind_name: Option<String>,
    #[command(flatten)]
    pub(crate) output: Json,
}

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// Auth method; defaults to the cluster's default method
    #[arg(long, value_name = "NAME")]
    pub(crate) method: Option<String>,
    /// For a JWT method: the JWT, @FILE, or - for standard input
    #[arg(long, value_name = "JWT")]
    pub(crate) login_token: Option<String>,
    /// For an OIDC method: where to receive the browser's redirect
    #[arg(long, value_name = "HOST:PORT", default_value = "localhost:4649")]
    pub(crate) oidc_callback_addr: String,
    #[command(flatten)]
    pub(crate) output: Json,
}
