//! The `build` key, as options for `docker build` and `podman build`.

pub(crate) mod bases;
pub(crate) mod ports;

use crate::{
    Conversion, Entry, Error,
    node::Node,
    project::{Content, Project, label},
};
use floe_model::{StringMap, upload::IMAGE_REGISTRY};
use std::collections::BTreeSet;

/// An image that is built from source. Paths are relative to the project's directory.
#[derive(Default, PartialEq)]
pub struct Build {
    /// The Compose service.
    pub service: String,
    /// The name that Compose gives the image.
    pub local_name: String,
    /// The `NAME:TAG` that the job expects in the cluster.
    pub pushed_name: String,
    /// A directory or a Git URL.
    pub context: String,
    /// The text of `dockerfile_inline`.
    pub dockerfile: Option<String>,
    /// Options that both engines have.
    pub options: Vec<String>,
    /// The paths, relative to the context, whose changes need a new image. Without any, each deploy builds.
    pub inputs: Vec<String>,
    /// The secret values that the options refer to.
    pub environment: StringMap,
    /// The earlier services whose images it needs, by their names in its Dockerfile.
    pub bases: StringMap,
    /// The images that its Dockerfile names, except for additional contexts.
    pub used_images: BTreeSet<String>,
}

pub(crate) fn is_remote(context: &str) -> bool {
    context.contains("://") || context.starts_with("git@") || context.starts_with("github.com/")
}

impl Build {
    /// The image in the job, before it is pinned.
    pub fn reference(&self) -> String {
        format!("{IMAGE_REGISTRY}/{}", self.pushed_name)
    }

    pub(crate) fn parse(
        project: &Project<'_>,
        service: &str,
        image: Option<String>,
        node: Node,
        out: &mut Conversion,
    ) -> Result<Self, Error> {
        let (name, mut fields) = (format!("{}-{service}", project.name), node.fields()?);
        let mut build = Self {
            service: service.to_owned(),
            pushed_name: format!("{}:latest", label(&name)),
            local_name: image.unwrap_or(name),
            context: fields.string("context")?.unwrap_or_else(|| ".".to_owned()),
            ..Self::default()
        };
        // Compose builds the images of job files, so the other keys stay with it.
        if !project.input.options.builds_images {
            return Ok(build);
        }
        build.dockerfile = fields.string("dockerfile_inline")?;
        let in_context = |file: &str| {
            if file.starts_with('/') || is_remote(&build.context) { file.to_owned() } else { format!("{}/{file}", build.context) }
        };
        let stated = fields.string("dockerfile")?;
        let file = in_context(stated.as_deref().unwrap_or("Dockerfile"));
        build.options.extend(stated.map(|_| format!("--file={file}")));
        let contexts = fields.pairs("additional_contexts")?;
        for (name, value) in &contexts {
            match value.str()?.strip_prefix(bases::SERVICE_PREFIX) {
                Some(service) => build.bases.extend([(name.clone(), service.to_owned())]),
                None => build.options.push(format!("--build-context={name}={}", value.str()?)),
            }
        }
        for (key, option) in [("target", "target"), ("network", "network"), ("shm_size", "shm-size"), ("cache_from", "cache-from")] {
            build.options.extend(fields.strings(key)?.iter().map(|value| format!("--{option}={value}")));
        }
        for (key, option) in [("no_cache", "--no-cache"), ("pull", "--pull")] {
            build.options.extend(fields.flag(key)?.then(|| option.to_owned()));
        }
        for (key, option, separator) in [("labels", "label", '='), ("ssh", "ssh", '='), ("extra_hosts", "add-host", ':')] {
            for (name, value) in fields.pairs(key)? {
                build.options.push(if value.is_null() {
                    format!("--{option}={name}")
                } else {
                    format!("--{option}={name}{separator}{}", value.str()?)
                });
            }
        }
        for (name, value) in fields.pairs("args")? {
            match if value.is_null() { project.environment.0.get(&name) } else { Some(value.text()?) } {
                Some(text) if text.is_secret => {
                    build.options.push(format!("--build-arg={name}"));
                    build.environment.insert(name, text.value.clone());
                }
                text => build.options.extend(text.map(|text| format!("--build-arg={name}={}", text.value))),
            }
        }
        build.used_images = build.read_used_images(project, &file);
        build.used_images.retain(|image| contexts.iter().all(|(name, _)| name != image));
        fields.list("secrets").into_iter().try_for_each(|node| build.add_secret(project, node))?;
        // The image goes to one node, under one name.
        drop((fields.take("platforms"), fields.take("tags")));
        out.skip_rest(fields);
        Ok(build)
    }

    /// Reads `x-floe.build_inputs`.
    pub(crate) fn set_inputs(&mut self, node: Node) -> Result<(), Error> {
        if is_remote(&self.context) {
            return Err(node.error("floe cannot read the files of a remote context; remove this key"));
        }
        let empty = node.error("name at least one path, such as . for the whole context");
        self.inputs = node.items().iter().map(|path| path.str().map(str::to_owned)).collect::<Result<_, _>>()?;
        if self.inputs.is_empty() { Err(empty) } else { Ok(()) }
    }

    /// The builder reports a Dockerfile that cannot be read.
    fn read_used_images(&self, project: &Project<'_>, file: &str) -> BTreeSet<String> {
        let text = match (&self.dockerfile, project.input.files.read(file)) {
            (Some(text), _) => text.clone(),
            (None, Ok(Entry::File { bytes, .. })) if !is_remote(&self.context) => String::from_utf8_lossy(&bytes).into_owned(),
            _ => String::new(),
        };
        let arguments = self.options.iter().filter_map(|option| option.strip_prefix("--build-arg=")?.split_once('='));
        bases::used_images(&text, arguments.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    fn add_secret(&mut self, project: &Project<'_>, node: Node) -> Result<(), Error> {
        let missing = node.error("the secret needs a file or an environment variable that is set");
        let (name, target) = if node.is_map() {
            let mut fields = node.fields()?;
            (fields.required("source")?, fields.string("target")?)
        } else {
            (node.str()?.to_owned(), None)
        };
        let source = match project.secrets.get(&name) {
            Some(Content::File(path)) => format!("src={path}"),
            Some(Content::Text(text)) => {
                let variable = format!("FLOE_BUILD_SECRET_{}", self.environment.len());
                self.environment.insert(variable.clone(), text.value.clone());
                format!("env={variable}")
            }
            _ => return Err(missing),
        };
        self.options.push(format!("--secret=id={},{source}", target.unwrap_or(name)));
        Ok(())
    }
}
