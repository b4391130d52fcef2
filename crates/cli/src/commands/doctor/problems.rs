//! Reports the problems that the servers have found.

use super::{Advice, Check, Finding, finding};
use crate::commands::problems::headline;
use floe_api::problems::ADVISORY_KINDS;
use floe_model::problem::Problem;

/// The check that looks for the same fault directly, and so also works without a leader.
fn direct_check(problem: &Problem) -> Option<&'static str> {
    Some(match problem.kind.as_str() {
        "node-down" | "disk-full" | "disk-failing" | "floating-ip" => "nodes",
        "no-leader" | "quorum-margin" | "server-unhealthy" => "quorum",
        "ingress-down" | "ingress-warning" | "certificate-missing" => "ingress",
        "clock-skew" => "clocks",
        "reboot-required" => "generations",
        _ => return None,
    })
}

/// Leaves out advice, and the problems that one of `checks` has already reported.
pub(super) fn findings(problems: &[Problem], checks: &[Check]) -> Vec<Finding> {
    let has_failed = |name: &str| checks.iter().any(|check| check.name == name && !check.findings.is_empty());
    problems.iter().filter(|problem| advice(problem).is_none() && !direct_check(problem).is_some_and(has_failed)).map(describe).collect()
}

pub(super) fn advice(problem: &Problem) -> Option<Advice> {
    ADVISORY_KINDS.iter().copied().find(|kind| problem.kind == *kind).map(|name| Advice { name, finding: describe(problem) })
}

fn describe(problem: &Problem) -> Finding {
    let command = if problem.command.is_empty() { String::new() } else { format!(" ({})", crate::output::in_region(&problem.command)) };
    finding(format!("{}. {}", headline(problem), problem.cause.join(" ")), format!("{}{command}", problem.next_step))
}
