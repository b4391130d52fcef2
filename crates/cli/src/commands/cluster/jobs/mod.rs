//! `floe cluster jobs`: submits the jobs that all servers declare, once for each deployment, and notes those that it cannot submit.
//!
//! `floe_control::declarations` decides what counts as a deployment. The leader turns the notes into problems.

pub(super) mod diff;
mod record;

use super::objects::{self, Difference, Objects, ObjectsFile};
use crate::{
    args::{ClusterJobsArgs, JobReconcileArgs},
    commands::reconcile::{self, JobDifference, Outcome, Scope, TRIAL_MARKER},
    output,
};
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError,
    nixos::Systems,
    packages::{MissingPackage, MissingPackagesRequest},
    route::endpoint,
};
use floe_control::declarations::{Record, SUBMIT_COMMAND, Selection, Standing, UnappliedJob};
use floe_model::{Job, JobKey, Nanos, Timestamp, declared::owner_of, release::ReleaseStatus};
use record::Store;
use std::{
    collections::BTreeSet,
    path::Path,
    process::ExitCode,
    time::{Duration, Instant},
};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause between two checks of the nodes, each of which may query binary caches.
const MAX_PACKAGE_INTERVAL: Duration = Duration::from_secs(15);
/// How long a cluster without a leader may delay a switch.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_REASON_CHARS: usize = 400;
const KEEPS_NEWER: &str = "the cluster has newer jobs than this generation, and keeps them";

pub(super) async fn command(client: ApiClient, args: &ClusterJobsArgs) -> anyhow::Result<ExitCode> {
    let jobs = &args.jobs;
    let is_on_trial = Path::new(TRIAL_MARKER).exists();
    let mut systems = Systems::read(Path::new("/"));
    if let Some(system) = &args.explain {
        let system = system.canonicalize().with_context(|| format!("find {}", system.display()))?;
        systems = systems.map(|systems| systems.after_switch_to(system));
    }
    let deploy_time = systems.and_then(|systems| systems.deploy_time());
    let (store, revision) = (Store::new(&client, jobs)?, record::revision(&jobs.folder, args.objects.as_ref())?);
    let objects = args.objects.as_deref().map(objects::read_file).transpose()?.unwrap_or_default();
    let declaration = Declaration { client: &client, jobs, objects, store, revision, deploy_time };
    if jobs.dry_run {
        return Ok(declaration.dry_run(args.force).await.unwrap_or_else(|error| {
            output::error(&error);
            ExitCode::from(crate::commands::plan::EXIT_ERROR)
        }));
    }
    if args.force {
        return declaration.force().await;
    }
    if args.explain.is_some() {
        if !is_on_trial {
            tokio::time::timeout(EXPLAIN_TIMEOUT, declaration.explain()).await.context("the cluster does not respond")??;
        }
    } else if is_on_trial {
        output::line("floe cluster apply is in progress, and submits the jobs when all hosts have their packages");
        // A failed unit would roll the host back.
        if let Err(error) = declaration.leave_to_apply().await {
            output::warning(&format!("the jobs were not compared with the cluster: {error:#}"));
        }
    } else {
        return declaration.converge().await;
    }
    Ok(ExitCode::SUCCESS)
}

fn now() -> Timestamp {
    Timestamp(floe_os::unix_nanos())
}

/// The jobs and objects of this server's system.
struct Declaration<'a> {
    client: &'a ApiClient,
    jobs: &'a JobReconcileArgs,
    objects: ObjectsFile,
    store: Store<'a>,
    revision: String,
    deploy_time: Option<Timestamp>,
}

impl Declaration<'_> {
    fn standing(&self, record: &Record) -> Standing {
        record.standing(&self.revision, self.deploy_time, now())
    }

    fn objects(&self) -> anyhow::Result<Objects> {
        Objects::new(self.client, self.jobs, &self.objects)?.with_secrets(&self.objects, self.deploy_time)
    }

    async fn dry_run(&self, is_forced: bool) -> anyhow::Result<ExitCode> {
        // A token for plans may be unable to read the record.
        if !is_forced && self.store.read().await.is_ok_and(|record| self.standing(&record) == Standing::Older) {
            output::note(&format!("Only -force makes these changes: {KEEPS_NEWER}."));
        }
        let code = reconcile::reconcile(self.client.clone(), self.jobs).await?;
        let differences = self.objects()?.compare().await?;
        differences.iter().for_each(Difference::print);
        Ok(if differences.iter().any(|difference| difference.outcome.is_error()) {
            ExitCode::from(crate::commands::plan::EXIT_ERROR)
        } else if code == ExitCode::SUCCESS && differences.iter().any(|difference| difference.outcome != Outcome::Kept) {
            ExitCode::FAILURE
        } else {
            code
        })
    }

    /// Writes the objects, which the jobs may need. If that fails, the jobs are noted as withheld.
    async fn write_objects(&self, seen: &Record, is_forced: bool) -> anyhow::Result<Objects> {
        let write = async {
            let objects = self.objects()?;
            if !objects.is_empty() {
                // With a variable the cluster would no longer be empty, and could not be recovered.
                reconcile::wait_for_recovery(self.client, self.jobs.wait).await?;
                self.retry(async || objects.write(is_forced).await).await?;
            }
            anyhow::Ok(objects)
        };
        let written = write.await;
        if let Err(error) = &written
            && let Err(unnoted) = self.withhold_all(seen, &format!("The declared secrets and objects were not written: {error:#}")).await
        {
            output::warning(&format!("the jobs were not compared with the cluster: {unnoted:#}"));
        }
        written.context("no job was submitted")
    }

    /// Prunes the objects once the jobs are as declared: until then, an old job may need them.
    async fn prune_objects(&self, objects: &Objects, code: ExitCode) -> anyhow::Result<ExitCode> {
        if self.jobs.prune && code == ExitCode::SUCCESS {
            self.retry(async || objects.prune().await).await?;
        }
        Ok(code)
    }

    async fn explain(&self) -> anyhow::Result<()> {
        match self.standing(&self.store.read().await?) {
            Standing::Current => {}
            Standing::Newer => {
                output::line(
                    "floe: the changed jobs are submitted once their nodes have the packages; this switch does not wait, so check floe problems",
                );
                if let Some(job) = self.awaiting_packages(None).await?.0.first() {
                    output::line(format!("floe: {}", job.reason));
                }
            }
            Standing::Older => output::line(format!("floe: {KEEPS_NEWER}; to submit these, run on this host: {SUBMIT_COMMAND}")),
        }
        Ok(())
    }

    async fn force(&self) -> anyhow::Result<ExitCode> {
        let record = self.retry(async || self.store.read().await).await?;
        // The operator who could run the recovery is waiting for `floe cluster apply`. Any other reason is waited for.
        if let Some(status) = reconcile::recovery_status(self.client).await.ok().filter(|status| status.is_foreign) {
            return Err(reconcile::held_back(&status));
        }
        let objects = self.write_objects(&record, true).await?;
        self.prune_objects(&objects, self.submit(&Scope::default(), now()).await?).await
    }

    async fn leave_to_apply(&self) -> anyhow::Result<()> {
        let record = self.retry(async || self.store.read().await).await?;
        if record.is_current(&self.revision) {
            return self.withhold(&record, Vec::new()).await;
        }
        self.withhold_all(&record, "floe cluster apply has switched a server, and has not reached its last step.").await
    }

    async fn converge(&self) -> anyhow::Result<ExitCode> {
        let record = self.retry(async || self.store.read().await).await?;
        if self.standing(&record) == Standing::Older {
            return self.keep_newer(&record).await;
        }
        let objects = self.write_objects(&record, false).await?;
        match self.converge_jobs().await? {
            Some(code) => self.prune_objects(&objects, code).await,
            None => self.keep_newer(&self.retry(async || self.store.read().await).await?).await,
        }
    }

    async fn keep_newer(&self, record: &Record) -> anyhow::Result<ExitCode> {
        output::line(format!("{KEEPS_NEWER}; to submit these: {SUBMIT_COMMAND}"));
        self.withhold_all(record, "A server runs a generation from before the last submission, which leaves jobs alone.").await?;
        Ok(ExitCode::SUCCESS)
    }

    /// Returns `None` if a later deployment came first.
    async fn converge_jobs(&self) -> anyhow::Result<Option<ExitCode>> {
        let mut pause = RETRY_INTERVAL;
        let mut reported = Vec::new();
        let mut last_blocked = Instant::now();
        loop {
            let record = self.retry(async || self.store.read().await).await?;
            let only = match record.selection(self.standing(&record)) {
                Selection::None => return Ok(None),
                Selection::Unfinished => Some(self.retry(async || self.unfinished(&record).await).await?),
                Selection::Redeclared => Some(self.retry(async || self.redeclared(&record).await).await?),
                Selection::All => None,
            };
            let is_current = record.is_current(&self.revision);
            if is_current && only.as_ref().is_some_and(BTreeSet::is_empty) {
                output::line("the cluster has these jobs already");
                return self.withhold(&record, Vec::new()).await.map(|()| Some(ExitCode::SUCCESS));
            }
            let (waiting, missing) = match self.jobs.wait {
                Nanos::ZERO => Default::default(),
                _ => self.retry(async || self.awaiting_packages(only.as_ref()).await).await?,
            };
            let is_blocked = missing.iter().any(|package| !package.is_spare);
            if is_blocked {
                last_blocked = Instant::now();
            }
            // The operator may never switch a host that the jobs can do without.
            if waiting.is_empty() || (!is_blocked && last_blocked.elapsed() >= self.jobs.wait.to_std()) {
                let time = if is_current { record.deploy_time } else { self.deploy_time.unwrap_or_else(now) };
                return self.submit(&Scope { only, is_quiet: false }, time).await.map(Some);
            }
            if waiting != reported {
                waiting.iter().for_each(|job| output::line(format!("waiting    {}: {}", job.id, job.reason)));
                reported.clone_from(&waiting);
            }
            self.withhold(&record, waiting).await?;
            tokio::time::sleep(pause).await;
            pause = MAX_PACKAGE_INTERVAL.min(pause + RETRY_INTERVAL);
        }
    }

    async fn submit(&self, scope: &Scope, time: Timestamp) -> anyhow::Result<ExitCode> {
        let report = reconcile::run(self.client, self.jobs, scope).await?;
        // Without a record, the next attempt covers all jobs again.
        if report.errors.is_empty() {
            let mut refused = Vec::new();
            // A failed release has its own problem, with another command.
            for difference in report.differences.iter().filter(|job| job.outcome.is_error() && !report.unrepeated.contains(&job.key)) {
                refused.push(self.note(difference, &difference.detail).await?);
            }
            let change = |record: &mut Record| {
                record.deploy(&self.revision, time, refused.clone());
                record.job_digests = report.declared.iter().map(record::job_digest).collect();
            };
            self.retry(async || self.store.update(change).await).await?;
        }
        Ok(report.exit_code(false))
    }

    /// The jobs whose declaration has changed since the last deployment, and those that it left unfinished.
    async fn redeclared(&self, last: &Record) -> anyhow::Result<BTreeSet<JobKey>> {
        let report = reconcile::compare(self.client, self.jobs).await?;
        anyhow::ensure!(report.errors.is_empty(), "{}", report.errors.join("; "));
        let is_changed = |job: &JobDifference| job.declared.as_ref().is_none_or(|job| !last.job_digests.contains(&record::job_digest(job)));
        let mut keys = self.unfinished(last).await?;
        keys.extend(report.differences.into_iter().filter(is_changed).map(|job| job.key));
        Ok(keys)
    }

    /// The jobs of the current revision that can be submitted again without undoing a manual change.
    async fn unfinished(&self, record: &Record) -> anyhow::Result<BTreeSet<JobKey>> {
        let mut keys = BTreeSet::new();
        for noted in &record.notes.refused {
            let stored = self.stored(&noted.key()).await?;
            if stored.is_none_or(|job| job.job_modify_index == noted.index || owner_of(&job.meta) != Some(&self.jobs.owner)) {
                keys.insert(noted.key());
            }
        }
        let releases = self.client.in_namespace("*").call(endpoint::Releases, &[], &()).await?.value;
        let latest = releases.iter().filter(|release| crate::commands::release::is_latest(release, &releases));
        let failed = latest.filter(|release| release.status == ReleaseStatus::Failed && release.person == self.jobs.owner);
        let in_failed: BTreeSet<_> = failed.flat_map(|release| release.jobs.iter().map(|job| release.job_key(&job.id))).collect();
        if !in_failed.is_empty() {
            // The servers refuse to repeat a failed release, unless its migration never started.
            let repeatable =
                reconcile::compare(self.client, self.jobs).await?.differences.into_iter().filter(|job| !job.outcome.is_error());
            keys.extend(repeatable.map(|job| job.key).filter(|key| in_failed.contains(key)));
        }
        Ok(keys)
    }

    /// The changed jobs, if a node lacks the packages of one, and those packages.
    async fn awaiting_packages(&self, only: Option<&BTreeSet<JobKey>>) -> anyhow::Result<(Vec<UnappliedJob>, Vec<MissingPackage>)> {
        let mut changed = reconcile::compare(self.client, self.jobs).await?.differences;
        changed.retain(|job| only.is_none_or(|only| only.contains(&job.key)));
        let mut missing = Vec::new();
        for job in changed.iter().filter_map(|job| job.declared.clone()) {
            let mut request = MissingPackagesRequest::default();
            request.jobs.push(job);
            match self.client.call(endpoint::MissingPackages, &[], &request).await {
                Err(error @ ApiError::Refused { status: 403 | 404 | 501, .. }) => {
                    output::warning(&format!("cannot check whether the nodes have the packages: {error}"));
                    break;
                }
                response => missing.extend(response?.value),
            }
        }
        let Some(MissingPackage { job_id, node_name, path, error, .. }) = missing.first() else { return Ok((Vec::new(), missing)) };
        let nodes = Vec::from_iter(missing.iter().map(|package| package.node_name.as_str()).collect::<BTreeSet<_>>()).join(", ");
        let example =
            if error.is_empty() { format!("Job {job_id:?} needs {path}") } else { format!("{node_name} cannot be checked: {error}") };
        let reason = format!("The jobs wait until these nodes are switched and have their packages: {nodes}. {example}");
        Ok((self.notes(&changed, &reason).await?, missing))
    }

    async fn withhold_all(&self, seen: &Record, reason: &str) -> anyhow::Result<()> {
        let mut differences = self.retry(async || reconcile::compare(self.client, self.jobs).await).await?.differences;
        if seen.revisions.contains(&self.revision) {
            differences.retain(|job| !may_be_collected(job));
        }
        let mut notes = self.notes(&differences, reason).await?;
        let is_older = self.standing(seen) == Standing::Older && !Path::new(TRIAL_MARKER).exists();
        notes.iter_mut().for_each(|note| note.is_older = is_older);
        self.withhold(seen, notes).await
    }

    /// Replaces this server's notes, unless there has been a deployment since `seen` was read.
    async fn withhold(&self, seen: &Record, jobs: Vec<UnappliedJob>) -> anyhow::Result<()> {
        let write = async || {
            // With a variable the cluster would no longer be empty, and its jobs would start without their data.
            if seen.revisions.is_empty() && reconcile::recovery_status(self.client).await?.is_pending {
                return Ok(());
            }
            let member = self.client.agent_self().await?.member;
            let suffix = member.tags.get("region").map(|region| format!(".{region}")).unwrap_or_default();
            let server = member.name.strip_suffix(&suffix).unwrap_or(&member.name);
            let change = |record: &mut Record| {
                record.notes.withheld.remove(server);
                if !jobs.is_empty() && record.revisions == seen.revisions {
                    record.notes.withheld.insert(server.to_owned(), jobs.clone());
                }
            };
            self.store.update(change).await
        };
        self.retry(write).await
    }

    async fn notes(&self, differences: &[JobDifference], reason: &str) -> anyhow::Result<Vec<UnappliedJob>> {
        let mut notes = Vec::new();
        for difference in differences {
            notes.push(self.note(difference, reason).await?);
        }
        Ok(notes)
    }

    async fn note(&self, JobDifference { key, declared, .. }: &JobDifference, reason: &str) -> anyhow::Result<UnappliedJob> {
        Ok(UnappliedJob {
            namespace: key.namespace.clone(),
            id: key.id.clone(),
            index: self.retry(async || self.stored(key).await).await?.map_or(0, |job| job.job_modify_index),
            is_removed: declared.is_none(),
            is_older: false,
            reason: reason.chars().take(MAX_REASON_CHARS).collect(),
        })
    }

    async fn stored(&self, key: &JobKey) -> anyhow::Result<Option<Job>> {
        match self.client.in_namespace(key.namespace.as_str()).job(key.id.as_str()).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// Retries for as long as `-wait` allows: a new cluster has no leader or root key at first.
    async fn retry<T>(&self, attempt: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let started = Instant::now();
        loop {
            match attempt().await {
                Err(error) if !error.is::<objects::Refusal>() && started.elapsed() < self.jobs.wait.to_std() => {
                    tokio::time::sleep(RETRY_INTERVAL).await
                }
                result => return result,
            }
        }
    }
}

/// Whether the job is missing, as it would be after it has ended and was garbage-collected.
fn may_be_collected(job: &JobDifference) -> bool {
    job.outcome == Outcome::Created && job.declared.as_ref().is_some_and(|job| job.runs_once() || job.stop)
}
