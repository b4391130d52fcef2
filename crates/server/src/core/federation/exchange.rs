//! Probes a linked region's servers. Each probe and its response carry the sender's servers and CAs, so a region whose addresses have all
//! changed is found again as soon as it calls.

use super::{
    PeerRegion,
    client::{Remote, Target, summarize},
    protocol::{self, Description, EXCHANGE, Exchanged},
};
use crate::core::Server;
use floe_control::rotation::REGION_PREFIX;
use floe_state::{
    Command, State,
    ca::RotationStep,
    regions::{RegionChange, RegionLink},
};
use futures::{StreamExt, stream::FuturesUnordered};
use std::time::Duration;
use tokio::time::timeout;

/// The pause between probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The pause while the region is down.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a probe that the other region's probe triggers, so that two regions cannot keep each other busy.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// A region is down when none of its servers responds in this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a probe waits for a write. A region without a leader still responds, and the next probe repeats the write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Probes a region until its link is gone.
pub(crate) async fn run(server: Server, region: String) {
    loop {
        let state = server.view();
        let Some(link) = state.region_link(&region) else { return };
        let remote = server.federation().remote(link);
        let result = probe_all(&server, &state, link, &remote).await;
        drop(state);
        let pause = if result.is_ok() { PROBE_INTERVAL } else { RETRY_INTERVAL };
        if let Err(reason) = result {
            remote.health.send_modify(|health| {
                // The first probe of a new link may arrive before the other region has stored it.
                if health.error.is_none() && health.last_contact.is_some() {
                    tracing::warn!(region, reason, "a linked region is unreachable");
                }
                health.leader.clear();
                health.error = Some(reason);
            });
        }
        tokio::time::sleep(MIN_INTERVAL).await;
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = remote.probe_now.notified() => {}
        }
    }
}

/// Probes all addresses at once, which also keeps a connection to each ready for failover. Fails if none responds.
async fn probe_all(server: &Server, state: &State, link: &RegionLink, remote: &Remote) -> Result<(), String> {
    let federation = server.federation();
    let (own, channels) = (&federation.describe(state)?, &remote.channels(link, federation.credentials()?)?);
    let addresses = federation.addresses(link);
    remote.health.send_modify(|health| health.responding.retain(|address, _| addresses.contains(address)));
    let mut probes = FuturesUnordered::new();
    for address in &addresses {
        probes.push(async move { (address, probe(Target { region: &link.name, channels, address }, own, link).await) });
    }
    let (mut reasons, mut has_responded) = (Vec::new(), false);
    while let Some((address, result)) = probes.next().await {
        match result {
            Ok((Exchanged { region: Description { leader, .. }, has_cas }, update)) => {
                remote.health.send_modify(|health| {
                    if health.error.take().is_some() {
                        tracing::info!(region = link.name, "a linked region is reachable");
                    }
                    health.last_contact = Some(server.now());
                    health.responding.insert(address.clone(), !leader.is_empty());
                    if !leader.is_empty() || !has_responded {
                        health.leader = leader;
                    }
                });
                if !std::mem::replace(&mut has_responded, true) {
                    store(server, update).await;
                }
                if has_cas && server.is_leader() {
                    note_rotation(server, state, &link.name).await;
                }
            }
            Err(reason) => {
                remote.note_failure(address);
                reasons.push(reason);
            }
        }
    }
    if has_responded { Ok(()) } else { Err(summarize(reasons)) }
}

async fn probe(target: Target<'_>, own: &Description, link: &RegionLink) -> Result<(Exchanged, RegionLink), String> {
    let response: Exchanged = target.call(EXCHANGE, own, PROBE_TIMEOUT).await.map_err(super::LinkError::into_reason)?;
    let update = update_of(link, &response.region)?;
    Ok((response, update))
}

/// Validates what the region of `link` says about itself.
fn update_of(link: &RegionLink, description: &Description) -> Result<RegionLink, String> {
    let update = description.to_link()?;
    if update.name != link.name || update.cluster != link.cluster {
        return Err(format!("the cluster that joined as {:?} now describes itself as {:?}: leave, and join again", link.name, update.name));
    }
    Ok(update)
}

async fn store(server: &Server, update: RegionLink) {
    if server.view().region_link(&update.name).is_some_and(|link| link.is_outdated_by(&update)) {
        write(server, Command::Regions(Box::new(RegionChange::Update(update)))).await;
    }
}

/// Records that `region` trusts the next CA of the rotation in `probed`, the state that the probe described.
async fn note_rotation(server: &Server, probed: &State, region: &str) {
    let (id, current) = (format!("{REGION_PREFIX}{region}"), server.view());
    let Some(cas) = current.ca_state().filter(|cas| probed.ca_state().is_some_and(|probed| probed.round == cas.round)) else { return };
    if cas.rotation.as_ref().is_some_and(|rotation| rotation.step == RotationStep::Trust && !rotation.done.contains(&id)) {
        write(server, Command::NoteRotation { round: cas.round, id }).await;
    }
}

async fn write(server: &Server, command: Command) {
    match timeout(WRITE_TIMEOUT, server.propose(command)).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => tracing::debug!(%error, "failed to store the result of a region probe; the next probe retries"),
        Err(_) => tracing::debug!("timed out storing the result of a region probe; the next probe retries"),
    }
}

/// Responds to another region's probe.
pub(crate) async fn serve(server: &Server, peer: &PeerRegion, body: &[u8]) -> Result<Exchanged, String> {
    let (federation, theirs) = (server.federation(), protocol::decode::<Description>(body)?);
    let link = server.view().region_link(&peer.name).cloned().ok_or("the link has ended")?;
    store(server, update_of(&link, &theirs)?).await;
    let remote = federation.remote(&link);
    // The region is back, or has just joined.
    if remote.health.borrow().responding.is_empty() {
        remote.probe_now.notify_one();
    }
    let state = server.view();
    let has_cas = state.region_link(&peer.name).is_some_and(|link| theirs.cas.iter().all(|ca| link.cas.contains(ca)));
    Ok(Exchanged { region: federation.describe(&state)?, has_cas })
}
