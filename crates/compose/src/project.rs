//! Converts the project as a whole: its name, what it declares, the services that are enabled, and the jobs.

use crate::{
    Conversion, Error, Input, JobFile, Note, Source, basic, document,
    dotenv::Environment,
    extension::{self, Extension},
    hcl::{Block, string},
    mount::Origin,
    node::{Fields, Text},
    outline::{Keys, Outline, outlines, task_name},
    routes, service,
};
use floe_model::container::network_volume::NetworkVolume;
use floe_model::{container::compose::PEER_NAMES_ATTRIBUTE, survival::SPREAD_KEY};
use std::collections::BTreeMap;

/// The length of a DNS label.
pub(crate) const MAX_LABEL_BYTES: usize = 63;

/// What the conversion of a service needs to know about the project.
pub(crate) struct Project<'a> {
    pub(crate) input: &'a Input<'a>,
    pub(crate) name: String,
    pub(crate) environment: Environment,
    pub(crate) extension: Extension,
    pub(crate) volumes: BTreeMap<String, Origin>,
    /// The declared networks, which other projects can join.
    networks: BTreeMap<String, Network>,
    pub(crate) secrets: BTreeMap<String, Content>,
    pub(crate) configs: BTreeMap<String, Content>,
    pub(crate) services: BTreeMap<String, Outline>,
}

struct Network {
    name: String,
    is_internal: bool,
}

/// The `driver_opts` of an NFS or CIFS volume.
#[derive(Clone)]
pub(crate) struct Share {
    pub(crate) fs_type: String,
    pub(crate) device: String,
    pub(crate) options: String,
}

/// Where a secret or config comes from.
pub(crate) enum Content {
    File(String),
    Text(Text),
    External,
}

/// A project's files, parsed, interpolated and merged.
#[derive(Clone)]
pub struct Loaded {
    root: Fields,
    environment: Environment,
    name: String,
    skipped: Vec<Note>,
    notes: Vec<Note>,
    assignments: Vec<crate::stages::Assignment>,
}

/// Reads a project, which depends neither on its node nor on the facts. The result serves either a release or all kinds of job files.
///
/// # Errors
/// If a file is not valid.
pub fn load(input: &Input<'_>) -> Result<Loaded, Error> {
    let mut out = Conversion { options: input.options, ..Conversion::default() };
    let mut environment = environment(input.env_files, input.environment, &mut out)?;
    let given = input.name.map(str::to_owned).or_else(|| environment.0.get("COMPOSE_PROJECT_NAME").map(|name| name.value.clone()));
    let name = |own: Option<&str>| {
        project_name(
            given.as_deref().filter(|name| !name.is_empty()).or(own).unwrap_or(input.directory.rsplit('/').next().unwrap_or_default()),
        )
    };
    let root = document::load(input, &mut environment, name, &mut out)?.fields()?;
    Ok(Loaded { root, environment, name: out.project, skipped: out.skipped, notes: out.notes, assignments: out.assignments })
}

/// Converts a Compose project.
///
/// # Errors
/// If the project is not valid.
pub fn convert(input: &Input<'_>, loaded: &Loaded) -> Result<Conversion, Error> {
    let Loaded { root, environment, name, skipped, notes, assignments } = loaded.clone();
    let mut out = Conversion { options: input.options, project: name, skipped, notes, assignments, ..Conversion::default() };
    match convert_document(input, root, environment, &mut out) {
        // An unset variable is the cause of whatever is wrong with its key.
        Err(error) => Err(out
            .skipped
            .iter()
            .find(|note| note.is_fatal && below_key(&note.path, &error.place))
            .map_or(error, |note| Error::new(&note.path, &note.text))),
        Ok(()) => {
            crate::stages::refuse_production_secrets(input, &mut out);
            Ok(out)
        }
    }
}

fn below_key(path: &str, key: &str) -> bool {
    path.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

fn convert_document(input: &Input<'_>, mut root: Fields, environment: Environment, out: &mut Conversion) -> Result<(), Error> {
    // `name` is already in use, and Compose itself ignores `version`.
    drop((root.take("name"), root.take("version")));
    let (enabled, disabled) = enabled_services(&mut root, input, &environment, out)?;
    basic::skip(input, &mut root, basic::PROJECT_KEYS, out);
    let mut project = Project {
        input,
        name: out.project.clone(),
        extension: Extension::parse(root.map(extension::KEY)?)?,
        volumes: volumes(root.map("volumes")?, input, out)?,
        networks: networks(root.map("networks")?, input, out)?,
        secrets: contents(root.map("secrets")?, &environment, out)?,
        configs: contents(root.map("configs")?, &environment, out)?,
        services: BTreeMap::new(),
        environment,
    };
    let (mut services, mut left_out, mut proxies) = (Vec::new(), Vec::new(), routes::Proxies::default());
    for mut keys in disabled {
        if !keys.extension.flag("skip")? {
            proxies.add(&project, &keys)?;
        }
    }
    for mut keys in enabled {
        let is_skipped = keys.extension.flag("skip")?;
        if !input.options.all_keys || (!is_skipped && !proxies.add(&project, &keys)?) {
            services.push(keys);
            continue;
        }
        out.skipped.retain(|note| !below_key(&note.path, &keys.fields.path));
        if !is_skipped {
            out.skip(&keys.fields.path, "floe's ingress takes its place, with the routes of the other services' labels");
        }
        left_out.push(keys);
    }
    project.services = outlines(&project, &mut services, &left_out, out)?;
    for route in routes::take_all(&project, &mut services, (&left_out, &proxies), out)? {
        project.services.entry(route.service.clone()).and_modify(|outline| outline.routes.push(route));
    }
    out.node = input.node.map(str::to_owned).or(project.extension.node.clone());
    out.stages = project.extension.stages;
    out.is_spread = project.extension.spread && input.options.job_per_service;
    if project.extension.spread && !out.is_spread {
        out.skip("x-floe.spread", "only floe deploy spreads a project");
    }
    out.needs_node =
        services.len() > 1 || out.node.is_some() || project.networks.values().any(|network| !project.owns_network(&network.name));
    if services.is_empty() {
        out.refuse("services", "no service is left to run");
    }
    add_jobs(&project, services, out)?;
    out.skip_rest(root);
    if !input.options.compose_block {
        out.skip(
            "services",
            format!("Docker's resolver address, names per network, and exit code 0 as a success; {}", crate::UPGRADE_ADVICE),
        );
    }
    Ok(())
}

fn add_jobs(project: &Project<'_>, services: Vec<Keys>, out: &mut Conversion) -> Result<(), Error> {
    let members = services.into_iter().filter_map(|keys| Some((project.services.get(&keys.name)?, keys)));
    let (owners, mut guests): (Vec<_>, Vec<_>) = members.partition(|(outline, _)| outline.group == outline.task);
    let mut jobs = BTreeMap::<(bool, &str), Vec<Block>>::new();
    for (outline, keys) in owners {
        let guests = guests.extract_if(.., |(guest, _)| guest.group == outline.group).collect();
        jobs.entry((!outline.is_one_shot, &outline.job)).or_default().push(service::convert(project, (outline, keys), guests, out)?);
        out.budget.check("services")?;
    }
    for ((is_service, id), groups) in jobs {
        let text = job_text(id, !is_service, out.is_spread && project.is_movable(id), groups, out)?;
        out.jobs.push(JobFile { id: id.to_owned(), text, is_batch: !is_service });
    }
    Ok(())
}

impl Project<'_> {
    pub(crate) fn network(&self, key: &str) -> String {
        self.networks.get(key).map_or_else(|| format!("{}_{key}", self.name), |network| network.name.clone())
    }

    /// Whether the service has no way out of its networks.
    pub(crate) fn is_internal(&self, outline: &Outline) -> bool {
        outline.names.keys().all(|name| self.networks.values().any(|network| network.name == *name && network.is_internal))
    }

    pub(crate) fn owns_network(&self, name: &str) -> bool {
        name.strip_prefix(&self.name).is_some_and(|rest| rest.starts_with('_'))
    }

    /// Whether a spread project's job may run on any node.
    pub(crate) fn is_movable(&self, job: &str) -> bool {
        !self.services.values().any(|outline| outline.job == job && outline.needs_project_node(self))
    }

    /// The reference for a job. Job files keep the tag, which is the user's to change.
    pub(crate) fn pinned(&self, image: &str) -> String {
        self.input.facts.images.get(image).filter(|_| self.input.options.pins_images).map_or(image, |details| &details.image).to_owned()
    }
}

/// The non-empty value of a variable in the caller's environment, or else in the env files.
///
/// # Errors
/// If a file is not valid.
pub fn variable(name: &str, env_files: &[Source], of_caller: &BTreeMap<String, String>) -> Result<Option<String>, Error> {
    Ok(environment(env_files, of_caller, &mut Conversion::default())?
        .0
        .remove(name)
        .map(|text| text.value)
        .filter(|value| !value.is_empty()))
}

fn environment(env_files: &[Source], of_caller: &BTreeMap<String, String>, out: &mut Conversion) -> Result<Environment, Error> {
    let (mut caller, mut files) = (Environment::default(), Environment::default());
    of_caller.iter().for_each(|(name, value)| caller.set(name, Text::plain(value)));
    env_files.iter().try_for_each(|source| files.read(source, &caller, false, out))?;
    for (name, text) in files.0.iter().filter(|(_, text)| text.is_secret) {
        if caller.0.get(name).is_some_and(|own| own.value != text.value) {
            out.note(name, "your environment overrides the value of the env files");
        }
    }
    files.0.extend(caller.0);
    Ok(files)
}

/// Normalizes a project name as Compose does.
fn project_name(given: &str) -> Result<String, Error> {
    let name: String = given.to_ascii_lowercase().chars().filter(|c| c.is_ascii_alphanumeric() || "_-".contains(*c)).collect();
    let name = name.trim_start_matches(['_', '-']);
    if name.is_empty() || name.len() > MAX_LABEL_BYTES {
        return Err(Error::new(
            "name",
            format!("the project name {given:?} needs 1 to {MAX_LABEL_BYTES} letters or digits; set name in the file"),
        ));
    }
    Ok(name.to_owned())
}

/// A DNS label that resembles `name`.
pub(crate) fn label(name: &str) -> String {
    let replace = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    name.chars().map(replace).take(MAX_LABEL_BYTES).collect::<String>().trim_matches('-').to_owned()
}

/// The services whose profiles are enabled, and the others.
fn enabled_services(
    root: &mut Fields,
    input: &Input<'_>,
    env: &Environment,
    out: &mut Conversion,
) -> Result<(Vec<Keys>, Vec<Keys>), Error> {
    let from_env = env.0.get("COMPOSE_PROFILES").filter(|_| input.profiles.is_empty()).map_or("", |text| &text.value);
    let enabled: Vec<&str> = input.profiles.iter().map(String::as_str).chain(from_env.split(',').map(str::trim)).collect();
    let (mut services, mut disabled) = (Vec::new(), Vec::new());
    for (name, node) in root.map("services")?.into_entries() {
        if label(&name).is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
            return Err(node.error("a service's name must be letters, digits, '_', '.' and '-'"));
        }
        let mut fields = node.fields()?;
        let profiles = fields.strings("profiles")?;
        match profiles.first().filter(|_| !enabled.contains(&"*") && !profiles.iter().any(|name| enabled.contains(&name.as_str()))) {
            Some(profile) => {
                out.skipped.retain(|note| !below_key(&note.path, &fields.path));
                out.skip(&fields.path, format!("add -profile {profile} to include it"));
                out.disabled.push(format!("{}-{}", out.project, task_name(&name)));
                if input.options.all_keys {
                    disabled.push(Keys::new(input, name, fields, out)?);
                }
            }
            None => services.push(Keys::new(input, name, fields, out)?),
        }
    }
    if services.is_empty() {
        return Err(Error::new(
            "services",
            if out.disabled.is_empty() { "the key is missing or empty" } else { "all have profiles; choose one with -profile" },
        ));
    }
    Ok((services, disabled))
}

/// The name of a declared volume or network, and whether it is external.
fn global_name(key: &str, fields: &mut Fields, project: &str) -> Result<(String, bool), Error> {
    let external = match fields.take("external") {
        Some(node) if node.is_map() => Some(node.fields()?.required("name")?),
        Some(node) if node.bool()? => Some(key.to_owned()),
        _ => None,
    };
    Ok((fields.string("name")?.or(external.clone()).unwrap_or_else(|| format!("{project}_{key}")), external.is_some()))
}

fn networks(declared: Fields, input: &Input<'_>, out: &mut Conversion) -> Result<BTreeMap<String, Network>, Error> {
    let mut names = BTreeMap::new();
    for (key, node) in declared.into_entries() {
        let mut fields = node.fields()?;
        // The node knows a service's networks from its `compose` block.
        let is_internal = input.options.compose_block && fields.flag("internal")?;
        names.insert(key.clone(), Network { name: global_name(&key, &mut fields, &out.project)?.0, is_internal });
        if let Some(driver) = fields.take("driver").filter(|driver| !matches!(driver.str(), Ok("bridge" | "overlay"))) {
            out.refuse(&driver.path, "only bridge networks are supported; a job file can use a CNI network");
        }
        fields.take("attachable");
        out.skip_rest(fields);
    }
    Ok(names)
}

fn volumes(declared: Fields, input: &Input<'_>, out: &mut Conversion) -> Result<BTreeMap<String, Origin>, Error> {
    let mut origins = BTreeMap::new();
    for (key, node) in declared.into_entries() {
        let mut fields = node.fields()?;
        let (name, is_external) = global_name(&key, &mut fields, &out.project)?;
        if is_external && !input.facts.volumes.contains(&name) {
            out.note(&fields.path, "an external volume is created empty, unless another job of the namespace has created it on the node");
        }
        let mut options = fields.map("driver_opts")?;
        let origin = if let Some(driver) = fields.take("driver").filter(|driver| driver.str() != Ok("local")) {
            out.refuse(&driver.path, "the volume would be a directory on the node; for other storage, a job file can use a CSI volume");
            None
        } else if input.options.copies_files
            && options.clone().string("o")?.is_some_and(|list| list.split(',').any(|option| ["bind", "rbind"].contains(&option)))
        {
            Some(Origin::of_path(&options.required("device")?, input))
        } else {
            share(options, out)?.map(|share| Origin::Share(name.clone(), share))
        };
        origins.insert(key, origin.unwrap_or(Origin::Volume(name)));
        out.skip_rest(fields);
    }
    Ok(origins)
}

fn share(mut fields: Fields, out: &mut Conversion) -> Result<Option<Share>, Error> {
    let mut text = |key: &str| fields.string(key).map(Option::unwrap_or_default);
    let (share, path) = (Share { fs_type: text("type")?, device: text("device")?, options: text("o")? }, fields.path.clone());
    out.skip_rest(fields);
    match NetworkVolume::parse(&share.fs_type, &share.device, &share.options) {
        Ok(_) => {}
        // A directory in its place would silently take the data that belongs on the server.
        Err(reason) if ["nfs", "nfs4", "cifs"].contains(&share.fs_type.as_str()) => {
            out.note(&path, format!("the job is refused until you change this: {reason}"));
        }
        Err(_) if [&share.fs_type, &share.device, &share.options].iter().all(|text| text.is_empty()) => return Ok(None),
        Err(_) => {
            out.skip(&path, "only NFS and CIFS shares are mounted, so the volume is a directory on the node");
            return Ok(None);
        }
    }
    out.needs(&path, "the node needs client.images.allow_network_volumes, and client.host_namespaces to write to the share");
    Ok(Some(share))
}

fn contents(declared: Fields, environment: &Environment, out: &mut Conversion) -> Result<BTreeMap<String, Content>, Error> {
    let mut contents = BTreeMap::new();
    for (key, node) in declared.into_entries() {
        let mut fields = node.fields()?;
        let inline = fields.parse("content", |node| node.text().cloned())?;
        let variable = fields.string("environment")?;
        let text = inline.or(variable.as_ref().and_then(|name| environment.0.get(name).cloned()));
        out.budget.spend(text.as_ref().map_or(0, |text| text.value.len()), &fields.path)?;
        if let Some(name) = variable.filter(|_| text.is_none() && out.options.is_strict) {
            out.refuse(&fields.path, format!("the variable {name} is not set"));
        }
        // These name the object in Docker. A value that the project lacks has to be supplied either way.
        drop((fields.take("external"), fields.take("name")));
        contents.insert(key, fields.string("file")?.map(Content::File).or(text.map(Content::Text)).unwrap_or(Content::External));
        out.skip_rest(fields);
    }
    Ok(contents)
}

fn job_text(id: &str, is_batch: bool, is_movable: bool, groups: Vec<Block>, out: &Conversion) -> Result<String, Error> {
    let mut job = Block::labelled("job", id).comment("Converted from Docker Compose by floe job convert.");
    let mut text = String::new();
    if is_batch {
        job.set("type", string("batch"));
    }
    if is_movable {
        let attribute = format!("\"${{attr.{PEER_NAMES_ATTRIBUTE}}}\"");
        job.push(Block::new("constraint").with("attribute", attribute).with("operator", string("is_set")));
        job.push(Block::map("meta", vec![(SPREAD_KEY.to_owned(), string("true"))]));
    } else if out.node.is_some() || (out.needs_node && !out.options.checks_node) {
        let description = string("The node that runs the project; floe node status lists the names");
        let mut variable = Block::labelled("variable", "node").with("type", "string").with("description", description);
        out.node.iter().for_each(|node| variable.set("default", string(node)));
        text = variable.render() + "\n";
        let constraint = Block::new("constraint").with("attribute", "\"${node.unique.name}\"").with("value", "var.node");
        job.push(constraint.comment("As in Compose, the services share one machine, with its bridge and its volumes."));
    }
    groups.into_iter().for_each(|group| job.push(group));
    floe_jobspec::format_hcl(&(text + &job.render()), id).map_err(|error| Error::new(id, format!("cannot write the job: {error}")))
}
