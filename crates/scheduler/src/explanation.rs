//! Per-group summary of a decision: counts and reasons.

use floe_model::diff::DesiredUpdates;
use serde::Serialize;
use std::{collections::BTreeMap, fmt};

/// The effect of a decision on each group of the job.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Explanation {
    /// Keyed by group name.
    pub groups: BTreeMap<String, GroupChanges>,
}

/// The effect of a decision on one group. The JSON names match those of plan annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct GroupChanges {
    /// Unchanged allocations.
    pub ignore: u64,
    /// New allocations that were placed.
    pub place: u64,
    /// Allocations stopped and placed elsewhere, at the request of an operator or the cluster. Includes lost ones.
    pub migrate: u64,
    /// Allocations stopped without a replacement in this plan.
    pub stop: u64,
    /// Allocations updated in place.
    pub in_place_update: u64,
    /// Allocations replaced by a newer version.
    pub destructive_update: u64,
    /// Canaries that were placed.
    pub canary: u64,
    /// Failed allocations that were rescheduled.
    pub reschedule: u64,
    /// Allocations that could not be placed.
    pub unplaced: u64,
    /// The part of `unplaced` that would replace a stopped or lost allocation.
    pub unplaced_migrate: u64,
    /// The part of `unplaced` that would replace an older version, which keeps running until there is capacity.
    pub unplaced_destructive: u64,
    /// The part of `ignore` that a later step of the update replaces.
    #[serde(skip)]
    pub deferred_destructive: u64,
    /// Human-readable reasons with their counts.
    pub why: BTreeMap<String, u64>,
}

/// The kind of change made to an allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    Ignore,
    Place,
    Migrate,
    Stop,
    InPlace,
    Destructive,
    Reschedule,
    Canary,
}

impl Explanation {
    /// Counts `n` changes of one kind.
    pub(crate) fn count(&mut self, group: &str, kind: ChangeKind, n: u64) {
        let changes = self.groups.entry(group.to_owned()).or_default();
        let counter = match kind {
            ChangeKind::Ignore => &mut changes.ignore,
            ChangeKind::Place => &mut changes.place,
            ChangeKind::Migrate => &mut changes.migrate,
            ChangeKind::Stop => &mut changes.stop,
            ChangeKind::InPlace => &mut changes.in_place_update,
            ChangeKind::Destructive => &mut changes.destructive_update,
            ChangeKind::Reschedule => &mut changes.reschedule,
            ChangeKind::Canary => &mut changes.canary,
        };
        *counter += n;
    }

    /// Counts a failed placement, and the kind of change that it would have been.
    pub(crate) fn count_unplaced(&mut self, group: &str, kind: ChangeKind) {
        let changes = self.groups.entry(group.to_owned()).or_default();
        changes.unplaced += 1;
        match kind {
            ChangeKind::Migrate => changes.unplaced_migrate += 1,
            ChangeKind::Destructive => changes.unplaced_destructive += 1,
            ChangeKind::Ignore
            | ChangeKind::Place
            | ChangeKind::Stop
            | ChangeKind::InPlace
            | ChangeKind::Reschedule
            | ChangeKind::Canary => {}
        }
    }

    /// Records that a later step of the update replaces `n` of the ignored allocations.
    pub(crate) fn count_deferred(&mut self, group: &str, n: u64) {
        self.groups.entry(group.to_owned()).or_default().deferred_destructive += n;
    }

    /// Adds `n` to a reason's count.
    pub(crate) fn add_reason(&mut self, group: &str, reason: &str, n: u64) {
        if n > 0 {
            *self.groups.entry(group.to_owned()).or_default().why.entry(reason.to_owned()).or_default() += n;
        }
    }
}

impl GroupChanges {
    /// The desired changes in API form, whether or not they could be placed.
    pub fn desired(&self) -> DesiredUpdates {
        let unplaced = self.unplaced.saturating_sub(self.unplaced_migrate).saturating_sub(self.unplaced_destructive);
        DesiredUpdates {
            ignore: self.ignore,
            place: self.place + self.reschedule + unplaced,
            migrate: self.migrate + self.unplaced_migrate,
            stop: self.stop,
            canary: self.canary,
            in_place_update: self.in_place_update,
            destructive_update: self.destructive_update + self.unplaced_destructive,
            reschedule_now: self.reschedule,
            ..DesiredUpdates::default()
        }
    }
}

/// One line per group: `web: 2 place, 1 stop (no longer needed by the job: 1)`.
impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (group, changes) in &self.groups {
            writeln!(f, "{group}: {changes}")?;
        }
        Ok(())
    }
}

impl fmt::Display for GroupChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            (self.place, "place"),
            (self.canary, "canary"),
            (self.migrate, "migrate"),
            (self.reschedule, "reschedule"),
            (self.destructive_update, "replace"),
            (self.in_place_update, "update in place"),
            (self.stop, "stop"),
            (self.unplaced, "without a node"),
            (self.ignore, "unchanged"),
        ];
        let parts: Vec<String> = counts.iter().filter(|(n, _)| *n > 0).map(|(n, label)| format!("{n} {label}")).collect();
        f.write_str(if parts.is_empty() { "nothing to do" } else { "" })?;
        f.write_str(&parts.join(", "))?;
        let reasons: Vec<String> = self.why.iter().map(|(reasons, n)| format!("{reasons}: {n}")).collect();
        if reasons.is_empty() { Ok(()) } else { write!(f, " ({})", reasons.join("; ")) }
    }
}
