//! Every acknowledged row exists, and the newest backup restores. The witness checks that one server wrote.

use super::{
    axes::Writers,
    trial::{SHOP, Trial, succeeded},
    witness::Ack,
};
use crate::api::{id, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// A backup that has succeeded.
pub(crate) struct Backup {
    id: String,
    /// The rows before this mark were acknowledged before the backup began.
    pub(super) began: usize,
}

impl Trial<'_> {
    /// The rows as the site sees them.
    pub(super) fn rows(&self, namespace: &str) -> BTreeSet<String> {
        let line = format!(r#"floe exec -namespace {namespace} -job {} sh -c "$(cat app/rows.sh)" sh read"#, self.project.site());
        let rows = self.wait("the rows can be read", || Some(self.attempt(&line)).filter(|outcome| outcome.code == Some(0))).stdout;
        assert!(!rows.starts_with("damaged"), "the database fails PRAGMA integrity_check: {rows}");
        rows.lines().map(str::to_owned).collect()
    }

    /// What a namespace has acknowledged before a mark, and no restore has taken back.
    pub(super) fn promised(&self, namespace: &str, mark: usize) -> Vec<Ack> {
        let (witness, withdrawn) = (self.witness.borrow(), self.withdrawn.borrow());
        let withdrawn: BTreeSet<_> = withdrawn.iter().collect();
        witness.acks[..mark].iter().filter(|ack| ack.namespace == namespace && !withdrawn.contains(ack)).cloned().collect()
    }

    pub(super) fn assert_has(&self, namespace: &str, acks: &[Ack], when: &str) {
        let rows = self.rows(namespace);
        let lost: Vec<_> = acks.iter().filter(|ack| !rows.contains(&ack.id)).collect();
        let roles: BTreeSet<_> = lost.iter().map(|ack| &ack.role).collect();
        assert!(lost.is_empty(), "{} of {} acknowledged rows are missing {when}, written by {roles:?}", lost.len(), acks.len());
    }

    /// Checks that the app writes again, and has lost nothing.
    pub(crate) fn verify(&self, when: &str) {
        self.await_members();
        self.await_writes(SHOP, "site");
        if self.row.writers == Writers::Cron {
            self.await_writes(SHOP, "cron");
        }
        self.assert_has(SHOP, &self.promised(SHOP, self.mark()), when);
        assert_eq!(self.witness.borrow().has_seen_server, self.row.data.has_server(), "whether the witness has seen a server");
    }

    fn operations(&self) -> Vec<Value> {
        self.list("/v1/volumes/operations")
    }

    pub(crate) fn backups(&self) -> Vec<Value> {
        let volume = self.project.volume();
        self.operations().into_iter().filter(|operation| operation["Type"] == "backup" && operation["Source"]["Name"] == volume).collect()
    }

    fn newest_backup(&self, began: usize) -> Option<Backup> {
        let complete = self.backups().into_iter().filter(|backup| backup["Status"] == "complete");
        let newest = complete.max_by_key(|backup| backup["CreateIndex"].as_u64())?;
        Some(Backup { id: text(&newest["SnapshotID"]).to_owned(), began })
    }

    /// Runs a command that needs the volume to itself. A scheduled backup may begin at any time, and is then the only reason for a refusal.
    pub(super) fn operate(&self, line: &str, mut meanwhile: impl FnMut()) -> String {
        let is_idle = |all: &Vec<Value>| all.iter().all(|operation| operation["Status"] != "running");
        loop {
            let known: Vec<_> = self.wait("the volume has no operation", || Some(self.operations()).filter(is_idle));
            let outcome = self.attempt_with(line, &mut meanwhile);
            let is_new = |own: &Value| known.iter().all(|other| id(other) != id(own));
            let was_busy = self.operations().iter().any(|own| own["Scheduled"] == true && is_new(own));
            if outcome.code == Some(0) || !was_busy {
                return succeeded(line, outcome);
            }
        }
    }

    pub(super) fn back_up(&self) -> Backup {
        let began = self.mark();
        self.operate(&format!("floe volume backup -namespace {SHOP} {}", self.project.volume()), || {});
        self.newest_backup(began).expect("the command has made a backup")
    }

    /// Waits for the first backup, which nobody asks for.
    pub(crate) fn await_backup(&self) -> Backup {
        let mut began = 0;
        self.wait("the volume gets a backup by itself", || {
            let mark = self.mark();
            let backups = self.backups();
            if backups.is_empty() {
                began = mark;
            }
            let failure = backups.iter().find(|backup| backup["Status"] == "failed").map(|backup| &backup["Error"]);
            assert_eq!(failure, None, "the first backup has failed");
            self.newest_backup(began)
        })
    }

    /// Accepts the loss of all rows since the backup began.
    pub(super) fn go_back_to(&self, backup: &Backup) {
        let now = self.mark();
        self.withdrawn.borrow_mut().extend_from_slice(&self.witness.borrow().acks[backup.began..now]);
    }

    pub(crate) fn restore(&self, backup: &Backup) {
        let saved = self.mark();
        self.await_writes(SHOP, "site");
        let later: Vec<_> = self.witness.borrow().acks[saved..].iter().filter(|ack| ack.namespace == SHOP).cloned().collect();
        self.operate(&format!("floe volume restore -namespace {SHOP} -yes -backup {} {}", backup.id, self.project.volume()), || {});
        self.go_back_to(backup);
        let rows = self.rows(SHOP);
        assert!(later.iter().any(|ack| !rows.contains(&ack.id)), "the restore has left all rows that came after its backup");
        self.verify("after a restore");
    }
}
