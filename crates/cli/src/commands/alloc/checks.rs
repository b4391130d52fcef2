//! `floe alloc checks`, and the checks in `floe alloc status`.

use crate::{
    args::AllocChecksArgs,
    commands::resolve,
    output::{self, View, floe_only, maybe, nomad_only, pairs, row, table, when},
};
use floe_api::{ApiClient, node::AllocCheck, route::endpoint};
use floe_model::{Allocation, Nanos};

/// How much of a check's output is shown without `-verbose`.
const SHORT_OUTPUT_CHARS: usize = 200;

pub(in crate::commands) async fn checks(client: &ApiClient, args: &AllocChecksArgs) -> anyhow::Result<View> {
    let alloc = resolve::alloc(client, &args.alloc).await?;
    let checks = client.call(endpoint::AllocationChecks(alloc.id.to_string()), &[], &()).await?.value;
    View::json_or(args.json, &checks, |checks| {
        let floe = View::paragraphs(checks.values().map(|check| describe(check, args.verbose))).or("No checks");
        let nomad = checks.values().map(|check| describe(check, true).spaced()).collect();
        View::either(floe, View::line(format!("Status of {} Nomad Service Checks", checks.len())).then(nomad))
    })
}

fn describe(check: &AllocCheck, verbose: bool) -> View {
    // Replace control characters: the output comes from the service, and must not control the terminal.
    let text = check.output.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    pairs![
        ("ID", when(verbose, &check.id)),
        ("Name", check.check),
        (nomad_only("Group"), check.group),
        (nomad_only("Task"), if check.task.is_empty() { "(group)" } else { check.task.as_str() }),
        ("Service", check.service),
        (floe_only("Task"), check.task),
        (floe_only("Health"), maybe(check.health.map(|health| output::status(health.as_str())))),
        ("Status", check.status),
        ("StatusCode", when(check.status_code > 0, check.status_code)),
        ("Mode", check.mode),
        ("Timestamp", maybe((check.timestamp > 0).then(|| output::time(Nanos::from_secs(check.timestamp).0)))),
        ("Output", text.take(if verbose { usize::MAX } else { SHORT_OUTPUT_CHARS }).collect::<String>())
    ]
    .without_empty_values()
}

/// The check statuses stored on the servers.
pub(super) fn summary(alloc: &Allocation) -> View {
    let checks = alloc.checks.values().filter(|_| !alloc.client_status.is_terminal());
    table(["Service", "Check", "Status", "Reason"], checks, |c| row![c.service, c.name, output::status(c.status.as_str()), c.output])
        .titled_if_any("Service Checks")
}
