//! Runs flake evaluations as an unprivileged user, each with its own temporary directory.

use super::{PackageError, blocking};
use std::{
    fs,
    os::unix::fs::{DirBuilderExt, chown},
    path::{Path, PathBuf},
};
use tokio::process::Command;

/// The UID and GID of `nobody`.
pub(super) const NOBODY: u32 = 65_534;
/// The variables that an evaluation inherits, besides `NIX_*`. The rest of the agent's environment may hold secrets.
const INHERITED_ENV: [&str; 9] =
    ["PATH", "LANG", "SSL_CERT_FILE", "http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

pub(super) struct Evaluation {
    home: PathBuf,
}

impl Evaluation {
    /// Creates the temporary directory for the task whose packages are in `task_dir`.
    pub(super) async fn start(task_dir: &Path) -> Result<Self, PackageError> {
        let home = home(task_dir);
        blocking(move || {
            let created = fs::DirBuilder::new().mode(0o700).create(&home).and_then(|()| chown(&home, Some(NOBODY), Some(NOBODY)));
            created.map_err(|source| PackageError::Io { operation: format!("make {}", home.display()), source })?;
            Ok(Self { home })
        })
        .await
    }

    /// Builds a command that runs as `nobody` with this temporary directory.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        let inherited =
            std::env::vars_os().filter(|(key, _)| key.to_str().is_some_and(|k| INHERITED_ENV.contains(&k) || k.starts_with("NIX_")));
        command.env_clear().envs(inherited).env("HOME", &self.home).env("TMPDIR", &self.home);
        command.current_dir("/").uid(NOBODY).gid(NOBODY);
        command
    }

    /// Removes the temporary directory. If an evaluation is cancelled, its directory is removed later, with the task's packages.
    pub(super) async fn finish(self) {
        let _ = floe_node::spawn_blocking(move || remove(&self.home)).await;
    }

    /// Removes any temporary directory left by the task's evaluations.
    pub(super) fn clean_up(task_dir: &Path) {
        remove(&home(task_dir));
    }
}

/// The temporary directory's path. It is outside the data directory, which other users cannot enter.
fn home(task_dir: &Path) -> PathBuf {
    let owner = task_dir.file_name().unwrap_or_default().to_string_lossy();
    std::env::temp_dir().join(format!("floe-nix-{owner}"))
}

pub(super) fn remove(home: &Path) {
    if let Err(error) = floe_os::remove_dir_all(home) {
        tracing::warn!(path = %home.display(), %error, "failed to remove temporary flake evaluation files");
    }
}
