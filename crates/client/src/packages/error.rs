//! Errors from fetching Nix packages, with advice on fixing them.

use std::{io, time::Duration};

/// Maximum length of quoted Nix output, in characters.
const MAX_MESSAGE_CHARS: usize = 1000;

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
    Unreachable(String),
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
    Timeout(Duration),
    /// The closure has more store paths than a task may mount.
    #[error("they need more than {0} store paths: leave some out, or run them in tasks of their own")]
    TooManyPaths(usize),
    /// A local I/O error.
    #[error("{operation}")]
    Io {
        /// The operation that failed.
        operation: String,
        /// The cause.
        source: io::Error,
    },
}

impl PackageError {
    /// Classifies the stderr of a failed Nix command.
    pub(super) fn from_stderr(stderr: &str) -> Self {
        let after = |marker: &str| stderr.split_once(marker).map(|(_, rest)| rest.trim_start());
        let quoted = |marker: &str| after(marker).and_then(|rest| rest.trim_start_matches('\'').split('\'').next()).map(str::to_owned);
        let message = last_error(stderr);
        // Check this first, because a full disk causes follow-on errors.
        if ["No space left on device", "Disk quota exceeded", "database or disk is full"].iter().any(|marker| stderr.contains(marker)) {
            return Self::DiskFull(message);
        }
        if let Some(path) = quoted("ignoring substitute for").or_else(|| quoted("cannot add path")) {
            return Self::Untrusted(path);
        }
        // Check this before reporting a missing path, because the path may be in the unreachable cache.
        if let Some(details) = stderr.rsplit_once("unable to download ").and_then(|(_, rest)| rest.lines().next()) {
            return Self::Unreachable(details.chars().take(MAX_MESSAGE_CHARS).collect());
        }
        if let Some(path) = after("don't know how to build these paths:").and_then(|rest| rest.lines().next()) {
            return Self::Missing(path.trim().to_owned());
        }
        match () {
            () if stderr.contains("experimental Nix feature 'flakes' is disabled") => Self::NoFlakes,
            () if stderr.contains("cannot connect to socket") => Self::NoDaemon(message),
            () => Self::Nix(message),
        }
    }

    /// Whether a retry on this node would fail the same way.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Untrusted(_) | Self::NoFlakes | Self::TooManyPaths(_))
    }
}

/// Extracts the last error from Nix's stderr, on one line.
fn last_error(stderr: &str) -> String {
    let lines: Vec<&str> = stderr.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let last = lines.iter().rposition(|line| line.starts_with("error: ")).unwrap_or(lines.len().saturating_sub(1));
    let message = lines.get(last..).unwrap_or_default().join(" ");
    let message = message.trim_start_matches("error: ");
    if message.is_empty() { "nothing".to_owned() } else { message.chars().take(MAX_MESSAGE_CHARS).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(stderr: &str) -> String {
        PackageError::from_stderr(stderr).to_string()
    }

    #[test]
    fn nix_errors_are_classified_with_advice() {
        let missing = "don't know how to build these paths:\n  /nix/store/a-x\n  /nix/store/b-y\nerror: build of '/nix/store/a-x' failed\n";
        assert!(message(missing).starts_with("/nix/store/a-x is neither on this node nor in any of its binary caches"));
        let unsigned = "this path will be fetched (0.1 MiB download):\n  /nix/store/a-x\nwarning: ignoring substitute for '/nix/store/a-x' from \
                        'https://c', as it's not signed by any of the keys in 'trusted-public-keys'\nerror: build of '/nix/store/a-x' failed\n";
        assert!(message(unsigned).starts_with("/nix/store/a-x is not signed by a key"));
        let full = "don't know how to build these paths:\n  /nix/store/a-x\nerror: writing to file: No space left on device\n";
        assert!(
            message(full).contains("is out of disk space")
                && message(full).ends_with("nix reports: writing to file: No space left on device")
        );
        assert!(message("error: experimental Nix feature 'flakes' is disabled; add '--extra'\n").contains("flakes are disabled"));
        assert!(message("error: cannot connect to socket at '/nix/x': No such file or directory\n").contains("nix-daemon.socket"));
        let unreachable = "warning: unable to download 'http://c/nix-cache-info': Could not connect to server\n".to_owned() + missing;
        assert_eq!(
            message(&unreachable),
            "a nix request failed: unable to download 'http://c/nix-cache-info': Could not connect to server"
        );
        assert!(PackageError::from_stderr(missing).is_fatal() && !PackageError::from_stderr(&unreachable).is_fatal());
        let nested = "error:\n       … while fetching the input 'github:org/repo'\n\n       error: no such\n       revision\n";
        assert_eq!(message(nested), "nix reports: no such revision");
        assert_eq!(message(""), "nix reports: nothing");
        assert_eq!(message(&"x".repeat(MAX_MESSAGE_CHARS + 1)).len(), "nix reports: ".len() + MAX_MESSAGE_CHARS);
    }
}
