//! Who follows the templates of which task, and what the runner does with what they tell.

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

/// What a runner hears about the templates of a task.
#[derive(Debug)]
pub(crate) enum News {
    /// There is something to tell.
    Told(String),
    /// A token could not be obtained or renewed.
    Token(String),
    /// What they say is remembered.
    Rendered(Record),
    /// They say something else, while the task runs.
    Changed {
        restart: bool,
        reads_services: bool,
        signals: BTreeSet<String>,
        scripts: Vec<ChangeScript>,
        /// What changed, for the events.
        reason: String,
        /// Dropped when all of it is done.
        done: DropGuard,
    },
    /// They were rendered for the first time, and the task runs: these scripts are due. The guard is dropped when they have ended.
    First(Vec<ChangeScript>, DropGuard),
    /// The allocation got its turn, but nothing was left to act on.
    TurnUnused,
    /// A script that they asked for has ended.
    Script(Ended),
}

/// What serves one process of a task while it runs.
pub(super) struct Attendants {
    pub(super) templates: Templates,
    pub(super) credentials: Option<Credentials>,
    pub(super) api_socket: Option<DropGuard>,
}

impl Attendants {
    /// Never returns: it is cancelled when the process ends.
    pub(super) async fn follow(self) {
        let Attendants { templates, mut credentials, api_socket: _listening } = self;
        // Most tasks have nothing to follow, and keep only the socket.
        Box::pin(async { tokio::join!(templates.follow(), OptionFuture::from(credentials.as_mut().map(Credentials::follow))) }).await;
        std::future::pending().await
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Followers {
    /// What the templates of each task say.
    rendered: BTreeMap<String, Record>,
    /// Each follower ends when it is removed here.
    following: BTreeMap<String, DropGuard>,
    /// Held by whoever writes files of templates.
    files: Arc<Mutex<()>>,
}

impl Followers {
    /// Those of an allocation for whose tasks an earlier agent rendered this.
    pub(super) fn of(rendered: BTreeMap<String, Record>) -> Followers {
        Followers { rendered, ..Followers::default() }
    }

    /// What the next follower of a task needs; that of an earlier life of the task ends now.
    pub(super) fn next(&mut self, task: &str) -> (Record, Turn) {
        let given_up = CancellationToken::new();
        self.following.insert(task.to_owned(), given_up.clone().drop_guard());
        let record = self.rendered.get(task).cloned().unwrap_or_default();
        (record, Turn { lock: self.files.clone(), given_up })
    }

    /// The task's process is no more.
    pub(super) fn end(&mut self, task: &str) {
        self.following.remove(task);
    }
}

impl Runner {
    /// Follows the templates of a task that an earlier agent started.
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

    /// Something is new about the templates of a task.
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
        // Only now can it be seen how it fares.
        if acts {
            self.keep_turn();
        }
    }

    /// One after the other, beside the task.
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
                // One that ended meanwhile needs no signal.
                if let Err(error) = process.signal(signal) {
                    tracing::debug!(%error, "failed to send a template's change_signal");
                }
            });
        }
    }
}
