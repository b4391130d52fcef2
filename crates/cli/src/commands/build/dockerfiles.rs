//! The `build` blocks of job files. The cluster gets only the images that come of them.

use super::architecture;
use crate::commands::image::{Builder, InputsName, LocalImage, announce_kept};
use anyhow::{Context, bail, ensure};
use floe_api::{ApiClient, ApiError};
use floe_compose::Build;
use floe_model::{
    Job, JobId, Task, Value,
    container::{BUILD_KEY, blocks, image_setting},
    group::Constraint,
    secret::references_in,
    upload::{ARCHITECTURE_ATTRIBUTE, require_architecture},
    validate::runs_images,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const BUILD_ARG: &str = "--build-arg=";

/// One build, which any number of tasks share.
#[derive(PartialEq)]
struct Recipe {
    directory: PathBuf,
    context: String,
    options: Vec<String>,
    inputs: Vec<String>,
    /// What the job asks for.
    architecture: Option<String>,
}

/// A task with a `build` block.
struct Target {
    job: JobId,
    /// Its position among the job's tasks.
    task: usize,
    name: String,
    recipe: Recipe,
    /// `None` until it is built or found.
    image: Option<Image>,
}

#[derive(Clone, Copy)]
enum Image {
    /// Its position in `images`.
    Built(usize),
    /// The cluster has it.
    Kept,
}

#[derive(Default)]
pub(in crate::commands) struct Dockerfiles {
    targets: Vec<Target>,
    images: Vec<LocalImage>,
}

impl Dockerfiles {
    pub(in crate::commands) fn is_empty(&self) -> bool {
        self.targets.is_empty()
    }

    /// Whether a build gets arguments.
    pub(in crate::commands) fn has_arguments(&self) -> bool {
        self.targets.iter().flat_map(|target| &target.recipe.options).any(|option| option.starts_with(BUILD_ARG))
    }

    /// Takes the blocks out of a job from `file`. Until they are built, their tasks have a placeholder for the image.
    pub(in crate::commands) fn take(&mut self, job: &mut Job, app: Option<&str>, file: &Path) -> anyhow::Result<()> {
        let directory = Path::new(".").join(file.parent().unwrap_or(file));
        let (mut position, is_multiregion) = (0, job.regions().next().is_some());
        for group in &mut job.task_groups {
            for task in &mut group.tasks {
                if runs_images(&task.driver)
                    && let Some(block) = task.config.remove(BUILD_KEY).filter(|block| !block.is_null())
                {
                    let architecture = wanted_architecture(task, job.constraints.iter().chain(&group.constraints));
                    let recipe = Recipe::parse(&block, task, &directory, architecture);
                    let recipe = recipe.with_context(|| format!("job {:?} -> task {:?} -> config: build", job.id, task.name))?;
                    // Each region has its own images, and this region's job says nothing of the others.
                    ensure!(recipe.inputs.is_empty() || !is_multiregion, "job {:?}: a multiregion job cannot have build.inputs", job.id);
                    let name = format!("{}:latest", app.unwrap_or("build"));
                    task.config.insert("image".to_owned(), format!("unbuilt.invalid/{name}").into());
                    self.targets.push(Target { job: job.id.clone(), task: position, name, recipe, image: None });
                }
                position += 1;
            }
        }
        Ok(())
    }

    /// Builds the job's images, unless an earlier job had the same block or the inputs have not changed, and pins them.
    pub(in crate::commands) async fn build(&mut self, client: &ApiClient, job: &mut Job, pull: bool) -> anyhow::Result<()> {
        while let Some(next) = self.targets.iter().position(|target| target.job == job.id && target.image.is_none()) {
            let mut target = self.targets.remove(next);
            let architecture = target.architecture(client).await;
            let failed = || format!("build the image of job {:?}", job.id);
            let architecture = architecture.with_context(failed)?;
            let (image, reference) = self.provide(client, &target, &architecture, pull).await.with_context(failed)?;
            let task = job.task_groups.iter_mut().flat_map(|group| &mut group.tasks).nth(target.task);
            let task = task.context("two jobs have the same ID")?;
            task.config.insert("image".to_owned(), reference.into());
            require_architecture(task, &architecture);
            target.image = Some(image);
            self.targets.push(target);
        }
        Ok(())
    }

    /// Finds or builds the target's image, and returns it with its pinned reference.
    async fn provide(&mut self, client: &ApiClient, target: &Target, architecture: &str, pull: bool) -> anyhow::Result<(Image, String)> {
        let (build, directory) = (target.to_build(), &target.recipe.directory);
        let alike: Vec<_> = self.targets.iter().filter(|other| other.recipe == target.recipe).collect();
        if let Some((position, image)) = alike.iter().find_map(|other| other.built().zip(self.images.get(other.built()?))) {
            return Ok((Image::Built(position), image.reference()));
        }
        let name = (!build.inputs.is_empty()).then(|| InputsName::read(&build, directory, architecture, &[])).transpose()?;
        if let Some(name) = name.as_ref().filter(|_| !pull) {
            // A new job or a migration takes the image of the others.
            let mut jobs = Vec::new();
            for job in std::iter::once(&target.job).chain(alike.iter().map(|other| &other.job)) {
                jobs.extend(deployed(client, job).await?);
            }
            if let Some(reference) = name.find_in(&jobs) {
                if alike.iter().all(|other| other.image.is_none()) {
                    announce_kept(&build.service);
                }
                return Ok((Image::Kept, reference.to_owned()));
            }
        }
        let image = Builder::find(pull).await?.build(&build, directory, architecture, &BTreeMap::new()).await?;
        let image = image.named(name.as_ref().map_or(&build.pushed_name, InputsName::as_str))?;
        let reference = image.reference();
        self.images.push(image);
        Ok((Image::Built(self.images.len() - 1), reference))
    }

    /// `client` must be in the job's namespace.
    pub(in crate::commands) async fn send(&self, client: &ApiClient, job: &Job) -> anyhow::Result<()> {
        for image in self.targets.iter().filter(|target| target.job == job.id).filter_map(|target| self.images.get(target.built()?)) {
            if job.regions().next().is_none() {
                image.send(client).await?;
            }
            for region in job.regions() {
                image.send(&client.clone().in_region(Some(region.to_owned()))).await.with_context(|| format!("region {region:?}"))?;
            }
        }
        Ok(())
    }
}

/// The job as the cluster has it. A token cannot read a stage that the deploy is about to create.
async fn deployed(client: &ApiClient, job: &JobId) -> Result<Option<Job>, ApiError> {
    match client.job(job.as_str()).await {
        Err(ApiError::Refused { status: 403 | 404, .. }) => Ok(None),
        job => job.map(Some),
    }
}

impl Target {
    fn built(&self) -> Option<usize> {
        match self.image? {
            Image::Built(position) => Some(position),
            Image::Kept => None,
        }
    }

    async fn architecture(&self, client: &ApiClient) -> anyhow::Result<String> {
        let nodes = architecture::of_nodes(client).await?;
        let architecture = self.recipe.architecture.as_deref().unwrap_or(architecture::preferred(&nodes));
        ensure!(nodes.is_empty() || nodes.iter().any(|own| own == architecture), "no node has the architecture {architecture}");
        Ok(architecture.to_owned())
    }

    fn to_build(&self) -> Build {
        let Recipe { directory, context, options, inputs, .. } = &self.recipe;
        Build {
            service: directory.join(context).components().as_path().display().to_string(),
            pushed_name: self.name.clone(),
            context: context.clone(),
            options: options.clone(),
            inputs: inputs.clone(),
            ..Build::default()
        }
    }
}

fn wanted_architecture<'a>(task: &'a Task, outer: impl Iterator<Item = &'a Constraint>) -> Option<String> {
    let attribute = format!("${{attr.{ARCHITECTURE_ATTRIBUTE}}}");
    let stated =
        outer.chain(&task.constraints).find(|own| own.l_target == attribute && ["", "=", "==", "is"].contains(&own.operand.as_str()));
    image_setting(task, "arch").or(stated.map(|own| own.r_target.as_str())).map(str::to_owned)
}

fn text(key: &str, value: &Value) -> anyhow::Result<String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => bail!("{key} must be a string"),
    }
}

/// The entries of a block, or of HCL's list of them.
fn entries(value: &Value) -> anyhow::Result<Vec<(&String, &Value)>> {
    let maps: Option<Vec<_>> = blocks(value).map(Value::as_object).collect();
    Ok(maps.context("expected a block")?.into_iter().flatten().filter(|(_, value)| !value.is_null()).collect())
}

impl Recipe {
    fn parse(block: &Value, task: &Task, directory: &Path, architecture: Option<String>) -> anyhow::Result<Self> {
        ensure!(
            ["image", "load"].iter().all(|key| image_setting(task, key).is_none()),
            "it takes the place of image and load; remove those"
        );
        ensure!(blocks(block).count() == 1, "write one block");
        let mut recipe =
            Self { directory: directory.to_owned(), context: ".".to_owned(), options: Vec::new(), inputs: Vec::new(), architecture };
        let mut dockerfile = "Dockerfile".to_owned();
        for (key, value) in entries(block)? {
            match key.as_str() {
                "context" => recipe.context = text(key, value)?,
                "dockerfile" => dockerfile = text(key, value)?,
                "target" => recipe.options.push(format!("--target={}", text(key, value)?)),
                "inputs" => {
                    let paths = value.as_array().filter(|paths| !paths.is_empty());
                    let paths = paths.context("inputs must be a list of paths, such as [\".\"] for the whole context")?;
                    recipe.inputs = paths.iter().map(|path| text("each of inputs", path)).collect::<anyhow::Result<_>>()?;
                }
                "args" => {
                    for (name, value) in entries(value).context("args")? {
                        let value = text(name, value)?;
                        ensure!(
                            value.split("$${").flat_map(references_in).next().is_none(),
                            "args: {name} refers to a secret block, which only a running task can read; pass a file in build.secrets"
                        );
                        recipe.options.push(format!("{BUILD_ARG}{name}={value}"));
                    }
                }
                "secrets" => {
                    for (name, value) in entries(value).context("secrets")? {
                        let file = text(name, value)?;
                        ensure!(
                            !format!("{name}{file}").contains([',', '"']),
                            "secrets: {name:?} and its file cannot have a comma or quote"
                        );
                        recipe.options.push(format!("--secret=id={name},src={file}"));
                    }
                }
                _ => bail!("{key:?} is unknown; use context, dockerfile, target, args, secrets or inputs"),
            }
        }
        let file = Path::new(&recipe.context).join(dockerfile);
        let shown: PathBuf = directory.join(&file).components().collect();
        ensure!(shown.is_file() || !is_in_nix_build(), "{DECLARED_BUILD}");
        ensure!(shown.is_file(), "there is no Dockerfile at {}", shown.display());
        recipe.options.push(format!("--file={}", file.display()));
        Ok(recipe)
    }
}

const DECLARED_BUILD: &str =
    "a job that a flake declares cannot use build: name an image from floe image push, or build one with dockerTools";

/// The flake's checks and a host's system validate copies of the job files, which have no Dockerfile beside them.
fn is_in_nix_build() -> bool {
    std::env::var_os("NIX_BUILD_TOP").is_some() && std::env::var_os("IN_NIX_SHELL").is_none()
}
