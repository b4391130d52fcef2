//! Log forwarder configuration.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

/// Configuration of one forwarder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Destination of the lines.
    pub sink: Sink,
    /// Static labels added to every line, besides the fields that identify its task.
    pub labels: BTreeMap<String, String>,
}

/// Destination of forwarded lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sink {
    /// The host's systemd journal.
    Journald {
        /// Path of the journal socket.
        socket: PathBuf,
    },
    /// A JSON Lines file. Rotated files get a numeric suffix.
    File {
        /// Path of the current file.
        path: PathBuf,
        /// Maximum number of files.
        max_files: u32,
        /// Maximum size of each file.
        max_file_bytes: u64,
    },
    /// Loki's push API.
    Loki(Http),
    /// An OTLP/HTTP endpoint, using the JSON encoding.
    Otlp(Http),
}

/// Settings of an HTTP sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http {
    /// Endpoint URL, including the full path.
    pub url: String,
    /// PEM file of trusted CAs. Defaults to the system's trust store.
    pub ca_cert: Option<PathBuf>,
    /// Non-secret headers sent with every request.
    pub headers: BTreeMap<String, String>,
    /// Authentication credentials.
    pub credentials: Option<Credentials>,
    /// Maximum batch size in bytes.
    pub batch_bytes: usize,
    /// How long to wait for more lines between batches.
    pub batch_wait: Duration,
}

/// HTTP credentials. The files are read for every request, so a secret can be renewed by rewriting its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// `Authorization: Bearer`, with a token from a file.
    Token(PathBuf),
    /// `Authorization: Basic`, with a password from a file.
    Password {
        /// User name.
        username: String,
        /// Path of the password file.
        file: PathBuf,
    },
}
