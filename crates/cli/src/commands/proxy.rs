//! `floe proxy`: forwards a local port to a service.

use crate::{
    args::proxy::{Destination, ProxyArgs},
    output,
};
use anyhow::Context;
use floe_api::{ApiClient, client::ProxyError};
use futures::{StreamExt, stream::FuturesUnordered};
use std::{net::SocketAddr, process::ExitCode, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    signal::unix::{SignalKind, signal},
};

/// Maximum number of open connections; further ones wait in the listen backlog. Each takes two of the usual 1,024 file descriptors.
const MAX_CONNECTIONS: usize = 480;
/// The pause after a failed accept, which usually means that file descriptors have run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Serves the local port until the command is interrupted.
pub(super) async fn command(client: &ApiClient, args: &ProxyArgs) -> anyhow::Result<ExitCode> {
    let Destination { service, port } = &args.destination;
    client.check_proxy(service, port.as_deref()).await?;
    let listener = TcpListener::bind(args.listen).await.with_context(|| format!("listen on {}", args.listen))?;
    let address = listener.local_addr().context("read the local address")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("watch for Ctrl-C")?;
    let mut terminate = signal(SignalKind::terminate()).context("watch for SIGTERM")?;
    if !address.ip().is_loopback() {
        output::warning(&format!("anyone who can reach {address} can use service {service:?} without a token"));
    }
    let suffix = port.as_ref().map(|port| format!(":{port}")).unwrap_or_default();
    output::line(format!("Forwarding {address} to {service}{suffix}; press Ctrl-C to stop"));
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            (local, peer) = accept(&listener), if open.len() < MAX_CONNECTIONS => open.push(forward(client, &args.destination, local, peer)),
            Some(()) = open.next() => {}
            _ = interrupt.recv() => return Ok(ExitCode::SUCCESS),
            _ = terminate.recv() => return Ok(ExitCode::SUCCESS),
        }
    }
}

async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => output::warning(&format!("cannot accept a connection: {error}")),
        }
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    }
}

async fn forward(client: &ApiClient, destination: &Destination, local: TcpStream, peer: SocketAddr) {
    match client.proxy(&destination.service, destination.port.as_deref(), local).await {
        // Local programs, such as browsers, routinely break their own connections.
        Ok(()) | Err(ProxyError::Local(_)) => {}
        Err(error) => output::warning(&format!("connection from {peer}: {error}")),
    }
}
