//! Runtime behaviour of accepted jobs: task environment, restarts, services and `job run` output.

mod environment;
mod restarts;
mod services;
mod submissions;
