//! Container Device Interface (CDI) support, versions 0.3.0 to 1.1.0. Parses the specifications that vendor tools generate and computes the
//! container edits that each device needs.
//!
//! ```text
//! spec files, by directory  --parse-->  Specification  --Registry::new-->  devices with their edits, plus a list of problems
//! ```
//!
//! This crate does no I/O. Invalid files and devices that need unsupported features are reported and skipped, so that one vendor's bad
//! specification cannot disable the node's other devices.
#![forbid(unsafe_code)]

mod edits;
mod registry;
mod specification;
mod validate;

pub use edits::{DeviceNode, Edits, Hook, Mount, NodeType};
pub use registry::{Device, Kind, MAX_DEVICES, Registry, SpecDir};
pub use specification::{Format, MAX_FILE_BYTES, MAX_LIST_LEN, MAX_TEXT_BYTES, Specification, parse};
