//! Classifies restic's failures by their text, because restic before 0.17 exits with 1 for nearly all of them.

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The cause.
    pub kind: ErrorKind,
    /// The cause, the remedy and restic's own message, on one line and without secrets.
    pub message: String,
}

/// The causes of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// restic or ssh is not installed, or is too old.
    MissingProgram,
    /// A file that the `backup` block names cannot be used.
    Configuration,
    /// The store does not respond.
    Unreachable,
    /// The store refuses the credentials or the request, or has another identity than expected.
    Denied,
    /// There is no repository at the location.
    NotInitialized,
    /// The repository, or the target of a restore, has no free space.
    Full,
    /// The password opens none of the repository's keys.
    WrongPassword,
    /// A lock that is not stale is in the way.
    Locked,
    /// A snapshot was saved, but lacks files.
    UnreadableFiles,
    /// The repository has no such snapshot.
    NoSuchSnapshot,
    /// A check found errors.
    Damaged,
    /// The reader of a dump has closed its pipe.
    Unread,
    /// Anything else.
    Other,
}

/// Lower-case fragments of restic's messages. The first match counts, since one failure often causes further messages.
const FRAGMENTS: &[(ErrorKind, &[&str])] = &[
    (
        ErrorKind::Full,
        &["no space left", "quota exceeded", "insufficient storage", "(507)", "minimum free d", "storage backend has reached"],
    ),
    (ErrorKind::WrongPassword, &["wrong password"]),
    (ErrorKind::Locked, &["already locked"]),
    (
        ErrorKind::Denied,
        &[
            "access denied",
            "permission denied",
            "read-only file system",
            "host key verification failed",
            "request signature",
            "access key id",
            "(401)",
            "(403)",
            "401 unauthorized",
            "403 forbidden",
            "x509:",
        ],
    ),
    (
        ErrorKind::Unreachable,
        &[
            "dial tcp",
            "connection refused",
            "connection reset",
            "connection lost",
            "timed out",
            "timeout",
            "no route to host",
            "network is unreachable",
            "could not resolve",
            "unable to start the sftp session",
            "ssh command exited",
        ],
    ),
    (ErrorKind::NoSuchSnapshot, &["no matching id found"]),
    // restic 0.17 and later retries this instead of reporting a missing repository.
    (ErrorKind::NotInitialized, &["specified bucket does not exist"]),
];

impl ErrorKind {
    pub(crate) fn of(output: &str) -> Self {
        let text = output.to_lowercase();
        let has_any = |fragments: &[&str]| fragments.iter().any(|fragment| text.contains(fragment));
        match FRAGMENTS.iter().find(|(_, fragments)| has_any(fragments)) {
            Some((kind, _)) => *kind,
            None if text.contains("unable to open config file") && has_any(&["does not exist", "no such file"]) => Self::NotInitialized,
            None => Self::Other,
        }
    }
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Explains a failure of `restic COMMAND`, which printed `detail`.
    pub(crate) fn explain(kind: ErrorKind, command: &str, location: &str, detail: &str) -> Self {
        let repository = format!("the backup repository {location}");
        let cause = match kind {
            ErrorKind::Unreachable => format!("{repository} is unreachable: check the address, the network and the store"),
            ErrorKind::Denied => {
                format!("access to {repository} is denied: check the credentials, their permissions and the store's identity")
            }
            ErrorKind::NotInitialized => {
                format!("{repository} does not exist: check that this machine reaches the same store as the servers")
            }
            ErrorKind::Full if command == "restore" => "the target disk is full: no space is left for the restore".to_owned(),
            ErrorKind::Full => format!("{repository} is full: add space, or keep fewer backups"),
            ErrorKind::WrongPassword => format!("wrong password for {repository}: check backup.password_file"),
            ErrorKind::Locked => {
                format!("{repository} is locked: try again when the other restic has ended, or its lock is 30 minutes old")
            }
            ErrorKind::NoSuchSnapshot => format!("{repository} has no such backup"),
            ErrorKind::Damaged => format!("{repository} is damaged: run `restic check` on it for the details"),
            _ => format!("restic {command} failed on {repository}"),
        };
        Self::new(kind, format!("{cause} (restic: {detail})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_restic_are_classified() {
        for (kind, output) in [
            (ErrorKind::NotInitialized, "Fatal: unable to open config file: stat /r/config: no such file or directory"),
            (ErrorKind::Unreachable, "Fatal: unable to open config file: Head \"http://h/config\": dial tcp: connect: connection refused"),
            (ErrorKind::NotInitialized, "Stat(<config/>) returned error, retrying after 1s: Stat: The specified bucket does not exist"),
            (ErrorKind::Denied, "Fatal: unable to open config file: stat /r/config: permission denied"),
            (ErrorKind::Denied, "subprocess ssh: Host key verification failed.\nFatal: unable to start the sftp session"),
            (ErrorKind::Full, "Fatal: unable to save snapshot: write /r/data/82/82-tmp-1: no space left on device"),
            (ErrorKind::WrongPassword, "Fatal: wrong password or no key found"),
            (ErrorKind::Locked, "unable to create lock in backend: repository is already locked by PID 1 on a by root"),
            (ErrorKind::NoSuchSnapshot, "invalid id \"12345678\": no matching ID found for prefix \"12345678\""),
            // A missing pack must not lead to `init`.
            (ErrorKind::Other, "Load(<data/82>): open /r/data/82/82: no such file or directory"),
        ] {
            assert_eq!(ErrorKind::of(output), kind, "{output}");
        }
    }
}
