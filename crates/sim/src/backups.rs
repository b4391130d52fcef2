//! Takes backups and later restores them in chunks through the log, under load and faults.
//!
//! For the linearizability check, a restore counts as writing the backup's value to every key at once.

use crate::{clients::read_value, executor::Owner, plan::Fault, world::World};
use floe_consensus::Consensus;
use floe_history::{Call, RegisterInput, RegisterOutput};
use floe_state::archive::{self, Origin};
use std::{collections::BTreeMap, rc::Rc, time::Duration};
use tokio::time::{sleep, timeout};

/// Timeout for a restore.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);
/// The client ID under which restores appear in the history.
const RESTORE_CLIENT_ID: u64 = u64::MAX - 1;
/// Maximum number of chunks per backup.
const MAX_CHUNKS: u64 = 6;

/// A backup and its expected contents.
#[derive(Clone)]
pub(crate) struct Backup {
    bytes: Vec<u8>,
    /// The value of each key in the backup.
    values: BTreeMap<String, Option<String>>,
}

impl World {
    /// Takes a backup from a linearizable read on a server.
    async fn back_up(self: &Rc<Self>, owner: Owner, server: &Consensus) -> Option<Backup> {
        let (reader, cluster_id) = (server.clone(), server.cluster()?.to_string());
        let request = async move { reader.linearizable().await.ok() };
        let view = Rc::clone(&self.executor).run_as(owner, request).await??;
        let bytes = archive::encode(&view, Origin { cluster_id, ..Origin::default() }).ok()?;
        let values = self.keys().into_iter().map(|key| (key.clone(), read_value(&view, &key).0)).collect();
        self.trace.log(format_args!("a backup is taken at entry {}", view.log_index()));
        Some(Backup { bytes, values })
    }

    /// Takes a backup or restores an earlier one.
    pub(crate) async fn back_up_or_restore(self: Rc<Self>, name: String, owner: Owner, server: Consensus) {
        let existing = self.pick(&self.backups.borrow());
        self.pending_ops.set(self.pending_ops.get() + 1);
        match existing.filter(|_| self.random_below(3) > 0) {
            None => {
                if let Some(backup) = self.back_up(owner, &server).await {
                    self.backups.borrow_mut().push(backup);
                }
            }
            Some(backup) => drop(self.restore_backup(&name, owner, server, backup).await),
        }
        self.pending_ops.set(self.pending_ops.get() - 1);
    }

    /// Restores an earlier backup, or a fresh one if there is none.
    pub(crate) async fn back_up_and_restore(self: Rc<Self>, name: String, owner: Owner, server: Consensus) {
        self.pending_ops.set(self.pending_ops.get() + 1);
        let existing = self.pick(&self.backups.borrow());
        let backup = match existing {
            Some(backup) => Some(backup),
            None => self.back_up(owner, &server).await,
        };
        if let Some(backup) = backup {
            self.restore_backup(&name, owner, server, backup).await;
        }
        self.pending_ops.set(self.pending_ops.get() - 1);
    }

    /// Takes a backup from the leader, if there is one.
    pub(crate) async fn back_up_leader(self: &Rc<Self>) -> Option<Backup> {
        let (owner, server) = self.server(&self.leader_name()?)?;
        self.back_up(owner, &server).await
    }

    /// Restores a backup after all faults have ended. Returns true on success.
    pub(crate) async fn final_restore(self: &Rc<Self>, backup: Backup) -> bool {
        let Some((name, (owner, server))) = self.leader_name().and_then(|name| Some((name.clone(), self.server(&name)?))) else {
            return false;
        };
        let done = self.restore_backup(&name, owner, server, backup).await;
        // Advance the clock, so that the observer processes the restore entry first.
        sleep(Duration::from_millis(1)).await;
        self.observer.borrow().check_restores(self);
        done
    }

    async fn restore_backup(self: &Rc<Self>, name: &str, owner: Owner, server: Consensus, backup: Backup) -> bool {
        self.trace.count(Fault::Restore.name());
        self.trace.log(format_args!("a backup is restored at {name}"));
        let record_write = |(key, value): (&String, &Option<String>)| {
            let call = self.clients.with_history(key, |history| history.call(RESTORE_CLIENT_ID, RegisterInput::Write(value.clone())));
            (key.clone(), call)
        };
        let calls: Vec<(String, Call)> = backup.values.iter().map(record_write).collect();
        let chunk_size = backup.bytes.len() / usize::try_from(1 + self.random_below(MAX_CHUNKS)).unwrap_or(1) + 1;
        let options = floe_server::RestoreOptions { force: true, revives_tokens: false };
        let request = async move { floe_server::restore_in_chunks(&server, backup.bytes.into(), options, chunk_size).await };
        let done = timeout(RESTORE_TIMEOUT, Rc::clone(&self.executor).run_as(owner, request)).await;
        match done {
            Ok(Some(Ok(restored))) => {
                self.trace.log(format_args!("the backup was restored at {name}: {restored:?}"));
                self.trace.count("restored");
                calls
                    .into_iter()
                    .for_each(|(key, call)| self.clients.with_history(&key, |history| history.complete(call, RegisterOutput::Written)));
                self.observer.borrow_mut().on_restore_acknowledged(restored);
                true
            }
            // The restore may still complete later.
            other => {
                self.trace.count("restore in doubt");
                let reason = other.ok().flatten().and_then(Result::err).map(|error| error.to_string());
                self.trace.log(format_args!("nobody knows whether the backup was restored at {name}: {reason:?}"));
                false
            }
        }
    }
}
