//! Runs controllers. Every `select!` is biased, so that a simulation can replay it.

use super::{Context, Controller, Next};
use floe_consensus::{Subscription, executor};
use floe_errors::Backoff;
use floe_state::Topic;
use futures::{
    StreamExt,
    future::{AbortHandle, abortable},
    stream::FuturesUnordered,
};
use std::{future::pending, time::Duration};
use tokio::time::{Instant, sleep};

/// The pause after a panic.
const PANIC_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), STABLE_TIME);
/// An instance that has run for this long ends the backoff.
const STABLE_TIME: Duration = Duration::from_secs(30);
/// How often a lasting error is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Runs one instance in each term.
pub(crate) fn one<C: Controller>(context: &C::Context, new: impl Fn(&C::Context) -> C + Clone + Send + Sync + 'static) {
    spawn::<C, _>(context, move |context| {
        let new = new.clone();
        async move { supervise::<C, _>(&context, || async { run_passes(&context, new(&context)).await }).await }
    });
}

/// Runs one instance for each key, side by side. The keys are listed when a topic changes, after the period and after a reload. An instance
/// runs until it is [`Next::Done`], or a reload removes its key.
pub(crate) fn each<C: Controller, K: Clone + PartialEq + Send + Sync + 'static>(
    context: &C::Context,
    keys: fn(&C::Context) -> Vec<K>,
    new: fn(&C::Context, K) -> C,
) {
    spawn::<C, _>(context, move |context| async move { supervise::<C, _>(&context, || run_keys(&context, keys, new)).await });
}

/// Runs `work` once in each term that this server leads, until it stops.
fn spawn<C: Controller, F: Future<Output = ()> + Send>(context: &C::Context, work: impl Fn(C::Context) -> F + Send + Sync + 'static) {
    let (context, tasks) = (context.clone(), &context.server().supervisor().tasks);
    drop(executor::spawn(tasks.track_future(async move {
        let (stop, mut leadership) = (&context.server().supervisor().stop, context.server().consensus().leadership());
        loop {
            let elected = async { leadership.wait_for(|now| now.is_leader || C::IS_ON_EVERY_SERVER).await.map(|now| now.term) };
            let Some(Ok(term)) = stop.run_until_cancelled(elected).await else { return };
            let context = if C::IS_ON_EVERY_SERVER { context.clone() } else { context.for_term(term) };
            let deposed = async { leadership.wait_for(|now| !C::IS_ON_EVERY_SERVER && (!now.is_leader || now.term != term)).await.is_ok() };
            let run = async {
                wait_for_version(&context, C::SINCE).await;
                Box::pin(work(context.clone())).await;
                pending().await
            };
            let goes_on = tokio::select! {
                biased;
                () = stop.cancelled() => false,
                is_running = deposed => is_running,
                never = run => never,
            };
            C::end(&context).await;
            if !goes_on {
                return;
            }
        }
    })));
}

async fn wait_for_version(context: &impl Context, version: u32) {
    let mut changes = context.server().consensus().subscribe(vec![Topic::Index]);
    while context.server().consensus().view().cluster_version() < version {
        changed(&mut changes).await;
    }
}

/// Starts `work` again after each panic.
async fn supervise<C: Controller, F: Future<Output = ()>>(context: &C::Context, work: impl Fn() -> F) {
    let mut backoff = PANIC_BACKOFF;
    loop {
        let started = Instant::now();
        if executor::catch_panic(Box::pin(work())).await.is_some() {
            return;
        }
        tracing::error!(controller = C::NAME, "a controller panicked; restarting it");
        context.server().supervisor().statuses.record_panic(C::NAME);
        if started.elapsed() > STABLE_TIME {
            backoff.reset();
        }
        sleep(backoff.advance()).await;
    }
}

async fn run_keys<C: Controller, K: Clone + PartialEq>(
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
                    supervise::<C, _>(context, || async { run_passes(context, new(context, own.clone())).await }).await;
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
            () = sleep(C::PERIOD) => {}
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
            Next::Idle => (C::PERIOD, true),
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

fn subscribe<C: Controller>(context: &C::Context) -> Subscription {
    context.server().consensus().subscribe(C::TOPICS.iter().copied().map(Topic::Table).collect())
}

/// Never returns without topics, or once Raft has stopped.
async fn changed(changes: &mut Subscription) {
    if changes.changed().await.is_err() {
        pending().await
    }
}
