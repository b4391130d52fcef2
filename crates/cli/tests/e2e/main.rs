//! Black-box end-to-end tests with real agents, containers and networks.
//!
//! Each test runs in its own [`world`]: a network namespace and a mount namespace that simulate a machine, plus a directory and unique
//! names. Tests therefore run in parallel and leave the machine unchanged, which is verified both inside the world and on the machine
//! itself.
//!
//! | module | contents |
//! |---|---|
//! | [`world`] | the simulated machine, and leak detection |
//! | [`agent`], [`command`] | agent and CLI processes |
//! | [`http`], [`api`] | raw HTTP requests, and the tests' API client |
//! | [`job`] | job builders |
//! | [`load`] | background writers that track acknowledged writes |
//! | [`stub_server`] | stubs for external services |
//! | [`traffic`] | requests to the services that jobs run |
//! | the others | test scenarios, one module per topic |
//!
//! Tests do not sleep to let something happen: they wait with blocking queries or by polling, up to a deadline.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, clippy::print_stderr)]

mod agent;
mod api;
mod command;
mod http;
mod job;
mod load;
mod sshd;
mod stub_server;
mod traffic;
mod world;

mod access;
mod addresses;
mod app_sequences;
mod apps;
mod artifacts;
mod backup;
mod backup_block;
mod bad_images;
mod bad_input;
mod blocked;
mod bootstrap;
mod certificate_expiry;
mod checks;
mod child_jobs;
mod closed_apps;
mod cluster;
mod cluster_add;
mod cluster_flake;
mod cluster_jobs;
mod cluster_objects;
mod combinations;
mod commands;
mod compose;
mod containers;
mod contexts;
mod conventions;
mod cores;
mod crash;
mod csi;
mod data_dirs;
mod databases;
mod debugging;
mod deploy;
mod dev;
mod devices;
mod disks;
mod docker_config;
mod drain;
mod drivers;
mod durability;
mod dynamic_templates;
mod evidence;
mod exec;
mod exec_endings;
mod files;
mod full_disk;
mod generations;
mod grow;
mod histories;
mod host_programs;
mod host_secrets;
mod host_volumes;
mod hostile_images;
mod http_api;
mod https;
#[cfg(target_arch = "x86_64")]
mod image_expectations;
mod image_push;
mod image_volumes;
mod images;
mod import;
mod integrations;
mod inventory;
mod isolation;
mod job_behavior;
mod job_logs;
mod job_warnings;
mod keyring;
mod lifecycle;
mod liveness;
mod logs;
mod messages;
mod network_volumes;
mod nix_jobs;
mod nix_modules;
mod node_memory;
mod node_network;
mod node_scaling;
mod nodes;
mod nomad_files;
mod nomad_output;
mod nomad_tools;
mod notifications;
mod operations;
mod packages;
mod panics;
mod plan;
mod plan_effects;
mod points;
mod ports;
mod pulls;
mod races;
mod reconcile;
mod recover;
mod refusals;
mod regions;
mod release;
mod released_scripts;
mod reload;
mod restart;
mod rolling;
mod rollouts;
mod rotation;
mod saved_files;
mod scaling;
mod scheduling;
mod secret_keys;
mod secrets;
mod services;
mod signing_algorithm;
mod stack;
mod storage;
mod survival;
mod systemd;
mod tasks;
mod teams;
mod templates;
mod total_loss;
mod up;
mod updates;
mod uploads;
mod usage;
mod usage_history;
mod variables;
mod vault_consul;
mod volume_backups;
mod volume_faults;
mod volume_identity;
mod volume_moves;
mod volume_sequences;
mod volume_stores;
mod volume_writers;
mod volumes;
mod wasm_services;
mod workload_identity;
