//! Turns a Compose project into the jobs of a release. Whatever can fail comes first, and nothing that is sent changes a running job.

mod images;
mod node;
mod project;
mod report;
mod running;
mod secrets;

pub(super) use images::inspect_image;
pub(super) use node::is_usable;
pub(super) use project::{Project, app_in};
pub(super) use report::{print_notes, warn_of_outcome};
pub(super) use running::named_volumes;

use super::{
    scope,
    source::{self, Source},
};
use crate::{
    args::{Global, deploy::DeployArgs},
    output,
};
use anyhow::{anyhow, ensure};
use floe_api::{ApiClient, releases::ReleaseRequest};
use floe_compose::{Conversion, Facts, Options};
use floe_jobspec::{Format, JobFileError, NoFiles, ParseInput};
use floe_model::{
    Job, JobId,
    container::compose::{volume_mounts, volume_option},
};
use running::Running;
use std::path::Path;

/// Whether the argument of `floe deploy` is a Compose file, or a directory with one.
pub(super) fn is_project(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "yaml" || end == "yml") || project::default_file(path).is_some()
}

/// The name of the working directory's project; `None` if there is none, or it cannot be read.
pub(super) fn current_app() -> Option<String> {
    let project = Project::read(&[], None, &Default::default(), None).ok()?;
    project.convert(Options::RELEASE, None, &Facts::default()).ok().map(|conversion| conversion.project)
}

pub(super) struct Prepared {
    pub(super) app: String,
    pub(super) sources: Vec<Source>,
    /// The project's jobs that stay as they are.
    pub(super) left_out: Vec<JobId>,
    pub(super) uploads: Uploads,
}

/// The images and secrets that the cluster needs before the release.
pub(super) struct Uploads {
    local: Vec<super::image::LocalImage>,
    conversion: Conversion,
    stored: Vec<floe_api::types::Variable>,
    running: Running,
}

impl Uploads {
    pub(super) async fn send(self, client: &ApiClient) -> anyhow::Result<()> {
        for image in &self.local {
            image.send(client).await?;
        }
        secrets::store(client, &self.conversion, self.stored, &self.running).await
    }
}

pub(super) async fn prepare(
    global: &Global,
    client: &ApiClient,
    project: &Project,
    query: &scope::Query,
    args: &DeployArgs,
) -> anyhow::Result<Prepared> {
    let stage = global.stage.as_deref();
    let has_job_flags =
        args.system.is_some() || args.build_host.is_some() || !args.variables.vars.is_empty() || !args.variables.var_file.is_empty();
    ensure!(!has_job_flags, "-var, -var-file, -system and -build-host are for job files; a Compose project has .env and DOCKER_HOST");
    let mut facts = Facts::default();
    let app = project.convert(Options::RELEASE, None, &facts)?.project;
    let running = Running::read(client, &app).await?;
    facts.volumes = running.volume_names(client, args.from.as_deref()).await?;
    facts.open_files = running.open_files();
    facts.stop_first = running.stop_first();
    let draft = project.convert(Options::RELEASE, args.compose.node.as_deref(), &facts)?;
    report::refuse(&draft, Vec::new())?;
    let jobs = parse(&draft, project, stage)?;
    running.check(client, &jobs, args.prune).await?;
    let target = node::Target::choose(client, &draft, &jobs, &running).await?;
    report::refuse(&draft, target.obstacles(&jobs))?;
    facts.guards_on_loopback = target.guards_on_loopback();
    let others = if draft.is_spread { "; services without data or published ports run on any node" } else { "" };
    output::line(format!("Compose project {app:?} on node {}{others}", target.name));
    // Images are looked up in a namespace, so a new one is created on the strength of the draft. A plan borrows another.
    let mut lookup = client.clone();
    if (stage.is_some() || project.app.is_some()) && !scope::namespace_exists(client).await? {
        let mut jobs = parse(&project.convert(Options::RELEASE, Some(&target.name), &facts)?, project, stage)?;
        jobs.iter_mut().for_each(|job| target.set_pool(job));
        scope::prepare(global, client, &ReleaseRequest { app: app.clone(), jobs, ..Default::default() }, query, args.dry_run).await?;
        if args.dry_run {
            lookup = client.in_namespace(if stage.is_some() { &app } else { floe_model::ids::DEFAULT_NAMESPACE });
        }
    }
    let names = selection(&draft, &jobs, &running, args)?;
    let is_selected = |job: &Job| names.is_empty() || names.iter().any(|name| job.id == **name);
    let selected: Vec<&Job> = jobs.iter().filter(|job| is_selected(job)).collect();
    let local = images::Images { client: &lookup, project, target: &target, running: &running, pull: args.pull }
        .gather(&draft, &selected, &mut facts)
        .await?;
    let stored = secrets::read(client, &project.convert(Options::RELEASE, None, &facts)?, &mut facts).await?;
    let conversion = project.convert(Options::RELEASE, Some(&target.name), &facts)?;
    let mut jobs = parse(&conversion, project, stage)?;
    report::refuse(
        &conversion,
        [
            secrets::missing(client, &conversion, &facts),
            running.emptied_secrets(&jobs),
            secrets::emptied(&conversion, &stored, &running)?,
            target.obstacles(&jobs),
            Vec::from_iter(target.missing_data(&jobs, &running, stage)),
        ]
        .concat(),
    )?;
    print_notes("Not carried over", &conversion.skipped);
    print_notes("Notes", &conversion.notes);
    if let Some(stage) = stage {
        secrets::shared(project, stage, &conversion).iter().for_each(|warning| output::warning(warning));
    }
    target.warnings(&jobs).iter().for_each(|warning| output::warning(warning));
    for job in &mut jobs {
        images::remember(job, &conversion, &facts)?;
        target.set_pool(job);
        if args.dry_run {
            images::require_architectures(job, &local);
        }
    }
    let left_out =
        jobs.iter().filter(|job| !is_selected(job)).map(|job| job.id.clone()).chain(conversion.disabled.iter().map(JobId::new)).collect();
    let mut directives = floe_jobspec::Directives::default();
    (directives.stages.public, directives.stages.copy_redis) = (conversion.stages.public, conversion.stages.copy_redis);
    let sources = jobs.into_iter().map(|job| Source { job, app: project.app.clone(), directives: directives.clone(), ..Source::default() });
    let sources = source::select(sources.collect(), &names)?;
    Ok(Prepared { app, sources, left_out, uploads: Uploads { local, conversion, stored, running } })
}

/// The jobs that `-job` names, and those that share their files, which would otherwise put their own version back. Empty means all.
fn selection(draft: &Conversion, jobs: &[Job], running: &Running, args: &DeployArgs) -> anyhow::Result<Vec<String>> {
    let has = |id: &str| jobs.iter().any(|job| job.id == id);
    let removed = running
        .jobs
        .iter()
        .find(|job| !job.stop && !job.runs_once() && !has(job.id.as_str()) && !draft.disabled.contains(&job.id.to_string()));
    if let Some(job) = removed.filter(|_| !args.jobs.is_empty() && !args.prune) {
        anyhow::bail!("-job: the project no longer has the job {:?}; deploy all services, or add -prune to stop it", job.id);
    }
    let job_of =
        |name: &String| Some(format!("{}-{}", draft.project, name.replace('.', "-"))).filter(|id| has(id)).unwrap_or_else(|| name.clone());
    let is_disabled = |name: &&String| draft.disabled.iter().any(|id| id == *name || *id == format!("{}-{name}", draft.project));
    if let Some(name) = args.jobs.iter().find(is_disabled) {
        anyhow::bail!("-job: the service {name:?} has a profile; enable it with -profile");
    }
    let mut names: Vec<String> = args.jobs.iter().map(job_of).collect();
    let paths = |job: &Job| {
        let copied = tasks(job).flat_map(volume_mounts).filter(|mount| volume_option(mount, "files").is_some());
        copied
            .filter_map(|mount| Some(Path::new(mount.get("source")?.as_str()?).join(volume_option(mount, "subpath")?)))
            .collect::<Vec<_>>()
    };
    loop {
        let (chosen, others): (Vec<&Job>, Vec<_>) = jobs.iter().partition(|job| names.contains(&job.id.to_string()));
        let shared: Vec<_> = chosen.into_iter().flat_map(paths).collect();
        match others
            .iter()
            .find(|job| paths(job).iter().any(|own| shared.iter().any(|path| own.starts_with(path) || path.starts_with(own))))
        {
            Some(job) => names.push(job.id.to_string()),
            None => return Ok(names),
        }
    }
}

fn parse(conversion: &Conversion, project: &Project, stage: Option<&str>) -> anyhow::Result<Vec<Job>> {
    let mut jobs = Vec::new();
    for file in &conversion.jobs {
        let (variables, limits) = Default::default();
        let input = ParseInput { source: &file.text, name: &file.id, format: Format::Hcl2, files: &NoFiles, variables, limits };
        match floe_jobspec::parse_jobs(&input) {
            Ok(parsed) => jobs.extend(parsed.jobs),
            Err(JobFileError::Invalid(errors)) => anyhow::bail!("{errors}"),
            Err(JobFileError::NeedsNix(needs)) => anyhow::bail!("{}", needs.reason),
        }
    }
    jobs.iter_mut().for_each(floe_admission::clear_unstated);
    floe_model::stage::define_named_variables(&mut Vec::from_iter(&mut jobs));
    if let Some(stage) = stage {
        floe_model::stage::apply_to_app(project.app.as_deref(), stage, &mut jobs.iter_mut().collect::<Vec<_>>())
            .map_err(|reason| anyhow!(reason))?;
    }
    Ok(floe_model::release::dependencies_first(jobs))
}

fn tasks(job: &Job) -> impl Iterator<Item = &floe_model::Task> {
    job.task_groups.iter().flat_map(|group| &group.tasks)
}
