//! Applies changes to the machines that the autoscaler manages.

use super::writer::Writer;
use crate::{
    command::{Outcome, Refusal},
    drain::DrainChange,
    machines::{MachineAction, MachineChange, MachineRefusal},
    tokens::JoinRole,
};
use floe_model::{
    Nanos, NodeId, StringMap,
    node::{DrainStatus, SchedulingEligibility},
    scaling::{MAX_POOL_EVENTS, Machine, MachineState, PoolEvent, PoolScaling},
};

/// The maximum number of deleted machines that a pool records.
const MAX_DELETED: usize = 100;
/// A revocation is dropped once the node's certificate, valid for 30 days, has expired. Otherwise a busy pool would fill the revocation list.
const REVOCATION_TTL: Nanos = Nanos::from_hours(31 * 24);

impl Writer<'_> {
    pub(super) fn machine(&mut self, change: &MachineChange) -> Result<Outcome, Refusal> {
        let existing = self.state.pool_scaling(&change.pool).map(|row| (**row).clone());
        let mut pool = existing.unwrap_or_else(|| PoolScaling { pool: change.pool.clone(), ..PoolScaling::default() });
        let name = &change.machine;
        match (&change.action, pool.machines.get(name).cloned()) {
            (MachineAction::Note, _) => {}
            (MachineAction::Reserve { limit, token_hash, expires }, None) => {
                if pool.machines.len() >= *limit {
                    return Err(MachineRefusal::Limit(*limit).into());
                }
                self.create_join_token(token_hash, JoinRole::Client, *expires)?;
                let machine = Machine { token_hash: token_hash.clone(), created: self.now, modified: self.now, ..Machine::default() };
                pool.machines.insert(name.clone(), machine);
                pool.last_scaled = self.now;
            }
            (MachineAction::Gone { purge }, Some(machine)) => self.remove_machine(&mut pool, name, &machine, *purge)?,
            (action, Some(mut machine)) => {
                self.advance_machine(&mut pool, &mut machine, action)?;
                pool.machines.insert(name.clone(), Machine { modified: self.now, ..machine });
            }
            (_, None) => return Err(MachineRefusal::Changed.into()),
        }
        pool.events.insert(0, PoolEvent { time: self.now, machine: name.clone(), message: change.message.clone(), error: change.error });
        pool.events.truncate(MAX_POOL_EVENTS);
        self.put(pool);
        Ok(Outcome::Done)
    }

    fn advance_machine(&mut self, pool: &mut PoolScaling, machine: &mut Machine, action: &MachineAction) -> Result<(), Refusal> {
        let node = machine.node_id.clone();
        match (action, machine.state) {
            (MachineAction::Created { server_id }, _) if machine.server_id.is_none() => machine.server_id = Some(server_id.clone()),
            (MachineAction::Joined { in_pool }, MachineState::Booting) => {
                machine.state = MachineState::Ready;
                if *in_pool { pool.join_failures = 0 } else { self.count_join_failure(pool) }
            }
            (&MachineAction::Drain { keep, deadline, ignore_system_jobs }, MachineState::Ready) => {
                if pool.active() <= keep {
                    return Err(MachineRefusal::Limit(keep).into());
                }
                self.check_no_data(&node)?;
                let meta = StringMap::from([("message".to_owned(), "the autoscaler is removing this node".to_owned())]);
                self.drain(&DrainChange::Begin { node, deadline, ignore_system_jobs, meta })?;
                (machine.state, pool.last_scaled) = (MachineState::Draining, self.now);
            }
            (MachineAction::Keep, MachineState::Draining) => {
                // Cancel the drain, unless an operator already has: the eligibility that the operator chose must not be overwritten.
                if self
                    .state
                    .node(&node)
                    .and_then(|node| node.last_drain.as_ref())
                    .is_some_and(|drain| drain.status != DrainStatus::Canceled)
                {
                    self.drain(&DrainChange::Cancel { node, eligible: true, meta: StringMap::new() })?;
                }
                (machine.state, pool.last_scaled) = (MachineState::Ready, self.now);
            }
            (MachineAction::Delete { timed_out }, MachineState::Booting | MachineState::Draining) => {
                self.mark_for_deletion(pool, machine)?;
                if *timed_out {
                    self.count_join_failure(pool);
                }
            }
            _ => return Err(MachineRefusal::Changed.into()),
        }
        Ok(())
    }

    fn count_join_failure(&self, pool: &mut PoolScaling) {
        (pool.join_failures, pool.last_join_failure) = (pool.join_failures.saturating_add(1), self.now);
    }

    fn check_no_data(&self, node: &NodeId) -> Result<(), MachineRefusal> {
        self.state.volume_with_data(node).map_or(Ok(()), |name| Err(MachineRefusal::HasVolume(name.to_owned())))
    }

    /// Marks an unused machine for deletion, and revokes its node and join token. The machine can then neither join nor reconnect, so it
    /// gets no new work or data.
    fn mark_for_deletion(&mut self, pool: &mut PoolScaling, machine: &mut Machine) -> Result<(), Refusal> {
        let is_unused = match self.state.node(&machine.node_id) {
            None => machine.state == MachineState::Booting,
            Some(node) => {
                let is_drained = node.last_drain.as_ref().is_some_and(|drain| drain.status == DrainStatus::Complete);
                machine.state == MachineState::Draining && is_drained && node.scheduling_eligibility == SchedulingEligibility::Ineligible
            }
        };
        if !is_unused {
            return Err(MachineRefusal::Changed.into());
        }
        self.check_no_data(&machine.node_id)?;
        let id = machine.node_id.as_str();
        for (expired, _) in pool.revoked.extract_if(.., |_, at| at.plus(REVOCATION_TTL) <= self.now).collect::<Vec<_>>() {
            self.state.refused_clients.remove(&expired);
        }
        // Ignore a failed revocation, so that a full revocation list does not prevent the machine's deletion.
        if !id.is_empty() && !self.state.is_agent_revoked(id) && self.revoke_client(id).is_ok() {
            pool.revoked.insert(id.to_owned(), self.now);
        }
        self.state.join_tokens.remove(&machine.token_hash);
        machine.state = MachineState::Deleting;
        Ok(())
    }

    fn remove_machine(&mut self, pool: &mut PoolScaling, name: &str, machine: &Machine, purge: bool) -> Result<(), Refusal> {
        let is_down = self.state.node(&machine.node_id).map(|node| node.status.is_unreachable());
        match machine.state {
            MachineState::Deleting => {
                pool.deleted.insert(0, machine.server_id.clone().filter(|id| !id.is_empty()).unwrap_or_else(|| name.to_owned()));
                pool.deleted.truncate(MAX_DELETED);
                if purge && is_down == Some(true) {
                    self.delete_nodes(std::slice::from_ref(&machine.node_id))?;
                }
            }
            MachineState::Ready if is_down != Some(false) => {}
            _ => return Err(MachineRefusal::Changed.into()),
        }
        pool.machines.remove(name);
        Ok(())
    }

    /// Binds a machine to the node that used its join token. The token is used because a node could report any name or metadata.
    pub(super) fn bind_machine(&mut self, token_hash: &str, node: &str) {
        let is_waiting = |machine: &Machine| machine.token_hash == token_hash && machine.node_id.is_empty();
        let Some(pool) = self.state.scaled_pools().find(|pool| pool.machines.values().any(is_waiting)) else { return };
        let mut pool = (**pool).clone();
        pool.machines.values_mut().filter(|machine| is_waiting(machine)).for_each(|machine| machine.node_id = node.into());
        self.put(pool);
    }
}
