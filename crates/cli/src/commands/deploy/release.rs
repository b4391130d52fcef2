//! Plans and starts the release of a file's jobs.

use crate::{
    args::deploy::DeployArgs,
    commands::{
        job::{image_hints, job_client, warn_of_own_region},
        plan,
        release::{self, Detail},
        source::Source,
        unreachable,
    },
    output,
};
use floe_api::{
    ApiClient, ApiError,
    releases::{MAX_RELEASE_JOBS, ReleaseRequest},
    route::endpoint,
};
use floe_model::{JobId, ids::DEFAULT_NAMESPACE};
use std::{path::Path, process::ExitCode};

pub(super) enum Attempt {
    Ended(ExitCode),
    /// The jobs cannot form a release, for this reason.
    Impossible(&'static str),
}

pub(super) fn request(sources: &[Source], left_out: Vec<JobId>, file: &Path, args: &DeployArgs) -> ReleaseRequest {
    ReleaseRequest {
        app: args.app.clone().unwrap_or_default(),
        jobs: sources.iter().map(|source| source.job.clone()).collect(),
        submission: sources.first().and_then(|source| source.submission.clone()),
        commit: release::commit(file),
        person: release::person(),
        preserve_counts: args.preserve_counts,
        prune: args.prune,
        keep: left_out,
        backup: args.backup,
        migrate: args.migrate,
        no_retry: false,
    }
}

/// The client for the one namespace and region of all jobs.
fn common_client(client: &ApiClient, sources: &[Source]) -> Option<ApiClient> {
    let mut clients = sources.iter().map(|source| job_client(client, &source.job));
    let place = |client: &ApiClient| (client.namespace().unwrap_or(DEFAULT_NAMESPACE).to_owned(), client.region().map(str::to_owned));
    let first = clients.next()?;
    (clients.all(|other| place(&other) == place(&first)) && sources.iter().all(|source| source.job.multiregion.is_none())).then_some(first)
}

pub(super) async fn run(selected: &ApiClient, sources: &[Source], request: ReleaseRequest, args: &DeployArgs) -> anyhow::Result<Attempt> {
    let Some(client) = &common_client(selected, sources) else {
        return Ok(Attempt::Impossible("the file spans several namespaces or regions"));
    };
    if sources.len() > MAX_RELEASE_JOBS || serde_json::to_vec(&request)?.len() > floe_api::MAX_JOB_BODY_BYTES {
        return Ok(Attempt::Impossible("the file is too large for one"));
    }
    let planned = match client.call(endpoint::PlanRelease, &[], &request).await {
        Err(error) if release::is_unsupported(&error) => return Ok(Attempt::Impossible("not all servers are upgraded")),
        planned => planned?.value,
    };
    planned.warnings.iter().for_each(|warning| output::warning(warning));
    let detail = match (args.verbose, output::is_terminal() && !args.dry_run) {
        (true, _) => Detail::Verbose,
        (false, true) => Detail::Brief,
        (false, false) => Detail::All,
    };
    for Source { job, .. } in sources {
        warn_of_own_region(selected, job);
        unreachable::warn_for_job(client, job.id.as_str()).await?;
        if let Some(mut plan) = planned.plans.get(job.id.as_str()).filter(|_| detail != Detail::Brief).cloned() {
            plan::count_whole_rollouts(&mut plan);
            plan::show_changes(&plan, job.job_type, args.verbose);
            output::line("");
        }
    }
    release::summarize(&planned).print();
    if !planned.plans.values().any(plan::has_changes) {
        let services = sources.iter().filter(|source| !source.job.job_type.is_batch());
        services.flat_map(|source| image_hints(client, &source.job)).for_each(|hint| output::line(format!("  {hint}")));
    }
    if args.dry_run {
        return Ok(Attempt::Ended(ExitCode::SUCCESS));
    }
    let started = client.call(endpoint::StartRelease, &[], &request).await.map_err(|error| match error {
        ApiError::Unreachable { .. } | ApiError::Refused { status: 500.., .. } => {
            anyhow::anyhow!("{error}\nthe release may have started: see {}", release::hint(client, "releases", &planned.release))
        }
        refused => refused.into(),
    });
    let started = started?.value;
    started.warnings.iter().filter(|warning| !planned.warnings.contains(warning)).for_each(|warning| output::warning(warning));
    if started.is_existing {
        output::line("A release with the same jobs is already running.");
    }
    let release = started.release;
    Ok(Attempt::Ended(if args.detach {
        release::detached(client, &release).print()
    } else {
        release::follow(client, release, detail).await?
    }))
}
