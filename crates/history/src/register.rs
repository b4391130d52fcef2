//! A register with read, write and compare-and-swap.

use crate::Model;
use std::{hash::Hash, marker::PhantomData};

/// A register operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RegisterInput<V> {
    /// Read the value.
    Read,
    /// Write a value; `None` clears the register.
    Write(Option<V>),
    /// Set the value to `new` if it equals `expected`.
    Swap {
        /// The expected value.
        expected: Option<V>,
        /// The new value.
        new: Option<V>,
    },
}

/// The result of a register operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RegisterOutput<V> {
    /// The value that was read.
    Read(Option<V>),
    /// The write succeeded.
    Written,
    /// Whether the swap succeeded.
    Swapped(bool),
}

/// An initially empty register. Use a unique value for each write, or the checker cannot tell writes apart.
#[derive(Clone, Copy, Debug)]
pub struct Register<V>(PhantomData<V>);

impl<V> Default for Register<V> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<V: Clone + Eq + Hash> Model for Register<V> {
    type State = Option<V>;
    type Input = RegisterInput<V>;
    type Output = RegisterOutput<V>;

    fn initial(&self) -> Option<V> {
        None
    }

    fn step(&self, state: &Option<V>, input: &RegisterInput<V>, output: Option<&RegisterOutput<V>>) -> Option<Option<V>> {
        let (model_output, after) = match input {
            RegisterInput::Read => (RegisterOutput::Read(state.clone()), state.clone()),
            RegisterInput::Write(value) => (RegisterOutput::Written, value.clone()),
            RegisterInput::Swap { expected, new } if state == expected => (RegisterOutput::Swapped(true), new.clone()),
            RegisterInput::Swap { .. } => (RegisterOutput::Swapped(false), state.clone()),
        };
        output.is_none_or(|output| *output == model_output).then_some(after)
    }

    fn may_change(&self, input: &RegisterInput<V>) -> bool {
        !matches!(input, RegisterInput::Read)
    }
}
