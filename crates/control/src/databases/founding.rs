//! Chooses the data with which a generation begins. Patroni alone would initialize a database on whichever member starts first, and
//! without its keys it would promote whichever member it sees.

use super::patroni;
use floe_model::{
    Allocation, Timestamp,
    managed_database::{DataState, MemberReport, generation_at},
};
use floe_state::{
    State,
    databases::{DatabaseChange, DatabaseRow, GenerationStart},
};
use std::collections::BTreeMap;

/// A member that is meant to run, and waits for its orders.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    index: u32,
    alloc: &'a Allocation,
    report: &'a MemberReport,
}

fn count(state: &State, row: &DatabaseRow) -> u32 {
    let declared = state.job(&row.key.job).and_then(|job| job.group(&row.key.group)).map_or(0, |group| group.count());
    if row.key.is_replicated { declared } else { 1 }
}

fn candidates<'a>(state: &'a State, row: &'a DatabaseRow) -> Vec<Candidate<'a>> {
    let waiting = row.members.iter().filter(|(index, joined)| !joined.has_run && **index < count(state, row));
    waiting
        .filter_map(|(index, joined)| {
            let alloc = state.alloc(&joined.alloc).filter(|alloc| !alloc.is_terminal())?;
            Some(Candidate { index: *index, alloc, report: &joined.report })
        })
        .collect()
}

/// Whether the member still has the data for which it was chosen to begin the generation.
pub(super) fn may_found(founding: &GenerationStart, index: u32, alloc: &Allocation, report: &MemberReport) -> bool {
    founding.founders.len() == 1 && founding.founders.get(&index) == Some(&alloc.node_id) && (founding.is_empty || report.has_data())
}

/// Begins a generation, or ends one whose data no member has any more.
pub(super) fn step(state: &State, row: &DatabaseRow, now: Timestamp) -> Option<DatabaseChange> {
    let Some(founding) = &row.founding else {
        let founding = choose(state, row, now).ok()?;
        let keys = if row.key.is_replicated { patroni::first_keys(state, row, &founding) } else { BTreeMap::new() };
        return Some(DatabaseChange::Found(row.key.clone(), row.modify_index, founding, keys));
    };
    let waiting = candidates(state, row);
    let can_go_on = |member: &Candidate<'_>| {
        let has_generation = member.report.has_data() && member.report.generation == founding.generation;
        match row.has_started {
            true => has_generation,
            false => {
                founding.founders.contains_key(&member.index)
                    && (has_generation || may_found(founding, member.index, member.alloc, member.report))
            }
        }
    };
    let is_dead_end = !waiting.is_empty() && waiting.len() == count(state, row) as usize && !waiting.iter().any(can_go_on);
    is_dead_end.then(|| DatabaseChange::Reopen(row.key.clone(), row.modify_index))
}

/// The next generation, or what it waits for.
pub(super) fn choose(state: &State, row: &DatabaseRow, now: Timestamp) -> Result<GenerationStart, String> {
    if state.is_being_restored(&row.key) {
        return Err("a restore is replacing the database".to_owned());
    }
    let all = candidates(state, row);
    let begin = |generation: String, founders: &[Candidate<'_>]| GenerationStart {
        generation,
        founders: founders.iter().map(|member| (member.index, member.alloc.node_id.clone())).collect(),
        is_empty: founders.iter().all(|member| !member.report.has_data()),
    };
    if let Some(seed) = all.iter().find(|member| Some(member.index) == row.seed && member.report.has_data()) {
        return Ok(begin(generation_at(now), &[*seed]));
    }
    if let Some(absent) = (0..count(state, row)).find(|index| all.iter().all(|member| member.index != *index)) {
        return Err(format!("member {absent} has not said yet whether it has data"));
    }
    let with = |data| all.iter().copied().filter(|member| member.report.data == data).collect::<Vec<_>>();
    match (with(DataState::Standalone).as_slice(), latest(with(DataState::Member)).as_slice()) {
        ([only], _) => Ok(begin(generation_at(now), &[*only])),
        ([first, second, ..], _) => Err(format!(
            "nodes {} and {} each have a database of their own; choose one with floe failover force",
            first.alloc.node_name, second.alloc.node_name
        )),
        // A single member with data, or data that floe has never run, gets a new generation.
        ([], [only]) => Ok(begin(generation_at(now), &[*only])),
        ([], [first, ..]) if first.report.generation.is_empty() => {
            Err("several members have data that floe has never run; choose one with floe failover force".to_owned())
        }
        ([], founders @ [first, ..]) => Ok(begin(first.report.generation.clone(), founders)),
        ([], []) => match copy_elsewhere(state, row, &all) {
            Some(node) => Err(format!(
                "all members are empty, but node {node} has a volume {:?} too; let a member run there, or delete that volume",
                row.key.volume
            )),
            None => Ok(begin(generation_at(now), all.get(..1).ok_or("the group has no members")?)),
        },
    }
}

/// The members with the latest generation and timeline. A former primary may have a longer log on an earlier timeline, and would win
/// Patroni's comparison with it.
fn latest(mut members: Vec<Candidate<'_>>) -> Vec<Candidate<'_>> {
    let newest = members.iter().map(|member| (&member.report.generation, member.report.timeline)).max();
    members.retain(|member| Some((&member.report.generation, member.report.timeline)) == newest);
    members
}

/// A node without a member that may have the database, for example because it was restored there.
fn copy_elsewhere(state: &State, row: &DatabaseRow, members: &[Candidate<'_>]) -> Option<String> {
    let key = &row.key;
    let claims =
        state.volume_claims().filter(|claim| key.is_replicated && claim.namespace == key.job.namespace && claim.volume_name == key.volume);
    let mut copies = claims.map(|claim| state.claimed_volume(claim)).filter(|volume| !state.is_superseded(&volume.key()));
    let is_left_out = |node| members.iter().all(|member| member.alloc.node_id != node);
    copies
        .find(|volume| {
            is_left_out(volume.node_id.clone()) && state.node(&volume.node_id).is_some() && !state.is_agent_revoked(volume.node_id.as_str())
        })
        .map(|volume| volume.node_name)
}
