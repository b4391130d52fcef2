//! Reads and parses job files, with their variable values.

mod shared;

pub(super) use floe_model::release::depends_on;
pub(super) use shared::{Role, SharedFiles};

use super::build::{self, BuildOptions, BuildRequest, Dockerfiles, Store, Transfer};
use crate::{
    args::{Global, JobFileArgs, VariableArgs},
    files::{ProjectDir, SearchPath, SourceDir, read_stdin, read_text},
    output,
};
use anyhow::{Context, anyhow, bail, ensure};
use floe_api::ApiClient;
use floe_jobspec::{
    Directives, Files, Format, JobFile, JobFileError, Limits, NoFiles, ParseInput, VariableFile, Variables, limits::MAX_SOURCE_BYTES,
};
use floe_model::{Job, job::JobSubmission};
use std::{collections::BTreeSet, path::Path};

/// Prefixes of the environment variables that set job file variables.
const ENV_PREFIXES: [&str; 2] = ["NOMAD_VAR_", "FLOE_VAR_"];

/// A parsed job and its source text.
#[derive(Clone, Default)]
pub(super) struct Source {
    pub(super) job: Job,
    /// The app that the file names.
    pub(super) app: Option<String>,
    /// The namespace that the file gives the job, if a stage has replaced it.
    pub(super) unstaged_namespace: String,
    /// In a stage, the values of `stages.secrets`.
    pub(super) stage_secrets: floe_model::StringMap,
    pub(super) submission: Option<JobSubmission>,
    pub(super) directives: Directives,
    /// Whether Nix built the job, so that it may refer to store paths that the cluster lacks.
    pub(super) is_built: bool,
    /// The warnings that were printed with the job's plan.
    pub(super) plan_warnings: std::sync::OnceLock<String>,
}

impl Source {
    /// The lines of `warnings` that were not printed with the plan.
    pub(super) fn new_warnings<'a>(&self, warnings: &'a str) -> Vec<&'a str> {
        let printed: BTreeSet<&str> = self.plan_warnings.get().into_iter().flat_map(|text| text.lines()).collect();
        warnings.lines().filter(|line| !printed.contains(*line)).collect()
    }

    /// The job as it is sent to the cluster, with references to what Nix built for it. `client` is in the job's namespace.
    pub(super) async fn resolved_job(&self, client: &ApiClient, transfer: Transfer) -> anyhow::Result<Job> {
        let mut job = self.job.clone();
        if self.is_built {
            build::attach_uploads(client, &mut job, &Store::Local, transfer).await?;
        }
        Ok(job)
    }
}

/// The region that a job asks for. The default name asks for none, and a multiregion job's `region` is set by the servers.
pub(super) fn own_region(job: &Job) -> Option<&str> {
    Some(job.region.as_str()).filter(|name| job.multiregion.is_none() && !["", floe_model::ids::DEFAULT_REGION].contains(name))
}

/// A client for the region and namespace that `job` is submitted to. The job's own override those of the flags.
pub(super) fn job_client(client: &ApiClient, job: &Job) -> ApiClient {
    let client = client.in_namespace(job.namespace.as_str());
    client.narrow_namespace(floe_model::ids::DEFAULT_NAMESPACE);
    match own_region(job) {
        Some(region) => client.in_region(Some(region.to_owned())),
        None => client,
    }
}

/// A file's jobs; `None` if it is invalid, or needs Nix or variables.
pub(super) fn plain_jobs(path: &Path) -> anyhow::Result<Option<Vec<Job>>> {
    let parsed = SourceFile::read(path, false, &Default::default())?.with_input(floe_jobspec::parse_jobs)?;
    Ok(parsed.ok().map(|parsed| parsed.jobs))
}

/// The long form of a file that is in the short form; `None` for any other valid file.
pub(super) fn long_form(path: &Path) -> anyhow::Result<Option<serde_json::Value>> {
    match SourceFile::read(path, false, &Default::default())?.with_input(floe_jobspec::parse_jobs)? {
        Ok(parsed) => Ok(parsed.long_form),
        Err(JobFileError::Invalid(errors)) => bail!("{errors}"),
        Err(JobFileError::NeedsNix(needs)) => {
            bail!("{}\nits long form would lose the packages and modules; floe.lib.evalJobs shows its jobs", needs.reason)
        }
    }
}

/// The app that a Nix file names.
pub(super) fn app_name(path: &Path) -> anyhow::Result<Option<String>> {
    SourceFile::read(path, false, &Default::default())?.with_input(floe_jobspec::app_name)
}

/// The app that all the files name.
pub(super) fn common_app(sources: &[Source]) -> anyhow::Result<Option<String>> {
    let app = sources.first().and_then(|source| source.app.clone());
    ensure!(sources.iter().all(|source| source.app == app), "the files do not all name the same app: deploy each app by itself");
    Ok(app)
}

/// Fails if a stage would merge what the sources keep in different namespaces.
pub(super) fn check_stage(sources: &[Source]) -> anyhow::Result<()> {
    let jobs = sources.iter().map(|source| (source.unstaged_namespace.as_str(), &source.job));
    floe_model::stage::check_distinct(jobs).map_err(|reason| anyhow!(reason))
}

/// Takes the values that only a build may use out of the sources' submissions, which every reader of a job sees. A variable can reach a
/// build argument in any form, so only the flags whose values are in the jobs anyway stay.
pub(super) fn hide_build_arguments(sources: &mut [Source], dockerfiles: &Dockerfiles) -> anyhow::Result<()> {
    if !dockerfiles.has_arguments() {
        return Ok(());
    }
    let jobs = serde_json::to_string(&sources.iter().map(|source| &source.job).collect::<Vec<_>>())?;
    for submission in sources.iter_mut().flat_map(|source| &mut source.submission) {
        submission.variables.clear();
        submission.variable_flags.retain(|_, value| jobs.contains(value.as_str()));
    }
    Ok(())
}

/// Reads the jobs of a file that `-job` selects, dependencies first. A file that needs real Nix is built.
/// Call it outside the async runtime.
pub(super) fn read_all(global: &Global, args: &JobFileArgs, options: Option<BuildOptions<'_>>) -> anyhow::Result<Vec<Source>> {
    let mut variables = args.variables.clone();
    let of_stage = global.stage.as_ref().map(|stage| args.file.with_file_name(format!("{stage}.vars.json")));
    variables.var_file.splice(..0, of_stage.filter(|path| path.exists()));
    let mut file = SourceFile::read(&args.file, args.json, &variables)?;
    // Like a variable from the environment, it need not be declared.
    file.variables.environment.extend(global.stage.clone().map(|stage| ("stage".to_owned(), stage)));
    let mut sources = match file.with_input(floe_jobspec::parse_jobs)? {
        Ok(parsed) => file.sources(parsed, false),
        Err(JobFileError::Invalid(errors)) => bail!("{errors}"),
        Err(JobFileError::NeedsNix(needs)) => {
            ensure!(!file.is_stdin(), "{}\nNix cannot build standard input: save the job to a .nix file", needs.reason);
            let options = options.unwrap_or_default();
            let request = BuildRequest { file: &args.file, args: needs.arguments, is_strict: args.variables.hcl2_strict, options };
            let json = build::build(global, &request).map_err(|error| match error.downcast_ref::<build::NotInstalled>() {
                Some(missing) => anyhow!("{missing}\nNix is needed because of {}", needs.reason),
                None => error,
            })?;
            file.sources(floe_jobspec::parse_rendered(&json, &file.name, &file.text).map_err(|errors| anyhow!("{errors}"))?, true)
        }
    };
    let app = super::connect::for_app(global, common_app(&sources)?.as_deref())?.named_app;
    if let Some(stage) = &global.stage {
        sources.iter_mut().for_each(|source| source.unstaged_namespace = source.job.namespace.to_string());
        check_stage(&sources)?;
        apply_stage_values(&mut sources)?;
        let mut jobs: Vec<_> = sources.iter_mut().map(|source| &mut source.job).collect();
        floe_model::stage::apply_to_app(app.as_deref(), stage, &mut jobs).map_err(|reason| anyhow!(reason))?;
        // Run again from the web UI, the file would have the original's host names and volumes.
        sources.iter_mut().for_each(|source| source.submission = None);
    }
    share_keys(&mut sources);
    select(sources, &args.jobs)
}

/// Lets each job generate the keys that the file's other jobs list for a variable which its templates read. The database of the short form
/// has no `secret` block for the app's password, and `-job db` would otherwise wait for it.
fn share_keys(sources: &mut [Source]) {
    let all: Vec<_> = sources.iter().map(|source| (source.job.namespace.clone(), source.directives.generated.clone())).collect();
    for Source { job, directives, .. } in sources {
        let templates = || job.task_groups.iter().flat_map(|group| &group.tasks).flat_map(|task| &task.templates);
        for (path, keys) in all.iter().filter(|(namespace, _)| *namespace == job.namespace).flat_map(|(_, generated)| generated) {
            let is_read = |key: &&String| templates().any(|own| own.embedded_tmpl.contains(path) && own.embedded_tmpl.contains(*key));
            for key in keys.iter().filter(is_read) {
                directives.generated.entry(path.clone()).or_default().insert(key.clone());
            }
        }
    }
}

/// Gives the jobs the values of their `stages` blocks.
fn apply_stage_values(sources: &mut [Source]) -> anyhow::Result<()> {
    for Source { job, directives, stage_secrets, .. } in sources {
        job.task_groups.iter_mut().flat_map(|group| &mut group.tasks).for_each(|task| task.env.extend(directives.stages.env.clone()));
        stage_secrets.clone_from(&directives.stages.secrets);
        let used: BTreeSet<_> = floe_admission::used_keys(job, &Default::default()).into_values().flatten().collect();
        // A program of the short form may replace a secret in its own `env`.
        if let Some(name) = stage_secrets.keys().find(|name| !used.contains(*name) && directives.origin.is_none()) {
            bail!("job {:?}: stages.secrets has {name}, but the job reads no such key of a secret block", job.id);
        }
    }
    Ok(())
}

/// Reads all jobs of a file, dependencies first. Refuses a file that needs real Nix.
pub(super) fn read_without_nix(path: &Path, variables: &VariableArgs) -> anyhow::Result<Vec<Source>> {
    let file = SourceFile::read(path, false, variables)?;
    match file.with_input(floe_jobspec::parse_jobs)? {
        Ok(parsed) => Ok(file.sources(parsed, false)),
        Err(JobFileError::Invalid(errors)) => bail!("{errors}"),
        Err(JobFileError::NeedsNix(needs)) => bail!("{}\nthis command does not run Nix: use `floe deploy {}`", needs.reason, file.name),
    }
}

/// Keeps the jobs whose IDs are in `names`, or all if it is empty.
pub(super) fn select(mut sources: Vec<Source>, names: &[String]) -> anyhow::Result<Vec<Source>> {
    if let Some(unknown) = names.iter().find(|name| sources.iter().all(|source| source.job.id.as_str() != name.as_str())) {
        bail!("-job: the file has no job {unknown:?}; it has {}", list_ids(&sources));
    }
    sources.retain(|source| names.is_empty() || names.iter().any(|name| name == source.job.id.as_str()));
    Ok(sources)
}

/// Returns the only job, for a `flag` that cannot apply to several.
pub(super) fn only<'a>(sources: &'a [Source], flag: &str) -> anyhow::Result<&'a Source> {
    match sources {
        [source] => Ok(source),
        _ => bail!("{flag} applies to one job: choose one of {} with -job NAME", list_ids(sources)),
    }
}

/// The jobs' IDs, for a message.
pub(super) fn list_ids(sources: &[Source]) -> String {
    sources.iter().map(|source| format!("{:?}", source.job.id.as_str())).collect::<Vec<_>>().join(", ")
}

/// The text of a job file, and the values for its variables.
struct SourceFile<'a> {
    path: &'a Path,
    name: String,
    text: String,
    format: Format,
    variables: Variables,
}

impl<'a> SourceFile<'a> {
    fn read(path: &'a Path, is_json: bool, args: &VariableArgs) -> anyhow::Result<Self> {
        let name = path.to_string_lossy().into_owned();
        let text = if name == "-" { read_stdin_source()? } else { read_file(path)? };
        let format = match () {
            () if is_json => Format::Json,
            () if name == "-" => Format::sniff(&text),
            () => Format::from_path(&name),
        };
        Ok(Self { path, name, text, format, variables: variables(args)? })
    }

    fn is_stdin(&self) -> bool {
        self.name == "-"
    }

    /// Calls `parse` with access to the files that this file may read.
    fn with_input<T>(&self, parse: impl FnOnce(&ParseInput<'_>) -> T) -> anyhow::Result<T> {
        let context = || format!("directory of {}", self.name);
        let files: Box<dyn Files> = match (self.format, self.is_stdin()) {
            (Format::Nix, true) => Box::new(NoFiles),
            (Format::Nix, false) => Box::new(ProjectDir::containing(self.path).with_context(context)?),
            (_, true) => Box::new(SearchPath::new(None)),
            (_, false) => Box::new(SearchPath::new(Some(&SourceDir::containing(self.path).with_context(context)?))),
        };
        let (variables, limits) = (self.variables.clone(), Limits::default());
        Ok(parse(&ParseInput { source: &self.text, name: &self.name, format: self.format, files: &*files, variables, limits }))
    }

    /// Prints the warnings, and pairs each job with this file's text.
    fn sources(&self, mut parsed: JobFile, is_built: bool) -> Vec<Source> {
        parsed.jobs.iter_mut().for_each(floe_admission::clear_unstated);
        floe_model::stage::define_named_variables(&mut Vec::from_iter(&mut parsed.jobs));
        for warning in &parsed.warnings {
            output::warning(&warning.to_string());
        }
        // Anyone who can read a job can read its submission, which must not reveal the jobs of another namespace or region.
        let regions: BTreeSet<&str> = parsed.jobs.iter().filter_map(own_region).collect();
        let is_one_namespace = parsed.jobs.iter().zip(parsed.jobs.iter().skip(1)).all(|(a, b)| a.namespace == b.namespace);
        let submission = (is_one_namespace && regions.len() <= 1).then(|| JobSubmission {
            source: self.text.clone(),
            format: parsed.format.as_str().to_owned(),
            variable_flags: self.variables.flags.clone(),
            variables: self.variables.files.iter().map(|f| f.text.as_str()).collect::<Vec<_>>().join("\n"),
        });
        floe_model::release::dependencies_first(parsed.jobs)
            .into_iter()
            .map(|job| Source {
                stage_secrets: Default::default(),
                unstaged_namespace: String::new(),
                directives: parsed.directives.remove(&job.key()).unwrap_or_default(),
                job,
                app: parsed.app.clone(),
                submission: submission.clone(),
                is_built,
                plan_warnings: Default::default(),
            })
            .collect()
    }
}

pub(super) fn read_file(path: &Path) -> anyhow::Result<String> {
    read_text(path, MAX_SOURCE_BYTES).with_context(|| format!("read file {}", path.display()))
}

pub(super) fn read_stdin_source() -> anyhow::Result<String> {
    read_stdin(MAX_SOURCE_BYTES)
}

fn variables(args: &VariableArgs) -> anyhow::Result<Variables> {
    let mut variables = Variables { strict: args.hcl2_strict, ..Variables::default() };
    for pair in &args.vars {
        let (name, value) = pair.split_once('=').ok_or_else(|| anyhow!("-var {pair:?}: write -var NAME=VALUE"))?;
        variables.flags.insert(name.trim().to_owned(), value.to_owned());
    }
    for path in &args.var_file {
        let name = path.to_string_lossy().into_owned();
        let text = read_text(path, MAX_SOURCE_BYTES).with_context(|| format!("read variable file {name}"))?;
        variables.files.push(VariableFile { name, text });
    }
    for prefix in ENV_PREFIXES {
        for (key, value) in std::env::vars_os() {
            if let (Some(key), Some(value)) = (key.to_str().and_then(|k| k.strip_prefix(prefix)), value.to_str()) {
                variables.environment.insert(key.to_owned(), value.to_owned());
            }
        }
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::json;

    #[test]
    fn a_value_that_only_a_build_uses_is_not_submitted() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("Dockerfile"), "FROM scratch").unwrap();
        for (build, kept, variables) in
            [(json!({"args": {"NPM_TOKEN": "Bearer t0ken"}}), &["site"][..], ""), (json!({}), &["site", "token"], "other = 1")]
        {
            let task = json!({"Name": "t", "Driver": "docker", "Env": {"SITE": "shop.test"}, "Config": {"build": build}});
            let job = serde_json::from_value(json!({"ID": "web", "TaskGroups": [{"Tasks": [task]}]})).unwrap();
            let variable_flags =
                [("token", "t0ken"), ("site", "shop.test")].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let submission = Some(JobSubmission { variable_flags, variables: "other = 1".to_owned(), ..JobSubmission::default() });
            let mut sources = [Source { job, submission, ..Source::default() }];
            let mut dockerfiles = Dockerfiles::default();
            dockerfiles.take(&mut sources[0].job, None, &directory.path().join("jobs.nix")).unwrap();
            hide_build_arguments(&mut sources, &dockerfiles).unwrap();
            let left = sources[0].submission.as_ref().unwrap();
            assert_eq!(Vec::from_iter(left.variable_flags.keys().map(String::as_str)), kept);
            assert_eq!(left.variables, variables);
        }
    }

    #[test]
    fn warnings_of_the_plan_are_not_repeated() {
        let source = Source::default();
        assert_eq!(source.new_warnings("a\nb"), ["a", "b"]);
        source.plan_warnings.get_or_init(|| "a".to_owned());
        assert_eq!(source.new_warnings("a\nb"), ["b"]);
    }
}
