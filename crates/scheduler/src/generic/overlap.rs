//! Places canaries, and replacements that start before the old allocation stops.

use super::{GenericScheduler, Replacement};
use crate::{
    descriptions,
    explanation::ChangeKind,
    place::PlacementRequest,
    reconcile::{Canary, ReconcileResult, is_current, supports_rollouts},
};
use floe_model::{AllocClientStatus, AllocId, Allocation, DeploymentId, TaskGroup, disconnect::group_of, ids::alloc_name};
use floe_state::plan::Stop;

impl<'a> GenericScheduler<'a, '_> {
    /// Stops the redundant allocation of each same-name pair (old allocation and replacement) that the reconciler resolved. Old allocations
    /// that must keep running are excluded from scoring.
    pub(super) fn finish_overlaps(&mut self, group: &TaskGroup, result: &ReconcileResult<'a>) {
        for transfer in &result.index_transfers {
            let (id, successor) = (transfer.from.id.clone(), transfer.to.id.clone());
            self.placer.stop(transfer.from, Stop { id, successor, description: transfer.reason.to_owned(), ..Stop::default() });
            self.draft.explanation.count(&group.name, ChangeKind::Stop, 1);
            self.draft.explanation.add_reason(&group.name, transfer.reason, 1);
        }
        result.outgoing.values().for_each(|old| self.placer.exclude_from_scoring(old));
    }

    /// Places a replacement without stopping its predecessor, if that is safe and fits. Returns whether it did.
    pub(super) fn try_start_first(&mut self, group: &TaskGroup, replacement: &mut Replacement<'_>) -> bool {
        let (old, is_drain) = (replacement.alloc, replacement.kind == ChangeKind::Migrate);
        let is_serving = old.client_status == AllocClientStatus::Running && !old.is_unhealthy();
        let reports_health = is_drain || !replacement.placement.deployment.is_empty();
        let is_safe = || {
            group_of(old).is_some_and(|old_group| group.may_overlap_with(old_group, is_drain))
                && !crate::volumes::is_single_writer(self.request.view, old)
        };
        if !supports_rollouts(self.job) || !is_serving || !reports_health || !is_safe() {
            return false;
        }
        // Leave `previous` empty, or the client would wait for the old allocation to stop before starting this one.
        let placement = PlacementRequest { previous: AllocId::default(), forbids_preemption: true, ..replacement.placement.clone() };
        self.placer.exclude_from_scoring(old);
        replacement.failure = self.placer.place(&placement).err();
        if replacement.failure.is_none() {
            self.draft.explanation.count(&group.name, replacement.kind, 1);
            self.draft.explanation.add_reason(&group.name, descriptions::STARTS_FIRST, 1);
        }
        replacement.failure.is_none()
    }

    pub(super) fn place_canaries(&mut self, group_index: usize, group: &TaskGroup, canaries: Vec<Canary<'a>>) {
        for canary in canaries {
            match canary {
                Canary::New(index, old) => {
                    old.into_iter().for_each(|old| self.placer.exclude_from_scoring(old));
                    let placement = PlacementRequest {
                        name: alloc_name(&self.job.id, &group.name, index),
                        is_canary: true,
                        ..self.new_request(group_index, group)
                    };
                    self.try_place(group, &placement, ChangeKind::Canary);
                }
                Canary::Reschedule(alloc, delay) => {
                    let placement = PlacementRequest { is_canary: true, ..self.reschedule_request(group_index, group, alloc, delay) };
                    self.replace(
                        group,
                        vec![Replacement { alloc, placement, reason: descriptions::RESCHEDULED, kind: ChangeKind::Canary, failure: None }],
                    );
                }
            }
        }
    }

    /// A placement request for the group's fallback version: the earlier job version that it runs while an update is held back or has
    /// failed. Uses the current version if there is no fallback, or if `previous` was already updated.
    pub(super) fn request_with_fallback(
        &mut self,
        group_index: usize,
        group: &TaskGroup,
        previous: Option<&Allocation>,
    ) -> PlacementRequest {
        let placement = self.new_request(group_index, group);
        match self.fallbacks.get(&group_index).filter(|_| previous.is_none_or(|alloc| !is_current(alloc, self.job))) {
            Some((group, job)) => {
                PlacementRequest { group: *group, version: Some((*job).clone()), deployment: DeploymentId::default(), ..placement }
            }
            None => placement,
        }
    }
}
