//! Tracks each task's template watcher, and handles the watchers' events in the runner.

use super::{
    Event, Runner,
    credentials::Credentials,
    launch::{LaunchError, blocking},
    render::Record,
    script::{self, Ended},
    send, spec,
    templates::{Templates, Turn},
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
pub(crate) enum News {
    /// A message for the task's events.
    Told(String),
    /// A token could not be obtained or renewed.
    Token(String),
    /// The templates were rendered, with these digests.
    Rendered(Record),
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
    First(Vec<ChangeScript>, DropGuard),
    /// The allocation got a rolling change slot, but no change was left to apply.
    TurnUnused,
    /// A `change_script` has finished.
    Script(Ended),
}

/// The template watcher, credentials and API socket that serve one process of a task.
pub(super) struct Attendants {
    pub(super) templates: Templates,
    pub(super) credentials: Option<Credentials>,
    pub(super) api_socket: Option<DropGuard>,
}

impl Attendants {
    /// Never returns: it is cancelled when the process exits.
    pub(super) async fn follow(self) {
        let Attendants { templates, mut credentials, api_socket: _listening } = self;
        // Most tasks have nothing to watch, and keep only the socket.
        Box::pin(async { tokio::join!(templates.follow(), OptionFuture::from(credentials.as_mut().map(Credentials::follow))) }).await;
        std::future::pending().await
    }
}

/// The template watchers of an allocation's tasks.
#[derive(Default)]
pub(super) struct Followers {
    /// The digests of the rendered templates, by task.
    rendered: BTreeMap<String, Record>,
    /// Removing an entry cancels that task's watcher.
    following: BTreeMap<String, DropGuard>,
    /// Held while template files are written.
    files: Arc<Mutex<()>>,
}

impl Followers {
    /// Starts from the digests that a previous agent saved.
    pub(super) fn of(rendered: BTreeMap<String, Record>) -> Followers {
        Followers { rendered, ..Followers::default() }
    }

    /// Cancels the task's current watcher, and returns the record and permit for its next one.
    pub(super) fn next(&mut self, task: &str) -> (Record, Turn) {
        let given_up = CancellationToken::new();
        self.following.insert(task.to_owned(), given_up.clone().drop_guard());
        let record = self.rendered.get(task).cloned().unwrap_or_default();
        (record, Turn { lock: self.files.clone(), given_up })
    }

    /// Cancels the watcher of a task whose process has exited.
    pub(super) fn end(&mut self, task: &str) {
        self.following.remove(task);
    }
}

impl Runner {
    /// Resumes watching the templates of a task that a previous agent started.
    pub(super) fn follow(&mut self, task: String) {
        let (shared, events) = (self.shared.clone(), self.events.clone());
        let (record, turn) = self.followers.next(&task);
        let mut alloc = (*self.alloc).clone();
        alloc.network_status = self.network_status();
        tokio::spawn(turn.given_up.clone().run_until_cancelled_owned(async move {
            let owner = alloc.clone();
            let fatal = |words| LaunchError { words, fatal: true };
            let resumed = async {
                let (credentials, injected) = Credentials::resume(&shared, &alloc, &task, (&turn, &events)).await?.unzip();
                let injected = injected.unwrap_or_default();
                let draft = blocking(move |shared, task| spec::draft(shared, &owner, task, None, injected).map_err(fatal), &shared, &task);
                Ok::<_, LaunchError>((draft.await?, credentials))
            };
            match resumed.await {
                Ok((spec::Draft { stencil, api_socket, .. }, credentials)) => {
                    let stop = turn.given_up.clone();
                    let templates = Templates::new(&shared, &alloc, &task, (stencil, record), (turn, events));
                    tokio::spawn(stop.run_until_cancelled_owned(Attendants { templates, credentials, api_socket }.follow()));
                }
                Err(error) => tracing::error!(alloc = %alloc.id, %task, error = %error.words, "cannot watch the task's templates"),
            }
        }));
    }

    /// Handles an event from a task's templates.
    pub(super) fn hear_of_templates(&mut self, task: String, news: News) {
        let may_fail = |script: &ChangeScript| script.fail_on_error == Some(true);
        let acts = matches!(&news, News::Changed { restart, scripts, .. } if *restart || scripts.iter().any(may_fail));
        match news {
            News::Told(message) => self.tell(Input::Template { task, message }),
            News::Token(message) => self.tell(Input::Token { task, message }),
            News::Rendered(record) => _ = self.followers.rendered.insert(task, record),
            News::Changed { restart: true, reads_services: true, reason, .. } => self.tell(Input::RestartAtOnce { task, reason }),
            News::Changed { restart: true, reason, .. } => self.tell(Input::Restart { task, reason }),
            News::Changed { signals, scripts, reason, done, .. } => {
                self.signal_of_templates(&task, &signals, &reason);
                self.run_scripts(&task, scripts, done);
            }
            News::TurnUnused => self.keep_turn(),
            News::First(scripts, done) => self.run_scripts(&task, scripts, done),
            News::Script(Ended { message, failed: None }) => self.tell(Input::ScriptEnded { task, message }),
            News::Script(Ended { message, failed: Some(fatal) }) => self.tell(Input::ScriptFailed { task, message, fatal }),
        }
        // Only from now on does the allocation's health reflect the change.
        if acts {
            self.keep_turn();
        }
    }

    /// Runs the scripts in sequence, inside the task.
    fn run_scripts(&self, task: &str, scripts: Vec<ChangeScript>, done: DropGuard) {
        let Some(process) = self.running.get(task).cloned().filter(|_| !scripts.is_empty()) else { return };
        let (events, exe, task) = (self.events.clone(), self.shared.config.exe.clone(), task.to_owned());
        tokio::spawn(async move {
            for script in scripts {
                let ended = script::run(&process, &script, &exe).await;
                send(&events, Event::Templates(task.clone(), News::Script(ended))).await;
            }
            drop(done);
        });
    }

    fn signal_of_templates(&mut self, task: &str, signals: &BTreeSet<String>, reason: &str) {
        let Some(process) = self.running.get(task).cloned() else { return };
        for name in signals {
            let (signal, process) = (super::parse_signal(name), process.clone());
            self.tell(Input::Signaled { task: task.to_owned(), signal: signal.to_string(), reason: reason.to_owned() });
            tokio::task::spawn_blocking(move || {
                // The process may have exited in the meantime.
                if let Err(error) = process.signal(signal) {
                    tracing::debug!(%error, "failed to send a template's change_signal");
                }
            });
        }
    }
}
