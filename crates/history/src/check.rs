//! The search for a linearization.

use crate::{Completion, History, Model, Operation};
use std::{
    collections::{BTreeMap, HashSet},
    fmt,
};

type OperationOf<M> = Operation<<M as Model>::Input, <M as Model>::Output>;

/// The default step limit of a search, which takes a few seconds to reach.
pub const DEFAULT_STEPS: u64 = 20_000_000;

/// The result of a search. Operations are identified by their index in the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A valid linearization. It omits operations without a response that need not have taken effect.
    Linearizable(Vec<usize>),
    /// No linearization exists.
    Violation(Violation),
    /// The step limit was reached without a result. Shorten the history, or split it by key.
    GaveUp,
}

/// Details of a history that is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The longest partial linearization found.
    pub order: Vec<usize>,
    /// The operation that returned before any linearization could include it.
    pub stuck: usize,
}

impl Violation {
    /// Formats the violation, given the operations that were passed to [`check`].
    pub fn describe<I: fmt::Debug, O: fmt::Debug>(&self, operations: &[&Operation<I, O>]) -> String {
        const TAIL: usize = 8;
        let describe = |n: &usize| operations.get(*n).map_or_else(|| format!("operation {n}"), |o| describe_operation(o));
        let shown: Vec<String> = self.order.iter().rev().take(TAIL).rev().map(describe).collect();
        let hidden = self.order.len().saturating_sub(TAIL);
        format!("after {hidden} operations and then\n  {}\nnothing explains\n  {}", shown.join("\n  "), describe(&self.stuck))
    }
}

fn describe_operation<I: fmt::Debug, O: fmt::Debug>(o: &Operation<I, O>) -> String {
    let (client, called, input) = (o.client, o.called, &o.input);
    match &o.completion {
        Completion::Unknown => format!("client {client} [{called}..]: {input:?} -> nobody knows"),
        Completion::Returned { at, output } => format!("client {client} [{called}..{at}]: {input:?} -> {output:?}"),
    }
}

/// Searches for an order in which the model produces the observed outputs, with each operation between its call and its response.
pub fn check<M: Model>(model: &M, operations: &[&OperationOf<M>], steps: u64) -> Verdict {
    Search::new(model, operations).run(steps)
}

/// Runs [`check`] for each key separately, which suffices when operations on different keys are independent.
///
/// # Errors
/// Describes the first key whose history is not linearizable or exceeds the step limit.
pub fn check_each<M, K>(model: &M, history: &History<(K, M::Input), M::Output>, steps: u64) -> Result<(), String>
where
    M: Model,
    M::Input: Clone + fmt::Debug,
    M::Output: Clone + fmt::Debug,
    K: Ord + fmt::Debug,
{
    let mut keys: BTreeMap<&K, Vec<OperationOf<M>>> = BTreeMap::new();
    for operation in history.operations() {
        let (key, input) = &operation.input;
        let unkeyed = Operation {
            client: operation.client,
            input: input.clone(),
            called: operation.called,
            completion: operation.completion.clone(),
        };
        keys.entry(key).or_default().push(unkeyed);
    }
    for (key, operations) in keys {
        let operations: Vec<_> = operations.iter().collect();
        match check(model, &operations, steps) {
            Verdict::Linearizable(_) => {}
            Verdict::Violation(violation) => return Err(format!("{key:?} is not linearizable: {}", violation.describe(&operations))),
            Verdict::GaveUp => return Err(format!("{key:?}: {} operations are too many to tell in {steps} steps", operations.len())),
        }
    }
    Ok(())
}

/// A doubly linked list of call and return events. The search unlinks operations as it advances, and relinks them when it backtracks.
struct Events {
    /// The kind of each event. The first entry is the sentinel head.
    kinds: Vec<EventKind>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// The positions of each operation's call and return. An operation without a response has only a call.
    positions: Vec<(usize, Option<usize>)>,
}

#[derive(Clone, Copy)]
enum EventKind {
    Head,
    Call(usize),
    Return,
}

const HEAD: usize = 0;

impl Events {
    fn new<I, O>(operations: &[&Operation<I, O>], is_relevant: impl Fn(&Operation<I, O>) -> bool) -> Self {
        let mut sorted: Vec<(u64, bool, usize)> = Vec::new();
        for (n, operation) in operations.iter().enumerate().filter(|(_, o)| is_relevant(o)) {
            sorted.push((operation.called, false, n));
            if let Completion::Returned { at, .. } = operation.completion {
                sorted.push((at, true, n));
            }
        }
        // On equal timestamps the call sorts first, so the operations overlap, which is more permissive.
        sorted.sort_unstable();
        let mut events = Self {
            kinds: vec![EventKind::Head],
            next: (1..=sorted.len()).chain([HEAD]).collect(),
            previous: [sorted.len()].into_iter().chain(0..sorted.len()).collect(),
            positions: vec![(HEAD, None); operations.len()],
        };
        for (position, (_, is_return, n)) in (1..).zip(sorted) {
            events.kinds.push(if is_return { EventKind::Return } else { EventKind::Call(n) });
            let Some(positions) = events.positions.get_mut(n) else { continue };
            *positions = if is_return { (positions.0, Some(position)) } else { (position, None) };
        }
        events
    }

    fn after(&self, position: usize) -> usize {
        self.next.get(position).copied().unwrap_or(HEAD)
    }

    fn link(&mut self, before: usize, after: usize) {
        if let Some(next) = self.next.get_mut(before) {
            *next = after;
        }
        if let Some(previous) = self.previous.get_mut(after) {
            *previous = before;
        }
    }

    fn neighbors(&self, position: usize) -> (usize, usize) {
        (self.previous.get(position).copied().unwrap_or(HEAD), self.after(position))
    }

    fn positions_of(&self, operation: usize) -> (usize, Option<usize>) {
        self.positions.get(operation).copied().unwrap_or((HEAD, None))
    }

    fn unlink(&mut self, operation: usize) {
        let (call, response) = self.positions_of(operation);
        for position in [Some(call), response].into_iter().flatten() {
            let (before, after) = self.neighbors(position);
            self.link(before, after);
        }
    }

    /// Undoes the most recent [`Events::unlink`] that is still in effect.
    fn relink(&mut self, operation: usize) {
        let (call, response) = self.positions_of(operation);
        for position in [response, Some(call)].into_iter().flatten() {
            let (before, after) = self.neighbors(position);
            self.link(before, position);
            self.link(position, after);
        }
    }
}

/// A bit set of the linearized operations.
#[derive(Clone, PartialEq, Eq, Hash)]
struct BitSet(Box<[u64]>);

impl BitSet {
    fn flip(&mut self, n: usize) {
        if let Some(word) = self.0.get_mut(n / 64) {
            *word ^= 1 << (n % 64);
        }
    }
}

/// The class of operations that the search is currently trying. Completed operations come first, because most operations without a response
/// never took effect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Completed,
    Unknown,
}

struct Search<'a, M: Model> {
    model: &'a M,
    operations: &'a [&'a OperationOf<M>],
    events: Events,
    linearized: BitSet,
    state: M::State,
    /// The linearization so far, with the state before each operation.
    order: Vec<(usize, M::State)>,
    /// Visited configurations. Reaching the same state with the same operations in another order leads to the same result.
    visited: HashSet<(BitSet, M::State)>,
    /// The number of completed operations not yet linearized.
    remaining: usize,
    best: Vec<usize>,
    stuck: usize,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, operations: &'a [&'a OperationOf<M>]) -> Self {
        let events = Events::new(operations, |o| o.output().is_some() || model.may_change(&o.input));
        Self {
            model,
            operations,
            events,
            linearized: BitSet(vec![0; operations.len().div_ceil(64)].into()),
            state: model.initial(),
            order: Vec::new(),
            visited: HashSet::new(),
            remaining: operations.iter().filter(|o| o.output().is_some()).count(),
            best: Vec::new(),
            stuck: 0,
        }
    }

    fn run(mut self, steps: u64) -> Verdict {
        let mut cursor = (self.events.after(HEAD), Pass::Completed);
        for _ in 0..steps {
            if self.remaining == 0 {
                return Verdict::Linearizable(self.order.into_iter().map(|(n, _)| n).collect());
            }
            let (position, pass) = cursor;
            cursor = match self.events.kinds.get(position).copied() {
                Some(EventKind::Call(n)) if pass == self.pass_of(n) && self.try_linearize(n) => (self.events.after(HEAD), Pass::Completed),
                Some(EventKind::Call(_)) => (self.events.after(position), pass),
                _ if pass == Pass::Completed => (self.events.after(HEAD), Pass::Unknown),
                // An operation returned without being linearized, so an earlier choice was wrong.
                _ => {
                    self.record_best(position);
                    match self.backtrack() {
                        Some(n) => (self.events.after(self.events.positions_of(n).0), self.pass_of(n)),
                        None => return Verdict::Violation(Violation { order: self.best, stuck: self.stuck }),
                    }
                }
            };
        }
        Verdict::GaveUp
    }

    fn pass_of(&self, n: usize) -> Pass {
        let is_completed = self.operations.get(n).is_some_and(|o| o.output().is_some());
        if is_completed { Pass::Completed } else { Pass::Unknown }
    }

    /// Appends an operation to the linearization, if the model accepts its output and the configuration is new.
    fn try_linearize(&mut self, n: usize) -> bool {
        let Some(operation) = self.operations.get(n) else { return false };
        let Some(after) = self.model.step(&self.state, &operation.input, operation.output()) else { return false };
        self.linearized.flip(n);
        if !self.visited.insert((self.linearized.clone(), after.clone())) {
            self.linearized.flip(n);
            return false;
        }
        self.events.unlink(n);
        self.order.push((n, std::mem::replace(&mut self.state, after)));
        self.remaining -= usize::from(self.pass_of(n) == Pass::Completed);
        true
    }

    /// Removes the last operation from the linearization.
    fn backtrack(&mut self) -> Option<usize> {
        let (n, before) = self.order.pop()?;
        self.state = before;
        self.linearized.flip(n);
        self.events.relink(n);
        self.remaining += usize::from(self.pass_of(n) == Pass::Completed);
        Some(n)
    }

    /// Records the longest linearization so far, and the operation that it could not include.
    fn record_best(&mut self, position: usize) {
        if self.best.is_empty() || self.order.len() > self.best.len() {
            self.best = self.order.iter().map(|(n, _)| *n).collect();
            let returns_here = |positions: &(usize, Option<usize>)| positions.1 == Some(position);
            self.stuck = self.events.positions.iter().position(returns_here).unwrap_or(0);
        }
    }
}
