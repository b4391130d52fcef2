//! Builds, looks up and pushes a project's images, and packs its mounted files.

use super::{Project, node::Target, running::Running, tasks};
use crate::{
    args::image::Engine,
    commands::image::{Builder, InputsName, LocalImage, announce_kept},
    output,
};
use anyhow::{Context, anyhow};
use floe_api::{ApiClient, ApiError, route::endpoint};
use floe_compose::{Build, Conversion, Facts};
use floe_model::{
    Job,
    container::{
        compose::{volume_mounts, volume_option},
        image_details::ImageDetails,
        image_setting,
    },
    upload::{UploadRef, require_architecture},
};
use std::collections::{BTreeMap, BTreeSet};

/// The key of a job's `meta` with the details of its images. As under Docker, a tag is looked up once, and later deploys need no registry.
const META_KEY: &str = "compose_images";
const ENGINES: [Engine; 2] = [Engine::Docker, Engine::Podman];

pub(in crate::commands) async fn inspect_image(client: &ApiClient, node: &str, image: &str) -> Result<ImageDetails, ApiError> {
    Ok(client.call(endpoint::InspectImage, &[("image", image.to_owned()), ("node", node.to_owned())], &()).await?.value)
}

pub(super) fn remember(job: &mut Job, conversion: &Conversion, facts: &Facts) -> anyhow::Result<()> {
    let is_own = |(name, details): &(&String, &ImageDetails)| {
        conversion.images.contains_key(*name) && tasks(job).any(|task| image_setting(task, "image") == Some(&details.image))
    };
    let own: BTreeMap<_, _> = facts.images.iter().filter(is_own).collect();
    if !own.is_empty() {
        job.meta.insert(META_KEY.to_owned(), serde_json::to_string(&own)?);
    }
    Ok(())
}

/// Admission adds this constraint only for a stored image. A dry run sends no image, so its plan would show the constraint as removed.
pub(super) fn require_architectures(job: &mut Job, unsent: &[LocalImage]) {
    for task in job.task_groups.iter_mut().flat_map(|group| &mut group.tasks) {
        if let Some(image) = unsent.iter().find(|image| image_setting(task, "image") == Some(&image.reference())) {
            require_architecture(task, image.architecture());
        }
    }
}

pub(super) struct Images<'a> {
    pub(super) client: &'a ApiClient,
    pub(super) project: &'a Project,
    pub(super) target: &'a Target,
    pub(super) running: &'a Running,
    /// Whether all tags are looked up again.
    pub(super) pull: bool,
}

impl Images<'_> {
    /// Adds the details of what `jobs` use to the facts, and returns what has to be pushed.
    pub(super) async fn gather(&self, draft: &Conversion, jobs: &[&Job], facts: &mut Facts) -> anyhow::Result<Vec<LocalImage>> {
        let references = |task| volume_mounts(task).filter_map(|mount| volume_option(mount, "files")).chain(image_setting(task, "image"));
        let used: BTreeSet<&str> = jobs.iter().flat_map(|job| tasks(job)).flat_map(references).collect();
        let mut local = Vec::new();
        for copy in draft.copies.iter().filter(|copy| used.contains(&*copy.reference())) {
            let packed = LocalImage::from_files(self.project.resolve(&copy.path), copy.excluded.iter().map(Into::into).collect()).await;
            local.push((
                copy.reference(),
                packed.map_err(|error| anyhow!("cannot copy {error}; x-floe.exclude leaves paths out"))?.named(&copy.pushed_name)?,
            ));
        }
        for (name, wants_newest) in &draft.images {
            let known = self.remembered(name)?;
            let (details, image) =
                if used.contains(&**name) { self.find(name, known, *wants_newest || self.pull).await? } else { (known, None) };
            facts.images.extend(details.map(|details| (name.clone(), details)));
            local.extend(image.map(|image| (name.clone(), image)));
        }
        let (names, mut due) = (self.inputs_names(&draft.builds)?, used.clone());
        for build in draft.builds.iter().filter(|build| used.contains(&*build.reference()) && !self.pull) {
            if let Some(image) = names.get(&*build.service).and_then(|name| name.find_in(&self.running.jobs)) {
                announce_kept(&build.service);
                facts.images.insert(build.reference(), inspect_image(self.client, &self.target.name, image).await?);
                due.remove(&*build.reference());
            }
        }
        local.extend(self.build(&draft.builds, &due, &names).await?);
        for (name, image) in &local {
            facts.images.insert(name.clone(), image.details()?);
        }
        Ok(local.into_iter().map(|(_, image)| image).collect())
    }

    fn remembered(&self, name: &str) -> anyhow::Result<Option<ImageDetails>> {
        let mut jobs: Vec<_> = self.running.jobs.iter().filter_map(|job| Some((job, job.meta.get(META_KEY)?))).collect();
        jobs.sort_by_key(|(job, _)| (!job.stop, !job.job_type.is_batch(), job.job_modify_index));
        let mut all = BTreeMap::<String, ImageDetails>::new();
        for (job, text) in jobs {
            all.append(&mut serde_json::from_str(text).with_context(|| format!("read {META_KEY} of job {:?}", job.id))?);
        }
        Ok(all.remove(name).filter(|_| UploadRef::image(name).is_none()))
    }

    /// An image that the node cannot pull comes from this machine, and keeps doing so.
    async fn find(
        &self,
        name: &str,
        known: Option<ImageDetails>,
        is_due: bool,
    ) -> anyhow::Result<(Option<ImageDetails>, Option<LocalImage>)> {
        let local = || LocalImage::from_engine(name, ENGINES.into(), &self.target.architecture);
        let is_from_registry = known.as_ref().is_some_and(|known| UploadRef::image(&known.image).is_none());
        match known.filter(|_| !is_due) {
            Some(known) if !is_from_registry => {
                let image = local().await.inspect_err(|error| output::warning(&format!("{name} stays as it was last sent: {error:#}")));
                Ok((Some(known), image.ok()))
            }
            Some(known) => Ok((Some(known), None)),
            None => match inspect_image(self.client, &self.target.name, name).await {
                Ok(details) => Ok((Some(details), None)),
                Err(error) if is_from_registry => Err(error.into()),
                Err(error) => {
                    let image = local().await.map_err(|local| anyhow!("{error}\n{local:#}"))?;
                    output::warning(&format!("using {}, because {error}", image.label));
                    Ok((None, Some(image)))
                }
            },
        }
    }

    /// The image names of the builds that list their inputs, by service.
    fn inputs_names<'a>(&self, builds: &'a [Build]) -> anyhow::Result<BTreeMap<&'a str, InputsName>> {
        let mut names = BTreeMap::new();
        for build in builds.iter().filter(|build| !build.inputs.is_empty()) {
            let place = format!("services.{}.x-floe.build_inputs", build.service);
            // A base without inputs may change with each deploy, and would never reach this image.
            let bases = build.bases.values().map(|base| {
                names.get(base.as_str()).with_context(|| format!("{place}: the build uses the image of {base}, which needs this key too"))
            });
            let bases = bases.collect::<anyhow::Result<Vec<_>>>()?;
            let name = InputsName::read(build, &self.project.canonical, &self.target.architecture, &bases).context(place)?;
            names.insert(build.service.as_str(), name);
        }
        Ok(names)
    }

    /// Builds the `used` images and their bases, and returns the former.
    async fn build(
        &self,
        builds: &[Build],
        used: &BTreeSet<&str>,
        names: &BTreeMap<&str, InputsName>,
    ) -> anyhow::Result<Vec<(String, LocalImage)>> {
        let mut needed: Vec<&Build> = Vec::new();
        for build in builds.iter().rev() {
            if used.contains(&*build.reference()) || needed.iter().flat_map(|later| later.bases.values()).any(|base| *base == build.service)
            {
                needed.push(build);
            }
        }
        if needed.is_empty() {
            return Ok(Vec::new());
        }
        let mut builder = Builder::find(self.pull).await?;
        builder.may_emulate = self.target.may_emulate();
        let mut built = BTreeMap::new();
        for build in needed.into_iter().rev() {
            let image = builder.build(build, &self.project.canonical, &self.target.architecture, &built).await;
            let image = image.with_context(|| format!("build the service {:?}", build.service))?;
            let name = names.get(&*build.service).map_or(build.pushed_name.as_str(), InputsName::as_str);
            built.insert(&*build.service, (build, image.named(name)?));
        }
        Ok(built.into_values().map(|(build, image)| (build.reference(), image)).filter(|(name, _)| used.contains(&**name)).collect())
    }
}
