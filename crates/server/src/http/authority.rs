//! CA endpoints: status and rotation.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use crate::core::join::{CA_LIFETIME, JoinHandler};
use base64::{Engine, engine::general_purpose::STANDARD};
use floe_api::types::{AuthorityReply, AuthorityStatus, PendingAgent};
use floe_control::rotation::pending;
use floe_pki::{Ca, Validity};
use floe_state::{Command, State, ca::RotationStep};

fn join_handler(ctx: &Ctx) -> Result<&JoinHandler, Failure> {
    let no_tls = "this agent runs without TLS (-dev, or tls.rpc = false): there is no CA";
    ctx.server()?.join_handler().ok_or_else(|| Failure::bad(no_tls))
}

async fn latest_state(ctx: &Ctx) -> Result<State, Failure> {
    let read_failed = |e: floe_consensus::ReadError| Failure::internal(e);
    ctx.server()?.consensus().linearizable().await.map_err(read_failed)
}

/// Reports the trusted CAs, the rotation step, and the agents that the rotation is waiting for.
pub(super) async fn status(ctx: &Ctx) -> Result<Reply, Failure> {
    let (state, handler) = (latest_state(ctx).await?, join_handler(ctx)?);
    let members = ctx.server()?.consensus().members();
    let pending_ids = pending(&state, members.iter().map(|m| m.id.as_str())).unwrap_or_default();
    let name = |id: &str| {
        let server = members.iter().find(|m| m.id.as_str() == id).map(|m| (m.address.name.clone(), "server"));
        let region = id.strip_prefix(floe_control::rotation::REGION_PREFIX).map(|name| (name.to_owned(), "region"));
        server.or(region).or_else(|| state.node(&id.into()).map(|node| (node.name.clone(), "client"))).unwrap_or_default()
    };
    let pending = pending_ids.into_iter().map(|id| {
        let (name, role) = name(&id);
        PendingAgent { id, name, role: role.to_owned() }
    });
    let rotation = state.ca_state().and_then(|stored| stored.rotation.as_ref());
    let step = match rotation.map(|rotation| rotation.step) {
        None => "",
        Some(RotationStep::Trust) => "trust",
        Some(RotationStep::Renew) => "renew",
    };
    let cas = handler.ca_certificates(&state);
    let described = cas.iter().enumerate().map(|(position, der)| describe(handler, der, position == 0)).collect::<Result<_, _>>();
    let cas = described.map_err(Failure::internal)?;
    let begun = rotation.map(|rotation| rotation.begun).unwrap_or_default();
    Reply::plain(&AuthorityReply { step: step.to_owned(), begun, authorities: cas, pending: pending.collect() })
}

fn describe(handler: &JoinHandler, certificate: &[u8], signs: bool) -> Result<AuthorityStatus, String> {
    let info = floe_pki::ca::describe(certificate).map_err(|e| e.to_string())?;
    let Validity { not_before, not_after } = info.1;
    let browser = handler.signers().find(certificate).map(|ca| ca.browser_certificate()).transpose().map_err(|e| e.to_string())?;
    let browser_certificate = browser.map(|der| pem(&der)).unwrap_or_default();
    Ok(AuthorityStatus {
        fingerprint: info.0.to_string(),
        not_before,
        not_after,
        signs,
        certificate: pem(certificate),
        browser_certificate,
    })
}

/// Encodes a DER certificate as PEM.
fn pem(der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let mut lines = String::from("-----BEGIN CERTIFICATE-----\n");
    for (position, character) in text.chars().enumerate() {
        if position > 0 && position % 64 == 0 {
            lines.push('\n');
        }
        lines.push(character);
    }
    lines + "\n-----END CERTIFICATE-----\n"
}

/// Starts a CA rotation. With `force`, advances to the next step without waiting for pending agents. With `cancel`, aborts it.
pub(super) async fn rotate(ctx: &Ctx) -> Result<Reply, Failure> {
    let (force, cancel) = (ctx.query.flag("force").map_err(Failure::bad)?, ctx.query.flag("cancel").map_err(Failure::bad)?);
    let (state, handler, server) = (latest_state(ctx).await?, join_handler(ctx)?, ctx.server()?);
    let no_rotation = || Failure::bad("no CA rotation is in progress: start one (floe operator ca rotate)");
    let in_progress = state.ca_state().filter(|cas| cas.rotation.is_some());
    let command = match (force, cancel) {
        (true, true) => return Err(Failure::bad("force and cancel are mutually exclusive: choose one")),
        (true, false) => {
            let cas = in_progress.ok_or_else(no_rotation)?;
            let has_keys = cas.trusted().iter().all(|certificate| handler.signers().find(certificate).is_some());
            if !has_keys {
                let message = "this server does not have the new CA key: use a server that does, or cancel the rotation (floe operator ca \
                    rotate -cancel)";
                return Err(Failure::bad(message));
            }
            Command::AdvanceRotation { round: cas.round }
        }
        (false, true) => Command::CancelRotation { round: in_progress.ok_or_else(no_rotation)?.round },
        (false, false) if in_progress.is_some() => return Err(Failure::bad(floe_state::command::Refusal::RotationUnderWay)),
        (false, false) => {
            let internal = |e: String| Failure::internal(e);
            let current = handler.signer(&state).map_err(|(_, message)| internal(message))?;
            let next = Ca::create(current.cluster(), server.now(), CA_LIFETIME).map_err(|e| internal(e.to_string()))?;
            let command = Command::BeginRotation { present: current.certificate().to_vec(), next: next.certificate().to_vec() };
            // Persist the new key on this server before the CA is announced.
            handler.signers().add(next).map_err(internal)?;
            command
        }
    };
    server.propose(command).await?;
    Reply::plain(&serde_json::Value::Null)
}
