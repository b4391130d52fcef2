//! Enrollment: a machine exchanges its host secret for a join token.

use serde::{Deserialize, Serialize};

/// A machine without a certificate sends [`Enroll`]. The response is a [`Bootstrap`](super::Bootstrap) with a [`Standing`](super::Standing).
pub const ENROLL: &str = "/rpc/v1/enroll";

/// An enrollment request; see [`ENROLL`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Enroll {
    /// The host's name.
    pub name: String,
    /// Whether the host joins as a server.
    pub server: bool,
    /// The serial number of the host secret.
    pub serial: Vec<u8>,
    /// The request: an encoded [`Bootstrap`](super::Bootstrap), encrypted with the host secret's key.
    pub question: Vec<u8>,
}
