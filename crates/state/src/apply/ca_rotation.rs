//! Applies the steps of a CA rotation.

use super::writer::Writer;
use crate::{
    ca::{CaState, Rotation, RotationStep},
    command::{Outcome, Refusal},
};
use std::sync::Arc;

impl Writer<'_> {
    pub(super) fn begin_rotation(&mut self, current: &[u8], next: &[u8]) -> Result<Outcome, Refusal> {
        if let Some(ca) = &self.state.authorities {
            if ca.rotation.is_some() {
                return Err(Refusal::RotationUnderWay);
            }
            if ca.present != current {
                return Err(Refusal::OtherAuthority);
            }
        }
        let rotation = Rotation { next: next.to_vec(), step: RotationStep::Trust, begun: self.now, done: Default::default() };
        self.put_ca_state(current.to_vec(), Some(rotation));
        Ok(Outcome::Done)
    }

    /// Records that an agent has completed the current step. Reports for an earlier step are refused.
    pub(super) fn ack_rotation_step(&mut self, round: u64, id: &str) -> Result<Outcome, Refusal> {
        let mut ca = self.rotation_at(round)?;
        let is_new = ca.rotation.as_mut().is_some_and(|rotation| rotation.done.insert(id.to_owned()));
        if is_new {
            self.state.authorities = Some(Arc::new(ca));
        }
        Ok(Outcome::Done)
    }

    pub(super) fn advance_rotation(&mut self, round: u64) -> Result<Outcome, Refusal> {
        let CaState { present, rotation, .. } = self.rotation_at(round)?;
        match rotation {
            Some(rotation) if rotation.step == RotationStep::Trust => {
                let next = Rotation { step: RotationStep::Renew, done: Default::default(), ..rotation };
                self.put_ca_state(present, Some(next));
            }
            Some(rotation) => self.put_ca_state(rotation.next, None),
            None => {}
        }
        Ok(Outcome::Done)
    }

    /// Cancels a rotation that is still in its first step, when the next CA has not issued any certificates.
    pub(super) fn cancel_rotation(&mut self, round: u64) -> Result<Outcome, Refusal> {
        let CaState { present, rotation, .. } = self.rotation_at(round)?;
        if rotation.is_some_and(|rotation| rotation.step == RotationStep::Renew) {
            return Err(Refusal::RotationTooFar);
        }
        self.put_ca_state(present, None);
        Ok(Outcome::Done)
    }

    /// The CA state, if a rotation is in progress and still at the step that `round` identifies.
    fn rotation_at(&self, round: u64) -> Result<CaState, Refusal> {
        let ca = self.state.authorities.as_ref().filter(|ca| ca.rotation.is_some() && ca.round == round);
        ca.map(|ca| CaState::clone(ca)).ok_or(Refusal::NoSuchRotation)
    }

    fn put_ca_state(&mut self, present: Vec<u8>, rotation: Option<Rotation>) {
        let ca = CaState { round: self.index, present, rotation };
        self.remove_untrusted_cas(&ca);
        self.state.authorities = Some(Arc::new(ca));
    }
}
