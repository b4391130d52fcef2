//! Templates, proxies and external services.

mod programs;
mod proxies;
mod slow;
mod templates;
