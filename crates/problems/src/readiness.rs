//! Why a problem might not be notified, although a test message arrives.

use crate::{
    Kind, Route,
    finding::Object,
    text::{plural, time},
};
use floe_model::{
    Nanos, StringMap, Timestamp,
    problem::{ObjectType, Severity, Silence},
};
use floe_state::State;

/// In place of a fingerprint: the server cannot read the receiver's files.
pub const UNREADABLE: &str = "unreadable";
/// A message that is older has missed a retry.
const MAX_QUEUE_AGE: Nanos = Nanos::from_mins(2);

/// Another server.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The machine's name.
    pub name: String,
    /// Whether it is the one that notifies now.
    pub is_leader: bool,
    /// As [`Readiness::settings`]; `None` if it does not report them.
    pub settings: Option<StringMap>,
}

/// What the server that sends a test message knows.
#[derive(Clone)]
pub struct Readiness<'a> {
    /// Its state.
    pub state: &'a State,
    /// Its time.
    pub now: Timestamp,
    /// Whether it knows a leader.
    pub has_leader: bool,
    /// Its receivers.
    pub routes: Vec<Route>,
    /// A fingerprint of each receiver and of the heartbeat, by name.
    pub settings: StringMap,
    /// The other servers.
    pub peers: Vec<Peer>,
}

impl Readiness<'_> {
    /// What keeps the leader's messages from a receiver or the heartbeat's monitor.
    pub fn obstacle(&self, name: &str) -> Option<String> {
        if !self.has_leader {
            return Some("the cluster has no leader, and only the leader notifies".to_owned());
        }
        let leader = self.peers.iter().find(|peer| peer.is_leader);
        if let Some((leader, difference)) = leader.and_then(|peer| Some((&peer.name, self.difference(peer, name)?))) {
            return Some(format!("only the leader notifies, and {leader} {difference}"));
        }
        let route = self.routes.iter().find(|route| route.receiver == name)?;
        if let Some(unknown) = route.namespaces.iter().find(|namespace| self.state.namespace(namespace).is_none()) {
            return Some(format!("namespace {:?} does not exist", unknown.as_str()));
        }
        self.silence(route).or_else(|| self.backlog(name)).or_else(|| self.address_backlog(name))
    }

    fn difference(&self, peer: &Peer, name: &str) -> Option<String> {
        match (self.settings.get(name)?.as_str(), peer.settings.as_ref()?.get(name).map(String::as_str)) {
            (_, None) => Some(format!("lacks {name:?} in its notifications block")),
            (_, Some(UNREADABLE)) => Some(format!("cannot use the files of {name:?}")),
            (own, Some(other)) => (own != other && own != UNREADABLE).then(|| format!("has another destination or filter for {name:?}")),
        }
    }

    fn silence(&self, route: &Route) -> Option<String> {
        let is_total = |s: &Silence| self.now < s.end_time && s.job_id.is_empty() && s.node_name.is_empty() && s.kind.is_empty();
        let covers = |namespace: &str| self.state.silences().any(|silence| is_total(silence) && silence.namespace.as_str() == namespace);
        let is_silenced = covers("") || (!route.namespaces.is_empty() && route.namespaces.iter().all(|name| covers(name.as_str())));
        is_silenced.then(|| "all its problems are silenced; see floe silence list".to_owned())
    }

    fn backlog(&self, name: &str) -> Option<String> {
        let queue: Vec<_> = self.state.notifications_for(name).filter(|queued| queued.pending.is_empty()).collect();
        let since = queue.first()?.time;
        let problem = Object::named(ObjectType::Receiver, name).open_problem(self.state, Kind::NotificationFailed);
        (problem.is_some() || self.now.since(since) > MAX_QUEUE_AGE).then(|| {
            let cause = problem.map(|problem| format!(" ({})", problem.cause.join("; "))).unwrap_or_default();
            let count = plural(queue.len(), "message");
            format!("the leader has not delivered {count} since {}{cause}; after a repair, test again in a minute", time(since))
        })
    }

    fn address_backlog(&self, name: &str) -> Option<String> {
        let address = self.state.notifications_for(name).find_map(|queued| queued.pending.first())?;
        Some(format!("the leader still holds earlier messages for {address}; after a repair, test again in ten minutes"))
    }

    /// What would keep the messages from the `tested` receivers after a change of leader, or could not be checked.
    pub fn peer_warnings(&self, tested: &[&str]) -> Vec<String> {
        let mut warnings = Vec::new();
        for peer in &self.peers {
            if peer.settings.is_none() {
                warnings.push(format!("server {} is unreachable or older, so its receivers were not compared", peer.name));
            } else if !peer.is_leader {
                let differences = tested.iter().filter_map(|name| self.difference(peer, name));
                warnings.extend(differences.map(|difference| format!("server {} may become the leader, and {difference}", peer.name)));
            }
        }
        warnings
    }

    /// The problems that the filters keep from every receiver.
    pub fn filter_warning(&self) -> Option<String> {
        self.routes.first()?;
        match self.routes.iter().filter(|route| route.namespaces.is_empty()).map(|route| route.min_severity).min() {
            None => Some("every receiver sets namespaces, so none gets the problems of nodes, servers and other namespaces".to_owned()),
            Some(Severity::Critical) => Some("because of min_severity, no receiver gets the warnings of nodes and servers".to_owned()),
            Some(Severity::Warning) => None,
        }
    }
}
