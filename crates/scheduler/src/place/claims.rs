//! Placement of an allocation whose predecessor left data on a node.

use super::{PlacementRequest, Placer, SearchStats, score_meta};
use crate::volumes::{DataNodes, of_reader};
use floe_model::{
    Node, NodeId,
    alloc::AllocationMetric,
    data_volume::{DataVolume, shared_volumes},
    ids::{DEFAULT_NAMESPACE, short},
    phrase::Phrase,
    stage::written_volumes,
    volume_operation::{DataOperation, HoldReason, OperationKind},
};
use floe_state::{host_volumes::PendingAlloc, volume_claims::DataLocation};
use std::sync::Arc;

impl<'a> Placer<'a> {
    pub(super) fn data_locations(&self, request: &PlacementRequest) -> Vec<DataLocation<'a>> {
        let job = request.version.as_deref().unwrap_or(self.job);
        let requester = self.rules.get(request.group).map(|rules| PendingAlloc { job, group: rules.spec, name: &request.name });
        requester.map(|requester| crate::volumes::expected_data(self.view, requester)).unwrap_or_default()
    }

    /// Where the allocation must go for data that it has no claim on.
    pub(super) fn unclaimed_data(&self, request: &PlacementRequest) -> Vec<DataNodes> {
        let job = request.version.as_deref().unwrap_or(self.job);
        let Some(rules) = self.rules.get(request.group) else { return Vec::new() };
        let requester = PendingAlloc { job, group: rules.spec, name: &request.name };
        let added = DataVolume::all(job, rules.spec, &request.name).into_iter().filter_map(|volume| self.added_volume(&volume));
        of_reader(self.view, requester, self.proposed.placements()).into_iter().chain(added).collect()
    }

    /// The node on which a release adds a named volume to a job that has run there. The volume may already have the files that the job
    /// kept in its image's `VOLUME`, although nothing claims it yet.
    fn added_volume(&self, volume: &DataVolume) -> Option<DataNodes> {
        let (view, namespace) = (self.view, &self.job.namespace);
        let planned = view.planned_volume(namespace, volume).filter(|_| volume.is_named)?;
        let release = view.releases().find(|release| release.is_running() && release.new_volumes.contains(planned))?;
        let mut writers = release.specs().filter(|job| !job.job_type.is_batch() && written_volumes([*job]).contains(volume));
        let has_run_there = writers.any(|job| view.allocs_of_job(&job.key()).any(|alloc| alloc.node_id == planned.node_id));
        let is_claimed = || view.volume_claims().any(|claim| claim.namespace == *namespace && volume.matches(claim));
        let reason = format!("missing {volume} (the release makes it on node {})", planned.node_name);
        (has_run_there && !is_claimed()).then(|| DataNodes { nodes: [planned.node_id.clone()].into(), reason })
    }

    /// Fails for an allocation that writes volumes while a restored snapshot may be wrong about where their data is.
    pub(super) fn wait_for_reports(&mut self, request: &PlacementRequest) -> Result<(), Box<AllocationMetric>> {
        let has_data =
            || self.rules.get(request.group).is_some_and(|rules| !DataVolume::all(self.job, rules.spec, &request.name).is_empty());
        let Some(node) = (self.view.restored().index > 0 && has_data()).then(|| self.view.unreported_node()).flatten() else {
            return Ok(());
        };
        let reason = format!("missing volume report (node {} has sent none since the snapshot was restored)", node.name);
        let mut stats = SearchStats { evaluated: self.candidates.len as u64, ..SearchStats::default() };
        stats.alloc_filtered.insert(reason.into(), stats.evaluated);
        Err(Box::new(self.metric(request.group, stats)))
    }

    /// Fails while a restore fills a volume that is new to the allocation. Any other node would give it an empty one.
    pub(super) fn wait_for_fill(&mut self, request: &PlacementRequest, known: &[DataLocation<'_>]) -> Result<(), Box<AllocationMetric>> {
        let is_filling = |op: &&Arc<DataOperation>| op.kind == OperationKind::Restore && !op.is_committed && !op.is_in_place();
        let new = self.new_volumes(request, known);
        let mut targets =
            self.view.running_data_operations().take_while(|_| !new.is_empty()).filter(is_filling).filter_map(|op| op.target.as_ref());
        let Some(target) = targets.find(|at| at.namespace == self.job.namespace && new.iter().any(|volume| at.is_named_by(volume))) else {
            return Ok(());
        };
        let mut stats = SearchStats { evaluated: self.candidates.len as u64, ..SearchStats::default() };
        stats.alloc_filtered.insert(format!("missing {target} (a restore is filling it)").into(), stats.evaluated);
        Err(Box::new(self.metric(request.group, stats)))
    }

    /// The node that a running release has chosen for a volume that is new to the allocation.
    pub(super) fn planned_node(&self, request: &PlacementRequest, known: &[DataLocation<'_>]) -> Option<&'a NodeId> {
        let (view, new) = (self.view, self.new_volumes(request, known));
        new.iter().find_map(|volume| view.planned_volume(&self.job.namespace, volume)).map(|planned| &planned.node_id)
    }

    fn new_volumes(&self, request: &PlacementRequest, known: &[DataLocation<'_>]) -> Vec<DataVolume> {
        let mut all = self.rules.get(request.group).map(|rules| DataVolume::all(self.job, rules.spec, &request.name)).unwrap_or_default();
        all.retain(|volume| known.iter().all(|data| data.volume != *volume));
        all
    }

    /// Whether a hold keeps `request` off `node` for now. A moved source stays held, so nothing waits for it.
    pub(super) fn waits_for_hold(&self, request: &PlacementRequest, node: &Node) -> bool {
        let requester = self.rules.get(request.group).map(|rules| PendingAlloc { job: self.job, group: rules.spec, name: &request.name });
        requester.and_then(|requester| self.view.blocking_hold(requester, &node.id)).is_some_and(|hold| hold.reason != HoldReason::Moved)
    }

    /// Places `request` on the node that holds the data of `first`, or fails. `required` lists all data locations that the allocation is
    /// bound to.
    pub(super) fn place_with_data(
        &mut self,
        request: &PlacementRequest,
        first: &DataLocation<'_>,
        required: &[&DataLocation<'_>],
    ) -> Result<(), Box<AllocationMetric>> {
        let node = self.view.node(first.node);
        let lost = required.iter().copied().find(|data| self.view.node(data.node).is_none_or(|node| node.status.is_unreachable()));
        let unmet =
            required.iter().copied().find(|data| data.node != first.node || node.is_some_and(|node| is_volume_replaced(data, node)));
        let mut stats = SearchStats::default();
        if let Some(position) = self.candidates.position(first.node).filter(|_| unmet.is_none()) {
            if let Some(ranked) = self.candidates.get(position).and_then(|node| self.rank_node(position, node, request, &mut stats)) {
                let mut metric = self.metric(request.group, stats);
                metric.score_meta_data = score_meta(&ranked, &[]);
                self.commit(request, &ranked, metric);
                return Ok(());
            }
            if !request.forbids_preemption && self.preempt(position..position + 1, request) {
                return Ok(());
            }
        }
        let others = (self.candidates.len as u64).saturating_sub(stats.evaluated);
        if others > 0 {
            stats.evaluated += others;
            let has_writer = stats.alloc_filtered.keys().any(|reason| Phrase::OtherWriter.is_in(reason));
            stats.alloc_filtered.insert(self.claim_filter_reason(lost.or(unmet).unwrap_or(first), has_writer).into(), others);
        }
        Err(Box::new(self.metric(request.group, stats)))
    }

    /// Where this plan has put the first writer of a shared named volume, which has no claim yet.
    pub(super) fn node_of_shared_volume(&self, request: &PlacementRequest) -> Option<NodeId> {
        let shared = Some(shared_volumes(self.rules.get(request.group)?.spec)).filter(|names| !names.is_empty())?;
        let shares = |group: &str| self.job.group(group).is_some_and(|other| !shared_volumes(other).is_disjoint(&shared));
        self.proposed.placements().iter().find(|alloc| shares(&alloc.task_group)).map(|alloc| alloc.node_id.clone())
    }

    pub(super) fn place_beside(&mut self, request: &PlacementRequest, node: &NodeId) -> Result<(), Box<AllocationMetric>> {
        let mut stats = SearchStats::default();
        let ranked = self.candidates.position(node).and_then(|at| self.rank_node(at, self.candidates.get(at)?, request, &mut stats));
        let metric = self.metric(request.group, stats);
        let Some(ranked) = ranked else { return Err(Box::new(metric)) };
        self.commit(request, &ranked, metric);
        Ok(())
    }

    /// The description of an allocation that starts on `node` while its data is elsewhere; otherwise empty.
    pub(super) fn describe_missing_data(&self, request: &PlacementRequest, node: &Node) -> String {
        let missing = self.data_locations(request).into_iter().filter(|data| *data.node != node.id || is_volume_replaced(data, node));
        let missing: Vec<_> = missing.map(|data| format!("{} on node {}", data.volume, data.claim.node_name)).collect();
        if missing.is_empty() { String::new() } else { format!("started without the data in {}", missing.join(" and ")) }
    }

    fn claim_filter_reason(&self, data: &DataLocation<'_>, has_writer: bool) -> String {
        let node = self.view.node(data.node);
        let state = match node {
            None => ", which is gone",
            Some(node) if node.status.is_unreachable() => ", which is unreachable",
            Some(node) if node.drain => ", which is draining",
            Some(node) if node.is_outdated() => ", whose floe must be upgraded",
            Some(node) if !node.is_schedulable() => ", which is ineligible",
            Some(node) if is_volume_replaced(data, node) => ", where the name now belongs to another volume",
            Some(_) => "",
        };
        let (name, claim) = (node.map_or(&data.claim.node_name, |node| &node.name), short(&data.claim.id));
        let key = self.view.claimed_volume(data.claim).key();
        if data.claim.job_id.is_empty() {
            return format!(
                "missing {} (it was restored on node {name}{state}; make the job fit that node, or run `floe volume move`)",
                data.volume
            );
        }
        if data.claim.job_id != self.job.id && self.view.job(&data.claim.job_key()).is_some_and(|owner| !owner.stop) {
            return format!(
                "missing {} of job {:?} (the data is on node {name}{state}; stop that job to take it over, or constrain this one to another node)",
                data.volume,
                data.claim.job_id.as_str()
            );
        }
        // The data is not the obstacle in these cases, so do not advise giving it up.
        if has_writer {
            let mut users = self.view.running_users(&key).filter(|alloc| alloc.namespace == self.job.namespace);
            let user =
                users.next().map(|alloc| format!(", in use by allocation {} of {}", alloc.id.short(), alloc.name)).unwrap_or_default();
            return format!("missing {} of claim {claim} (the data is on node {name}{user})", data.volume);
        }
        if self.view.operation_on(&key).is_some() {
            return format!("missing {} of claim {claim} (the data is on node {name}{state})", data.volume);
        }
        if self.view.rejoined_as(data.node, name).is_some() && !self.view.is_agent_revoked(data.node.as_str()) {
            return format!(
                "missing {} of claim {claim} (the data is on an earlier node {name}; if that machine has rejoined, run `floe node revoke {}`)",
                data.volume, data.node
            );
        }
        let namespace = self.job.namespace.as_str();
        let scope = if namespace == DEFAULT_NAMESPACE { String::new() } else { format!("-namespace {namespace} ") };
        let is_lost = node.is_none_or(|node| node.status.is_unreachable());
        let has_backup = self.view.volume_status(&key).is_some_and(|status| status.last_backup.is_some());
        let target = is_lost.then(|| crate::replacement_in(self.view, &self.job.node_pool)).flatten().unwrap_or("NODE");
        // Neither a restore nor a deleted claim would free a job that names the node, as those of a Compose project do.
        if is_lost && floe_model::app::pinned_node(self.job) == Some(name) {
            return format!(
                "missing {} of claim {claim} (the data is on node {name}{state}; bring that node back, or run `floe node replace -with {target} {name}`)",
                data.volume
            );
        }
        let restore = format!("; to restore its backup, run `floe volume restore {scope}-to-node {target} {}`", data.volume.name);
        let keep = match is_lost {
            true if has_backup => restore.as_str(),
            false if node.is_some_and(|node| !node.is_schedulable()) => "; make the node eligible, or run `floe volume move`",
            true => "; bring that node back",
            false => "; make the job fit that node, or run `floe volume move`",
        };
        format!(
            "missing {} of claim {claim} (the data is on node {name}{state}{keep}; to start without it, run `floe volume claim delete {scope}{claim}`)",
            data.volume
        )
    }
}

fn is_volume_replaced(data: &DataLocation<'_>, node: &Node) -> bool {
    !data.volume.is_named && node.host_volumes.get(&data.volume.name).is_some_and(|offered| offered.id != data.claim.volume_id.as_str())
}
