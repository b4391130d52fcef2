//! Server configuration and limits.

use crate::{
    Clock, Entropy, NoTransport, OpenError, OsEntropy, ServerAddress, ServerId, SystemClock, Timings, Transport,
    divergence::DIGEST_CHECK_INTERVAL,
};
use floe_state::{State, command::CLUSTER_VERSION};
use floe_store::DataDir;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Maximum size of an entry in bytes, chosen to fit into one RPC frame.
pub const MAX_ENTRY_BYTES: usize = 8 << 20;
/// Maximum number of pending proposals on this server. Further proposals wait for a permit until their deadline.
pub const PROPOSALS_IN_FLIGHT: usize = 8192;
/// Number of entries between snapshots. Replaying this many takes well under a second.
pub const SNAPSHOT_ENTRIES: u64 = 8192;
/// Bytes of entries between snapshots. Both limits count together, and grow for a state above twice this size.
pub const SNAPSHOT_LOG_BYTES: u64 = 32 << 20;
/// Number of entries retained in the log behind the newest snapshot. Enough to rebuild the state from the previous snapshot if the newest
/// is damaged, and to catch up a briefly absent server without a snapshot.
pub const LOG_ENTRIES_KEPT: u64 = 2 * SNAPSHOT_ENTRIES;

/// Maximum entry bytes in one append RPC, unless a single entry is larger.
pub const MAX_APPEND_BYTES: usize = 1 << 20;
/// Maximum size of an RPC request or response in bytes: a maximum-size entry plus its envelope. Transports must support this size.
pub const MAX_CALL_BYTES: usize = MAX_ENTRY_BYTES + (1 << 20);
/// Snapshot bytes per RPC.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Maximum size of a received snapshot in bytes. The state lives in memory, so real snapshots are far smaller.
pub const MAX_SNAPSHOT_BYTES: u64 = 4 << 30;
/// Maximum number of entries that a learner may lag behind the leader and still be promoted.
pub const MAX_PROMOTE_LAG: u64 = 250;
/// Timeout for the leadership transfer when a leader shuts down.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long all servers must have supported a higher cluster version before the upgrade becomes final by itself.
pub const FINALIZE_DELAY: Duration = Duration::from_secs(24 * 3600);

/// Function that applies an entry to the state.
pub type Apply = fn(&mut State, u64, &floe_state::Entry) -> floe_state::Applied;

/// Whether the server bootstraps a cluster or joins one. Ignored if the server already has a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// Creates a new cluster with the given voters, which must include this server. All of them must be started with the same set.
    Bootstrap {
        /// The initial voters and their addresses.
        voters: BTreeMap<ServerId, ServerAddress>,
    },
    /// Waits to be added to an existing cluster.
    Join,
}

/// Server configuration.
#[derive(Clone)]
pub struct Config {
    /// The server's ID, derived from its key pair. Stored in the log on first start; another server's log is rejected.
    pub id: ServerId,
    /// The data directory, already locked by the agent.
    pub data: DataDir,
    /// The server's display name and RPC address.
    pub address: ServerAddress,
    /// Whether to bootstrap or join a cluster.
    pub start: Start,
    /// Intervals and timeouts.
    pub timings: Timings,
    /// Entries between snapshots; [`SNAPSHOT_ENTRIES`] except in tests.
    pub snapshot_entries: u64,
    /// Entries retained behind a snapshot; [`LOG_ENTRIES_KEPT`] except in tests. Must be at least `snapshot_entries`.
    pub log_entries_kept: u64,
    /// Snapshot bytes per RPC; [`SNAPSHOT_CHUNK_BYTES`] except in tests. At least one.
    pub snapshot_chunk_bytes: usize,
    /// Entries between state digest comparisons; [`DIGEST_CHECK_INTERVAL`] except in tests. Must be the same on all servers.
    pub digest_check_interval: u64,
    /// Highest cluster version that this server supports; [`CLUSTER_VERSION`] unless a test simulates an older server.
    pub supported_version: u32,
    /// [`FINALIZE_DELAY`] except in tests.
    pub finalize_delay: Duration,
    /// Applies an entry to the state; [`State::apply`] unless a test simulates a faulty server.
    pub apply: Apply,
    /// Transport for RPCs between servers.
    pub transport: Arc<dyn Transport>,
    /// Source of the current time.
    pub clock: Arc<dyn Clock>,
    /// Source of random numbers.
    pub entropy: Arc<dyn Entropy>,
}

impl Config {
    /// Configuration for a single-server cluster that uses the system clock.
    pub fn single(id: ServerId, data: DataDir, address: ServerAddress) -> Self {
        Self {
            data,
            start: Start::Bootstrap { voters: BTreeMap::from([(id.clone(), address.clone())]) },
            id,
            address,
            timings: Timings::default(),
            snapshot_entries: SNAPSHOT_ENTRIES,
            log_entries_kept: LOG_ENTRIES_KEPT,
            snapshot_chunk_bytes: SNAPSHOT_CHUNK_BYTES,
            digest_check_interval: DIGEST_CHECK_INTERVAL,
            supported_version: CLUSTER_VERSION,
            finalize_delay: FINALIZE_DELAY,
            apply: State::apply,
            transport: Arc::new(NoTransport),
            clock: Arc::new(SystemClock),
            entropy: Arc::new(OsEntropy),
        }
    }

    /// Rejects inconsistent settings.
    fn validate(&self) -> Result<(), OpenError> {
        self.timings.validate()?;
        if self.log_entries_kept < self.snapshot_entries {
            let text = format!(
                "{} entries are kept behind a snapshot, but at least the {} between two snapshots are needed",
                self.log_entries_kept, self.snapshot_entries
            );
            return Err(OpenError::Config(text));
        }
        Ok(())
    }

    /// The initial voters, if this server bootstraps a cluster.
    pub(crate) fn initial_voters(&self) -> Result<Option<&BTreeMap<ServerId, ServerAddress>>, OpenError> {
        match &self.start {
            Start::Join => Ok(None),
            Start::Bootstrap { voters } if voters.contains_key(&self.id) => Ok(Some(voters)),
            Start::Bootstrap { .. } => {
                let text =
                    format!("this server ({}) is not among the initial voters; add it to them, or join an existing cluster", self.id);
                Err(OpenError::Config(text))
            }
        }
    }

    pub(crate) fn openraft_config(&self) -> Result<openraft::Config, OpenError> {
        self.validate()?;
        let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let timings = &self.timings;
        let config = openraft::Config {
            cluster_name: "floe".to_owned(),
            heartbeat_interval: ms(timings.heartbeat),
            election_timeout_min: ms(timings.election_min),
            election_timeout_max: ms(timings.election_max),
            // A leader that can send but not receive would suppress elections forever. After losing its quorum, a leader therefore pauses
            // its heartbeats long enough for the other servers to hold an election.
            quorum_loss_probe_interval: Some(ms(timings.contact_timeout())),
            enable_pre_vote: Some(true),
            // Make a restarted leader win a new election. Before a crash it may have replicated entries that never reached its own disk. If
            // it resumed in the same term, it would create different entries with the same log IDs. The election costs only one more vote
            // write.
            enable_leader_restore: Some(false),
            // `crate::compaction` decides both.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // Retry often enough that a returning server catches up within a second.
            backoff: Some("50ms 100ms 200ms ..500ms".to_owned()),
            ..openraft::Config::default()
        };
        config.validate().map_err(|e| OpenError::Config(e.to_string()))
    }
}
