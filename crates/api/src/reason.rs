//! Machine-readable reasons for failed requests. Unlike error messages, they are stable.

use std::fmt;

/// The response header that carries a [`Reason`].
pub const REASON_HEADER: &str = "x-floe-reason";

/// A failure that a client can handle programmatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The write may have been applied, or may still be. Check before retrying, unless it has an idempotency token.
    InDoubt,
    /// Some servers do not support this write yet. It was not applied.
    AheadOfCluster,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Reason; 2] = [Reason::InDoubt, Reason::AheadOfCluster];

    /// The header value.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::InDoubt => "in-doubt",
            Reason::AheadOfCluster => "ahead-of-cluster",
        }
    }

    /// Parses a header value. Returns `None` for reasons unknown to this build.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.as_str() == text)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
