//! Keeps the federation port, this server's address in the state, and the tasks of each link in step with the state and the configuration.

use super::{DeclaredPeer, exchange, join, listener, lock};
use crate::{
    controller::{Context, Controller, NEVER, Next, Pass},
    http::Agent,
    serve::{Serving, listen, serve},
    server::Server,
    term::Term,
};
use floe_rpc::Acceptor;
use floe_state::{
    State, Table,
    regions::{FederationServer, RegionChange, ServerEndpoint, is_address},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{Mutex, Notify, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

/// The time between checks while the region has any federation state. Otherwise the task only waits for changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The limit on the writes of one check, so that a region without a leader keeps its tasks current.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The federation port.
#[derive(Default)]
pub(super) struct Port {
    /// The listener and its advertised address.
    open: Mutex<Option<(Serving, String)>>,
    /// Each clone keeps the port open.
    holds: Arc<()>,
    /// Wakes the maintenance task, which closes the port again if the join fails.
    opened: Notify,
}

/// Keeps the port open for a join, whose link does not exist yet.
pub(super) struct Hold {
    _count: Arc<()>,
}

impl Port {
    /// Closes the port, unless a join holds it.
    async fn close(&self) {
        let mut open = self.open.lock().await;
        if let Some((serving, address)) = open.take_if(|_| !self.is_held()) {
            serving.stop().await;
            tracing::info!(address, "closed the federation port");
        }
    }

    fn is_held(&self) -> bool {
        Arc::strong_count(&self.holds) > 1
    }
}

/// Opens the port for a join.
pub(super) async fn open(server: &Server, agent: &Agent) -> Result<Hold, String> {
    let port = &server.federation().port;
    let hold = Hold { _count: port.holds.clone() };
    port.opened.notify_one();
    announce(server, agent).await.map(|()| hold)
}

/// Opens the port, and records this server's address and declared peers in the state.
async fn announce(server: &Server, agent: &Agent) -> Result<(), String> {
    let federation = server.federation();
    let address = listen_once(server, agent).await;
    *lock(&federation.port_error) = address.as_ref().err().map(|error| format!("Other regions cannot reach this server: {error}"));
    let address = address?;
    let (config, id) = (server.config(), server.consensus().id());
    // The leader would remove the row of a server that is not a member.
    let Some(member) = server.consensus().members().into_iter().find(|member| member.id == *id) else { return Ok(()) };
    let endpoint = ServerEndpoint {
        id: id.to_string(),
        name: config.name.clone(),
        datacenter: config.datacenter.clone(),
        address,
        rpc_address: member.address.rpc,
        version: config.version.to_owned(),
        authoritative_region: config.authoritative_region.clone().unwrap_or_default(),
    };
    let own = FederationServer { endpoint, peers: federation.peers.borrow().keys().cloned().collect() };
    if !server.view().federation_servers().any(|stored| **stored == own) {
        server.change_regions(RegionChange::PutServer(own)).await.map_err(|error| format!("record the federation address: {error}"))?;
    }
    Ok(())
}

/// Returns the advertised address.
async fn listen_once(server: &Server, agent: &Agent) -> Result<String, String> {
    let (credentials, config) = server.federation().identity()?;
    let mut open = server.federation().port.open.lock().await;
    if let Some((_, address)) = &*open {
        return Ok(address.clone());
    }
    let listener = listen(config.bind, "federation (ports.federation)").await.map_err(|error| error.to_string())?;
    let address = format!("{}:{}", config.advertised_host, config.advertised_port.unwrap_or(listener.address.port()));
    if !is_address(&address) {
        return Err(format!("{address:?} cannot be advertised to other regions: set advertise.federation"));
    }
    tracing::info!(address, "opened the federation port");
    *open = Some((serve(listener, listener::router(server.clone(), agent.clone()), Acceptor::for_regions(credentials)), address.clone()));
    Ok(address)
}

pub(crate) struct Links {
    peers: watch::Receiver<BTreeMap<String, DeclaredPeer>>,
    tasks: Tasks,
}

impl Links {
    pub(crate) fn new(term: &Term) -> Self {
        Self { peers: term.server.federation().peers.subscribe(), tasks: Tasks::new() }
    }
}

impl Controller for Links {
    type Context = Term;
    const NAME: &str = "region-links";
    const PERIOD: Duration = NEVER;
    const TOPICS: &[Table] = &[Table::RegionLinks, Table::RegionTokens];
    const IS_ON_EVERY_SERVER: bool = true;
    const HAS_OWN_PROBLEM: bool = true;

    async fn pass(&mut self, Term { server, agent }: &Term) -> Pass {
        let (Self { peers, tasks }, federation) = (self, server.federation());
        let ended: Vec<_> = tasks.extract_if(.., |_, task| task.is_finished()).collect();
        for (_, task) in ended {
            if let Err(Ok(panic)) = task.await.map_err(tokio::task::JoinError::try_into_panic) {
                std::panic::resume_unwind(panic);
            }
        }
        let state = server.view();
        let declared: Vec<String> = peers.borrow_and_update().keys().cloned().collect();
        sync_tasks(server, agent, &state, &declared, tasks);
        let is_needed = !tasks.is_empty() || state.has_unused_region_token(server.now()) || federation.port.is_held();
        let is_active = is_needed || state.federation_servers().next().is_some();
        let should_listen = is_needed && federation.check_supported(&state).is_ok();
        drop(state);
        let writes = async { sync_port(server, agent, should_listen).await.and(prune(server).await) };
        let written = timeout(WRITE_TIMEOUT, writes).await.unwrap_or_else(|_| Err("the cluster accepts no writes".to_owned()));
        written.map_err(|error| format!("failed to maintain the links with other regions: {error}"))?;
        Ok(if is_active { Next::Within(INTERVAL) } else { Next::Idle })
    }

    fn backoff(&self) -> (Duration, Duration) {
        (INTERVAL, INTERVAL)
    }

    async fn woken(&mut self, term: &Term) {
        tokio::select! {
            biased;
            _ = self.peers.changed() => {}
            () = term.server.federation().port.opened.notified() => {}
        }
    }

    async fn end(term: &Term) {
        term.server.federation().port.close().await;
        lock(&term.server.federation().remotes).clear();
    }
}

/// The probe of each link, by name and create index, and the joiner of each declared peer without one.
type Tasks = BTreeMap<(String, Option<u64>), AbortOnDropHandle<()>>;

fn sync_tasks(server: &Server, agent: &Agent, state: &State, declared: &[String], tasks: &mut Tasks) {
    let federation = server.federation();
    let links = state.region_links().map(|link| (link.name.clone(), Some(link.create_index)));
    let unjoined = declared.iter().filter(|name| state.region_link(name).is_none()).map(|name| (name.clone(), None));
    let wanted: Vec<_> = links.chain(unjoined).collect();
    tasks.retain(|key, _| wanted.contains(key));
    lock(&federation.join_errors).retain(|name, _| wanted.contains(&(name.clone(), None)));
    // A request may already have used a link that is newer than `state`.
    lock(&federation.remotes).retain(|name, (remote, _)| state.region_link(name).is_some() || remote.create_index > state.index());
    for key in wanted {
        tasks.entry(key).or_insert_with_key(|(name, link)| {
            AbortOnDropHandle::new(match link {
                Some(_) => tokio::spawn(exchange::run(server.clone(), name.clone())),
                None => tokio::spawn(join::run_declared(server.clone(), agent.clone(), name.clone())),
            })
        });
    }
}

async fn sync_port(server: &Server, agent: &Agent, should_listen: bool) -> Result<(), String> {
    if should_listen {
        return announce(server, agent).await;
    }
    *lock(&server.federation().port_error) = None;
    server.federation().port.close().await;
    let id = server.consensus().id().to_string();
    if server.view().federation_servers().any(|stored| stored.endpoint.id == id) {
        server.change_regions(RegionChange::RemoveServer { id }).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// On the leader, removes the addresses of former members, and ends the declared links that no member declares any more. While
/// configurations differ, a link therefore stays.
async fn prune(server: &Server) -> Result<(), String> {
    let leadership = server.consensus().leadership().borrow().clone();
    if !leadership.is_leader {
        return Ok(());
    }
    let server = &server.for_term(leadership.term);
    let (state, members) = (server.view(), server.consensus().members());
    for stored in state.federation_servers().filter(|stored| members.iter().all(|member| member.id.as_str() != stored.endpoint.id)) {
        server.change_regions(RegionChange::RemoveServer { id: stored.endpoint.id.clone() }).await.map_err(|error| error.to_string())?;
    }
    for link in state.region_links().filter(|link| link.declared && state.servers_declaring(&link.name).is_empty()) {
        if let Some(warning) = join::leave(server, link).await.map_err(|error| error.to_string())? {
            tracing::warn!("{warning}");
        }
    }
    Ok(())
}
