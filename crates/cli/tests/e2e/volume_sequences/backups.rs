//! The operator's backups, restores and moves, and what each backup must contain.

use super::{cluster::NAMES, database, operator::Operator, oracle::Rows, sequence::Kind};
use crate::{
    api::{id, text},
    command::Outcome,
};
use serde_json::Value;
use std::{collections::BTreeMap, path::PathBuf};

#[derive(Default)]
pub(super) struct Backups {
    /// The rows that were acknowledged before each backup began.
    rows: BTreeMap<String, Rows>,
    /// The successful backups, oldest first: the number of their data, and one ID for each volume.
    sets: Vec<(usize, Vec<String>)>,
    /// The last backup of each data. Backups of other data must not displace it.
    latest: BTreeMap<usize, Vec<String>>,
    /// The number of the current data. It changes when the operator accepts or restores other data.
    data: usize,
}

impl Backups {
    pub(super) fn start_other_data(&mut self) {
        self.data = self.sets.len();
    }

    fn return_to(&mut self, backup: &str) {
        self.data = self.sets.iter().find(|(_, set)| set.iter().any(|id| id == backup)).map_or(self.data, |(data, _)| *data);
    }
}

/// A backup's ID as restic 0.14 reports it.
fn short(id: &Value) -> String {
    text(id)[..8].to_owned()
}

/// An operation whose job does not come back fails with an `Outage`, although it has done its work.
fn took_effect(operations: &[Value]) -> bool {
    !operations.is_empty() && operations.iter().all(|operation| operation["Status"] == "complete" || !text(&operation["Outage"]).is_empty())
}

impl Operator<'_> {
    /// Runs a command, and returns the operations that it started once they have ended.
    fn operate(&mut self, arguments: &[&str]) -> (Outcome, Vec<Value>) {
        let earlier: Vec<String> = self.cluster.list("/v1/volumes/operations").iter().map(id).collect();
        let outcome = self.read(arguments);
        let operations = self.cluster.server.api().wait("the operations end", "/v1/volumes/operations", |all| {
            let started: Vec<Value> = all.as_array()?.iter().filter(|operation| !earlier.contains(&id(operation))).cloned().collect();
            started.iter().all(|operation| operation["Status"] != "running").then_some(started)
        });
        (outcome, operations)
    }

    fn listed_backups(&self) -> Vec<Value> {
        let listed = self.cluster.list("/v1/volumes/backups");
        for backup in self.backups.latest.values().flatten() {
            assert!(listed.iter().any(|found| short(&found["ID"]) == *backup), "lost backup: {backup} was the last of its data");
        }
        listed
    }

    pub(super) fn back_up(&mut self) -> bool {
        let (rows, mut saved) = (self.oracle.required().clone(), BTreeMap::new());
        // Without a claim, nothing says that the volumes belong together.
        for name in self.cluster.setup.volumes {
            if saved.contains_key(*name) {
                continue;
            }
            let (_, operations) = self.operate(&["volume", "backup", "-consistency", "stop", "-node", NAMES[self.home], name]);
            if !took_effect(&operations) {
                // A failed operation may have saved its backup.
                if !operations.is_empty() || !saved.is_empty() {
                    self.backups.latest.remove(&self.backups.data);
                    for backup in self.listed_backups() {
                        self.backups.rows.entry(short(&backup["ID"])).or_insert_with(|| rows.clone());
                    }
                }
                return false;
            }
            saved.extend(operations.iter().map(|op| (text(&op["Source"]["Name"]).to_owned(), short(&op["SnapshotID"]))));
        }
        let set: Vec<String> = saved.into_values().collect();
        self.backups.rows.extend(set.iter().map(|backup| (backup.clone(), rows.clone())));
        self.backups.latest.insert(self.backups.data, set.clone());
        self.backups.sets.push((self.backups.data, set));
        true
    }

    pub(super) fn prune(&mut self) -> bool {
        let is_pruned = self.command(&["volume", "repository", "prune"]);
        self.listed_backups();
        is_pruned
    }

    pub(super) fn restore_latest(&mut self, node: usize) -> bool {
        if node != self.home {
            // Otherwise the restore would replace the second instance's data, and leave the first alone.
            if !self.release_spare_volumes() {
                return false;
            }
            self.delete_old_copies();
        }
        // floe asks for an ID if it is in doubt.
        let latest = self.backups.latest.get(&self.backups.data).cloned();
        self.restore(node, None) || latest.is_some_and(|set| self.restore(node, Some(&set)))
    }

    pub(super) fn restore_oldest(&mut self) -> bool {
        let listed: Vec<String> = self.listed_backups().iter().map(|backup| short(&backup["ID"])).collect();
        let oldest = self.backups.sets.iter().find(|(_, set)| set.iter().all(|backup| listed.contains(backup))).cloned();
        oldest.is_some_and(|(_, set)| self.restore(self.home, Some(&set)))
    }

    fn restore(&mut self, node: usize, set: Option<&[String]>) -> bool {
        let mut restored = Vec::new();
        for (index, name) in self.cluster.setup.volumes.iter().enumerate() {
            if restored.iter().any(|operation: &Value| operation["Target"]["Name"] == *name) {
                continue;
            }
            let mut arguments = vec!["volume", "restore", "-yes", "-to-node", NAMES[node], name];
            arguments.extend(set.iter().flat_map(|set| ["-node", NAMES[self.home], "-backup", &set[index]]));
            let (outcome, mut operations) = self.operate(&arguments);
            if outcome.stderr.contains("for the whole set") {
                arguments.extend(self.cluster.setup.volumes.iter().filter(|other| *other != name));
                operations = self.operate(&arguments).1;
            }
            let Some(operation) = operations.first() else { return false };
            // The job has left that volume, and stays with the data that it has now.
            if node != self.home && operation["Source"]["NodeID"] == operation["Target"]["NodeID"] && self.is_tied_to_home() {
                return false;
            }
            let (backup, latest) = (short(&operation["SnapshotID"]), self.backups.latest.get(&self.backups.data));
            assert!(
                set.is_some() || latest.is_none_or(|latest| latest.contains(&backup)),
                "older backup: {backup} was restored, not {latest:?}"
            );
            // A restore that fails may or may not have replaced the content.
            self.oracle.accept_loss(&self.backups.rows[&backup] & self.oracle.required());
            if !took_effect(&operations) {
                return false;
            }
            restored.extend(operations);
        }
        let backup = short(&restored[0]["SnapshotID"]);
        self.backups.return_to(&backup);
        self.observe_restore(self.backups.rows[&backup].clone(), node);
        true
    }

    fn is_tied_to_home(&self) -> bool {
        (self.has_data() && self.cluster.machines[self.home].is_reachable())
            || self.cluster.list("/v1/volumes/claims").iter().any(|claim| claim["NodeName"] == NAMES[self.home])
    }

    pub(super) fn move_volumes(&mut self) -> bool {
        self.relocate(&[&["volume", "move", "-node", NAMES[self.home]], self.cluster.setup.volumes, &[NAMES[1 - self.home]]].concat())
    }

    pub(super) fn evacuate(&mut self) -> bool {
        let [from, to] = [self.home, 1 - self.home].map(|node| self.cluster.machines[node].id.clone());
        self.relocate(&["node", "drain", "-enable", "-deadline", "20s", "-move-volumes", &to, &from])
    }

    fn relocate(&mut self, arguments: &[&str]) -> bool {
        self.delete_old_copies();
        let (outcome, operations) = self.operate(arguments);
        if took_effect(&operations) {
            self.set_home(1 - self.home);
        }
        outcome.code == Some(0)
    }

    /// Deletes what floe lists as old copies on the other node. The operator insists only while the database runs.
    fn delete_old_copies(&mut self) {
        let other = 1 - self.home;
        for row in self.cluster.list("/v1/volumes/overview") {
            if row["Moved"] == true && row["Volume"]["NodeName"] == NAMES[other] && self.cluster.machines[other].is_reachable() {
                let delete = ["volume", "delete", "-node", text(&row["Volume"]["NodeID"]), text(&row["Volume"]["Name"])];
                if !self.command(&delete) && self.oracle.writers.values().any(|writer| writer.node == self.home) {
                    self.command(&[&delete[..], &["-force"]].concat());
                }
            }
        }
    }

    /// Restores each listed backup to a new volume, and reads it.
    pub(super) fn verify_backups(&mut self) {
        for listed in self.listed_backups() {
            let backup = short(&listed["ID"]);
            let copy = format!("copy-{backup}");
            let restore = ["volume", "restore", "-yes", "-backup", &backup, "-to", &copy, "-to-node", NAMES[0], text(&listed["Name"])];
            // On a busy machine, the node may miss a heartbeat.
            self.wait(&format!("bad backup: {backup} cannot be restored"), |this| this.command(&restore));
            let found = database::read(self.cluster.world, &self.path_of(&copy));
            let lost = self.backups.rows[&backup].difference(&found).count();
            assert!(lost == 0, "bad backup: {backup} lacks {lost} rows that were acknowledged before it");
        }
    }

    /// The directory of a restored volume on the first node.
    fn path_of(&self, name: &str) -> PathBuf {
        let machine = &self.cluster.machines[0];
        if self.cluster.setup.kind == Kind::Named {
            return machine.agent.data().join("named_volumes/default").join(name);
        }
        let path = |node: &Value| node["HostVolumes"][name]["Path"].as_str().map(PathBuf::from);
        self.cluster.server.api().wait("the node has the volume", &format!("/v1/node/{}", machine.id), path)
    }
}
