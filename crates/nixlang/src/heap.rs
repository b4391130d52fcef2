//! An arena of thunks and environments, addressed by index and freed together at the end. Cycles therefore need no garbage collector, and
//! nothing is dropped recursively.

use crate::syntax::{ExprId, Symbol};
use crate::value::{EnvId, ThunkId, Value};

/// The cost of a thunk against [`Limits::memory_bytes`](crate::Limits::memory_bytes): its slot, its origin and the vectors' spare capacity.
pub(crate) const THUNK_BYTES: u64 = 64;
/// The memory cost of an environment, excluding its slots.
pub(crate) const ENV_BYTES: u64 = 16;
/// The memory cost of a slot, list element or attribute.
pub(crate) const SLOT_BYTES: u64 = 8;

/// A computation that has not been forced yet.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pending {
    Expr(ExprId, EnvId),
    /// `function argument`.
    Apply(ThunkId, ThunkId),
    /// `set.name`, from `inherit (set) name`.
    Select(ThunkId, Symbol),
    /// An unsupported builtin, which fails when forced.
    Unsupported(&'static str),
}

#[derive(Debug, Clone)]
pub(crate) enum Thunk {
    Done(Value),
    Pending(Pending),
    /// Currently being forced. Forcing it again is infinite recursion.
    Running,
}

#[derive(Debug, Clone, Copy)]
struct Env {
    parent: EnvId,
    base: u32,
}

/// The empty environment.
pub(crate) const EMPTY_ENV: EnvId = EnvId(0);

/// All thunks and environments of one evaluation.
#[derive(Debug)]
pub(crate) struct Heap {
    thunks: Vec<Thunk>,
    origins: Vec<ExprId>,
    envs: Vec<Env>,
    slots: Vec<ThunkId>,
}

fn to_index(len: usize) -> u32 {
    // The conversion cannot overflow: `MAX_MEMORY_BYTES` stops a program before it has 2^32 objects.
    u32::try_from(len).unwrap_or(u32::MAX)
}

impl Heap {
    pub(crate) fn new() -> Self {
        let empty = Env { parent: EMPTY_ENV, base: 0 };
        Self { thunks: Vec::new(), origins: Vec::new(), envs: vec![empty], slots: Vec::new() }
    }

    pub(crate) fn add(&mut self, thunk: Thunk, origin: ExprId) -> ThunkId {
        let id = ThunkId(to_index(self.thunks.len()));
        self.thunks.push(thunk);
        self.origins.push(origin);
        id
    }

    pub(crate) fn thunk(&self, id: ThunkId) -> &Thunk {
        self.thunks.get(id.0 as usize).expect("invariant: a ThunkId comes from `add`")
    }

    pub(crate) fn set(&mut self, id: ThunkId, thunk: Thunk) {
        *self.thunks.get_mut(id.0 as usize).expect("invariant: a ThunkId comes from `add`") = thunk;
    }

    /// The expression that created the thunk.
    pub(crate) fn origin(&self, id: ThunkId) -> ExprId {
        *self.origins.get(id.0 as usize).expect("invariant: a ThunkId comes from `add`")
    }

    /// Creates a child environment of `parent`. Its slots must be filled with [`Heap::push_slot`] before another environment is created.
    pub(crate) fn new_env(&mut self, parent: EnvId) -> EnvId {
        let id = EnvId(to_index(self.envs.len()));
        self.envs.push(Env { parent, base: to_index(self.slots.len()) });
        id
    }

    pub(crate) fn push_slot(&mut self, thunk: ThunkId) {
        self.slots.push(thunk);
    }

    /// The thunk in `slot` of the environment `depth` levels above `env`.
    pub(crate) fn lookup(&self, mut env: EnvId, depth: u32, slot: u32) -> ThunkId {
        for _ in 0..depth {
            env = self.env(env).parent;
        }
        let at = self.env(env).base as usize + slot as usize;
        *self.slots.get(at).expect("invariant: lowering numbers slots as environments are filled")
    }

    fn env(&self, id: EnvId) -> Env {
        *self.envs.get(id.0 as usize).expect("invariant: an EnvId comes from `new_env`")
    }
}
