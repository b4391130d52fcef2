//! Applies changes to databases with failover or an archive.

use super::writer::Writer;
use crate::{
    command::Outcome,
    databases::{DatabaseChange, DatabaseRow, GenerationStart, Joined, LEADER_KEY, MAX_SUPERSEDED},
};
use floe_model::{
    AllocId, Allocation,
    managed_database::{ArchiveStatus, DatabaseKey, MemberReport, StoreOutcome, StoreWrite},
    volume_operation::VolumeRef,
};
use std::collections::BTreeMap;

impl Writer<'_> {
    pub(super) fn change_database(&mut self, change: &DatabaseChange) -> Outcome {
        let (now, index) = (self.now, self.index);
        let outcome = match change {
            DatabaseChange::Join(alloc, report) => self.join_database(alloc, report),
            DatabaseChange::Write(alloc, generation, write) => self.write_store(alloc, generation, write),
            DatabaseChange::Leave(alloc) => self
                .member(alloc)
                .and_then(|(row, _)| self.edit_database(&row.key, |_| true, |row| row.store.end_sessions_of(alloc, index))),
            DatabaseChange::Archived(alloc, generation, status) => self.member(alloc).and_then(|(row, _)| {
                self.edit_database(&row.key, |row| row.generation() == Some(generation), |row| record_archive(row, status))
            }),
            DatabaseChange::Expire(key) => self.edit_database(key, |_| true, |row| row.store.expire(now, index)),
            DatabaseChange::Found(key, since, founding, keys) => {
                self.edit_database(key, |row| row.modify_index == *since, |row| found(row, founding, keys, index))
            }
            DatabaseChange::Direct(key, generation, write) => {
                let mut outcome = None;
                let direct = |row: &mut DatabaseRow| outcome = Some(row.store.write(write, &AllocId::default(), now, index));
                self.edit_database(key, |row| row.generation() == Some(generation), direct);
                outcome
            }
            DatabaseChange::Reopen(key, since) => {
                self.edit_database(key, |row| row.modify_index == *since, |row| end_generation(row, index))
            }
            DatabaseChange::Seed(key, member) => Some(self.seed_database(key, *member)),
            DatabaseChange::Rebuild(key, member) => {
                self.edit_database(key, |row| row.leader().is_some_and(|own| own != *member), |row| _ = row.rebuilds.insert(*member))
            }
            DatabaseChange::Depose(key, since) => {
                self.edit_database(key, |row| row.modify_index == *since, |row| row.store.end_session_with(LEADER_KEY, index))
            }
            DatabaseChange::Remove(key) => self.remove::<DatabaseRow>(key).map(|_| StoreOutcome::Done),
        };
        Outcome::Store(outcome.unwrap_or(StoreOutcome::Superseded))
    }

    /// A copy of the row of an allocation's database, which may be new, and the allocation's index.
    fn member(&self, alloc: &AllocId) -> Option<(DatabaseRow, u32)> {
        let alloc = self.state.alloc(alloc)?;
        Some((self.database_row(&alloc.database()?), alloc.index()?))
    }

    fn database_row(&self, key: &DatabaseKey) -> DatabaseRow {
        self.state.database(key).map_or_else(|| DatabaseRow { key: key.clone(), ..DatabaseRow::default() }, |row| DatabaseRow::clone(row))
    }

    fn edit_database(
        &mut self,
        key: &DatabaseKey,
        condition: impl FnOnce(&DatabaseRow) -> bool,
        edit: impl FnOnce(&mut DatabaseRow),
    ) -> Option<StoreOutcome> {
        let mut row = DatabaseRow::clone(self.state.database(key).filter(|row| condition(row))?);
        edit(&mut row);
        self.put(row);
        Some(StoreOutcome::Done)
    }

    fn join_database(&mut self, alloc: &AllocId, report: &MemberReport) -> Option<StoreOutcome> {
        let (mut row, member) = self.member(alloc)?;
        if !report.has_data() {
            row.rebuilds.remove(&member);
        }
        // A database without Patroni takes no key when it starts.
        let has_run = !row.key.is_replicated && row.generation() == Some(&report.generation);
        row.has_started |= has_run;
        // The process that had the sessions has ended, for example in a reboot.
        if let Some(earlier) = row.members.insert(member, Joined { alloc: alloc.clone(), report: report.clone(), has_run }) {
            row.store.end_sessions_of(&earlier.alloc, self.index);
        }
        self.put(row);
        Some(StoreOutcome::Done)
    }

    fn write_store(&mut self, alloc: &AllocId, generation: &str, write: &StoreWrite) -> Option<StoreOutcome> {
        let (mut row, member) = self.member(alloc).filter(|(row, _)| row.generation() == Some(generation))?;
        // A member that has been replaced may still run on a node that was cut off, under its successor's name.
        let joined = row.members.get_mut(&member).filter(|joined| joined.alloc == *alloc)?;
        joined.has_run = true;
        let before = row.leader();
        let outcome = row.store.write(write, alloc, self.now, self.index);
        let (key, leader) = (row.key.clone(), row.leader());
        row.has_started |= leader.is_some();
        self.put(row);
        if leader.is_some() && leader != before {
            let members: Vec<Allocation> = self.state.live_members(&key.job, &key.group).into_iter().cloned().collect();
            members.iter().for_each(|member| self.sync_services(member));
        }
        Some(outcome)
    }

    fn seed_database(&mut self, key: &DatabaseKey, member: u32) -> StoreOutcome {
        let mut row = self.database_row(key);
        let replaced = row.generation().map(str::to_owned);
        row.superseded.extend(replaced);
        end_generation(&mut row, self.index);
        // The reports are from before the restore.
        row.members.clear();
        row.seed = Some(member);
        self.put(row);
        StoreOutcome::Done
    }

    /// Makes a restored volume the beginning of its database's next generation.
    pub(super) fn seed_from_restore(&mut self, target: &VolumeRef) {
        if let Some((key, member)) = self.state.database_on(target) {
            self.seed_database(&key, member);
        }
    }
}

fn end_generation(row: &mut DatabaseRow, index: u64) {
    (row.founding, row.has_started, row.seed) = (None, false, None);
    row.rebuilds.clear();
    row.store.clear(index);
}

fn found(row: &mut DatabaseRow, founding: &GenerationStart, keys: &BTreeMap<String, String>, index: u64) {
    // The data of a founder descends from the generation that it names.
    let founders = founding.founders.keys().filter_map(|member| row.members.get(member));
    let earlier: Vec<_> = founders.map(|joined| joined.report.generation.clone()).filter(|name| !name.is_empty()).collect();
    row.superseded.extend(earlier);
    row.superseded.remove(&founding.generation);
    while row.superseded.len() > MAX_SUPERSEDED {
        row.superseded.pop_first();
    }
    end_generation(row, index);
    keys.iter().for_each(|(key, value)| _ = row.store.put(key, value, None, None, index));
    row.founding = Some(founding.clone());
}

/// A primary that has never reached the store does not know the range that its predecessor has reported, nor since when it has failed.
fn record_archive(row: &mut DatabaseRow, status: &ArchiveStatus) {
    let (earlier, mut status) = (row.archive.take().unwrap_or_default(), status.clone());
    if status.until.is_never() {
        (status.from, status.until, status.base_backup_time) = (earlier.from, earlier.until, earlier.base_backup_time);
        (status.holes, status.damaged_files) = (earlier.holes, earlier.damaged_files);
    }
    if !status.error.is_empty() && !earlier.error.is_empty() {
        status.failing_since = earlier.failing_since;
    }
    row.archive = Some(status);
}
