//! Applies log entries. This is the only way to change the state, and a pure function of the state, the index and the entry.
//!
//! Each kind of command has its own module. All of them write through [`Writer`], which maintains the derived indexes and records the
//! changes.

mod acl;
mod allocs;
mod apps;
mod auth;
mod ca_rotation;
mod children;
mod clock;
mod csi;
mod databases;
mod deployments;
mod disconnect;
mod drain;
mod evals;
mod gc;
mod host_volumes;
mod jobs;
mod keyring;
mod locks;
mod machines;
mod multiregion;
mod node_problems;
mod nodes;
mod plans;
mod preemption;
mod problems;
mod regions;
mod releases;
mod replication;
mod restore;
mod rollout;
mod scaling;
mod services;
mod tenancy;
mod tokens;
mod uploads;
mod variables;
mod versions;
mod volume_adoption;
mod volume_claims;
mod volume_forecast;
mod volume_holds;
mod volume_marks;
mod volume_operations;
mod volume_relearning;
mod volume_restore;
mod volume_survivors;
mod writer;

use crate::{
    command::{Command, Entry, Outcome, Refusal},
    ids::IdSource,
    requests::{Request, RequestId},
    state::State,
};
use std::collections::BTreeSet;
use writer::Writer;

pub use crate::tables::Change;

/// The result of applying an entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// Returned to the proposer.
    pub outcome: Outcome,
    /// Published to watchers.
    pub effects: Effects,
}

/// The changes that an entry made, in order. A row that changed twice is listed twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The changes.
    pub changes: Vec<Change>,
}

impl State {
    /// Applies the entry at log index `index`. Never fails: an invalid command yields [`Outcome::Refused`] and changes nothing, except that
    /// a refused restore discards its staged chunks.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Applied {
        self.log_index = index;
        let index = self.index();
        let (now, ids) = (entry.stamp.now, IdSource::new(entry.stamp.seed));
        let mut w = Writer { state: self, index, now, ids, effects: Effects::default(), evaluated: BTreeSet::new() };
        w.drop_abandoned_staging();
        let outcome = w.run(&entry.command).unwrap_or_else(Outcome::Refused);
        Applied { outcome, effects: w.effects }
    }

    /// Advances the log index past an entry without a command (a blank entry or a membership change).
    pub fn skip(&mut self, index: u64) {
        self.log_index = index;
    }
}

impl Writer<'_> {
    fn run(&mut self, command: &Command) -> Result<Outcome, Refusal> {
        match command {
            Command::SetClusterVersion { version } => self.set_cluster_version(*version),
            Command::RegisterJob(request) => self.register_job(request),
            Command::DeregisterJob { key, purge, no_shutdown_delay } => self.deregister_job(key, *purge, *no_shutdown_delay),
            Command::EvaluateJob { key } => self.evaluate_job(key),
            Command::RegisterNode { node } => self.register_node(node),
            Command::UpdateNodeStatus { updates } => self.update_node_status(updates),
            Command::MarkRestarting { node } => self.mark_restarting(node),
            Command::ExpireDisconnected { node } => self.expire_disconnected(node),
            Command::AdjustTimers { forward } => Ok(self.adjust_timers(*forward)),
            Command::DeleteNodes { ids } => self.delete_nodes(ids),
            Command::UpdateAllocs { updates } => self.update_allocs(updates),
            Command::StopAlloc { id, no_shutdown_delay } => self.stop_alloc(id, *no_shutdown_delay),
            Command::Plan(plan) => self.apply_plan(plan),
            Command::UpdateEvals { evals } => self.update_evals(evals),
            Command::Collect { evals, allocs, jobs, deployments } => self.collect(evals, allocs, jobs, deployments),
            Command::RetainAllocs { ids } => Ok(self.retain_allocs(ids)),
            Command::CreateJoinToken { hash, role, expires } => self.create_join_token(hash, *role, *expires),
            Command::RefuseAgent { id } => self.revoke_agent(id),
            Command::RefuseClient { id } => self.revoke_client(id),
            Command::AcceptServer { id } => self.unrevoke_server(id),
            Command::UseJoinToken { hash, role, id } => self.use_join_token(hash, *role, id),
            Command::Once { request, command } => self.run_once(request, command),
            // Servers compare reported digests outside the state machine.
            Command::ReportDigest(_) => Ok(Outcome::Done),
            Command::BeginFounding { founders } => self.begin_bootstrap(founders),
            Command::AdmitFounder { hash, id } => self.admit_initial_server(hash, id),
            Command::StageRestore(chunk) => self.stage_restore(chunk),
            Command::Restore(args) => self.restore(args),
            Command::BeginRotation { present: current, next } => self.begin_rotation(current, next),
            Command::NoteRotation { round, id } => self.ack_rotation_step(*round, id),
            Command::AdvanceRotation { round } => self.advance_rotation(*round),
            Command::CancelRotation { round } => self.cancel_rotation(*round),
            Command::Keyring(change) => self.keyring(change),
            Command::Variable(change) => self.variable(change),
            Command::ChangeSecret { change, readers, keys } => self.change_secret(change, readers, keys),
            Command::Csi(change) => self.csi(change),
            Command::Drain(change) => self.drain(change),
            Command::HostVolume(change) => self.host_volume(change),
            Command::Acl(change) => self.acl(change),
            Command::Auth(change) => self.auth(change),
            Command::Lock(change) => self.lock(change),
            Command::Database(change) => Ok(self.change_database(change)),
            Command::Replication(change) => self.replicate(change),
            Command::Problems(change) => Ok(self.change_problems(change)),
            Command::Uploads(change) => Ok(self.change_uploads(change).map(|()| Outcome::Done)?),
            Command::VolumeData(change) => Ok(self.change_volume_data(change)?),
            Command::Regions(change) => Ok(self.change_regions(change).map(|()| Outcome::Done)?),
            Command::App(change) => self.change_app(change),
            Command::Release(change) => self.change_release(change),
            Command::LaunchChild(launch) => self.launch_child(launch),
            Command::OpenConsole(job) => self.open_console(job),
            Command::RenewConsole(key) => self.renew_console(key),
            Command::Tenancy(change) => self.tenancy(change),
            Command::Rollout(change) => self.rollout(change),
            Command::Machine(change) => self.machine(change),
            Command::ScaleJob(args) => self.scale_job(args),
            Command::UpdateDeployment { id, status, description } => self.update_deployment(id, *status, description),
        }
    }

    /// Runs a command unless its request ID has been seen, and records the outcome, including refusals.
    fn run_once(&mut self, request: &RequestId, command: &Command) -> Result<Outcome, Refusal> {
        self.state.prune_requests(self.now);
        if let Some(previous) = self.state.request(&request.id) {
            return match previous.request == *request {
                true => Ok(Outcome::Repeated { index: previous.index, outcome: Box::new(previous.outcome.clone()) }),
                false => Err(Refusal::RequestIdReused(request.id.clone())),
            };
        }
        let outcome = match command {
            // Nesting would allow unbounded recursion.
            Command::Once { request, .. } => Outcome::Refused(Refusal::RequestIdReused(request.id.clone())),
            command => self.run(command).unwrap_or_else(Outcome::Refused),
        };
        self.state.set_request(Request { request: request.clone(), index: self.index, at: self.now, outcome: outcome.clone() });
        Ok(outcome)
    }

    fn set_cluster_version(&mut self, version: u32) -> Result<Outcome, Refusal> {
        let current = self.state.cluster_version;
        if version < current {
            return Err(Refusal::VersionGoesBack { wanted: version, present: current });
        }
        self.state.cluster_version = version;
        if current < crate::versions::DATA_CLAIMS && self.supports_data_claims() {
            // The first claims include those of allocations that have ended, which later versions take for deleted.
            self.state.cluster_version = version.min(crate::versions::DATA_STEPS_SINCE - 1);
            self.reassign_volumes();
            self.state.cluster_version = version;
        }
        self.state.keep_trusting_nodes_after_upgrade(current, self.now);
        self.state.record_origin(current);
        self.upgrade_services(current);
        Ok(Outcome::Done)
    }
}
