//! Single sign-on: fetches an identity provider's keys, verifies its JWTs, and turns their claims into permissions.

pub(crate) mod binding;
pub(crate) mod jwt;
pub(crate) mod provider;
pub(crate) mod redemption;
mod signatures;
