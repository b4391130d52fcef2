//! `floe status ID`: finds the object that an ID belongs to, and runs its status command.

use super::{block_on, client, job, problems};
use crate::args::{Cli, Global, JobStatusArgs};
use anyhow::{anyhow, bail};
use clap::Parser;
use floe_api::{ApiClient, ApiError, route::endpoint::Search, search::SearchRequest};
use std::process::ExitCode;

/// Maps each context (object type) of the search API to the CLI command that shows such objects.
const CONTEXT_COMMANDS: &[(&str, &str)] = &[
    ("allocs", "alloc"),
    ("nodes", "node"),
    ("evals", "eval"),
    ("deployment", "deployment"),
    ("host_volumes", "volume"),
    ("volumes", "volume"),
    ("plugins", "plugin"),
    ("namespaces", "namespace"),
];

pub(super) fn command(global: &Global, args: &JobStatusArgs) -> anyhow::Result<ExitCode> {
    let (client, mut found) = (client(global)?, None);
    let code = block_on(async {
        if let Some(prefix) = &args.job {
            found = find(&client, prefix).await?;
        }
        if found.is_none() {
            job::status(&client, args).await?.print();
        }
        if args.job.is_none() && !args.json && !args.short {
            super::app::section(global).await.only(crate::output::Layout::Floe).print();
            let client =
                if global.stage.is_some() { client.clone() } else { super::client(&Global { named_app: None, ..global.clone() })? };
            problems::section(&problems::or_warn(problems::all(&client).await)).print();
        }
        Ok(())
    })?;
    let Some((group, id)) = found else { return Ok(code) };
    let flags = [
        (args.json, "--json"),
        (args.verbose, "--verbose"),
        (args.short, "--short"),
        (args.evals, "--evals"),
        (args.all_allocs, "--all-allocs"),
    ];
    let flags = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag));
    let parsed = Cli::try_parse_from(["floe", group, "status"].into_iter().chain(flags).chain(["--", &id]));
    let command = parsed.map_err(|error| anyhow!("floe {group} status {id}: {error}"))?.command;
    super::run(Cli { global: global.clone(), command })
}

/// Finds the one object with this ID prefix, and returns its CLI command (such as `alloc`) and full ID. Returns `None` if nothing matches,
/// or if a job does: jobs take precedence, and `job status` handles them.
async fn find(client: &ApiClient, prefix: &str) -> anyhow::Result<Option<(&'static str, String)>> {
    let matches = match client.call(Search, &[], &SearchRequest { prefix: prefix.to_owned(), context: "all".to_owned() }).await {
        // Fall back to `job status`: it reports a missing permission itself.
        Err(ApiError::Refused { status: 403 | 501, .. }) => return Ok(None),
        response => response?.value.matches,
    };
    if matches.get("jobs").is_some_and(|jobs| !jobs.is_empty()) {
        return Ok(None);
    }
    let found =
        CONTEXT_COMMANDS.iter().flat_map(|(context, group)| matches.get(*context).into_iter().flatten().map(|id| (*group, id.clone())));
    let mut found: Vec<_> = found.collect();
    if found.iter().any(|(_, id)| id == prefix) {
        found.retain(|(_, id)| id == prefix);
    }
    if found.len() > 1 {
        let lines: Vec<_> = found.iter().map(|(group, id)| format!("  {group} {id}")).collect();
        bail!("{prefix:?} matches several objects; use a longer prefix:\n{}", lines.join("\n"));
    }
    Ok(found.pop())
}
