//! Makes a task wait until its group's volumes have the data that the node expects and no other single writer, and records who writes them.

use super::step::{Hook, Launch, Step, TaskHook};
use crate::{
    events::{Event, send},
    task::error::{LaunchError, blocking},
    writers::Writers,
};
use floe_model::{
    Allocation,
    data_volume::{DataVolume, Mobility, mounted_named_volumes},
    disconnect::group_of,
    host_volume::used_by,
    task::LifecycleHook,
    volume_mark::DataWriter,
    volume_operation::{VolumeKind, VolumeRef},
};
use floe_runtime::TaskProcess;
use floe_storage::volumes::{Ledger, VolumeUse};
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct VolumeData {
    pub(super) ledger: Arc<Ledger>,
    pub(super) writers: Writers,
}

impl Step for VolumeData {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let (uses, task) = (uses(&launch.alloc), &launch.draft.task);
            let is_poststop = task.hook() == Some(LifecycleHook::Poststop);
            if uses.is_empty()
                || (is_poststop && task.volume_mounts.is_empty() && mounted_named_volumes(task, &launch.alloc.name).is_empty())
            {
                return Ok(());
            }
            let mut reported = String::new();
            loop {
                let (ledger, checked) = (self.ledger.clone(), uses.clone());
                let Err(reason) = blocking(move || Ok(checked.iter().try_for_each(|used| ledger.check(used)))).await? else { break };
                // A poststop task that waited would keep the allocation from stopping.
                if is_poststop {
                    return Err(reason.into());
                }
                if reason != reported {
                    tracing::warn!(alloc = %launch.alloc.id, task = task.name, reason, "a task waits for its data");
                    send(&launch.events, Event::DriverMessage(task.name.clone(), format!("Waiting: {reason}"))).await;
                    reported = reason;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            self.writers.search(&launch.alloc.id).await.map_err(LaunchError::retryable)?;
            while let Some(reason) = self.writers.take_turn(&launch.alloc.id) {
                if is_poststop {
                    return Err(reason.into());
                }
                if reason != reported {
                    send(&launch.events, Event::DriverMessage(task.name.clone(), reason.clone())).await;
                    reported = reason;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            uses.iter().for_each(|used| self.ledger.note(used));
            Ok(())
        })
    }

    /// A new named volume exists only now, and the task of an older agent has not passed the check.
    fn supervise(
        &self,
        alloc: &Arc<Allocation>,
        task: &str,
        process: &Arc<TaskProcess>,
        events: &mpsc::Sender<Event>,
    ) -> Option<Hook<'static>> {
        let uses = uses(alloc);
        self.writers.mark_running(&alloc.id, process);
        uses.iter().for_each(|used| self.ledger.note(used));
        let (writers, id, task, process, events) =
            (self.writers.clone(), alloc.id.clone(), task.to_owned(), process.clone(), events.clone());
        let guard = async move {
            let end_if_second = async {
                let Some(reason) = writers.wait_until_second(&id).await else { return };
                // A server that shuts down in order writes a checkpoint, and removes the other's lock file.
                process.kill_all();
                send(
                    &events,
                    Event::SetupMessage(format!("Killed task {task:?}, because a database has appeared in its volume. {reason}")),
                )
                .await;
            };
            tokio::join!(writers.watch_files(&id), end_if_second);
        };
        uses.iter().any(|used| used.writer.is_some()).then(|| Box::pin(guard) as Hook<'static>)
    }
}

/// All of the group's volumes count for each task, because a `raw_exec` task uses them without a mount.
fn uses(alloc: &Allocation) -> Vec<VolumeUse> {
    let Some((job, group)) = alloc.job.as_deref().zip(group_of(alloc)) else { return Vec::new() };
    let written = DataVolume::of_group(group, &alloc.name);
    let host = used_by(job, alloc).into_iter().map(|(name, _)| (VolumeKind::Static, name));
    let named = group.tasks.iter().flat_map(|task| mounted_named_volumes(task, &alloc.name)).map(|name| (VolumeKind::Named, name));
    let describe = |(kind, name)| {
        let volume = VolumeRef { namespace: alloc.namespace.clone(), kind, name, ..VolumeRef::default() };
        let data = written.iter().find(|data| data.name == volume.name && data.is_named == volume.is_named());
        let writer = data.map(|_| DataWriter {
            namespace: alloc.namespace.clone(),
            job_id: alloc.job_id.clone(),
            task_group: alloc.task_group.clone(),
            alloc_name: alloc.name.clone(),
            is_system: job.job_type.is_system(),
        });
        let is_disposable = data.is_some_and(|data| data.mobility(group) == Mobility::Free);
        VolumeUse { volume, writer, is_recurring: job.parent_id.is_empty(), is_disposable }
    };
    host.chain(named).map(describe).collect()
}
