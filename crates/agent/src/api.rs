//! HTTP API listeners: plaintext for local callers, TLS for remote ones. With a wildcard bind address, one listener serves both.

use super::config::{Api, ApiTls};
use anyhow::Context;
use floe_rpc::{Acceptor, TlsSelector};
use floe_server::{Listener, Server, https, listen};
use parking_lot::Mutex;
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};

/// The HTTP API's listeners.
pub(super) struct Listeners {
    /// The listener for local callers.
    pub(super) primary: Listener,
    /// A separate listener for remote callers.
    remote: Option<Listener>,
}

impl Listeners {
    /// Listens on `local`, and on the remote address if one is configured.
    pub(super) async fn open(local: SocketAddr, api: Option<&Api>) -> anyhow::Result<Self> {
        match api.map(|api| api.bind) {
            Some(wildcard) if wildcard.is_unspecified() => {
                Ok(Self { primary: listen(SocketAddr::new(wildcard, local.port()), "HTTP").await?, remote: None })
            }
            remote_ip => {
                let primary = listen(local, "HTTP").await?;
                let remote = match remote_ip {
                    Some(ip) => Some(listen(SocketAddr::new(ip, primary.address.port()), "HTTP").await?),
                    None => None,
                };
                Ok(Self { primary, remote })
            }
        }
    }

    /// The API address for local callers.
    pub(super) fn local(&self, loopback: IpAddr) -> SocketAddr {
        SocketAddr::new(loopback, self.primary.address.port())
    }

    /// Returns all listeners.
    pub(super) fn all(self) -> impl Iterator<Item = Listener> {
        [Some(self.primary), self.remote].into_iter().flatten()
    }
}

/// Builds the connection acceptor for API callers. `advertised_ip` is this agent's advertised address, unless that is a host name.
pub(super) fn acceptor(api: Option<&Api>, server: Option<&Server>, advertised_ip: Option<IpAddr>) -> anyhow::Result<Acceptor> {
    let tls = match (api.map(|api| &api.tls), server) {
        (Some(ApiTls::Files { certificate, key }), _) => Some(tls_from_files(certificate.clone(), key.clone())?),
        (Some(ApiTls::Cluster), Some(server)) => Some(https::from_cluster_ca(server, advertised_ip)),
        _ => None,
    };
    Ok(Acceptor::for_users(tls, api.is_some_and(|api| api.tls == ApiTls::Off)))
}

/// Serves an externally renewed certificate, reloading the files when they change. While they are unreadable, the previous certificate is
/// served.
fn tls_from_files(certificate: PathBuf, key: PathBuf) -> anyhow::Result<TlsSelector> {
    let mtime = |path: &PathBuf| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let config = floe_https::server_config(&certificate, &key).map_err(anyhow::Error::msg).context("tls.cert_file and tls.key_file")?;
    let cached = Mutex::new(([&certificate, &key].map(mtime), Arc::new(config)));
    Ok(Arc::new(move |_, _| {
        let mut cached = cached.lock();
        let mtimes = [&certificate, &key].map(mtime);
        if mtimes != cached.0 {
            cached.0 = mtimes;
            match floe_https::server_config(&certificate, &key) {
                Ok(config) => cached.1 = Arc::new(config),
                Err(error) => tracing::warn!(error, "failed to read the HTTPS certificate; still serving the previous one"),
            }
        }
        Ok(cached.1.clone())
    }))
}
