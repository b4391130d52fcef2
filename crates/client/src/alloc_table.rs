//! The allocation table: one async task that tracks the node's allocations, and starts, updates, stops and purges their runners as the
//! servers direct.

use crate::{
    components::Components,
    db::Change,
    events::{Event, send},
    forward::FLUSH_TIMEOUT,
    gc::{Collector, remove_dirs, remove_reason},
    reconcile::{AllocOp, KnownAlloc, due_after_disconnect, reconcile},
    registry::{Entry, Registry, RunnerHandle},
    revocation,
    runner::{Predecessors, Runner},
};
use floe_api::rpc::Desired;
use floe_model::{
    AllocClientStatus, AllocId, Allocation, Nanos, Timestamp, alloc::AllocUpdate, disconnect::group_of, rollout::UpdateOrder,
};
use floe_node::{clock, crash, link::Membership};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// The extra time allowed for stopping all allocations, on top of the longest kill timeout.
const STOP_MARGIN: Duration = Duration::from_secs(15);

/// A request to stop all allocations.
pub(crate) struct StopAll {
    pub(crate) reason: String,
    pub(crate) done: oneshot::Sender<()>,
}

pub(crate) struct AllocTable {
    pub(crate) components: Arc<Components>,
    pub(crate) collector: Arc<Collector>,
    pub(crate) registry: Registry,
    pub(crate) desired_updates: mpsc::Receiver<Desired>,
    pub(crate) stop_requests: mpsc::Receiver<StopAll>,
    pub(crate) known_indexes: watch::Sender<BTreeMap<AllocId, u64>>,
    /// When the node's lease expires.
    pub(crate) lease_expiry: watch::Receiver<Timestamp>,
    /// Allocations that are being stopped because of `stop_on_client_after`.
    pub(crate) disconnected: BTreeSet<AllocId>,
}

impl AllocTable {
    /// Runs until it is cancelled or receives [`StopAll`].
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut membership = self.components.link.membership();
        membership.mark_changed();
        loop {
            let next_deadline = self.stop_disconnected().await;
            let timer = async {
                match next_deadline {
                    Some(at) => tokio::time::sleep_until(clock::instant(at)).await,
                    None => std::future::pending().await,
                }
            };
            // A server that is added again can receive allocations before its node has registered. They would fail to start.
            let is_member = *membership.borrow() != Membership::Revoked;
            tokio::select! {
                () = timer => {}
                () = stop.cancelled() => return,
                Some(request) = self.stop_requests.recv() => {
                    self.stop_all(&request.reason).await;
                    let _ = request.done.send(());
                    return;
                }
                Ok(()) = membership.changed() => {
                    let current = *membership.borrow_and_update();
                    self.apply_membership(current).await;
                }
                Some(desired) = self.desired_updates.recv(), if is_member => self.apply(desired).await,
                else => return,
            }
        }
    }

    async fn apply_membership(&self, membership: Membership) {
        revocation::save(&self.components.host.paths, &self.components.link, membership).await;
        if membership != Membership::Revoked {
            return;
        }
        tracing::warn!("this node is revoked: it starts no task, and stops the allocations that must not run twice");
        let entries: Vec<Entry> = self.registry.read().values().filter(|e| revocation::must_stop(&e.alloc)).cloned().collect();
        for entry in entries {
            send(&entry.runner.events, Event::SkipShutdownDelay).await;
            entry.runner.stop(revocation::REASON.to_owned()).await;
        }
    }

    /// Stops allocations whose `stop_on_client_after` has elapsed since the lease expired. Returns the next deadline.
    async fn stop_disconnected(&mut self) -> Option<Timestamp> {
        let lease_expiry = *self.lease_expiry.borrow();
        let entries: Vec<Entry> = self.registry.read().values().filter(|e| !e.runner.is_finished()).cloned().collect();
        self.disconnected.retain(|id| entries.iter().any(|e| e.alloc.id == *id));
        let limit = |e: &Entry| Some((e.alloc.id.clone(), stop_on_client_after(&e.alloc)?));
        let limits: BTreeMap<AllocId, Nanos> =
            entries.iter().filter(|e| !self.disconnected.contains(&e.alloc.id)).filter_map(limit).collect();
        let (due, next) = due_after_disconnect(&limits, lease_expiry, clock::now());
        for entry in entries.into_iter().filter(|e| due.contains(&e.alloc.id)) {
            if let Some(after) = limits.get(&entry.alloc.id) {
                tracing::warn!(alloc = %entry.alloc.id, %after, "stopping the allocation: no server was reachable within \
                    stop_on_client_after");
                let _ = entry.runner.events.send(Event::Disconnected(*after)).await;
                self.disconnected.insert(entry.alloc.id.clone());
            }
        }
        next
    }

    async fn apply(&mut self, desired: Desired) {
        let changed: Vec<AllocId> = desired.changed.iter().map(|alloc| alloc.id.clone()).collect();
        let unlisted: Vec<AllocId> = self.known_indexes.borrow().keys().filter(|id| !desired.allocs.contains_key(*id)).cloned().collect();
        let known = changed.iter().chain(&unlisted).filter_map(|id| {
            let Entry { alloc, runner } = self.registry.get(id)?;
            Some((id.clone(), KnownAlloc { alloc_modify_index: alloc.alloc_modify_index, is_finished: runner.is_finished() }))
        });
        for op in reconcile(&known.collect(), desired) {
            match op {
                AllocOp::Run(alloc) => self.start(alloc),
                AllocOp::Update(alloc) => self.update(alloc).await,
                AllocOp::Stop(alloc, reason) => self.stop(alloc, reason),
                AllocOp::ReportMissing(alloc) => self.report_missing(&alloc),
                AllocOp::Retain(alloc) => self.retain(alloc),
                AllocOp::Purge(id) => self.purge(id),
            }
        }
        let indexes = changed.into_iter().filter_map(|id| Some((id.clone(), self.registry.get(&id)?.alloc.alloc_modify_index)));
        self.known_indexes.send_modify(|known| known.extend(indexes));
        self.components.link.presume_member(Membership::Unchecked);
    }

    fn start(&self, alloc: Arc<Allocation>) {
        tracing::info!(alloc = %alloc.id, name = %alloc.name, "allocation received");
        let ancestors = self.registry.ancestors(&alloc);
        let mut blockers = self.blockers(&alloc, &ancestors);
        blockers.extend(crate::disk_monitor::reclaim_before_start(&self.collector));
        let is_incomplete = ancestors.last().is_some_and(|oldest| self.registry.get(oldest).is_none())
            || group_of(&alloc).is_some_and(|group| group.update_order() == UpdateOrder::StopFirst);
        let runner = Runner::start(self.components.clone(), alloc.clone(), Predecessors { blockers, ancestors, is_incomplete });
        self.registry.insert(Entry { alloc, runner });
        crash::point("start: received");
    }

    /// Returns the `finished` channels of the allocations that must finish before `new` may start: the allocations that it replaces or
    /// preempts, and any that hold its ports, devices or cores. The servers consider those resources free as soon as they decide to stop
    /// the holder.
    fn blockers(&self, new: &Allocation, ancestors: &[AllocId]) -> Vec<watch::Receiver<bool>> {
        let node = self.components.host.node();
        let ports = |a: &Allocation| {
            let held = a.allocated_resources.shared.ports.iter();
            held.map(|p| (p.value, floe_model::host_network::current_address(a, &node, p).to_owned())).collect::<Vec<_>>()
        };
        let cores = |a: &Allocation| a.allocated_resources.tasks.values().flat_map(|t| t.cpu.reserved_cores.clone()).collect::<Vec<_>>();
        let wanted = (ports(new), devices(new), cores(new));
        let entries = self.registry.read();
        let others = entries.values().filter(|e| !e.runner.is_finished());
        let has_conflict = |a: &Allocation| {
            (!wanted.0.is_empty() && ports(a).iter().any(|p| wanted.0.contains(p)))
                || (!wanted.1.is_empty() && devices(a).iter().any(|d| wanted.1.contains(d)))
                || (!wanted.2.is_empty() && cores(a).iter().any(|c| wanted.2.contains(c)))
        };
        let blockers =
            others.filter(|e| ancestors.contains(&e.alloc.id) || new.preempted_allocations.contains(&e.alloc.id) || has_conflict(&e.alloc));
        blockers.map(|e| e.runner.finished.clone()).collect()
    }

    async fn update(&self, alloc: Arc<Allocation>) {
        let Some(entry) = self.registry.get(&alloc.id) else { return };
        self.registry.insert(Entry { alloc: alloc.clone(), runner: entry.runner.clone() });
        let _ = entry.runner.events.send(Event::Updated(alloc)).await;
    }

    /// Stops an allocation. The stop is persisted first, so that an agent restarted after a crash neither treats the exit as a failure nor
    /// restarts the allocation.
    fn stop(&self, alloc: Arc<Allocation>, reason: String) {
        let Some(entry) = self.registry.get(&alloc.id) else { return };
        tracing::info!(alloc = %alloc.id, %reason, "stopping allocation");
        self.components.writers.mark_stopping(&alloc.id);
        self.registry.insert(Entry { alloc: alloc.clone(), runner: entry.runner.clone() });
        let db = self.components.db.clone();
        let skips_delay = alloc.desired_transition.no_shutdown_delay == Some(true);
        floe_node::spawn(async move {
            crash::point("stop: received");
            if let Err(error) = db.write(vec![Change::Allocation(alloc)]).await {
                tracing::warn!(%error, "failed to persist an allocation stop");
            }
            crash::point("stop: remembered");
            if skips_delay {
                // The runner may already have finished.
                let _ = entry.runner.events.send(Event::SkipShutdownDelay).await;
            }
            let _ = entry.runner.events.send(Event::Deregistered).await;
            entry.runner.stop(reason).await;
        });
    }

    /// Reports as complete an allocation that the servers are waiting on but this node does not have, because its database was lost.
    fn report_missing(&self, alloc: &Arc<Allocation>) {
        let status = AllocUpdate {
            id: alloc.id.clone(),
            node_id: self.components.host.node().id.clone(),
            client_status: AllocClientStatus::Complete,
            client_description: "the node has no state for it".to_owned(),
            task_states: alloc.task_states.clone(),
            ..AllocUpdate::default()
        };
        // Keep an entry for an allocation with a sticky disk: its replacement follows the chain of previous allocations to find the data.
        if floe_storage::disk::is_sticky(alloc) {
            self.components.db.write_deferred(vec![Change::Allocation(alloc.clone()), Change::Status(status.clone())]);
            self.registry.insert(Entry { alloc: alloc.clone(), runner: RunnerHandle::already_finished() });
        }
        self.components.reporter.report_once(status);
    }

    /// Records that an allocation is retained; the disk monitor then reduces its directory to the logs. If the write is lost, the servers
    /// send the allocation again to the next agent.
    fn retain(&self, alloc: Arc<Allocation>) {
        let Some(entry) = self.registry.get(&alloc.id) else { return };
        self.components.db.write_deferred(vec![Change::Allocation(alloc.clone())]);
        self.registry.insert(Entry { alloc, runner: entry.runner });
    }

    /// Removes an allocation and its directories, stopping it first if it is still running.
    fn purge(&self, id: AllocId) {
        self.known_indexes.send_modify(|known| _ = known.remove(&id));
        let Some(entry) = self.registry.get(&id) else { return };
        self.components.writers.mark_stopping(&id);
        let (components, registry, forwarders) = (self.components.clone(), self.registry.clone(), self.collector.forwarders.clone());
        floe_node::spawn(async move {
            if !entry.runner.is_finished() {
                entry.runner.stop("the servers garbage-collected it".to_owned()).await;
                let _ = entry.runner.finished.clone().wait_for(|e| *e).await;
            }
            forwarders.wait_until_sent(std::slice::from_ref(&id), FLUSH_TIMEOUT).await;
            remove(&components, &id).await;
            registry.remove(&id);
            components.reporter.remove(&id);
        });
    }

    /// Stops all allocations and waits for them to finish.
    async fn stop_all(&self, reason: &str) {
        let entries: Vec<Entry> = self.registry.read().values().cloned().collect();
        let longest = entries.iter().filter_map(|e| e.alloc.job.as_ref()).map(|j| j.max_stop_duration()).max().unwrap_or_default();
        for entry in &entries {
            entry.runner.stop(reason.to_owned()).await;
        }
        let deadline = tokio::time::Instant::now() + longest.to_std() + STOP_MARGIN;
        for entry in entries {
            let mut finished = entry.runner.finished.clone();
            if tokio::time::timeout_at(deadline, finished.wait_for(|e| *e)).await.is_err() {
                tracing::error!(alloc = %entry.alloc.id, "the allocation did not stop in time; its tasks will be killed when the agent \
                    restarts");
            }
        }
    }
}

/// The devices that an allocation holds, as vendor, type and ID. These identify a device regardless of its model name.
fn devices(alloc: &Allocation) -> Vec<(&str, &str, &str)> {
    let held = alloc.allocated_resources.tasks.values().flat_map(|t| &t.devices);
    held.flat_map(|d| d.device_ids.iter().map(move |id| (d.vendor.as_str(), d.device_type.as_str(), id.as_str()))).collect()
}

/// How long the allocation may keep running while the node cannot reach a server.
fn stop_on_client_after(alloc: &Allocation) -> Option<Nanos> {
    alloc.job.as_deref()?.group(&alloc.task_group)?.stop_on_client_after()
}

/// Removes an allocation's directories and database records.
async fn remove(components: &Components, id: &AllocId) {
    let (paths, alloc) = (components.host.paths.clone(), id.clone());
    crash::point("removal: begun");
    let dirs_guard = components.dirs_lock.lock().await;
    let removed = floe_node::spawn_blocking(move || remove_dirs(&paths, &alloc).and(remove_reason(&paths, &alloc)));
    if let Ok(Err(error)) = removed.await {
        tracing::warn!(alloc = %id, error = %floe_errors::chain(&error), "failed to remove the allocation's directories");
    }
    drop(dirs_guard);
    crash::point("removal: folders are gone");
    if let Err(error) = components.db.write(vec![Change::RemoveAllocation(id.clone())]).await {
        tracing::error!(alloc = %id, %error, "failed to write the client state");
    }
    crash::point("removal: forgotten");
}
