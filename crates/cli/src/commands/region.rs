//! `floe region ...`.

use crate::{
    args::region::RegionCommand,
    output::{self, columns},
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient,
    regions::{RegionJoinRequest, RegionStatus, RegionTokenRequest},
    route::endpoint,
};
use floe_model::Nanos;
use floe_pki::region_token::MAX_REGION_TOKEN_BYTES;
use std::{io::Read, process::ExitCode};

pub(super) async fn command(client: &ApiClient, command: RegionCommand) -> anyhow::Result<ExitCode> {
    match command {
        RegionCommand::Token { ttl, json } => token(client, &ttl, json).await?,
        RegionCommand::Join { federation_token } => {
            let token = if federation_token == "-" { read_token()? } else { federation_token };
            let joined = client.call(endpoint::JoinRegion, &[], &RegionJoinRequest { token }).await?.value;
            output::line(format!("Joined region {}", joined.region));
            joined.warnings.iter().for_each(|warning| output::warning(warning));
        }
        RegionCommand::List { json } => {
            let regions = client.call(endpoint::RegionLinks, &[], &()).await?.value;
            if json { output::json(&regions)? } else { print_list(&regions) }
        }
        RegionCommand::Leave { name, force } => {
            let left = client.call(endpoint::LeaveRegion(name), &[("force", force.to_string())], &()).await?.value;
            output::line(format!("Left region {}", left.region));
            left.warnings.iter().for_each(|warning| output::warning(warning));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn token(client: &ApiClient, ttl: &str, json: bool) -> anyhow::Result<()> {
    let request = RegionTokenRequest { ttl: Nanos::parse(ttl).with_context(|| format!("-ttl {ttl:?}"))? };
    ensure!(request.ttl > Nanos::ZERO, "-ttl {ttl:?} must be more than 0");
    let token = client.call(endpoint::CreateRegionToken, &[], &request).await?.value;
    if json {
        return output::json(&token);
    }
    // Only the token goes to standard output, so that it can be piped.
    output::line(&token.token);
    output::note(&format!(
        "lets one region join {} within {ttl}; run `floe region join` with it in that region, whose servers must reach {}",
        token.region,
        token.addresses.join(", ")
    ));
    Ok(())
}

fn read_token() -> anyhow::Result<String> {
    let mut token = String::new();
    std::io::stdin().take(MAX_REGION_TOKEN_BYTES as u64 + 1).read_to_string(&mut token).context("read the token from standard input")?;
    Ok(token)
}

fn print_list(regions: &[RegionStatus]) {
    if regions.is_empty() {
        return output::line("No linked regions");
    }
    let mut rows =
        vec![["Region", "Status", "Servers", "Version", "Authoritative Region", "Declared", "Last Contact"].map(output::bold).to_vec()];
    for region in regions {
        let status = match (region.linked, region.reachable) {
            (false, _) => "not joined",
            (true, true) => "reachable",
            (true, false) if region.error.is_empty() => "connecting",
            (true, false) => "unreachable",
        };
        rows.push(vec![
            region.name.clone(),
            status.to_owned(),
            format!("{}/{}", region.servers.iter().filter(|server| server.healthy).count(), region.servers.len()),
            region.version.clone(),
            region.authoritative_region.clone(),
            (!region.declared_by.is_empty()).to_string(),
            region.last_contact.map(|time| time.to_string()).unwrap_or_default(),
        ]);
    }
    output::line(columns(&rows));
    for region in regions.iter().filter(|region| !region.error.is_empty()) {
        output::line(format!("\n{}: {}", region.name, region.error));
    }
}
