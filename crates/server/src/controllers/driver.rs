//! Runs controllers. Every `select!` is biased, so that a simulation can replay it.

use super::{Context, Controller, Next};
use crate::core::Server;
use floe_consensus::{Subscription, executor};
use floe_errors::Backoff;
use floe_state::Topic;
use futures::{
    FutureExt, StreamExt,
    future::{AbortHandle, BoxFuture, abortable},
    stream::FuturesUnordered,
};
use std::{future::pending, time::Duration};
use tokio::time::{Instant, sleep};

/// The pause after a panic.
const PANIC_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), STABLE_TIME);
/// An instance that has run for this long ends the backoff.
const STABLE_TIME: Duration = Duration::from_secs(30);
/// Controllers with at most this period wake together.
const MAX_ALIGNED_PERIOD: Duration = Duration::from_secs(10);
/// How often a lasting error is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Runs one instance in each term.
pub(crate) fn one<C: Controller>(context: &C::Context, new: impl Fn(&C::Context) -> C + Clone + Send + Sync + 'static) {
    let work = erase(move |context| {
        let new = new.clone();
        async move { run_passes(context, new(context)).await }.boxed()
    });
    spawn(context, Terms::of::<C>(), work);
}

/// Runs one instance for each key, side by side. The keys are listed when a topic changes, after the period and after a reload. An instance
/// runs until it is [`Next::Done`], or a reload removes its key.
pub(crate) fn each<C: Controller, K: Clone + PartialEq + Send + Sync + 'static>(
    context: &C::Context,
    keys: fn(&C::Context) -> Vec<K>,
    new: fn(&C::Context, K) -> C,
) {
    spawn(context, Terms::of::<C>(), erase(move |context| run_keys(context, keys, new).boxed()));
}

type Work<X> = Box<dyn Fn(&X) -> BoxFuture<'_, ()> + Send + Sync>;

fn erase<X>(work: impl Fn(&X) -> BoxFuture<'_, ()> + Send + Sync + 'static) -> Work<X> {
    Box::new(work)
}

/// When a controller runs. As a value, so that [`spawn`] is not compiled once for each controller.
struct Terms<X> {
    name: &'static str,
    is_on_every_server: bool,
    end: Work<X>,
}

impl<X: Context> Terms<X> {
    fn of<C: Controller<Context = X>>() -> Self {
        Self { name: C::NAME, is_on_every_server: C::IS_ON_EVERY_SERVER, end: erase(|context| C::end(context).boxed()) }
    }
}

/// Runs `work` once in each term that this server leads, until it stops.
fn spawn<X: Context>(context: &X, Terms { name, is_on_every_server, end }: Terms<X>, work: Work<X>) {
    let (context, tasks) = (context.clone(), &context.server().supervisor().tasks);
    drop(executor::spawn(tasks.track_future(async move {
        let (stop, mut leadership) = (&context.server().supervisor().stop, context.server().consensus().leadership());
        loop {
            let elected = async { leadership.wait_for(|now| now.is_leader || is_on_every_server).await.map(|now| now.term) };
            let Some(Ok(term)) = stop.run_until_cancelled(elected).await else { return };
            let context = if is_on_every_server { context.clone() } else { context.for_term(term) };
            let deposed = async { leadership.wait_for(|now| !is_on_every_server && (!now.is_leader || now.term != term)).await.is_ok() };
            let run = async {
                wait_for_version(&context).await;
                supervise(context.server(), name, &|| work(&context)).await;
                pending().await
            };
            let goes_on = tokio::select! {
                biased;
                () = stop.cancelled() => false,
                is_running = deposed => is_running,
                never = run => never,
            };
            end(&context).await;
            if !goes_on {
                return;
            }
        }
    })));
}

/// No controller sees a state from before the previous release.
async fn wait_for_version(context: &impl Context) {
    let mut changes = context.server().consensus().subscribe(vec![Topic::Index]);
    while context.server().consensus().view().cluster_version() < floe_state::command::PREVIOUS_VERSION {
        changed(&mut changes).await;
    }
}

/// Starts `work` again after each panic.
async fn supervise<'w>(server: &Server, name: &'static str, work: &(dyn Fn() -> BoxFuture<'w, ()> + Sync)) {
    let mut backoff = PANIC_BACKOFF;
    loop {
        let started = Instant::now();
        if executor::catch_panic(work()).await.is_some() {
            return;
        }
        tracing::error!(controller = name, "a controller panicked; restarting it");
        server.supervisor().statuses.record_panic(name);
        if started.elapsed() > STABLE_TIME {
            backoff.reset();
        }
        sleep(backoff.advance()).await;
    }
}

async fn run_keys<C: Controller, K: Clone + PartialEq + Send + Sync>(
    context: &C::Context,
    keys: fn(&C::Context) -> Vec<K>,
    new: fn(&C::Context, K) -> C,
) {
    let (mut changes, mut reloads) = (subscribe::<C>(context), context.server().supervisor().reloaded.subscribe());
    let (mut running, mut started) = (FuturesUnordered::new(), Vec::<(K, AbortHandle)>::new());
    loop {
        for key in keys(context) {
            if started.iter().all(|(other, _)| *other != key) {
                let own = key.clone();
                let (instance, handle) = abortable(async move {
                    supervise(context.server(), C::NAME, &|| async { run_passes(context, new(context, own.clone())).await }.boxed()).await;
                    own
                });
                running.push(instance);
                started.push((key, handle));
            }
        }
        tokio::select! {
            biased;
            Ok(()) = reloads.changed() => {
                let wanted = keys(context);
                started.extract_if(.., |(key, _)| !wanted.contains(key)).for_each(|(_, handle)| handle.abort());
            }
            Some(ended) = running.next() => started.retain(|(key, _)| Ok(key) != ended.as_ref()),
            () = changed(&mut changes) => {}
            () = sleep(pause(context.server(), C::PERIOD)) => {}
        }
    }
}

async fn run_passes<C: Controller>(context: &C::Context, mut controller: C) {
    let mut changes = subscribe::<C>(context);
    let status = context.server().supervisor().statuses.add(C::NAME, C::DEADLINE);
    let (mut backoff, mut logged) = (controller.backoff(), None::<(String, Instant)>);
    if !C::DELAY.is_zero() {
        sleep(C::DELAY).await;
    }
    loop {
        tokio::task::coop::consume_budget().await;
        status.begin_pass();
        let result = controller.pass(context).await;
        status.end_pass(result.is_err(), C::has_own_problem(context));
        match &result {
            Ok(_) if logged.take().is_some() => {
                tracing::info!(controller = C::NAME, "a pass succeeded again");
                backoff.reset();
            }
            Err(error) if logged.as_ref().is_none_or(|(last, time)| last != error || time.elapsed() >= LOG_INTERVAL) => {
                tracing::warn!(controller = C::NAME, error, "a pass failed; retrying");
                logged = Some((error.clone(), Instant::now()));
            }
            _ => {}
        }
        let (limit, watches_topics) = match result.unwrap_or_else(|_| Next::After(backoff.advance())) {
            Next::Idle => (pause(context.server(), C::PERIOD), true),
            Next::Within(limit) => (limit, true),
            Next::After(limit) => (limit, false),
            Next::Now => continue,
            Next::Done => return,
        };
        tokio::select! {
            biased;
            () = changed(&mut changes), if watches_topics => {}
            () = controller.woken(context) => {}
            () = sleep(limit) => {}
        }
    }
}

fn pause(server: &Server, period: Duration) -> Duration {
    if period <= MAX_ALIGNED_PERIOD { floe_os::until_tick_at(server.now().0, period) } else { period }
}

fn subscribe<C: Controller>(context: &C::Context) -> Subscription {
    context.server().consensus().subscribe(C::TOPICS.iter().copied().map(Topic::Table).collect())
}

/// Never returns without topics, or once Raft has stopped.
async fn changed(changes: &mut Subscription) {
    if changes.changed().await.is_err() {
        pending().await
    }
}
