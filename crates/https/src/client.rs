//! The HTTP client for every service outside the cluster.

use crate::{
    Settings, TlsOptions, TrustError,
    connect::Connector,
    proxy::{Proxies, is_https},
};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, header::PROXY_AUTHORIZATION};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{client::legacy, rt::TokioExecutor};
use std::{fmt, sync::Arc};

/// An HTTP client that uses the proxy set in the environment, if any, and does not follow redirects. Clones share the connection pool.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

struct Shared {
    pool: legacy::Client<HttpsConnector<Connector>, Full<Bytes>>,
    proxies: Proxies,
}

impl Client {
    pub(crate) fn new(settings: Settings<'_>, options: &TlsOptions) -> Result<Self, TrustError> {
        Self::with_tls_config(crate::client_config(settings.ca_cert)?, settings, options)
    }

    pub(crate) fn with_tls_config(mut tls: rustls::ClientConfig, settings: Settings<'_>, options: &TlsOptions) -> Result<Self, TrustError> {
        if let Some(identity) = &options.identity {
            identity.load().map_err(TrustError::Identity)?;
            tls.client_auth_cert_resolver = identity.clone();
        }
        let mut https = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        if let Some(name) = &options.server_name {
            https = https.with_server_name_resolver(FixedServerNameResolver::new(name.clone()));
        }
        let proxies = Proxies::from_env();
        let connector = https.enable_http1().wrap_connector(Connector::new(proxies.clone(), settings.connect_timeout));
        let mut pool = legacy::Client::builder(TokioExecutor::new());
        if !settings.keep_alive {
            pool.pool_max_idle_per_host(0);
        }
        Ok(Self(Arc::new(Shared { pool: pool.build(connector), proxies })))
    }

    /// Sends one request.
    pub fn request(&self, mut request: Request<Full<Bytes>>) -> legacy::ResponseFuture {
        // Add proxy credentials only for plain HTTP. For HTTPS they go in the CONNECT request; here they would leak to the target.
        if !is_https(request.uri())
            && let Ok(Some(proxy)) = self.0.proxies.select(request.uri())
            && let Some(credentials) = proxy.basic_auth()
        {
            request.headers_mut().insert(PROXY_AUTHORIZATION, credentials.clone());
        }
        self.0.pool.request(request)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}
