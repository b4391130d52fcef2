//! HTTPS for users without a certificate of their own making: the cluster's authority vouches for whatever name a server is asked by. Whoever trusts the
//! authority (`floe operator ca cert`) knows by that that a server of the cluster answers.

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

/// How long such a certificate counts.
const LIFETIME: Nanos = Nanos::from_hours(30 * 24);
/// How long one is shown before there is another.
const RENEWED_AFTER: Nanos = Nanos::from_hours(10 * 24);
/// How many names have a certificate at once. Beyond that all are made anew.
const MAX_NAMES: usize = 64;

/// Certificates by the names that they are for, each with its authority and when it was made.
type Made = BTreeMap<Vec<String>, (Fingerprint, Timestamp, Arc<ServerConfig>)>;

/// Certificates of the cluster's authority. `known` is the address at which others know this server, where that is not its machine's own.
pub fn by_authority(server: &Server, known: Option<IpAddr>) -> ChooseTls {
    let (server, made) = (server.clone(), Mutex::new(Made::new()));
    Arc::new(move |asked, here| {
        let names = match asked {
            Some(host) => vec![host.to_owned()],
            // Who connects to an address names no host.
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
