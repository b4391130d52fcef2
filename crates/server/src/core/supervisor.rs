//! How the controllers are doing. Faults are derived on each read, so no controller has to work for them to be seen.

use floe_consensus::executor;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// How long all passes of an instance must fail before that is a fault.
const FAILING_TIME: Duration = Duration::from_secs(5 * 60);
/// How long a panic stays a fault. The passes after a restart often succeed, so they do not end it.
const PANIC_TIME: Duration = Duration::from_secs(10 * 60);

/// The status of each controller that has run on this server.
#[derive(Default)]
pub(crate) struct Statuses(Mutex<BTreeMap<&'static str, Status>>);

#[derive(Clone, Default)]
pub(crate) struct Status {
    pub(crate) passes: u64,
    pub(crate) errors: u64,
    pub(crate) panics: u64,
    last_panic: Option<Instant>,
    /// Work that cannot be restarted has panicked.
    has_ended: bool,
    instances: BTreeMap<u64, Deadlines>,
}

/// When an instance becomes faulty, unless its pass ends or succeeds.
#[derive(Clone, Default)]
struct Deadlines {
    stuck: Option<Instant>,
    failing: Option<Instant>,
}

impl Status {
    pub(crate) fn fault(&self, now: Instant) -> Option<&'static str> {
        let is_past = |deadline: fn(&Deadlines) -> Option<Instant>| self.instances.values().filter_map(deadline).any(|time| time <= now);
        let panicked = self.last_panic.filter(|time| now < *time + PANIC_TIME).map(|_| "panicked and is restarted");
        let ended = self.has_ended.then_some("panicked and needs a restart of its agent");
        ended.or(is_past(|d| d.stuck).then_some("is stuck")).or(panicked).or(is_past(|d| d.failing).then_some("keeps failing"))
    }
}

impl Statuses {
    pub(crate) fn all(&self) -> BTreeMap<&'static str, Status> {
        self.0.lock().clone()
    }

    /// One sentence for each faulty controller. They leave out the errors, because an agent's health is public.
    pub(crate) fn faults(&self, now: Instant) -> Vec<String> {
        self.0.lock().iter().filter_map(|(name, status)| Some(format!("controller {name} {}", status.fault(now)?))).collect()
    }

    pub(crate) fn record_panic(&self, name: &'static str) {
        self.update(name, |status| (status.panics, status.last_panic) = (status.panics + 1, Some(Instant::now())));
    }

    pub(crate) fn record_end(&self, name: &'static str) {
        self.update(name, |status| {
            status.panics += u64::from(!status.has_ended);
            status.has_ended = true;
        });
    }

    pub(crate) fn add(&self, name: &'static str, deadline: Duration) -> Instance<'_> {
        self.update(name, |status| {
            let id = status.instances.last_key_value().map_or(0, |(id, _)| id + 1);
            status.instances.insert(id, Deadlines::default());
            Instance { statuses: self, name, id, deadline }
        })
    }

    fn update<T>(&self, name: &'static str, change: impl FnOnce(&mut Status) -> T) -> T {
        change(self.0.lock().entry(name).or_default())
    }
}

/// Records the passes of one instance. Dropping it ends that instance's faults.
pub(crate) struct Instance<'a> {
    statuses: &'a Statuses,
    name: &'static str,
    id: u64,
    deadline: Duration,
}

impl Instance<'_> {
    pub(crate) fn begin_pass(&self) {
        self.statuses.update(self.name, |status| status.instances.entry(self.id).or_default().stuck = Some(Instant::now() + self.deadline));
    }

    pub(crate) fn end_pass(&self, has_failed: bool, has_own_problem: bool) {
        self.statuses.update(self.name, |status| {
            (status.passes, status.errors) = (status.passes + 1, status.errors + u64::from(has_failed));
            let own = status.instances.entry(self.id).or_default();
            let failing = own.failing.or(Some(Instant::now() + FAILING_TIME)).filter(|_| has_failed && !has_own_problem);
            *own = Deadlines { stuck: None, failing };
        });
    }
}

impl Drop for Instance<'_> {
    fn drop(&mut self) {
        self.statuses.update(self.name, |status| status.instances.remove(&self.id));
    }
}

/// What the controllers of one server share.
#[derive(Default)]
pub(crate) struct Supervisor {
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    pub(crate) statuses: Arc<Statuses>,
    /// Signals a new configuration.
    pub(crate) reloaded: watch::Sender<()>,
}

impl Supervisor {
    /// Runs a task that serves a queue, and so cannot be started again like a controller. Its panic is a lasting fault.
    pub(crate) fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let statuses = self.statuses.clone();
        drop(executor::spawn(self.tasks.track_future(async move {
            if executor::catch_panic(work).await.is_none() {
                tracing::error!(controller = name, "a controller panicked; restart this agent");
                statuses.record_end(name);
            }
        })));
    }
}
