//! Accepted jobs behave as written.

mod environment;
mod restarts;
mod services;
mod submissions;
