//! Mounts a group's CSI volumes into its tasks, and sets up and probes the tasks that are CSI plugins.

use super::step::{Hook, Launch, Step, TaskHook};
use crate::{
    events::{Event, send},
    task::error::LaunchError,
};
use floe_model::{Allocation, TaskGroup, disconnect::group_of};
use floe_runtime::TaskProcess;
use floe_storage::csi::Csi;
use futures::FutureExt;
use std::sync::Arc;
use tokio::sync::mpsc;

pub(super) struct CsiVolumes {
    pub(super) csi: Arc<Csi>,
}

impl Step for CsiVolumes {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let Launch { alloc, draft, events, .. } = launch;
            let name = draft.task.name.clone();
            let emit = event_sink(events.clone(), move |message| Event::DriverMessage(name.clone(), message));
            self.csi.mount_volumes(alloc, (&draft.task, &draft.env), &mut draft.spec, &emit).await.map_err(LaunchError::retryable)?;
            if draft.task.csi_plugin_config.is_some() {
                let (csi, alloc, task) = (self.csi.clone(), alloc.id.clone(), draft.task.clone());
                launch.update_spec(move |spec| Ok(csi.prepare_plugin(&alloc, &task, spec)?)).await?;
            }
            Ok(())
        })
    }

    /// Kills a plugin that does not become healthy in time.
    fn supervise(
        &self,
        alloc: &Arc<Allocation>,
        task: &str,
        process: &Arc<TaskProcess>,
        events: &mpsc::Sender<Event>,
    ) -> Option<Hook<'static>> {
        let config = group_of(alloc)?.task(task)?.csi_plugin_config.clone()?;
        let (csi, alloc, task, process) = (self.csi.clone(), alloc.id.clone(), task.to_owned(), process.clone());
        let emit = event_sink(events.clone(), Event::SetupMessage);
        Some(Box::pin(async move {
            csi.monitor_plugin(&alloc, &task, &config, &emit).await;
            floe_node::spawn_blocking(move || process.kill_all());
        }))
    }

    fn finished(&self, alloc: &Allocation) {
        if group_of(alloc).is_some_and(TaskGroup::has_csi_volumes) {
            self.csi.notify_alloc_terminated();
        }
    }
}

/// Returns a callback that converts each message to an event with `wrap`, and sends it to the runner.
fn event_sink(events: mpsc::Sender<Event>, wrap: impl Fn(String) -> Event) -> impl Fn(String) -> Hook<'static> {
    move |message| {
        let (events, event) = (events.clone(), wrap(message));
        async move { send(&events, event).await }.boxed()
    }
}
