//! `floe deploy`: builds jobs with Nix or from a Compose project, uploads what they need, and releases them.

mod release;

use super::{
    block_on,
    build::{BuildHost, BuildOptions, Dockerfiles, Store, Transfer, attach_uploads, default_file},
    client, compose, connect,
    generated::Secrets,
    scope, short_form, source,
};
use crate::args::{Global, JobFileArgs, deploy::DeployArgs};
use anyhow::Context;
use floe_api::{ApiClient, ApiError, releases::ReleaseRequest, route::endpoint};
use std::{collections::BTreeSet, path::PathBuf, process::ExitCode, sync::Arc};

pub(super) fn command(global: &Global, args: &DeployArgs) -> anyhow::Result<ExitCode> {
    let store = match &args.build_host {
        Some(destination) => Store::Remote(Arc::new(BuildHost::new(destination)?)),
        None => Store::Local,
    };
    anyhow::ensure!(!args.ignore_errors || args.upgrade.is_some() || args.from.is_some(), "-ignore-errors is for -upgrade and -from");
    let is_compose = is_compose(args);
    let files = if args.files.is_empty() && !is_compose { vec![default_file()?] } else { args.files.clone() };
    anyhow::ensure!(is_compose || args.compose == Default::default(), "-node, -env-file and -profile are for Compose projects");
    let job_file = |file: &PathBuf| JobFileArgs { file: file.clone(), json: false, jobs: Vec::new(), variables: args.variables.clone() };
    let Some(file) = files.first().filter(|_| !is_compose).map(job_file) else { return deploy_project(global, args) };
    // The name is read ahead of the build, which needs the app's namespace. A file that cannot be read is reported below.
    let expected = if file.file.is_file() { source::app_name(&file.file).unwrap_or_default() } else { None };
    let global = &Global { named_app: expected, ..global.clone() };
    let target = announce(global, args)?;
    let mut all = Vec::new();
    let mut dockerfiles = Dockerfiles::default();
    for path in &files {
        for mut source in
            source::read_all(global, &job_file(path), Some(BuildOptions { system: args.system.as_deref(), host: store.host() }))?
        {
            dockerfiles.take(&mut source.job, source.app.as_deref(), path)?;
            all.push(source);
        }
    }
    source::check_stage(&all)?;
    source::hide_build_arguments(&mut all, &dockerfiles)?;
    anyhow::ensure!(!args.pull || !dockerfiles.is_empty(), "-pull is for Compose projects and build blocks");
    let global = &select_app(global, source::common_app(&all)?.as_deref(), args)?;
    let client = client(global)?;
    short_form::validate(&all)?;
    super::staging::name_original_hosts(global, &all);
    if files.len() > 1 {
        // A release has one source text for all its jobs.
        all.iter_mut().for_each(|source| source.submission = None);
    }
    let left_out =
        all.iter().map(|source| source.job.id.clone()).filter(|id| !args.jobs.is_empty() && !args.jobs.contains(&id.to_string()));
    let left_out: Vec<_> = left_out.collect();
    let mut sources = source::select(all, &args.jobs)?;
    let targets = sources.iter().map(|source| super::release::target(global, &source::job_client(&client, &source.job)));
    for named in targets.collect::<anyhow::Result<BTreeSet<_>>>()?.into_iter().filter(|named| *named != target) {
        crate::output::line(format!("The file names its own target: {named}"));
    }
    block_on(async {
        let args = &with_due_upgrade(&client, &sources, args).await?;
        let query = query(global, &file.file, args);
        let secrets = Secrets::of(&client, &sources).moved_from(args.from.clone().filter(|_| global.stage.is_none()));
        secrets.check(global.stage.as_deref(), args.dry_run).await?;
        let request = |sources: &[_]| release::request(sources, left_out.clone(), &file.file, args);
        let own_client = sources.first().map_or_else(|| client.clone(), |first| source::job_client(&client, &first.job));
        let missing = scope::name_missing_variables(global, &own_client, &request(&sources), &query, &secrets).await;
        for source in &mut sources {
            dockerfiles.build(&source::job_client(&client, &source.job), &mut source.job, args.pull).await?;
        }
        if !sources.is_empty() && (global.stage.is_some() || global.named_app.is_some()) {
            scope::prepare(global, &own_client, &request(&sources), &query, args.dry_run).await?;
        }
        for source in &mut sources {
            let client = source::job_client(&client, &source.job);
            attach_uploads(&client, &mut source.job, &store, if args.dry_run { Transfer::Skip } else { Transfer::Send }).await?;
            if !args.dry_run {
                dockerfiles.send(&client, &source.job).await?;
            }
            // Planning and submitting must not attach the uploads again.
            source.is_built = false;
        }
        if let Some(host) = store.host().filter(|host| !host.is_connected()) {
            crate::output::note(&format!("Nothing to build on {}", host.name));
        }
        // The rollout needs no connection to the build host.
        drop(store);
        if !args.dry_run {
            secrets.create().await?.into_iter().for_each(crate::output::line);
        }
        let deploy = release::Deploy { global, client: &client, query: &query, args, missing, secrets: Some(&secrets) };
        deploy.run(sources, &request).await
    })
}

/// A job's `upgrade_from` stands for `-upgrade`, unless a flag rules that out. The release is then refused for the data that it would leave.
async fn with_due_upgrade(client: &ApiClient, sources: &[source::Source], args: &DeployArgs) -> anyhow::Result<DeployArgs> {
    if args.upgrade.is_some() || args.from.is_some() || !args.jobs.is_empty() || args.preserve_counts {
        return Ok(args.clone());
    }
    Ok(DeployArgs { upgrade: scope::due_upgrade(client, sources).await?, ..args.clone() })
}

/// Prints the target, and returns it.
fn announce(global: &Global, args: &DeployArgs) -> anyhow::Result<String> {
    let client = client(global)?;
    let target = super::release::target(global, &client)?;
    let verb = if args.dry_run { "Planning for" } else { "Deploying to" };
    crate::output::line(format!("{verb} {target}"));
    // Without the cluster, the build could take long and be for the wrong system.
    let _success = block_on(async {
        match client.call(endpoint::UploadArchitectures, &[], &()).await {
            Err(error @ ApiError::Unreachable { .. }) => Err(error.into()),
            // Other errors are reported by the request that needs the response.
            _ => Ok(ExitCode::SUCCESS),
        }
    })?;
    Ok(target)
}

fn select_app(global: &Global, app: Option<&str>, args: &DeployArgs) -> anyhow::Result<Global> {
    anyhow::ensure!(args.from.is_none() || global.stage.is_some() || app.is_some(), "-from needs -stage, or a file that names its app");
    anyhow::ensure!(app.zip(args.app.as_deref()).is_none_or(|(own, given)| own == given), "-app: the file gives its app another name");
    connect::for_app(global, app)
}

fn query(global: &Global, file: &std::path::Path, args: &DeployArgs) -> scope::Query {
    let mut query = scope::deploy_query(global, file, &args.consent);
    query.extend(args.from.as_ref().map(|from| ("leave", format!("{from}/*"))));
    query.extend(args.upgrade.clone().map(|volume| ("leave", volume)));
    query
}

fn is_compose(args: &DeployArgs) -> bool {
    args.files.first().map_or_else(|| default_file().is_err() && compose::is_project("".as_ref()), |file| compose::is_project(file))
}

fn deploy_project(global: &Global, args: &DeployArgs) -> anyhow::Result<ExitCode> {
    let project = compose::Project::read(&args.files, args.app.as_deref(), &args.compose, global.stage.as_deref())?;
    let global = &select_app(global, project.app.as_deref(), args)?;
    announce(global, args)?;
    block_on(release_project(global, &client(global)?, &project, args))
}

async fn release_project(global: &Global, client: &ApiClient, project: &compose::Project, args: &DeployArgs) -> anyhow::Result<ExitCode> {
    let file = project.files.first().context("the project has no file")?;
    let query = query(global, file, args);
    let compose::Prepared { app, sources, left_out, uploads } = compose::prepare(global, client, project, &query, args).await?;
    // Without pruning, a renamed service would run twice on one volume.
    let request =
        |sources: &[_]| ReleaseRequest { app: app.clone(), prune: true, ..release::request(sources, left_out.clone(), file, args) };
    super::staging::name_original_hosts(global, &sources);
    scope::prepare(global, client, &request(&sources), &query, args.dry_run).await?;
    if !args.dry_run {
        uploads.send(client).await?;
    }
    let deploy = release::Deploy { global, client, query: &query, args, missing: Vec::new(), secrets: None };
    let code = deploy.run(sources.clone(), &request).await?;
    if code == ExitCode::SUCCESS && !args.dry_run && !args.detach {
        compose::warn_of_outcome(client, app, &sources).await.context("the release succeeded, but its tasks cannot be read")?;
    }
    Ok(code)
}
