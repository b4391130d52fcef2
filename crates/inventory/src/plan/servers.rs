//! The part of a plan that changes the servers, one at a time.

use super::{Action, Planner, ids_of, must_join, text};
use crate::{declared::Host, matching::Matches, running::RunningCluster};

/// A Raft member, in its state after the steps planned so far.
#[derive(Clone, Debug)]
pub(super) struct Member {
    /// `None` for a server that joins as part of this plan.
    pub(super) id: Option<String>,
    pub(super) name: String,
    pub(super) address: String,
    pub(super) is_voter: bool,
    pub(super) is_leader: bool,
    pub(super) is_healthy: bool,
    /// The inventory host that this member matches, if that host remains a server.
    pub(super) host: Option<String>,
}

/// The Raft membership after the steps planned so far.
pub(super) struct Members {
    all: Vec<Member>,
}

impl Members {
    pub(super) fn new(running: &RunningCluster, matched: &Matches<'_>) -> Self {
        let host_of = |id: &str| {
            let mut stays = matched.pairs.iter().filter(|p| p.host.role.is_server());
            stays.find(|p| p.server.is_some_and(|s| s.id == id)).map(|p| p.host.name.clone())
        };
        let member = |s: &crate::Server| Member {
            id: Some(s.id.clone()),
            name: s.name.clone(),
            address: s.address.clone(),
            is_voter: s.is_voter,
            is_leader: s.is_leader,
            is_healthy: s.is_healthy,
            host: host_of(&s.id),
        };
        let mut all: Vec<Member> = running.servers.iter().map(member).collect();
        all.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
        Members { all }
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.all.iter().filter(|m| m.is_voter)
    }

    pub(super) fn leader(&self) -> Option<&Member> {
        self.all.iter().find(|m| m.is_leader)
    }

    /// Members that the inventory does not declare as servers.
    pub(super) fn departing(&self) -> impl Iterator<Item = &Member> {
        self.all.iter().filter(|m| m.host.is_none())
    }

    /// Marks a host's member as healthy, with its declared name and endpoint.
    pub(super) fn mark_switched(&mut self, host: &Host, endpoint: &str) {
        self.update(&host.name, |m| (m.name, m.address, m.is_healthy) = (host.name.clone(), endpoint.to_owned(), true));
    }

    fn update(&mut self, host: &str, update: impl Fn(&mut Member)) {
        self.all.iter_mut().filter(|m| m.host.as_deref() == Some(host)).for_each(update);
    }

    fn remove(&mut self, member: &Member) {
        self.all.retain(|m| m.id != member.id || m.host != member.host);
    }

    /// Transfers leadership to the first remaining healthy voter that satisfies `is_preferred`, and returns that voter.
    fn transfer_leadership(&mut self, is_preferred: impl Fn(&Member) -> bool) -> Option<Member> {
        let is_candidate = |m: &&Member| m.is_voter && m.is_healthy && !m.is_leader && m.host.is_some() && is_preferred(m);
        let to = self.all.iter().find(is_candidate)?.clone();
        for member in &mut self.all {
            member.is_leader = member.id == to.id && member.host == to.host;
        }
        Some(to)
    }
}

impl Planner<'_> {
    /// Removes undeclared members that do not respond. They go first, because they count towards the quorum size.
    pub(super) fn remove_dead(&mut self) {
        let dead: Vec<Member> = self.members.departing().filter(|m| !m.is_healthy).cloned().collect();
        for member in dead {
            self.remove(&member);
        }
    }

    /// Waits for joined servers to become voters.
    pub(super) fn await_voters(&mut self) {
        for server in self.declared.servers() {
            let is_non_voter = |m: &&Member| m.host.as_deref() == Some(&server.name) && !m.is_voter;
            if let Some(id) = self.members.all.iter().find(is_non_voter).and_then(|m| m.id.clone()) {
                self.members.update(&server.name, |m| m.is_voter = true);
                self.push(Action::AwaitVote { host: server.name.clone(), id }, text::await_voter(server));
            }
        }
    }

    /// Switches (`nixos-rebuild switch`) the remaining servers whose settings change, or whose peer lists change because another server
    /// joins or moves. Servers that keep their address go first, because they must learn the others' new addresses; among them, the leader
    /// goes last.
    pub(super) fn switch_servers(&mut self) {
        let is_server = |n: usize| self.matched.pairs.get(n).is_some_and(|p| p.host.role.is_server());
        let has_joins = self.matched.pairs.iter().any(|p| p.host.role.is_server() && must_join(p));
        let peers_change =
            has_joins || self.changes().iter().any(|(n, changes)| is_server(*n) && self.moves_to_unknown_address(*n, changes));
        let stays = |n: &usize| self.matched.pairs.get(*n).is_some_and(|p| p.host.role.is_server() && !must_join(p));
        let mut switched: Vec<_> = self.changes().into_iter().filter(|(n, c)| stays(n) && (peers_change || !c.is_empty())).collect();
        let leader = self.members.leader().and_then(|m| m.host.clone());
        let name = |n: usize| self.matched.pairs.get(n).map(|p| p.host.name.as_str());
        switched.sort_by_key(|(n, c)| (self.moves_to_unknown_address(*n, c), name(*n) == leader.as_deref(), *n));
        for (n, changes) in switched {
            let Some(pair) = self.matched.pairs.get(n) else { continue };
            let (host, ids, old) = (pair.host, ids_of(pair), pair.server.map(|s| s.address.as_str()));
            if self.members.leader().is_some_and(|m| m.host.as_deref() == Some(&host.name)) {
                // Prefer a server that is already switched, so that it can stay leader.
                let handled = self.handled.clone();
                let is_switched = |m: &Member| m.host.as_deref().is_some_and(|h| handled.contains(h));
                if let Some(to) = self.members.transfer_leadership(is_switched).or_else(|| self.members.transfer_leadership(|_| true)) {
                    self.push(Action::HandOver { to: to.name.clone() }, text::transfer_leadership(&host.name, &to, "restarts"));
                }
            }
            let text = text::switch(self.declared, host, &changes, old);
            self.members.mark_switched(host, &self.declared.endpoint(host));
            self.handled.insert(&host.name);
            self.push(Action::Switch { host: host.name.clone(), ids, changes }, text);
        }
    }

    /// Alternates joins and removals, so that a removal never leaves fewer servers than declared and a join exceeds that count by at most
    /// one.
    pub(super) fn grow_and_shrink(&mut self) {
        let target = self.declared.servers().count();
        let mut joining: Vec<usize> = (0..self.matched.pairs.len()).collect();
        joining.retain(|n| self.matched.pairs.get(*n).is_some_and(|p| p.host.role.is_server() && must_join(p)));
        // Join new machines first, because an existing client loses its allocations when it becomes a server.
        joining.sort_by_key(|n| self.matched.pairs.get(*n).is_some_and(|p| p.node.is_some()));
        let mut joining = joining.into_iter().peekable();
        loop {
            let voters = self.members.voters().count();
            let departing = self.members.departing().min_by_key(|m| (m.is_leader, m.is_voter)).cloned();
            match (joining.peek().copied(), departing) {
                (Some(n), departing) if voters <= target || departing.is_none() => {
                    joining.next();
                    self.join(n);
                }
                (_, Some(departing)) => self.remove(&departing),
                (_, None) => return,
            }
        }
    }

    fn join(&mut self, n: usize) {
        let Some(pair) = self.matched.pairs.get(n) else { return };
        let (host, was_client) = (pair.host, pair.node.filter(|n| n.is_live()));
        let old_ids = was_client.map(|n| n.id.clone()).into_iter().collect();
        let text = text::join_server(self.declared, host, was_client);
        self.members.all.push(Member {
            id: None,
            name: host.name.clone(),
            address: self.declared.endpoint(host),
            is_voter: true,
            is_leader: false,
            is_healthy: true,
            host: Some(host.name.clone()),
        });
        self.handled.insert(&host.name);
        self.push(Action::Join { host: host.name.clone(), role: host.role, old_ids }, text);
    }

    /// Removes a member permanently, after transferring leadership away from it.
    fn remove(&mut self, member: &Member) {
        let Some(id) = member.id.clone() else { return };
        if member.is_leader
            && let Some(to) = self.members.transfer_leadership(|_| true)
        {
            self.push(Action::HandOver { to: to.name.clone() }, text::transfer_leadership(&member.name, &to, "will be removed"));
        }
        self.members.remove(member);
        let rejoins_as = self.declared.hosts.get(&member.name).filter(|host| member.is_healthy && !host.role.is_server());
        self.push(Action::RemoveServer { id, name: member.name.clone() }, text::remove_server(member, rejoins_as));
    }
}
