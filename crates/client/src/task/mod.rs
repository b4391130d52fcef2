//! One task of an allocation: the draft of its spec, its credentials and files, and its process. The steps and the runner build on these.

pub(crate) mod config;
pub(crate) mod confinement;
pub(crate) mod credentials;
pub(crate) mod dirs;
pub(crate) mod error;
pub(crate) mod permit;
pub(crate) mod process;
pub(crate) mod progress;
pub(crate) mod render;
pub(crate) mod spec;
