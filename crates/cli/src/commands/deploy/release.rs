//! Plans and starts the release of a file's jobs.

use crate::{
    args::{Global, deploy::DeployArgs},
    commands::{
        generated::Secrets,
        job::{image_hints, warn_of_own_region},
        origin,
        outage::patiently,
        plan,
        release::{self, Detail},
        scope::Query,
        short_form,
        source::{Source, job_client},
        staging, unreachable, volume,
    },
    output,
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient, ApiError,
    releases::{MAX_RELEASE_JOBS, ReleaseRequest, ReleaseResponse},
    route::endpoint,
    types::JobPlanResponse,
};
use floe_model::{
    Job, JobId, Task, container::image_setting, diff::DiffType, ids::DEFAULT_NAMESPACE, phrase::Phrase, release::Release,
    resources::DEFAULT_MEMORY_MB, secret::UNUSABLE, upload::UploadRef,
};
use std::{collections::VecDeque, path::Path, process::ExitCode, time::Duration};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn request(sources: &[Source], left_out: Vec<JobId>, file: &Path, args: &DeployArgs) -> ReleaseRequest {
    ReleaseRequest {
        app: sources.first().and_then(|source| source.app.clone()).or_else(|| args.app.clone()).unwrap_or_default(),
        jobs: sources.iter().map(|source| source.job.clone()).collect(),
        submission: sources.first().and_then(|source| source.submission.clone()),
        commit: origin::commit(file),
        person: origin::person(),
        preserve_counts: args.preserve_counts,
        prune: args.prune,
        keep: left_out,
        backup: args.backup,
        migrate: args.migrate,
        no_retry: false,
    }
}

/// The jobs of each namespace and region with its client, in the order of the jobs. Each makes one release.
fn by_place(client: &ApiClient, sources: Vec<Source>) -> Vec<(ApiClient, Vec<Source>)> {
    let place = |client: &ApiClient| (client.namespace().unwrap_or(DEFAULT_NAMESPACE).to_owned(), client.region().map(str::to_owned));
    let mut groups = Vec::<(ApiClient, Vec<Source>)>::new();
    for source in sources {
        let own = job_client(client, &source.job);
        match groups.iter_mut().find(|(other, _)| place(other) == place(&own)) {
            Some((_, group)) => group.push(source),
            None => groups.push((own, vec![source])),
        }
    }
    groups
}

fn images(sources: &[Source]) -> impl Iterator<Item = &str> {
    sources.iter().flat_map(|source| &source.job.task_groups).flat_map(|group| &group.tasks).filter_map(|task| image_setting(task, "image"))
}

fn is_pushed(image: &str) -> bool {
    UploadRef::image(image).is_some()
}

/// Under Docker a container has no limit, so nobody expects this one.
fn name_default_limits<'j>(jobs: impl Iterator<Item = &'j Job>) {
    let is_unstated = |task: &Task| {
        task.resources.as_ref().is_none_or(|own| own.memory_mb.is_none() && own.memory_max_mb.is_none())
            && !task.config.contains_key("memory_hard_limit")
    };
    let tasks = jobs.flat_map(|job| job.task_groups.iter().flat_map(|group| &group.tasks).map(move |task| (job, task)));
    let names: Vec<_> = tasks.filter(|(_, task)| is_unstated(task)).map(|(job, task)| format!("{}/{}", job.id, task.name)).collect();
    if !names.is_empty() {
        output::note(&format!(
            "These tasks state no resources.memory, so they are killed above {DEFAULT_MEMORY_MB} MiB: {}",
            names.join(", ")
        ));
    }
}

/// One deploy, of job files or of a Compose project.
pub(super) struct Deploy<'a> {
    pub(super) global: &'a Global,
    pub(super) client: &'a ApiClient,
    pub(super) query: &'a Query,
    pub(super) args: &'a DeployArgs,
    /// The missing variables that the user was told of.
    pub(super) missing: Vec<String>,
    pub(super) secrets: Option<&'a Secrets>,
}

impl Deploy<'_> {
    /// Plans the releases of jobs that are built and uploaded, and then starts and follows each in turn. A refusal changes nothing.
    pub(super) async fn run(&self, mut sources: Vec<Source>, request: &dyn Fn(&[Source]) -> ReleaseRequest) -> anyhow::Result<ExitCode> {
        let own = sources.first().map_or_else(|| self.client.clone(), |first| job_client(self.client, &first.job));
        if !self.args.dry_run {
            staging::copy_images(self.global, &own, &sources).await?;
        }
        let guarded = staging::guard(self.global, &own, &mut sources, self.args.from.is_some()).await?;
        let steps = self.steps(&sources);
        let groups = by_place(self.client, sources);
        ensure!(
            groups.len() == 1 || steps.is_empty(),
            "-upgrade, -from and upgrade_from need a file with one namespace: split it, or select one namespace's jobs with -job"
        );
        let query = [self.query.as_slice(), &steps].concat();
        let mut plans = VecDeque::new();
        for (client, sources) in &groups {
            let request = request(sources);
            ensure!(
                sources.len() <= MAX_RELEASE_JOBS && serde_json::to_vec(&request)?.len() <= floe_api::MAX_JOB_BODY_BYTES,
                "the file is too large for a release, which takes {MAX_RELEASE_JOBS} jobs and {}: split it, or use floe job run",
                output::bytes(floe_api::MAX_JOB_BODY_BYTES as u64)
            );
            let planned = client.call(endpoint::PlanRelease, &query, &request).await.map_err(|error| renamed(error, sources))?.value;
            plans.push_back((client, sources, request, planned));
        }
        guarded.explain();
        while let Some((client, sources, request, planned)) = plans.pop_front() {
            let code = self.release(client, sources, (&request, &query), &planned, &guarded).await?;
            if code != ExitCode::SUCCESS {
                for (client, ..) in &plans {
                    output::line(format!("Not deployed: the jobs of namespace {:?}", client.namespace().unwrap_or(DEFAULT_NAMESPACE)));
                }
                return Ok(code);
            }
            if !self.args.dry_run && !self.args.detach {
                volume::probe_backups(self.client, sources.iter().map(|source| &source.job)).await;
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    /// The query that asks for the release's data steps.
    fn steps(&self, sources: &[Source]) -> Query {
        let flags = [("create_volumes", self.global.stage.is_some()), ("ignore_errors", self.args.ignore_errors)];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (name, true.to_string()));
        let values = [("upgrade", &self.args.upgrade), ("from", &self.args.from), ("at", &self.args.at)]
            .into_iter()
            .filter_map(|(name, value)| Some((name, value.clone()?)));
        let queues = staging::queue_volumes(sources).into_iter().filter(|_| self.global.stage.is_some() && self.args.from.is_some());
        values.chain(flags).chain(queues.map(|name| ("skip", name))).collect()
    }

    async fn release(
        &self,
        client: &ApiClient,
        sources: &[Source],
        (request, query): (&ReleaseRequest, &Query),
        planned: &ReleaseResponse,
        guarded: &staging::Guarded,
    ) -> anyhow::Result<ExitCode> {
        let args = self.args;
        let mut shown = planned.clone();
        if !args.verbose {
            short_form::rename_plans(&mut shown, sources);
        }
        self.show(client, sources, &shown).await?;
        if args.dry_run {
            return Ok(ExitCode::SUCCESS);
        }
        let started = guarded.around(client, start(client, request, query, planned)).await?;
        let mut report = release::Report::default();
        let release = release::await_data(client, started, &mut report).await?;
        let unchanged: Vec<_> =
            planned.plans.iter().filter(|(_, plan)| !plan::has_changes(plan)).map(|(id, _)| id.as_str().into()).collect();
        let detail = if args.verbose { Detail::Verbose } else { Detail::Brief };
        Ok(if args.detach {
            release::way_back(client, &release).await.into_iter().for_each(output::line);
            release::detached(client, &release).finish()
        } else {
            release::follow(client, release, detail, &unchanged, report).await?
        })
    }

    /// Prints a plan: its warnings, one line for each job and for the data, and on request the changes of each job.
    async fn show(&self, client: &ApiClient, sources: &[Source], planned: &ReleaseResponse) -> anyhow::Result<()> {
        let args = self.args;
        let is_compose = super::is_compose(args);
        // The deploy itself sends what these ask for.
        let is_premature = |text: &str| {
            is_compose
                && args.dry_run
                && [UNUSABLE, Phrase::AwaitsVariable.as_str(), Phrase::AwaitsImage.as_str()].iter().any(|part| text.contains(part))
        };
        let is_unsent = |text: &str| {
            args.dry_run && Phrase::AwaitsImage.is_in(text) && images(sources).any(|image| is_pushed(image) && image.contains('@'))
        };
        let is_told = |text: &str| {
            (Phrase::AwaitsVariable.is_in(text) && self.missing.iter().any(|path| text.contains(path)))
                || (args.dry_run && self.secrets.is_some_and(|secrets| secrets.explains(text)))
        };
        planned
            .warnings
            .iter()
            .filter(|text| !is_premature(text) && !is_unsent(text) && !is_told(text))
            .for_each(|text| output::warning(text));
        for Source { job, .. } in sources {
            warn_of_own_region(self.client, job);
            unreachable::warn_for_job(client, job.id.as_str()).await?;
            // Every field of a job that the user has not written would bury the notes.
            let is_news = |plan: &&JobPlanResponse| {
                plan.diff.as_ref().is_some_and(|diff| diff.diff_type == DiffType::Edited) || !plan.failed_tg_allocs.is_empty()
            };
            let is_shown =
                |plan: &&JobPlanResponse| args.verbose || is_news(plan) || (!is_compose && (sources.len() == 1 || plan::has_changes(plan)));
            let shown = planned.plans.get(job.id.as_str()).filter(|plan| (args.verbose || args.dry_run) && is_shown(plan));
            if let Some(mut plan) = shown.cloned() {
                plan::count_whole_rollouts(&mut plan);
                plan::show_changes(&plan, job.job_type, args.verbose);
                output::line("");
            }
        }
        let is_changed = |job: &&Job| planned.plans.get(job.id.as_str()).is_some_and(plan::has_changes);
        name_default_limits(sources.iter().map(|source| &source.job).filter(is_changed));
        release::summarize(planned).print();
        let is_unchanged = !planned.plans.values().any(plan::has_changes);
        if is_unchanged && is_compose && !args.pull && !images(sources).all(is_pushed) {
            output::line("  floe deploy -pull looks for newer images under the same tags");
        }
        if is_unchanged && !is_compose {
            let services = sources.iter().filter(|source| !source.job.job_type.is_batch());
            let hints: std::collections::BTreeSet<_> = services.flat_map(|source| image_hints(client, &source.job)).collect();
            hints.iter().for_each(|hint| output::line(format!("  {hint}")));
        }
        Ok(())
    }
}

/// A refusal in the terms of the file.
fn renamed(mut error: ApiError, sources: &[Source]) -> ApiError {
    if let ApiError::Refused { message, .. } = &mut error {
        *message = short_form::rename(message, sources);
    }
    error
}

/// Starts the release, once no other is in its way. Returns it, or the running one that has the same jobs.
async fn start(client: &ApiClient, request: &ReleaseRequest, query: &Query, planned: &ReleaseResponse) -> anyhow::Result<Release> {
    let query = [query.as_slice(), &[("yield", "true".to_owned())]].concat();
    let mut is_waiting = false;
    let response = loop {
        let response = client.call(endpoint::StartRelease, &query, request).await;
        let Err(ApiError::Refused { status: 412, message, .. }) = &response else { break response };
        if !std::mem::replace(&mut is_waiting, true) {
            output::line(format!("Waiting, because {message}"));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        // Only a read can safely be repeated through an outage.
        let read = async || client.call(endpoint::Release(planned.release.app.clone()), &[], &()).await;
        patiently(read, |error| output::line(format!("  waiting for the cluster: {error}"))).await.context("nothing was deployed")?;
    };
    let started = response.map_err(|error| match error {
        ApiError::Unreachable { .. } | ApiError::Refused { status: 500.., .. } if !error.is_unknown_route() => {
            anyhow::anyhow!("{error}\nthe release may have started: see {}", release::hint(client, "releases", &planned.release))
        }
        refused => refused.into(),
    });
    let started = started?.value;
    started.warnings.iter().filter(|warning| !planned.warnings.contains(warning)).for_each(|warning| output::warning(warning));
    if started.is_existing {
        output::line("A release with the same jobs is already running.");
    }
    release::changed_places(&planned.release, &started.release).print();
    Ok(started.release)
}
