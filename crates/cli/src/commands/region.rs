//! `floe region ...`.

use crate::{
    args::region::RegionCommand,
    output::{View, row, table},
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient,
    regions::{RegionJoinRequest, RegionStatus, RegionTokenRequest},
    route::endpoint,
};
use floe_model::Nanos;
use floe_pki::region_token::MAX_REGION_TOKEN_BYTES;
use std::io::Read;

pub(super) async fn command(client: &ApiClient, command: RegionCommand) -> anyhow::Result<View> {
    match command {
        RegionCommand::Token { ttl, json } => token(client, &ttl, json).await,
        RegionCommand::Join { federation_token } => {
            let token = if federation_token == "-" { read_token()? } else { federation_token };
            let joined = client.call(endpoint::JoinRegion, &[], &RegionJoinRequest { token }).await?.value;
            Ok(View::line(format!("Joined region {}", joined.region)).warnings(joined.warnings))
        }
        RegionCommand::List { json } => View::json_or(json, &client.call(endpoint::RegionLinks, &[], &()).await?.value, |all| list(all)),
        RegionCommand::Leave { name, force } => {
            let left = client.call(endpoint::LeaveRegion(name), &[("force", force.to_string())], &()).await?.value;
            Ok(View::line(format!("Left region {}", left.region)).warnings(left.warnings))
        }
    }
}

async fn token(client: &ApiClient, ttl: &str, json: bool) -> anyhow::Result<View> {
    let request = RegionTokenRequest { ttl: Nanos::parse(ttl).with_context(|| format!("-ttl {ttl:?}"))? };
    ensure!(request.ttl > Nanos::ZERO, "-ttl {ttl:?} must be more than 0");
    let token = client.call(endpoint::CreateRegionToken, &[], &request).await?.value;
    let hint = format!(
        "lets one region join {} within {ttl}; run `floe region join` with it in that region, whose servers must reach {}",
        token.region,
        token.addresses.join(", ")
    );
    // Only the token goes to standard output, so that it can be piped.
    View::json_or(json, &token, |token| View::line(&token.token).note(hint))
}

fn read_token() -> anyhow::Result<String> {
    let mut token = String::new();
    std::io::stdin().take(MAX_REGION_TOKEN_BYTES as u64 + 1).read_to_string(&mut token).context("read the token from standard input")?;
    Ok(token)
}

fn list(regions: &[RegionStatus]) -> View {
    let view = table(["Region", "Status", "Servers", "Version", "Authoritative Region", "Declared", "Last Contact"], regions, |region| {
        let status = match (region.linked, region.reachable) {
            (false, _) => "not joined",
            (true, true) => "reachable",
            (true, false) if region.error.is_empty() => "connecting",
            (true, false) => "unreachable",
        };
        let servers = format!("{}/{}", region.servers.iter().filter(|server| server.healthy).count(), region.servers.len());
        let contact = region.last_contact.map(|time| time.to_string()).unwrap_or_default();
        row![region.name, status, servers, region.version, region.authoritative_region, !region.declared_by.is_empty(), contact]
    });
    let failing = regions.iter().filter(|region| !region.error.is_empty());
    view.or("No linked regions").then(failing.map(|region| View::line(format!("\n{}: {}", region.name, region.error))).collect())
}
