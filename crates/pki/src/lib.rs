//! Cluster identity: keys, certificates, trust, and the TLS configurations built from them.
//!
//! | module | holds |
//! |---|---|
//! | [`identity`] | [`AgentId`], [`ClusterId`], [`Role`], [`Name`]: the fields of a certificate |
//! | [`key`] | [`Keypair`]: the key that an agent's ID is derived from |
//! | [`request`] | [`Request`]: a certificate signing request, with proof of key possession |
//! | [`ca`] | [`Ca`]: the cluster's certificate authority (CA), which issues certificates |
//! | [`trust`] | [`Trust`]: the trusted CAs; verifies a chain and returns its [`Peer`] |
//! | [`credentials`] | [`Credentials`]: a running agent's key, certificate and trust, replaceable at runtime |
//! | [`pinned`] | TLS for a joining agent, which knows only the CA fingerprint |
//! | [`token`] | [`JoinToken`]: admits a new agent |
//! | [`bootstrap`] | [`BootstrapSecret`]: authenticates the initial servers before a CA exists |
//! | [`host_secret`] | [`HostSecret`]: lets a declared host join without a token |
//! | [`region_token`], [`federation`] | the token or the shared secret with which two regions join |
//! | [`validity`] | [`Validity`] and when to renew |
//! | [`clock_lag`] | [`ClockLag`]: detects from peer certificates that the local clock is behind |
//!
//! Invariants:
//! - An agent ID is always computed from a public key, never taken from a claim.
//! - The crate reads no system clock: the time is an argument, or comes from the [`Clock`] that the agent supplies.
//! - TLS is version 1.3 with Ed25519 certificates only. The ring provider is passed explicitly, so no process default is used or set.
//! - There is no session resumption and no early data: every connection is verified against the current certificates and trust.
//! - The crate does no file I/O, and creates no tasks, threads or sockets.
#![forbid(unsafe_code)]

pub mod bootstrap;
mod browser;
pub mod ca;
mod certificate;
pub mod clock_lag;
pub mod credentials;
pub mod federation;
mod fingerprint;
pub mod host_secret;
pub mod identity;
pub mod key;
mod parse;
mod peer_error;
pub mod pinned;
mod random;
pub mod region_token;
pub mod request;
mod tls;
pub mod token;
pub mod trust;
pub mod validity;
pub mod web;

pub use bootstrap::BootstrapSecret;
pub use ca::{Ca, CaError};
pub use clock_lag::ClockLag;
pub use credentials::{Credentials, CredentialsError};
pub use fingerprint::Fingerprint;
pub use host_secret::HostSecret;
pub use identity::{AgentId, ClusterId, IdentityError, Name, Role};
pub use key::{KeyError, Keypair};
pub use peer_error::PeerError;
pub use pinned::{pinned_client_config, unpinned_client_config};
pub use request::{Request, RequestError};
pub use tls::{ALPN_H2, Clock, server_name};
pub use token::{JoinToken, TokenError, TokenHash};
pub use trust::{Peer, Trust, TrustError};
pub use validity::Validity;

pub use rustls::{ServerConfig, pki_types::CertificateDer};

/// Maximum size of a certificate. Ours are about 530 bytes, or 790 with the longest name.
pub const MAX_CERTIFICATE_BYTES: usize = 4096;
/// Maximum length of a peer's certificate chain. Ours have two: the leaf and the CA.
pub const MAX_CHAIN_LEN: usize = 4;
/// Maximum number of CAs trusted at once. A rotation needs two.
pub const MAX_CAS: usize = 4;
/// Maximum size of a certificate request. Ours are about 140 bytes, or 410 with the longest name.
pub const MAX_REQUEST_BYTES: usize = 2048;
/// Maximum length of an agent name, in bytes.
pub const MAX_NAME_BYTES: usize = 255;
/// How far certificates are backdated, so that machines whose clocks are this far behind accept them at once.
pub const CLOCK_SKEW: floe_model::Nanos = floe_model::Nanos::from_mins(5);
