//! `floe job reconcile`: syncs the cluster with a directory of job files.
//!
//! `floe_model::declared` chooses the steps. This module reads the files, queries the cluster, and applies each step only if the job's
//! modify index has not changed since planning. One job's failure does not stop the others.

mod apps;
mod outcome;

pub(super) use outcome::{JobDifference, Outcome, OutcomeCounts};

use super::{
    block_on, client,
    generated::Secrets,
    plan,
    source::{self, Role, SharedFiles},
};
use crate::{
    args::{Global, JobReconcileArgs, VariableArgs},
    output::{self, diff},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient, ApiError,
    recovery::RecoveryStatus,
    route::endpoint,
    types::{JobListStub, JobRegisterRequest},
};
use floe_model::{
    JobId, JobKey, Nanos,
    declared::{ExistingJob, Owner, PrunePolicy, Step, owner_of, plan_steps},
    ids::DEFAULT_NAMESPACE,
    service::routes,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

/// Exists while `floe cluster apply` has activated a generation on this host and not yet confirmed it.
pub(super) const TRIAL_MARKER: &str = "/var/lib/floe-apply/trial";
/// Job file extensions.
const EXTENSIONS: [&str; 4] = ["nix", "hcl", "nomad", "json"];
/// Maximum number of job files in a directory.
const MAX_FILES: usize = 1000;
/// Maximum attempts at a step, which is replanned whenever the job was modified concurrently.
const MAX_ATTEMPTS: usize = 3;
/// Interval between polls of an agent that has no leader yet.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between checks for a pending recovery, each of which reads the backup repository.
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Limits a reconciliation, or its output.
#[derive(Default)]
pub(super) struct Scope {
    /// Prints nothing.
    pub(super) is_quiet: bool,
    /// Leaves out all jobs but these, and the apps that they are part of.
    pub(super) only: Option<BTreeSet<JobKey>>,
}

/// The declared jobs of one namespace: their order, their file names and sources by ID, and whether every job file could be read.
#[derive(Default)]
struct DeclaredJobs {
    order: Vec<JobId>,
    jobs: BTreeMap<JobId, (String, source::Source)>,
    is_complete: bool,
}

pub(super) fn command(global: &Global, args: &JobReconcileArgs) -> ExitCode {
    let result = client(global).and_then(|client| block_on(reconcile(client, args)));
    result.unwrap_or_else(|error| {
        output::error(&error);
        if args.dry_run { ExitCode::from(plan::EXIT_ERROR) } else { ExitCode::FAILURE }
    })
}

pub(super) async fn reconcile(client: ApiClient, args: &JobReconcileArgs) -> anyhow::Result<ExitCode> {
    let scope = Scope::default();
    Ok(run(&client, args, &scope).await?.exit_code(args.dry_run))
}

/// The jobs that differ from the directory. Changes and prints nothing.
pub(super) async fn compare(client: &ApiClient, args: &JobReconcileArgs) -> anyhow::Result<OutcomeCounts> {
    let scope = Scope { is_quiet: true, only: None };
    run(client, &JobReconcileArgs { dry_run: true, ..args.clone() }, &scope).await
}

pub(super) async fn run(client: &ApiClient, args: &JobReconcileArgs, scope: &Scope) -> anyhow::Result<OutcomeCounts> {
    let owner = Owner::new(&args.owner)?;
    let mut counts = OutcomeCounts { is_quiet: scope.is_quiet, ..OutcomeCounts::default() };
    let selected_namespace = client.namespace().filter(|name| *name != "*");
    let files = job_files(&args.folder)?;
    let mut shared = SharedFiles::scan(&files);
    let mut namespaces = read(&files, &mut shared, &owner, selected_namespace.unwrap_or(DEFAULT_NAMESPACE), &mut counts);
    let is_complete = !counts.has_errors();
    wait_for_leader(client, args.wait).await?;
    for file in &args.node_pool_file {
        counts.record_sync(file, super::tenancy::sync_pools(client, file, args.dry_run).await);
    }
    for file in &args.namespace_file {
        counts.record_sync(file, super::tenancy::sync_namespace(client, file, args.dry_run).await);
    }
    if !args.dry_run && !namespaces.is_empty() {
        wait_for_recovery(client, args.wait).await?;
    }
    // Also visit every namespace in which the owner has jobs: one whose last file was removed still has jobs to prune.
    let query = [("meta", "true".to_owned()), ("namespace", selected_namespace.unwrap_or("*").to_owned())];
    let existing: Vec<JobListStub> = client.get("/v1/jobs", &query).await?.value;
    for job in existing.iter().filter(|job| job.meta.as_ref().and_then(owner_of) == Some(owner.name())) {
        namespaces.entry(job.namespace.to_string()).or_default();
    }
    let mut runs = Vec::new();
    let mut is_held_back = false;
    for (namespace, declared) in namespaces {
        counts.declared.extend(declared.jobs.values().map(|(_, source)| source.job.clone()));
        let run = Reconciler {
            client: client.in_namespace(&namespace),
            owner: owner.clone(),
            declared: DeclaredJobs { is_complete, ..declared },
            shared: &shared,
            args,
            scope,
        };
        is_held_back |= run.is_held_back().await.with_context(|| format!("list the jobs of namespace {namespace}"))?;
        runs.push((namespace, run));
    }
    // A job that moves into a named app gives up its host name first.
    runs.sort_by_key(|(_, run)| run.named_app().is_some());
    for (namespace, run) in runs {
        match run.steps().await {
            Ok(mut steps) => {
                if is_held_back && run.named_app().is_none() {
                    steps.retain(|step| !matches!(step, Step::Prune { .. }));
                }
                run.apply(steps, &mut counts).await;
            }
            Err(error) => counts.record_error(&format!("namespace {namespace}"), &error.to_string()),
        }
    }
    counts.print(&format!("{}{}", if args.dry_run { "dry run: " } else { "" }, counts.summary()));
    Ok(counts)
}

/// The jobs of a directory, each with the name of its file.
pub(super) fn declared_jobs(folder: &Path, owner: &Owner) -> anyhow::Result<Vec<(String, source::Source)>> {
    let (files, mut counts) = (job_files(folder)?, OutcomeCounts { is_quiet: true, ..OutcomeCounts::default() });
    let namespaces = read(&files, &mut SharedFiles::scan(&files), owner, DEFAULT_NAMESPACE, &mut counts);
    anyhow::ensure!(counts.errors.is_empty(), "{}", counts.errors.join("\n"));
    Ok(namespaces.into_values().flat_map(|declared| declared.jobs.into_values()).collect())
}

/// Reads all job files, grouped by namespace. An invalid file is reported and does not stop the others from being read.
fn read(
    files: &[PathBuf],
    shared: &mut SharedFiles,
    owner: &Owner,
    default_namespace: &str,
    counts: &mut OutcomeCounts,
) -> BTreeMap<String, DeclaredJobs> {
    let mut namespaces: BTreeMap<String, DeclaredJobs> = BTreeMap::new();
    for file in files {
        let name = file.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
        let sources = read_file(file, &name, shared, owner, counts).unwrap_or_else(|error| {
            counts.record_error(&name, &format!("{error:#}"));
            Vec::new()
        });
        for source in sources {
            let id = source.job.id.clone();
            let namespace = if source.job.namespace.is_empty() { default_namespace } else { source.job.namespace.as_str() };
            let declared = namespaces.entry(namespace.to_owned()).or_default();
            declared.order.push(id.clone());
            let both_files = declared.jobs.remove(&id).map(|(first, _)| format!("{first}, {name}"));
            declared.jobs.insert(id, (both_files.unwrap_or_else(|| name.clone()), source));
        }
    }
    namespaces
}

/// Reads the jobs of one file and marks them with their owner. A shared file has none.
fn read_file(
    file: &Path,
    name: &str,
    shared: &mut SharedFiles,
    owner: &Owner,
    counts: &OutcomeCounts,
) -> anyhow::Result<Vec<source::Source>> {
    if let Role::Skipped(reason) = shared.role(file)? {
        counts.print(&format!("{:<9}  {name}: {reason}, and it has no jobs of its own", "skipped"));
        return Ok(Vec::new());
    }
    let mut sources = source::read_without_nix(file, &VariableArgs { hcl2_strict: true, ..VariableArgs::default() })?;
    for source in &mut sources {
        let id = source.job.id.as_str();
        anyhow::ensure!(
            source.job.multiregion.is_none(),
            "job {id:?}: job reconcile manages one region; submit a multiregion job with floe job run"
        );
        owner.mark(&mut source.job)?;
    }
    Ok(sources)
}

pub(super) fn job_files(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let context = || format!("read the directory {}", dir.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).with_context(context)? {
        let path = entry.with_context(context)?.path();
        if crate::files::has_extension(&path, &EXTENSIONS) && !path.is_dir() {
            files.push(path);
        }
        if files.len() > MAX_FILES {
            bail!("{} contains more than {MAX_FILES} job files: split it into directories with separate owners", dir.display());
        }
    }
    files.sort();
    Ok(files)
}

/// Waits until the agent responds and knows a leader.
pub(super) async fn wait_for_leader(client: &ApiClient, timeout: Nanos) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let reason = match client.get::<String>("/v1/status/leader", &[]).await {
            Ok(response) if !response.value.is_empty() => return Ok(()),
            Ok(_) => "the cluster has no leader".to_owned(),
            Err(error) => error.to_string(),
        };
        if started.elapsed() >= timeout.to_std() {
            bail!("{reason} (waited for {timeout})");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the cluster should be recovered before it gets jobs. A token without operator access cannot tell.
pub(super) async fn recovery_status(client: &ApiClient) -> anyhow::Result<RecoveryStatus> {
    match client.call(endpoint::RecoveryStatus, &[], &()).await {
        Err(ApiError::Refused { status: 403, .. }) => Ok(RecoveryStatus::default()),
        response => Ok(response.context("check whether the cluster must be recovered first")?.value),
    }
}

/// The error of jobs that were held back, because they would start on empty volumes.
pub(super) fn held_back(status: &RecoveryStatus) -> anyhow::Error {
    anyhow::anyhow!("no job was submitted to this empty cluster: {}", status.reason)
}

pub(super) async fn wait_for_recovery(client: &ApiClient, timeout: Nanos) -> anyhow::Result<()> {
    let (started, mut reported) = (Instant::now(), String::new());
    loop {
        let (error, interval) = match recovery_status(client).await {
            Ok(status) if !status.is_pending => return Ok(()),
            Ok(status) => (held_back(&status), RECOVERY_POLL_INTERVAL),
            Err(error) => (error, POLL_INTERVAL),
        };
        let Some(left) = timeout.to_std().checked_sub(started.elapsed()) else { return Err(error) };
        if reported != error.to_string() {
            reported = error.to_string();
            output::note(&format!("waiting: {reported}"));
        }
        tokio::time::sleep(interval.min(left)).await;
    }
}

/// The reason why a step was not applied.
enum StepError {
    /// The job was modified concurrently.
    Conflict(String),
    /// Any other failure, which is not retried.
    Failed(String),
}

impl From<ApiError> for StepError {
    fn from(error: ApiError) -> Self {
        let message = error.to_string();
        if message.starts_with(super::job::INDEX_MISMATCH_PREFIX) { StepError::Conflict(message) } else { StepError::Failed(message) }
    }
}

struct Reconciler<'a> {
    client: ApiClient,
    owner: Owner,
    declared: DeclaredJobs,
    shared: &'a SharedFiles,
    args: &'a JobReconcileArgs,
    scope: &'a Scope,
}

impl Reconciler<'_> {
    /// Plans the steps from the current cluster state.
    async fn steps(&self) -> Result<Vec<Step>, ApiError> {
        let stubs: Vec<JobListStub> = self.client.get("/v1/jobs", &[("meta", "true".to_owned())]).await?.value;
        let existing: Vec<ExistingJob> = stubs
            .into_iter()
            // Skip child jobs, which their parents manage.
            .filter(|job| job.parent_id.is_empty())
            .map(|job| {
                let owner = job.meta.as_ref().and_then(owner_of);
                let is_taken_over = owner.is_some() && owner == self.args.take_over.as_deref() && self.declared.jobs.contains_key(&job.id);
                let owner = if is_taken_over { Some(self.owner.name()) } else { owner }.map(str::to_owned);
                ExistingJob { id: job.id, index: job.job_modify_index, owner, stop: job.stop }
            })
            .collect();
        // Prune only if every file was read: an unreadable file may declare any job.
        let prune_policy = if self.args.prune && self.declared.is_complete { PrunePolicy::Prune } else { PrunePolicy::Keep };
        Ok(plan_steps(&self.owner, &self.declared.order, &existing, prune_policy))
    }

    fn key(&self, id: &JobId) -> JobKey {
        JobKey { namespace: self.client.namespace().unwrap_or(DEFAULT_NAMESPACE).into(), id: id.clone() }
    }

    fn is_in_scope(&self, id: &JobId) -> bool {
        self.scope.only.as_ref().is_none_or(|only| only.contains(&self.key(id)))
    }

    fn record(&self, counts: &mut OutcomeCounts, outcome: Outcome, id: &JobId, detail: &str) {
        counts.record(outcome, &self.label(id), detail);
        if !matches!(outcome, Outcome::Unchanged | Outcome::Kept) {
            counts.differences.push(self.difference(outcome, id, detail));
        }
    }

    fn difference(&self, outcome: Outcome, id: &JobId, detail: &str) -> JobDifference {
        let declared = self.declared.jobs.get(id).map(|(_, source)| source.job.clone());
        JobDifference { key: self.key(id), outcome, detail: detail.to_owned(), declared }
    }

    fn label(&self, id: &JobId) -> String {
        self.declared.jobs.get(id).map_or_else(|| id.to_string(), |(file, _)| format!("{id} ({file})"))
    }

    /// Applies a step, replanning it after a concurrent modification.
    async fn step(&self, mut step: Step, counts: &mut OutcomeCounts) {
        let id = step.id().clone();
        if !self.is_in_scope(&id) {
            return;
        }
        let mut attempts = 1;
        loop {
            let reason = match self.try_step(&step).await {
                Ok((outcome, detail)) => return self.record(counts, outcome, &id, &detail),
                Err(StepError::Conflict(_)) if attempts < MAX_ATTEMPTS => match self.steps().await {
                    Ok(all) => {
                        all.into_iter().find(|s| *s.id() == id).map(|next| step = next).ok_or("it was stopped externally".to_owned())
                    }
                    Err(error) => Err(error.to_string()),
                },
                Err(StepError::Conflict(reason) | StepError::Failed(reason)) => Err(reason),
            };
            if let Err(reason) = reason {
                return self.record(counts, Outcome::Failed, &id, &reason);
            }
            attempts += 1;
        }
    }

    async fn try_step(&self, step: &Step) -> Result<(Outcome, String), StepError> {
        match step {
            Step::Submit { id, index } => self.submit(id, *index).await.map(|outcome| (outcome, String::new())),
            Step::Prune { id, index } => match self.shared.skipped_file_defining(id.as_str()) {
                Some(file) => Ok((Outcome::Kept, format!("the skipped file {file} seems to define it: fix that file, or stop the job"))),
                None => self.prune(id, *index).await.map(|outcome| (outcome, String::new())),
            },
            Step::Refuse { reason, .. } => Ok((Outcome::Refused, reason.clone())),
            Step::Keep { .. } if !self.declared.is_complete => {
                Ok((Outcome::Kept, "it is no longer declared, unless by a file that could not be read".to_owned()))
            }
            Step::Keep { .. } => Ok((Outcome::Kept, "it is no longer declared; -prune stops it".to_owned())),
        }
    }

    async fn generate(&self, secrets: &Secrets) -> anyhow::Result<()> {
        if !self.args.dry_run {
            secrets.create().await?.into_iter().filter(|_| !self.scope.is_quiet).for_each(output::line);
        }
        Ok(())
    }

    /// Registers a job if it differs from the cluster's version.
    async fn submit(&self, id: &JobId, index: u64) -> Result<Outcome, StepError> {
        let Some((_, source)) = self.declared.jobs.get(id) else { return Err(StepError::Failed("its file was removed".to_owned())) };
        // Pruning sees one region, so a job that was forwarded to another would never be stopped.
        super::job::ensure_same_region(&self.client, &source.job).await.map_err(|error| StepError::Failed(format!("{error:#}")))?;
        let mut planned = self.client.plan_job(source.job.clone(), true).await?;
        if planned.job_modify_index != index {
            return Err(StepError::Conflict(format!("it keeps being modified concurrently (index {})", planned.job_modify_index)));
        }
        let secrets = Secrets::of(&self.client, [source]);
        if !self.scope.is_quiet {
            planned.warnings.lines().filter(|w| !secrets.explains(w)).for_each(|w| output::warning(&format!("{id}: {w}")));
        }
        self.generate(&secrets).await.map_err(|error| StepError::Failed(format!("{error:#}")))?;
        if index != 0 && !plan::differs(&planned) {
            return Ok(Outcome::Unchanged);
        }
        plan::count_whole_rollouts(&mut planned);
        if !self.args.dry_run {
            let submission = source.submission.clone();
            let request = JobRegisterRequest { job: Some(source.job.clone()), submission, ..request_with_index_check(index) };
            self.client.register_job(&request).await?;
        } else if !self.scope.is_quiet
            && let Some(found) = &planned.diff
        {
            output::line(diff::job(found, source.job.job_type, false));
        }
        Ok(if index == 0 { Outcome::Created } else { Outcome::Changed })
    }

    /// Stops a job by registering it again with `stop` set and an index check. Stopping it by ID could stop a different job that has that
    /// ID by then.
    async fn prune(&self, id: &JobId, index: u64) -> Result<Outcome, StepError> {
        let mut job = self.client.job(id.as_str()).await?;
        if job.job_modify_index != index {
            return Err(StepError::Conflict("it keeps being modified concurrently".to_owned()));
        }
        job.stop = true;
        if !self.args.dry_run {
            let has_hostnames = routes::services(&job).any(|service| !service.hostnames.is_empty());
            let stopped = self.client.register_job(&JobRegisterRequest { job: Some(job), ..request_with_index_check(index) }).await?;
            if has_hostnames && !stopped.eval_id.is_empty() {
                self.wait_for_scheduler(stopped.eval_id.as_str()).await?;
            }
        }
        Ok(Outcome::Pruned)
    }

    /// A stopped job keeps its host names until the scheduler has stopped its allocations. If that takes too long, the job that wants one
    /// of them reports it.
    async fn wait_for_scheduler(&self, eval_id: &str) -> Result<(), ApiError> {
        let started = Instant::now();
        let mut index = 0;
        while started.elapsed() < SCHEDULER_TIMEOUT {
            let response = self.client.evaluation(eval_id, index, super::monitor::QUERY_WAIT).await?;
            if response.value.is_terminal() {
                break;
            }
            index = response.index;
        }
        Ok(())
    }
}

/// A register request that is rejected unless the job's modify index is `index`.
fn request_with_index_check(index: u64) -> JobRegisterRequest {
    JobRegisterRequest { enforce_index: true, job_modify_index: index, ..JobRegisterRequest::default() }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::fs;

    #[test]
    fn job_files_are_found_by_extension_up_to_limit() {
        let dir = tempfile::tempdir().unwrap();
        let put = |name: &str| fs::write(dir.path().join(name), "").unwrap();
        ["b.nix", "a.hcl", "c.nomad", "README.md", "nix", "d.json~"].into_iter().for_each(put);
        fs::create_dir(dir.path().join("lib.nix")).unwrap();
        let names = |files: Vec<PathBuf>| files.iter().map(|f| f.file_name().unwrap().to_string_lossy().into_owned()).collect::<Vec<_>>();
        assert_eq!(names(job_files(dir.path()).unwrap()), ["a.hcl", "b.nix", "c.nomad"]);
        (3..MAX_FILES).for_each(|i| put(&format!("{i}.json")));
        assert_eq!(job_files(dir.path()).unwrap().len(), MAX_FILES);
        put("one-more.json");
        assert!(job_files(dir.path()).unwrap_err().to_string().contains("more than 1000 job files"));
    }
}
