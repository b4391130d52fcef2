//! Keeps the federation port, this server's address in the state, and the tasks of each link in step with the state and the configuration.

use super::{Controller, NEVER, Next, Pass, Term};
use crate::core::{
    Environment, Server,
    federation::{DeclaredPeer, exchange, join, port::announce},
};
use floe_errors::Backoff;
use floe_os::Work;
use floe_state::{State, Table, regions::RegionChange};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};
use tokio_util::task::AbortOnDropHandle;

/// The time between checks while the region has any federation state. Otherwise the task only waits for changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The limit on the writes of one check, so that a region without a leader keeps its tasks current.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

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
    const BACKOFF: Backoff = Backoff::new(INTERVAL, INTERVAL);
    const TOPICS: &[Table] = &[Table::RegionLinks, Table::RegionTokens];
    const IS_ON_EVERY_SERVER: bool = true;

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let (Self { peers, tasks }, federation) = (self, server.federation());
        let ended: Vec<_> = tasks.extract_if(.., |_, task| task.is_finished()).collect();
        for (_, task) in ended {
            if let Err(Ok(panic)) = task.await.map_err(tokio::task::JoinError::try_into_panic) {
                std::panic::resume_unwind(panic);
            }
        }
        let state = server.view();
        let declared: Vec<String> = peers.borrow_and_update().keys().cloned().collect();
        sync_tasks(server, env, &state, &declared, tasks);
        let is_needed = !tasks.is_empty() || state.has_unused_region_token(server.now()) || federation.port.is_held();
        let is_active = is_needed || state.federation_servers().next().is_some();
        let should_listen = is_needed && federation.check_supported().is_ok();
        drop(state);
        let writes = async { sync_port(server, &**env, should_listen).await.and(prune(server).await) };
        let written = timeout(WRITE_TIMEOUT, writes).await.unwrap_or_else(|_| Err("the cluster accepts no writes".to_owned()));
        written.map_err(|error| format!("failed to maintain the links with other regions: {error}"))?;
        Ok(if is_active { Next::Within(INTERVAL) } else { Next::Idle })
    }

    fn has_own_problem(term: &Term) -> bool {
        term.server.federation().port_error().is_some()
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
        term.server.federation().remotes.lock().clear();
    }
}

/// The probe of each link, by name and create index, and the joiner of each declared peer without one.
type Tasks = BTreeMap<(String, Option<u64>), AbortOnDropHandle<()>>;

fn sync_tasks(server: &Server, env: &Arc<dyn Environment>, state: &State, declared: &[String], tasks: &mut Tasks) {
    let federation = server.federation();
    let links = state.region_links().map(|link| (link.name.clone(), Some(link.create_index)));
    let unjoined = declared.iter().filter(|name| state.region_link(name).is_none()).map(|name| (name.clone(), None));
    let wanted: Vec<_> = links.chain(unjoined).collect();
    tasks.retain(|key, _| wanted.contains(key));
    federation.join_errors.lock().retain(|name, _| wanted.contains(&(name.clone(), None)));
    // A request may already have used a link that is newer than `state`.
    federation.remotes.lock().retain(|name, (remote, _)| state.region_link(name).is_some() || remote.create_index > state.index());
    for key in wanted {
        tasks.entry(key).or_insert_with_key(|(name, link)| {
            AbortOnDropHandle::new(match link {
                Some(_) => tokio::spawn(Work::Reported("region link").supervise(exchange::run(server.clone(), name.clone()))),
                None => {
                    tokio::spawn(Work::Reported("region join").supervise(join::run_declared(server.clone(), env.clone(), name.clone())))
                }
            })
        });
    }
}

async fn sync_port(server: &Server, env: &dyn Environment, should_listen: bool) -> Result<(), String> {
    if should_listen {
        return announce(server, env).await;
    }
    *server.federation().port_error.lock() = None;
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
