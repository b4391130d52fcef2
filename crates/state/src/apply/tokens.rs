//! Applies changes to join tokens, the cluster's initial servers and the revocation list.

use super::writer::Writer;
use crate::versions;
use crate::{
    command::{NodeStatusUpdate, Outcome, Refusal},
    tokens::{
        BOOTSTRAP_WINDOW, InitialServers, JoinRole, JoinToken, MAX_INITIAL_SERVERS, MAX_JOIN_TOKENS, MAX_REVOKED_AGENTS,
        MAX_STORED_JOIN_TOKENS,
    },
};
use floe_model::{NodeStatus, Timestamp};
use std::{collections::BTreeSet, sync::Arc};

impl Writer<'_> {
    pub(super) fn create_join_token(&mut self, hash: &str, role: JoinRole, expires: Timestamp) -> Result<Outcome, Refusal> {
        self.put_join_token(JoinToken { hash: hash.to_owned(), role, expires, used_by: String::new() })
    }

    fn put_join_token(&mut self, token: JoinToken) -> Result<Outcome, Refusal> {
        let expired = self.state.join_tokens.values().filter(|t| t.expires <= self.now).map(|t| t.hash.clone());
        for hash in expired.collect::<Vec<_>>() {
            self.state.join_tokens.remove(&hash);
        }
        let tokens = &self.state.join_tokens;
        let is_full = match self.state.cluster_version() >= versions::USED_TOKENS_APART {
            true => tokens.len() >= MAX_STORED_JOIN_TOKENS || tokens.values().filter(|t| t.used_by.is_empty()).count() >= MAX_JOIN_TOKENS,
            false => tokens.len() >= MAX_JOIN_TOKENS,
        };
        if is_full && !self.state.join_tokens.contains_key(&token.hash) {
            return Err(Refusal::TooManyJoinTokens);
        }
        self.state.join_tokens.insert(token.hash.clone(), Arc::new(token));
        Ok(Outcome::Done)
    }

    pub(super) fn begin_bootstrap(&mut self, servers: &BTreeSet<String>) -> Result<Outcome, Refusal> {
        if servers.len() > MAX_INITIAL_SERVERS {
            return Err(Refusal::TooManyFounders(servers.len()));
        }
        // A cluster is bootstrapped only once. A repeated command is a retry after a lost response.
        if self.state.founding.is_none() {
            self.state.founding = Some(Arc::new(InitialServers { founders: servers.clone(), until: self.now.plus(BOOTSTRAP_WINDOW) }));
        }
        Ok(Outcome::Done)
    }

    /// Creates a token that is already marked as used by this initial server, so no other machine can join with it.
    pub(super) fn admit_initial_server(&mut self, hash: &str, id: &str) -> Result<Outcome, Refusal> {
        let expires = self.state.bootstrap_deadline(id, self.now)?;
        self.put_join_token(JoinToken { hash: hash.to_owned(), role: JoinRole::Server, expires, used_by: id.to_owned() })
    }

    pub(super) fn revoke_agent(&mut self, id: &str) -> Result<Outcome, Refusal> {
        self.check_revocation_limit(id)?;
        self.state.refused_agents.insert(id.to_owned(), ());
        self.reassign_volumes();
        Ok(Outcome::Done)
    }

    fn check_revocation_limit(&self, id: &str) -> Result<(), Refusal> {
        let revoked = self.state.refused_agents.len() + self.state.refused_clients.len();
        let is_full = revoked >= MAX_REVOKED_AGENTS && !self.state.is_agent_revoked(id);
        if is_full { Err(Refusal::TooManyRefusedAgents) } else { Ok(()) }
    }

    /// Revokes a client and marks its node as down, so that its allocations are rescheduled immediately: it can no longer send heartbeats.
    pub(super) fn revoke_client(&mut self, id: &str) -> Result<Outcome, Refusal> {
        self.check_revocation_limit(id)?;
        self.state.refused_clients.insert(id.to_owned(), ());
        self.reassign_volumes();
        let message = "Node's certificate revoked".to_owned();
        self.update_node_status(&[NodeStatusUpdate { id: id.into(), status: NodeStatus::Down, message }])
    }

    pub(super) fn unrevoke_server(&mut self, id: &str) -> Result<Outcome, Refusal> {
        self.state.refused_agents.remove(id);
        Ok(Outcome::Done)
    }

    pub(super) fn use_join_token(&mut self, hash: &str, role: JoinRole, id: &str) -> Result<Outcome, Refusal> {
        if self.state.is_agent_revoked(id) {
            return Err(Refusal::AgentRefused(id.to_owned()));
        }
        let token = self.state.join_tokens.get(hash).ok_or(Refusal::JoinTokenUnknown)?;
        if token.expires <= self.now {
            return Err(Refusal::JoinTokenExpired);
        }
        if token.role != role {
            return Err(Refusal::JoinTokenRole { wanted: role, given: token.role });
        }
        if !token.used_by.is_empty() && token.used_by != id {
            return Err(Refusal::JoinTokenUsed(token.used_by.clone()));
        }
        let used = JoinToken { used_by: id.to_owned(), ..(**token).clone() };
        self.state.join_tokens.insert(hash.to_owned(), Arc::new(used));
        self.bind_machine(hash, id);
        Ok(Outcome::Done)
    }
}
