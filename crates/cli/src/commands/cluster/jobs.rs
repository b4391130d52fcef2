//! `floe cluster jobs`: reconciles the jobs that all servers declare, unless that would undo a newer deployment.
//!
//! A revision is a digest of the job files. The cluster stores the revisions that it has applied. A server that boots an older NixOS
//! generation finds its revision among them and does nothing.

use crate::{
    args::{ClusterJobsArgs, JobReconcileArgs},
    commands::reconcile,
    output,
};
use anyhow::Context;
use floe_api::{ApiClient, nixos::Systems, types::Variable};
use floe_model::{StringMap, declared::Owner};
use floe_pki::Fingerprint;
use std::{
    path::Path,
    process::ExitCode,
    time::{Duration, Instant},
};

/// File that exists while `floe cluster apply` has activated a generation on this host and not yet confirmed it.
const TRIAL_MARKER: &str = "/var/lib/floe-apply/trial";
/// Maximum number of stored revisions.
const MAX_REVISIONS: usize = 1000;
/// The variable item that lists the revisions, oldest first.
const REVISIONS_ITEM: &str = "revisions";
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn command(client: ApiClient, args: &ClusterJobsArgs) -> anyhow::Result<ExitCode> {
    let jobs = &args.jobs;
    let path = format!("floe/declared-jobs/{}", Owner::new(&jobs.owner)?.name().replace('.', "~"));
    if !args.force && !jobs.dry_run && Path::new(TRIAL_MARKER).exists() {
        output::line("floe cluster apply is in progress, and submits the jobs when all hosts have their packages");
        return Ok(ExitCode::SUCCESS);
    }
    let revision = revision(jobs)?;
    let history = retry(jobs, async || read_history(&client, &path).await).await?;
    let is_deployment = || Systems::read(Path::new("/")).is_some_and(|systems| systems.is_newly_switched());
    if !args.force && !jobs.dry_run && history.0.contains(&revision) && !is_deployment() {
        let is_current = history.0.last() == Some(&revision);
        output::line(if is_current {
            "the cluster has these jobs already"
        } else {
            "the cluster has newer jobs than this generation, and keeps them"
        });
        return Ok(ExitCode::SUCCESS);
    }
    // The operator who could run the recovery is waiting for `floe cluster apply`. Any other reason is left to the wait below.
    if args.force
        && let Some(status) = reconcile::recovery_status(&client).await.ok().filter(|status| status.is_foreign)
    {
        return Err(reconcile::held_back(&status));
    }
    let code = reconcile::reconcile(client.clone(), jobs).await?;
    // Record the revision only on success: after a failure, the systemd unit retries and must not find it recorded. The exception is `floe
    // cluster apply` (-force), which does not retry and has already changed some jobs.
    if !jobs.dry_run && (code == ExitCode::SUCCESS || args.force) {
        retry(jobs, async || record(&client, &path, &revision).await).await.context("record the revision of the jobs")?;
    }
    Ok(code)
}

/// A digest of the job files.
fn revision(jobs: &JobReconcileArgs) -> anyhow::Result<String> {
    let digest = |file: &std::path::PathBuf| {
        std::fs::read(file).map(|bytes| Fingerprint::of(&bytes).to_string()).with_context(|| format!("read {}", file.display()))
    };
    let digests = reconcile::job_files(&jobs.folder)?.iter().map(digest).collect::<anyhow::Result<String>>()?;
    Ok(Fingerprint::of(digests.as_bytes()).to_string().chars().take(16).collect())
}

/// Returns the stored revisions and their variable's modify index.
async fn read_history(client: &ApiClient, path: &str) -> anyhow::Result<(Vec<String>, u64)> {
    match client.variable(path).await {
        Ok(found) => Ok((
            found.items.get(REVISIONS_ITEM).into_iter().flat_map(|list| list.split(' ')).map(str::to_owned).collect(),
            found.modify_index,
        )),
        Err(error) if error.is_not_found() => Ok((Vec::new(), 0)),
        Err(error) => Err(error.into()),
    }
}

async fn record(client: &ApiClient, path: &str, revision: &str) -> anyhow::Result<()> {
    let (revisions, index) = read_history(client, path).await?;
    let kept = push_revision(revisions, revision);
    let variable =
        Variable { path: path.to_owned(), items: StringMap::from([(REVISIONS_ITEM.to_owned(), kept.join(" "))]), ..Variable::default() };
    Ok(client.put_variable(&variable, Some(index)).await.map(drop)?)
}

fn push_revision(mut revisions: Vec<String>, revision: &str) -> Vec<String> {
    revisions.retain(|known| known != revision);
    revisions.push(revision.to_owned());
    revisions.split_off(revisions.len().saturating_sub(MAX_REVISIONS))
}

/// Retries for as long as `-wait` allows: a new cluster has no leader or root key at first, and its servers all write at once.
async fn retry<T>(jobs: &JobReconcileArgs, attempt: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < jobs.wait.to_std() => tokio::time::sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_revision_is_dropped_at_limit() {
        let full: Vec<String> = (0..MAX_REVISIONS).map(|n| n.to_string()).collect();
        let ends = |list: Vec<String>| format!("{} {:?} {:?}", list.len(), list.first(), list.last());
        assert_eq!(ends(push_revision(full.clone(), "5")), r#"1000 Some("0") Some("5")"#);
        assert_eq!(ends(push_revision(full, "new")), r#"1000 Some("1") Some("new")"#);
    }
}
