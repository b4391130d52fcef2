//! The cluster's certificate authorities (CAs): which one signs, which are trusted, and the progress of a rotation.
//!
//! | step | signing CA | trusted CAs | ends when every server and every live node |
//! |---|---|---|---|
//! | (none) | current | current | |
//! | [`RotationStep::Trust`] | current | both | trusts both |
//! | [`RotationStep::Renew`] | next | both | has a certificate from the next CA |
//!
//! The next CA then becomes the current one. Only certificates, which are public, are stored here; private keys are transferred between
//! servers.

use floe_model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The current CA and any rotation in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaState {
    /// The index of the last step change, which identifies the current rotation step. An agent ignores CA state from an earlier round than
    /// the one it has.
    pub round: u64,
    /// The current CA's certificate, in DER.
    pub present: Vec<u8>,
    /// The rotation in progress, if any.
    pub rotation: Option<Rotation>,
}

/// A CA rotation in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The next CA's certificate, in DER.
    pub next: Vec<u8>,
    /// The current step.
    pub step: RotationStep,
    /// The start time.
    pub begun: Timestamp,
    /// The IDs of the agents that have completed the current step.
    pub done: BTreeSet<String>,
}

/// The action that every agent must complete in a rotation step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RotationStep {
    /// Trust the next CA in addition to the current one.
    Trust,
    /// Obtain a certificate from the next CA.
    Renew,
}

impl CaState {
    /// The trusted CA certificates, the signing CA first.
    pub fn trusted(&self) -> Vec<&[u8]> {
        match &self.rotation {
            None => vec![&self.present],
            Some(rotation) => match rotation.step {
                RotationStep::Trust => vec![&self.present, &rotation.next],
                RotationStep::Renew => vec![&rotation.next, &self.present],
            },
        }
    }
}
