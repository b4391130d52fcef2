//! `floe alloc checks`, and the checks in `floe alloc status`.

use crate::{
    args::AllocChecksArgs,
    commands::resolve,
    output::{self, columns, layout, pairs},
};
use floe_api::{ApiClient, node::AllocCheck, route::endpoint};
use floe_model::{Allocation, Nanos};
use std::process::ExitCode;

/// How much of a check's output is shown without `-verbose`.
const SHORT_OUTPUT_CHARS: usize = 200;

pub(in crate::commands) async fn checks(client: &ApiClient, args: &AllocChecksArgs) -> anyhow::Result<ExitCode> {
    let alloc = resolve::alloc(client, &args.alloc).await?;
    let checks = client.call(endpoint::AllocationChecks(alloc.id.to_string()), &[], &()).await?.value;
    if args.json {
        output::json(&checks)?;
    } else if layout::is_nomad() {
        output::line(format!("Status of {} Nomad Service Checks", checks.len()));
        checks.values().for_each(|check| output::line(format!("\n{}", describe(check, true))));
    } else if checks.is_empty() {
        output::line("No checks");
    } else {
        output::line(checks.values().map(|check| describe(check, args.verbose)).collect::<Vec<_>>().join("\n\n"));
    }
    Ok(ExitCode::SUCCESS)
}

fn describe(check: &AllocCheck, verbose: bool) -> String {
    // Replace control characters: the output comes from the service, and must not control the terminal.
    let text = check.output.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut rows = vec![
        ("ID", if verbose { check.id.clone() } else { String::new() }),
        ("Name", check.check.clone()),
        ("Service", check.service.clone()),
        ("Task", check.task.clone()),
        ("Health", check.health.map(|health| output::status(health.as_str())).unwrap_or_default()),
        ("Status", check.status.clone()),
        ("StatusCode", if check.status_code > 0 { check.status_code.to_string() } else { String::new() }),
        ("Mode", check.mode.clone()),
        ("Timestamp", if check.timestamp > 0 { output::timestamp(Nanos::from_secs(check.timestamp).0) } else { String::new() }),
        ("Output", text.take(if verbose { usize::MAX } else { SHORT_OUTPUT_CHARS }).collect()),
    ];
    if layout::is_nomad() {
        let task = if check.task.is_empty() { "(group)".to_owned() } else { check.task.clone() };
        rows.retain(|(key, _)| !matches!(*key, "Task" | "Health"));
        rows.insert(2, ("Group", check.group.clone()));
        rows.insert(3, ("Task", task));
    }
    rows.retain(|(_, value)| !value.is_empty());
    pairs(&rows)
}

/// Prints the check statuses stored on the servers.
pub(super) fn show_summary(alloc: &Allocation) {
    if alloc.checks.is_empty() || alloc.client_status.is_terminal() {
        return;
    }
    let mut rows = vec![["Service", "Check", "Status", "Reason"].map(output::bold).to_vec()];
    for check in alloc.checks.values() {
        rows.push(vec![check.service.clone(), check.name.clone(), output::status(check.status.as_str()), check.output.clone()]);
    }
    output::title("Service Checks");
    output::line(columns(&rows));
}
