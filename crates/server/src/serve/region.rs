//! What a connection to the federation port knows about its caller.

use floe_pki::CertificateDer;
use floe_state::regions::RegionLink;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;

/// An inbound connection. Every request carries it as an extension.
pub(crate) struct Connection {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The link against which the chain was last verified, and the task that closes the connection when no link accepts it.
    pub(crate) verified: Mutex<Option<(Arc<RegionLink>, AbortOnDropHandle<()>)>>,
}

impl Connection {
    pub(crate) fn new(chain: &[CertificateDer<'static>]) -> Self {
        Self { chain: chain.iter().take(floe_pki::MAX_CHAIN_LEN + 1).cloned().collect(), verified: Mutex::default() }
    }
}
