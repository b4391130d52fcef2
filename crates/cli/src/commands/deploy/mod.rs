//! `floe deploy`: builds jobs with Nix or from a Compose project, uploads what they need, and releases them.

mod release;

use super::{
    block_on,
    build::{BuildHost, BuildOptions, Store, Transfer, attach_uploads, default_file},
    client, compose, job, plan, source,
};
use crate::args::{Global, JobFileArgs, JobRunArgs, deploy::DeployArgs};
use anyhow::Context;
use floe_api::{ApiError, route::endpoint};
use std::{collections::BTreeSet, path::PathBuf, process::ExitCode, sync::Arc};

pub(super) fn command(global: &Global, args: &DeployArgs) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(args.from.is_none() || global.stage.is_some(), "-from needs -stage");
    let store = match &args.build_host {
        Some(destination) => Store::Remote(Arc::new(BuildHost::new(destination)?)),
        None => Store::Local,
    };
    let is_compose = is_compose(args);
    let files = if args.files.is_empty() && !is_compose { vec![default_file()?] } else { args.files.clone() };
    anyhow::ensure!(
        is_compose || (args.compose == Default::default() && !args.pull),
        "-node, -env-file, -profile and -pull are for Compose projects"
    );
    let job_file = |file: &PathBuf| JobFileArgs { file: file.clone(), json: false, jobs: Vec::new(), variables: args.variables.clone() };
    let client = client(global)?;
    let target = super::release::target(global, &client)?;
    let verb = if args.dry_run { "Planning for" } else { "Deploying to" };
    crate::output::line(format!("{verb} {target}"));
    // Without the cluster, the build could take long and be for the wrong system.
    block_on(async {
        match client.call(endpoint::UploadArchitectures, &[], &()).await {
            Err(error @ ApiError::Unreachable { .. }) => Err(error.into()),
            // Other errors are reported by the request that needs the response.
            _ => Ok(ExitCode::SUCCESS),
        }
    })?;
    let Some(file) = files.first().filter(|_| !is_compose).map(job_file) else { return block_on(deploy_project(global, &client, args)) };
    let mut all = Vec::new();
    for path in &files {
        all.extend(source::read_all(global, &job_file(path), Some(BuildOptions { system: args.system.as_deref(), host: store.host() }))?);
    }
    if files.len() > 1 {
        // A release has one source text for all its jobs.
        all.iter_mut().for_each(|source| source.submission = None);
    }
    let left_out =
        all.iter().map(|source| source.job.id.clone()).filter(|id| !args.jobs.is_empty() && !args.jobs.contains(&id.to_string()));
    let (left_out, mut sources) = (left_out.collect(), source::select(all, &args.jobs)?);
    let targets = sources.iter().map(|source| super::release::target(global, &job::job_client(&client, &source.job)));
    for named in targets.collect::<anyhow::Result<BTreeSet<_>>>()?.into_iter().filter(|named| *named != target) {
        crate::output::line(format!("The file names its own target: {named}"));
    }
    block_on(async {
        if let Some((stage, first)) = global.stage.as_ref().zip(sources.first()) {
            let client = job::job_client(&client, &first.job);
            super::stage::prepare(&client, stage, &mut sources, args).await?;
        }
        for source in &mut sources {
            let client = job::job_client(&client, &source.job);
            attach_uploads(&client, &mut source.job, &store, if args.dry_run { Transfer::Skip } else { Transfer::Send }).await?;
            // Planning and submitting must not attach the uploads again.
            source.is_built = false;
        }
        if let Some(host) = store.host().filter(|host| !host.is_connected()) {
            crate::output::note(&format!("Nothing to build on {}", host.name));
        }
        // The rollout needs no connection to the build host.
        drop(store);
        let reason = match release::run(&client, &sources, release::request(&sources, left_out, &file.file, args), args).await? {
            release::Attempt::Ended(code) => return Ok(code),
            release::Attempt::Impossible(reason) => reason,
        };
        anyhow::ensure!(!needs_release(args), "-app, -backup, -migrate and -prune need a release, but {reason}");
        crate::output::warning(&format!("no release is made, because {reason}; the jobs are submitted as by floe job run"));
        plan::show_all(&client, &sources, args.verbose).await?;
        if args.dry_run {
            return Ok(ExitCode::SUCCESS);
        }
        let run = JobRunArgs {
            file,
            detach: args.detach,
            output: false,
            check_index: None,
            preserve_counts: args.preserve_counts,
            eval_priority: 0,
            verbose: args.verbose,
        };
        job::submit_all(&client, sources, &run).await
    })
}

fn needs_release(args: &DeployArgs) -> bool {
    args.app.is_some() || args.backup || args.migrate || args.prune || is_compose(args)
}

fn is_compose(args: &DeployArgs) -> bool {
    args.files.first().map_or_else(|| default_file().is_err() && compose::is_project("".as_ref()), |file| compose::is_project(file))
}

async fn deploy_project(global: &Global, client: &floe_api::ApiClient, args: &DeployArgs) -> anyhow::Result<ExitCode> {
    let stage = global.stage.as_deref();
    let project = compose::Project::read(&args.files, args.app.as_deref(), &args.compose, stage)?;
    let compose::Prepared { app, mut sources, left_out } = compose::prepare(client, &project, stage, args).await?;
    if let Some(stage) = stage {
        super::stage::prepare(client, stage, &mut sources, args).await?;
    }
    let mut request = release::request(&sources, left_out, project.files.first().context("the project has no file")?, args);
    // A renamed service would otherwise run twice on one volume.
    (request.app, request.prune) = (app.clone(), true);
    match release::run(client, &sources, request, args).await? {
        release::Attempt::Impossible(reason) => anyhow::bail!("a Compose project needs a release, but {reason}"),
        release::Attempt::Ended(code) if code != ExitCode::SUCCESS || args.dry_run || args.detach => Ok(code),
        release::Attempt::Ended(code) => compose::warn_of_outcome(client, app, &sources)
            .await
            .map(|()| code)
            .context("the release succeeded, but its tasks cannot be read"),
    }
}
