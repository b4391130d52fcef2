//! Advances a CA rotation to the next step as soon as every agent has completed the current one.

use super::{Controller, Next, Pass};
use crate::core::Server;
use floe_control::rotation::pending;
use floe_state::Command;
use std::time::Duration;

pub(crate) struct Rotation;

impl Controller for Rotation {
    type Context = Server;
    const NAME: &str = "ca-rotation";
    const PERIOD: Duration = Duration::from_secs(1);

    async fn pass(&mut self, server: &Server) -> Pass {
        let (state, members) = (server.view(), server.consensus().members());
        let is_complete = pending(&state, members.iter().map(|member| member.id.as_str())).is_some_and(|agents| agents.is_empty());
        if let Some(cas) = state.ca_state().filter(|_| is_complete) {
            let advanced = server.consensus().propose(Command::AdvanceRotation { round: cas.round }).await;
            advanced.map_err(|error| format!("failed to advance CA rotation: {error}"))?;
            tracing::info!(step = ?cas.rotation.as_ref().map(|r| r.step), "completed a CA rotation step");
        }
        Ok(Next::Idle)
    }
}
