//! Operator requests to restart or signal running tasks.

use super::Runner;
use floe_api::node::{ActError, ActRequest, RESTART_WAIT, TaskAction};
use floe_node::task_names;
use floe_runtime::Signal;
use floe_tasks::{Input, events::USER_RESTART};
use tokio::sync::oneshot;

impl Runner {
    /// Starts the action without blocking the runner.
    pub(super) fn handle_request(&mut self, request: ActRequest, reply: oneshot::Sender<Result<(), ActError>>) {
        let tasks = match self.select_tasks(&request) {
            Ok(tasks) => tasks,
            // The runner of a terminal allocation is still cleaning up. Without a reply, the caller gets the same error as after its end.
            Err(ActError::NotRunning(_)) if self.machine.status().0.is_terminal() => return,
            Err(error) => return drop(reply.send(Err(error))),
        };
        match request.action {
            TaskAction::Restart => {
                self.reply_after_exit(&tasks, reply);
                self.dispatch(Input::RestartTasks { tasks, reason: USER_RESTART.to_owned() });
            }
            TaskAction::RestartAll if !self.machine.can_restart_all() => {
                drop(reply.send(Err(ActError::NotRunning("a task is starting or stopping; try again shortly".to_owned()))));
            }
            TaskAction::RestartAll => {
                self.reply_after_exit(&tasks, reply);
                self.dispatch(Input::RestartAll(USER_RESTART.to_owned()));
            }
            TaskAction::Signal(name) => match name.parse::<Signal>() {
                Ok(signal) if !name.is_empty() => self.send_signal(tasks, signal, reply),
                _ => drop(reply.send(Err(ActError::InvalidSignal(name)))),
            },
        }
    }

    /// Replies only when the current processes of these tasks have exited, so that a caller that restarts allocations in batches does not
    /// take the next batch down too early.
    fn reply_after_exit(&mut self, tasks: &[String], reply: oneshot::Sender<Result<(), ActError>>) {
        let running: Vec<_> = tasks.iter().filter(|task| self.tasks.running.contains_key(*task)).collect();
        let exits: Vec<_> = running.into_iter().map(|task| self.tasks.exit_token(task).cancelled_owned()).collect();
        floe_node::spawn(async move {
            // The restart continues after the timeout.
            let _ = tokio::time::timeout(RESTART_WAIT, futures::future::join_all(exits)).await;
            drop(reply.send(Ok(())));
        });
    }

    /// The requested tasks that are running; for a restart, also those in restart backoff.
    fn select_tasks(&self, request: &ActRequest) -> Result<Vec<String>, ActError> {
        let names = task_names(&self.alloc);
        if let Some(task) = request.task.as_ref().filter(|task| !names.contains(task)) {
            return Err(ActError::UnknownTask { alloc: request.alloc.clone(), task: task.clone(), tasks: names.join(", ") });
        }
        let is_selected = |name: &&str| request.task.as_ref().is_none_or(|task| task == name);
        let waiting = self.machine.backing_off().filter(|_| !matches!(request.action, TaskAction::Signal(_)));
        let running: Vec<String> = self.machine.running().chain(waiting).filter(is_selected).map(str::to_owned).collect();
        match (&request.task, running.is_empty()) {
            (_, false) => Ok(running),
            (Some(task), true) => Err(ActError::NotRunning(format!("task {task:?} is not running"))),
            (None, true) => Err(ActError::NotRunning(format!("no task of allocation {:?} is running", request.alloc.as_str()))),
        }
    }

    fn send_signal(&mut self, tasks: Vec<String>, signal: Signal, reply: oneshot::Sender<Result<(), ActError>>) {
        let processes: Vec<_> = tasks.iter().filter_map(|task| Some((task.clone(), self.tasks.running.get(task)?.clone()))).collect();
        for task in tasks {
            self.dispatch(Input::Signaled { task, signal: signal.to_string(), reason: "User requested signal".to_owned() });
        }
        floe_node::spawn_blocking(move || {
            let failed = processes.into_iter().find_map(|(task, process)| {
                let error = process.signal(signal).err()?;
                Some(ActError::Signal { task, why: error.to_string() })
            });
            drop(reply.send(failed.map_or(Ok(()), Err)));
        });
    }
}
