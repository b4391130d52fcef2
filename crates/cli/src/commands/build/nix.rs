//! Runs the user's Nix.

use anyhow::{Context, ensure};
use std::{
    io::{self, ErrorKind},
    process::{Command, Stdio},
};

/// A `nix` command with flakes enabled.
pub(super) fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new("nix");
    command.args(["--extra-experimental-features", "nix-command flakes"]).args(arguments);
    command
}

/// A `nix-store` command. Its output is the same in all versions of Nix and Lix, unlike that of `nix path-info --json`.
pub(super) fn store_command(arguments: &[&str]) -> Command {
    let mut command = Command::new("nix-store");
    command.args(arguments);
    command
}

/// Runs a command and returns its standard output. The user sees Nix's progress and errors.
pub(super) fn run(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output().map_err(|error| start_error(&program, error))?;
    ensure!(output.status.success(), "{program} failed ({}); see its error above", output.status);
    String::from_utf8(output.stdout).with_context(|| format!("read the output of {program}"))
}

/// A Nix program is not in `PATH`.
#[derive(Debug)]
pub(in crate::commands) struct NotInstalled(String);

impl std::fmt::Display for NotInstalled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Nix is not installed: {} is not in PATH; see https://nixos.org/download", self.0)
    }
}

impl std::error::Error for NotInstalled {}

fn start_error(program: &str, error: io::Error) -> anyhow::Error {
    if error.kind() == ErrorKind::NotFound {
        anyhow::Error::new(NotInstalled(program.to_owned()))
    } else {
        anyhow::Error::new(error).context(format!("start {program}"))
    }
}

/// The directory of the local Nix store.
pub(super) fn store_dir() -> String {
    let configured = std::env::var("NIX_STORE_DIR").ok().filter(|dir| !dir.is_empty());
    configured.map_or_else(|| "/nix/store".to_owned(), |dir| dir.trim_end_matches('/').to_owned())
}

/// Quotes text as a Nix string.
pub(super) fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$"))
}
