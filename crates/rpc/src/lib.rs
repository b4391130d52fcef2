//! RPC between agents: HTTP/2 over mutual TLS, on the RPC port.
//!
//! ```text
//! Channels::call(address, request, deadline) --one connection per address--> Acceptor::accept --> (stream, Caller)
//! ```
//!
//! | module | holds |
//! |---|---|
//! | [`channels`] | the client side: shared connections, opened on demand and reopened when they die |
//! | [`pipes`] | multiplexes many small calls over one HTTP request |
//! | [`servers`] | the list of known servers, and which one to call |
//! | [`error`] | errors for calls that got no response |
//! | [`accept`] | the server side: the handshake and the caller's identity |
//!
//! An address is not an identity: a call meant for a specific server names it in a header, which the server checks. Every call has a
//! deadline. A connection is closed when its peer is silent for ten seconds ([`channels::PING_TIMEOUT`]). Calls that were certainly not sent are
//! distinguished from calls that may have been executed ([`CallError::is_certainly_unsent`]), because only the former may be retried
//! automatically.
//!
//! | task | input | output |
//! |---|---|---|
//! | one per connection attempt, for at most five seconds | an address | a connection, shared by all calls that wait for it |
//! | one per connection (hyper's) | requests, frames | responses; ends with the connection |
//! | two per pipe, one at each end | frames | responses; one more task per call |
#![forbid(unsafe_code)]

pub mod accept;
pub mod channels;
pub mod error;
pub mod pipes;
pub mod servers;

pub use accept::{Acceptor, Caller, Stream, TlsSelector};
pub use channels::{Channels, Security, StreamedBody, read_body};
pub use error::CallError;
pub use pipes::Pipes;
pub use servers::Servers;
