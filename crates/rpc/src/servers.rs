//! The list of known server addresses, and which one to call.

use crate::Channels;
use parking_lot::Mutex;
use std::sync::Arc;

/// The servers that an agent can call, in order of preference. Clones share the list.
#[derive(Clone)]
pub struct Servers {
    channels: Channels,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    configured: Vec<String>,
    /// All known addresses, in order of preference.
    list: Vec<String>,
}

impl Servers {
    /// Starts with the configured servers.
    pub fn new(channels: Channels, configured: Vec<String>) -> Self {
        Self { channels, state: Arc::new(Mutex::new(State { list: configured.clone(), configured })) }
    }

    /// The connection pool for these servers.
    pub fn channels(&self) -> &Channels {
        &self.channels
    }

    /// All addresses, in order of preference.
    pub fn all(&self) -> Vec<String> {
        self.state.lock().list.clone()
    }

    /// The server to call.
    pub fn first(&self) -> Option<String> {
        self.state.lock().list.first().cloned()
    }

    /// Records that a server did not respond. If it is the preferred one, it moves to the end.
    pub fn mark_failed(&self, address: &str) {
        let list = &mut self.state.lock().list;
        if list.first().is_some_and(|first| first == address) {
            list.rotate_left(1);
        }
    }

    /// Updates the list with the servers that the cluster reports. Configured addresses stay at the end as a fallback, in case all server
    /// addresses change. The preferred server stays first as long as the cluster lists it.
    pub fn learn(&self, servers: &[String]) {
        if servers.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        let mut learned = servers.to_vec();
        if let Some(at) = learned.iter().position(|s| Some(s) == state.list.first()) {
            learned.rotate_left(at);
        }
        learned.extend(state.configured.iter().filter(|c| !servers.contains(c)).cloned());
        state.list = learned;
    }

    /// Replaces the configured addresses. An address that is no longer configured is removed until the cluster reports it again.
    pub fn configure(&self, configured: Vec<String>) {
        let mut state = self.state.lock();
        let old = std::mem::replace(&mut state.configured, configured.clone());
        state.list.retain(|server| !old.contains(server) || configured.contains(server));
        let new: Vec<String> = configured.into_iter().filter(|server| !state.list.contains(server)).collect();
        state.list.extend(new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Security;

    fn servers(configured: &[&str]) -> Servers {
        Servers::new(Channels::new(Security::Plain), configured.iter().map(|s| (*s).to_owned()).collect())
    }

    fn learn(servers: &Servers, learned: &[&str]) {
        servers.learn(&learned.iter().map(|s| (*s).to_owned()).collect::<Vec<_>>());
    }

    #[test]
    fn failed_server_moves_to_the_end() {
        let s = servers(&["a", "b", "c"]);
        s.mark_failed("b");
        assert_eq!(s.all(), ["a", "b", "c"], "b is not the preferred server");
        s.mark_failed("a");
        assert_eq!(s.all(), ["b", "c", "a"]);
    }

    #[test]
    fn reconfigure_drops_previously_configured_servers() {
        let s = servers(&["a", "x"]);
        learn(&s, &["b", "a"]);
        s.configure(vec!["y".to_owned(), "b".to_owned()]);
        assert_eq!(s.all(), ["b", "y"]);
        learn(&s, &["c", "b"]);
        assert_eq!(s.all(), ["b", "c", "y"]);
    }

    #[test]
    fn learned_servers_go_first_and_current_one_is_kept() {
        let s = servers(&["a", "x"]);
        learn(&s, &["b", "a", "c"]);
        assert_eq!(s.all(), ["a", "c", "b", "x"]);
        learn(&s, &["b", "c"]);
        assert_eq!(s.all(), ["b", "c", "a", "x"], "a is no longer a server, but is still configured");
        learn(&s, &[]);
        assert_eq!(s.first().as_deref(), Some("b"), "an empty update is ignored");
    }
}
