//! Finds and locks the flake that a job file belongs to.

use super::nix;
use crate::output;
use anyhow::{Context, ensure};
use serde_json::{Map, Value, json};
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// How many untracked files a warning names.
const MAX_NAMED_FILES: usize = 5;
/// The attributes of `self` that describe the Git checkout, except for `shortRev`.
const REVISION_KEYS: [&str; 5] = ["rev", "revCount", "dirtyRev", "dirtyShortRev", "submodules"];
/// The settings of `inputs.self`, which `nix flake prefetch` does not read.
const FETCH_KEYS: [&str; 2] = ["submodules", "lfs"];
/// Length of `self.shortRev`.
const SHORT_REVISION_CHARS: usize = 7;

/// The nearest directory at or above `start` that has a flake.nix. Like Nix, it stops at the root of a Git repository.
pub(super) fn find(start: &Path) -> Option<&Path> {
    let dir = start.ancestors().find(|dir| dir.join("flake.nix").is_file() || dir.join(".git").exists())?;
    dir.join("flake.nix").is_file().then_some(dir)
}

/// A flake whose inputs are locked and whose source is in the store.
pub(super) struct LockedFlake {
    dir: PathBuf,
    /// Store path of the source, which is the whole Git repository.
    source: String,
    nar_hash: String,
    /// The `locked` attributes that Nix reports.
    attributes: Map<String, Value>,
}

impl LockedFlake {
    /// Copies the flake to the store. Like `nix build`, it creates or completes flake.lock.
    pub(super) fn lock(dir: &Path) -> anyhow::Result<Self> {
        warn_about_untracked_files(dir);
        let flake = Self::fetch(dir)?;
        // When Nix writes the lock file, it reports the source from before.
        let read_lock = |dir: &Path| std::fs::read(dir.join("flake.lock")).ok();
        if read_lock(dir) == read_lock(&Path::new(&flake.source).join(flake.subdirectory())) { Ok(flake) } else { Self::fetch(dir) }
    }

    fn fetch(dir: &Path) -> anyhow::Result<Self> {
        let mut metadata = query(dir, "metadata", ".")?;
        let (source, nar_hash) = match string(&metadata, "/path").zip(string(&metadata, "/locked/narHash")) {
            Some((source, nar_hash)) if Path::new(&source).exists() => (source, nar_hash),
            // A Nix with lazy trees copies the source only on request.
            _ => {
                // The first call may have written the lock file, which changes the hash.
                metadata = query(dir, "metadata", ".")?;
                prefetch(dir, &metadata)?
            }
        };
        let attributes = metadata.get("locked").and_then(Value::as_object).cloned().unwrap_or_default();
        Ok(Self { dir: dir.to_owned(), source, nar_hash, attributes })
    }

    /// The flake's directory within its source; empty at the top.
    fn subdirectory(&self) -> &str {
        self.attributes.get("dir").and_then(Value::as_str).unwrap_or_default()
    }

    /// The path within the source of `file`, which is in the flake's directory or below it.
    pub(super) fn locate(&self, file: &Path) -> anyhow::Result<PathBuf> {
        let in_flake = file.strip_prefix(&self.dir)?;
        let in_source = Path::new(self.subdirectory()).join(in_flake);
        ensure!(
            Path::new(&self.source).join(&in_source).exists(),
            "Nix sees only the files of a flake that Git tracks; run: git add {}",
            file.display()
        );
        Ok(in_source)
    }

    /// The `flake` argument of entry.nix.
    pub(super) fn to_argument(&self) -> Value {
        let escape = floe_api::client::escape;
        let mut reference = format!("path:{}?narHash={}", self.source, escape(&self.nar_hash));
        if let Some(time) = self.attributes.get("lastModified") {
            reference.push_str(&format!("&lastModified={time}"));
        }
        if !self.subdirectory().is_empty() {
            reference.push_str(&format!("&dir={}", escape(self.subdirectory())));
        }
        let mut source_info = self.attributes.clone();
        source_info.retain(|key, _| REVISION_KEYS.contains(&key.as_str()));
        if let Some(short) = self.attributes.get("rev").and_then(Value::as_str).and_then(|rev| rev.get(..SHORT_REVISION_CHARS)) {
            source_info.insert("shortRev".to_owned(), short.into());
        }
        json!({ "reference": reference, "sourceInfo": source_info })
    }
}

fn query(dir: &Path, subcommand: &str, reference: &str) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&nix::run(nix::command(&["flake", subcommand, "--json", reference]).current_dir(dir))?)?)
}

fn string(value: &Value, pointer: &str) -> Option<String> {
    value.pointer(pointer).and_then(Value::as_str).map(str::to_owned)
}

/// Copies the source that `metadata` describes to the store, and returns its path and hash.
fn prefetch(dir: &Path, metadata: &Value) -> anyhow::Result<(String, String)> {
    let enabled = FETCH_KEYS.iter().filter(|key| metadata.pointer(&format!("/locked/{key}")) == Some(&Value::Bool(true)));
    let parameters: Vec<_> = enabled.map(|key| format!("{key}=1")).collect();
    let fetched = query(dir, "prefetch", format!(".?{}", parameters.join("&")).trim_end_matches('?'))?;
    let (source, hash) =
        string(&fetched, "/storePath").zip(string(&fetched, "/hash")).context("nix flake prefetch reported no store path")?;
    if let Some(locked) = string(metadata, "/locked/narHash") {
        ensure!(
            hash == locked,
            "Nix locked the flake's source as {locked}, but copied {hash}; if no file changed meanwhile, commit your changes and try again"
        );
    }
    Ok((source, hash))
}

/// Nix leaves untracked files out of a flake, so a new file would be missing from the deployed version without any error.
fn warn_about_untracked_files(dir: &Path) {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--others", "--exclude-standard", "--directory", "--no-empty-directory"]).current_dir(dir);
    // Without Git, or outside a repository, there is nothing to report.
    let Ok(listing) = git.stdin(Stdio::null()).stderr(Stdio::null()).output() else { return };
    let listing = String::from_utf8_lossy(&listing.stdout);
    let is_build_result = |name: &str| name.starts_with("result") && dir.join(name).is_symlink();
    let names: Vec<&str> = listing.split_terminator('\0').filter(|name| !is_build_result(name)).collect();
    if names.is_empty() {
        return;
    }
    let mut list = names.iter().take(MAX_NAMED_FILES).copied().collect::<Vec<_>>().join(", ");
    if names.len() > MAX_NAMED_FILES {
        list.push_str(&format!(" and {} more", names.len() - MAX_NAMED_FILES));
    }
    output::warning(&format!("Nix does not see files that Git does not track: {list}; run git add, or list them in .gitignore"));
}
