//! Tracks the remaining resource budget while a job file is evaluated.

use std::cell::Cell;

use crate::{
    diagnostic::{Error, Location},
    limits::Limits,
};

/// A limit was exceeded. The message names the limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LimitExceeded(pub(crate) String);

/// A conversion or function error that has no source location yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ValueError {
    /// The input is invalid.
    Message(String),
    /// A limit was exceeded.
    Limit(String),
}

impl ValueError {
    pub(crate) fn at(self, at: &Location) -> Box<Error> {
        match self {
            Self::Message(message) => Error::new(at, message),
            Self::Limit(message) => Error::fatal(at, message),
        }
    }
    /// Prefixes the message with `part`. Limit errors are left unchanged.
    pub(crate) fn context(self, part: &str) -> Self {
        match self {
            Self::Message(message) => Self::Message(format!("{part}: {message}")),
            Self::Limit(message) => Self::Limit(message),
        }
    }
}

impl From<LimitExceeded> for ValueError {
    fn from(exceeded: LimitExceeded) -> Self {
        Self::Limit(exceeded.0)
    }
}

impl From<String> for ValueError {
    fn from(message: String) -> Self {
        Self::Message(message)
    }
}

impl From<&str> for ValueError {
    fn from(message: &str) -> Self {
        Self::Message(message.to_owned())
    }
}

pub(crate) type BudgetResult<T> = Result<T, LimitExceeded>;

/// The maximum number of candidates compared for a spelling suggestion.
const MAX_COMPARED: usize = 1_000;

#[derive(Debug)]
pub(crate) struct Budget {
    limits: Limits,
    steps: Cell<u64>,
    bytes: Cell<u64>,
    output: Cell<usize>,
    blocks: Cell<usize>,
}

impl Budget {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            steps: Cell::new(limits.steps),
            bytes: Cell::new(limits.allocated_bytes),
            output: Cell::new(limits.output_bytes),
            blocks: Cell::new(limits.blocks),
            limits,
        }
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Charges `steps` evaluation steps.
    pub(crate) fn charge(&self, steps: usize) -> BudgetResult<()> {
        match self.steps.get().checked_sub(steps as u64) {
            Some(left) => {
                self.steps.set(left);
                Ok(())
            }
            None => Err(LimitExceeded(format!("evaluating takes more than {} steps, the limit", self.limits.steps))),
        }
    }

    /// Charges the memory for a new value of `bytes` bytes, and the steps to fill it.
    pub(crate) fn allocate(&self, bytes: usize) -> BudgetResult<()> {
        if bytes > self.limits.value_bytes {
            return Err(LimitExceeded(format!("a value has more than {} bytes, the limit", self.limits.value_bytes)));
        }
        self.charge(bytes / 64 + 1)?;
        match self.bytes.get().checked_sub(bytes as u64) {
            Some(left) => {
                self.bytes.set(left);
                Ok(())
            }
            None => Err(LimitExceeded(format!("evaluating makes more than {} bytes, the limit", self.limits.allocated_bytes))),
        }
    }

    /// Returns the entry of `names` that `name` most likely misspells. The comparisons are charged to the budget.
    pub(crate) fn nearest<'n>(&self, name: &str, names: impl Iterator<Item = &'n str>) -> Option<&'n str> {
        let names: Vec<&str> = names.take(MAX_COMPARED).collect();
        self.charge(names.len() * 64).ok()?;
        floe_model::wire::nearest(name, &names)
    }

    /// Charges `bytes` against the job's output size limit.
    pub(crate) fn charge_output(&self, bytes: usize) -> BudgetResult<()> {
        match self.output.get().checked_sub(bytes) {
            Some(left) => {
                self.output.set(left);
                Ok(())
            }
            None => Err(LimitExceeded(format!("the job has more than {} bytes, the limit", self.limits.output_bytes))),
        }
    }

    /// Charges one block against the block limit.
    pub(crate) fn charge_block(&self) -> BudgetResult<()> {
        match self.blocks.get().checked_sub(1) {
            Some(left) => {
                self.blocks.set(left);
                Ok(())
            }
            None => Err(LimitExceeded(format!("the job has more than {} blocks, the limit", self.limits.blocks))),
        }
    }
}
