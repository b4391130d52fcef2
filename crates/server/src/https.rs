//! HTTPS without an operator-supplied certificate: the cluster CA signs a certificate for whichever name a client connects to. A client
//! that trusts the CA (`floe operator ca cert`) thus knows that it has reached a server of this cluster.

use crate::core::Server;
use floe_model::{Nanos, Timestamp};
use floe_pki::{Fingerprint, ServerConfig};
use floe_rpc::TlsSelector;
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, net::IpAddr, sync::Arc};

/// Validity period of an issued certificate.
const LIFETIME: Nanos = Nanos::from_hours(30 * 24);
/// Age at which a certificate is replaced.
const RENEW_AFTER: Nanos = Nanos::from_hours(10 * 24);
/// Maximum number of cached certificates. The cache is cleared when it is full.
const MAX_NAMES: usize = 64;

/// Certificates by their names, each with its CA's fingerprint and its issue time.
type CertificateCache = BTreeMap<Vec<String>, (Fingerprint, Timestamp, Arc<ServerConfig>)>;

/// Issues certificates from the cluster CA on demand. `advertised` is the address at which others reach this server, if that is not a local
/// address.
pub fn from_cluster_ca(server: &Server, advertised: Option<IpAddr>) -> TlsSelector {
    let (server, cache) = (server.clone(), Mutex::new(CertificateCache::new()));
    Arc::new(move |server_name, local_ip| {
        let names = match server_name {
            Some(host) => vec![host.to_owned()],
            // A client that connects to an IP address sends no host name.
            None => [Some(local_ip), advertised.filter(|ip| *ip != local_ip)].into_iter().flatten().map(|ip| ip.to_string()).collect(),
        };
        let ca = server.join_handler().and_then(|handler| handler.signer(&server.view()).ok());
        let ca = ca.ok_or_else(|| io::Error::other("this server has no signing CA"))?;
        let (fingerprint, now) = (ca.fingerprint(), server.now());
        let mut cache = cache.lock();
        if let Some((issuer, issued, config)) = cache.get(&names)
            && *issuer == fingerprint
            && (*issued..issued.plus(RENEW_AFTER)).contains(&now)
        {
            return Ok(config.clone());
        }
        let config = ca.https_config(&names, now, LIFETIME).map_err(io::Error::other)?;
        if cache.len() >= MAX_NAMES {
            cache.clear();
        }
        cache.insert(names, (fingerprint, now, config.clone()));
        Ok(config)
    })
}
