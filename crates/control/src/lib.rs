//! The leader's control loops, as pure state machines.
//!
//! Each component takes events and the current time, and returns actions. The leader owns one of each, feeds it the effects of applied
//! entries and clock ticks, and executes the actions. Nothing here blocks, reads a clock or uses the network, so tests can simulate a day
//! of leadership in milliseconds.
//!
//! | component | input | output |
//! |---|---|---|
//! | [`broker::Broker`] | evaluations, acks, nacks, time | the next evaluation for a worker, one per job at a time |
//! | [`blocked::Blocked`] | blocked evaluations, capacity changes | evaluations to retry |
//! | [`heartbeat::Heartbeats`] | heartbeats, time | nodes that missed their deadline |
//! | [`absence`] | heartbeat deadlines, state, time | nodes that are disconnected or down |
//! | [`stall::StallAwareClock`] | monotonic time | elapsed time, excluding periods in which the leader process was stalled |
//! | [`clock::ClockWatch`] | state, wall and monotonic time | wall-clock jumps that require adjusting stored timers |
//! | [`deadline::expired`] | state, time | deployments past their progress deadline |
//! | [`multiregion::Rollout`] | state, the other regions' progress | when to start, unblock or fail a multiregion deployment |
//! | [`releases`] | state, requests, time | the jobs to submit or stop next, and how a release ends |
//! | [`drain::steps`] | state, time | allocations to migrate next, and completed drains |
//! | [`rolling::UpdateSlots`] | allocations waiting to apply a change, time | the allocations that may apply it now |
//! | [`autoscaler::Autoscaler`] | state, check results, time | policies to evaluate, new group counts |
//! | [`floating_ip::Failover`] | ingress node health, the floating IP's current holder, time | its next holder |
//! | [`periodic::Launcher`] | periodic jobs, time | the launches that are due |
//! | [`child_queue::ChildQueues`] | blocked evaluations of child jobs | the oldest evaluation of each queue, to retry |
//! | [`garbage::collect`] | state, time | terminal objects old enough to delete, and failed allocations to retain |
//! | [`autopilot::Autopilot`] | server statistics, time | server health, promotions, dead server removals |
//! | [`rotation::pending`] | state, the servers | agents that have not completed the current CA rotation step |
//! | [`keyring::steps`] | state, the leader's usable keys, time | root keys to create, publish, wrap or remove; data to re-encrypt |
//! | [`bootstrap::WaitingServer`] | peer responses before a cluster exists | which initial server to vote for, and when to bootstrap |
//! | [`spread::due`] | state, time | the instances that move away from their site's others |
//! | [`network_policy`] | state | who may connect to whom; the connections that nodes refuse |
//! | [`survival::loss`] | state, a node | what the loss of that node would cost |
//! | [`snapshots::Schedule`] | backup names, time | when the next backup is due, and which backups to prune |
//! | [`volumes`] | volume operations, node responses, backups, time | the next step of each operation; due and expired backups |
#![forbid(unsafe_code)]

pub mod absence;
pub mod apps;
pub mod autopilot;
pub mod autoscaler;
pub mod blocked;
pub mod bootstrap;
pub mod broker;
pub mod child_gc;
pub mod child_queue;
#[cfg(test)]
mod children_tests;
pub mod clock;
pub mod cron;
pub mod databases;
pub mod deadline;
pub mod declarations;
pub mod declared_objects;
pub mod drain;
pub mod evidence;
pub mod floating_ip;
pub mod garbage;
pub mod heartbeat;
pub mod keyring;
pub mod multiregion;
pub mod network_policy;
pub mod periodic;
mod release_gc;
pub mod releases;
pub mod rolling;
pub mod rotation;
pub mod snapshots;
pub mod spread;
pub mod stall;
pub mod survival;
pub mod traffic;
pub mod volumes;
mod what_if;

pub use autopilot::Autopilot;
pub use autoscaler::Autoscaler;
pub use blocked::Blocked;
pub use broker::{Broker, Delivery};
pub use heartbeat::Heartbeats;
pub use rolling::UpdateSlots;
