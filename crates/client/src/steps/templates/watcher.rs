//! Watches the cluster data that templates read: a task's start waits for that data, and the templates are re-rendered when it changes.
//!
//! Each running task has one watcher. After a change it waits for the values to stop changing (`wait`), for a random part of the `splay`,
//! and, if the change can stop the task, for a rolling change slot: the servers' permission to disrupt this allocation ([`rolling`]). It
//! then writes the changed files and sends the runner the actions to take. Missing data, errors and unreachable sources leave the last good
//! file in place and are reported once. Digests are persisted only after the change is applied, so an agent that crashes in between applies
//! it again.

use crate::{
    db::{Change, Db},
    events::{Event, TemplateEvent, send},
    redactor::{Redactor, secrets_in},
    rolling,
    task::{
        error::{LaunchError, blocking},
        permit::WritePermit,
        render::{FilePolicy, RenderMode, RenderPass, RenderRecord, Renderer, is_disruptive, script_ran_key},
    },
};
use floe_inputs::values::{MissingReason, Subscription};
use floe_model::{
    AllocId, Nanos,
    condition::Condition,
    phrase::Phrase,
    task::{ChangeMode, Template},
};
use floe_node::{jitter, link::Link};
use floe_template::{Dependency, Found};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

/// The default minimum and maximum time to wait for values to settle before re-rendering.
const DEFAULT_WAIT: (Nanos, Nanos) = (Nanos::from_secs(5), Nanos::from_secs(240));

/// The delay before a failed render or write is retried without a change.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The digests of an allocation's rendered templates, by task.
pub(super) type RenderRecords = Arc<Mutex<BTreeMap<String, RenderRecord>>>;

/// A task's templates, with the subscription to their data.
pub(super) struct Watcher {
    pub(super) db: Db,
    pub(super) link: Link,
    /// The digests of all tasks, shared so that the task's next watcher can continue from this one's record.
    pub(super) rendered: RenderRecords,
    pub(super) alloc: AllocId,
    pub(super) task: String,
    pub(super) events: mpsc::Sender<Event>,
    pub(super) renderer: Arc<Renderer>,
    pub(super) subscription: Subscription,
    pub(super) record: RenderRecord,
    pub(super) permit: WritePermit,
    pub(super) redactor: Redactor,
    /// Whether disruptive changes need a rolling change slot.
    pub(super) needs_slot: bool,
}

impl Watcher {
    /// Renders all templates before the task starts. Waits for missing dependencies, and reports them as task events.
    ///
    /// # Errors
    /// If a template can never be rendered, or the disk is full.
    pub(super) async fn render_for_start(&mut self, file_policy: FilePolicy) -> Result<RenderPass, LaunchError> {
        let before = self.record.clone();
        if file_policy == FilePolicy::Rewrite {
            self.record.clear();
        }
        let mut reported = BTreeMap::new();
        let pass = loop {
            let pass = self.render(RenderMode::Start(file_policy)).await?;
            if pass.missing.is_empty() {
                break pass;
            }
            let reason: BTreeMap<&Dependency, Option<MissingReason>> =
                pass.missing.iter().map(|d| (d, self.subscription.missing_reason(d))).collect();
            if let Some((dependency, Some(reason))) = reason.iter().find(|(_, reason)| matches!(reason, Some(MissingReason::Refused(_)))) {
                return Err(format!("{dependency}: {reason}").into());
            }
            let kinds = reason.iter().map(|(d, reason)| ((*d).clone(), reason.as_ref().map(MissingReason::is_absent))).collect();
            // Dependencies that were only just requested are not worth reporting.
            if reason.values().any(Option::is_some) && kinds != reported {
                reported = kinds;
                let descriptions =
                    reason.iter().map(|(d, reason)| reason.as_ref().map_or_else(|| d.to_string(), |reason| format!("{d} ({reason})")));
                let message = format!("{}{}", Phrase::MissingInput, descriptions.collect::<Vec<_>>().join(", "));
                self.notify(TemplateEvent::Message(message)).await;
            }
            self.subscription.any_update().await;
        };
        if self.record != before {
            self.save().await;
        }
        self.set_condition(Condition::MissingKey, self.renderer.missing_keys(&pass.record)).await;
        Ok(pass)
    }

    async fn set_condition(&self, condition: Condition, message: Option<String>) {
        if !self.renderer.templates.is_empty() {
            self.notify(TemplateEvent::Condition(condition, message)).await;
        }
    }

    /// Renders from the known data, and repeats while the new dependencies yield more data.
    async fn render(&mut self, mode: RenderMode) -> Result<RenderPass, LaunchError> {
        loop {
            let found = self.subscription.current_values();
            self.record_secrets(&found, mode).await?;
            let (renderer, record, values, permit) = (self.renderer.clone(), self.record.clone(), found.clone(), self.permit.clone());
            let pass = floe_node::spawn_blocking(move || permit.run(|| renderer.pass(&record, &values, mode)));
            let pass = pass.await.map_err(|e| format!("render templates: {e}"))??;
            let reads = pass.reads.iter().cloned().collect();
            self.subscription.set_dependencies(reads)?;
            if mode.is_start() || pass.changed.is_empty() {
                self.record.clone_from(&pass.record);
            }
            // Stop once a file has changed under a running task: another pass would no longer see that change.
            if !pass.changed.is_empty() || self.subscription.current_values() == found {
                return Ok(pass);
            }
        }
    }

    /// The values of the start have their own source, because the process keeps its environment through any number of changes.
    async fn record_secrets(&self, found: &BTreeMap<Dependency, Found>, mode: RenderMode) -> Result<(), LaunchError> {
        let source = if mode.is_start() { "first render" } else { "render" };
        if !self.redactor.add(&self.task, source, found.values().flat_map(secrets_in)) {
            return Ok(());
        }
        let redactor = self.redactor.clone();
        let permit = self.permit.clone();
        let task = self.task.clone();
        let task_dir = self.renderer.dirs.task_dir.clone();
        let failure = |error| LaunchError::retryable(format!("record the values to redact: {error}"));
        blocking(move || permit.run(|| redactor.save(&task, &task_dir).map_err(failure))).await
    }

    async fn notify(&self, event: TemplateEvent) {
        send(&self.events, Event::Templates(self.task.clone(), event)).await;
    }

    /// Saves the digests. If the templates have dependencies, waits for the write, because the digests then determine whether the task is
    /// restarted.
    async fn save(&self) {
        let change = vec![Change::Rendered(self.alloc.clone(), self.task.clone(), self.record.clone())];
        if !self.subscription.has_dependencies() {
            self.db.write_deferred(change);
        } else if let Err(error) = self.db.write(change).await {
            tracing::error!(alloc = %self.alloc, task = %self.task, %error, "failed to persist template state");
        }
        self.rendered.lock().insert(self.task.clone(), self.record.clone());
    }

    /// Watches the templates' dependencies. It is cancelled when the task exits.
    pub(super) async fn watch(mut self) {
        self.run_first_render_scripts().await;
        let (mut reported, mut due_since) = (BTreeMap::new(), None);
        loop {
            let mut pass = self.render(RenderMode::NoopOnly).await;
            self.report_warnings(&pass, &mut reported).await;
            if let Ok(RenderPass { withheld, .. }) = &pass
                && !withheld.is_empty()
            {
                let splay = self.renderer.select(withheld).map(splay).max().unwrap_or_default();
                let has_non_disruptive = self.needs_slot && !self.renderer.select(withheld).all(is_disruptive);
                let mode = if has_non_disruptive { RenderMode::NonDisruptive } else { RenderMode::AllChanges };
                if !self.wait_to_apply(*due_since.get_or_insert_with(|| Instant::now() + splay), mode).await {
                    continue;
                }
                let has_slot = self.needs_slot && mode == RenderMode::AllChanges;
                if has_slot {
                    rolling::store_slot(&self.db, &self.alloc).await;
                }
                pass = self.render(mode).await;
                if has_slot && !pass.as_ref().is_ok_and(|pass| self.renderer.select(&pass.changed).any(is_disruptive)) {
                    self.notify(TemplateEvent::SlotUnused).await;
                }
                self.report_warnings(&pass, &mut reported).await;
            }
            due_since = None;
            let has_failed = pass.as_ref().map_or(true, |pass| !pass.failures.is_empty());
            let awaits_slot = pass.as_ref().is_ok_and(|pass| !pass.withheld.is_empty());
            if let Ok(pass) = pass
                && !pass.changed.is_empty()
            {
                self.apply_changes(pass).await;
                // More may have changed meanwhile.
                continue;
            }
            if !self.subscription.has_dependencies() {
                return;
            }
            // Retry on a timer, because a full disk may have space later.
            let timeout = if has_failed || awaits_slot { RETRY_INTERVAL } else { Duration::MAX };
            if tokio::time::timeout(timeout, self.subscription.changed()).await.is_ok() {
                self.debounce().await;
            }
        }
    }

    /// For a database with failover or an archive: a restore replaces its data under the same files, and undoes what the scripts did.
    pub(super) fn repeat_first_render_scripts(&mut self) {
        for template in &self.renderer.templates {
            self.record.remove(&script_ran_key(template));
        }
    }

    /// Runs the scripts that are configured to also run after the first render. The record notes that they ran, so neither a task restart
    /// that keeps the files nor a restarted agent runs them again.
    async fn run_first_render_scripts(&mut self) {
        let candidates = self.renderer.templates.iter().filter_map(|t| Some((script_ran_key(t), t.script_at_start()?)));
        let (keys, scripts): (Vec<_>, Vec<_>) = candidates.filter(|(key, _)| !self.record.contains_key(key)).unzip();
        if scripts.is_empty() {
            return;
        }
        let (scripts, done) = (scripts.into_iter().map(|script| self.renderer.script(script)).collect(), CancellationToken::new());
        self.notify(TemplateEvent::FirstRender(scripts, done.clone().drop_guard())).await;
        done.cancelled().await;
        self.record.extend(keys.into_iter().map(|key| (key, String::new())));
        self.save().await;
    }

    /// Waits until `from`, then for a rolling change slot if one is needed. Returns false if the data changed again first.
    async fn wait_to_apply(&mut self, from: Instant, mode: RenderMode) -> bool {
        let slot = rolling::wait_for_slot(self.link.clone(), self.alloc.clone(), self.task.clone(), self.events.clone());
        let needs_slot = self.needs_slot && mode == RenderMode::AllChanges;
        let waited = async {
            tokio::time::sleep_until(from).await;
            if needs_slot {
                slot.await;
            }
        };
        tokio::select! {
            biased;
            () = waited => return true,
            () = self.subscription.changed() => {}
        }
        self.debounce().await;
        false
    }

    /// Reports the problems that keep files out of date, unless they were already reported.
    async fn report_warnings(&self, pass: &Result<RenderPass, LaunchError>, reported: &mut BTreeMap<String, String>) {
        let warnings = match pass {
            Ok(pass) => self.warnings(pass),
            Err(error) => [(error.message.clone(), error.message.clone())].into(),
        };
        for (_, words) in warnings.iter().filter(|(subject, _)| !reported.contains_key(*subject)) {
            tracing::warn!(alloc = %self.alloc, task = %self.task, words = %self.redactor.redact(words), "templates are not up to date");
            // Without dependencies the watcher ends, and could not close the condition.
            match self.subscription.has_dependencies() {
                true => self.set_condition(Condition::StaleTemplate, Some(words.clone())).await,
                false => self.notify(TemplateEvent::Message(words.clone())).await,
            }
        }
        if reported.keys().any(|subject| !warnings.contains_key(subject))
            && let Some(remaining) = warnings.values().next_back()
        {
            self.set_condition(Condition::StaleTemplate, Some(remaining.clone())).await;
        }
        let is_current = warnings.is_empty() && pass.as_ref().is_ok_and(|pass| pass.missing.is_empty() && pass.withheld.is_empty());
        if is_current || !self.subscription.has_dependencies() {
            self.set_condition(Condition::StaleTemplate, None).await;
        }
        if let Ok(pass) = pass
            && pass.missing.is_empty()
        {
            self.set_condition(Condition::MissingKey, self.renderer.missing_keys(&pass.record)).await;
        }
        *reported = warnings;
    }

    /// The problems that keep files out of date, keyed by their subject.
    fn warnings(&self, pass: &RenderPass) -> BTreeMap<String, String> {
        let unchanged = |message: String| format!("{message}; the rendered files are unchanged");
        let mut warnings: BTreeMap<String, String> =
            pass.failures.iter().map(|reason| (reason.clone(), unchanged(reason.clone()))).collect();
        for dependency in &pass.reads {
            if let Some(reason) = self.subscription.stale_reason(dependency, pass.missing.contains(dependency)) {
                warnings.insert(dependency.to_string(), unchanged(format!("{dependency}: {reason}")));
            }
        }
        // Use one key for all servers, so that trying another server does not produce a new warning.
        let reads_servers = pass.reads.iter().any(|read| read.store().is_none() && !matches!(read, Dependency::File(_)));
        warnings
            .extend(self.subscription.server_outage().filter(|_| reads_servers).map(|reason| ("servers".to_owned(), unchanged(reason))));
        warnings
    }

    /// Waits until the data has stopped changing for a while.
    async fn debounce(&mut self) {
        let (min, max) = wait_bounds(&self.renderer.templates);
        let deadline = Instant::now() + max;
        while !min.is_zero() {
            drop(self.subscription.current_values());
            let until = deadline.min(Instant::now() + min);
            if tokio::time::timeout_at(until, self.subscription.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Applies the `change_mode` of the changed templates, once for all of them.
    async fn apply_changes(&mut self, pass: RenderPass) {
        self.record = pass.record;
        let changed: Vec<&Template> = self.renderer.select(&pass.changed).collect();
        let (mut restart, mut signals, mut scripts) = (false, BTreeSet::new(), Vec::new());
        for template in &changed {
            match template.change_mode.unwrap_or_default() {
                ChangeMode::Restart => restart = true,
                ChangeMode::Signal => _ = signals.insert(template.change_signal.clone()),
                ChangeMode::Script => scripts.extend(template.change_script.as_ref().map(|script| self.renderer.script(script))),
                ChangeMode::Noop => {}
            }
        }
        if restart || !signals.is_empty() || !scripts.is_empty() {
            let names: Vec<&str> = changed.iter().map(|t| t.dest_path.as_str()).collect();
            let reason = format!("rendered templates changed: {}", names.join(", "));
            let done = CancellationToken::new();
            let reads_services = pass.reads.iter().any(|read| matches!(read, Dependency::Service(_) | Dependency::Services));
            self.notify(TemplateEvent::Changed { restart, reads_services, signals, scripts, reason, done: done.clone().drop_guard() })
                .await;
            // Wait until the change is applied. This holds back further changes, and an agent that restarts before then runs the scripts
            // again.
            done.cancelled().await;
        }
        // If the task restarts, its next start saves the digests. Until then the change does not count as applied.
        if !restart {
            self.save().await;
        }
    }
}

/// A random part of the template's splay.
fn splay(template: &Template) -> Duration {
    template.splay.unwrap_or_default().to_std() * u32::from(jitter()) / 1_000
}

/// The longest minimum and maximum `wait` among the templates that can be re-rendered.
fn wait_bounds(templates: &[Template]) -> (Duration, Duration) {
    let bounds = |t: &Template| {
        let wait = t.wait.clone().unwrap_or_default();
        let min = wait.min.unwrap_or(DEFAULT_WAIT.0);
        (min, wait.max.unwrap_or(DEFAULT_WAIT.1).max(min))
    };
    let changing = templates.iter().filter(|t| t.once != Some(true)).map(bounds);
    let (min, max) = changing.fold((Nanos::ZERO, Nanos::ZERO), |(a, b), (min, max)| (a.max(min), b.max(max)));
    (min.to_std(), max.to_std())
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::task::WaitConfig;

    #[test]
    fn longest_wait_wins() {
        let wait = |min, max| {
            let nanos = |n: Option<i64>| n.map(Nanos::from_secs);
            Template { wait: Some(WaitConfig { min: nanos(min), max: nanos(max) }), ..Template::default() }
        };
        let seconds = |templates: &[Template]| {
            let (min, max) = wait_bounds(templates);
            (min.as_secs(), max.as_secs())
        };
        assert_eq!(seconds(&[Template::default()]), (5, 240));
        assert_eq!(seconds(&[wait(Some(0), Some(0)), wait(Some(2), None)]), (2, 240));
        assert_eq!(seconds(&[wait(Some(0), Some(0))]), (0, 0));
        assert_eq!(seconds(&[wait(Some(300), None)]), (300, 300), "the minimum wait exceeds the default maximum");
        let once = Template { once: Some(true), ..Template::default() };
        assert_eq!(seconds(&[once, wait(Some(1), Some(2))]), (1, 2));
    }

    #[test]
    fn random_delay_is_bounded_by_splay() {
        let template = Template { splay: Some(Nanos::from_secs(3)), ..Template::default() };
        for _ in 0..100 {
            assert!(splay(&template) <= Duration::from_secs(3));
        }
        assert_eq!(splay(&Template::default()), Duration::ZERO);
    }
}
