//! HTTP API listeners: plaintext for local callers, TLS for remote ones. With a wildcard bind address, one listener serves both.

use super::config::{Api, ApiTls};
use anyhow::Context;
use floe_rpc::{Acceptor, ChooseTls};
use floe_server::{Listener, Server, https, listen};
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};

/// The HTTP API's listeners.
pub(super) struct Ports {
    /// The listener for local callers.
    pub(super) here: Listener,
    /// A separate listener for remote callers.
    beyond: Option<Listener>,
}

impl Ports {
    /// Listens on `local`, and on the remote address if one is configured.
    pub(super) async fn open(local: SocketAddr, api: Option<&Api>) -> anyhow::Result<Self> {
        match api.map(|api| api.bind) {
            Some(everywhere) if everywhere.is_unspecified() => {
                Ok(Self { here: listen(SocketAddr::new(everywhere, local.port()), "HTTP").await?, beyond: None })
            }
            others => {
                let here = listen(local, "HTTP").await?;
                let beyond = match others {
                    Some(ip) => Some(listen(SocketAddr::new(ip, here.address.port()), "HTTP").await?),
                    None => None,
                };
                Ok(Self { here, beyond })
            }
        }
    }

    /// The API address for local callers.
    pub(super) fn local(&self, loopback: IpAddr) -> SocketAddr {
        SocketAddr::new(loopback, self.here.address.port())
    }

    /// Returns all listeners.
    pub(super) fn all(self) -> impl Iterator<Item = Listener> {
        [Some(self.here), self.beyond].into_iter().flatten()
    }
}

/// Builds the connection acceptor for API callers. `advertised_ip` is this agent's advertised address, unless that is a host name.
pub(super) fn acceptor(api: Option<&Api>, server: Option<&Server>, known: Option<IpAddr>) -> anyhow::Result<Acceptor> {
    let tls = match (api.map(|api| &api.tls), server) {
        (Some(ApiTls::Files { certificate, key }), _) => Some(of_files(certificate.clone(), key.clone())?),
        (Some(ApiTls::Cluster), Some(server)) => Some(https::by_authority(server, known)),
        _ => None,
    };
    Ok(Acceptor::for_users(tls, api.is_some_and(|api| api.tls == ApiTls::Off)))
}

/// Serves an externally renewed certificate, reloading the files when they change. While they are unreadable, the previous certificate is
/// served.
fn of_files(certificate: PathBuf, key: PathBuf) -> anyhow::Result<ChooseTls> {
    let changed = |path: &PathBuf| path.metadata().and_then(|about| about.modified()).ok();
    let read = floe_https::serve(&certificate, &key).map_err(anyhow::Error::msg).context("tls.cert_file and tls.key_file")?;
    let known = Mutex::new(([&certificate, &key].map(changed), Arc::new(read)));
    Ok(Arc::new(move |_, _| {
        let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
        let now = [&certificate, &key].map(changed);
        if now != known.0 {
            known.0 = now;
            match floe_https::serve(&certificate, &key) {
                Ok(read) => known.1 = Arc::new(read),
                Err(error) => tracing::warn!(error, "failed to read the HTTPS certificate; still serving the previous one"),
            }
        }
        Ok(known.1.clone())
    }))
}
