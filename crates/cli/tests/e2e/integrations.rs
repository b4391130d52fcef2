//! Templates, proxies and external services.

mod alerts;
mod catalog;
mod events;
mod login;
mod operator;
pub(crate) mod programs;
mod proxies;
mod slow;
mod templates;
mod vault;
