//! Applies changes to region links, federation tokens and federation addresses.

use super::writer::Writer;
use crate::regions::{FederationServer, MAX_REGION_TOKENS, RegionChange, RegionLink, RegionRefusal, StoredRegionToken};
use floe_model::Timestamp;
use std::sync::Arc;

impl Writer<'_> {
    pub(super) fn change_regions(&mut self, change: &RegionChange) -> Result<(), RegionRefusal> {
        match change {
            RegionChange::CreateToken { hash, expires } => self.create_region_token(hash, *expires)?,
            RegionChange::Join { link, token } => self.join_region(link, token.as_ref())?,
            RegionChange::Update(update) => {
                update.validate()?;
                let old = self.state.region_link(&update.name).ok_or_else(|| RegionRefusal::NotLinked(update.name.clone()))?;
                if old.is_outdated_by(update) {
                    self.put(RegionLink { declared: old.declared, ..update.clone() });
                }
            }
            RegionChange::Leave { name } => {
                self.remove::<RegionLink>(name).ok_or_else(|| RegionRefusal::NotLinked(name.clone()))?;
                self.stop_replication_from(name);
            }
            RegionChange::PutServer(server) => self.put_federation_server(server),
            RegionChange::RemoveServer { id } => drop(self.state.federation_servers.remove(id)),
        }
        Ok(())
    }

    fn create_region_token(&mut self, hash: &str, expires: Timestamp) -> Result<(), RegionRefusal> {
        let expired: Vec<_> = self.state.region_tokens.values().filter(|t| t.expires <= self.now).map(|t| t.hash.clone()).collect();
        if self.state.region_tokens.len() - expired.len() >= MAX_REGION_TOKENS {
            return Err(RegionRefusal::TooManyTokens);
        }
        for hash in &expired {
            self.remove::<StoredRegionToken>(hash);
        }
        self.put(StoredRegionToken { hash: hash.to_owned(), expires, used_by: String::new(), modify_index: 0 });
        Ok(())
    }

    fn join_region(&mut self, link: &RegionLink, token: Option<&String>) -> Result<(), RegionRefusal> {
        let is_linked = self.state.check_region_join(link, token.map(String::as_str), self.now)?;
        if let Some(token) = token.and_then(|hash| self.state.region_tokens.get(hash)).cloned() {
            self.put(StoredRegionToken { used_by: link.name.clone(), ..StoredRegionToken::clone(&token) });
        }
        if !is_linked {
            let declared = link.declared || !self.state.servers_declaring(&link.name).is_empty();
            self.put(RegionLink { declared, ..link.clone() });
        }
        Ok(())
    }

    /// Also marks the links that the server declares, so that removing the declaration ends a link that began with a token.
    fn put_federation_server(&mut self, server: &FederationServer) {
        let adopted: Vec<_> =
            self.state.region_links().filter(|link| !link.declared && server.peers.contains(&link.name)).cloned().collect();
        for link in adopted {
            self.put(RegionLink { declared: true, ..RegionLink::clone(&link) });
        }
        self.state.federation_servers.insert(server.endpoint.id.clone(), Arc::new(server.clone()));
    }
}
