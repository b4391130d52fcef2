//! Templates, proxies and external services.

mod events;
mod programs;
mod proxies;
mod slow;
mod templates;
mod vault;
