//! Raft consensus: proposals, reads and leadership. This is the only crate that depends on openraft, and only `raft_types` spells out its
//! types. A *view* is a read-only copy of the state that this server has applied so far.
//!
//! ```text
//! propose(Command) on the leader:     add timestamp and random seed -> openraft -> log (append, one fdatasync per batch)
//!                                     -> quorum -> apply -> publish view and events -> result
//! propose(Command) on another server: forward to the leader -> wait until applied locally -> result
//! ```
//!
//! | module | contents |
//! |---|---|
//! | [`consensus`] | [`Consensus`]: open, propose, read, watch, shut down; leader lookup |
//! | [`membership`] | adding, promoting, demoting and removing servers; leadership transfer |
//! | [`config`], [`timings`] | [`Config`], limits, and timing validation |
//! | [`error`] | errors returned to callers |
//! | [`executor`] | task spawning and blocking work, on tokio or in a simulation |
//! | [`stamp`] | each entry's timestamp and random seed, from a [`Clock`] and an [`Entropy`] source that a simulation replaces |
//! | [`divergence`] | detection of state divergence between servers, by comparing state digests |
//! | [`publish`] | views and events for watchers |
//! | [`leadership`] | leadership tracking |
//! | `leader_probe` | early detection of an exited leader process |
//! | `candidacies` | which of two simultaneous candidates starts that election |
//! | [`status`] | data for `/v1/status` and metrics |
//! | [`network`] | [`Transport`] and the RPCs between servers |
//! | [`recover`](mod@recover) | recovery from permanent loss of quorum |
//! | [`server_id`], [`cluster_id`] | server and cluster identity |
//! | `coalesce` | sharing one request among concurrent callers |
//! | `log`, `machine`, `codec` | openraft adapters for the log and state machine, and their encoding |
//! | `encoded_command` | commands in serialized form |
//!
//! Background tasks:
//!
//! | task | input | output |
//! |---|---|---|
//! | openraft's core, ticker, state machine worker, and one task per peer | proposals, RPCs, log callbacks, time | appends, applies, RPCs |
//! | `leadership::track` | openraft's metrics, time | publishes [`Leadership`]; updates peer addresses; pauses replication after quorum loss; detects that openraft stopped |
//! | `leader_probe::watch` | time; probes of a leader that missed heartbeats | starts an election before the leader's lease expires |
//! | `consensus::maintenance` | leadership, membership, unreported state digests | raises the cluster version; updates this server's address in the membership; proposes digest reports |
//! | `raft-log-writer` (a thread, in `floe-store`) | appends | fdatasyncs, callbacks |
//!
//! Invariants:
//! - A proposal returns once its entry is durable on a quorum, applied locally and visible in the view.
//! - A command is appended at most once, no matter how often or where it is forwarded.
//! - An entry that cannot be decoded or applied stops the server. No later entry is applied, and no view shows its effects.
//! - A server whose state differs from the majority's stops applying entries.
//! - A command is written only when every member supports it.
//! - Joint configurations are never used: each change is one entry that adds or removes at most one voter.
//! - An RPC from another cluster, for another server, or to a voter that lost its log has no effect.
//! - No async worker blocks on disk I/O: the log has its own thread, and old entries and snapshots are read on blocking threads.
//! - Every wait is bounded by a deadline or by server shutdown.
#![forbid(unsafe_code)]

mod candidacies;
pub mod cluster_id;
mod coalesce;
mod codec;
pub mod compaction;
pub mod config;
mod consensus;
pub mod divergence;
mod encoded_command;
pub mod error;
pub mod executor;
mod leader_probe;
pub mod leadership;
mod log;
mod machine;
pub mod membership;
pub mod network;
mod parallel;
pub mod publish;
mod raft_call;
mod raft_types;
pub mod recover;
pub mod server_id;
pub mod stamp;
pub mod status;
mod stop;
pub mod timings;
mod watchers;

#[cfg(test)]
mod tests;

pub use cluster_id::ClusterId;
pub use config::{Config, Start};
pub use consensus::{Consensus, Proposed};
pub use divergence::Divergence;
pub use error::{OpenError, ProposeError, ReadError, StopReason, TooOld};
pub use floe_store::{DataDir, DataDirError, Position};
pub use leadership::Leadership;
pub use membership::{ChangeError, Member};
pub use network::{Delivery, HandleError, NoTransport, Rpc, Transport, TransportError};
pub use publish::{Event, EventError, Events};
pub use recover::{LogSummary, RecoverError, recover};
pub use server_id::{Server, ServerAddress, ServerId};
pub use stamp::{Clock, Entropy, OsEntropy, SystemClock};
pub use status::{Peer, Status};
pub use timings::Timings;
pub use watchers::Subscription;

#[doc(hidden)]
pub use floe_store::fault_injection;

/// Whether this build can enable the deliberate bugs that test the simulation's checks. Must be false in every build but floe-sim's.
pub const INJECTED_BUGS: bool = floe_store::fault_injection::ENABLED;
