//! The integration tests of floe-scheduler, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod support;

mod batch;
mod clock;
mod convergence;
mod csi;
mod dependencies;
mod devices;
mod disconnect;
mod drain;
mod evidence;
mod failed_updates;
mod failover;
mod golden;
mod large_jobs;
mod multiregion;
mod node_problems;
mod node_scaling;
mod preemption;
mod preview;
mod problems;
mod properties;
mod registrations;
mod releases;
mod rolling;
mod rollouts;
mod survival;
mod system_updates;
mod unblock;
mod uploads;
mod volumes;
