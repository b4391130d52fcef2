//! Whether the jobs of a flake can run on its hosts, before either exists.
//!
//! [`check`] builds the state of a new cluster with the declared nodes, and runs the real admission, state machine and scheduler on it.

mod host;
mod names;
mod survival;
#[cfg(test)]
mod tests;

pub use host::Host;
pub use names::unknown;

use crate::{
    dependencies,
    pipeline::admit,
    request::{Cluster, Operation, Request, VariableAccess, key_of},
    secrets,
};
use floe_model::{
    HostVolume, Job, JobKey, Namespace, Node, Timestamp, VariableKey,
    alloc::AllocationMetric,
    identity::Issuer,
    ids::ALL_NODE_POOL,
    node::HostVolumeInfo,
    service::ingress::{INGRESS_PORT, claimed_hostnames},
    tenancy::{NamespaceSpec, NodePool},
    volume::HOST_VOLUME,
};
use floe_state::{
    Command, Entry, Outcome, Stamp, State,
    command::{CLUSTER_VERSION, RegisterJob},
    host_volumes::HostVolumeChange,
    tenancy::TenancyChange,
};
use std::collections::{BTreeMap, BTreeSet};

/// All that a flake declares for one region, and what it says was made by hand.
#[derive(Clone, Debug, Default)]
pub struct Declaration {
    /// The region's name.
    pub region: String,
    /// The hosts, and as many machines of each autoscaled pool as it may have.
    pub hosts: Vec<Host>,
    /// The namespaces, with those of named apps.
    pub namespaces: Vec<NamespaceSpec>,
    /// Whether another region declares the namespaces, so that any may exist, with any default pool.
    pub has_foreign_namespaces: bool,
    /// The node pools.
    pub node_pools: Vec<NodePool>,
    /// The dynamic volumes, each with the name of its host.
    pub volumes: Vec<(HostVolume, String)>,
    /// The declared keys of each variable.
    pub keys: BTreeMap<VariableKey, BTreeSet<String>>,
    /// Whether the servers have a backup repository.
    pub has_backup_repository: bool,
    /// The jobs, as their files give them.
    pub jobs: Vec<Job>,
    /// The jobs that are deployed by hand.
    pub assumed_jobs: BTreeSet<JobKey>,
    /// The variables whose other keys are set by hand.
    pub assumed_variables: BTreeSet<VariableKey>,
    /// The app of each job that has one.
    pub apps: BTreeMap<JobKey, String>,
    /// The sites that must survive the loss of any one host.
    pub surviving: BTreeSet<JobKey>,
}

/// Why a job cannot run as declared. A reason may have several lines.
pub type Findings = BTreeMap<JobKey, Vec<String>>;

/// Places all jobs together, and returns those that cannot run.
///
/// # Errors
/// If the state refuses a node, a namespace, a pool or a volume.
pub fn check(declared: &Declaration, now: Timestamp) -> Result<Findings, String> {
    let empty = Model::new(declared, now)?;
    let nodes: Vec<&Node> = empty.state.nodes().map(|node| &**node).collect();
    let (mut findings, mut jobs) = (Findings::new(), Vec::new());
    for job in declared.jobs.iter().filter(|job| !job.stop) {
        match empty.admit(declared, job.clone()) {
            Ok(job) => {
                findings.insert(job.key(), lacks(declared, &job, &nodes, &empty.state));
                jobs.push(placeable(job));
            }
            Err(reason) => drop(findings.insert(key_of(job), vec![reason])),
        }
    }
    jobs.sort_by_cached_key(|job| (!job.job_type.is_system(), choices(job, &nodes), std::cmp::Reverse(memory_mb(job))));
    let mut shared = empty.clone();
    for job in &jobs {
        // A batch job may wait for room, and a migration ends before the services that share its volume start.
        let reasons = if job.job_type.is_batch() { empty.clone().place(job, &nodes) } else { shared.place(job, &nodes) };
        findings.entry(job.key()).or_default().extend(reasons);
    }
    findings.retain(|_, reasons| !reasons.is_empty());
    if findings.is_empty() && !declared.surviving.is_empty() {
        return survival::check(declared, shared);
    }
    Ok(findings)
}

/// How many nodes the job's most restricted group could use. Jobs with few go first, or others would take their ports.
fn choices(job: &Job, nodes: &[&Node]) -> usize {
    let count = |group| {
        let mut is_feasible = floe_scheduler::feasibility_filter(job, group);
        nodes.iter().filter(|node| is_feasible(node)).count()
    };
    job.task_groups.iter().map(count).min().unwrap_or(0)
}

fn memory_mb(job: &Job) -> i64 {
    job.task_groups.iter().flat_map(|group| &group.tasks).filter_map(|task| task.resources().memory_mb).max().unwrap_or(0)
}

/// Takes out of an admitted job what would make it wait, and what no declaration can decide.
fn placeable(mut job: Job) -> Job {
    let is_decided =
        |constraint: &floe_model::group::Constraint| host::is_known(&constraint.l_target) && host::is_known(&constraint.r_target);
    (job.periodic, job.parameterized_job) = (None, None);
    job.constraints.retain(is_decided);
    for group in &mut job.task_groups {
        group.depends_on.clear();
        group.constraints.retain(is_decided);
        group.volumes.retain(|_, volume| volume.volume_type == HOST_VOLUME);
        if job.job_type.is_batch() {
            group.count = Some(group.count().min(1).into());
        }
        for task in &mut group.tasks {
            task.constraints.retain(is_decided);
            task.volume_mounts.retain(|mount| group.volumes.contains_key(&mount.volume));
            // Only the machine knows the model of its GPU.
            for device in task.resources.iter_mut().flat_map(|resources| &mut resources.devices) {
                device.name = device.name.split('/').take(2).collect::<Vec<_>>().join("/");
                device.constraints.clear();
            }
        }
    }
    job
}

/// What a job needs of the cluster, besides a place.
fn lacks(declared: &Declaration, job: &Job, nodes: &[&Node], state: &State) -> Vec<String> {
    let mut found = BTreeSet::new();
    if let Some((name, _)) = claimed_hostnames(job).next().filter(|_| nodes.iter().all(|node| !node.attributes.contains_key(INGRESS_PORT)))
    {
        found.insert(format!("no host serves {name}: set ingress = true for one"));
    }
    if !declared.has_backup_repository && job.task_groups.iter().any(crate::backups::wants_backups) {
        found.insert("it has a backup block, and there is no repository: set cluster.backup".to_owned());
    }
    for request in job.task_groups.iter().flat_map(|group| group.volumes.values()) {
        found.extend(only_elsewhere(declared, job, &request.source, nodes));
    }
    let others = || declared.jobs.iter().filter(|other| !other.stop).map(key_of).chain(declared.assumed_jobs.clone());
    let siblings: Vec<_> = others().filter(|other| other.namespace == job.namespace).collect();
    for dependency in dependencies::external(job) {
        let unknown =
            names::unknown("job", &dependency.job, siblings.iter().filter(|other| other.id != job.id).map(|other| other.id.as_str()));
        found.extend(unknown.map(|text| format!("depends_on: {text} (cluster.assume.jobs lists those that are deployed by hand)")));
    }
    for (variable, used) in
        secrets::used_keys(job, state).into_iter().filter(|(variable, _)| !declared.assumed_variables.contains(variable))
    {
        let keys = || declared.keys.get(&variable).into_iter().flatten().map(String::as_str);
        let unknown = used.iter().filter_map(|key| names::unknown("declared key", key, keys()));
        let advice = "cluster.variables declares keys, and cluster.assume.variables lists the variables that are set by hand";
        found.extend(unknown.map(|text| format!("variable {variable}: {text} ({advice})")));
    }
    found.into_iter().collect()
}

/// A named app has its own namespace, which is easy to forget in the name of its volume.
fn only_elsewhere(declared: &Declaration, job: &Job, name: &str, nodes: &[&Node]) -> Option<String> {
    let namespaces: Vec<_> =
        declared.volumes.iter().filter(|(volume, _)| volume.name == name).map(|(volume, _)| &volume.namespace).collect();
    let is_static = nodes.iter().any(|node| node.host_volumes.get(name).is_some_and(|volume| volume.id.is_empty()));
    let other = namespaces.first().filter(|_| !is_static && !namespaces.contains(&&job.namespace))?;
    Some(format!("the volume {name:?} is declared in namespace {other}: name it \"{name}@{}\"", job.namespace))
}

/// A cluster that exists only as its state.
#[derive(Clone)]
struct Model {
    state: State,
    now: Timestamp,
}

impl Model {
    fn new(declared: &Declaration, now: Timestamp) -> Result<Self, String> {
        let mut model = Self { state: State::default(), now };
        model.apply(Command::SetClusterVersion { version: CLUSTER_VERSION })?;
        for pool in &declared.node_pools {
            model.apply(Command::Tenancy(Box::new(TenancyChange::PutNodePool(pool.clone()))))?;
        }
        let used = declared.jobs.iter().map(|job| &job.namespace).chain(declared.volumes.iter().map(|(volume, _)| &volume.namespace));
        let foreign = used.filter(|name| declared.has_foreign_namespaces && !name.is_empty()).map(foreign_namespace);
        for namespace in foreign.chain(declared.namespaces.iter().cloned()) {
            model.apply(Command::Tenancy(Box::new(TenancyChange::PutNamespace(namespace))))?;
        }
        for (host, number) in declared.hosts.iter().zip(1..) {
            let Some(mut node) = host.node(number) else { continue };
            model.register(&node)?;
            for (volume, _) in declared.volumes.iter().filter(|(_, name)| *name == host.name) {
                model.create(volume, &mut node).map_err(|error| format!("volume {}: {error}", volume.name))?;
            }
        }
        Ok(model)
    }

    fn register(&mut self, node: &Node) -> Result<(), String> {
        self.apply(Command::RegisterNode { node: Box::new(node.clone()) }).map(drop).map_err(|error| format!("host {}: {error}", node.name))
    }

    /// Creates a dynamic volume, and has its node offer it.
    fn create(&mut self, volume: &HostVolume, node: &mut Node) -> Result<(), String> {
        let begin = HostVolumeChange::Begin(Box::new(HostVolume { node_id: node.id.clone(), ..volume.clone() }));
        self.apply(Command::HostVolume(Box::new(begin)))?;
        let made = self.state.host_volumes().find(|made| made.node_id == node.id && made.name == volume.name);
        let id = made.ok_or("invariant: a volume that has begun is stored")?.id.clone();
        node.host_volumes.insert(volume.name.clone(), HostVolumeInfo { id: id.to_string(), ..HostVolumeInfo::default() });
        self.apply(Command::HostVolume(Box::new(HostVolumeChange::Finish { id, host_path: String::new(), capacity_bytes: 0 })))?;
        self.register(node)
    }

    fn apply(&mut self, command: Command) -> Result<Outcome, String> {
        let index = self.state.log_index() + 1;
        match self.state.apply(index, &Entry { stamp: Stamp { now: self.now, seed: (1, index) }, command }).outcome {
            Outcome::Refused(refusal) => Err(refusal.to_string()),
            outcome => Ok(outcome),
        }
    }

    /// The warnings are dropped: those that are facts are among the findings, and a deploy shows the others.
    fn admit(&self, declared: &Declaration, mut job: Job) -> Result<Job, String> {
        let namespaces: Vec<_> = self.state.namespaces().collect();
        if let Some(text) = names::unknown("namespace", key_of(&job).namespace.as_str(), namespaces.iter().map(|known| known.name.as_str()))
        {
            return Err(format!("{text} (cluster.objects.namespaces declares namespaces)"));
        }
        let cluster = Cluster {
            state: &self.state,
            now: self.now,
            region: &declared.region,
            issuer: &Issuer::default(),
            keyring_problem: None,
            is_management: true,
            has_backup_repository: declared.has_backup_repository,
            variables: VariableAccess::default(),
            ingress_warnings: &Vec::new,
            server_api: &Default::default,
        };
        let request = Request { operation: Operation::Plan, job: Some(&mut job), unknown_fields: &[], cluster: Some(&cluster) };
        admit(request).map_err(|rejection| rejection.to_string())?;
        Ok(job)
    }

    /// Registers and schedules a job. Returns why any of its groups was not placed.
    fn place(&mut self, job: &Job, nodes: &[&Node]) -> Vec<String> {
        let request = RegisterJob { job: Box::new(job.clone()), submission: None, enforce_index: None, eval_priority: None };
        let eval = match self.apply(Command::RegisterJob(request)) {
            Ok(Outcome::Job { eval_id, .. }) => self.state.eval(&eval_id).cloned(),
            Ok(_) => None,
            Err(refusal) => return vec![refusal],
        };
        let Some(eval) = eval else { return vec!["invariant: a job that is no template gets an evaluation".to_owned()] };
        let request = floe_scheduler::Request { view: &self.state, eval: &eval, now: self.now, seed: (2, self.state.log_index()) };
        let plan = floe_scheduler::schedule(request).plan;
        let failed = plan.on_commit.iter().find(|done| done.id == eval.id).map(|done| done.failed_tg_allocs.clone()).unwrap_or_default();
        let mut reasons = Vec::new();
        for group in job.task_groups.iter().filter(|group| group.count() > 0) {
            let placed = plan.placements.iter().filter(|alloc| alloc.task_group == group.name).count();
            let metric = failed.get(&group.name);
            if metric.is_some() || placed == 0 {
                let which = if placed == 0 { "cannot be placed".to_owned() } else { format!("has room for only {placed}") };
                let hints = names::misspelt(job, group, nodes).into_iter().map(|hint| format!("* {hint}"));
                let lines = metric.map(|metric| explain(metric, &group.name)).unwrap_or_default();
                reasons
                    .push([format!("group {:?} {which}", group.name)].into_iter().chain(lines).chain(hints).collect::<Vec<_>>().join("\n"));
            }
        }
        reasons.extend(self.apply(Command::Plan(Box::new(plan))).err());
        reasons
    }
}

/// The scheduler's reasons, without its counts by node class: here they would read as if the class were the mistake.
fn explain(metric: &AllocationMetric, group: &str) -> Vec<String> {
    floe_scheduler::explain(
        &AllocationMetric { class_filtered: BTreeMap::new(), class_exhausted: BTreeMap::new(), ..metric.clone() },
        group,
    )
}

fn foreign_namespace(name: &Namespace) -> NamespaceSpec {
    let pools = floe_model::tenancy::NamespaceNodePools { default: ALL_NODE_POOL.to_owned(), ..Default::default() };
    NamespaceSpec { name: name.clone(), node_pools: Some(pools), ..NamespaceSpec::default() }
}
