//! Answers "what if this machine dies?" by running the real scheduler on the state without it.

use crate::{
    databases::patroni::LEASE_SECONDS,
    floating_ip::{GRACE, Health},
    heartbeat::Timing,
    spread, what_if,
};
use floe_model::{
    Allocation, Job, JobId, JobKey, JobType, Nanos, NodeId, NodeStatus, TaskGroup, Timestamp,
    data_volume::DataVolume,
    health::Asker,
    role::MemberRole,
    service::ingress::claimed_hostnames,
    stage::written_volumes,
    survival::{Effect, MachineLoss, Outage, SPREAD_KEY, SiteLoss, VolumeLoss},
};
use floe_state::{Command, State, command::NodeStatusUpdate};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// What the state does not say about the cluster.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// The IDs of the servers that vote.
    pub voters: BTreeSet<NodeId>,
    /// The names of the nodes that may hold the floating IP.
    pub floating_ip_holders: Vec<String>,
    /// When a node counts as down.
    pub heartbeat: Timing,
    /// The dependencies that the state lacks. The check of a flake takes them out, because its jobs never become healthy.
    pub dependencies: BTreeMap<JobKey, Vec<JobId>>,
}

const ADD_SERVERS: &str = "keep three servers running";

fn seconds(time: Nanos) -> u64 {
    time.to_std().as_secs()
}

/// The loss of one machine, which may be only a server.
struct Case<'a> {
    before: &'a State,
    after: State,
    node: &'a NodeId,
    setup: &'a Setup,
    loses_quorum: bool,
    now: Timestamp,
}

/// What the loss of the machine would cost now.
pub fn loss(state: &State, setup: &Setup, (node, name): (&NodeId, &str), now: Timestamp) -> MachineLoss {
    let is_up = |id: &&NodeId| *id != node && state.node(id).is_none_or(|other| !other.status.is_unreachable());
    let loses_quorum = setup.voters.contains(node) && setup.voters.iter().filter(is_up).count() * 2 <= setup.voters.len();
    let updates = vec![NodeStatusUpdate { id: node.clone(), status: NodeStatus::Down, message: String::new() }];
    let after = what_if::after(state, Command::UpdateNodeStatus { updates }, now);
    let case = Case { before: state, after, node, setup, loses_quorum, now };
    let sites: Vec<_> = state.jobs().filter(|job| is_running_service(job) && claimed_hostnames(job).next().is_some()).collect();
    let mut loss = MachineLoss::default();
    (loss.node_id, loss.node_name, loss.loses_quorum) = (node.clone(), name.to_owned(), loses_quorum);
    if !sites.is_empty() {
        loss.ingress = case.ingress();
    }
    loss.sites = sites.into_iter().filter_map(|job| case.site(job)).collect();
    loss.volumes = case.volumes();
    loss
}

fn is_running_service(job: &Job) -> bool {
    !job.stop && matches!(job.job_type, JobType::Service | JobType::System)
}

/// Whether the job looks like a database, which the sites of its app need even if they do not say so.
pub fn serves_data(job: &Job) -> bool {
    let has_service = |group: &TaskGroup| !group.services.is_empty() || group.tasks.iter().any(|task| !task.services.is_empty());
    job.task_groups.iter().any(has_service) && claimed_hostnames(job).next().is_none() && !written_volumes([job]).is_empty()
}

/// The services that a site needs: those that it depends on, also through a migration, and those of its app that serve data.
fn needed_jobs<'s>(state: &'s State, setup: &Setup, site: &'s Job) -> Vec<&'s Job> {
    let of_app = site.app().into_iter().flat_map(|app| state.jobs_of_app(&site.namespace, app));
    let mut pending: Vec<_> =
        [site.id.clone()].into_iter().chain(of_app.filter(|job| serves_data(job)).map(|job| job.id.clone())).collect();
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    while let Some(id) = pending.pop() {
        if seen.insert(id.clone()) {
            let key = JobKey::new(site.namespace.clone(), id);
            let job = state.job(&key).map(|job| &**job);
            pending.extend(job.into_iter().flat_map(Job::job_dependencies).map(|dependency| JobId::new(&dependency.job)));
            pending.extend(setup.dependencies.get(&key).into_iter().flatten().cloned());
            found.extend(job.filter(|job| is_running_service(job)));
        }
    }
    found
}

impl Case<'_> {
    fn ingress(&self) -> Effect {
        let serving: Vec<_> = self.before.nodes().filter(|node| Health::of(node) >= Health::Draining).collect();
        let Some(own) = serving.iter().find(|node| node.id == *self.node) else { return Effect::default() };
        let others: Vec<_> = serving.iter().filter(|node| node.id != own.id).collect();
        let holders = &self.setup.floating_ip_holders;
        if others.is_empty() {
            Effect::new(
                Outage::Indefinite,
                0,
                "it is the only ingress node",
                "make another node one, behind a floating IP or a load balancer",
            )
        } else if holders.is_empty() {
            Effect::new(
                Outage::Partial,
                0,
                "DNS records with its address keep sending visitors to it",
                "add a floating IP, unless a load balancer is in front",
            )
        } else if !holders.contains(&own.name) {
            Effect::default()
        } else if !others.iter().any(|node| holders.contains(&node.name)) {
            Effect::new(Outage::Indefinite, 0, "no other ingress node may hold the floating IP", "give another ingress node its Hetzner ID")
        } else if self.loses_quorum {
            Effect::new(Outage::Indefinite, 0, "if it holds the floating IP, no leader is left to move that", ADD_SERVERS)
        } else {
            Effect::new(Outage::Failover, seconds(GRACE) + 2, "if it holds the floating IP, that moves to another node", "")
        }
    }

    fn site(&self, site: &Job) -> Option<SiteLoss> {
        // The other groups of the site's job may be workers, unless they have data.
        let is_needed =
            |job: &Job, group: &TaskGroup| job.id != site.id || spread::is_site(group) || !DataVolume::all(job, group, "[0]").is_empty();
        let groups =
            needed_jobs(self.before, self.setup, site).into_iter().flat_map(|job| job.task_groups.iter().map(move |group| (job, group)));
        let effects = groups.filter(|(job, group)| is_needed(job, group)).filter_map(|(job, group)| self.group(job, group));
        let mut loss = SiteLoss::default();
        loss.effect = effects.max_by_key(|effect| effect.outage == Outage::Indefinite)?;
        (loss.namespace, loss.job_id) = (site.namespace.clone(), site.id.clone());
        loss.hostnames = claimed_hostnames(site).map(|(host, _)| host.to_owned()).collect::<BTreeSet<_>>().into_iter().collect();
        Some(loss)
    }

    /// `None` if an instance of the group goes on serving, or none is on the node.
    fn group(&self, job: &Job, group: &TaskGroup) -> Option<Effect> {
        let (key, id) = (job.key(), &job.id);
        let is_live = |alloc: &Allocation| alloc.task_group == group.name && !alloc.is_terminal();
        let (lost, others): (Vec<_>, Vec<_>) =
            self.before.allocs_of_job(&key).filter(|alloc| is_live(alloc)).partition(|alloc| alloc.node_id == *self.node);
        if let Some(effect) = self.failover(job, group, &lost, &others) {
            return Some(effect);
        }
        if lost.is_empty() || others.iter().any(|alloc| Asker::Traffic.accepts(alloc.assess().condition)) {
            return None;
        }
        let is_replaced = self.after.allocs_of_job(&key).any(|alloc| is_live(alloc) && alloc.node_id != *self.node);
        let data = DataVolume::all(job, group, &lost.first()?.name).into_iter().next();
        let instances = if lost.len() == 1 {
            format!("job {id:?} has its only instance there")
        } else {
            format!("job {id:?} has all {} instances there", lost.len())
        };
        Some(match data {
            Some(volume) if !is_replaced => {
                let remedy = "keep its backup recent, for floe node replace";
                Effect::new(Outage::Indefinite, 0, format!("job {id:?} has its {volume} there"), remedy)
            }
            _ if !is_replaced => Effect::new(
                Outage::Indefinite,
                0,
                format!("{instances}, and no other node can take one"),
                "add capacity, or loosen the job's constraints",
            ),
            _ if self.loses_quorum => {
                Effect::new(Outage::Indefinite, 0, format!("{instances}, and no leader is left to replace them"), ADD_SERVERS)
            }
            _ => {
                let Timing { grace, .. } = self.setup.heartbeat;
                let longest = self.setup.heartbeat.ttl(self.before.nodes().count(), 1_000).saturating_add(grace);
                Effect::new(Outage::Restart, seconds(longest), instances, self.way_apart(job, group))
            }
        })
    }

    /// What the loss of a primary costs, and that of a replicated database's last standby.
    fn failover(&self, job: &Job, group: &TaskGroup, lost: &[&Arc<Allocation>], others: &[&Arc<Allocation>]) -> Option<Effect> {
        let role = self.before.role_of(lost.first()?).filter(|_| group.is_replicated_database())?;
        let (id, ready) = (&job.id, others.iter().filter(|other| self.before.role_of(other) != Some(MemberRole::Behind)).count());
        Some(match role {
            _ if ready < 2 => {
                let cause = format!("job {id:?} would have too few members that are caught up");
                Effect::new(Outage::Indefinite, 0, cause, "bring back the member that floe failover status lists as behind")
            }
            _ if self.loses_quorum => {
                Effect::new(Outage::Indefinite, 0, format!("job {id:?} needs the servers to elect its primary"), ADD_SERVERS)
            }
            MemberRole::Primary => Effect::new(Outage::Failover, LEASE_SECONDS + 10, format!("job {id:?} has its primary there"), ""),
            _ => return None,
        })
    }

    fn way_apart(&self, job: &Job, group: &TaskGroup) -> String {
        match spread::movable(self.before, job, group, self.now) {
            _ if group.count() < 2 => format!("give group {:?} count = 2", group.name),
            Some(_) if spread::is_automatic(job, group) => "nothing: the leader moves one instance".to_owned(),
            Some(alloc) => format!(
                "set meta.\"{}\" = \"true\" in the job, or move one now: floe alloc stop -namespace {} {}",
                SPREAD_KEY,
                job.namespace,
                alloc.id.short()
            ),
            None => format!("give group {:?} the constraint distinct_hosts", group.name),
        }
    }

    fn volumes(&self) -> Vec<VolumeLoss> {
        let mut found = Vec::new();
        for known in self.before.known_volumes().into_iter().filter(|known| known.volume.node_id == *self.node && !known.is_stale()) {
            if !self.before.database_copies(&known.volume).is_empty() {
                continue;
            }
            let writers = known.users.iter().filter(|user| user.writes && !user.alloc_id.is_empty());
            let mut loss = VolumeLoss::default();
            loss.job_ids = writers.map(|user| user.job.id.clone()).collect::<BTreeSet<_>>().into_iter().collect();
            loss.last_backup_time =
                known.status.as_ref().and_then(|status| status.last_backup.as_ref()).map_or(Timestamp::NEVER, |last| last.start_time);
            (loss.namespace, loss.name) = (known.volume.namespace, known.volume.name);
            found.extend((!loss.job_ids.is_empty()).then_some(loss));
        }
        found
    }
}
