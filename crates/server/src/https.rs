//! HTTPS without an operator-supplied certificate: the cluster CA signs a certificate for whichever name a client connects to. A client
//! that trusts the CA (`floe operator ca cert`) thus knows that it has reached a server of this cluster.

use crate::Server;
use floe_model::{Nanos, Timestamp};
use floe_pki::{Fingerprint, ServerConfig};
use floe_rpc::ChooseTls;
use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
};

/// Validity period of an issued certificate.
const LIFETIME: Nanos = Nanos::from_hours(30 * 24);
/// Age at which a certificate is replaced.
const RENEWED_AFTER: Nanos = Nanos::from_hours(10 * 24);
/// Maximum number of cached certificates. The cache is cleared when it is full.
const MAX_NAMES: usize = 64;

/// Certificates by their names, each with its CA's fingerprint and its issue time.
type Made = BTreeMap<Vec<String>, (Fingerprint, Timestamp, Arc<ServerConfig>)>;

/// Issues certificates from the cluster CA on demand. `advertised` is the address at which others reach this server, if that is not a local
/// address.
pub fn by_authority(server: &Server, known: Option<IpAddr>) -> ChooseTls {
    let (server, made) = (server.clone(), Mutex::new(Made::new()));
    Arc::new(move |asked, here| {
        let names = match asked {
            Some(host) => vec![host.to_owned()],
            // A client that connects to an IP address sends no host name.
            None => [Some(here), known.filter(|ip| *ip != here)].into_iter().flatten().map(|ip| ip.to_string()).collect(),
        };
        let authority = server.door().and_then(|door| door.signer(&server.view()).ok());
        let authority = authority.ok_or_else(|| io::Error::other("this server has no signing CA"))?;
        let (by, now) = (authority.fingerprint(), server.now());
        let mut made = made.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((of, at, config)) = made.get(&names)
            && *of == by
            && (*at..at.plus(RENEWED_AFTER)).contains(&now)
        {
            return Ok(config.clone());
        }
        let config = authority.for_users(&names, now, LIFETIME).map_err(io::Error::other)?;
        if made.len() >= MAX_NAMES {
            made.clear();
        }
        made.insert(names, (by, now, config.clone()));
        Ok(config)
    })
}
