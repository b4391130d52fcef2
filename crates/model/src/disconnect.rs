//! The semantics of a group's `disconnect` block: what happens to an allocation whose node misses its heartbeats, and which copy is kept
//! when the node reconnects.
//!
//! The state machine calls these functions, so changing their results requires a new cluster version.

use crate::{
    AllocClientStatus, Allocation, Nanos, NodeStatus, TaskGroup, Timestamp,
    host_volume::{AccessMode, used_by},
};

/// Default delay before replacing an allocation that writes a host volume, used if its group sets no timeout. A replacement would start on
/// another node's volume, without the data, so the delay is long enough for a reboot or a short partition.
pub const VOLUME_LOST_AFTER: Nanos = Nanos::from_mins(10);

/// When an allocation on an unreachable node is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replace {
    /// As soon as the node misses its heartbeat.
    #[default]
    Immediately,
    /// After [`Policy::lost_after`].
    WhenLost,
    /// Only when an operator stops it.
    Never,
}

/// The `disconnect` settings that apply to an allocation, with defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// How long the allocation's node counts as disconnected rather than down.
    pub lost_after: Nanos,
    /// When the allocation is replaced.
    pub replace: Replace,
}

impl Policy {
    /// The policy in the job version that `alloc` runs.
    pub fn of(alloc: &Allocation) -> Policy {
        let Some(group) = group_of(alloc) else { return Policy::default() };
        let block = group.disconnect.as_ref();
        let lost_after = block.and_then(|d| d.lost_after);
        if block.is_some_and(|d| d.replace == Some(false)) {
            return Policy { lost_after: lost_after.unwrap_or_default(), replace: Replace::Never };
        }
        let can_move = alloc.job.as_ref().is_some_and(|job| !job.job_type.is_system());
        if lost_after.is_none() && group.stop_on_client_after().is_none() && can_move && writes_host_volume(alloc) {
            return Policy { lost_after: VOLUME_LOST_AFTER, replace: Replace::WhenLost };
        }
        // A pending allocation has nothing worth keeping alongside a replacement.
        let has_started = alloc.client_status != AllocClientStatus::Pending;
        Policy { lost_after: lost_after.filter(|_| has_started).unwrap_or_default(), replace: Replace::Immediately }
    }

    /// Whether the allocation is still `unknown` rather than `lost` after its node has been unreachable for `unreachable_for`.
    pub fn stays_unknown(self, unreachable_for: Nanos) -> bool {
        self.replace == Replace::Never || unreachable_for < self.lost_after
    }
}

impl NodeStatus {
    /// True when the node has missed its heartbeat and has not registered since.
    pub fn is_unreachable(self) -> bool {
        matches!(self, NodeStatus::Down | NodeStatus::Disconnected)
    }
}

impl Allocation {
    /// Whether the allocation was lost with its node and has no replacement, so that it keeps running if the node returns.
    pub fn is_adoptable(&self) -> bool {
        self.desired_transition.adopt && self.next_allocation.is_empty()
    }
}

/// The group of `alloc`, in the job version that it runs.
pub fn group_of(alloc: &Allocation) -> Option<&TaskGroup> {
    alloc.job.as_deref()?.group(&alloc.task_group)
}

fn writes_host_volume(alloc: &Allocation) -> bool {
    alloc.job.as_deref().is_some_and(|job| used_by(job, alloc).iter().any(|(_, mode)| *mode != AccessMode::Reader))
}

/// Applies `disconnect.reconcile` to an allocation and its replacement when both are live. Returns true if the original is kept.
pub fn keeps_original(original: &Allocation, replacement: &Allocation) -> bool {
    let strategy = group_of(replacement).and_then(|g| g.disconnect.as_ref()).map_or("", |d| d.reconcile.as_str());
    let version = |a: &Allocation| a.job.as_ref().map(|job| (job.create_index, job.version));
    match strategy {
        "keep_replacement" => false,
        // The original has the volume's data, which outweighs placement score and job version.
        "" | "best_score" | "keep_original" if writes_host_volume(original) => true,
        _ if version(replacement) > version(original) => false,
        "keep_original" => true,
        "longest_running" => match (running_since(original), running_since(replacement)) {
            (Some(first), Some(second)) => first < second,
            (None, None) => !outscores(replacement, original),
            (first, _) => first.is_some(),
        },
        _ => !outscores(replacement, original),
    }
}

/// Whether `challenger` has the better placement score. A challenger that is not running yet never beats a running allocation.
fn outscores(challenger: &Allocation, other: &Allocation) -> bool {
    let score = |a: &Allocation| a.metrics.unpack().score_meta_data.iter().map(|s| s.norm_score).reduce(f64::max);
    let is_running = |a: &Allocation| a.client_status == AllocClientStatus::Running;
    score(challenger) > score(other) && (is_running(challenger) || !is_running(other))
}

/// The last start of the leader task, or else of the main task that has run longest.
fn running_since(alloc: &Allocation) -> Option<Timestamp> {
    let tasks = &group_of(alloc)?.tasks;
    let has_leader = tasks.iter().any(|t| t.leader);
    let deciding = tasks.iter().filter(|t| if has_leader { t.leader } else { t.lifecycle.is_none() });
    let states = alloc.task_states.unpack();
    let started = deciding.filter_map(|t| states.get(&t.name)).filter(|s| !s.started_at.is_never());
    started.map(|s| s.started_at.max(s.last_restart)).min()
}

/// Moves the fields from before Nomad 1.8 into the `disconnect` block. A field that contradicts the block is left in place, so that
/// validation reports it.
pub(crate) fn upgrade_legacy_fields(group: &mut TaskGroup) {
    if let Some(duration) = group.max_client_disconnect.filter(|s| *s != Nanos::ZERO)
        && *group.disconnect.get_or_insert_default().lost_after.get_or_insert(duration) == duration
    {
        group.max_client_disconnect = None;
    }
    if let Some(duration) = group.stop_after_client_disconnect.filter(|s| *s != Nanos::ZERO)
        && *group.disconnect.get_or_insert_default().stop_on_client_after.get_or_insert(duration) == duration
    {
        group.stop_after_client_disconnect = None;
    }
    if group.prevent_reschedule_on_lost == Some(true) && !*group.disconnect.get_or_insert_default().replace.get_or_insert(false) {
        group.prevent_reschedule_on_lost = None;
    }
}

/// The legacy fields of a canonical group that contradict its `disconnect` block, each paired with the name of its equivalent in the block.
pub fn legacy_conflicts(group: &TaskGroup) -> impl Iterator<Item = (&'static str, &'static str)> {
    let is_set = |duration: Option<Nanos>| duration.is_some_and(|s| s != Nanos::ZERO);
    let fields = [
        is_set(group.max_client_disconnect).then_some(("max_client_disconnect", "lost_after")),
        is_set(group.stop_after_client_disconnect).then_some(("stop_after_client_disconnect", "stop_on_client_after")),
        (group.prevent_reschedule_on_lost == Some(true)).then_some(("prevent_reschedule_on_lost", "replace")),
    ];
    fields.into_iter().flatten()
}
