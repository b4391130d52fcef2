//! The `floe doctor` checks for this machine's disks and certificate.

use super::{CheckResult, Finding, borrow_result, finding};
use crate::output;
use anyhow::{Context, ensure};
use floe_api::{ApiClient, types::AuthorityReply};
use floe_model::{Nanos, Timestamp};
use floe_pki::Validity;
use std::path::{Path, PathBuf};

/// The share of a file system that may be used, in percent.
const MAX_USED_PERCENT: u64 = 90;
/// How long before its expiry a CA should be rotated.
const CA_EXPIRY_WARNING: Nanos = Nanos::from_hours(90 * 24);
/// How long a renewal may be overdue.
const RENEWAL_GRACE: Nanos = Nanos::from_hours(24);

/// The agent on this machine.
pub(super) struct LocalAgent {
    data_dir: PathBuf,
    /// Whether the agent is a server. Only servers open connections to nodes.
    pub(super) is_server: bool,
}

impl LocalAgent {
    /// Queries the local agent's data directory and role. If the agent is unreachable or reports no data directory, assumes the NixOS
    /// module's default.
    pub(super) async fn find(client: &ApiClient) -> anyhow::Result<Self> {
        let is_loopback = ["://127.", "://localhost", "://[::1]"].iter().any(|host| client.address().contains(host));
        let is_local = cfg!(target_os = "linux") && is_loopback && !client.address().contains("ssh://");
        ensure!(is_local, "the agent is on another machine: run floe doctor there");
        let config = client.clone().in_region(None).agent_self().await.map(|agent| agent.config).unwrap_or_default();
        if let (Some(requested), Some(own)) = (client.region(), config.get("Region").and_then(|region| region.as_str())) {
            ensure!(requested == own, "this machine is in region {own:?}: run floe doctor in region {requested:?}");
        }
        let data_dir = config.get("DataDir").and_then(|dir| dir.as_str()).unwrap_or("/var/lib/floe").into();
        Ok(Self { data_dir, is_server: config.pointer("/Server/Enabled").is_some_and(|enabled| *enabled == true) })
    }
}

pub(super) fn disk(local: &anyhow::Result<LocalAgent>) -> CheckResult {
    let filesystems = [
        (borrow_result(local)?.data_dir.as_path(), "run floe system gc, remove unused volumes, or enlarge the disk"),
        (Path::new("/nix/store"), "run nix-collect-garbage --delete-older-than 7d"),
        (Path::new("/boot"), "run nix-collect-garbage --delete-older-than 7d, then /run/current-system/bin/switch-to-configuration boot"),
    ];
    let check = |(path, fix): (&Path, &str)| {
        let stat = rustix::fs::statvfs(path).ok()?;
        // Computed like df: space reserved for root counts as neither used nor available.
        let percent = |used: u64, available: u64| used.saturating_mul(100).checked_div(used.saturating_add(available)).unwrap_or(0);
        let blocks = percent(stat.f_blocks.saturating_sub(stat.f_bfree), stat.f_bavail);
        let inodes = percent(stat.f_files.saturating_sub(stat.f_ffree), stat.f_favail);
        let (percent, resource) = if inodes > blocks { (inodes, "inodes") } else { (blocks, "space") };
        (percent > MAX_USED_PERCENT).then(|| finding(format!("{} has used {percent}% of its {resource}", path.display()), fix))
    };
    let is_nixos = Path::new("/etc/NIXOS").exists();
    Ok(filesystems.into_iter().filter(|(path, _)| is_nixos || *path != Path::new("/boot")).filter_map(check).collect())
}

pub(super) async fn certificates(client: &ApiClient, local: &anyhow::Result<LocalAgent>) -> CheckResult {
    let now = Timestamp(output::now_nanos());
    let validity = crate::agent::certificate_validity(&borrow_result(local)?.data_dir)?.context("this machine has no certificate")?;
    let mut findings = Vec::from_iter(certificate_finding(validity, now));
    // Skip the CA check on errors: a client may lack permission to read the CA, and an agent with an expired certificate never can.
    if let Ok(reply) = client.get::<AuthorityReply>("/v1/operator/ca", &[]).await {
        let expiring = reply.value.authorities.iter().filter(|ca| ca.signs && ca.not_after < now.plus(CA_EXPIRY_WARNING));
        findings.extend(expiring.map(|ca| finding(format!("the CA expires at {}", ca.not_after), "run floe operator ca rotate")));
    }
    Ok(findings)
}

fn certificate_finding(validity: Validity, now: Timestamp) -> Option<Finding> {
    let Validity { not_before, not_after } = validity;
    if now < not_before {
        Some(finding(format!("this machine's certificate is not valid before {not_before}"), "correct this machine's clock"))
    } else if now > not_after {
        let fix = "check the clock; if it is right, stop the agent, run floe operator reset, and join again";
        Some(finding(format!("this machine's certificate expired at {not_after}"), fix))
    } else {
        let problem = format!("this machine's certificate was not renewed, and expires at {not_after}");
        (now > validity.renew_at().plus(RENEWAL_GRACE)).then(|| finding(problem, "restore its connection to the servers; it then renews"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdue_certificate_renewal_is_reported() {
        let day = |n: i64| Timestamp(Nanos::from_hours(24 * n).0);
        let on =
            |n| certificate_finding(Validity { not_before: day(10), not_after: day(40) }, day(n)).map(|f| f.problem).unwrap_or_default();
        assert_eq!([on(10), on(31)], ["", ""]);
        assert!(on(9).contains("not valid before") && on(32).contains("not renewed") && on(41).contains("expired"));
    }
}
