//! The simulation's scheduler. Runs all tasks of all servers on one thread, in an order determined by the seed.
//!
//! The next task is drawn at random from the runnable ones, so wake-up order is irrelevant. This also makes tokio's channels deterministic,
//! even though `watch` wakes its receivers in its own random order. Each task has an owner: one run of a server, or the simulation itself.
//! Spawned tasks inherit the owner. An owner can be paused, or crashed by dropping its tasks at their current await points.
//!
//! Time is tokio's paused clock, which jumps to the next timer when no task is runnable.

use floe_store::fake_disk::SeededRng;
use futures::future::{BoxFuture, LocalBoxFuture};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    future::{Future, poll_fn},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};
use tokio::sync::oneshot;

/// This many polls without the clock advancing count as a livelock.
const MAX_POLLS_PER_INSTANT: u64 = 200_000;

/// Identifies the owner of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner(u64);

impl Owner {
    /// Owns the network, the clients and the fault injector.
    pub(crate) const WORLD: Owner = Owner(0);
}

type TaskId = u64;

/// The runnable tasks. Shared with wakers, which must be `Send`.
#[derive(Default)]
struct RunQueue {
    tasks: Mutex<BTreeSet<TaskId>>,
    root: Mutex<Option<Waker>>,
}

impl RunQueue {
    fn tasks(&self) -> MutexGuard<'_, BTreeSet<TaskId>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
    fn add(&self, task: TaskId) {
        self.tasks().insert(task);
        if let Some(root) = &*self.root.lock().unwrap_or_else(PoisonError::into_inner) {
            root.wake_by_ref();
        }
    }
}

struct TaskWaker {
    task: TaskId,
    ready: Arc<RunQueue>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.add(self.task);
    }
}

struct Task {
    owner: Owner,
    future: LocalBoxFuture<'static, ()>,
    waker: Waker,
}

#[derive(Default)]
struct OwnerState {
    /// Maximum latency of the owner's disk in milliseconds.
    disk_ms: u64,
    is_paused: bool,
    /// Runnable tasks held back while the owner is paused.
    held: BTreeSet<TaskId>,
}

/// Deterministic single-threaded task executor.
pub(crate) struct Executor {
    ready: Arc<RunQueue>,
    tasks: RefCell<BTreeMap<TaskId, Task>>,
    owners: RefCell<BTreeMap<Owner, OwnerState>>,
    next_task: Cell<TaskId>,
    next_owner: Cell<u64>,
    current: Cell<Owner>,
    rng: RefCell<SeededRng>,
    polls: Cell<u64>,
    panics: RefCell<Vec<(Owner, String)>>,
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<Executor>>> = const { RefCell::new(None) };
}

/// The executor of the simulation running on this thread.
pub(crate) fn current() -> Rc<Executor> {
    CURRENT.with_borrow(Clone::clone).expect("invariant: only simulation tasks call this")
}

/// Callbacks through which the simulation observes execution.
pub(crate) trait Hooks {
    /// Called after each poll of a task. Returning false ends the simulation.
    fn on_poll(&self, owner: Owner, task: u64) -> bool;
    /// Called when no task can run until the clock advances. Returning false ends the simulation.
    fn on_idle(&self) -> bool;
}

impl Executor {
    pub(crate) fn new(seed: u64) -> Rc<Self> {
        Rc::new(Self {
            ready: Arc::default(),
            tasks: RefCell::default(),
            owners: RefCell::new(BTreeMap::from([(Owner::WORLD, OwnerState::default())])),
            next_task: Cell::new(0),
            next_owner: Cell::new(1),
            current: Cell::new(Owner::WORLD),
            rng: RefCell::new(SeededRng::new(seed)),
            polls: Cell::new(0),
            panics: RefCell::default(),
        })
    }

    /// Installs this executor on the current thread, for the simulation and for floe's own code, until the returned guard is dropped.
    pub(crate) fn enter(self: &Rc<Self>) -> impl Drop + use<> {
        struct Entered(#[expect(dead_code, reason = "held only for its Drop")] floe_consensus::executor::ExecutorGuard);
        impl Drop for Entered {
            fn drop(&mut self) {
                CURRENT.set(None);
            }
        }
        CURRENT.set(Some(Rc::clone(self)));
        Entered(floe_consensus::executor::ExecutorGuard::install(Rc::new(Handle(Rc::clone(self)))))
    }

    /// Creates a task owner with the given maximum disk latency.
    pub(crate) fn owner(&self, disk_ms: u64) -> Owner {
        let owner = Owner(self.next_owner.replace(self.next_owner.get() + 1));
        self.owners.borrow_mut().insert(owner, OwnerState { disk_ms, ..OwnerState::default() });
        owner
    }

    /// A random number below `limit`.
    pub(crate) fn random_below(&self, limit: u64) -> u64 {
        self.rng.borrow_mut().below(limit)
    }

    pub(crate) fn next_u64(&self) -> u64 {
        self.rng.borrow_mut().next_u64()
    }

    /// Forks an independent generator, so that the number of draws in one place does not affect another.
    pub(crate) fn fork_rng(&self) -> SeededRng {
        SeededRng::new(self.next_u64())
    }

    /// Spawns a task for `owner`. Does nothing if the owner was killed.
    pub(crate) fn spawn(&self, owner: Owner, future: impl Future<Output = ()> + 'static) {
        if !self.owners.borrow().contains_key(&owner) {
            return;
        }
        let id = self.next_task.replace(self.next_task.get() + 1);
        let waker = Waker::from(Arc::new(TaskWaker { task: id, ready: Arc::clone(&self.ready) }));
        self.tasks.borrow_mut().insert(id, Task { owner, future: Box::pin(future), waker });
        self.ready.add(id);
    }

    /// Runs a task as `owner` and awaits its result. Returns `None` if the owner is killed first.
    pub(crate) async fn run_as<T: 'static>(self: Rc<Self>, owner: Owner, future: impl Future<Output = T> + 'static) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.spawn(owner, async move { drop(sender.send(future.await)) });
        drop(self);
        receiver.await.ok()
    }

    /// A random latency for the owner's next disk operation.
    pub(crate) fn disk_delay(&self, owner: Owner) -> Duration {
        let max_ms = self.owners.borrow().get(&owner).map_or(0, |o| o.disk_ms);
        Duration::from_millis(self.random_below(max_ms + 1))
    }

    pub(crate) fn set_disk_latency(&self, owner: Owner, disk_ms: u64) {
        if let Some(state) = self.owners.borrow_mut().get_mut(&owner) {
            state.disk_ms = disk_ms;
        }
    }

    /// Suspends the owner's tasks until [`Executor::resume`].
    pub(crate) fn pause(&self, owner: Owner) {
        if let Some(state) = self.owners.borrow_mut().get_mut(&owner) {
            state.is_paused = true;
        }
    }

    pub(crate) fn resume(&self, owner: Owner) {
        let held = self.owners.borrow_mut().get_mut(&owner).map(|state| {
            state.is_paused = false;
            std::mem::take(&mut state.held)
        });
        held.into_iter().flatten().for_each(|task| self.ready.add(task));
    }

    /// Drops all of the owner's tasks at their current await points.
    pub(crate) fn kill(&self, owner: Owner) {
        self.owners.borrow_mut().remove(&owner);
        let previous = self.current.replace(owner);
        let owned: Vec<TaskId> = self.tasks.borrow().iter().filter(|(_, task)| task.owner == owner).map(|(id, _)| *id).collect();
        for id in owned {
            let task = self.tasks.borrow_mut().remove(&id);
            drop(task);
        }
        self.current.set(previous);
    }

    /// Takes the task panics recorded since the last call.
    pub(crate) fn take_panics(&self) -> Vec<(Owner, String)> {
        std::mem::take(&mut self.panics.borrow_mut())
    }

    /// Runs until `hooks` ends the simulation.
    pub(crate) async fn run(&self, hooks: &dyn Hooks) {
        let root = poll_fn(|cx| {
            *self.ready.root.lock().unwrap_or_else(PoisonError::into_inner) = Some(cx.waker().clone());
            self.polls.set(0);
            while let Some(id) = self.pick() {
                let Some(owner) = self.poll_task(id) else { continue };
                if !hooks.on_poll(owner, id) {
                    return Poll::Ready(());
                }
                self.polls.set(self.polls.get() + 1);
                if self.polls.get() > MAX_POLLS_PER_INSTANT {
                    self.panics.borrow_mut().push((owner, format!("{MAX_POLLS_PER_INSTANT} polls in one instant")));
                    return Poll::Ready(());
                }
            }
            if hooks.on_idle() { Poll::Pending } else { Poll::Ready(()) }
        });
        tokio::task::unconstrained(root).await;
    }

    fn pick(&self) -> Option<TaskId> {
        loop {
            let mut ready = self.ready.tasks();
            let nth = usize::try_from(self.random_below(ready.len() as u64)).ok()?;
            let id = *ready.iter().nth(nth)?;
            ready.remove(&id);
            let owner = self.tasks.borrow().get(&id).map(|task| task.owner);
            let mut owners = self.owners.borrow_mut();
            match owner.and_then(|owner| owners.get_mut(&owner)) {
                Some(state) if state.is_paused => drop(state.held.insert(id)),
                Some(_) => return Some(id),
                None => {}
            }
        }
    }

    /// Polls a task and returns its owner.
    fn poll_task(&self, id: TaskId) -> Option<Owner> {
        let mut task = self.tasks.borrow_mut().remove(&id)?;
        self.current.set(task.owner);
        let waker = task.waker.clone();
        let polled = catch_unwind(AssertUnwindSafe(|| task.future.as_mut().poll(&mut Context::from_waker(&waker))));
        let owner = task.owner;
        match polled {
            // Keep a pending task only if its owner still exists: the task may have killed its own owner.
            Ok(Poll::Pending) if self.owners.borrow().contains_key(&owner) => drop(self.tasks.borrow_mut().insert(id, task)),
            Ok(_) => drop(task),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()));
                self.panics.borrow_mut().push((owner, text.unwrap_or_default()));
            }
        }
        self.current.set(Owner::WORLD);
        Some(owner)
    }
}

/// The executor as seen by floe's own code.
struct Handle(Rc<Executor>);

impl floe_consensus::executor::Executor for Handle {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.spawn(self.0.current.get(), task);
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let owner = self.0.current.get();
        let (sender, receiver) = oneshot::channel::<()>();
        let (before, after) = (self.0.disk_delay(owner), self.0.disk_delay(owner));
        self.0.spawn(owner, async move {
            tokio::time::sleep(before).await;
            work();
            tokio::time::sleep(after).await;
            // Ignore a send error: the receiver may have been dropped.
            let _ = sender.send(());
        });
        Box::pin(async move { drop(receiver.await) })
    }

    fn should_drop_work(&self) -> bool {
        crate::world::current().should_drop_work(self.0.current.get())
    }

    fn random(&self) -> u64 {
        self.0.next_u64()
    }
}
