//! Opens and closes the federation port.

use crate::{
    core::{Environment, Server},
    serve::{Serving, listen, serve},
};
use floe_rpc::Acceptor;
use floe_state::regions::{FederationServer, RegionChange, ServerEndpoint, is_address};
use std::sync::Arc;
use tokio::sync::{Mutex, Notify};

/// The federation port.
#[derive(Default)]
pub(crate) struct Port {
    /// The listener and its advertised address.
    open: Mutex<Option<(Serving, String)>>,
    /// Each clone keeps the port open.
    holds: Arc<()>,
    /// Wakes the controller, which closes the port again if the join fails.
    pub(crate) opened: Notify,
}

/// Keeps the port open for a join, whose link does not exist yet.
pub(crate) struct Hold {
    _count: Arc<()>,
}

impl Port {
    /// Closes the port, unless a join holds it.
    pub(crate) async fn close(&self) {
        let mut open = self.open.lock().await;
        if let Some((serving, address)) = open.take_if(|_| !self.is_held()) {
            serving.stop().await;
            tracing::info!(address, "closed the federation port");
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        Arc::strong_count(&self.holds) > 1
    }
}

/// Opens the port for a join.
pub(crate) async fn open(server: &Server, env: &dyn Environment) -> Result<Hold, String> {
    let port = &server.federation().port;
    let hold = Hold { _count: port.holds.clone() };
    port.opened.notify_one();
    announce(server, env).await.map(|()| hold)
}

/// Opens the port, and records this server's address and declared peers in the state.
pub(crate) async fn announce(server: &Server, env: &dyn Environment) -> Result<(), String> {
    let federation = server.federation();
    let address = listen_once(server, env).await;
    *federation.port_error.lock() = address.as_ref().err().map(|error| format!("Other regions cannot reach this server: {error}"));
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
async fn listen_once(server: &Server, env: &dyn Environment) -> Result<String, String> {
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
    *open = Some((serve(listener, env.federation_router(server), Acceptor::for_regions(credentials)), address.clone()));
    Ok(address)
}
