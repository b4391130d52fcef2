//! Tests of every implemented HTTP route, from an API client's point of view.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, unreachable_pub)]

mod access;
mod agent;
mod audit;
mod auth;
mod blocking;
mod browser;
mod client;
mod events;
mod forwarding;
mod identity;
mod keyring;
mod lists;
mod locks;
mod login;
mod namespaces;
mod nomad_clients;
mod objects;
mod parsed_jobs;
mod plan;
mod problems;
mod reachability;
mod regions;
mod revocation;
mod rollouts;
mod route_table;
mod search;
mod snapshot;
mod tenancy;
mod values;
mod variables;
mod volumes;
mod wire;
mod world;
mod writes;
