//! `floe deploy`: builds jobs with Nix, uploads their store paths, and releases them.

mod architecture;
mod build;
mod caches;
mod closure;
mod flake;
mod host;
mod nix;
mod release;
mod uploads;

pub(super) use architecture::local_nix_system;
pub(super) use build::{BuildOptions, BuildRequest, build};
pub(super) use caches::warn_if_build_host_misses_caches;
pub(super) use closure::Store;
pub(super) use nix::NotInstalled;
pub(super) use uploads::{Transfer, attach_uploads};

use super::{block_on, client, job, plan, source};
use crate::args::{Global, JobFileArgs, JobRunArgs, deploy::DeployArgs};
use anyhow::Context;
use floe_api::{ApiError, route::endpoint};
use std::{collections::BTreeSet, path::PathBuf, process::ExitCode, sync::Arc};

/// The job files that are used without an argument, in order of preference.
const DEFAULT_FILES: [&str; 2] = ["jobs.nix", "job.nix"];

pub(super) fn command(global: &Global, args: &DeployArgs) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(args.from.is_none() || global.stage.is_some(), "-from needs -stage");
    let store = match &args.build_host {
        Some(destination) => Store::Remote(Arc::new(host::BuildHost::new(destination)?)),
        None => Store::Local,
    };
    let file = args.file.clone().map_or_else(default_file, Ok)?;
    let file = JobFileArgs { file, json: false, jobs: Vec::new(), variables: args.variables.clone() };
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
    let all = source::read_all(global, &file, Some(BuildOptions { system: args.system.as_deref(), host: store.host() }))?;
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
        let needs_release = args.app.is_some() || args.backup || args.migrate || args.prune;
        anyhow::ensure!(!needs_release, "-app, -backup, -migrate and -prune need a release, but {reason}");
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

/// The job file beside the nearest flake.nix, or in the current directory if there is no flake.
pub(super) fn default_file() -> anyhow::Result<PathBuf> {
    let current = std::env::current_dir().context("read the current directory")?;
    let dir = flake::find(&current).unwrap_or(&current);
    let file = DEFAULT_FILES.iter().map(|name| dir.join(name)).find(|file| file.is_file());
    let file = file.with_context(|| format!("{} has no jobs.nix or job.nix; write one, or run floe deploy FILE", dir.display()))?;
    Ok(file.strip_prefix(&current).unwrap_or(&file).to_owned())
}
