//! Tracks each task's template watcher, and handles the watchers' events in the runner.

use super::{
    Event, Runner,
    credentials::Credentials,
    launch::{LaunchError, blocking},
    render::RenderRecord,
    script::{self, ScriptOutcome},
    send, spec,
    templates::{Templates, WritePermit},
};
use floe_model::task::ChangeScript;
use floe_tasks::Input;
use futures::future::OptionFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// An event from a task's templates or credentials.
#[derive(Debug)]
pub(crate) enum TemplateEvent {
    /// A message for the task's events.
    Message(String),
    /// A token could not be obtained or renewed.
    Token(String),
    /// The templates were rendered, with these digests.
    Rendered(RenderRecord),
    /// The output changed while the task is running.
    Changed {
        restart: bool,
        reads_services: bool,
        signals: BTreeSet<String>,
        scripts: Vec<ChangeScript>,
        /// A description of the change, for the task's events.
        reason: String,
        /// Dropped when the change has been applied.
        done: DropGuard,
    },
    /// The task is running after the first render, so these scripts are due. The guard is dropped when they have finished.
    FirstRender(Vec<ChangeScript>, DropGuard),
    /// The allocation got a rolling change slot, but no change was left to apply.
    SlotUnused,
    /// A `change_script` has finished.
    ScriptFinished(ScriptOutcome),
}

/// The template watcher, credentials and API socket that serve one process of a task.
pub(super) struct TaskHooks {
    pub(super) templates: Templates,
    pub(super) credentials: Option<Credentials>,
    pub(super) api_socket: Option<DropGuard>,
}

impl TaskHooks {
    /// Never returns: it is cancelled when the process exits.
    pub(super) async fn run(self) {
        let TaskHooks { templates, mut credentials, api_socket: _listening } = self;
        // Most tasks have nothing to watch, and keep only the socket.
        Box::pin(async { tokio::join!(templates.watch(), OptionFuture::from(credentials.as_mut().map(Credentials::watch_tokens))) }).await;
        std::future::pending().await
    }
}

/// The template watchers of an allocation's tasks.
#[derive(Default)]
pub(super) struct Watchers {
    /// The digests of the rendered templates, by task.
    rendered: BTreeMap<String, RenderRecord>,
    /// Removing an entry cancels that task's watcher.
    active: BTreeMap<String, DropGuard>,
    /// Held while template files are written.
    write_lock: Arc<Mutex<()>>,
}

impl Watchers {
    /// Starts from the digests that a previous agent saved.
    pub(super) fn restore(rendered: BTreeMap<String, RenderRecord>) -> Watchers {
        Watchers { rendered, ..Watchers::default() }
    }

    /// Cancels the task's current watcher, and returns the record and permit for its next one.
    pub(super) fn replace(&mut self, task: &str) -> (RenderRecord, WritePermit) {
        let cancel = CancellationToken::new();
        self.active.insert(task.to_owned(), cancel.clone().drop_guard());
        let record = self.rendered.get(task).cloned().unwrap_or_default();
        (record, WritePermit { lock: self.write_lock.clone(), cancel })
    }

    /// Cancels the watcher of a task whose process has exited.
    pub(super) fn stop(&mut self, task: &str) {
        self.active.remove(task);
    }
}

impl Runner {
    /// Resumes watching the templates of a task that a previous agent started.
    pub(super) fn resume_watcher(&mut self, task: String) {
        let (shared, events) = (self.shared.clone(), self.events.clone());
        let (record, permit) = self.watchers.replace(&task);
        let mut alloc = (*self.alloc).clone();
        alloc.network_status = self.network_status();
        tokio::spawn(permit.cancel.clone().run_until_cancelled_owned(async move {
            let owner = alloc.clone();
            let fatal = |message| LaunchError { message, fatal: true };
            let resumed = async {
                let (credentials, injected) = Credentials::resume(&shared, &alloc, &task, (&permit, &events)).await?.unzip();
                let injected = injected.unwrap_or_default();
                let draft = blocking(move |shared, task| spec::draft(shared, &owner, task, None, injected).map_err(fatal), &shared, &task);
                Ok::<_, LaunchError>((draft.await?, credentials))
            };
            match resumed.await {
                Ok((spec::Draft { renderer, api_socket, .. }, credentials)) => {
                    let stop = permit.cancel.clone();
                    let templates = Templates::new(&shared, &alloc, &task, (renderer, record), (permit, events));
                    tokio::spawn(stop.run_until_cancelled_owned(TaskHooks { templates, credentials, api_socket }.run()));
                }
                Err(error) => tracing::error!(alloc = %alloc.id, %task, error = %error.message, "cannot watch the task's templates"),
            }
        }));
    }

    /// Handles an event from a task's templates.
    pub(super) fn handle_template_event(&mut self, task: String, event: TemplateEvent) {
        let may_fail = |script: &ChangeScript| script.fail_on_error == Some(true);
        let is_disruptive = matches!(&event, TemplateEvent::Changed { restart, scripts, .. } if *restart || scripts.iter().any(may_fail));
        match event {
            TemplateEvent::Message(message) => self.dispatch(Input::Template { task, message }),
            TemplateEvent::Token(message) => self.dispatch(Input::Token { task, message }),
            TemplateEvent::Rendered(record) => _ = self.watchers.rendered.insert(task, record),
            TemplateEvent::Changed { restart: true, reads_services: true, reason, .. } => {
                self.dispatch(Input::RestartImmediately { task, reason })
            }
            TemplateEvent::Changed { restart: true, reason, .. } => self.dispatch(Input::Restart { task, reason }),
            TemplateEvent::Changed { signals, scripts, reason, done, .. } => {
                self.send_change_signals(&task, &signals, &reason);
                self.run_scripts(&task, scripts, done);
            }
            TemplateEvent::SlotUnused => self.hold_slot(),
            TemplateEvent::FirstRender(scripts, done) => self.run_scripts(&task, scripts, done),
            TemplateEvent::ScriptFinished(ScriptOutcome { message, failed: None }) => {
                self.dispatch(Input::ScriptSucceeded { task, message })
            }
            TemplateEvent::ScriptFinished(ScriptOutcome { message, failed: Some(fatal) }) => {
                self.dispatch(Input::ScriptFailed { task, message, fatal })
            }
        }
        // Only from now on does the allocation's health reflect the change.
        if is_disruptive {
            self.hold_slot();
        }
    }

    /// Runs the scripts in sequence, inside the task.
    fn run_scripts(&self, task: &str, scripts: Vec<ChangeScript>, done: DropGuard) {
        let Some(process) = self.running.get(task).cloned().filter(|_| !scripts.is_empty()) else { return };
        let (events, exe, task) = (self.events.clone(), self.shared.config.exe.clone(), task.to_owned());
        tokio::spawn(async move {
            for script in scripts {
                let outcome = script::run(&process, &script, &exe).await;
                send(&events, Event::Templates(task.clone(), TemplateEvent::ScriptFinished(outcome))).await;
            }
            drop(done);
        });
    }

    fn send_change_signals(&mut self, task: &str, signals: &BTreeSet<String>, reason: &str) {
        let Some(process) = self.running.get(task).cloned() else { return };
        for name in signals {
            let (signal, process) = (super::parse_signal(name), process.clone());
            self.dispatch(Input::Signaled { task: task.to_owned(), signal: signal.to_string(), reason: reason.to_owned() });
            tokio::task::spawn_blocking(move || {
                // The process may have exited in the meantime.
                if let Err(error) = process.signal(signal) {
                    tracing::debug!(%error, "failed to send a template's change_signal");
                }
            });
        }
    }
}
