//! `floe doctor`: read-only checks of this machine and its cluster. Each finding comes with a suggested fix.

mod cluster;
mod ingress;
mod losses;
mod machine;
mod network;
mod problems;
mod setup;

use crate::{
    args::DoctorArgs,
    output::{self, View, row},
};
use floe_api::ApiClient;
use serde::Serialize;
use std::process::ExitCode;

/// The exit code when there are findings.
const EXIT_FINDINGS: u8 = 2;

/// A problem found by a check, and its fix.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Finding {
    problem: String,
    fix: String,
}

fn finding(problem: impl Into<String>, fix: impl Into<String>) -> Finding {
    Finding { problem: problem.into(), fix: fix.into() }
}

/// A finding that does not change the exit code.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Advice {
    name: &'static str,
    #[serde(flatten)]
    finding: Finding,
}

/// A check's findings, or why it could not run.
type CheckResult = anyhow::Result<Vec<Finding>>;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    name: &'static str,
    /// `passing`, `failed` or `skipped`.
    status: &'static str,
    findings: Vec<Finding>,
    /// The reason why the check was skipped.
    reason: String,
}

impl Check {
    fn new((name, outcome): (&'static str, CheckResult)) -> Self {
        match outcome {
            Ok(findings) => Self { name, status: if findings.is_empty() { "passing" } else { "failed" }, findings, reason: String::new() },
            Err(error) => Self { name, status: "skipped", findings: Vec::new(), reason: format!("{error:#}") },
        }
    }
}

pub(super) async fn command(client: &ApiClient, args: &DoctorArgs) -> anyhow::Result<ExitCode> {
    let cluster = cluster::Cluster::read(client).await;
    let local = machine::LocalAgent::find(client).await;
    let peers = network::peers(&cluster, &local);
    let outcomes = [
        ("agent", cluster::agent(client).await),
        ("quorum", cluster::quorum(client).await),
        ("nodes", cluster.nodes()),
        ("clocks", cluster.clocks(client).await),
        ("firewall", network::firewall(&cluster, &peers).await),
        ("mtu", network::mtu(&peers).await),
        ("ports", cluster.exposed_ports(client).await),
        ("disk", machine::disk(&local)),
        ("certificates", machine::certificates(client, &local).await),
        ("ingress", ingress::nodes(&cluster)),
        ("snapshots", cluster.snapshots(args.max_snapshot_age)),
        ("generations", cluster.pending_reboots()),
    ];
    let mut checks = Vec::from(outcomes.map(Check::new));
    let open = super::problems::all(client).await.map_err(cluster::explain);
    checks.push(Check::new(("problems", borrow_result(&open).map(|open| problems::findings(open, &checks)))));
    let mut advice: Vec<_> = open.iter().flatten().filter_map(problems::advice).chain(setup::missing(&cluster)).collect();
    if cluster.nodes.is_ok() {
        advice.extend(setup::unsaved_databases(client).await);
        advice.extend(setup::stopped_sites(client).await);
    }
    let losses = if cluster.nodes.is_ok() { losses::read(client).await } else { Vec::new() };
    if args.json {
        output::json(&serde_json::json!({ "Checks": checks, "Advice": advice, "Losses": losses }))?;
    } else {
        show(&checks, &advice);
        losses::view(&losses).print();
    }
    Ok(if checks.iter().all(|check| check.findings.is_empty()) { ExitCode::SUCCESS } else { ExitCode::from(EXIT_FINDINGS) })
}

fn show(checks: &[Check], advice: &[Advice]) {
    View::grid(Vec::new(), checks.iter().map(|check| row![check.name, output::status(check.status), check.reason])).print();
    for check in checks {
        for Finding { problem, fix } in &check.findings {
            output::line(format!("\n{}: {problem}\n  Fix: {fix}", output::bold(check.name)));
        }
    }
    for Advice { name, finding: Finding { problem, fix } } in advice {
        output::line(format!("\n{} ({name}): {problem}\n  Next: {fix}", output::bold("advice")));
    }
}

/// Borrows a result that several checks share, copying its error.
fn borrow_result<T>(result: &anyhow::Result<T>) -> anyhow::Result<&T> {
    result.as_ref().map_err(|error| anyhow::anyhow!("{error:#}"))
}
