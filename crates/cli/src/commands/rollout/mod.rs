//! Commands that control and inspect the rollout of a registered job.

pub(super) mod deployment;
pub(super) mod eval;
pub(super) mod job;
mod restart;

use super::monitor::{Monitor, Outcome};
use crate::{
    args::rollout::FollowArgs,
    output::{self, Progress, columns},
};
use floe_api::ApiClient;
use floe_model::EvalId;
use std::process::ExitCode;

/// Exit code when a change was accepted but the job failed to start.
const EXIT_NOT_STARTED: u8 = 2;

/// Monitors the evaluation that a command created.
async fn follow(client: &ApiClient, job: &str, eval: &EvalId, options: FollowArgs) -> anyhow::Result<ExitCode> {
    if eval.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    if options.detach {
        output::line(format!("Evaluation ID: {eval}"));
        return Ok(ExitCode::SUCCESS);
    }
    let outcome = Monitor::new(client, job, options.verbose, &mut Progress::new()).follow(eval.as_str()).await?;
    Ok(if outcome == Outcome::Success { ExitCode::SUCCESS } else { ExitCode::from(EXIT_NOT_STARTED) })
}

fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) {
    output::line(columns(&std::iter::once(header.map(output::bold)).chain(rows).map(Vec::from).collect::<Vec<_>>()));
}

fn json(value: &impl serde::Serialize) -> anyhow::Result<ExitCode> {
    output::json(value).map(|()| ExitCode::SUCCESS)
}

fn confirm(question: &str) -> anyhow::Result<bool> {
    anyhow::ensure!(output::is_terminal(), "{question} Use -yes to confirm without a terminal");
    output::raw(format!("{question} [y/N] ").as_bytes());
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}
