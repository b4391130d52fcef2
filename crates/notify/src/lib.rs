//! Delivers one message to one receiver. Callers own queues and retries.
//!
//! Secret files are read for each delivery, so they can be replaced without a reload. Errors never contain a URL's path, because the
//! webhook URLs of chat services are secrets.
#![forbid(unsafe_code)]

mod email;
mod webhook;

pub use email::{Email, Encryption, Login};
pub use webhook::{Endpoint, Format, Url};

use floe_https::secret_file::{self, Readers};
use floe_problems::message::Message;
use std::{path::Path, time::Duration};

/// How long one delivery may take.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a file with a URL, a token or a password.
const MAX_SECRET_BYTES: usize = 4_096;

/// How a receiver is reached.
#[derive(Clone, Debug, PartialEq)]
pub enum Transport {
    /// An HTTP POST.
    Webhook(Endpoint, Format),
    /// An SMTP submission.
    Email(Box<Email>),
}

/// A failed delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendError {
    /// The cause.
    pub message: String,
    /// How long the receiver asks to be left alone.
    pub retry_after: Option<Duration>,
}

impl From<String> for SendError {
    fn from(message: String) -> Self {
        Self { message, retry_after: None }
    }
}

impl Transport {
    /// Sends a message within [`TIMEOUT`].
    ///
    /// # Errors
    /// If the receiver did not confirm the message. After a timeout it may still have received it.
    pub async fn send(&self, message: &Message) -> Result<(), SendError> {
        match self {
            Self::Webhook(endpoint, format) => within_timeout(endpoint.post(*format, message)).await,
            Self::Email(email) => within_timeout(email.send(message)).await,
        }
    }
}

async fn within_timeout(delivery: impl Future<Output = Result<(), SendError>>) -> Result<(), SendError> {
    tokio::time::timeout(TIMEOUT, delivery).await.unwrap_or_else(|_| Err(format!("no response within {} s", TIMEOUT.as_secs()).into()))
}

/// Runs work that reads files.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

/// Reads a secret of one line. `key` names the setting in errors.
fn read_secret(key: &str, path: &Path) -> Result<String, String> {
    let fail = |reason: &dyn std::fmt::Display| format!("{key} {}: {reason}", path.display());
    let bytes = secret_file::read(path, Readers::Group, MAX_SECRET_BYTES).map_err(|error| fail(&error))?;
    let text =
        std::str::from_utf8(&bytes).map_err(|_| fail(&"is not UTF-8"))?.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if text.is_empty() || text.contains(char::is_control) {
        return Err(fail(&"must contain exactly one line"));
    }
    Ok(text.to_owned())
}
