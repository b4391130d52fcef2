//! tokio's `spawn` and `spawn_blocking` with erased types. tokio's task code is otherwise compiled again for each call, which makes it the
//! largest part of the node's crates.

use futures::FutureExt;
use std::{
    any::Any,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::task::{JoinError, JoinHandle};

type Erased = Box<dyn Any + Send>;

/// Starts a task. Its panic is reported under the name of the calling file.
#[track_caller]
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(floe_os::Work::Reported(std::panic::Location::caller().file()).supervise(work))
}

/// Starts work on a blocking thread.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking(spawn_erased(Box::new(|| Box::new(work()))), PhantomData)
}

fn spawn_erased(work: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    tokio::task::spawn_blocking(work)
}

/// The result of [`spawn_blocking`]. The work goes on if this is dropped.
pub struct Blocking<T>(JoinHandle<Erased>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(cx).map_ok(|result| *result.downcast().expect("invariant: the work returns a T"))
    }
}
