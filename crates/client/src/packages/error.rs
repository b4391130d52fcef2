//! Why packages did not come, and what to do about it.

use std::{io, time::Duration};

/// How much of nix' own words is repeated, in characters.
const MAX_WORDS: usize = 1000;

/// Why packages did not come.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PackageError {
    /// Nobody has it.
    #[error(
        "{0} is neither on this node nor in any of its binary caches: copy it to one (nix copy --to CACHE), or add its cache to the node's \
         substituters (nix.settings.substituters)"
    )]
    Missing(String),
    /// A cache has it, and nobody vouches for it.
    #[error(
        "{0} is not signed by a key that this node trusts: sign it (nix store sign), or add the cache's key to the node's \
         trusted-public-keys (nix.settings.trusted-public-keys); if another node has it, this one can trust all nodes \
         (client.nix.trust_nodes)"
    )]
    Untrusted(String),
    /// A cache, or the source of a flake.
    #[error("a nix request failed: unable to download {0}")]
    Away(String),
    /// The store's disk, or that of temporary files.
    #[error(
        "this node is out of disk space: remove unused store paths (nix store gc), or move the store to a larger disk; nix reports: {0}"
    )]
    DiskFull(String),
    /// The operator decides whether jobs may have packages built.
    #[error(
        "flakes are disabled on this node: use store paths instead, or enable flakes on the node (nix.settings.experimental-features = [ \
         \"nix-command\" \"flakes\" ])"
    )]
    NoFlakes,
    /// Whoever is not root needs it.
    #[error("flakes are evaluated without root privileges, which requires the nix daemon: start it (nix-daemon.socket); nix reports: {0}")]
    NoDaemon(String),
    /// Something else that nix says.
    #[error("nix reports: {0}")]
    Nix(String),
    /// Longer than the task waits.
    #[error("it took longer than {0:?}: set fetch_timeout to wait longer")]
    TooLate(Duration),
    /// More than a task may see.
    #[error("they need more than {0} store paths: leave some out, or run them in tasks of their own")]
    TooMany(usize),
    /// The node's own folders.
    #[error("{what}")]
    Io {
        /// What was to be done.
        what: String,
        /// Why it was not.
        source: io::Error,
    },
}

impl PackageError {
    /// What nix wrote before it gave up.
    pub(super) fn of(stderr: &str) -> Self {
        let after = |words: &str| stderr.split_once(words).map(|(_, rest)| rest.trim_start());
        let quoted = |words: &str| after(words).and_then(|rest| rest.trim_start_matches('\'').split('\'').next()).map(str::to_owned);
        let said = said(stderr);
        // A full disk has other errors follow.
        if ["No space left on device", "Disk quota exceeded", "database or disk is full"].iter().any(|words| stderr.contains(words)) {
            return Self::DiskFull(said);
        }
        if let Some(path) = quoted("ignoring substitute for").or_else(|| quoted("cannot add path")) {
            return Self::Untrusted(path);
        }
        // What no other cache has may be in the one that is away.
        if let Some(what) = stderr.rsplit_once("unable to download ").and_then(|(_, rest)| rest.lines().next()) {
            return Self::Away(what.chars().take(MAX_WORDS).collect());
        }
        if let Some(path) = after("don't know how to build these paths:").and_then(|rest| rest.lines().next()) {
            return Self::Missing(path.trim().to_owned());
        }
        match () {
            () if stderr.contains("experimental Nix feature 'flakes' is disabled") => Self::NoFlakes,
            () if stderr.contains("cannot connect to socket") => Self::NoDaemon(said),
            () => Self::Nix(said),
        }
    }

    /// Whether another try on this node would fail alike.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Untrusted(_) | Self::NoFlakes | Self::TooMany(_))
    }
}

/// The last error among nix' words, without what was in between.
fn said(stderr: &str) -> String {
    let lines: Vec<&str> = stderr.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let last = lines.iter().rposition(|line| line.starts_with("error: ")).unwrap_or(lines.len().saturating_sub(1));
    let words = lines.get(last..).unwrap_or_default().join(" ");
    let words = words.trim_start_matches("error: ");
    if words.is_empty() { "nothing".to_owned() } else { words.chars().take(MAX_WORDS).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(stderr: &str) -> String {
        PackageError::of(stderr).to_string()
    }

    #[test]
    fn what_nix_says_becomes_what_to_do() {
        let missing = "don't know how to build these paths:\n  /nix/store/a-x\n  /nix/store/b-y\nerror: build of '/nix/store/a-x' failed\n";
        assert!(told(missing).starts_with("/nix/store/a-x is neither on this node nor in any of its binary caches"));
        let unsigned = "this path will be fetched (0.1 MiB download):\n  /nix/store/a-x\nwarning: ignoring substitute for '/nix/store/a-x' from \
                        'https://c', as it's not signed by any of the keys in 'trusted-public-keys'\nerror: build of '/nix/store/a-x' failed\n";
        assert!(told(unsigned).starts_with("/nix/store/a-x is not signed by a key"));
        let full = "don't know how to build these paths:\n  /nix/store/a-x\nerror: writing to file: No space left on device\n";
        assert!(
            told(full).contains("is out of disk space") && told(full).ends_with("nix reports: writing to file: No space left on device")
        );
        assert!(told("error: experimental Nix feature 'flakes' is disabled; add '--extra'\n").contains("flakes are disabled"));
        assert!(told("error: cannot connect to socket at '/nix/x': No such file or directory\n").contains("nix-daemon.socket"));
        let away = "warning: unable to download 'http://c/nix-cache-info': Could not connect to server\n".to_owned() + missing;
        assert_eq!(told(&away), "a nix request failed: unable to download 'http://c/nix-cache-info': Could not connect to server");
        assert!(PackageError::of(missing).is_fatal() && !PackageError::of(&away).is_fatal());
        let nested = "error:\n       … while fetching the input 'github:org/repo'\n\n       error: no such\n       revision\n";
        assert_eq!(told(nested), "nix reports: no such revision");
        assert_eq!(told(""), "nix reports: nothing");
        assert_eq!(told(&"x".repeat(MAX_WORDS + 1)).len(), "nix reports: ".len() + MAX_WORDS);
    }
}
