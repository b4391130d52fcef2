//! `floe job reconcile`: syncs the cluster with a directory of job files.
//!
//! `floe_model::declared` chooses the steps. This module reads the files, queries the cluster, and applies each step with a check on the
//! modify index that it was planned at. One job's failure does not stop the others.

use super::{client, plan, source, wait};
use crate::{
    args::{Global, JobFileArgs, JobReconcileArgs, VariableArgs},
    output::{self, diff},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient, ApiError,
    types::{JobListStub, JobRegisterRequest},
};
use floe_model::{
    JobId, Nanos,
    declared::{Leftovers, Owner, Present, Step, owner_of, steps},
    ids::DEFAULT_NAMESPACE,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

/// Job file extensions.
const ENDINGS: [&str; 4] = ["nix", "hcl", "nomad", "json"];
/// Maximum number of job files in a directory.
const MAX_FILES: usize = 1000;
/// Maximum attempts at a step, which is replanned whenever the job was modified concurrently.
const TRIES: usize = 3;
/// Interval between polls of an agent that has no leader yet.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// The outcome of reconciling one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Came {
    Created,
    Changed,
    Unchanged,
    Pruned,
    Kept,
    Refused,
    Failed,
}

impl Came {
    const ALL: [Came; 7] = [Came::Created, Came::Changed, Came::Unchanged, Came::Pruned, Came::Kept, Came::Refused, Came::Failed];

    fn word(self) -> &'static str {
        match self {
            Came::Created => "created",
            Came::Changed => "changed",
            Came::Unchanged => "unchanged",
            Came::Pruned => "pruned",
            Came::Kept => "kept",
            Came::Refused => "refused",
            Came::Failed => "failed",
        }
    }
}

/// Outcome counts across all jobs, for the summary line and the exit code.
#[derive(Default)]
struct Tally(BTreeMap<Came, usize>);

impl Tally {
    fn say(&mut self, came: Came, what: &str, more: &str) {
        *self.0.entry(came).or_default() += 1;
        let more = if more.is_empty() { String::new() } else { format!(": {more}") };
        output::line(format!("{:<9}  {what}{more}", came.word()));
    }
    fn say_synced(&mut self, file: &Path, differed: anyhow::Result<bool>) {
        let name = file.display().to_string();
        match differed {
            Ok(differed) => self.say(if differed { Came::Changed } else { Came::Unchanged }, &name, ""),
            Err(error) => self.say(Came::Failed, &name, &format!("{error:#}")),
        }
    }

    fn of(&self, came: Came) -> usize {
        self.0.get(&came).copied().unwrap_or(0)
    }
    fn went_wrong(&self) -> bool {
        self.of(Came::Refused) + self.of(Came::Failed) > 0
    }
    fn summary(&self) -> String {
        let said: Vec<String> = Came::ALL.iter().filter(|c| self.of(**c) > 0).map(|c| format!("{} {}", self.of(*c), c.word())).collect();
        if said.is_empty() { "no jobs are declared, and none is owned".to_owned() } else { said.join(", ") }
    }
    fn exit_code(&self, dry_run: bool) -> ExitCode {
        let touched = self.of(Came::Created) + self.of(Came::Changed) + self.of(Came::Pruned);
        match dry_run {
            true if self.went_wrong() => ExitCode::from(plan::UNKNOWN),
            true if touched > 0 => ExitCode::from(1),
            false if self.went_wrong() => ExitCode::FAILURE,
            _ => ExitCode::SUCCESS,
        }
    }
}

/// The declared jobs of one namespace: their order, their file names and sources by ID, and whether every job file could be read.
#[derive(Default)]
struct Folder {
    order: Vec<JobId>,
    jobs: BTreeMap<JobId, (String, source::Source)>,
    is_complete: bool,
}

pub(super) fn command(global: &Global, args: &JobReconcileArgs) -> ExitCode {
    let done = client(global).and_then(|client| wait(reconcile(client, args)));
    done.unwrap_or_else(|error| {
        output::error(&error);
        if args.dry_run { ExitCode::from(plan::UNKNOWN) } else { ExitCode::FAILURE }
    })
}

pub(super) async fn reconcile(client: ApiClient, args: &JobReconcileArgs) -> anyhow::Result<ExitCode> {
    let owner = Owner::new(&args.owner)?;
    let mut tally = Tally::default();
    let chosen = client.namespace().filter(|name| *name != "*");
    let mut folders = read(&args.folder, &owner, chosen.unwrap_or(DEFAULT_NAMESPACE), &mut tally)?;
    let is_complete = !tally.went_wrong();
    wait_for_leader(&client, args.wait).await?;
    for file in &args.node_pool_file {
        tally.say_synced(file, super::tenancy::sync_pools(&client, file, args.dry_run).await);
    }
    for file in &args.namespace_file {
        tally.say_synced(file, super::tenancy::sync_namespace(&client, file, args.dry_run).await);
    }
    // A namespace whose last file was removed still has jobs to prune.
    let query = [("meta", "true".to_owned()), ("namespace", chosen.unwrap_or("*").to_owned())];
    let present: Vec<JobListStub> = client.get("/v1/jobs", &query).await?.value;
    for job in present.iter().filter(|job| job.meta.as_ref().and_then(owner_of) == Some(owner.name())) {
        folders.entry(job.namespace.to_string()).or_default();
    }
    for (namespace, folder) in folders {
        let run = Run { client: client.in_namespace(&namespace), owner: owner.clone(), folder: Folder { is_complete, ..folder }, args };
        match run.steps().await {
            Ok(steps) => {
                for step in steps {
                    run.step(step, &mut tally).await;
                }
            }
            Err(error) => tally.say(Came::Failed, &format!("namespace {namespace}"), &error.to_string()),
        }
    }
    output::line(format!("{}{}", if args.dry_run { "dry run: " } else { "" }, tally.summary()));
    Ok(tally.exit_code(args.dry_run))
}

/// Reads all job files, grouped by namespace. An invalid file is reported and does not stop the others from being read.
fn read(path: &Path, owner: &Owner, default_namespace: &str, tally: &mut Tally) -> anyhow::Result<BTreeMap<String, Folder>> {
    let mut folders: BTreeMap<String, Folder> = BTreeMap::new();
    for file in job_files(path)? {
        let name = file.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
        let variables = VariableArgs { hcl2_strict: true, ..VariableArgs::default() };
        let source = source::read(&JobFileArgs { file, json: false, variables }).and_then(|mut source| {
            owner.mark(&mut source.job)?;
            Ok(source)
        });
        match source {
            Ok(source) => {
                let id = source.job.id.clone();
                let namespace = if source.job.namespace.is_empty() { default_namespace } else { source.job.namespace.as_str() };
                let folder = folders.entry(namespace.to_owned()).or_default();
                folder.order.push(id.clone());
                let twice = folder.jobs.remove(&id).map(|(first, _)| format!("{first}, {name}"));
                folder.jobs.insert(id, (twice.unwrap_or(name), source));
            }
            Err(error) => {
                tally.say(Came::Failed, &name, &format!("{error:#}"));
            }
        }
    }
    Ok(folders)
}

pub(super) fn job_files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let what = || format!("read the directory {}", folder.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(what)? {
        let path = entry.with_context(what)?.path();
        if crate::files::has_extension(&path, &ENDINGS) && !path.is_dir() {
            files.push(path);
        }
        if files.len() > MAX_FILES {
            bail!("{} contains more than {MAX_FILES} job files: split it into directories with separate owners", folder.display());
        }
    }
    files.sort();
    Ok(files)
}

/// Waits until the agent responds and knows a leader.
async fn wait_for_leader(client: &ApiClient, patience: Nanos) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let why = match client.get::<String>("/v1/status/leader", &[]).await {
            Ok(answer) if !answer.value.is_empty() => return Ok(()),
            Ok(_) => "the cluster has no leader".to_owned(),
            Err(error) => error.to_string(),
        };
        if began.elapsed() >= patience.to_std() {
            bail!("{why} (waited for {patience})");
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// The reason why a step was not applied.
enum Undone {
    /// The job was modified concurrently.
    Changed(String),
    /// Any other failure, which is not retried.
    Failed(String),
}

impl From<ApiError> for Undone {
    fn from(error: ApiError) -> Self {
        let words = error.to_string();
        if words.starts_with(super::job::CHANGED) { Undone::Changed(words) } else { Undone::Failed(words) }
    }
}

struct Run<'a> {
    client: ApiClient,
    owner: Owner,
    folder: Folder,
    args: &'a JobReconcileArgs,
}

impl Run<'_> {
    /// Plans the steps from the current cluster state.
    async fn steps(&self) -> Result<Vec<Step>, ApiError> {
        let stubs: Vec<JobListStub> = self.client.get("/v1/jobs", &[("meta", "true".to_owned())]).await?.value;
        let present: Vec<Present> = stubs
            .into_iter()
            // Child jobs are managed by their parents.
            .filter(|job| job.parent_id.is_empty())
            .map(|job| {
                let owner = job.meta.as_ref().and_then(owner_of);
                let is_taken = owner.is_some() && owner == self.args.take_over.as_deref() && self.folder.jobs.contains_key(&job.id);
                let owner = if is_taken { Some(self.owner.name()) } else { owner }.map(str::to_owned);
                Present { id: job.id, index: job.job_modify_index, owner, stop: job.stop }
            })
            .collect();
        // An unreadable file may declare any job, so no job can be assumed to have been removed.
        let leftovers = if self.args.prune && self.folder.is_complete { Leftovers::Prune } else { Leftovers::Keep };
        Ok(steps(&self.owner, &self.folder.order, &present, leftovers))
    }

    /// Applies a step, replanning it after a concurrent modification.
    async fn step(&self, mut step: Step, tally: &mut Tally) {
        let id = step.id().clone();
        let what = self.folder.jobs.get(&id).map_or_else(|| id.to_string(), |(file, _)| format!("{id} ({file})"));
        let mut tries = 1;
        loop {
            let why = match self.try_step(&step).await {
                Ok((came, more)) => return tally.say(came, &what, &more),
                Err(Undone::Changed(_)) if tries < TRIES => match self.steps().await {
                    Ok(all) => {
                        all.into_iter().find(|s| *s.id() == id).map(|next| step = next).ok_or("it was stopped externally".to_owned())
                    }
                    Err(error) => Err(error.to_string()),
                },
                Err(Undone::Changed(why) | Undone::Failed(why)) => Err(why),
            };
            if let Err(why) = why {
                return tally.say(Came::Failed, &what, &why);
            }
            tries += 1;
        }
    }

    async fn try_step(&self, step: &Step) -> Result<(Came, String), Undone> {
        match step {
            Step::Submit { id, index } => self.submit(id, *index).await.map(|came| (came, String::new())),
            Step::Prune { id, index } => self.prune(id, *index).await.map(|came| (came, String::new())),
            Step::Refuse { why, .. } => Ok((Came::Refused, why.clone())),
            Step::Keep { .. } if !self.folder.is_complete => {
                Ok((Came::Kept, "it is no longer declared, unless by a file that could not be read".to_owned()))
            }
            Step::Keep { .. } => Ok((Came::Kept, "it is no longer declared; -prune stops it".to_owned())),
        }
    }

    /// Registers a job if it differs from the cluster's version.
    async fn submit(&self, id: &JobId, index: u64) -> Result<Came, Undone> {
        let Some((_, source)) = self.folder.jobs.get(id) else { return Err(Undone::Failed("its file was removed".to_owned())) };
        let planned = self.client.plan_job(source.job.clone(), true).await?;
        if planned.job_modify_index != index {
            return Err(Undone::Changed(format!("it keeps being modified concurrently (index {})", planned.job_modify_index)));
        }
        planned.warnings.lines().for_each(|w| output::warning(&format!("{id}: {w}")));
        if index != 0 && !plan::differs(&planned) {
            return Ok(Came::Unchanged);
        }
        if let Some(found) = planned.diff.as_ref().filter(|_| self.args.dry_run) {
            output::line(diff::job(found, false));
        } else {
            let submission = Some(source.submission.clone());
            self.register(JobRegisterRequest { job: Some(source.job.clone()), submission, ..by_index(index) }).await?;
        }
        Ok(if index == 0 { Came::Created } else { Came::Changed })
    }

    /// Stops a job by registering it again with `stop` set and an index check. Stopping it by ID could stop a different job that has that
    /// ID by then.
    async fn prune(&self, id: &JobId, index: u64) -> Result<Came, Undone> {
        let mut job = self.client.job(id.as_str()).await?;
        if job.job_modify_index != index {
            return Err(Undone::Changed("it keeps being modified concurrently".to_owned()));
        }
        job.stop = true;
        if !self.args.dry_run {
            self.register(JobRegisterRequest { job: Some(job), ..by_index(index) }).await?;
        }
        Ok(Came::Pruned)
    }

    async fn register(&self, request: JobRegisterRequest) -> Result<(), Undone> {
        Ok(self.client.register_job(&request).await.map(drop)?)
    }
}

/// A register request that is rejected unless the job's modify index is `index`.
fn by_index(index: u64) -> JobRegisterRequest {
    JobRegisterRequest { enforce_index: true, job_modify_index: index, ..JobRegisterRequest::default() }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::fs;

    #[test]
    fn job_files_are_found_by_their_endings_up_to_the_bound() {
        let folder = tempfile::tempdir().unwrap();
        let put = |name: &str| fs::write(folder.path().join(name), "").unwrap();
        ["b.nix", "a.hcl", "c.nomad", "README.md", "nix", "d.json~"].into_iter().for_each(put);
        fs::create_dir(folder.path().join("lib.nix")).unwrap();
        let names = |files: Vec<PathBuf>| files.iter().map(|f| f.file_name().unwrap().to_string_lossy().into_owned()).collect::<Vec<_>>();
        assert_eq!(names(job_files(folder.path()).unwrap()), ["a.hcl", "b.nix", "c.nomad"]);
        (3..MAX_FILES).for_each(|i| put(&format!("{i}.json")));
        assert_eq!(job_files(folder.path()).unwrap().len(), MAX_FILES);
        put("one-more.json");
        assert!(job_files(folder.path()).unwrap_err().to_string().contains("more than 1000 job files"));
    }

    #[test]
    fn the_last_line_and_the_exit_code_sum_up() {
        let tally = |came: &[Came]| Tally(came.iter().map(|c| (*c, 1)).collect());
        let code = |came: &[Came], dry_run| format!("{:?}", tally(came).exit_code(dry_run));
        let expected = |code: u8| format!("{:?}", ExitCode::from(code));
        assert_eq!(tally(&[Came::Kept, Came::Created]).summary(), "1 created, 1 kept");
        assert_eq!(tally(&[]).summary(), "no jobs are declared, and none is owned");
        for quiet in [&[][..], &[Came::Unchanged], &[Came::Kept]] {
            assert_eq!((code(quiet, false), code(quiet, true)), (expected(0), expected(0)));
        }
        for busy in [Came::Created, Came::Changed, Came::Pruned] {
            assert_eq!((code(&[busy], false), code(&[busy], true)), (expected(0), expected(1)));
        }
        for wrong in [Came::Refused, Came::Failed] {
            assert_eq!((code(&[wrong, Came::Created], false), code(&[wrong, Came::Created], true)), (expected(1), expected(255)));
        }
    }
}
