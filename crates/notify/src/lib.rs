//! Delivers messages to a receiver. Callers own the queue, and an [`Outbox`] tells them what to send and when.
//!
//! Secret files are read for each delivery, so they can be replaced without a reload. Errors never contain a URL's path, because the
//! webhook URLs of chat services are secrets.
#![forbid(unsafe_code)]

mod email;
mod outbox;
mod webhook;

pub use email::{Email, Encryption, Login};
pub use outbox::{Attempt, Outbox, Step};
pub use webhook::{Endpoint, Format, Url};

use floe_https::secret_file::{self, Readers};
use floe_problems::message::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

/// How long one delivery may take.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the rest of the exchange may take once a message is confirmed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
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

/// What a delivery failed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The receiver is down, busy or misconfigured, whatever the message.
    Unavailable,
    /// The receiver had an internal error, which the message may cause.
    Internal,
    /// The receiver refuses this message for good.
    Message,
    /// The mail server refuses this address, for now or for good.
    Recipient,
}

/// A failed delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendError {
    /// The cause.
    pub message: String,
    /// How long the receiver asks to be left alone.
    retry_after: Option<Duration>,
    fault: Fault,
}

impl SendError {
    fn new(fault: Fault, message: String) -> Self {
        Self { message, retry_after: None, fault }
    }
}

impl From<String> for SendError {
    fn from(message: String) -> Self {
        Self::new(Fault::Unavailable, message)
    }
}

/// The outcome of an [`Attempt`].
#[derive(Debug)]
pub struct Delivery {
    /// The recipients that did not confirm the message. After a timeout they may still have received it.
    pub failures: BTreeMap<String, SendError>,
    /// Why the full message was refused, if a short form was tried.
    pub refusal: Option<String>,
}

impl Transport {
    /// The distinct e-mail addresses. A webhook has one recipient, whose name is empty.
    pub fn recipients(&self) -> Vec<String> {
        match self {
            Self::Webhook(..) => vec![String::new()],
            Self::Email(email) => email.recipients(),
        }
    }

    /// Where messages go, for a comparison between servers. It may be a secret. Blocks to read files.
    ///
    /// # Errors
    /// If one of the receiver's files is unusable.
    pub fn destination(&self) -> Result<String, String> {
        match self {
            Self::Webhook(endpoint, format) => Ok(format!("{} {format:?}", endpoint.destination()?)),
            Self::Email(email) => email.destination(),
        }
    }

    /// Sends a message, or its short forms if it is refused. If those are refused too, the fault is the receiver's, and it is a failure.
    pub async fn deliver(&self, message: &Message, attempt: &Attempt) -> Delivery {
        let is_refusal = |error: &SendError| error.fault == Fault::Message || (error.fault == Fault::Internal && attempt.keeps_failing);
        let mut failures = self.send(message, &attempt.to).await;
        let refusal = failures.values().find(|error| is_refusal(error)).map(|error| error.message.clone());
        for short in message.short_forms() {
            let refused: Vec<_> = failures.iter().filter(|(_, error)| is_refusal(error)).map(|(to, _)| to.clone()).collect();
            if !refused.is_empty() {
                failures.retain(|to, _| !refused.contains(to));
                failures.extend(self.send(&short, &refused).await);
            }
        }
        Delivery { failures, refusal }
    }

    /// Sends a message to all recipients, once.
    ///
    /// # Errors
    /// If any of them did not confirm it.
    pub async fn test(&self, message: &Message) -> Result<(), String> {
        let to = self.recipients();
        let failures = self.send(message, &to).await;
        let errors: BTreeSet<_> = failures.values().map(|error| error.message.as_str()).collect();
        let rest = (failures.len() < to.len()).then_some("the other recipients got it");
        if errors.is_empty() { Ok(()) } else { Err(errors.into_iter().chain(rest).collect::<Vec<_>>().join("; ")) }
    }

    async fn send(&self, message: &Message, to: &[String]) -> BTreeMap<String, SendError> {
        let mut failures = BTreeMap::new();
        let result = match self {
            Self::Webhook(endpoint, format) => endpoint.post(*format, message).await,
            Self::Email(email) => email.send(message, to, &mut failures).await,
        };
        if let Err(error) = result {
            for recipient in to {
                failures.entry(recipient.clone()).or_insert_with(|| error.clone());
            }
        }
        failures
    }
}

async fn within_timeout<T>(delivery: impl Future<Output = Result<T, SendError>>) -> Result<T, SendError> {
    tokio::time::timeout(TIMEOUT, delivery).await.unwrap_or_else(|_| Err(format!("no response within {} s", TIMEOUT.as_secs()).into()))
}

/// Runs work that reads files.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

fn read_ca_file(path: &Path) -> Result<floe_https::CaFileVerifier, String> {
    let verifier = floe_https::read_certificates(path).and_then(floe_https::CaFileVerifier::new);
    verifier.map_err(|reason| format!("ca_file {}: {reason}", path.display()))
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
