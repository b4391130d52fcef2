//! Opens a task's API socket for as long as its process runs.

use super::step::{Hook, Launch, Step, TaskHook};
use crate::{
    task::error::blocking,
    task_api::{TaskConnection, listen},
};
use futures::FutureExt;
use std::future::pending;
use tokio::sync::mpsc;

pub(super) struct TaskApi {
    pub(super) agent: mpsc::Sender<TaskConnection>,
}

impl Step for TaskApi {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(self.listen(launch).map(Ok))
    }

    fn restore_task<'a>(&'a self, launch: &'a mut Launch) -> Hook<'a> {
        Box::pin(self.listen(launch))
    }
}

impl TaskApi {
    /// Opens the socket. A failure is only logged, because most tasks never use the socket.
    async fn listen(&self, launch: &mut Launch) {
        let (secrets, agent) = (launch.draft.dirs.task_dir.join("secrets"), self.agent.clone());
        match blocking(move || Ok(listen(&secrets, agent).map_err(|error| error.to_string())?)).await {
            Ok(listening) => launch.background.push(Box::pin(pending().map(move |()| drop(listening)))),
            Err(error) => {
                let (alloc, task) = (&launch.alloc.id, &launch.draft.task.name);
                tracing::warn!(%alloc, task, error = %error.message, "failed to create the task API socket");
            }
        }
    }
}
