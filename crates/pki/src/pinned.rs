//! TLS for the first connection of a joining agent, which knows only the CA fingerprint from its join token.
//!
//! The server presents its own certificate and the CA's. The CA certificate must match the fingerprint and must have signed the server's.
//! The agent has no client certificate yet.
//!
//! Initial servers do not even know a fingerprint. They accept any certificate, and trust only messages encrypted with the bootstrap secret
//! ([`crate::bootstrap`]).

use crate::{Clock, Fingerprint, PeerError, Role, Trust, tls};
use rustls::ClientConfig;
use std::sync::Arc;

/// The configuration for connecting, without a client certificate, to a server whose CA has this fingerprint. The server's name is not
/// checked.
///
/// After the handshake, [`Fingerprint::pinned_ca`] finds the CA certificate among the connection's peer certificates.
pub fn pinned_client_config(fingerprint: Fingerprint, clock: &Clock) -> Arc<ClientConfig> {
    let builder = tls::client_builder(clock, move |chain, now| {
        let ca = fingerprint.pinned_ca(chain)?.clone().into_owned();
        let trust = Trust::new(vec![ca]).map_err(|_| PeerError::Malformed("its chain does not end in a CA"))?;
        trust.verify_role(chain, Role::Server, now).map(drop)
    });
    tls::finish_client(builder.with_no_client_auth())
}

/// The configuration for connecting, without a client certificate, to any server that holds the key of the certificate it presents. This
/// does not authenticate the server, so the messages must authenticate themselves.
pub fn unpinned_client_config(clock: &Clock) -> Arc<ClientConfig> {
    tls::finish_client(tls::client_builder(clock, |_, _| Ok(())).with_no_client_auth())
}
