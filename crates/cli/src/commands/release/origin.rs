//! The commit and the person that a release is recorded with.

use std::{
    path::Path,
    process::{Command, Stdio},
};

/// Follows the hash of a checkout with uncommitted changes.
const DIRTY: &str = "-dirty";

/// The output of a Git command; `None` without Git, or outside a repository.
fn git(dir: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("-C").arg(dir).args(arguments).stdin(Stdio::null()).output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned()).filter(|text| output.status.success() && !text.is_empty())
}

/// The commit of the checkout that has `file`; empty if there is none.
pub(in crate::commands) fn commit(file: &Path) -> String {
    let dir = file.parent().unwrap_or(Path::new("."));
    let Some(hash) = git(dir, &["rev-parse", "--verify", "HEAD"]) else { return String::new() };
    hash + git(dir, &["--no-optional-locks", "status", "--porcelain", "--untracked-files=no"]).map_or("", |_| DIRTY)
}

/// Who started the CI run, or Git's user, or the login name.
pub(in crate::commands) fn person() -> String {
    let first = |names: &[&str]| names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()));
    let named = first(&["FLOE_PERSON", "GITHUB_ACTOR", "GITLAB_USER_LOGIN"]).or_else(|| git(Path::new("."), &["config", "user.name"]));
    named.or_else(|| first(&["SUDO_USER", "USER"])).unwrap_or_default()
}

pub(super) fn short(commit: &str) -> String {
    commit.chars().take(8).collect::<String>() + if commit.ends_with(DIRTY) { DIRTY } else { "" }
}
