//! Places canaries, and replacements that start before the old allocation stops.

use super::{Run, Successor};
use crate::{
    explanation::Step,
    place::Want,
    reconcile::{Canary, Needs, has_rollouts, is_current},
    words,
};
use floe_model::{AllocClientStatus, AllocId, Allocation, DeploymentId, TaskGroup, disconnect::group_of, ids::alloc_name};
use floe_state::plan::Stop;

impl<'a> Run<'a, '_> {
    /// Stops the losing allocation of each overlap that the reconciler resolved.
    pub(super) fn hand_over(&mut self, group: &TaskGroup, needs: &Needs<'a>) {
        for handover in &needs.handovers {
            let (id, successor) = (handover.from.id.clone(), handover.to.id.clone());
            self.placer.stop(handover.from, Stop { id, successor, description: handover.why.to_owned(), ..Stop::default() });
            self.draft.explanation.count(&group.name, Step::Stop, 1);
            self.draft.explanation.because(&group.name, handover.why, 1);
        }
        needs.outgoing.values().for_each(|old| self.placer.discount(old));
    }

    /// Places a replacement without stopping its predecessor, if that is safe and fits. Returns whether it did.
    pub(super) fn start_first(&mut self, group: &TaskGroup, successor: &mut Successor<'_>) -> bool {
        let (old, is_drain) = (successor.alloc, successor.step == Step::Migrate);
        let is_serving = old.client_status == AllocClientStatus::Running && !old.is_unhealthy();
        let reports_health = is_drain || !successor.want.deployment.is_empty();
        let is_safe = || group_of(old).is_some_and(|before| group.starts_before(before, is_drain));
        if !has_rollouts(self.request.view, self.job) || !is_serving || !reports_health || !is_safe() {
            return false;
        }
        // A client waits for an allocation's predecessor to end, so this one names none.
        let want = Want { previous: AllocId::default(), is_optional: true, ..successor.want.clone() };
        self.placer.discount(old);
        successor.failure = self.placer.place(&want).err();
        if successor.failure.is_none() {
            self.draft.explanation.count(&group.name, successor.step, 1);
            self.draft.explanation.because(&group.name, words::STARTS_FIRST, 1);
        }
        successor.failure.is_none()
    }

    pub(super) fn place_canaries(&mut self, position: usize, group: &TaskGroup, canaries: Vec<Canary<'a>>) {
        for canary in canaries {
            match canary {
                Canary::New(index, old) => {
                    old.into_iter().for_each(|old| self.placer.discount(old));
                    let want = Want { name: alloc_name(&self.job.id, &group.name, index), is_canary: true, ..self.want(position, group) };
                    self.try_place(group, &want, Step::Canary);
                }
                Canary::Retry(alloc, delay) => {
                    let want = Want { is_canary: true, ..self.after_failure(position, group, alloc, delay) };
                    self.replace(group, vec![Successor { alloc, want, why: words::RESCHEDULED, step: Step::Canary, failure: None }]);
                }
            }
        }
    }

    /// A placement request for the group's fallback version, if it has one and `previous` was not updated already; otherwise for the
    /// current version.
    pub(super) fn want_in_place_of(&mut self, position: usize, group: &TaskGroup, previous: Option<&Allocation>) -> Want {
        let want = self.want(position, group);
        match self.fallbacks.get(&position).filter(|_| previous.is_none_or(|alloc| !is_current(alloc, self.job))) {
            Some((group, job)) => Want { group: *group, version: Some((*job).clone()), deployment: DeploymentId::default(), ..want },
            None => want,
        }
    }
}
