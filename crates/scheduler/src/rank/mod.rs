//! Scores feasible nodes.

pub(crate) mod score;
pub(crate) mod spread;
pub(crate) mod tally;
