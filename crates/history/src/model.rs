//! Sequential specifications.

use std::hash::Hash;

/// The sequential specification of an object.
pub trait Model {
    /// The object's state.
    type State: Clone + Eq + Hash;
    /// An operation's input.
    type Input;
    /// An operation's output.
    type Output;

    /// The initial state.
    fn initial(&self) -> Self::State;

    /// Returns the state after an operation, or `None` if `output` is not what the object would return. An unknown output matches anything,
    /// so the result must then be `Some`.
    fn step(&self, state: &Self::State, input: &Self::Input, output: Option<&Self::Output>) -> Option<Self::State>;

    /// Whether the operation may change the state. Read-only operations without a response carry no information and are ignored.
    fn may_change(&self, input: &Self::Input) -> bool;
}
