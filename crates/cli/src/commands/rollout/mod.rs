//! Commands that control and inspect the rollout of a registered job.

pub(super) mod deployment;
pub(super) mod eval;
pub(super) mod job;
pub(super) mod restart;

use super::monitor::Monitor;
use crate::{
    args::rollout::FollowArgs,
    output::{self, Progress, View},
};
use floe_api::ApiClient;
use floe_model::EvalId;

/// Monitors the evaluation that a command created.
async fn follow(client: &ApiClient, job: &str, eval: &EvalId, options: FollowArgs) -> anyhow::Result<View> {
    if eval.is_empty() || options.detach {
        return Ok(View::line(format!("Evaluation ID: {eval}")).when(!eval.is_empty()));
    }
    Ok(View::default().exit(Monitor::new(client, job, options.verbose, &mut Progress::new()).follow(eval.as_str()).await?))
}

pub(super) fn confirm(question: &str) -> anyhow::Result<bool> {
    anyhow::ensure!(output::is_terminal(), "{question} Use -yes to confirm without a terminal");
    Ok(output::ask(question)?)
}
