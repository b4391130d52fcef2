//! Plans `floe cluster apply` from the inventory, the cluster, the machines and the built systems.
//!
//! No state is kept between runs: the steps are derived from the observed state, so an interrupted run is resumed by planning again. To
//! switch a host is to activate its new NixOS system. The order:
//!
//! 1. Dead servers are removed, because they count towards the quorum size. If no host joins, so are all other undeclared members.
//! 2. New machines are installed or switched, and wait to be admitted.
//! 3. Members are switched one at a time: unhealthy ones, clients, followers, the leader.
//! 4. New hosts join, and then the hosts that they replace are removed.
//! 5. An upgrade of floe is finalized, and jobs are submitted, now that every node has their packages.

mod error;
mod facts;
mod repair;
mod step;

pub use error::DeployError;
pub use facts::{Facts, System, Target};
pub use repair::repair;
pub use step::{Activation, Step};

use crate::{
    DeclaredCluster, Host, Role, RunningCluster,
    declared::majority,
    diff::address_of,
    matching::{HostPair, Matches},
    plan::{check_cluster, host_of},
};
use std::collections::BTreeMap;

/// A declared host that takes part in a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    /// The observed state.
    pub facts: Facts,
    /// The system that it should run.
    pub target: Target,
}

/// An ordered list of deployment steps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    /// Empty if all hosts are as declared.
    pub steps: Vec<Step>,
    /// Addresses of members that are removed only after the other hosts are switched. Firewalls must allow these addresses until then.
    pub keep_open: Vec<String>,
}

/// Plans a deployment. `running` is `None` if no server responds. Declared hosts that are not in `machines` are left as they are.
///
/// # Errors
/// If a step is unsafe, for example because it would lose quorum, or is not supported.
pub fn deploy(
    declared: &DeclaredCluster,
    running: Option<&RunningCluster>,
    machines: &BTreeMap<String, Machine>,
) -> Result<Deployment, DeployError> {
    let empty = RunningCluster::default();
    match running {
        Some(running) => check_cluster(declared, running)?,
        None => check_bootstrap(declared, machines)?,
    }
    let running = running.unwrap_or(&empty);
    let matched = Matches::new(declared, running);
    let hosts: Vec<(&HostPair<'_>, &Machine)> =
        matched.pairs.iter().filter_map(|pair| Some((pair, machines.get(&pair.host.name)?))).collect();
    hosts.iter().try_for_each(|(pair, machine)| check_host(declared, pair, machine))?;
    let (members, new): (Vec<_>, Vec<_>) = hosts.into_iter().partition(|(_, machine)| machine.facts.has_joined);
    let mut planner = Planner::new(declared, running);
    let departing = departing_members(running, &matched, machines);
    let (late_removals, early_removals): (Vec<_>, Vec<_>) =
        departing.into_iter().partition(|l| !new.is_empty() && (l.is_alive || !l.is_server));
    let keep_open = addresses_to_keep_open(declared, &late_removals)?;

    early_removals.iter().try_for_each(|member| planner.remove(member))?;
    new.iter().for_each(|(pair, machine)| planner.prepare(pair.host, machine));
    let servers = || members.iter().filter(|(pair, _)| pair.host.role.is_server());
    // Join a host at once if all servers already list it. This restores a wiped server's vote before another server restarts.
    let admits = |server: &Machine, host: &Host| {
        !server.facts.lacks_secrets && server.facts.admitted_hosts.get(&host.name) == Some(&join_role(host))
    };
    let (admitted, waiting): (Vec<&Host>, Vec<&Host>) =
        new.iter().map(|(pair, _)| pair.host).partition(|host| servers().all(|(_, server)| admits(server, host)));
    planner.join(&admitted);
    let mut order = members.clone();
    // A primary's host comes last, so that it hands over once, and to a host that has had its turn.
    order.sort_by_key(|(pair, m)| {
        let has_primary = pair.node.is_some_and(|node| running.primaries.contains(&node.id));
        (m.facts.unconfirmed_system.is_none(), is_healthy(pair), has_primary, pair.server.map(|server| server.is_leader))
    });
    order.iter().try_for_each(|(pair, machine)| planner.upgrade(pair, machine))?;
    planner.join(&waiting);
    late_removals.iter().try_for_each(|member| planner.remove(member))?;
    Ok(Deployment { steps: planner.steps, keep_open })
}

/// Whether the server with this ID can stop briefly without losing quorum. Also true in a healthy cluster of one or two voters, where no
/// restart can keep quorum.
pub fn may_stop(running: &RunningCluster, id: &str) -> bool {
    let voters = running.voters().count();
    let healthy = running.voters().filter(|server| server.is_healthy).count();
    let is_healthy_voter = running.voters().any(|server| server.id == id && server.is_healthy);
    !is_healthy_voter || healthy > majority(voters) || (healthy == voters && voters <= 2)
}

fn join_role(host: &Host) -> String {
    if host.role.is_server() { Role::Server } else { Role::Client }.to_string()
}

fn is_healthy(pair: &HostPair<'_>) -> bool {
    pair.server.is_none_or(|server| server.is_healthy) && (!pair.host.role.is_client() || pair.node.is_some_and(crate::Node::is_reachable))
}

fn check_bootstrap(declared: &DeclaredCluster, machines: &BTreeMap<String, Machine>) -> Result<(), DeployError> {
    if let Some((host, _)) = machines.iter().find(|(_, machine)| machine.facts.has_joined) {
        return Err(DeployError::NoCluster { host: host.clone() });
    }
    let skipped = declared.servers().find(|host| !machines.contains_key(&host.name));
    skipped.map_or(Ok(()), |host| Err(DeployError::SkippedInitialServer { host: host.name.clone() }))
}

fn check_host(declared: &DeclaredCluster, pair: &HostPair<'_>, Machine { facts, target }: &Machine) -> Result<(), DeployError> {
    let host = pair.host.name.clone();
    let needed = facts.boot_bytes_needed(target);
    if let Some(free) = facts.boot_free_bytes.filter(|free| facts.is_installed && !facts.runs(target) && *free < needed) {
        return Err(DeployError::BootFull { host, free_mib: free >> 20, needed_mib: needed.div_ceil(1 << 20) });
    }
    if facts.has_joined {
        return check_member(declared, pair, facts);
    }
    if pair.server.is_some_and(|server| server.is_healthy) || pair.node.is_some_and(crate::Node::is_reachable) {
        return Err(DeployError::StillAlive { host });
    }
    let is_only_server = pair.host.role.is_server() && declared.servers().count() == 1;
    if declared.cluster.host_secret_file.is_none() && !is_only_server { Err(DeployError::NoHostSecrets { host }) } else { Ok(()) }
}

fn check_member(declared: &DeclaredCluster, pair: &HostPair<'_>, facts: &Facts) -> Result<(), DeployError> {
    let (host, role) = (pair.host.name.clone(), pair.host.role);
    let member = pair.server.map(|server| &server.name).or(pair.node.map(|node| &node.name));
    if !facts.is_installed {
        return Err(DeployError::NotNixos { host });
    }
    if let Some(found) = facts.agent_name.as_ref().filter(|name| **name != host && Some(*name) != member) {
        return Err(DeployError::WrongMachine { host, found: found.clone() });
    }
    if member.is_none() {
        return Err(DeployError::NotAMember { host });
    }
    if role.is_server() != pair.server.is_some() {
        return Err(DeployError::RoleChange { host, role });
    }
    let to = declared.endpoint(pair.host);
    match address_of(pair.server, pair.node)
        .filter(|from| !declared.is_at(pair.host, from) && !declared.moves_to_tunnel_address(pair.host, from))
    {
        Some(from) => Err(DeployError::AddressChange { host, from: from.to_owned(), to }),
        None => Ok(()),
    }
}

/// A member that is not declared, or whose machine has lost its state.
struct DepartingMember<'a> {
    name: &'a str,
    id: &'a str,
    address: Option<&'a str>,
    is_server: bool,
    is_alive: bool,
}

/// The members to remove, in order: dead ones, then clients, which still need the servers, and the leader last.
fn departing_members<'a>(
    running: &'a RunningCluster,
    matched: &Matches<'a>,
    machines: &BTreeMap<String, Machine>,
) -> Vec<DepartingMember<'a>> {
    let stays = |pair: &&HostPair<'_>| machines.get(&pair.host.name).is_none_or(|machine| machine.facts.has_joined);
    let ids = |pair: &HostPair<'a>| pair.server.map(|s| s.id.as_str()).into_iter().chain(pair.node.map(|n| n.id.as_str()));
    let staying: Vec<&str> = matched.pairs.iter().filter(stays).flat_map(ids).collect();
    let servers = running.servers.iter().map(|s| {
        (s.is_leader, DepartingMember { name: &s.name, id: &s.id, address: Some(&s.address), is_server: true, is_alive: s.is_healthy })
    });
    let clients = running.nodes.iter().filter(|n| running.servers.iter().all(|s| s.id != n.id)).map(|n| {
        (false, DepartingMember { name: &n.name, id: &n.id, address: n.address.as_deref(), is_server: false, is_alive: n.is_reachable() })
    });
    let mut all: Vec<_> = servers.chain(clients).filter(|(_, member)| !staying.contains(&member.id)).collect();
    all.sort_by_key(|(is_leader, member)| (member.is_alive, member.is_server, *is_leader, member.name));
    all.into_iter().map(|(_, member)| member).collect()
}

fn addresses_to_keep_open(declared: &DeclaredCluster, late_removals: &[DepartingMember<'_>]) -> Result<Vec<String>, DeployError> {
    let mut alive = late_removals.iter().filter(|member| member.is_alive).peekable();
    match alive.peek() {
        Some(member) if declared.hosts.values().any(|host| host.address != host.outer_address) => {
            Err(DeployError::TunnelClosesEarly { host: member.name.to_owned() })
        }
        _ => Ok(alive.filter_map(|member| member.address).map(host_of).collect()),
    }
}

/// The steps planned so far, and the voter counts after them.
struct Planner<'a> {
    running: &'a RunningCluster,
    steps: Vec<Step>,
    voters: usize,
    healthy: usize,
    /// Whether the cluster has, or will have, too few servers to keep quorum during a restart.
    is_small: bool,
}

impl<'a> Planner<'a> {
    fn new(declared: &DeclaredCluster, running: &'a RunningCluster) -> Self {
        let (voters, healthy) = (running.voters().count(), running.voters().filter(|server| server.is_healthy).count());
        Self { running, steps: Vec::new(), voters, healthy, is_small: voters.min(declared.servers().count()) <= 2 }
    }

    /// Whether the node is up and another node can take its allocations.
    fn can_drain(&self, id: &str) -> bool {
        let ready = || self.running.nodes.iter().filter(|node| node.is_reachable());
        ready().any(|node| node.id == id) && ready().any(|node| node.id != id)
    }

    fn quorum_error(&self, host: &str, voters: usize) -> DeployError {
        DeployError::Quorum { host: host.to_owned(), healthy: self.healthy.saturating_sub(1), voters, needed: majority(voters) }
    }

    fn remove(&mut self, member: &DepartingMember<'_>) -> Result<(), DeployError> {
        if self.running.voters().any(|server| server.id == member.id) {
            if member.is_alive && self.healthy <= majority(self.voters - 1) {
                return Err(self.quorum_error(member.name, self.voters - 1));
            }
            self.voters -= 1;
            self.healthy -= usize::from(member.is_alive);
        }
        let drain = self.running.nodes.iter().any(|node| node.id == member.id && node.is_reachable());
        self.steps.push(Step::Remove { host: member.name.to_owned(), id: member.id.to_owned(), is_server: member.is_server, drain });
        Ok(())
    }

    fn prepare(&mut self, host: &Host, Machine { facts, target }: &Machine) {
        let host = host.name.clone();
        self.steps.push(match facts.is_installed {
            true => Step::Activate(Activation { host, id: None, drain: false, reboot: facts.needs_reboot(target), restarts_agent: true }),
            false => Step::Install { host },
        });
    }

    /// Adds a join step for each host, servers first: a client cannot join before there is a cluster.
    fn join(&mut self, hosts: &[&Host]) {
        let (servers, clients): (Vec<&Host>, Vec<&Host>) = hosts.iter().partition(|host| host.role.is_server());
        self.voters += servers.len();
        self.healthy += servers.len();
        self.steps.extend(servers.into_iter().chain(clients).map(|host| Step::Join { host: host.name.clone() }));
    }

    fn upgrade(&mut self, pair: &HostPair<'_>, Machine { facts, target }: &Machine) -> Result<(), DeployError> {
        let host = pair.host.name.clone();
        let Some(id) = pair.server.map(|server| &server.id).or(pair.node.map(|node| &node.id)).cloned() else { return Ok(()) };
        if facts.runs(target) && !facts.lacks_secrets && !facts.lacks_notification_secrets && is_healthy(pair) {
            self.steps.extend(facts.is_drained.then_some(Step::Undrain { host, id }));
            return Ok(());
        }
        let reboot = facts.needs_reboot(target);
        let restarts_agent = reboot || facts.restarts_agent(target) || facts.lacks_secrets || !is_healthy(pair);
        match pair.server.filter(|server| server.is_voter) {
            Some(server) if !server.is_healthy => self.healthy += 1,
            Some(_) if restarts_agent && self.healthy <= majority(self.voters) && !(self.is_small && self.healthy == self.voters) => {
                return Err(self.quorum_error(&host, self.voters));
            }
            _ => {}
        }
        let drain = (reboot || !pair.host.role.is_client()) && self.can_drain(&id);
        self.steps.push(Step::Activate(Activation { host, id: Some(id), drain, reboot, restarts_agent }));
        Ok(())
    }
}
