//! Collects the status of the links to other regions.

use crate::core::Server;
use floe_problems::find::{LinkedRegion, Regions};

pub(super) fn observe(server: &Server) -> Regions {
    let (config, federation) = (server.config(), server.federation());
    let all = federation.regions().into_iter().chain(federation.unjoined());
    // A region has neither status until the first attempt to reach it has ended.
    let linked = all.filter(|region| region.reachable || !region.error.is_empty()).map(|region| LinkedRegion {
        name: region.name,
        has_joined: region.linked,
        error: (!region.reachable).then_some(region.error),
        authoritative: region.authoritative_region,
    });
    Regions {
        name: config.region.clone(),
        authoritative: config.authoritative_region.clone().unwrap_or_default(),
        linked: linked.collect(),
    }
}
