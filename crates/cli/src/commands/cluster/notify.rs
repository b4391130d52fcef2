//! Sends the result of an unattended update through a server, which has the receivers' secrets.

use super::{project::Project, remote::RemoteApi};
use crate::output;
use anyhow::Context;
use floe_api::problems::UpdateReport;

/// The text is an argument of a command on the server.
const MAX_TEXT_CHARS: usize = 8_000;

/// Tries the servers of all regions until one has reached a receiver.
pub(super) fn send(projects: &[Project], skipped: &[String], report: &UpdateReport) -> anyhow::Result<()> {
    let servers = projects.iter().flat_map(|project| project.declared.servers()).filter(|host| !skipped.contains(&host.name));
    let mut report = report.clone();
    report.text = report.text.chars().take(MAX_TEXT_CHARS).collect();
    let results = RemoteApi::new(servers.collect()).report_update(&report).context("no notification was sent")?;
    for failed in results.iter().filter(|result| !result.error.is_empty()) {
        output::warning(&format!("receiver {} was not notified: {}", failed.receiver, failed.error));
    }
    Ok(())
}
