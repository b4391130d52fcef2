//! The exchange of a host secret for a join token.

use serde::{Deserialize, Serialize};

/// A machine without a certificate sends [`Enroll`]. The response is a [`Bootstrap`](super::Bootstrap) with a [`Standing`](super::Standing).
pub const ENROLL: &str = "/rpc/v1/enroll";

/// See [`ENROLL`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Enroll {
    /// The host's name.
    pub name: String,
    /// Whether it joins as a server.
    pub server: bool,
    /// The serial number of its secret.
    pub serial: Vec<u8>,
    /// An encoded [`Bootstrap`](super::Bootstrap), encrypted with the secret's key.
    pub question: Vec<u8>,
}
