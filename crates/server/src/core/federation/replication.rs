//! Replication from the authoritative region: its requests, and their handler.
//!
//! The leader long-polls with the digest of its replicas. When that differs, it sends their manifest and commits the batches that come
//! back. The authoritative region only reads; nothing that a peer sends here changes its state.

use super::PeerRegion;
use crate::core::{
    Server,
    sso::redemption::{self, AuthorizationCode, ProviderTokens, RedeemError},
};
use floe_model::msgpack;
use floe_state::{
    Digest, State, Table, Topic,
    replication::{Manifest, SHARED_TABLES, SharedObjects},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

const PATH: &str = "/federation/replicate";
/// How long the authoritative region holds a poll. It also bounds how long a server that lost its quorum can hide changes.
pub(crate) const POLL_WAIT: Duration = Duration::from_secs(3);
/// How long a batch, or the redemption of an authorization code, may take.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a forwarded write waits for its replica.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Waits until the shared objects no longer have this digest. Returns whether they differ.
    Poll(Digest),
    /// Returns the next [`Batch`].
    Diff(Manifest),
    /// Redeems an OIDC authorization code with the method's client secret, which never leaves its region.
    Redeem(AuthorizationCode),
}

/// The region that this one replicates from; `None` if it has no authoritative region, is that region itself, or has no links.
pub(crate) fn upstream(server: &Server) -> Option<&str> {
    let region = server.config().authoritative_region.as_deref().filter(|region| *region != server.config().region)?;
    // A cluster that is not federated ignores the setting, as released versions do.
    server.view().region_links().next().is_some().then_some(region)
}

/// Whether this region shares its objects with the regions that it is linked to.
pub(crate) fn is_authoritative(server: &Server) -> bool {
    server.config().authoritative_region.as_ref() == Some(&server.config().region)
}

/// Serves a linked region's replication request.
pub(crate) async fn serve(server: &Server, peer: &PeerRegion, body: &[u8]) -> Result<Vec<u8>, String> {
    if !is_authoritative(server) {
        let own = &server.config().region;
        return Err(format!("it is not authoritative: set server.authoritative_region = {own:?} on its servers too"));
    }
    match msgpack::from_slice(body).map_err(|error| format!("decode the replication request of region {:?}: {error}", peer.name))? {
        Request::Poll(digest) => encode(&poll(server, digest).await?),
        Request::Diff(known) => encode(&with_shared(current_state(server).await?, move |shared| shared.next_batch(&known)).await?),
        Request::Redeem(code) => encode(&redemption::redeem(server, &current_state(server).await?, code).await),
    }
}

fn encode(response: &impl Serialize) -> Result<Vec<u8>, String> {
    msgpack::to_vec(response).map_err(|error| format!("encode the response: {error}"))
}

/// A linearizable read, because a lagging server would bring revoked tokens back.
async fn current_state(server: &Server) -> Result<State, String> {
    server.consensus().linearizable().await.map_err(|error| error.to_string())
}

/// Hashes the shared objects on a blocking thread.
async fn with_shared<T: Send + 'static>(state: State, read: impl FnOnce(SharedObjects) -> T + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(move || read(state.shared_objects())).await.map_err(|error| format!("list the shared objects: {error}"))
}

async fn poll(server: &Server, known: Digest) -> Result<bool, String> {
    let deadline = Instant::now() + POLL_WAIT;
    let mut changes = server.consensus().subscribe(SHARED_TABLES.map(Topic::Table).into());
    let mut state = current_state(server).await?;
    while with_shared(state, |shared| shared.digest()).await? == known {
        tokio::select! {
            Ok(()) = changes.changed() => state = server.view(),
            () = sleep_until(deadline) => return Ok(false),
            () = server.stopping().cancelled() => return Ok(false),
        }
    }
    Ok(true)
}

pub(crate) async fn call<R: DeserializeOwned>(server: &Server, region: &str, request: &Request, timeout: Duration) -> Result<R, String> {
    server.federation().call(region, PATH, request, timeout).await.map_err(|error| error.to_string())
}

/// Has the authoritative region redeem an authorization code of a replicated auth method.
pub(crate) async fn redeem(server: &Server, region: &str, code: AuthorizationCode) -> Result<ProviderTokens, RedeemError> {
    call(server, region, &Request::Redeem(code), TRANSFER_TIMEOUT).await.map_err(RedeemError::Unavailable)?
}

/// Waits briefly until this server has replicated the authoritative region's write at `index`.
pub(crate) async fn catch_up(server: &Server, index: u64) {
    let mut changes = server.consensus().subscribe(vec![Topic::Table(Table::Replicas)]);
    let is_behind = || server.view().replication_source().is_none_or(|source| source.index < index);
    if timeout(CATCH_UP_TIMEOUT, async { while is_behind() && changes.changed().await.is_ok() {} }).await.is_err() {
        tracing::debug!(index, "responding to a forwarded write before it has replicated");
    }
}
