//! The integration tests of floe-state, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod support;

mod acl;
mod apply;
mod archive;
mod auth;
mod ca_rotation;
mod encode;
mod host_volumes;
mod index;
mod keyring;
mod regions;
mod replay;
mod replication;
mod requests;
mod restore;
mod scaling;
mod services;
mod succession;
mod tenancy;
mod tokens;
mod variables;
