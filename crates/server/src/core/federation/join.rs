//! Joining and leaving.
//!
//! The joining region first asks a server for its CAs, without trusting the response. It then connects again with those CAs pinned, and
//! sends its credential. A token names the only CA that may be pinned. A proof of the shared secret is bound to the pinned CAs, and is
//! answered with one. Both steps can be repeated, so a join that ended halfway is completed by the next attempt.

use super::{
    Federation, LinkError,
    client::{Target, first_success},
    port,
    protocol::{self, Credential, Description, HELLO, JOIN, JoinRequest, Joined, LEAVE},
};
use crate::core::{Environment, Server, ServerError};
use floe_api::regions::{RegionLinkResponse, RegionTokenResponse};
use floe_model::Nanos;
use floe_pki::{
    CertificateDer, Fingerprint, Role,
    federation::{PeerSecret, Statement},
    region_token::RegionToken,
};
use floe_rpc::Channels;
use floe_state::{
    State,
    command::Refusal,
    regions::{MAX_REGION_SERVERS, RegionChange, RegionLink, RegionRefusal, check_region_name, is_address},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// The timeout of a request that needs no write.
const HELLO_TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout of a request to join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause between attempts to join a declared peer.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a command waits for the other servers' addresses, or for the first probe of a new link.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest state of a region that can have links.
async fn latest_state(server: &Server) -> Result<State, String> {
    let federation = server.federation();
    federation.identity()?;
    let state = server.consensus().linearizable().await.map_err(|error| format!("region {:?}: {error}", federation.region))?;
    federation.check_supported()?;
    Ok(state)
}

/// Creates a token, and opens the port for the region that will use it.
pub(crate) async fn create_token(server: &Server, env: &dyn Environment, ttl: Nanos) -> Result<RegionTokenResponse, String> {
    latest_state(server).await?;
    let _hold = port::open(server, env).await?;
    let mut token = RegionToken::generate(&server.config().region, server.federation().credentials()?.issuer());
    let expires = server.now().plus(ttl);
    server.change_regions(RegionChange::CreateToken { hash: token.hash().to_string(), expires }).await.map_err(|e| e.to_string())?;
    // The other servers open their ports when they see the token. One that is late is only missing from it.
    let (mut states, members) = (server.consensus().watch(), server.consensus().members().len());
    let _ = timeout(SETTLE_TIMEOUT, states.wait_for(|state| state.federation_servers().count() >= members)).await.is_ok();
    token.addresses = server.view().federation_servers().map(|stored| stored.endpoint.address.clone()).collect();
    Ok(RegionTokenResponse { token: token.text().to_string(), region: token.region, expires, addresses: token.addresses })
}

/// Joins the region that issued `token`.
pub(crate) async fn by_token(server: &Server, env: &dyn Environment, token: &RegionToken) -> Result<RegionLinkResponse, String> {
    let (federation, region) = (server.federation(), &token.region);
    check_region_name(region).map_err(|refusal| refusal.to_string())?;
    let attempt = async {
        let own = federation.describe(&latest_state(server).await?)?;
        if own.cas.iter().any(|ca| Fingerprint::of(ca) == token.fingerprint) {
            return Err("the token is from this cluster: use it in the other region".to_owned());
        }
        federation.check_other_name(region)?;
        if token.addresses.len() > MAX_REGION_SERVERS || !token.addresses.iter().all(|address| is_address(address)) {
            return Err("the token has invalid addresses".to_owned());
        }
        let unreachable =
            |reason| format!("{reason} (without links, a region closes its federation port when its last token is used or expires)");
        let (address, mut hello) = find_server(federation, region, &token.addresses).await.map_err(unreachable)?;
        hello.cas.retain(|ca| Fingerprint::of(ca) == token.fingerprint);
        if hello.cas.is_empty() {
            return Err(format!("the server at {address} does not have the token's CA: create a new token (floe region token)"));
        }
        let _hold = port::open(server, env).await?;
        let own = federation.describe(&server.view())?;
        let joined =
            request_join(server, (address, &hello), JoinRequest { region: own, credential: Credential::Token(token.text().to_string()) })
                .await?;
        store_link(server, &joined.region, &hello).await.map_err(|reason| format!("{reason}; repeat the command with the same token"))?;
        Ok(joined.unreachable)
    };
    let unreachable = attempt.await.map_err(|reason| format!("join region {region:?}: {reason}"))?;
    if let Some(link) = server.view().region_link(region) {
        // Let the next command find the region reachable. If the probe is late, `floe region list` says so.
        let mut health = federation.remote(link).health.subscribe();
        let _ = timeout(SETTLE_TIMEOUT, health.wait_for(|health| health.last_contact.is_some())).await.is_ok();
    }
    let warning = |reason: String| {
        let reason = protocol::printable(&reason);
        format!("region {region:?} cannot connect to this region: {reason}; check advertise.federation and the firewall")
    };
    let warnings = unreachable.map(warning).into_iter().chain(login_warning(server, region)).collect();
    Ok(RegionLinkResponse { region: region.clone(), warnings })
}

/// Says so if the two regions will not share a login although one of them is set up for it.
fn login_warning(server: &Server, region: &str) -> Option<String> {
    let theirs = server.federation().regions().into_iter().find(|status| status.name == region)?.authoritative_region;
    let own = server.config().authoritative_region.as_deref().unwrap_or_default();
    let setting = |value: &str| if value.is_empty() { "unset".to_owned() } else { format!("{value:?}") };
    (theirs != own).then(|| {
        format!(
            "server.authoritative_region is {} here and {} in region {region:?}, so global tokens do not work in both",
            setting(own),
            setting(&theirs)
        )
    })
}

/// Tries to join a declared peer until the task is cancelled.
pub(crate) async fn run_declared(server: Server, env: Arc<dyn Environment>, region: String) {
    loop {
        if let Err(reason) = by_secret(&server, &*env, &region).await {
            let previous = server.federation().join_errors.lock().insert(region.clone(), reason.clone());
            if previous.as_ref() != Some(&reason) {
                tracing::warn!(region, reason, "a declared peer has not joined yet; retrying");
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn by_secret(server: &Server, env: &dyn Environment, region: &str) -> Result<(), String> {
    let federation = server.federation();
    latest_state(server).await?;
    let (addresses, secret) = federation.declared_peer(region).await?;
    let _hold = port::open(server, env).await?;
    let (address, hello) = find_server(federation, region, &addresses).await?;
    let own = federation.describe(&server.view())?;
    let credential = Credential::Proof(secret.prove(Statement { from: own.party(), to: hello.party() }));
    let joined = request_join(server, (address, &hello), JoinRequest { region: own.clone(), credential }).await?;
    if joined.region.cas != hello.cas || !secret.accepts(Statement { from: hello.party(), to: own.party() }, &joined.proof) {
        return Err(format!("the server at {address} did not prove that it has the shared secret"));
    }
    store_link(server, &joined.region, &hello).await
}

/// Returns the first address at which a server claims to be of `region`, and its unverified name and CAs.
async fn find_server<'a>(federation: &Federation, region: &str, addresses: &'a [String]) -> Result<(&'a str, Description), String> {
    let channels = &Channels::with_config(federation.credentials()?.federation_client_config(None));
    let mut attempts = Vec::new();
    for address in addresses {
        attempts.push(async move {
            let hello: Description =
                Target { region, channels, address }.call(HELLO, &(), HELLO_TIMEOUT).await.map_err(LinkError::into_reason)?;
            match hello.to_link()?.name {
                name if name == region => Ok((address.as_str(), hello)),
                name => Err(format!("the server at {address} belongs to region {name:?}")),
            }
        });
    }
    first_success(attempts).await
}

/// Sends the request to a server that has a certificate from the CAs in `hello`.
async fn request_join(server: &Server, (address, hello): (&str, &Description), request: JoinRequest) -> Result<Joined, String> {
    let (federation, link) = (server.federation(), hello.to_link()?);
    // Check first, so that a link that this region would refuse does not use up the token.
    federation.check_other_cluster(&link)?;
    server.view().check_region_join(&link, None, server.now()).map_err(|refusal| refusal.to_string())?;
    let channels = federation.channels_to(&link)?;
    Target { region: &link.name, channels: &channels, address }.call(JOIN, &request, JOIN_TIMEOUT).await.map_err(|error| error.to_string())
}

async fn store_link(server: &Server, description: &Description, pinned: &Description) -> Result<(), String> {
    let (link, pinned) = (description.to_link()?, pinned.to_link()?);
    if (&link.name, &link.cluster) != (&pinned.name, &pinned.cluster) {
        return Err(format!("it responded as another cluster, named {:?}", link.name));
    }
    // Log first: the new link cancels the task of a declared peer.
    tracing::info!(region = link.name, "linking with a region");
    server.change_regions(RegionChange::Join { link, token: None }).await.map_err(|error| error.to_string())
}

/// Handles another region's request to join. `chain` is the certificate of its connection.
pub(crate) async fn admit(
    server: &Server,
    env: &dyn Environment,
    chain: &[CertificateDer<'_>],
    request: JoinRequest,
) -> Result<Joined, String> {
    let (federation, theirs, link) = (server.federation(), &request.region, request.region.to_link()?);
    protocol::trust(&link.cas)?.verify_role(chain, Role::Server, server.now()).map_err(|error| error.to_string())?;
    federation.check_other_cluster(&link)?;
    let (token, proof) = match &request.credential {
        Credential::Token(text) => (Some(text.parse::<RegionToken>().map_err(|error| error.to_string())?.hash().to_string()), Vec::new()),
        Credential::Proof(proof) => (None, answer_proof(federation, theirs, proof).await?),
    };
    // A caller without a valid credential must not cause a log entry.
    latest_state(server).await?.check_region_join(&link, token.as_deref(), server.now()).map_err(|refusal| refusal.to_string())?;
    let (_hold, is_by_token) = (port::open(server, env).await?, token.is_some());
    server.change_regions(RegionChange::Join { link: link.clone(), token }).await.map_err(|error| error.to_string())?;
    tracing::info!(region = link.name, "a region joined");
    let unreachable = if is_by_token { federation.call_any::<Description>(&link, HELLO).await.err() } else { None };
    Ok(Joined { region: federation.describe(&server.view())?, proof, unreachable })
}

/// Checks a caller's proof, and returns this region's. The caller does not learn which peers are declared.
async fn answer_proof(federation: &Federation, theirs: &Description, proof: &[u8]) -> Result<Vec<u8>, String> {
    let own = federation.describe(&federation.consensus.view())?;
    match federation.declared_peer(&theirs.name).await {
        Ok((_, secret)) if secret.accepts(Statement { from: theirs.party(), to: own.party() }, proof) => {
            Ok(secret.prove(Statement { from: own.party(), to: theirs.party() }))
        }
        _ => Err(format!("it does not declare the peer {:?} with the same secret (server.federation)", theirs.name)),
    }
}

/// Revokes a link, and then tells the other region. Returns a warning if that failed.
pub(crate) async fn leave(server: &Server, link: &RegionLink) -> Result<Option<String>, ServerError> {
    let (federation, region) = (server.federation(), &link.name);
    server.change_regions(RegionChange::Leave { name: region.clone() }).await?;
    tracing::info!(region, "left a region");
    Ok(federation.call_any::<()>(link, LEAVE).await.err().map(|reason| {
        let own = &federation.region;
        format!("region {region:?} was not told that the link has ended, and still trusts this region: {reason}; run `floe region leave {own}` there")
    }))
}

/// Ends the link with a region that has left.
pub(crate) async fn accept_leave(server: &Server, region: &str) -> Result<(), String> {
    match server.change_regions(RegionChange::Leave { name: region.to_owned() }).await {
        Ok(()) => tracing::info!(region, "a region left"),
        // The region tells all servers at once.
        Err(ServerError::Refused(Refusal::Region(RegionRefusal::NotLinked(_)))) => {}
        Err(error) => return Err(error.to_string()),
    }
    Ok(())
}

impl Federation {
    fn check_other_name(&self, region: &str) -> Result<(), String> {
        if region == self.region {
            return Err(format!("both clusters are named {region:?}: set another region in the agent configuration of one"));
        }
        Ok(())
    }

    fn check_other_cluster(&self, link: &RegionLink) -> Result<(), String> {
        if link.cluster == self.credentials()?.me().cluster.to_string() {
            return Err(format!("regions {:?} and {:?} are the same cluster", link.name, self.region));
        }
        self.check_other_name(&link.name)
    }

    /// The addresses and the secret of a declared peer.
    async fn declared_peer(&self, region: &str) -> Result<(Vec<String>, PeerSecret), String> {
        let peer = self.peers.borrow().get(region).cloned().ok_or("it is no longer declared")?;
        let secret = tokio::task::spawn_blocking(move || (peer.read_secret)()).await.map_err(|error| error.to_string())??;
        Ok((peer.addresses, secret))
    }

    /// New connections, which do not depend on a stored link.
    fn channels_to(&self, link: &RegionLink) -> Result<Channels, String> {
        Ok(Channels::with_config(self.credentials()?.federation_client_config(Some(protocol::trust(&link.cas)?))))
    }

    /// Sends an empty request to all servers of `link`, and returns the first response.
    async fn call_any<R: serde::de::DeserializeOwned>(&self, link: &RegionLink, path: &str) -> Result<R, String> {
        let (channels, addresses, mut attempts) = (&self.channels_to(link)?, self.addresses(link), Vec::new());
        for address in &addresses {
            let target = Target { region: &link.name, channels, address };
            attempts.push(async move { target.call(path, &(), HELLO_TIMEOUT).await.map_err(LinkError::into_reason) });
        }
        first_success(attempts).await
    }
}
