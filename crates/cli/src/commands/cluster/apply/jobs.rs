//! Submits the declared jobs, and follows their releases and deployments to the end.

use super::{Apply, POLL_INTERVAL, health::ServiceHealth, run::StepRunner};
use crate::{
    commands::{
        cluster::remote::{ClusterView, Remote},
        reconcile::Outcome,
        release::is_latest,
    },
    output,
};
use anyhow::{Context, anyhow, bail, ensure};
use floe_model::{
    Deployment, JobId, Namespace,
    declared::{MAX_OWNER_BYTES, owner_of},
    deployment::DeploymentStatus,
    release::{Release, ReleaseStatus, StepStatus},
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// How long the output of a release may lag behind its end.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(15);

impl Apply<'_> {
    /// Must match the owner name in nix/lib/cluster.nix.
    fn jobs_owner(&self) -> String {
        format!("cluster.{}", self.project.declared.cluster.name).chars().take(MAX_OWNER_BYTES).collect()
    }

    fn is_declared(&self, view: &ClusterView, namespace: &Namespace, id: &JobId) -> bool {
        let job = view.jobs.iter().find(|job| job.namespace == *namespace && job.id == *id && !job.stop);
        job.and_then(|job| owner_of(job.meta.as_ref()?)) == Some(&self.jobs_owner())
    }

    /// Runs `floe cluster jobs` on a server. Returns whether it succeeded, and its output.
    fn run_jobs(&self, flag: &str) -> anyhow::Result<(bool, String)> {
        let commit = crate::commands::origin::commit(&self.project.flake.join("flake.nix"));
        let text = self.api.try_servers(|host| Remote(host).run(&["cluster_jobs", flag, &commit])).context("submit the declared jobs")?;
        let (output, code) = text.trim_end().rsplit_once('\n').unwrap_or(("", text.trim_end()));
        Ok((code == "0", output.to_owned()))
    }

    /// The releases and deployments of the declared jobs.
    fn rollouts(&self) -> anyhow::Result<(Vec<Release>, Vec<Deployment>)> {
        let (mut releases, mut deployments) = self.api.rollouts()?;
        let view = self.api.view()?;
        releases.retain(|release| {
            release.person == self.jobs_owner() || release.jobs.iter().any(|job| self.is_declared(&view, &release.namespace, &job.id))
        });
        deployments.retain(|deployment| self.is_declared(&view, &deployment.namespace, &deployment.job_id));
        Ok((releases, deployments))
    }

    /// Warns as `floe deploy` does of backups that would not hold a job's data.
    fn probe_backups(&self) -> anyhow::Result<()> {
        let view = self.api.view()?;
        let declared = view.jobs.iter().filter(|job| self.is_declared(&view, &job.namespace, &job.id));
        for namespace in declared.map(|job| &job.namespace).collect::<BTreeSet<_>>() {
            self.api.probe_backups(namespace)?.iter().for_each(|warning| output::warning(&format!("namespace {namespace}: {warning}")));
        }
        Ok(())
    }

    /// Whether a job differs from its declaration, or an earlier run left a rollout that has not brought it up.
    pub(super) fn has_unfinished_jobs(&self) -> anyhow::Result<bool> {
        if !self.run_jobs("-dry-run")?.0 {
            return Ok(true);
        }
        let (releases, deployments) = self.rollouts()?;
        if releases.iter().any(Release::is_running) {
            return Ok(true);
        }
        let is_in_doubt = releases.iter().any(|release| release.status != ReleaseStatus::Successful && is_latest(release, &releases))
            || deployments.iter().any(|deployment| deployment.is_active() || deployment.status == DeploymentStatus::Failed);
        Ok(is_in_doubt && ServiceHealth::declared_by(&self.api.view()?, &self.jobs_owner()).incomplete().is_some())
    }
}

impl StepRunner<'_> {
    pub(super) fn submit_jobs(&self) -> anyhow::Result<()> {
        let apply = self.apply;
        let (old_releases, old_deployments) = self.retry(self.timeout(), || apply.api.rollouts())?;
        let (is_submitted, output) = apply.run_jobs("-force")?;
        ensure!(is_submitted, "the hosts are up to date, but the declared jobs were not all accepted:\n{output}");
        // Among them are the objects that were pruned or kept.
        let mut changes: Vec<_> = output.lines().filter(|line| !line.starts_with(Outcome::Unchanged.as_str())).collect();
        let last = changes.pop().unwrap_or_default();
        changes.iter().for_each(|line| apply.report.output(line));
        apply.report.waiting(last);

        let mut errors = Vec::new();
        for release in self.retry(self.timeout(), || apply.rollouts())?.0.iter().rev() {
            let had_ended = old_releases.iter().any(|old| old.key() == release.key() && !old.is_running());
            if !had_ended && release.status != ReleaseStatus::Superseded {
                errors.extend(self.follow(release).err().map(|error| format!("{error:#}")));
            }
        }
        ensure!(errors.is_empty(), "the hosts are up to date, but {}", errors.join("; and "));

        let owner = apply.jobs_owner();
        let are_healthy =
            || ServiceHealth::declared_by(&apply.api.view()?, &owner).incomplete().map_or(Ok(()), |problem| Err(anyhow!(problem)));
        self.retry(self.timeout(), self.require_stable(are_healthy)).map_err(|error| {
            anyhow!("the hosts are up to date and the jobs are submitted, but {error:#}: see floe job status on a server")
        })?;
        // After `auto_revert`, it is the old version that is healthy.
        for deployment in self.retry(self.timeout(), || apply.rollouts())?.1 {
            ensure!(
                deployment.status != DeploymentStatus::Failed || old_deployments.iter().any(|old| old.id == deployment.id),
                "the hosts are up to date, but the deployment of job {:?} failed: {}",
                deployment.job_id,
                deployment.status_description
            );
        }
        if let Err(error) = apply.probe_backups() {
            output::warning(&format!("the backups of the declared jobs were not probed: {error:#}"));
        }
        Ok(())
    }

    /// Shows a release's output until it ends. `-timeout` does not run during a migration, which has its own limit.
    fn follow(&self, release: &Release) -> anyhow::Result<()> {
        let Apply { api, report, .. } = self.apply;
        let name = format!("release {} of app {:?}", release.number, release.app);
        let operation = ["follow_release", release.namespace.as_str(), &release.number.to_string(), &release.app];
        let start = || api.try_servers(|host| Remote(host).stream(&operation));
        let mut output = start()?;
        let mut deadline = Instant::now() + self.timeout();
        let mut has_given_up = false;
        loop {
            let is_open = output.read_for(POLL_INTERVAL, |line| report.output(line));
            let current = self.retry(self.timeout(), || api.release(release))?;
            // The command on the server ends early if a job stays unplaced, or the connection breaks.
            has_given_up |= !is_open && current.is_running();
            if has_given_up && current.jobs.iter().all(|job| job.status != StepStatus::Unplaced) {
                output = start()?;
                has_given_up = false;
            }
            if !current.is_running() {
                output.read_for(OUTPUT_TIMEOUT, |line| report.output(line));
                return match current.status {
                    ReleaseStatus::Successful => Ok(()),
                    ReleaseStatus::Failed => bail!(
                        "{name} failed: {}. Correct the jobs, or repeat it with: floe releases retry -namespace {} {}",
                        current.description,
                        current.namespace,
                        current.app
                    ),
                    status => bail!("{name} was {status}"),
                };
            }
            if current.jobs.iter().any(|job| job.is_migration() && job.status == StepStatus::Running) {
                deadline = Instant::now() + self.timeout();
            }
            ensure!(Instant::now() < deadline, "{name} has not ended within -timeout: the servers go on, and another apply follows it");
            if !is_open {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }
}
