//! `floe alloc exec`, `floe console` and `floe job action`.

use clap::Args;

/// Standard input, terminal and escape settings of an exec session.
#[derive(Clone, Debug, Args)]
pub(crate) struct SessionArgs {
    /// Forward standard input
    #[arg(short = 'i', num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) stdin: bool,
    /// Allocate a pseudo-terminal; the default if standard input and output are terminals
    #[arg(short = 't', num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) tty: Option<bool>,
    /// Escape character: at the start of a line and followed by a dot, it closes the session; "none" disables it
    #[arg(short = 'e', value_name = "CHARACTER", default_value = "~", value_parser = parse_escape)]
    pub(crate) escape: Escape,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct JobActionArgs {
    #[command(flatten)]
    pub(crate) talk: SessionArgs,
    /// Job ID or prefix
    #[arg(long, value_name = "JOB")]
    pub(crate) job: String,
    /// Task group to run the action in
    #[arg(long, value_name = "NAME")]
    pub(crate) group: Option<String>,
    /// Task to run the action in
    #[arg(long, value_name = "NAME")]
    pub(crate) task: Option<String>,
    /// Allocation to run the action in; defaults to the newest running one
    #[arg(long, value_name = "ID")]
    pub(crate) alloc: Option<String>,
    /// Action name; omit to list the job's actions
    pub(crate) action: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AllocExecArgs {
    #[command(flatten)]
    pub(crate) talk: SessionArgs,
    /// Task name; required if the group has several tasks
    #[arg(long, value_name = "NAME")]
    pub(crate) task: Option<String>,
    /// Treat the argument as a job ID, even if it is also an allocation ID prefix
    #[arg(long)]
    pub(crate) job: bool,
    /// Allocation ID or prefix; or a job, for its newest running allocation
    #[arg(value_name = "ALLOC|JOB")]
    pub(crate) alloc: String,
    /// The command and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    pub(crate) talk: SessionArgs,
    /// Task group, if the job has several
    #[arg(long, value_name = "NAME")]
    pub(crate) group: Option<String>,
    /// Task, if the group has several
    #[arg(long, value_name = "NAME")]
    pub(crate) task: Option<String>,
    /// Job ID or prefix
    pub(crate) job: String,
    /// The command and its arguments [default: bash, or else sh]
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
}

/// The escape character that closes an exec session, or `None` if disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Escape(pub(crate) Option<u8>);

fn parse_escape(text: &str) -> Result<Escape, String> {
    match text.as_bytes() {
        b"none" => Ok(Escape(None)),
        [byte] if byte.is_ascii_graphic() => Ok(Escape(Some(*byte))),
        _ => Err("give one character, or none".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_is_one_character_or_none() {
        assert_eq!(parse_escape("~"), Ok(Escape(Some(b'~'))));
        assert_eq!(parse_escape("none"), Ok(Escape(None)));
        assert!(parse_escape("").is_err() && parse_escape("ab").is_err() && parse_escape("ü").is_err());
    }
}
