//! `floe cluster place`, and the same check in `floe cluster apply`: turns what modules/placement.nix says about each machine into the
//! input of `floe_admission::placement`.

use super::objects::{Object, ObjectsFile};
use crate::commands::reconcile::declared_jobs;
use anyhow::{Context, anyhow, bail, ensure};
use floe_admission::placement::{self, Declaration, Host};
use floe_jobspec::{Format, ParseInput};
use floe_model::{
    Job, JobKey, StringMap, Timestamp, VariableKey, declared::Owner, ids::DEFAULT_NAMESPACE, service::ingress::claimed_hostnames,
    tenancy::NamespaceSpec,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::ExitCode,
};

const MAX_FILE_BYTES: usize = 256 << 20;

/// The machines of one region, by the names of their NixOS configurations.
pub(super) type Machines = BTreeMap<String, Machine>;

/// The value of `services.floe.placement`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Machine {
    pub(super) check: Check,
    configuration: Value,
    system: String,
    has_gpu: bool,
    cni_networks: Vec<String>,
    namespaces: BTreeMap<String, Map<String, Value>>,
    node_pools: Map<String, Value>,
    objects: Option<String>,
    jobs: Vec<JobSet>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Check {
    /// The names of all the region's configurations.
    pub(super) machines: Vec<String>,
    /// How many machines may run this configuration.
    copies: u32,
    has_foreign_namespaces: bool,
    assume: Assumptions,
    /// The inventory's `cluster.survive`.
    #[serde(default)]
    survive: Vec<String>,
}

/// The inventory's `cluster.assume`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Assumptions {
    hosts: BTreeMap<String, HostAssumptions>,
    namespaces: Vec<String>,
    jobs: Vec<String>,
    variables: Vec<String>,
    unchecked: Vec<String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct HostAssumptions {
    volumes: Vec<String>,
    devices: Vec<String>,
    meta: StringMap,
}

#[derive(Deserialize, PartialEq)]
struct JobSet {
    owner: String,
    /// The contents of the job files, by name.
    files: StringMap,
    /// The entries whose files only a build would give.
    unread: Vec<String>,
    /// The flake's own file for an entry, if it has one.
    sources: StringMap,
    /// The flake's file for the other entries.
    file: Option<String>,
}

pub(super) fn command(file: &Path) -> anyhow::Result<ExitCode> {
    let read = || anyhow::Ok(serde_json::from_slice(&crate::files::read_bounded(file, MAX_FILE_BYTES)?)?);
    check(&read().with_context(|| format!("read {}", file.display()))?).map(|()| ExitCode::SUCCESS)
}

/// Fails if a declared object is invalid, or if a job cannot run.
pub(super) fn check(machines: &Machines) -> anyhow::Result<()> {
    let Some(check) = machines.values().next().map(|machine| &machine.check) else { return Ok(()) };
    let mut declared = Declaration { has_foreign_namespaces: check.has_foreign_namespaces, ..Declaration::default() };
    add_objects(&mut declared, machines)?;
    let lines = findings(declared, machines, check).unwrap_or_else(|error| vec![format!("{error:#}")]);
    if !lines.is_empty() {
        bail!(
            "these jobs cannot run on the declared hosts:\n{}\ncluster.assume in the inventory states what was made by hand",
            lines.join("\n")
        );
    }
    Ok(())
}

fn findings(mut declared: Declaration, machines: &Machines, Check { assume, survive, .. }: &Check) -> anyhow::Result<Vec<String>> {
    for (name, machine) in machines {
        machine.add_to(&mut declared, name, assume.hosts.get(name).cloned().unwrap_or_default())?;
    }
    assume.namespaces.iter().for_each(|name| add_namespace(&mut declared, name));
    let files = add_jobs(&mut declared, machines)?;
    declared.assumed_jobs.extend(assume.jobs.iter().chain(&assume.unchecked).map(|name| job_key(name)));
    let variable = |(path, namespace): (&str, &str)| VariableKey { namespace: namespace.into(), path: path.to_owned() };
    declared.assumed_variables = assume.variables.iter().map(|name| variable(split(name))).collect();
    declared.jobs.retain(|job| assume.unchecked.iter().all(|name| job_key(name) != job.key()));
    for name in survive {
        declared.surviving.extend(sites(&declared, name).context("cluster.survive")?);
    }
    let found = placement::check(&declared, Timestamp(floe_os::unix_nanos())).map_err(anyhow::Error::msg)?;
    let describe = |key: &JobKey, reason: &str| {
        let namespace = if key.namespace == DEFAULT_NAMESPACE { String::new() } else { format!(" in namespace {}", key.namespace) };
        format!("{}: job {:?}{namespace}: {}", files.get(key).map_or("", String::as_str), key.id, reason.replace('\n', "\n  "))
    };
    Ok(found.iter().flat_map(|(key, reasons)| reasons.iter().map(|reason| describe(key, reason))).collect())
}

/// The jobs with host names that an entry of `cluster.survive` stands for: those of an app, or one job.
fn sites(declared: &Declaration, name: &str) -> anyhow::Result<Vec<JobKey>> {
    let all = || declared.jobs.iter().filter(|job| !job.stop && claimed_hostnames(job).next().is_some());
    let app = |job: &Job| declared.apps.get(&job.key()).map(String::as_str);
    let found: Vec<_> = all().filter(|job| app(job) == Some(name) || job.key() == job_key(name)).map(Job::key).collect();
    let entry = |job: &Job| match app(job) {
        Some(app) => app.to_owned(),
        None if job.namespace == DEFAULT_NAMESPACE => job.id.to_string(),
        None => format!("{}@{}", job.id, job.namespace),
    };
    let valid: Vec<_> = all().map(entry).collect();
    match placement::unknown("declared app or job with a host name called", name, valid.iter().map(String::as_str)) {
        Some(error) if found.is_empty() => bail!(error),
        _ => Ok(found),
    }
}

/// Reads `NAME` or `NAME@NAMESPACE`.
fn split(text: &str) -> (&str, &str) {
    text.rsplit_once('@').unwrap_or((text, DEFAULT_NAMESPACE))
}

fn job_key(text: &str) -> JobKey {
    let (id, namespace) = split(text);
    JobKey::new(namespace, id)
}

fn add_namespace(declared: &mut Declaration, name: &str) {
    if declared.namespaces.iter().all(|known| known.name != name) {
        declared.namespaces.push(NamespaceSpec { name: name.into(), ..NamespaceSpec::default() });
    }
}

fn add_objects(declared: &mut Declaration, machines: &Machines) -> anyhow::Result<()> {
    for text in machines.values().filter_map(|machine| machine.objects.as_ref()).collect::<BTreeSet<_>>() {
        let file: ObjectsFile = serde_json::from_str(text).context("read the declared objects")?;
        for (object, entry) in file.entries().context("cluster.objects or cluster.variables is invalid")? {
            // A host's unit would undo each change, and create what was pruned.
            let has_option = |machine: &Machine| match &entry.object {
                Object::Namespace(_) => machine.namespaces.contains_key(&object.name),
                Object::NodePool(_) => machine.node_pools.contains_key(&object.name),
                _ => false,
            };
            let host = machines.iter().find(|(_, machine)| has_option(machine)).map(|(name, _)| name);
            ensure!(host.is_none(), "{object}: is in cluster.objects and in services.floe of {}: remove one", host.map_or("", |name| name));
            match entry.object {
                Object::Namespace(namespace) => declared.namespaces.push(namespace),
                Object::NodePool(pool) => declared.node_pools.push(pool),
                Object::Volume(volume, host) => declared.volumes.push((*volume, host)),
                Object::Key { path, key } => {
                    _ = declared.keys.entry(VariableKey { namespace: object.namespace, path }).or_default().insert(key)
                }
                Object::Policy(_) | Object::Role(_) | Object::AuthMethod(_) | Object::BindingRule(_) => {}
            }
        }
    }
    Ok(())
}

/// Returns the name of each job's file.
fn add_jobs(declared: &mut Declaration, machines: &Machines) -> anyhow::Result<BTreeMap<JobKey, String>> {
    let (mut files, mut seen) = (BTreeMap::new(), Vec::new());
    for (host, set) in machines.iter().flat_map(|(name, machine)| machine.jobs.iter().map(move |set| (name, set))) {
        if seen.contains(&set) {
            continue;
        }
        seen.push(set);
        declared.assumed_jobs.extend(set.unread.iter().map(|name| job_key(name)));
        let directory = tempfile::tempdir().context("create a directory for the job files")?;
        for (name, text) in &set.files {
            ensure!(!name.contains('/'), "{name:?} is not a valid name for a declared job");
            // Only the real cluster knows which images were pushed.
            let text = text.replace("images.floe/", "images.invalid/");
            std::fs::write(directory.path().join(name), text).with_context(|| format!("write {name}"))?;
        }
        for (name, mut source) in declared_jobs(directory.path(), &Owner::new(&set.owner)?)? {
            if source.job.namespace.is_empty() {
                source.job.namespace = DEFAULT_NAMESPACE.into();
            }
            if source.app.is_some() {
                add_namespace(declared, source.job.namespace.as_str());
            }
            let own = name.rsplit_once('.').and_then(|(entry, _)| set.sources.get(entry)).or(set.file.as_ref());
            if let std::collections::btree_map::Entry::Vacant(slot) = files.entry(source.job.key()) {
                slot.insert(own.cloned().unwrap_or_else(|| format!("services.floe.jobs of {host}")));
                for (path, keys) in source.directives.generated {
                    declared.keys.entry(VariableKey { namespace: source.job.namespace.clone(), path }).or_default().extend(keys);
                }
                declared.apps.extend(source.app.map(|app| (source.job.key(), app)));
                declared.jobs.push(source.job);
            }
        }
    }
    Ok(files)
}

impl Machine {
    fn add_to(&self, declared: &mut Declaration, name: &str, assumed: HostAssumptions) -> anyhow::Result<()> {
        if self.configuration.pointer("/server/enabled") == Some(&Value::Bool(true)) {
            declared.has_backup_repository |= self.configuration.pointer("/backup/repository").is_some();
            self.configuration.get("region").and_then(Value::as_str).unwrap_or_default().clone_into(&mut declared.region);
        }
        for (namespace, spec) in &self.namespaces {
            let mut spec = spec.clone();
            spec.insert("name".to_owned(), json!(namespace));
            let parsed = floe_jobspec::parse_namespace(&ParseInput::text(&json!(spec).to_string(), namespace, Format::Json));
            declared.namespaces.push(parsed.map_err(|errors| anyhow!("{name}: services.floe.namespaces: {errors}"))?);
        }
        if !self.node_pools.is_empty() {
            let text = json!({ "node_pool": self.node_pools }).to_string();
            let parsed = floe_jobspec::parse_node_pools(&ParseInput::text(&text, "nodePools", Format::Json));
            declared.node_pools.extend(parsed.map_err(|errors| anyhow!("{name}: services.floe.nodePools: {errors}"))?);
        }
        let host = Host {
            name: name.to_owned(),
            system: self.system.clone(),
            configuration: self.configuration.clone(),
            cni_networks: self.cni_networks.clone(),
            devices: assumed.devices.into_iter().chain(self.has_gpu.then(|| "nvidia/gpu".to_owned())).collect(),
            volumes: assumed.volumes,
            meta: assumed.meta,
        };
        declared.hosts.extend((0..self.check.copies).map(|_| host.clone()));
        Ok(())
    }
}
