//! CA RPCs: agents poll for the trusted and signing CAs, and servers fetch CA private keys.

use super::{Failure, RpcCtx, decode, encode, join};
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{AskAuthorities, AskAuthorityKey, Authorities, AuthorityKey};
use floe_pki::Fingerprint;
use floe_rpc::Caller;
use floe_state::{
    Command, State,
    ca::{Rotation, RotationStep},
};

/// An agent's polling interval.
const POLL_MS: u64 = 10_000;
/// The polling interval during a CA rotation.
const ROTATION_POLL_MS: u64 = 1_000;
/// Minimum average spacing between the polls of all agents. Large clusters get a longer interval.
const POLL_SPACING_MS: u64 = 20;

/// Handles an agent's poll. The agent reports its trusted CAs and its certificate's signer, and receives the current CAs. Its rotation
/// progress is recorded.
pub(super) async fn poll(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let handler = join::handler(&ctx)?;
    let Caller::Member(peer) = caller else { return Err((StatusCode::FORBIDDEN, join::NO_TLS.to_owned())) };
    let report: AskAuthorities = decode(&body)?;
    let state = ctx.server.view();
    let (round, certificates, rotation) = match state.ca_state() {
        None => (0, handler.ca_certificates(&state), None),
        Some(cas) => (cas.round, handler.ca_certificates(&state), cas.rotation.as_ref()),
    };
    let id = peer.id.to_string();
    if rotation.is_some_and(|rotation| !rotation.done.contains(&id) && completed_step(rotation, &report)) {
        // If this fails, the agent's next poll records it.
        if let Err(error) = ctx.server.propose(Command::NoteRotation { round, id }).await {
            tracing::debug!(%error, "failed to record an agent's CA rotation progress");
        }
    }
    let poll_interval_ms = poll_interval_ms(&state, rotation.is_some());
    Ok(encode(&Authorities { round, certificates, again_ms: poll_interval_ms })?.into_response())
}

/// Whether the agent's report shows that it has completed the current rotation step.
fn completed_step(rotation: &Rotation, report: &AskAuthorities) -> bool {
    let next = Fingerprint::of(&rotation.next).to_string();
    report.trusts.contains(&next) && (rotation.step == RotationStep::Trust || report.signer == next)
}

fn poll_interval_ms(state: &State, is_rotating: bool) -> u64 {
    let agents = u64::try_from(state.nodes().count()).unwrap_or(u64::MAX);
    let min = if is_rotating { ROTATION_POLL_MS } else { POLL_MS };
    agents.saturating_mul(POLL_SPACING_MS).max(min)
}

/// Sends a CA private key to another Raft member. Every server needs the key of a new CA, just as it received the first CA's key when it
/// joined.
pub(super) async fn key(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let handler = join::handler(&ctx)?;
    let Caller::Member(peer) = caller else { return Err((StatusCode::FORBIDDEN, join::NO_TLS.to_owned())) };
    let is_member = ctx.server.consensus().members().iter().any(|member| member.id.as_str() == peer.id.to_string());
    if !is_member {
        return Err((
            StatusCode::FORBIDDEN,
            format!("server {} is not a Raft member (yet); only members can fetch a CA private key", peer.id),
        ));
    }
    let certificate = decode::<AskAuthorityKey>(&body)?.certificate;
    let ca = handler.signers.find(&certificate).ok_or_else(|| (StatusCode::NOT_FOUND, "this server does not have that key".to_owned()))?;
    tracing::info!(server = %peer.id, authority = %ca.fingerprint(), "sending a CA private key to another server");
    Ok(encode(&AuthorityKey { key: ca.key().to_vec() })?.into_response())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::Node;
    use floe_state::{Entry, Stamp};

    #[test]
    fn step_is_complete_when_the_report_meets_it() {
        let next = Fingerprint::of(b"next").to_string();
        let report = |trusts: &[&str], signer: &str| AskAuthorities {
            trusts: trusts.iter().map(|t| (*t).to_owned()).collect(),
            signer: signer.to_owned(),
        };
        let at = |step| Rotation { next: b"next".to_vec(), step, begun: floe_model::Timestamp(0), done: Default::default() };
        let (trust, renew) = (at(RotationStep::Trust), at(RotationStep::Renew));
        assert!(!completed_step(&trust, &report(&["old"], "old")));
        assert!(completed_step(&trust, &report(&["old", &next], "old")));
        assert!(!completed_step(&renew, &report(&["old", &next], "old")));
        assert!(completed_step(&renew, &report(&[&next, "old"], &next)));
        assert!(!completed_step(&renew, &report(&["old"], &next)), "the agent would refuse all its peers");
    }

    #[test]
    fn large_clusters_poll_less_often() {
        let mut state = State::default();
        assert_eq!((poll_interval_ms(&state, false), poll_interval_ms(&state, true)), (POLL_MS, ROTATION_POLL_MS));
        let max_agents = ROTATION_POLL_MS / POLL_SPACING_MS;
        for n in 0..=max_agents {
            assert_eq!(poll_interval_ms(&state, true), ROTATION_POLL_MS, "{n} agents");
            let node = Node { id: n.to_string().into(), name: "n".to_owned(), ..Node::default() };
            let entry = Entry { stamp: Stamp::default(), command: Command::RegisterNode { node: Box::new(node) } };
            state.apply(n + 1, &entry);
        }
        assert_eq!(poll_interval_ms(&state, true), ROTATION_POLL_MS + POLL_SPACING_MS);
        assert_eq!(poll_interval_ms(&state, false), POLL_MS);
    }
}
