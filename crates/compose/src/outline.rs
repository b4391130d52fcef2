//! Takes the keys that relate services to each other: images, mounts, names, dependencies and shared networks.

use crate::{
    Build, Conversion, Error, Input, basic,
    directories::{below, normalize},
    extension,
    mount::{Mount, Origin},
    node::{Fields, Node},
    project::{Project, label},
    routes::Route,
};
use std::collections::{BTreeMap, BTreeSet};

/// What other services need to know about a service.
#[derive(Default)]
pub(crate) struct Outline {
    pub(crate) task: String,
    /// The task of the service whose network it is in.
    pub(crate) group: String,
    pub(crate) job: String,
    pub(crate) count: u32,
    /// The reference before it is pinned.
    pub(crate) image: String,
    /// The directory from which the image is built.
    pub(crate) build_context: Option<String>,
    /// Whether it runs to completion, as a batch job.
    pub(crate) is_one_shot: bool,
    /// Whether its instances are the members of a replicated database.
    pub(crate) has_failover: bool,
    /// Whether it publishes a port, or uses the node's devices or namespaces.
    uses_node: bool,
    /// Its host names in each of its networks.
    pub(crate) names: BTreeMap<String, BTreeSet<String>>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) routes: Vec<Route>,
    pub(crate) dependencies: Vec<Dependency>,
}

pub(crate) struct Dependency {
    pub(crate) path: String,
    pub(crate) service: String,
    /// A `condition` of floe's `depends_on`.
    pub(crate) condition: &'static str,
    is_required: bool,
}

/// The keys of a service that have not been taken yet.
pub(crate) struct Keys {
    pub(crate) name: String,
    pub(crate) fields: Fields,
    pub(crate) deploy: Fields,
    pub(crate) extension: Fields,
    pub(crate) labels: Vec<(String, Node)>,
}

impl Keys {
    pub(crate) fn new(input: &Input<'_>, name: String, mut fields: Fields, out: &mut Conversion) -> Result<Self, Error> {
        let mut deploy = fields.map("deploy")?;
        basic::skip_in_service(input, &mut fields, &mut deploy, out);
        let labels = [deploy.pairs("labels")?, fields.pairs("labels")?].concat();
        Ok(Self { name, labels, deploy, extension: fields.map(extension::KEY)?, fields })
    }
}

pub(crate) fn task_name(service: &str) -> String {
    service.replace('.', "-")
}

type Outlines = BTreeMap<String, Outline>;

/// `left_out` are the services that others need not wait for.
pub(crate) fn outlines(project: &Project<'_>, services: &mut [Keys], left_out: &[Keys], out: &mut Conversion) -> Result<Outlines, Error> {
    let mut built_by = floe_model::StringMap::new();
    for Keys { name, fields, extension, .. } in services.iter_mut() {
        let inputs = extension.take("build_inputs");
        if let Some(node) = fields.take("build") {
            let mut build = Build::parse(project, name, fields.clone().string("image")?, node, out)?;
            match inputs {
                Some(inputs) if project.input.options.builds_images => build.set_inputs(inputs)?,
                Some(inputs) => out.skip(&inputs.path, "use floe deploy, which builds the images"),
                None => {}
            }
            let is_same = |other: &Build| {
                (&other.local_name, &other.context, &other.options, &other.inputs)
                    == (&build.local_name, &build.context, &build.options, &build.inputs)
            };
            let same = out.builds.iter().find(|other| project.input.options.builds_images && is_same(other));
            built_by.insert(name.clone(), same.unwrap_or(&build).service.clone());
            if same.is_none() {
                out.builds.push(build);
            }
        } else if let Some(inputs) = inputs {
            return Err(inputs.error("the service has no build"));
        }
    }
    crate::build::bases::resolve(&built_by, out)?;
    let mut all = Outlines::new();
    for keys in services.iter_mut() {
        if all.values().any(|other| label(&other.task) == label(&keys.name)) {
            return Err(Error::new(&keys.fields.path, "its name differs from another service's only in case or punctuation; rename one"));
        }
        all.insert(keys.name.clone(), Outline::take(project, keys, out)?);
    }
    services.iter_mut().try_for_each(|keys| relate(keys, &mut all, out))?;
    all.values_mut().for_each(|outline| outline.dependencies.retain(|on| left_out.iter().all(|keys| keys.name != on.service)));
    let dependencies = || all.values().flat_map(|outline| &outline.dependencies);
    if let Some(unknown) = dependencies().find(|on| on.is_required && !all.contains_key(&on.service)) {
        return Err(Error::new(&unknown.path, format!("the service {:?} is not defined, or its profile is not enabled", unknown.service)));
    }
    let awaited: BTreeSet<_> = dependencies().map(|on| (on.service.clone(), on.condition)).collect();
    let shared: BTreeSet<_> = all.values().filter(|outline| outline.group != outline.task).map(|outline| outline.group.clone()).collect();
    for (name, outline) in &mut all {
        let is_awaited = |condition| awaited.contains(&(name.clone(), condition));
        if is_awaited("complete") && shared.contains(&outline.group) {
            out.refuse(
                &format!("services.{name}"),
                "a service that shares a network cannot be awaited with service_completed_successfully",
            );
        }
        outline.is_one_shot =
            !shared.contains(&outline.group) && (is_awaited("complete") || (outline.is_one_shot && !is_awaited("healthy")));
        let has_own_job = outline.is_one_shot || project.input.options.job_per_service;
        outline.job = if has_own_job { format!("{}-{}", project.name, outline.group) } else { project.name.clone() };
    }
    Ok(all)
}

impl Outline {
    fn take(project: &Project<'_>, keys: &mut Keys, out: &mut Conversion) -> Result<Self, Error> {
        let Keys { name, fields, deploy, extension, .. } = keys;
        let failover = extension.take("failover");
        let count = deploy.parse("replicas", Node::number)?.or(fields.parse("scale", Node::number)?);
        let count = count.unwrap_or(if failover.is_some() { floe_model::failover::MIN_MEMBERS } else { 1 });
        let mut outline = Self { task: task_name(name), group: task_name(name), count, ..Self::default() };
        let image = fields.string("image")?;
        let is_same = |build: &Build| {
            image.as_ref().is_some_and(|image| image.trim_end_matches(":latest") == build.local_name.trim_end_matches(":latest"))
        };
        let build = out.builds.iter().find(|build| build.service == *name).or_else(|| out.builds.iter().find(|build| is_same(build)));
        outline.build_context = build.map(|build| normalize(&build.context));
        outline.image = build.map(Build::reference).or(image).ok_or_else(|| Error::new(&fields.path, "image or build is missing"))?;
        outline.mounts = Mount::take_all(fields, project, out)?;
        outline.add_volumes(project, name, &fields.path)?;
        outline.take_names(project, name, fields, out)?;
        outline.dependencies = fields.pairs("depends_on")?.into_iter().map(|entry| dependency(entry, out)).collect::<Result<_, _>>()?;
        outline.uses_node = !fields.clone().list("ports").is_empty()
            || ["devices", "privileged", "pid", "cpuset"].iter().any(|key| fields.has(key))
            || ["network_mode", "ipc", "uts"].iter().any(|key| fields.clone().take(key).is_some_and(|mode| mode.str() == Ok("host")));
        let serves = ["ports", "expose", "healthcheck"].iter().any(|key| fields.has(key));
        outline.is_one_shot = !project.input.options.job_per_service
            && !serves
            && matches!(fields.clone().string("restart")?.as_deref(), Some("no" | "false"));
        failover.map_or(Ok(()), |node| outline.replicate(project, &node))?;
        Ok(outline)
    }

    /// Applies `x-floe.failover`. The members run on different nodes, so they must need nothing of the project's.
    fn replicate(&mut self, project: &Project<'_>, node: &Node) -> Result<(), Error> {
        if node.str()? != "postgres" {
            return Err(node.error("expected postgres"));
        }
        if !(project.extension.spread && project.input.options.job_per_service) {
            return Err(node.error("the members run on different nodes; set x-floe.spread: true in the project, and use floe deploy"));
        }
        if self.uses_node {
            return Err(node.error("the primary changes its node; remove ports and what else uses the node, and reach it with floe proxy"));
        }
        let is_pinned = |mount: &&Mount| match mount.origin {
            Origin::Project(_) => !mount.is_read_only,
            Origin::Volume(_) | Origin::Tmpfs { .. } => false,
            _ => true,
        };
        if let Some(mount) = self.mounts.iter().find(is_pinned) {
            return Err(Error::new(&mount.path, "with x-floe.failover, keep the data in a named volume, and mount project files with :ro"));
        }
        self.has_failover = true;
        Ok(())
    }

    /// Adds the image's volumes, and names the anonymous ones, because Compose keeps them when it recreates a container.
    fn add_volumes(&mut self, project: &Project<'_>, service: &str, path: &str) -> Result<(), Error> {
        let name_of = |target: &str| format!("{}_{service}_{}", project.name, label(target));
        // Whether there is a volume for a single instance, and one for replicas.
        let existing = |target: &str| {
            let has = |suffix: &str| project.input.facts.volumes.contains(&(name_of(target) + suffix));
            [has(""), has(".0")]
        };
        for volume in project.input.facts.images.get(&self.image).into_iter().flat_map(|image| &image.volumes) {
            let target = normalize(&format!("/{volume}"));
            // A writable mount above keeps the data too. In mounted source code, though, the image's content is wanted.
            let keeps = |mount: &Mount| match &mount.origin {
                Origin::Tmpfs { .. } => false,
                Origin::Project(path) => !mount.is_read_only && (self.build_context.is_none() || project.locate(path).exists),
                _ => !mount.is_read_only,
            };
            let is_mounted = self.mounts.iter().any(|mount| {
                below(&target, &mount.target).is_some_and(|rest| rest.is_empty() || (keeps(mount) && existing(&target) == [false; 2]))
            });
            if !is_mounted && target != "/" && ["/dev", "/proc", "/sys"].iter().all(|dir| below(&target, dir).is_none()) {
                self.mounts.push(Mount { path: format!("{path}.image"), target, ..Mount::default() });
            }
        }
        let mut names = BTreeSet::new();
        for mount in self.mounts.iter_mut().filter(|mount| matches!(mount.origin, Origin::Anonymous)) {
            if !names.insert(label(&mount.target)) && project.input.options.is_strict {
                return Err(Error::new(
                    &mount.path,
                    format!("{} would get the same volume as a similar path; mount a named volume there", mount.target),
                ));
            }
            let name = name_of(&mount.target);
            mount.origin = match existing(&mount.target) {
                [true, false] if self.count > 1 && project.input.options.is_strict => {
                    let reason = format!(
                        "replicas would start without the data of volume {name}; mount a volume at {}, or stop the job and delete that one",
                        mount.target
                    );
                    return Err(Error::new(&mount.path, reason));
                }
                [_, false] if self.count <= 1 => Origin::Volume(name),
                [_, false] if !project.input.options.all_keys => Origin::Anonymous,
                _ => Origin::PerReplica(name),
            };
        }
        Ok(())
    }

    fn take_names(&mut self, project: &Project<'_>, name: &str, fields: &mut Fields, out: &mut Conversion) -> Result<(), Error> {
        let container = fields.string("container_name")?.or((self.count == 1).then(|| format!("{}-{name}-1", project.name)));
        let own: BTreeSet<String> = [name.to_owned()].into_iter().chain(container).chain(fields.clone().string("hostname")?).collect();
        for (key, network) in fields.pairs("networks")? {
            let mut network = network.fields()?;
            self.names.insert(project.network(&key), own.iter().cloned().chain(network.strings("aliases")?).collect());
            out.skip_rest(network);
        }
        if self.names.is_empty() {
            self.names.insert(project.network("default"), own);
        }
        Ok(())
    }

    /// Whether the service would lose something on another node than its project's. Each node gets its own copy of the project's files,
    /// which is as good while no service writes them. The other projects in an external network resolve only their node's names.
    pub(crate) fn needs_project_node(&self, project: &Project<'_>) -> bool {
        let has_data = |mount: &Mount| match &mount.origin {
            Origin::Volume(_) if self.has_failover => false,
            Origin::Tmpfs { .. } => false,
            Origin::Project(path) => project.overlapping(path).any(|(_, other)| !other.is_read_only),
            _ => true,
        };
        self.uses_node || self.mounts.iter().any(has_data) || self.names.keys().any(|network| !project.owns_network(network))
    }

    fn depend_on(&mut self, service: &str, node: &Node) {
        if self.dependencies.iter().all(|known| known.service != service) {
            self.dependencies.push(Dependency {
                path: node.path.clone(),
                service: service.to_owned(),
                condition: "started",
                is_required: true,
            });
        }
    }
}

/// Takes the keys that name another service.
fn relate(Keys { name, fields, .. }: &mut Keys, all: &mut Outlines, out: &mut Conversion) -> Result<(), Error> {
    let Some(mut own) = all.remove(name) else { return Ok(()) };
    for link in fields.list("links") {
        let (service, alias) = link.str()?.split_once(':').unwrap_or((link.str()?, link.str()?));
        own.depend_on(service, &link);
        // Only the linking service knows the alias.
        if let Some(other) = all.get_mut(service).filter(|_| alias != service) {
            let network = format!("{}_{name}_links", out.project);
            other.names.entry(network.clone()).or_default().insert(alias.to_owned());
            own.names.entry(network).or_default().insert(name.clone());
        }
    }
    for node in fields.list("volumes_from") {
        let (service, mode) = node.str()?.split_once(':').unwrap_or((node.str()?, ""));
        let Some(other) = all.get(service) else {
            out.refuse(&node.path, "name a service of this project");
            continue;
        };
        for mount in other.mounts.iter().filter(|mount| !matches!(mount.origin, Origin::Tmpfs { .. })) {
            own.mounts.retain(|known| known.target != mount.target || !known.path.ends_with(".image"));
            if own.mounts.iter().all(|known| known.target != mount.target) {
                own.mounts.push(Mount { is_read_only: mount.is_read_only || mode == "ro", ..mount.clone() });
            }
        }
        own.depend_on(service, &node);
    }
    if let Some(node) = fields.clone().take("network_mode")
        && let Some((kind, wanted)) = node.str()?.split_once(':')
    {
        let is_meant = |(service, other): &(&String, &Outline)| {
            *service == wanted || (kind == "container" && other.names.values().any(|names| names.contains(wanted)))
        };
        if let Some((service, owner)) = all.iter().find(is_meant).filter(|(_, owner)| owner.count == own.count) {
            own.depend_on(service, &node);
            own.group.clone_from(&owner.group);
            own.names.clear();
            fields.take("network_mode");
            all.values_mut().filter(|other| other.group == own.task).for_each(|other| other.group.clone_from(&own.group));
        }
    }
    all.insert(name.clone(), own);
    Ok(())
}

fn dependency((service, node): (String, Node), out: &mut Conversion) -> Result<Dependency, Error> {
    let mut fields = node.fields()?;
    let condition = fields.parse("condition", |node| match node.str()? {
        "service_started" => Ok("started"),
        "service_healthy" => Ok("healthy"),
        "service_completed_successfully" => Ok("complete"),
        _ => Err(node.error("expected service_started, service_healthy or service_completed_successfully")),
    })?;
    let is_required = fields.parse("required", Node::bool)?.unwrap_or(true);
    let path = fields.path.clone();
    out.skip_rest(fields);
    Ok(Dependency { path, service, condition: condition.unwrap_or("started"), is_required })
}
