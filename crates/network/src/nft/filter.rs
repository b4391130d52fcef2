//! The table that filters connections: fixed chains, one chain for each zone, and the sets that they read.
//!
//! It judges every packet that a caller sends, not only the first. A connection that began while the table was missing therefore ends.

mod rules;
mod sets;

pub(crate) use rules::{Shape, add_zone, create, delete_zone};
pub(crate) use sets::{Entry, OUTSIDE, SEEN, change, entries, parse_seen};
