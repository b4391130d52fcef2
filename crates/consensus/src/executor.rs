//! Runs a server's tasks and blocking work: on tokio, unless a simulation drives the current thread.
//!
//! A simulation runs a whole cluster on one thread from one seed. It must control task scheduling, the completion of blocking work and the
//! random numbers behind openraft's election timeouts. It must also be able to drop all tasks of one server at any await point. All
//! spawning, blocking and randomness in this crate therefore goes through this module, and [`Runtime`] does the same for openraft. Outside
//! a simulation each call costs one thread-local lookup. Code that runs tasks alongside a server, such as the leader control loop, spawns
//! them here too.

use futures::future::{BoxFuture, Either};
use openraft::{AsyncRuntime, OptionalSend, impls::TokioRuntime};
use rand::{SeedableRng, rngs::SmallRng};
use std::{
    cell::RefCell,
    future::Future,
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{sync::oneshot, task::JoinHandle};

/// Replaces tokio's tasks and threads on a simulation thread. Time still comes from tokio's clock, which can be paused.
pub trait Executor {
    /// Spawns a task. A task belongs to the same server as the task that spawned it.
    fn spawn(&self, task: BoxFuture<'static, ()>);
    /// Runs blocking work, immediately or when the simulation schedules it. The work is dropped if the server crashes first.
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;
    /// Whether to drop the next [`blocking_retryable`] work item, to simulate a panic in its thread.
    fn should_drop_work(&self) -> bool;
    /// A random number.
    fn random(&self) -> u64;
}

thread_local! {
    static SIMULATED: RefCell<Option<Rc<dyn Executor>>> = const { RefCell::new(None) };
}

/// Routes all work on this thread to a simulated executor until dropped.
pub struct ExecutorGuard {
    previous: Option<Rc<dyn Executor>>,
}

impl ExecutorGuard {
    /// Installs `executor` on the current thread.
    pub fn install(executor: Rc<dyn Executor>) -> Self {
        Self { previous: SIMULATED.replace(Some(executor)) }
    }
}

impl Drop for ExecutorGuard {
    fn drop(&mut self) {
        SIMULATED.set(self.previous.take());
    }
}

fn simulated_executor() -> Option<Rc<dyn Executor>> {
    SIMULATED.with_borrow(Clone::clone)
}

/// A task ended without a result: it panicked, or its runtime shut down.
#[derive(Debug, thiserror::Error)]
#[error("the task {}", if *.is_panic { "panicked" } else { "was cancelled" })]
pub struct TaskError {
    is_panic: bool,
}

impl From<tokio::task::JoinError> for TaskError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self { is_panic: error.is_panic() }
    }
}

/// A handle to a running task. Dropping it detaches the task.
pub struct Task<T>(TaskHandle<T>);

enum TaskHandle<T> {
    Tokio(JoinHandle<T>),
    Simulated(oneshot::Receiver<T>),
}

impl<T> Future for Task<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            TaskHandle::Tokio(handle) => Pin::new(handle).poll(cx).map_err(TaskError::from),
            TaskHandle::Simulated(result) => Pin::new(result).poll(cx).map_err(|_| TaskError { is_panic: false }),
        }
    }
}

/// Spawns a task.
pub fn spawn<F>(future: F) -> Task<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    spawn_boxed(Box::pin(future))
}

/// tokio's task code is compiled once for each type of future, so all tasks with one output share a type.
fn spawn_boxed<T: Send + 'static>(future: BoxFuture<'static, T>) -> Task<T> {
    let Some(executor) = simulated_executor() else { return Task(TaskHandle::Tokio(tokio::spawn(future))) };
    let (sender, receiver) = oneshot::channel();
    // Ignore a send error: the task's handle may have been dropped.
    executor.spawn(Box::pin(async move { drop(sender.send(future.await)) }));
    Task(TaskHandle::Simulated(receiver))
}

/// Runs blocking work off the async workers. The work starts immediately, even if the future is never polled. The future fails if the work
/// panicked or the runtime shut down.
pub fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, TaskError>> + Send + 'static {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    let started = match simulated_executor() {
        None => Either::Left(tokio::task::spawn_blocking(work)),
        Some(executor) => {
            let (sender, receiver) = oneshot::channel();
            Either::Right((executor.run_blocking(Box::new(move || drop(sender.send(work())))), receiver))
        }
    };
    async {
        match started {
            Either::Left(thread) => Ok(thread.await?),
            Either::Right((done, receiver)) => {
                done.await;
                receiver.await.map_err(|_| TaskError { is_panic: false })
            }
        }
    }
}

/// Like [`blocking`], for work that can simply be retried. A simulation may drop it, as if its thread had panicked.
pub fn blocking_retryable<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, TaskError>> + Send + 'static {
    let is_dropped = simulated_executor().is_some_and(|executor| executor.should_drop_work());
    let done = blocking(move || (!is_dropped).then(work));
    async { done.await?.ok_or(TaskError { is_panic: true }) }
}

/// Runs `future`, and returns `None` if it panics. In a simulation the panic goes on, so that it fails the run.
pub async fn catch_panic<F: Future>(future: F) -> Option<F::Output> {
    match futures::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(future)).await {
        Err(panic) if simulated_executor().is_some() => std::panic::resume_unwind(panic),
        result => result.ok(),
    }
}

/// A random number that is not part of the replicated state, for example for election timeouts.
pub(crate) fn random() -> u64 {
    match simulated_executor() {
        Some(executor) => executor.random(),
        None => getrandom::u64().expect("invariant: the kernel of every system that floe runs on has random numbers"),
    }
}

/// Tokio runtime for openraft that takes its tasks and randomness from this module.
#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = TaskError;
    type JoinHandle<T: OptionalSend + 'static> = Task<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Task<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &TaskError) -> bool {
        error.is_panic
    }

    fn thread_rng() -> SmallRng {
        SmallRng::seed_from_u64(random())
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }

    async fn spawn_blocking<F, T>(work: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        blocking(work).await.map_err(io::Error::other)
    }
}
