//! The source, the commit and the person that a release is recorded with.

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
pub(super) fn commit(file: &Path) -> String {
    let dir = file.parent().unwrap_or(Path::new("."));
    let Some(hash) = git(dir, &["rev-parse", "--verify", "HEAD"]) else { return String::new() };
    hash + git(dir, &["--no-optional-locks", "status", "--porcelain", "--untracked-files=no"]).map_or("", |_| DIRTY)
}

/// The query that states the repository of `file`. Its remote is the same in each clone, and its first commit in each fork.
pub(super) fn source(file: &Path) -> Vec<(&'static str, String)> {
    let dir = file.parent().unwrap_or(Path::new("."));
    let Some(is_shallow) = git(dir, &["rev-parse", "--is-shallow-repository"]) else { return Vec::new() };
    let root = if is_shallow == "false" { git(dir, &["rev-list", "--max-parents=0", "--first-parent", "HEAD"]) } else { None };
    vec![("repository", remote(dir).unwrap_or_default()), ("root", root.unwrap_or_default())]
}

/// The path of the remote `origin`.
pub(super) fn remote(dir: &Path) -> Option<String> {
    git(dir, &["config", "remote.origin.url"]).and_then(|url| remote_path(&url))
}

/// A remote without its credentials, protocol and host, which differ between a laptop and CI. `None` for a directory.
fn remote_path(url: &str) -> Option<String> {
    let path = match url.split_once("://") {
        Some(("file", _)) => return None,
        Some((_, rest)) => rest.rsplit('@').next()?.split_once('/')?.1,
        None => url.split_once(':').filter(|(host, _)| !host.contains('/'))?.1,
    };
    Some(path.split('?').next()?.trim_matches('/').trim_end_matches(".git").to_ascii_lowercase())
}

/// Who started the CI run, or Git's user, or the login name.
pub(super) fn person() -> String {
    let first = |names: &[&str]| names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()));
    let named = first(&["FLOE_PERSON", "GITHUB_ACTOR", "GITLAB_USER_LOGIN"]).or_else(|| git(Path::new("."), &["config", "user.name"]));
    named.or_else(|| first(&["SUDO_USER", "USER"])).unwrap_or_default()
}

pub(super) fn short(commit: &str) -> String {
    commit.chars().take(8).collect::<String>() + if commit.ends_with(DIRTY) { DIRTY } else { "" }
}

#[cfg(test)]
mod tests {
    use super::remote_path;

    #[test]
    fn a_laptop_and_ci_have_one_remote_and_a_directory_is_none() {
        for url in ["git@work:Acme/shop.git", "https://ci:a/token@example.com/acme/shop/", "ssh://git@example.com:22/acme/shop.git"] {
            assert_eq!(remote_path(url).as_deref(), Some("acme/shop"), "{url}");
        }
        assert_eq!(["/srv/shop", "../a:b", "file:///srv/shop"].map(remote_path), [None, None, None]);
    }
}
