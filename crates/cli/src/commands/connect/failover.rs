//! Keeps one connection to any of a cluster's servers, and moves to the next server when it is lost.

use super::{Servers, address::SshAddress, ssh::Session};
use crate::output;
use anyhow::anyhow;
use floe_api::{
    ApiClient, ApiError,
    client::{Connection, Connector},
};
use futures::future::BoxFuture;
use std::{fmt, sync::Arc, time::Duration};
use tokio::{sync::Mutex, task::spawn_blocking, time::timeout};

/// Time for an agent to show that it responds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to one server.
struct Link {
    connection: Connection,
    session: Option<Arc<Session>>,
}

#[derive(Default)]
struct State {
    link: Option<Link>,
    /// Position of the address in use, or of the one to try first.
    position: usize,
    /// Why the last link was given up.
    loss: Option<String>,
}

impl State {
    fn give_up(&mut self, cause: String) {
        (self.link, self.position, self.loss) = (None, self.position + 1, Some(cause));
    }
}

pub(super) struct Failover {
    pub(super) servers: Servers,
    state: Mutex<State>,
}

impl fmt::Debug for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Failover").field(&self.servers.addresses).finish()
    }
}

impl Failover {
    pub(super) fn new(servers: Servers) -> Self {
        Self { servers, state: Mutex::default() }
    }

    /// Connects to the first server that has a leader, or else to the first that responds: stale reads and recovery work without one.
    async fn choose(&self, start: usize) -> Result<(usize, Link), String> {
        let addresses = &self.servers.addresses;
        let (mut failures, mut fallback, mut chosen) = (Vec::new(), None, None);
        for step in 0..addresses.len() {
            let position = (start + step) % addresses.len();
            match self.open(position).await {
                Ok((link, has_leader)) if has_leader || step + 1 == addresses.len() => {
                    chosen = Some((position, link));
                    break;
                }
                Ok(_) => fallback = fallback.or(Some(position)),
                Err(cause) => failures.push(cause),
            }
        }
        if let (true, Some(position)) = (chosen.is_none(), fallback) {
            chosen = Some((position, self.open(position).await?.0));
        }
        let Some(chosen) = chosen else {
            return Err(if addresses.len() == 1 { failures.concat() } else { format!("no server responds\n  {}", failures.join("\n  ")) });
        };
        for failure in &failures {
            output::warning(&format!("using another server, because of {failure}"));
        }
        Ok(chosen)
    }

    /// Connects to one address, and returns whether its server has a leader.
    async fn open(&self, position: usize) -> Result<(Link, bool), String> {
        let address = self.servers.addresses.get(position).ok_or("there is no address")?;
        let link = self.link_to(address).await.map_err(|error| self.describe(position, &format!("{error:#}")))?;
        let has_leader = probe(&link).await.map_err(|cause| self.describe(position, &cause))?;
        Ok((link, has_leader))
    }

    async fn link_to(&self, address: &str) -> anyhow::Result<Link> {
        let Some(ssh) = SshAddress::parse(address)? else { return Ok(Link { connection: self.servers.direct(address)?, session: None }) };
        let (name, options, wants_token) = (address.to_owned(), self.servers.ssh_options.clone(), !self.servers.has_token);
        let (session, token) = spawn_blocking(move || Session::open(&name, &ssh, &options, wants_token)).await??;
        let connection = Connection::over_socket(address, &session.socket()).map_err(|error| anyhow!(error))?;
        Ok(Link { connection: connection.with_operator_token(token), session: Some(Arc::new(session)) })
    }

    /// Adds the address to a cause, unless it is the only one, which the client names itself.
    fn describe(&self, position: usize, cause: &str) -> String {
        match self.servers.addresses.get(position) {
            Some(address) if self.servers.addresses.len() > 1 => format!("{address}: {cause}"),
            _ => cause.to_owned(),
        }
    }

    async fn current(&self) -> Result<Connection, String> {
        let mut state = self.state.lock().await;
        if state.link.as_ref().and_then(|link| link.session.as_ref()).is_some_and(|session| session.has_ended()) {
            state.give_up("the SSH connection was lost; try again".to_owned());
        }
        if let Some(link) = &state.link {
            return Ok(link.connection.clone());
        }
        let (position, link) = self.choose(state.position).await?;
        let connection = link.connection.clone();
        (state.position, state.link) = (position, Some(link));
        Ok(connection)
    }

    async fn find_loss(&self, connection: &Connection) -> Option<String> {
        let mut state = self.state.lock().await;
        if let Some(link) = state.link.as_ref().filter(|link| link.connection.is_same(connection)) {
            let cause = probe(link).await.err()?;
            let cause = self.describe(state.position, &cause);
            state.give_up(cause);
        }
        state.loss.clone()
    }

    /// Asks the server for its operator token, which also reveals a lost SSH connection.
    async fn read_token(&self) {
        let mut state = self.state.lock().await;
        let Some(Link { connection, session: Some(session) }) = &mut state.link else { return };
        let session = session.clone();
        // After a failure, the old token stays, and the caller reports the error that it already has.
        if let Ok(Ok(token)) = spawn_blocking(move || session.read_token()).await {
            *connection = connection.clone().with_operator_token(token);
        }
    }
}

impl Connector for Failover {
    fn connect(&self) -> BoxFuture<'_, Result<Connection, String>> {
        Box::pin(self.current())
    }

    fn check<'a>(&'a self, connection: &'a Connection) -> BoxFuture<'a, Option<String>> {
        Box::pin(self.find_loss(connection))
    }

    fn refresh_token(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.read_token())
    }
}

/// Checks that the agent responds, and returns whether it has a leader. A forwarded socket accepts connections even if no agent runs, so
/// without this check a write could not tell that it was never sent.
async fn probe(link: &Link) -> Result<bool, String> {
    let client = ApiClient::with_connector(String::new(), (None, None), Arc::new(link.connection.clone()));
    let (cause, message) = match timeout(PROBE_TIMEOUT, client.get_text("/v1/status/leader", &[])).await {
        Ok(Ok(_)) => return Ok(true),
        Ok(Err(ApiError::Refused { .. })) => return Ok(false),
        Ok(Err(ApiError::Unreachable { cause, .. })) => (cause.clone(), floe_api::client::with_advice(&cause)),
        Ok(Err(error)) => (error.to_string(), error.to_string()),
        Err(_) => ("no response before the timeout".to_owned(), "no response before the timeout".to_owned()),
    };
    let Some(session) = link.session.clone() else { return Err(message) };
    Err(spawn_blocking(move || session.diagnose(&cause)).await.unwrap_or(message))
}
