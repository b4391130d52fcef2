//! Offline recovery from permanent loss of quorum: inspects a stopped server's data directory and turns it into a new cluster.
//!
//! The whole log is kept. Its last entries may be uncommitted, or may have been committed by a majority that included this server. There is
//! no way to tell, so they are retained. Entries committed only by other servers are lost. Among several survivors, recover from the log
//! whose last entry has the highest term, then the highest index. It contains every committed entry that any survivor has, because the
//! leader of that term had all entries committed before it.
//!
//! One transaction then writes:
//! - a membership with only this server, in a term higher than any it has seen;
//! - commands that revoke the IDs of the members that must not return;
//! - a new cluster ID, so that servers of the old cluster that come back cannot exchange RPCs with the new one.
//!
//! On its next start the server takes a snapshot and purges the entries, so that no other server ever replays the old memberships.

use crate::{
    ClusterId, Member, OpenError, ServerAddress, ServerId, codec,
    consensus::restore,
    encoded_command::{EncodedCommand, PreparedCommand},
    log::callback_channel,
    membership::members_of,
    raft_types::{Entry, Membership, Payload, StoredMembership, Vote, log_id},
};
use floe_state::{Command, Stamp};
use floe_store::{
    DataDir, LogError, LogStore, Position, SnapshotId, SnapshotStore,
    fault_injection::{self, Bug},
    log::ClusterSwitch,
};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};

/// Entries per read.
const READ_ENTRIES: u64 = 256;

/// The data directory cannot be read or recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The data directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The data directory has no log of a cluster member.
    #[error("recover: this data directory has no Raft log of a cluster member; there is nothing to recover")]
    Empty,
    /// The server is already the sole voter, so no recovery is needed.
    #[error("recover: this server is the only voter of its cluster already; start its agent")]
    SoleVoter,
    /// A listed survivor is not a member.
    #[error("recover: {0} is not a member of this server's cluster; check the member list")]
    NotMember(ServerId),
    /// The data is in a format that this build does not support.
    #[error("recover: {0}")]
    Unreadable(String),
}

/// Summary of the Raft state in a data directory.
#[derive(Clone, Debug)]
pub struct LogSummary {
    /// The server that owns the directory.
    pub id: ServerId,
    /// The cluster that the entries belong to.
    pub cluster: Option<ClusterId>,
    /// The members according to the last membership entry, committed or not.
    pub members: Vec<Member>,
    /// Term and index of the last entry.
    pub last: Position,
    /// The last entry known to be committed. The true commit index is usually slightly higher.
    pub committed: Option<Position>,
    /// The term of the last vote.
    pub term: u64,
    /// The newest intact snapshot.
    pub snapshot: Option<SnapshotId>,
}

impl LogSummary {
    /// Inspects a stopped server's data directory. Blocks and reads the whole log.
    ///
    /// # Errors
    /// If the directory is unreadable or damaged, or holds no server data.
    pub fn read(data: &DataDir) -> Result<Self, RecoverError> {
        let store = LogStore::open(data)?;
        let summary =
            SnapshotStore::open(data).map_err(OpenError::from).map_err(RecoverError::from).and_then(|s| Self::from_stores(&store, &s));
        store.close();
        summary
    }

    /// Like [`LogSummary::read`], with stores that the caller opened.
    ///
    /// # Errors
    /// Same as [`LogSummary::read`].
    pub fn from_stores(store: &LogStore, snapshots: &SnapshotStore) -> Result<Self, RecoverError> {
        let restored = restore(store, snapshots)?;
        let mut membership = restored.membership().clone();
        let bounds = store.bounds();
        let unreadable = |e: &dyn std::error::Error| RecoverError::Unreadable(e.to_string());
        let last = bounds.last.ok_or(RecoverError::Empty)?;
        let mut next = bounds.purged.map_or(0, |p| p.index + 1);
        while next <= last.index {
            for record in store.read(next..next.saturating_add(READ_ENTRIES))? {
                let entry = codec::decode_entry(&record).map_err(|e| unreadable(&e))?;
                match entry.payload {
                    Payload::Membership(found) => membership = StoredMembership::new(Some(entry.log_id), found),
                    // Decode each command only as a check: never recover from a log that this build cannot decode.
                    Payload::Normal(encoded) => drop(encoded.decode(record.index()).map_err(|e| unreadable(&e))?),
                    Payload::Blank => {}
                }
            }
            next = next.saturating_add(READ_ENTRIES);
        }
        let vote = store.vote().map(|bytes| codec::decode_vote(&bytes)).transpose().map_err(|e| unreadable(&e))?;
        let id = store.server_id().map(ServerId::from).ok_or(RecoverError::Empty)?;
        Ok(Self {
            id,
            cluster: store.cluster_id().map(ClusterId::from),
            members: members_of(&membership),
            last,
            committed: store.committed(),
            term: vote.map_or(0, |v| v.leader_id.term),
            snapshot: restored.last_index().and_then(|_| snapshots.newest().ok().flatten()).map(|s| s.id),
        })
    }

    /// The members that must not return: all except this server and the survivors.
    ///
    /// # Errors
    /// If no recovery is needed or possible, or a survivor is not a member.
    pub fn lost_members(&self, survivors: &BTreeSet<ServerId>) -> Result<Vec<&Member>, RecoverError> {
        if self.members.is_empty() {
            return Err(RecoverError::Empty);
        }
        if let Some(unknown) = survivors.iter().find(|id| self.members.iter().all(|m| m.id != **id)) {
            return Err(RecoverError::NotMember(unknown.clone()));
        }
        let voters: Vec<&Member> = self.members.iter().filter(|m| m.is_voter).collect();
        if voters.iter().all(|m| m.id == self.id) {
            return Err(RecoverError::SoleVoter);
        }
        Ok(self.members.iter().filter(|m| m.id != self.id && !survivors.contains(&m.id)).collect())
    }

    /// Like [`recover`], on the already opened log that this summary describes.
    ///
    /// # Errors
    /// Same as [`recover`].
    pub async fn force_new_cluster(&self, store: &LogStore, survivors: &BTreeSet<ServerId>, stamp: Stamp) -> Result<(), RecoverError> {
        let batch = self.recovery_batch(survivors, stamp)?;
        let (done, receiver) = callback_channel();
        store.switch_cluster(batch, done).await?;
        // Treat a missing result as success. The log writer exits without reporting one only on power loss.
        receiver.await.unwrap_or(Ok(()))?;
        Ok(())
    }

    /// Builds the entries, vote and cluster ID that start the new cluster.
    fn recovery_batch(&self, survivors: &BTreeSet<ServerId>, stamp: Stamp) -> Result<ClusterSwitch, RecoverError> {
        let revoked: Vec<ServerId> = self.lost_members(survivors)?.into_iter().map(|m| m.id.clone()).collect();
        let address = self.members.iter().find(|m| m.id == self.id).map_or_else(ServerAddress::default, |m| m.address.clone());
        let term = self.term.max(self.last.term) + 1;
        let unwritable = |e: &dyn std::error::Error| RecoverError::Unreadable(e.to_string());
        let membership = Membership::new(vec![BTreeSet::from([self.id.clone()])], BTreeMap::from([(self.id.clone(), address)]));
        let mut payloads = vec![Payload::Membership(membership.map_err(|e| unwritable(&e))?)];
        for id in revoked {
            let command = PreparedCommand::new(Command::RefuseAgent { id: id.as_str().to_owned() });
            let encoded = command.and_then(|command| EncodedCommand::new(stamp, &command));
            payloads.push(Payload::Normal(encoded.map_err(|e| unwritable(&e))?));
        }
        let records = (self.last.index + 1..).zip(payloads).map(|(index, payload)| {
            let entry = Entry { log_id: log_id(Position { term, index }), payload };
            codec::encode_entry(&entry).map_err(|e| unwritable(&e))
        });
        let records = records.collect::<Result<_, _>>()?;
        let vote = codec::encode_vote(&Vote::new(term, self.id.clone())).map_err(|e| unwritable(&e))?;
        let old = self.cluster.clone().map(|c| ServerId::from(c.as_str().to_owned()));
        let nonce = ServerId::from(format!("{:016x}{:016x}", stamp.seed.0, stamp.seed.1));
        let cluster = ClusterId::from_servers(old.iter().chain([&self.id, &nonce]));
        let cluster = if fault_injection::is_on(Bug::RecoveryKeepsCluster) { self.cluster.clone().unwrap_or(cluster) } else { cluster };
        Ok(ClusterSwitch { records, vote, cluster_id: cluster.as_str().to_owned() })
    }
}

/// Creates a new single-server cluster from this server's data. Only `survivors` of the old cluster may rejoin under their IDs, with empty
/// logs. `stamp` supplies the time and randomness. A crash leaves either the old or the new cluster. Returns a summary of the resulting
/// log.
///
/// # Errors
/// If the directory cannot be read or written, or no recovery is needed or possible. Nothing is changed in that case.
pub fn recover(data: DataDir, survivors: BTreeSet<ServerId>, stamp: Stamp) -> BoxFuture<'static, Result<LogSummary, RecoverError>> {
    Box::pin(async move {
        let dir = data.clone();
        let stopped = |e: tokio::task::JoinError| RecoverError::Unreadable(floe_errors::chain(&e));
        let summary = tokio::task::spawn_blocking(move || LogSummary::read(&dir)).await.map_err(stopped)??;
        let dir = data.clone();
        let store = tokio::task::spawn_blocking(move || LogStore::open(&dir)).await.map_err(stopped)??;
        let done = summary.force_new_cluster(&store, &survivors, stamp).await;
        tokio::task::spawn_blocking(move || store.close()).await.map_err(stopped)?;
        done?;
        tokio::task::spawn_blocking(move || LogSummary::read(&data)).await.map_err(stopped)?
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
    use super::*;

    fn id(name: &str) -> ServerId {
        name.to_owned().into()
    }

    fn summary(voters: &[&str], term: u64) -> LogSummary {
        let member = |n: &&str| Member { id: id(n), address: ServerAddress::new((*n).to_owned(), format!("{n}:1")), is_voter: true };
        LogSummary {
            id: id("a"),
            cluster: Some(ClusterId::from("old".to_owned())),
            members: voters.iter().map(member).collect(),
            last: Position { term: 3, index: 41 },
            committed: None,
            term,
            snapshot: None,
        }
    }

    #[test]
    fn new_cluster_has_only_this_server_in_a_higher_term() {
        for (voted, expected) in [(0, 4), (3, 4), (9, 10)] {
            let summary = summary(&["a", "b", "c"], voted);
            let batch = summary.recovery_batch(&BTreeSet::from([id("b")]), Stamp::default()).unwrap();
            let entries: Vec<Entry> = batch.records.iter().map(|r| codec::decode_entry(r).unwrap()).collect();
            let positions: Vec<Position> = batch.records.iter().map(|r| r.position).collect();
            assert_eq!(positions, [Position { term: expected, index: 42 }, Position { term: expected, index: 43 }]);
            let Payload::Membership(membership) = &entries[0].payload else { panic!("no membership") };
            assert_eq!(membership.voter_ids().collect::<Vec<_>>(), [id("a")]);
            assert_eq!(membership.nodes().count(), 1);
            let Payload::Normal(encoded) = &entries[1].payload else { panic!("no revocation command") };
            assert_eq!(encoded.decode(43).unwrap().command, Command::RefuseAgent { id: "c".to_owned() }, "b may come back");
            assert_eq!(codec::decode_vote(&batch.vote).unwrap().leader_id.term, expected);
            assert_ne!(batch.cluster_id, "old");
        }
    }

    #[test]
    fn each_recovery_gets_a_distinct_cluster_id() {
        let cluster_id =
            |seed| summary(&["a", "b", "c"], 3).recovery_batch(&BTreeSet::new(), Stamp { seed, ..Stamp::default() }).unwrap().cluster_id;
        assert_ne!(cluster_id((1, 1)), cluster_id((1, 2)));
    }

    #[test]
    fn invalid_recoveries_are_rejected() {
        assert!(matches!(summary(&["a"], 1).lost_members(&BTreeSet::new()), Err(RecoverError::SoleVoter)));
        assert!(matches!(summary(&[], 1).lost_members(&BTreeSet::new()), Err(RecoverError::Empty)));
        assert!(matches!(summary(&["a", "b"], 1).lost_members(&BTreeSet::from([id("x")])), Err(RecoverError::NotMember(_))));
    }
}
