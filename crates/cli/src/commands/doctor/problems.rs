//! Reports the problems that the servers have found.

use super::{Check, CheckResult, cluster::explain, finding};
use crate::commands::problems::{all, headline};
use floe_api::ApiClient;
use floe_model::problem::Problem;

/// The check that looks for the same fault directly, and so also works without a leader.
fn direct_check(problem: &Problem) -> Option<&'static str> {
    Some(match problem.kind.as_str() {
        "node-down" | "disk-full" | "floating-ip" => "nodes",
        "no-leader" | "quorum-margin" | "server-unhealthy" => "quorum",
        "ingress-down" | "ingress-warning" | "certificate-missing" => "ingress",
        "clock-skew" => "clocks",
        "reboot-required" => "generations",
        _ => return None,
    })
}

/// Leaves out the problems that one of `checks` has already reported.
pub(super) async fn check(client: &ApiClient, checks: &[Check]) -> CheckResult {
    let has_failed = |name: &str| checks.iter().any(|check| check.name == name && !check.findings.is_empty());
    let problems = all(client).await.map_err(explain)?.into_iter().filter(|problem| !direct_check(problem).is_some_and(has_failed));
    let describe = |problem: Problem| {
        let command = if problem.command.is_empty() { String::new() } else { format!(" ({})", crate::output::in_region(&problem.command)) };
        finding(format!("{}. {}", headline(&problem), problem.cause.join(" ")), format!("{}{command}", problem.next_step))
    };
    Ok(problems.map(describe).collect())
}
