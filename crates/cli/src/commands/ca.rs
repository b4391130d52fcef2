//! `floe operator ca ...`.

use crate::output::{self, REGION, columns};
use floe_api::{ApiClient, types::AuthorityReply};
use std::process::ExitCode;

pub(super) async fn status(client: &ApiClient, json: bool) -> anyhow::Result<ExitCode> {
    let reply: AuthorityReply = client.get("/v1/operator/ca", &[]).await?.value;
    if json {
        output::json(&reply)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = vec![["CA", "Signs", "From", "Until"].map(output::bold).to_vec()];
    for ca in &reply.authorities {
        let (from, until) = (ca.not_before.to_string(), ca.not_after.to_string());
        rows.push(vec![ca.fingerprint.clone(), ca.signs.to_string(), from, until]);
    }
    output::line(columns(&rows));
    let step = match reply.step.as_str() {
        "" => return Ok(ExitCode::SUCCESS),
        "trust" => "step 1 of 2: distributing both CAs to all agents",
        _ => "step 2 of 2: issuing certificates from the new CA; join tokens of the old CA are no longer valid",
    };
    output::line(format!("\nRotation in progress since {}, {step}", reply.begun));
    if reply.pending.is_empty() {
        output::line("Not waiting for any agent");
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = vec![["Waiting for", "ID", "Role"].map(output::bold).to_vec()];
    rows.extend(reply.pending.iter().map(|agent| vec![agent.name.clone(), agent.id.clone(), agent.role.clone()]));
    output::line(columns(&rows));
    Ok(ExitCode::SUCCESS)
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

pub(super) async fn rotate(client: &ApiClient, force: bool, cancel: bool) -> anyhow::Result<ExitCode> {
    let query = [("force", force), ("cancel", cancel)].into_iter().filter(|(_, given)| *given);
    let query: Vec<(&str, String)> = query.map(|(name, given)| (name, given.to_string())).collect();
    let _: serde_json::Value = client.put("/v1/operator/ca/rotate", &query, &()).await?.value;
    let started = format!("CA rotation started; floe operator ca status{REGION} shows its progress");
    output::line(match (force, cancel) {
        (true, _) => "Advanced to the next step; skipped agents must rejoin (`floe operator reset -data-dir DIR`)",
        (_, true) => "CA rotation cancelled; the current CA stays active",
        _ => started.as_str(),
    });
    Ok(ExitCode::SUCCESS)
}
