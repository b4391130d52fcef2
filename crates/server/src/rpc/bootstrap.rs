//! The bootstrap protocol between initial servers, as served by those that are still waiting and by those already in the cluster.
//!
//! No valid certificates exist yet, so messages are encrypted with the bootstrap secret; see [`floe_pki::bootstrap`].

use super::{Failure, RpcCtx, encode, join};
use crate::core::join::{JoinHandler, hex};
use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State as Shared},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::post,
};
use floe_api::rpc::{BOOTSTRAP, Bootstrap, Standing};
use floe_control::bootstrap::WaitingServer;
use floe_pki::{
    AgentId, BootstrapSecret,
    bootstrap::{Envelope, MAX_CIPHERTEXT_BYTES},
};
use floe_state::Command;
use tokio::sync::watch;

/// Maximum size of an encoded message. MessagePack needs up to two bytes per payload byte.
const MAX_MESSAGE_BYTES: usize = 2 * MAX_CIPHERTEXT_BYTES + 1024;

/// Builds an encrypted request from `from`, and returns it with its encoding.
///
/// # Errors
/// If it cannot be encoded.
pub fn encrypt_request(secret: &BootstrapSecret, from: AgentId) -> Result<(Envelope, Vec<u8>), String> {
    let request = secret.encrypt_request(from, &[]);
    let message = encode_message(&request).map_err(|(_, reason)| reason)?;
    Ok((request, message))
}

/// Decrypts the response to `request`, and returns its sender and content.
///
/// # Errors
/// If it is not a response to this request from a holder of the secret, or comes from an incompatible version.
pub fn decrypt_response(secret: &BootstrapSecret, request: &Envelope, message: &[u8]) -> Result<(AgentId, Standing), String> {
    let response = decode_message(message).map_err(|(_, reason)| reason)?;
    let plaintext = secret.decrypt_response(request, &response).map_err(|e| format!("cannot decode its response: {e}"))?;
    let status = floe_model::msgpack::from_slice(&plaintext)
        .map_err(|e| format!("cannot decode its response ({e}): is it running a newer version?"))?;
    Ok((response.from, status))
}

fn encode_message(message: &Envelope) -> Result<Vec<u8>, Failure> {
    encode(&Bootstrap { from: message.from.to_string(), salt: message.salt.to_vec(), sealed: message.ciphertext.clone() })
}

fn decode_message(message: &[u8]) -> Result<Envelope, Failure> {
    if message.len() > MAX_MESSAGE_BYTES {
        return Err((StatusCode::PAYLOAD_TOO_LARGE, format!("a bootstrap message has at most {MAX_MESSAGE_BYTES} bytes")));
    }
    let message: Bootstrap =
        floe_model::msgpack::from_slice(message).map_err(|e| (StatusCode::BAD_REQUEST, format!("decode bootstrap message: {e}")))?;
    let refuse = |reason: String| (StatusCode::BAD_REQUEST, format!("decode bootstrap message: {reason}"));
    let from = message.from.parse().map_err(|e: floe_pki::IdentityError| refuse(e.to_string()))?;
    let salt = message.salt.try_into().map_err(|_| refuse("its salt is not 32 bytes long".to_owned()))?;
    Ok(Envelope { from, salt, ciphertext: message.sealed })
}

pub(super) fn verify_request(secret: &BootstrapSecret, body: &[u8]) -> Result<Envelope, Failure> {
    let request = decode_message(body)?;
    secret.decrypt_request(&request).map_err(|e| (StatusCode::FORBIDDEN, format!("cannot decode the request: {e}")))?;
    Ok(request)
}

pub(super) fn reply(secret: &BootstrapSecret, own: AgentId, request: &Envelope, status: &Standing) -> Result<Response, Failure> {
    Ok(encode_message(&secret.encrypt_response(own, request, &encode(status)?))?.into_response())
}

/// The state that a waiting server shares with its RPC port.
#[derive(Clone)]
struct Waiting {
    secret: BootstrapSecret,
    own: watch::Receiver<WaitingServer<AgentId>>,
}

/// Builds the RPC router of a server that is waiting to bootstrap. It only reports the server's bootstrap progress.
pub fn waiting_router(secret: BootstrapSecret, own: watch::Receiver<WaitingServer<AgentId>>) -> Router {
    let wait = || async {
        let reason = "this server has not joined a cluster yet: it is waiting for the other initial servers (bootstrap_expect)";
        (StatusCode::SERVICE_UNAVAILABLE, reason)
    };
    Router::new()
        .route(BOOTSTRAP, post(handle_waiting))
        .fallback(wait)
        .layer(DefaultBodyLimit::max(2 * MAX_MESSAGE_BYTES))
        .with_state(Waiting { secret, own })
}

async fn handle_waiting(Shared(waiting): Shared<Waiting>, body: Bytes) -> Result<Response, Failure> {
    let request = verify_request(&waiting.secret, &body)?;
    let own = waiting.own.borrow().clone();
    let supports = own.supports.map(|id| id.to_string()).unwrap_or_default();
    reply(&waiting.secret, own.id, &request, &Standing::Waiting { expect: own.expect, supports })
}

/// Handles a waiting server's request on a server that is already in the cluster.
pub(super) async fn handle_as_member(Shared(ctx): Shared<RpcCtx>, body: Bytes) -> Result<Response, Failure> {
    let handler = join::handler(&ctx)?;
    let secret = handler.secret.as_ref().ok_or_else(|| {
        let reason = "this server is in a cluster and has no bootstrap secret (any more): join it with a token (floe server token -server)";
        (StatusCode::NOT_FOUND, reason.to_owned())
    })?;
    let request = verify_request(secret, &body)?;
    let status = admit(&ctx, handler, secret, request.from).await;
    reply(secret, handler.credentials.me().id, &request, &status)
}

/// Issues an initial server's join token. Repeating the request changes nothing, even if it is a replay.
async fn admit(ctx: &RpcCtx, handler: &JoinHandler, secret: &BootstrapSecret, id: AgentId) -> Standing {
    let server = &ctx.server;
    let state = match server.consensus().linearizable().await {
        Ok(state) => state,
        Err(error) => return Standing::NotNow { why: error.to_string() },
    };
    if let Err(refusal) = state.bootstrap_deadline(&id.to_string(), server.now()) {
        return Standing::Refused { why: refusal.to_string() };
    }
    let signer = match handler.signer(&state) {
        Ok(signer) => signer,
        Err((_, reason)) => return Standing::NotNow { why: reason },
    };
    let token = secret.join_token(signer.fingerprint(), id);
    let hash = hex(token.hash());
    if state.join_token(&hash).is_none()
        && let Err(error) = server.propose(Command::AdmitFounder { hash, id: id.to_string() }).await
    {
        return Standing::NotNow { why: error.to_string() };
    }
    Standing::Member { token: token.text().to_string() }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_pki::Keypair;

    #[test]
    fn status_round_trips_encrypted() {
        let (secret, requester, responder) = (BootstrapSecret::generate(), Keypair::generate().id(), Keypair::generate().id());
        let (request, message) = encrypt_request(&secret, requester).unwrap();
        assert_eq!(verify_request(&secret, &message).unwrap(), request);
        assert_eq!(verify_request(&BootstrapSecret::generate(), &message).unwrap_err().0, StatusCode::FORBIDDEN);
        let status = Standing::Waiting { expect: 3, supports: requester.to_string() };
        let response = encode_message(&secret.encrypt_response(responder, &request, &encode(&status).unwrap())).unwrap();
        assert_eq!(decrypt_response(&secret, &request, &response), Ok((responder, status)));
        let (other, _) = encrypt_request(&secret, requester).unwrap();
        assert!(decrypt_response(&secret, &other, &response).unwrap_err().contains("cannot decode its response"));
        let newer = encode_message(&secret.encrypt_response(responder, &request, b"\xa9something")).unwrap();
        assert!(decrypt_response(&secret, &request, &newer).unwrap_err().contains("newer version"));
    }

    #[test]
    fn messages_are_bounded_and_validated_before_decryption() {
        let status = |message: &[u8]| decode_message(message).unwrap_err().0;
        assert_eq!(status(&[0xff; MAX_MESSAGE_BYTES]), StatusCode::BAD_REQUEST);
        assert_eq!(status(&[0xff; MAX_MESSAGE_BYTES + 1]), StatusCode::PAYLOAD_TOO_LARGE);
        let encrypted = BootstrapSecret::generate().encrypt_request(Keypair::generate().id(), &[0; MAX_CIPHERTEXT_BYTES - 16]);
        let message = encode_message(&encrypted).unwrap();
        assert_eq!(decode_message(&message).unwrap(), encrypted, "the longest encrypted message fits");
        let with = |change: fn(&mut Bootstrap)| {
            let mut message: Bootstrap = rmp_serde::from_slice(&message).unwrap();
            change(&mut message);
            decode_message(&encode(&message).unwrap()).unwrap_err().1
        };
        assert!(with(|m| m.from = "me".to_owned()).contains("is not an id"));
        assert!(with(|m| m.salt.truncate(31)).contains("its salt is not 32 bytes long"));
    }
}
