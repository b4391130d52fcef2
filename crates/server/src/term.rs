//! The context of the controllers that reach other machines.

use crate::{
    Server,
    controller::{Context, Supervisor},
    http::Agent,
};
use floe_consensus::Consensus;

/// On the leader, neither handle can write after the term has ended.
#[derive(Clone)]
pub(crate) struct Term {
    pub(crate) server: Server,
    pub(crate) agent: Agent,
}

impl Context for Term {
    fn consensus(&self) -> &Consensus {
        self.server.consensus()
    }
    fn supervisor(&self) -> &Supervisor {
        self.server.supervisor()
    }
    fn for_term(&self, term: u64) -> Self {
        let server = self.server.for_term(term);
        Self { agent: Agent { server: Some(server.clone()), ..self.agent.clone() }, server }
    }
}
