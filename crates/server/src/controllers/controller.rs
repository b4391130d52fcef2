//! What a controller is: background work that is done in repeatable passes. [`super::driver`] wakes, retries, cancels and watches them, and
//! [`crate::controllers`] lists them.

use crate::core::{Environment, Server};
use floe_consensus::executor;
use floe_errors::Backoff;
use floe_state::Table;
use std::{sync::Arc, time::Duration};

/// The [`Controller::PERIOD`] of a controller that only changes wake.
pub(crate) const NEVER: Duration = Duration::MAX;
/// The [`Controller::DEADLINE`] of a pass that makes many outside calls.
pub(crate) const HOUR: Duration = Duration::from_secs(3600);
/// The [`Controller::DEADLINE`] of a pass that transfers data, or waits for a transfer.
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);

/// When the next pass runs.
pub(crate) enum Next {
    /// When a topic changes, or after the period.
    Idle,
    /// When a topic changes, or after this time.
    Within(Duration),
    /// After this time, whether or not a topic changes.
    After(Duration),
    /// At once.
    Now,
    /// Never: the instance ends.
    Done,
}

/// The result of a pass. The driver logs an error, and retries with backoff.
pub(crate) type Pass = Result<Next, String>;

/// The result of a pass that went on after each of `errors`.
pub(crate) fn idle_unless(errors: &[String]) -> Pass {
    if errors.is_empty() { Ok(Next::Idle) } else { Err(errors.join("; ")) }
}

/// An instance lasts at most one term, and is replaced after a panic. A pass may be cancelled at any `await`, so a new instance must be able
/// to go on from the state alone.
pub(crate) trait Controller: Send + 'static {
    type Context: Context;
    /// The name in logs, metrics and problems.
    const NAME: &'static str;
    const PERIOD: Duration;
    /// The pause after an error.
    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
    const TOPICS: &'static [Table] = &[];
    /// The time before an instance's first pass.
    const DELAY: Duration = Duration::ZERO;
    /// A longer pass is reported as stuck. It is not cancelled.
    const DEADLINE: Duration = Duration::from_secs(600);
    /// Whether it runs on followers too. Its context is then not bound to a term.
    const IS_ON_EVERY_SERVER: bool = false;
    /// Whether its errors raise a more specific problem, so that the driver raises none for them.
    const HAS_OWN_PROBLEM: bool = false;

    fn pass(&mut self, context: &Self::Context) -> impl Future<Output = Pass> + Send;

    /// For a backoff that depends on the configuration.
    fn backoff(&self) -> Backoff {
        Self::BACKOFF
    }

    /// For a controller of which only some errors raise a more specific problem.
    fn has_own_problem(_context: &Self::Context) -> bool {
        Self::HAS_OWN_PROBLEM
    }

    /// Ends any pause, for an event that is not a topic.
    fn woken(&mut self, _context: &Self::Context) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Withdraws what its instances have published, when the term ends or the server stops.
    fn end(_context: &Self::Context) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// What a controller works with.
pub(crate) trait Context: Clone + Send + Sync + 'static {
    fn server(&self) -> &Server;
    /// A copy that can write only while this server leads in `term`.
    fn for_term(&self, term: u64) -> Self;
}

impl Context for Server {
    fn server(&self) -> &Server {
        self
    }
    fn for_term(&self, term: u64) -> Self {
        Server::for_term(self, term)
    }
}

/// The context of the controllers that reach other machines. On the leader, it cannot write after the term has ended.
#[derive(Clone)]
pub(crate) struct Term {
    pub(crate) server: Server,
    pub(crate) env: Arc<dyn Environment>,
}

impl Context for Term {
    fn server(&self) -> &Server {
        &self.server
    }
    fn for_term(&self, term: u64) -> Self {
        Self { server: self.server.for_term(term), env: self.env.clone() }
    }
}

/// Runs part of a pass on a blocking thread. If it panics, so does the pass.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    executor::blocking(work).await.unwrap_or_else(|error| std::panic::resume_unwind(Box::new(error.to_string())))
}
