//! `floe console`: opens a console, keeps its lease, runs one command in it and removes it.

use super::exec::{run_session, wants_terminal};
use crate::{
    args::ConsoleArgs,
    commands::{monitor::is_running, reasons, resolve, volume::EXIT_INTERRUPTED},
    output,
};
use anyhow::{Context, anyhow, bail};
use floe_api::{
    ApiClient,
    console::{ConsoleRequest, ConsoleResponse},
    route::endpoint,
};
use floe_model::{AllocId, Nanos, TaskState};
use std::{
    process::ExitCode,
    time::{Duration, Instant},
};
use tokio::signal::unix::{SignalKind, signal};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
const QUERY_WAIT: Nanos = Nanos::from_secs(1);
/// A start that takes longer reports what it waits for.
const QUIET_TIME: Duration = Duration::from_secs(2);
const SHELL: [&str; 3] = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];

pub(crate) async fn console(client: &ApiClient, args: &ConsoleArgs) -> anyhow::Result<ExitCode> {
    let terminal = wants_terminal(&args.talk)?;
    let [group, task] = [&args.group, &args.task].map(|name| name.clone().unwrap_or_default());
    let request = ConsoleRequest { job_id: resolve::job(client, &args.job).await?.into(), group, task };
    if request.job_id != *args.job {
        output::note(&format!("Opening a console of job {:?}", request.job_id));
    }
    let console = client.call(endpoint::OpenConsole, &[], &request).await?.value;
    let mut interrupt = signal(SignalKind::interrupt()).context("watch for Ctrl-C")?;
    let session = async {
        let alloc = wait_for_start(client, &console).await?;
        let command = if args.command.is_empty() { serde_json::to_string(&SHELL)? } else { serde_json::to_string(&args.command)? };
        let streams = client.exec(alloc.as_str(), &[("command", command), ("tty", terminal.to_string())]).await;
        let advice =
            if args.command.is_empty() { "start a shell (if the task has none, name a command after --)" } else { "start the command" };
        run_session(streams.context(advice)?, &args.talk, terminal).await
    };
    let result = tokio::select! {
        result = session => result,
        error = keep_lease(client, console.id.as_str()) => Err(error),
        _ = interrupt.recv() => Ok(ExitCode::from(EXIT_INTERRUPTED)),
    };
    if let Some(error) = client.call(endpoint::CloseConsole(console.id.to_string()), &[], &()).await.err().filter(|e| !e.is_not_found()) {
        output::warning(&format!("the console stays until its lease ends, within a minute: {error}"));
    }
    result
}

/// Returns once the console is gone. Any other failure may pass before the lease ends.
async fn keep_lease(client: &ApiClient, id: &str) -> anyhow::Error {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        if client.call(endpoint::RenewConsole(id.to_owned()), &[], &()).await.is_err_and(|error| error.is_not_found()) {
            return anyhow!("the console was removed");
        }
    }
}

async fn wait_for_start(client: &ApiClient, console: &ConsoleResponse) -> anyhow::Result<AllocId> {
    let mut eval = client.evaluation(console.eval_id.as_str(), 0, QUERY_WAIT).await?;
    while !eval.value.is_terminal() {
        eval = client.evaluation(console.eval_id.as_str(), eval.index, QUERY_WAIT).await?;
    }
    if let Some((group, metric)) = eval.value.failed_tg_allocs.iter().next() {
        let reasons = reasons::unplaced(metric, group, "  ").into_lines().join("\n");
        bail!("the console could not be placed; floe exec enters a running instance instead:\n{reasons}");
    }
    let (started, mut index, mut reported) = (Instant::now(), 0, String::new());
    loop {
        let allocs = client.job_allocations(console.id.as_str(), index, QUERY_WAIT).await?;
        index = allocs.index;
        let Some(alloc) = allocs.value.iter().max_by_key(|alloc| alloc.create_index) else { continue };
        if is_running(alloc) {
            return Ok(alloc.id.clone());
        }
        if alloc.client_status.is_terminal() {
            let reason = alloc.task_states.values().find_map(TaskState::reason).unwrap_or_else(|| alloc.client_description.clone());
            bail!("the console did not start on node {}: {reason}", alloc.node_name);
        }
        let latest = alloc.task_states.values().find_map(|task| task.events.last()).map(|event| &event.display_message);
        if let Some(message) = latest.filter(|message| **message != reported && started.elapsed() > QUIET_TIME) {
            output::note(&format!("Starting on node {}: {message}", alloc.node_name));
            reported.clone_from(message);
        }
    }
}
