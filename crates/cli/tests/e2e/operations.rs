//! Recovery advice, connection limits and development defaults.

mod connections;
mod dev_variables;
mod elections;
mod recovery;
