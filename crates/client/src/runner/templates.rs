//! Templates that read cluster data: a start waits for their dependencies, and they are re-rendered when those change.
//!
//! Each running task has one watcher. After a change it waits for the values to settle (`wait`), for a random part of the `splay`, and, if
//! the change can stop the task, for a rolling change slot ([`rolling`]). It then writes the changed files and sends the runner the actions
//! to take. Missing data, errors and unreachable sources leave the last good file in place and are reported once. Digests are persisted
//! only after the change is applied, so an agent that crashes in between applies it again.

use super::{
    Event, Shared,
    followers::News,
    jitter,
    launch::LaunchError,
    render::{Pass, Record, Stencil, When, script_ran},
    rolling, send,
};
use crate::{
    db::Change,
    values::{Reading, Why},
};
use floe_model::{
    AllocId, Allocation, Nanos,
    task::{ChangeMode, Template},
};
use floe_template::Dependency;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

/// The default minimum and maximum time to wait for values to settle before re-rendering.
const DEFAULT_WAIT: (Nanos, Nanos) = (Nanos::from_secs(5), Nanos::from_secs(240));

/// The delay before a failed render or write is retried without a change.
const TRY_AGAIN: Duration = Duration::from_secs(30);

/// A task's templates, with the subscription to their data.
pub(super) struct Templates {
    shared: Arc<Shared>,
    alloc: AllocId,
    task: String,
    events: mpsc::Sender<Event>,
    stencil: Arc<Stencil>,
    reading: Reading,
    record: Record,
    turn: Turn,
    /// Whether disruptive changes need a rolling change slot.
    takes_turns: bool,
}

/// Permission to write a task's files. Passes run one at a time, and a cancelled watcher runs none, so that a pass over older values never
/// finishes after one over newer values.
#[derive(Clone)]
pub(super) struct Turn {
    /// Shared by all writers of the allocation's files.
    pub(super) lock: Arc<Mutex<()>>,
    /// Cancelled when the task's next watcher starts.
    pub(super) given_up: CancellationToken,
}

impl Turn {
    pub(super) fn take<T>(&self, pass: impl FnOnce() -> Result<T, LaunchError>) -> Result<T, LaunchError> {
        // Poisoning is harmless: a panic leaves at most a temporary file.
        let _turn = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        if self.given_up.is_cancelled() { Err("the templates are no longer being watched".to_owned().into()) } else { pass() }
    }
}

impl Templates {
    pub(super) fn new(
        shared: &Arc<Shared>,
        alloc: &Allocation,
        task: &str,
        (stencil, record): (Stencil, Record),
        (turn, events): (Turn, mpsc::Sender<Event>),
    ) -> Templates {
        let reading = shared.values.reading(alloc, task);
        let (shared, stencil, takes_turns) = (shared.clone(), Arc::new(stencil), rolling::takes_turns(alloc));
        Templates { shared, alloc: alloc.id.clone(), task: task.to_owned(), events, stencil, reading, record, turn, takes_turns }
    }

    /// Renders all templates before the task starts. Waits for missing dependencies, and reports them as task events.
    ///
    /// # Errors
    /// If a template can never be rendered, or the disk is full.
    pub(super) async fn ready(&mut self, files: super::render::Files) -> Result<Pass, LaunchError> {
        let before = self.record.clone();
        if files == super::render::Files::Anew {
            self.record.clear();
        }
        let mut told = BTreeMap::new();
        let pass = loop {
            let pass = self.look(When::Start(files)).await?;
            if pass.missing.is_empty() {
                break pass;
            }
            let why: BTreeMap<&Dependency, Option<Why>> = pass.missing.iter().map(|d| (d, self.reading.why_not(d))).collect();
            if let Some((dependency, Some(why))) = why.iter().find(|(_, why)| matches!(why, Some(Why::Refused(_)))) {
                return Err(format!("{dependency}: {why}").into());
            }
            let kinds = why.iter().map(|(d, why)| ((*d).clone(), why.as_ref().map(Why::is_absent))).collect();
            // Dependencies that were only just requested are not worth reporting.
            if why.values().any(Option::is_some) && kinds != told {
                told = kinds;
                let each = why.iter().map(|(d, why)| why.as_ref().map_or_else(|| d.to_string(), |why| format!("{d} ({why})")));
                let words = format!("Missing: {}", each.collect::<Vec<_>>().join(", "));
                self.tell(News::Told(words)).await;
            }
            self.reading.heard().await;
        };
        if self.record != before {
            self.remember().await;
        }
        Ok(pass)
    }

    /// Renders from the known data, and repeats while the new dependencies yield more data.
    async fn look(&mut self, when: When) -> Result<Pass, LaunchError> {
        loop {
            let found = self.reading.found();
            let (stencil, record, values, turn) = (self.stencil.clone(), self.record.clone(), found.clone(), self.turn.clone());
            let pass = tokio::task::spawn_blocking(move || turn.take(|| stencil.pass(&record, &values, when)));
            let pass = pass.await.map_err(|e| format!("render templates: {e}"))??;
            let reads = pass.reads.iter().cloned().collect();
            self.reading.want(reads)?;
            if when.is_start() {
                self.record.clone_from(&pass.record);
            }
            // Stop once a file has changed under a running task: another pass would no longer see that change.
            if !pass.changed.is_empty() || self.reading.found() == found {
                return Ok(pass);
            }
        }
    }

    async fn tell(&self, news: News) {
        send(&self.events, Event::Templates(self.task.clone(), news)).await;
    }

    /// Saves the digests. The write is synchronous if the templates have dependencies, because the digests then decide about restarts.
    async fn remember(&self) {
        let change = vec![Change::Rendered(self.alloc.clone(), self.task.clone(), self.record.clone())];
        if !self.reading.wants_anything() {
            self.shared.db.write_soon(change);
        } else if let Err(error) = self.shared.db.write(change).await {
            tracing::error!(alloc = %self.alloc, task = %self.task, %error, "failed to persist template state");
        }
        self.tell(News::Rendered(self.record.clone())).await;
    }

    /// Watches the templates' dependencies. It is cancelled when the task exits.
    pub(super) async fn follow(mut self) {
        self.act_on_first().await;
        let (mut told, mut due_since) = (BTreeMap::new(), None);
        loop {
            let mut pass = self.look(When::Running).await;
            self.warn(&pass, &mut told).await;
            if let Ok(Pass { due, .. }) = &pass
                && !due.is_empty()
            {
                let splay = self.stencil.of(due).map(splay).max().unwrap_or_default();
                let reloads = self.takes_turns && !self.stencil.of(due).all(rolling::is_disruptive);
                let when = if reloads { When::Reloading } else { When::Acting };
                if !self.may_act(*due_since.get_or_insert_with(|| Instant::now() + splay), when).await {
                    continue;
                }
                let has_turn = self.takes_turns && when == When::Acting;
                if has_turn {
                    rolling::store_turn(&self.shared.db, &self.alloc).await;
                }
                pass = self.look(when).await;
                if has_turn && !pass.as_ref().is_ok_and(|pass| self.stencil.of(&pass.changed).any(rolling::is_disruptive)) {
                    self.tell(News::TurnUnused).await;
                }
                self.warn(&pass, &mut told).await;
            }
            due_since = None;
            let has_failed = pass.as_ref().map_or(true, |pass| !pass.failures.is_empty());
            let awaits_turn = pass.as_ref().is_ok_and(|pass| !pass.due.is_empty());
            if let Ok(pass) = pass
                && !pass.changed.is_empty()
            {
                self.act(pass).await;
                // More may have changed meanwhile.
                continue;
            }
            if !self.reading.wants_anything() {
                return;
            }
            // Retry on a timer, because a full disk may have space later.
            let again = if has_failed || awaits_turn { TRY_AGAIN } else { Duration::MAX };
            if tokio::time::timeout(again, self.reading.changed()).await.is_ok() {
                self.settle().await;
            }
        }
    }

    /// Runs the scripts that are also due after the first render. That they ran is saved in the record, so neither a restart that keeps the
    /// files nor a restarted agent runs them again.
    async fn act_on_first(&mut self) {
        let asks = self.stencil.templates.iter().filter_map(|t| Some((script_ran(t), t.script_at_start()?)));
        let (marks, scripts): (Vec<_>, Vec<_>) = asks.filter(|(mark, _)| !self.record.contains_key(mark)).unzip();
        if scripts.is_empty() {
            return;
        }
        let (scripts, done) = (scripts.into_iter().map(|script| self.stencil.script(script)).collect(), CancellationToken::new());
        self.tell(News::First(scripts, done.clone().drop_guard())).await;
        done.cancelled().await;
        self.record.extend(marks.into_iter().map(|mark| (mark, String::new())));
        self.remember().await;
    }

    /// Waits until `from`, then for a rolling change slot if one is needed. Returns false if the data changed again first.
    async fn may_act(&mut self, from: Instant, when: When) -> bool {
        let turn = rolling::wait(self.shared.link.clone(), self.alloc.clone(), self.task.clone(), self.events.clone());
        let takes_turns = self.takes_turns && when == When::Acting;
        let waited = async {
            tokio::time::sleep_until(from).await;
            if takes_turns {
                turn.await;
            }
        };
        tokio::select! {
            biased;
            () = waited => return true,
            () = self.reading.changed() => {}
        }
        self.settle().await;
        false
    }

    /// Reports the problems that keep files out of date, unless they were already reported.
    async fn warn(&self, pass: &Result<Pass, LaunchError>, told: &mut BTreeMap<String, String>) {
        let warnings = match pass {
            Ok(pass) => self.warnings(pass),
            Err(error) => [(error.words.clone(), error.words.clone())].into(),
        };
        for (_, words) in warnings.iter().filter(|(about, _)| !told.contains_key(*about)) {
            tracing::warn!(alloc = %self.alloc, task = %self.task, %words, "templates are not up to date");
            self.tell(News::Told(words.clone())).await;
        }
        *told = warnings;
    }

    /// The problems that keep files out of date, keyed by their subject.
    fn warnings(&self, pass: &Pass) -> BTreeMap<String, String> {
        let kept = |words: String| format!("{words}; the rendered files are unchanged");
        let mut warnings: BTreeMap<String, String> = pass.failures.iter().map(|why| (why.clone(), kept(why.clone()))).collect();
        for dependency in &pass.reads {
            if let Some(why) = self.reading.trouble(dependency, pass.missing.contains(dependency)) {
                warnings.insert(dependency.to_string(), kept(format!("{dependency}: {why}")));
            }
        }
        // One key for all servers, so that trying another server is not a new warning.
        warnings.extend(self.reading.away().map(|why| ("servers".to_owned(), kept(why))));
        warnings
    }

    /// Waits until the data has stopped changing for a while.
    async fn settle(&mut self) {
        let (min, max) = waits(&self.stencil.templates);
        let last = Instant::now() + max;
        while !min.is_zero() {
            drop(self.reading.found());
            let until = last.min(Instant::now() + min);
            if tokio::time::timeout_at(until, self.reading.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Applies the `change_mode` of the changed templates, once for all of them.
    async fn act(&mut self, pass: Pass) {
        self.record = pass.record;
        let changed: Vec<&Template> = self.stencil.of(&pass.changed).collect();
        let (mut restart, mut signals, mut scripts) = (false, BTreeSet::new(), Vec::new());
        for template in &changed {
            match template.change_mode.unwrap_or_default() {
                ChangeMode::Restart => restart = true,
                ChangeMode::Signal => _ = signals.insert(template.change_signal.clone()),
                ChangeMode::Script => scripts.extend(template.change_script.as_ref().map(|script| self.stencil.script(script))),
                ChangeMode::Noop => {}
            }
        }
        if restart || !signals.is_empty() || !scripts.is_empty() {
            let names: Vec<&str> = changed.iter().map(|t| t.dest_path.as_str()).collect();
            let reason = format!("rendered templates changed: {}", names.join(", "));
            let done = CancellationToken::new();
            let reads_services = pass.reads.iter().any(|read| matches!(read, Dependency::Service(_) | Dependency::Services));
            self.tell(News::Changed { restart, reads_services, signals, scripts, reason, done: done.clone().drop_guard() }).await;
            // Until then further changes wait, and a restarted agent runs the scripts again.
            done.cancelled().await;
        }
        // After a restart, the new start saves the digests. Until then the change does not count as applied.
        if !restart {
            self.remember().await;
        }
    }
}

/// A random part of the template's splay.
fn splay(template: &Template) -> Duration {
    template.splay.unwrap_or_default().to_std() * u32::from(jitter()) / 1_000
}

/// The longest minimum and maximum `wait` among the templates that can be re-rendered.
fn waits(templates: &[Template]) -> (Duration, Duration) {
    let of = |t: &Template| {
        let wait = t.wait.clone().unwrap_or_default();
        let min = wait.min.unwrap_or(DEFAULT_WAIT.0);
        (min, wait.max.unwrap_or(DEFAULT_WAIT.1).max(min))
    };
    let changing = templates.iter().filter(|t| t.once != Some(true)).map(of);
    let (min, max) = changing.fold((Nanos::ZERO, Nanos::ZERO), |(a, b), (min, max)| (a.max(min), b.max(max)));
    (min.to_std(), max.to_std())
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::task::WaitConfig;

    #[test]
    fn the_longest_wait_counts() {
        let wait = |min, max| {
            let nanos = |n: Option<i64>| n.map(Nanos::from_secs);
            Template { wait: Some(WaitConfig { min: nanos(min), max: nanos(max) }), ..Template::default() }
        };
        let seconds = |templates: &[Template]| {
            let (min, max) = waits(templates);
            (min.as_secs(), max.as_secs())
        };
        assert_eq!(seconds(&[Template::default()]), (5, 240));
        assert_eq!(seconds(&[wait(Some(0), Some(0)), wait(Some(2), None)]), (2, 240));
        assert_eq!(seconds(&[wait(Some(0), Some(0))]), (0, 0));
        assert_eq!(seconds(&[wait(Some(300), None)]), (300, 300), "a least wait that is longer than the most");
        let once = Template { once: Some(true), ..Template::default() };
        assert_eq!(seconds(&[once, wait(Some(1), Some(2))]), (1, 2));
    }

    #[test]
    fn the_splay_is_a_bound() {
        let template = Template { splay: Some(Nanos::from_secs(3)), ..Template::default() };
        for _ in 0..100 {
            assert!(splay(&template) <= Duration::from_secs(3));
        }
        assert_eq!(splay(&Template::default()), Duration::ZERO);
    }
}
