//! Errors from fetching Nix packages, with advice on fixing them.

use std::{io, time::Duration};

/// Maximum length of quoted Nix output, in characters.
const MAX_WORDS: usize = 1000;

/// Why packages could not be fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PackageError {
    /// The path is neither in the local store nor in any binary cache.
    #[error(
        "{0} is neither on this node nor in any of its binary caches: copy it to one (nix copy --to CACHE), or add its cache to the node's \
         substituters (nix.settings.substituters)"
    )]
    Missing(String),
    /// A cache has the path, but without a trusted signature.
    #[error(
        "{0} is not signed by a key that this node trusts: sign it (nix store sign), or add the cache's key to the node's \
         trusted-public-keys (nix.settings.trusted-public-keys); if another node has it, this one can trust all nodes \
         (client.nix.trust_nodes)"
    )]
    Untrusted(String),
    /// A binary cache or a flake's source is unreachable.
    #[error("a nix request failed: unable to download {0}")]
    Away(String),
    /// The disk of the store or of the temporary directory is full.
    #[error(
        "this node is out of disk space: remove unused store paths (nix store gc), or move the store to a larger disk; nix reports: {0}"
    )]
    DiskFull(String),
    /// The operator has not enabled flakes, which let jobs build packages on the node.
    #[error(
        "flakes are disabled on this node: use store paths instead, or enable flakes on the node (nix.settings.experimental-features = [ \
         \"nix-command\" \"flakes\" ])"
    )]
    NoFlakes,
    /// The Nix daemon, which unprivileged evaluation needs, is not running.
    #[error("flakes are evaluated without root privileges, which requires the nix daemon: start it (nix-daemon.socket); nix reports: {0}")]
    NoDaemon(String),
    /// Any other Nix error.
    #[error("nix reports: {0}")]
    Nix(String),
    /// The task's fetch timeout expired.
    #[error("it took longer than {0:?}: set fetch_timeout to wait longer")]
    TooLate(Duration),
    /// The closure has more store paths than a task may mount.
    #[error("they need more than {0} store paths: leave some out, or run them in tasks of their own")]
    TooMany(usize),
    /// A local I/O error.
    #[error("{what}")]
    Io {
        /// The operation that failed.
        what: String,
        /// The cause.
        source: io::Error,
    },
}

impl PackageError {
    /// Classifies the stderr of a failed Nix command.
    pub(super) fn of(stderr: &str) -> Self {
        let after = |words: &str| stderr.split_once(words).map(|(_, rest)| rest.trim_start());
        let quoted = |words: &str| after(words).and_then(|rest| rest.trim_start_matches('\'').split('\'').next()).map(str::to_owned);
        let said = said(stderr);
        // Check this first, because a full disk causes follow-on errors.
        if ["No space left on device", "Disk quota exceeded", "database or disk is full"].iter().any(|words| stderr.contains(words)) {
            return Self::DiskFull(said);
        }
        if let Some(path) = quoted("ignoring substitute for").or_else(|| quoted("cannot add path")) {
            return Self::Untrusted(path);
        }
        // A path that no other cache has may be in the unreachable one.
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

    /// Whether a retry on this node would fail the same way.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Untrusted(_) | Self::NoFlakes | Self::TooMany(_))
    }
}

/// Extracts the last error from Nix's stderr, on one line.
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
