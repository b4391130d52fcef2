//! The `build` blocks of job files. The cluster gets only the images that come of them.

use super::architecture;
use crate::commands::image::{Builder, LocalImage};
use anyhow::{Context, bail, ensure};
use floe_api::ApiClient;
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
    /// Its position in `images`, once it is built.
    image: Option<usize>,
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
        let mut position = 0;
        for group in &mut job.task_groups {
            for task in &mut group.tasks {
                if runs_images(&task.driver)
                    && let Some(block) = task.config.remove(BUILD_KEY).filter(|block| !block.is_null())
                {
                    let architecture = wanted_architecture(task, job.constraints.iter().chain(&group.constraints));
                    let recipe = Recipe::parse(&block, task, &directory, architecture);
                    let recipe = recipe.with_context(|| format!("job {:?} -> task {:?} -> config: build", job.id, task.name))?;
                    let name = format!("{}:latest", app.unwrap_or("build"));
                    task.config.insert("image".to_owned(), format!("unbuilt.invalid/{name}").into());
                    self.targets.push(Target { job: job.id.clone(), task: position, name, recipe, image: None });
                }
                position += 1;
            }
        }
        Ok(())
    }

    /// Builds the job's images, unless an earlier job had the same block, and pins them.
    pub(in crate::commands) async fn build(&mut self, client: &ApiClient, job: &mut Job, pull: bool) -> anyhow::Result<()> {
        while let Some(next) = self.targets.iter().position(|target| target.job == job.id && target.image.is_none()) {
            let mut target = self.targets.remove(next);
            target.image = self.targets.iter().filter(|other| other.recipe == target.recipe).find_map(|other| other.image);
            if target.image.is_none() {
                target.image = Some(self.images.len());
                self.images.push(target.build(client, pull).await.with_context(|| format!("build the image of job {:?}", job.id))?);
            }
            let task = job.task_groups.iter_mut().flat_map(|group| &mut group.tasks).nth(target.task);
            let (task, image) = task.zip(self.image_of(&target)).context("two jobs have the same ID")?;
            task.config.insert("image".to_owned(), image.reference().into());
            require_architecture(task, image.architecture());
            self.targets.push(target);
        }
        Ok(())
    }

    fn image_of(&self, target: &Target) -> Option<&LocalImage> {
        self.images.get(target.image?)
    }

    /// `client` must be in the job's namespace.
    pub(in crate::commands) async fn send(&self, client: &ApiClient, job: &Job) -> anyhow::Result<()> {
        for image in self.targets.iter().filter(|target| target.job == job.id).filter_map(|target| self.image_of(target)) {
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

impl Target {
    async fn build(&self, client: &ApiClient, pull: bool) -> anyhow::Result<LocalImage> {
        let Recipe { directory, context, options, architecture } = &self.recipe;
        let nodes = architecture::of_nodes(client).await?;
        let architecture = architecture.as_deref().unwrap_or(architecture::preferred(&nodes));
        ensure!(nodes.is_empty() || nodes.iter().any(|own| own == architecture), "no node has the architecture {architecture}");
        let build = Build {
            service: directory.join(context).components().as_path().display().to_string(),
            pushed_name: self.name.clone(),
            context: context.clone(),
            options: options.clone(),
            ..Build::default()
        };
        Builder::find(pull).await?.build(&build, directory, architecture, &BTreeMap::new()).await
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
        let mut recipe = Self { directory: directory.to_owned(), context: ".".to_owned(), options: Vec::new(), architecture };
        let mut dockerfile = "Dockerfile".to_owned();
        for (key, value) in entries(block)? {
            match key.as_str() {
                "context" => recipe.context = text(key, value)?,
                "dockerfile" => dockerfile = text(key, value)?,
                "target" => recipe.options.push(format!("--target={}", text(key, value)?)),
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
                _ => bail!("{key:?} is unknown; use context, dockerfile, target, args or secrets"),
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
