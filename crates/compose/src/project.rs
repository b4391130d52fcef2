//! Converts the project as a whole: its name, the services that are enabled, their names and dependencies, and the jobs.

use crate::{
    Conversion, Error, Input, JobFile, document,
    dotenv::Environment,
    hcl::{Block, string},
    node::{Fields, Node, Text},
    service,
};
use floe_model::container::network_volume::NetworkVolume;
use std::collections::{BTreeMap, BTreeSet};

/// The length of a DNS label.
pub(crate) const MAX_LABEL_BYTES: usize = 63;

/// What the conversion of a service needs to know about the project.
pub(crate) struct Project<'a> {
    pub(crate) input: &'a Input<'a>,
    pub(crate) name: String,
    pub(crate) environment: Environment,
    pub(crate) volumes: BTreeMap<String, Volume>,
    pub(crate) secrets: BTreeMap<String, Content>,
    pub(crate) configs: BTreeMap<String, Content>,
    pub(crate) services: BTreeMap<String, Outline>,
}

/// A declared volume.
#[derive(Clone)]
pub(crate) struct Volume {
    /// Its name in the cluster.
    pub(crate) name: String,
    pub(crate) share: Option<Share>,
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

/// What other services need to know about a service.
#[derive(Default)]
pub(crate) struct Outline {
    pub(crate) group: String,
    pub(crate) job: String,
    /// Whether it runs to completion, as a batch job.
    pub(crate) is_one_shot: bool,
    pub(crate) has_check: bool,
    /// The host names that lead to it.
    pub(crate) names: BTreeSet<String>,
    pub(crate) dependencies: Vec<Dependency>,
}

pub(crate) struct Dependency {
    pub(crate) path: String,
    pub(crate) service: String,
    /// A `condition` of floe's `depends_on`.
    pub(crate) condition: &'static str,
    is_required: bool,
}

/// Converts a Compose project.
///
/// # Errors
/// If the project is not valid, or uses `include` or `extends`.
pub fn convert(input: &Input<'_>) -> Result<Conversion, Error> {
    let mut out = Conversion::default();
    let mut environment = environment(input, &mut out)?;
    let given = input.name.map(str::to_owned).or_else(|| environment.0.get("COMPOSE_PROJECT_NAME").map(|name| name.value.clone()));
    let name = |own: Option<&str>| project_name(given.as_deref().filter(|name| !name.is_empty()).or(own).unwrap_or(input.directory_name));
    let mut root = document::load(input.documents, &mut environment, name, &mut out)?.fields()?;
    refuse_indirection(&mut root, "include")?;
    // `name` is already in use, and Compose itself ignores `version`.
    drop((root.take("name"), root.take("version")));

    let mut services = enabled_services(&mut root, input, &environment, &mut out)?;
    let project = Project {
        input,
        name: out.project.clone(),
        volumes: volumes(root.map("volumes")?, &mut out)?,
        secrets: contents(root.map("secrets")?, &environment, &mut out)?,
        configs: contents(root.map("configs")?, &environment, &mut out)?,
        services: outlines(&mut services, &mut out)?,
        environment,
    };
    if let Some(networks) = root.take("networks") {
        out.skip(&networks.path, "all services share the node's bridge, so networks do not separate them");
    }
    out.needs_node = services.len() > 1 || input.node.is_some();
    let mut jobs = BTreeMap::<(bool, &str), Vec<Block>>::new();
    for (name, fields) in services {
        let Some(outline) = project.services.get(&name) else { continue };
        let group = service::convert(&project, (&name, outline), fields, &mut out)?;
        jobs.entry((!outline.is_one_shot, &outline.job)).or_default().push(group);
    }
    out.skip_rest(root);
    for ((is_service, id), groups) in jobs {
        let text = job_text(id, !is_service, groups, out.needs_node, input)?;
        out.jobs.push(JobFile { id: id.to_owned(), text, is_batch: !is_service });
    }
    Ok(out)
}

fn environment(input: &Input<'_>, out: &mut Conversion) -> Result<Environment, Error> {
    let (mut caller, mut files) = (Environment::default(), Environment::default());
    input.environment.iter().for_each(|(name, value)| caller.set(name, Text::plain(value)));
    input.env_files.iter().try_for_each(|source| files.read(source, &caller, false, out))?;
    files.0.extend(caller.0);
    Ok(files)
}

/// Normalizes a project name as Compose does.
fn project_name(given: &str) -> Result<String, Error> {
    let name: String = given.to_ascii_lowercase().chars().filter(|c| c.is_ascii_alphanumeric() || "_-".contains(*c)).collect();
    let name = name.trim_start_matches(['_', '-']);
    if name.is_empty() || name.len() > MAX_LABEL_BYTES {
        return Err(Error::new("name", format!("the project name {given:?} needs 1 to {MAX_LABEL_BYTES} letters or digits; set -name")));
    }
    Ok(name.to_owned())
}

/// A DNS label that resembles `name`.
pub(crate) fn label(name: &str) -> String {
    let replace = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    name.chars().map(replace).take(MAX_LABEL_BYTES).collect::<String>().trim_matches('-').to_owned()
}

/// Leaving out such a key would give a job that lacks a part of its definition.
fn refuse_indirection(fields: &mut Fields, key: &str) -> Result<(), Error> {
    let advice = "not supported; resolve it with `docker compose config -o resolved.yaml`, and convert that file";
    fields.take(key).map_or(Ok(()), |node| Err(node.error(advice)))
}

fn enabled_services(root: &mut Fields, input: &Input<'_>, env: &Environment, out: &mut Conversion) -> Result<Vec<(String, Fields)>, Error> {
    let from_env = env.0.get("COMPOSE_PROFILES").filter(|_| input.profiles.is_empty()).map_or("", |text| &text.value);
    let enabled: Vec<&str> = input.profiles.iter().map(String::as_str).chain(from_env.split(',').map(str::trim)).collect();
    let mut services = Vec::new();
    for (name, node) in root.map("services")?.into_entries() {
        if label(&name).is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
            return Err(node.error("a service's name must be letters, digits, '_', '.' and '-'"));
        }
        let mut fields = node.fields()?;
        let profiles = fields.strings("profiles")?;
        match profiles.first().filter(|_| !enabled.contains(&"*") && !profiles.iter().any(|name| enabled.contains(&name.as_str()))) {
            Some(profile) => out.skip(&fields.path, format!("add -profile {profile} to convert it")),
            None => {
                refuse_indirection(&mut fields, "extends")?;
                services.push((name, fields));
            }
        }
    }
    if services.is_empty() {
        return Err(Error::new("services", "there is no service to convert; if all have profiles, choose one with -profile"));
    }
    Ok(services)
}

fn volumes(declared: Fields, out: &mut Conversion) -> Result<BTreeMap<String, Volume>, Error> {
    let mut names = BTreeMap::new();
    for (key, node) in declared.into_entries() {
        let mut fields = node.fields()?;
        let external = match fields.take("external") {
            Some(node) if node.is_map() => Some(node.fields()?.required("name")?),
            Some(node) if node.bool()? => Some(key.clone()),
            _ => None,
        };
        if external.is_some() {
            out.note(&fields.path, "an external volume is created empty, unless another job of the namespace has created it on the node");
        }
        let name = fields.string("name")?.or(external).unwrap_or_else(|| format!("{}_{key}", out.project));
        let share = if let Some(driver) = fields.take("driver").filter(|driver| driver.str() != Ok("local")) {
            out.skip(&driver.path, "the volume is a directory on the node; for other storage, use a CSI volume");
            None
        } else {
            share(fields.map("driver_opts")?, out)?
        };
        names.insert(key, Volume { name, share });
        out.skip_rest(fields);
    }
    Ok(names)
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
    out.note(&path, "the node needs client.images.allow_network_volumes, and client.host_namespaces to write to the share");
    Ok(Some(share))
}

fn contents(declared: Fields, environment: &Environment, out: &mut Conversion) -> Result<BTreeMap<String, Content>, Error> {
    let mut contents = BTreeMap::new();
    for (key, node) in declared.into_entries() {
        let mut fields = node.fields()?;
        let inline = fields.parse("content", |node| node.text().cloned())?;
        let text = inline.or(fields.string("environment")?.and_then(|name| environment.0.get(&name).cloned()));
        // These name the object in Docker. A value that the project lacks has to be supplied either way.
        drop((fields.take("external"), fields.take("name")));
        contents.insert(key, fields.string("file")?.map(Content::File).or(text.map(Content::Text)).unwrap_or(Content::External));
        out.skip_rest(fields);
    }
    Ok(contents)
}

/// Takes the keys that relate services to each other.
fn outlines(services: &mut [(String, Fields)], out: &mut Conversion) -> Result<BTreeMap<String, Outline>, Error> {
    let (mut all, mut aliases) = (BTreeMap::<String, Outline>::new(), Vec::new());
    for (name, fields) in services.iter_mut() {
        let mut outline = Outline { group: name.replace('.', "-"), has_check: fields.has("healthcheck"), ..Outline::default() };
        if all.values().any(|other| label(&other.group) == label(name)) {
            return Err(Error::new(&fields.path, "its name differs from another service's only in case or punctuation; rename one"));
        }
        outline.names.extend([name.clone()].into_iter().chain(fields.string("container_name")?).chain(fields.clone().string("hostname")?));
        for (_, network) in fields.pairs("networks")? {
            let mut network = network.fields()?;
            outline.names.extend(network.strings("aliases")?);
            out.skip_rest(network);
        }
        outline.dependencies = fields.pairs("depends_on")?.into_iter().map(|entry| dependency(entry, out)).collect::<Result<_, _>>()?;
        for link in fields.list("links") {
            let (service, alias) = link.str()?.split_once(':').unwrap_or((link.str()?, link.str()?));
            aliases.push((service.to_owned(), alias.to_owned()));
            if !outline.dependencies.iter().any(|known| known.service == service) {
                let (path, service) = (link.path.clone(), service.to_owned());
                outline.dependencies.push(Dependency { path, service, condition: "started", is_required: true });
            }
        }
        let serves = ["ports", "expose", "healthcheck"].iter().any(|key| fields.has(key));
        outline.is_one_shot = !serves && matches!(fields.clone().string("restart")?.as_deref(), Some("no" | "false"));
        all.insert(name.clone(), outline);
    }
    let known: BTreeSet<String> = all.keys().cloned().collect();
    if let Some(unknown) = all.values().flat_map(|outline| &outline.dependencies).find(|on| on.is_required && !known.contains(&on.service))
    {
        return Err(Error::new(&unknown.path, format!("the service {:?} is not defined, or its profile is not enabled", unknown.service)));
    }
    let awaited: BTreeSet<_> =
        all.values().flat_map(|outline| &outline.dependencies).map(|on| (on.service.clone(), on.condition)).collect();
    for (name, outline) in &mut all {
        let is_awaited = |condition| awaited.contains(&(name.clone(), condition));
        outline.is_one_shot = is_awaited("complete") || (outline.is_one_shot && !is_awaited("healthy"));
        outline.job = if outline.is_one_shot { format!("{}-{}", out.project, outline.group) } else { out.project.clone() };
        outline.names.extend(aliases.iter().filter(|(service, _)| service == name).map(|(_, alias)| alias.clone()));
    }
    Ok(all)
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

fn job_text(id: &str, is_batch: bool, groups: Vec<Block>, needs_node: bool, input: &Input<'_>) -> Result<String, Error> {
    let mut job = Block::labelled("job", id).comment("Converted from Docker Compose by floe job convert.");
    let mut text = String::new();
    if is_batch {
        job.set("type", string("batch"));
    }
    if needs_node {
        let description = string("The node that runs the project; floe node status lists the names");
        let mut variable = Block::labelled("variable", "node").with("type", "string").with("description", description);
        input.node.into_iter().for_each(|node| variable.set("default", string(node)));
        text = variable.render() + "\n";
        let constraint = Block::new("constraint").with("attribute", "\"${node.unique.name}\"").with("value", "var.node");
        job.push(constraint.comment("As in Compose, the services share one machine, with its bridge and its volumes."));
    }
    groups.into_iter().for_each(|group| job.push(group));
    floe_jobspec::format_hcl(&(text + &job.render()), id).map_err(|error| Error::new(id, format!("cannot write the job: {error}")))
}
