//! Links with other regions: HTTP/2 over mutual TLS between their servers, on the federation port.
//!
//! A caller's region is the link whose pinned CA signed its server certificate. The federation port serves nothing of the RPC port, and is
//! open only while a link, an unused token or a declared peer exists.
//!
//! | task | input | output |
//! |---|---|---|
//! | `region-links` controller | links, tokens, declared peers | the open port, this server's address in the state; on the leader: ends undeclared links |
//! | probe ([`exchange`]), one per link | the other region's servers and CAs | its health; link updates |
//! | joiner ([`join`]), one per declared peer without a link | the shared secret | a link |
//! | watcher (`http::regions::listener`), one per inbound connection | the links | closes the connection when its certificate is no longer trusted |

pub(crate) mod client;
pub(crate) mod exchange;
pub(crate) mod join;
pub(crate) mod multiregion;
pub(crate) mod port;
pub(crate) mod protocol;
pub(crate) mod replication;

use super::{Server, ServerError};
use client::Remote;
use floe_api::regions::RegionStatus;
use floe_consensus::Consensus;
use floe_pki::{Credentials, federation::PeerSecret};
use floe_rpc::Security;
use floe_state::{
    Command,
    regions::{RegionChange, RegionLink},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{Arc, OnceLock},
};
use tokio::sync::{Semaphore, watch};

/// The maximum number of concurrent requests from callers that no link vouches for.
const MAX_UNLINKED_REQUESTS: usize = 16;

/// Where a server accepts other regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FederationAddress {
    /// The address to listen on.
    pub bind: SocketAddr,
    /// The host that other regions connect to. An IPv6 address is in brackets.
    pub advertised_host: String,
    /// The port that they connect to, if it is not the bound one.
    pub advertised_port: Option<u16>,
}

/// A region that the configuration declares.
#[derive(Clone)]
pub struct DeclaredPeer {
    /// The federation addresses of its servers, as `host:port`.
    pub addresses: Vec<String>,
    /// Reads the shared secret, for each attempt to join. It may block.
    pub read_secret: Arc<dyn Fn() -> Result<PeerSecret, String> + Send + Sync>,
}

impl fmt::Debug for DeclaredPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeclaredPeer").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// The authenticated caller of an inbound request.
#[derive(Clone, Debug)]
pub(crate) struct PeerRegion {
    pub(crate) name: String,
}

/// A request to another region that got no usable response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    /// There is no such link. Clients match on the prefix.
    #[error("No path to region: {region:?} is not linked with this region")]
    Unknown { region: String },
    /// The request certainly did not leave this server.
    #[error("region {region:?} is unreachable: {reason}")]
    Unsent { region: String, reason: String },
    /// The request may have been applied.
    #[error("region {region:?} did not respond: {reason}")]
    Unanswered { region: String, reason: String },
    /// The region rejected this one's certificate or protocol version, or the handler of a [`Federation::call`] failed.
    #[error("region {region:?} refused the request: {reason}")]
    Refused { region: String, reason: String },
}

/// The linked regions, by name. Dropping an entry's sender cuts its outbound connections.
type Remotes = BTreeMap<String, (Arc<Remote>, watch::Sender<()>)>;

/// One server's side of its region's links.
pub(crate) struct Federation {
    pub(crate) region: String,
    consensus: Consensus,
    /// Unset without TLS.
    identity: OnceLock<(Credentials, FederationAddress)>,
    pub(crate) peers: watch::Sender<BTreeMap<String, DeclaredPeer>>,
    /// Why each declared peer has not joined.
    pub(crate) join_errors: Mutex<BTreeMap<String, String>>,
    pub(crate) remotes: Mutex<Remotes>,
    pub(crate) port: port::Port,
    pub(crate) port_error: Mutex<Option<String>>,
    pub(crate) unlinked_requests: Semaphore,
}

impl Federation {
    pub(crate) fn new(region: String, consensus: Consensus) -> Self {
        Self {
            region,
            consensus,
            identity: OnceLock::new(),
            peers: watch::Sender::default(),
            join_errors: Mutex::default(),
            remotes: Mutex::default(),
            port: port::Port::default(),
            port_error: Mutex::default(),
            unlinked_requests: Semaphore::new(MAX_UNLINKED_REQUESTS),
        }
    }

    /// Sets the certificate and the address. Only the first call has an effect.
    pub(crate) fn configure(&self, security: &Security, address: FederationAddress) {
        if let Security::Tls(credentials) = security {
            self.identity.get_or_init(|| (credentials.clone(), address));
        }
    }

    /// The linked regions as this server sees them, without I/O.
    pub(crate) fn regions(&self) -> Vec<RegionStatus> {
        let state = self.consensus.view();
        let status =
            |link: &Arc<RegionLink>| RegionStatus { declared_by: state.servers_declaring(&link.name), ..self.remote(link).status(link) };
        state.region_links().map(status).collect()
    }

    /// The peers that this server declares and that have not joined.
    pub(crate) fn unjoined(&self) -> Vec<RegionStatus> {
        let (state, peers, errors) = (self.consensus.view(), self.peers.borrow(), self.join_errors.lock());
        let status = |name: &String| RegionStatus {
            name: name.clone(),
            error: errors.get(name).cloned().unwrap_or_default(),
            declared_by: state.servers_declaring(name),
            ..RegionStatus::default()
        };
        peers.keys().filter(|name| state.region_link(name).is_none()).map(status).collect()
    }

    /// Why the federation port is closed although it is needed.
    pub(crate) fn port_error(&self) -> Option<String> {
        self.port_error.lock().clone()
    }

    /// The connections and the health of a link.
    fn remote(&self, link: &RegionLink) -> Arc<Remote> {
        let mut remotes = self.remotes.lock();
        // A caller with an older state gets the newer link's entry, instead of replacing it.
        if let Some((remote, _)) = remotes.get(&link.name).filter(|(remote, _)| remote.create_index >= link.create_index) {
            return remote.clone();
        }
        let open = watch::Sender::new(());
        let remote = Arc::new(Remote::new(link, open.subscribe()));
        remotes.insert(link.name.clone(), (remote.clone(), open));
        remote
    }

    fn identity(&self) -> Result<&(Credentials, FederationAddress), String> {
        let no_tls =
            || format!("region {:?} runs without TLS (-dev, or tls.rpc = false), so it cannot link with other regions", self.region);
        self.identity.get().ok_or_else(no_tls)
    }

    fn credentials(&self) -> Result<&Credentials, String> {
        self.identity().map(|(credentials, _)| credentials)
    }

    /// Checks that this region can have links.
    pub(crate) fn check_supported(&self) -> Result<(), String> {
        self.identity()?;
        floe_state::regions::check_region_name(&self.region).map_err(|refusal| refusal.to_string())
    }
}

impl Server {
    /// Replaces the regions that this server's configuration declares.
    pub fn declare_peers(&self, peers: BTreeMap<String, DeclaredPeer>) {
        self.federation().peers.send_replace(peers);
    }

    pub(crate) async fn change_regions(&self, change: RegionChange) -> Result<(), ServerError> {
        self.propose(Command::Regions(Box::new(change))).await.map(drop)
    }
}
