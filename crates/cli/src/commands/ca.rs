//! `floe operator ca ...`.

use crate::output::{self, REGION, View, row, table};
use floe_api::{ApiClient, types::AuthorityReply};
use std::process::ExitCode;

pub(super) async fn status(client: &ApiClient, json: bool) -> anyhow::Result<View> {
    let reply: AuthorityReply = client.get("/v1/operator/ca", &[]).await?.value;
    if json {
        return View::json(&reply);
    }
    let all = table(["CA", "Signs", "From", "Until"], &reply.authorities, |ca| row![ca.fingerprint, ca.signs, ca.not_before, ca.not_after]);
    let step = match reply.step.as_str() {
        "" => return Ok(all),
        "trust" => "step 1 of 2: distributing both CAs to all agents",
        _ => "step 2 of 2: issuing certificates from the new CA; join tokens of the old CA are no longer valid",
    };
    let rotation = View::line(format!("\nRotation in progress since {}, {step}", reply.begun));
    let pending = table(["Waiting for", "ID", "Role"], &reply.pending, |agent| row![agent.name, agent.id, agent.role]);
    Ok(all.then(rotation).then(pending.or("Not waiting for any agent")))
}

/// Prints the trusted CA certificates, or their browser CAs. During a rotation, both the old and the new CA are trusted.
pub(super) async fn certificates(client: &ApiClient, for_browser: bool) -> anyhow::Result<ExitCode> {
    let reply: AuthorityReply = client.get("/v1/operator/ca", &[]).await?.value;
    for ca in &reply.authorities {
        let pem = if for_browser { &ca.browser_certificate } else { &ca.certificate };
        anyhow::ensure!(!pem.is_empty(), "this server has no browser CA for {}: upgrade it, or retry after the rotation", ca.fingerprint);
        output::line(pem.trim_end());
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn rotate(client: &ApiClient, force: bool, cancel: bool) -> anyhow::Result<View> {
    let query = [("force", force), ("cancel", cancel)].into_iter().filter(|(_, given)| *given);
    let query: Vec<(&str, String)> = query.map(|(name, given)| (name, given.to_string())).collect();
    let _: serde_json::Value = client.put("/v1/operator/ca/rotate", &query, &()).await?.value;
    let started = format!("CA rotation started; floe operator ca status{REGION} shows its progress");
    Ok(View::line(match (force, cancel) {
        (true, _) => "Advanced to the next step; skipped agents must rejoin (`floe operator reset -data-dir DIR`)",
        (_, true) => "CA rotation cancelled; the current CA stays active",
        _ => started.as_str(),
    }))
}
