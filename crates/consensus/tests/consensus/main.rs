//! Integration tests for single servers and for clusters on an in-process network.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, clippy::print_stdout)]

mod cluster;
mod disk;
mod divergence;
mod kill;
mod leader_probe;
mod members;
mod partitions;
mod recover;
mod restore;
mod single;
mod snapshots;
mod support;
mod versions;
