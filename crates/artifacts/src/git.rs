//! Fetches git repositories with the node's `git` executable.

use crate::error::FetchError;
use base64::{Engine, engine::general_purpose::STANDARD};
use floe_model::artifact::{Source, strip_credentials};
use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Stdio,
};
use tokio::process::Command;

/// Maximum number of characters of git's stderr to report.
const MAX_STDERR_CHARS: usize = 1000;

/// Checks out the `ref` option, or the remote's `HEAD`, including submodules.
pub(crate) async fn clone(source: &Source, to: &Path) -> Result<(), FetchError> {
    let option = |name: &str| source.options.get(name).filter(|value| !value.is_empty());
    let ssh = key(option("sshkey"), to)?;
    let run = async |command, arguments: &[&str]| git(command, arguments, to, &ssh).await;
    fs::create_dir(to).map_err(FetchError::io("create a directory"))?;
    run("init", &["--quiet"]).await?;
    let git_ref = option("ref").map_or("HEAD", String::as_str);
    let depth = option("depth").map(|depth| format!("--depth={depth}"));
    let common = ["--quiet", "--tags"].into_iter().chain(depth.as_deref()).chain(["--", &source.address]);
    let fetch_args: Vec<&str> = common.clone().chain([git_ref]).collect();
    let revision = match run("fetch", &fetch_args).await {
        Ok(()) => "FETCH_HEAD",
        // Some servers refuse to fetch a commit by hash, and none accept an abbreviated hash. If the ref looks like a hash, fetch all
        // branches and find the commit in their history.
        Err(error) if git_ref.len() < 4 || !git_ref.bytes().all(|b| b.is_ascii_hexdigit()) => return Err(error),
        Err(_) => {
            run("fetch", &["--quiet", "--tags", "--", &source.address, "+refs/heads/*:refs/remotes/origin/*"]).await?;
            git_ref
        }
    };
    run("checkout", &["--quiet", "--detach", revision]).await?;
    // Add the `origin` remote temporarily: relative submodule URLs resolve against it, but its URL may contain credentials.
    run("config", &["--", "remote.origin.url", &source.address]).await?;
    run("submodule", &["--quiet", "update", "--init", "--recursive"]).await?;
    run("config", &["--remove-section", "remote.origin"]).await
}

/// Builds the `GIT_SSH_COMMAND`, writing the job's SSH key to a file if there is one.
fn key(key: Option<&String>, to: &Path) -> Result<String, FetchError> {
    let ssh = "ssh -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=/dev/null";
    let Some(key) = key else { return Ok(ssh.to_owned()) };
    let bytes =
        STANDARD.decode(key).map_err(|_| FetchError::Invalid("option sshkey must be a private key in base64 (base64 -w0)".to_owned()))?;
    let file = to.with_extension("key");
    fs::write(&file, bytes)
        .and_then(|()| fs::set_permissions(&file, Permissions::from_mode(0o600)))
        .map_err(FetchError::io("write the key"))?;
    Ok(format!("{ssh} -o IdentitiesOnly=yes -i {}", file.display()))
}

async fn git(command: &'static str, arguments: &[&str], dir: &Path, ssh: &str) -> Result<(), FetchError> {
    let failed = |reason: String| FetchError::Git { command, reason };
    let mut git = Command::new("git");
    git.arg(command).args(arguments).current_dir(dir).stdin(Stdio::null()).kill_on_drop(true);
    git.env("HOME", "/tmp").env("GIT_TERMINAL_PROMPT", "0").env("GIT_SSH_COMMAND", ssh).env("GIT_CONFIG_NOSYSTEM", "1");
    // Network protocols only, so that submodules cannot reference local paths either.
    git.env("GIT_ALLOW_PROTOCOL", "http:https:ssh:git");
    let output = git.output().await.map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => failed("there is no git on this node: install it".to_owned()),
        _ => failed(e.to_string()),
    })?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = strip_credentials(&String::from_utf8_lossy(&output.stderr));
    Err(failed(stderr.trim().chars().filter(|c| !c.is_control() || *c == '\n').take(MAX_STDERR_CHARS).collect()))
}
