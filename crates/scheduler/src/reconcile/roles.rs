//! The order in which the instances of a group with roles are replaced: one at a time, the primary last, and none while another is behind.
//! The leader has Patroni's primary hand over, and evaluates the job again when an instance may go.

use super::Inputs;
use floe_model::{Allocation, data_volume::DataVolume, disconnect::group_of, managed_database::DatabaseKey, role::MemberRole};

/// What the present job version makes of an instance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transition {
    /// It has no role before or after.
    Ordinary,
    /// It keeps its role.
    Rolling,
    /// A single database becomes the first member of a replicated one.
    Conversion,
    /// A member becomes a single database again.
    WayBack,
    /// The group gets another volume, as in a major upgrade. The old and the new database cannot replicate to each other.
    OtherDatabase,
}

fn replicated(inputs: &Inputs<'_>) -> Option<DatabaseKey> {
    DatabaseKey::of(inputs.job.key(), inputs.group).filter(|key| key.is_replicated)
}

fn transition(inputs: &Inputs<'_>, alloc: &Allocation) -> Transition {
    let Some(old) = group_of(alloc) else { return Transition::Ordinary };
    let writes = |group, key: &DatabaseKey| DataVolume::of_group(group, &alloc.name).iter().any(|volume| volume.name == key.volume);
    match (alloc.database().filter(|key| key.is_replicated), replicated(inputs)) {
        (Some(before), Some(after)) if before == after => Transition::Rolling,
        (None, Some(after)) if writes(old, &after) => Transition::Conversion,
        (Some(before), None) if writes(inputs.group, &before) => Transition::WayBack,
        (None, None) if old.has_roles() => Transition::Rolling,
        (None, None) => Transition::Ordinary,
        _ => Transition::OtherDatabase,
    }
}

/// Whether the new members have got as far as to report. Their image then has the programs, so the database can start again.
fn have_others_joined(inputs: &Inputs<'_>, alloc: &Allocation) -> bool {
    let row = replicated(inputs).and_then(|key| inputs.view.database(&key));
    let others = row.iter().flat_map(|row| &row.members).filter(|(index, _)| Some(**index) != alloc.index());
    let live = others.filter(|(_, joined)| inputs.view.alloc(&joined.alloc).is_some_and(|other| !other.is_terminal()));
    live.count() + 1 >= inputs.group.count() as usize
}

/// Whether Patroni has made this member the primary.
fn leads(inputs: &Inputs<'_>, alloc: &Allocation) -> bool {
    alloc.database().and_then(|key| inputs.view.database(&key)?.leader()).is_some_and(|leader| Some(leader) == alloc.index())
}

/// Keeps the replacements that may happen now, and returns their budget.
pub(super) fn limit(inputs: &Inputs<'_>, replaced: &mut Vec<(&Allocation, String)>, budget: usize) -> usize {
    if budget == usize::MAX && replicated(inputs).is_none() && replaced.iter().all(|(alloc, _)| alloc.database().is_none()) {
        return budget;
    }
    if replaced.iter().all(|(alloc, _)| transition(inputs, alloc) == Transition::Ordinary) {
        return budget;
    }
    let role = |alloc: &Allocation| inputs.view.role_of(alloc);
    let has_standby = replaced.iter().any(|(alloc, _)| role(alloc) != Some(MemberRole::Primary));
    replaced.retain(|(alloc, _)| match transition(inputs, alloc) {
        _ if alloc.is_terminal() => true,
        Transition::Ordinary | Transition::OtherDatabase => true,
        Transition::Rolling => inputs.view.may_stop_member(alloc) && (role(alloc) != Some(MemberRole::Primary) || !has_standby),
        Transition::Conversion => have_others_joined(inputs, alloc),
        // Without Patroni, a standby's data directory would stay read-only.
        Transition::WayBack => leads(inputs, alloc) && alloc.index() < Some(inputs.group.count()),
    });
    let is_rolling = replaced.iter().all(|(alloc, _)| transition(inputs, alloc) == Transition::Rolling);
    let members = inputs.view.live_members(&inputs.job.key(), &inputs.group.name);
    if is_rolling && members.iter().any(|member| role(member).is_some_and(|role| role != MemberRole::Behind)) {
        replaced.sort_by_key(|(alloc, _)| std::cmp::Reverse(role(alloc)));
        return budget.min(1);
    }
    // No new member can become healthy before the others are replaced too.
    if inputs.may_update() { usize::MAX } else { 0 }
}

/// The members that a lower count removes, if the group is or was a replicated database. The claims of the lowest indexes must stay, and
/// the primary hands over before it goes.
pub(super) fn surplus<'a>(inputs: &Inputs<'_>, holders: &[&'a Allocation], count: u32) -> Option<Vec<&'a Allocation>> {
    holders.iter().find(|alloc| group_of(alloc).is_some_and(|group| group.is_replicated_database()))?;
    let beyond: Vec<_> = holders.iter().copied().filter(|alloc| alloc.index() >= Some(count)).collect();
    let stays = |alloc: &&Allocation| matches!(transition(inputs, alloc), Transition::Rolling | Transition::WayBack) && count > 0;
    let has_started = |alloc: &Allocation| alloc.database().and_then(|key| inputs.view.database(&key)).is_some_and(|row| row.has_started);
    let has_kept_primary = holders.iter().any(|alloc| alloc.index() < Some(count) && leads(inputs, alloc));
    Some(if beyond.iter().any(|alloc| stays(alloc) && has_started(alloc)) && !has_kept_primary { Vec::new() } else { beyond })
}
