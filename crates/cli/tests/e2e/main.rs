//! End-to-end tests: real agents, containers and networks, seen from outside.
//!
//! Every test gets a [`world`] of its own: a network namespace and a mount namespace that play a machine, a folder, and names that
//! nobody else uses. So tests run side by side, and the machine stays as it was; after each test that is checked, inside and outside.
//!
//! | module | holds |
//! |---|---|
//! | [`world`] | the machine that a test plays on, and the search for what was left behind |
//! | [`agent`], [`command`] | agents and commands as processes |
//! | [`http`], [`api`] | requests down to the byte, and what tests ask of an agent |
//! | [`job`] | jobs in few words |
//! | [`load`] | writers that know what was acknowledged |
//! | [`outsider`] | what answers in place of services outside of the cluster |
//! | [`traffic`] | requests to what jobs serve |
//! | the others | scenarios, one module a subject |
//!
//! Nothing sleeps to let something happen: tests wait for it, by blocking queries or by looking again, until a deadline.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, clippy::print_stderr)]

mod agent;
mod api;
mod command;
mod http;
mod job;
mod load;
mod outsider;
mod traffic;
mod world;

mod access;
mod addresses;
mod artifacts;
mod backup;
mod bad_images;
mod bad_input;
mod blocked;
mod bootstrap;
mod checks;
mod child_jobs;
mod cluster;
mod cluster_flake;
mod commands;
mod containers;
mod conventions;
mod cores;
mod crash;
mod csi;
mod debugging;
mod dev;
mod devices;
mod disks;
mod docker_config;
mod drain;
mod drivers;
mod durability;
mod exec;
mod files;
mod folders;
mod following;
mod full_disk;
mod generations;
mod grow;
mod histories;
mod host_programs;
mod host_secrets;
mod host_volumes;
mod hostile_images;
mod https;
mod images;
mod import;
mod integrations;
mod inventory;
mod isolation;
mod job_behavior;
mod keyring;
mod lifecycle;
mod liveness;
mod logs;
mod node_network;
mod node_scaling;
mod nodes;
mod nomad_files;
mod operations;
mod outside_values;
mod packages;
mod plan;
mod points;
mod ports;
mod races;
mod reconcile;
mod recover;
mod reload;
mod restart;
mod rolling;
mod rollouts;
mod rotation;
mod saved_files;
mod scaling;
mod scheduling;
mod secrets;
mod services;
mod stack;
mod storage;
mod supervised;
mod tasks;
mod teams;
mod templates;
mod up;
mod updates;
mod usage;
mod variables;
mod volumes;
mod wasm_services;
mod wire;
mod workload_identity;
