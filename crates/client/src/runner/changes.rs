//! Applies the changes that a task's templates and credentials report: restarts, signals and scripts.

use super::{Runner, script};
use crate::{
    events::{Event, ScriptOutcome, TemplateEvent, send},
    task::spec::parse_signal,
};
use floe_model::task::ChangeScript;
use floe_tasks::Input;
use std::collections::BTreeSet;
use tokio_util::sync::DropGuard;

impl Runner {
    /// Handles an event from a task's templates.
    pub(super) fn handle_template_event(&mut self, task: String, event: TemplateEvent) {
        let may_fail = |script: &ChangeScript| script.fail_on_error == Some(true);
        let is_disruptive = matches!(&event, TemplateEvent::Changed { restart, scripts, .. } if *restart || scripts.iter().any(may_fail));
        match event {
            TemplateEvent::Message(message) => self.dispatch(Input::Template { task, message }),
            TemplateEvent::TokenError(message) => self.dispatch(Input::Token { task, message }),
            TemplateEvent::Condition(condition, message) => self.dispatch(Input::Condition { task, condition, message }),
            TemplateEvent::Changed { restart: true, reads_services: true, reason, .. } => {
                self.dispatch(Input::RestartImmediately { task, reason })
            }
            TemplateEvent::Changed { restart: true, reason, .. } => self.dispatch(Input::Restart { task, reason }),
            TemplateEvent::Changed { signals, scripts, reason, done, .. } => {
                self.send_change_signals(&task, &signals, &reason);
                self.run_scripts(&task, scripts, done);
            }
            TemplateEvent::SlotUnused => self.hold_rolling_slot(),
            TemplateEvent::FirstRender(scripts, done) => self.run_scripts(&task, scripts, done),
            TemplateEvent::ScriptFinished(ScriptOutcome { message, failed: None }) => {
                self.dispatch(Input::ScriptSucceeded { task, message })
            }
            TemplateEvent::ScriptFinished(ScriptOutcome { message, failed: Some(fatal) }) => {
                // A restart or stop kills the script, which must not fail the task.
                let fatal = fatal && self.machine.running().any(|name| name == task);
                self.dispatch(Input::ScriptFailed { task, message, fatal })
            }
        }
        // Start reporting health only now, so that the reported health reflects the change.
        if is_disruptive {
            self.hold_rolling_slot();
        }
    }

    /// Runs the scripts in sequence, inside the task.
    fn run_scripts(&self, task: &str, scripts: Vec<ChangeScript>, done: DropGuard) {
        let Some(process) = self.tasks.running.get(task).cloned().filter(|_| !scripts.is_empty()) else { return };
        let (events, exe, task) = (self.mailbox.events.clone(), self.components.host.config.exe.clone(), task.to_owned());
        floe_node::spawn(async move {
            for script in scripts {
                let outcome = script::run(&process, &script, &exe).await;
                send(&events, Event::Templates(task.clone(), TemplateEvent::ScriptFinished(outcome))).await;
            }
            drop(done);
        });
    }

    fn send_change_signals(&mut self, task: &str, signals: &BTreeSet<String>, reason: &str) {
        let Some(process) = self.tasks.running.get(task).cloned() else { return };
        for name in signals {
            let (signal, process) = (parse_signal(name), process.clone());
            self.dispatch(Input::Signaled { task: task.to_owned(), signal: signal.to_string(), reason: reason.to_owned() });
            floe_node::spawn_blocking(move || {
                // The process may have exited in the meantime.
                if let Err(error) = process.signal(signal) {
                    tracing::debug!(%error, "failed to send a template's change_signal");
                }
            });
        }
    }
}
