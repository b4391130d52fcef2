//! Runs the steps' hooks that prepare an allocation and clean it up.

use super::{Runner, prefetch, turn};
use crate::{
    db::{Change, Db},
    events::{Event, send},
    steps::{Cleanup, Preparation, Steps},
};
use floe_model::AllocId;
use floe_node::{crash, task_names};
use floe_tasks::Input;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The other allocations that a new one depends on.
#[derive(Default)]
pub(crate) struct Predecessors {
    /// The `finished` channels of the allocations that must finish first, because this one needs their ports or data.
    pub(crate) blockers: Vec<watch::Receiver<bool>>,
    /// The allocations that this one replaces, newest first.
    pub(crate) ancestors: Vec<AllocId>,
    /// Whether the servers may know of others.
    pub(crate) is_incomplete: bool,
}

/// A preparation in progress.
pub(super) struct Preparing {
    /// Cancelled when the allocation is stopped, which interrupts any waiting in the preparation.
    pub(super) stopped: CancellationToken,
    /// Whether cleanup was requested. It is deferred until the preparation ends, or the resources that the preparation creates would leak.
    is_cleanup_due: bool,
}

impl Runner {
    /// Spawns the preparation, which reports its result as an event.
    pub(super) fn prepare(&mut self, Predecessors { blockers, ancestors, is_incomplete }: Predecessors) {
        let (components, steps, events) = (self.components.clone(), self.steps.clone(), self.mailbox.events.clone());
        let (alloc, stopped) = (self.alloc.clone(), CancellationToken::new());
        self.preparing = Some(Preparing { stopped: stopped.clone(), is_cleanup_due: false });
        floe_node::spawn(async move {
            let ready = async {
                prefetch::fetch(&components, &steps, &alloc, &events).await?;
                for mut finished in blockers {
                    // A closed channel also means that the blocker has finished.
                    let _ = finished.wait_for(|e| *e).await;
                }
                components.writers.search(&alloc.id).await?;
                if is_incomplete || !components.writers.others(&alloc.id).is_empty() {
                    turn::wait_for_predecessors(&components, &alloc, &events).await;
                }
                turn::acquire_volumes(&components, &alloc, &events).await;
                Ok(())
            };
            let ready = stopped.run_until_cancelled(ready).await.unwrap_or_else(|| Err("it was stopped while waiting to start".to_owned()));
            crash::point("start: its turn has come");
            let (messages, changes) = (Vec::new(), vec![Change::Allocation(alloc.clone())]);
            let preparation = Preparation { alloc, ancestors, stopped, data_source: None, attachment: None, messages, changes };
            let result = match ready {
                Ok(()) => run_steps(&steps, preparation, &components.db).await,
                Err(reason) => Err(reason),
            };
            send(&events, result.unwrap_or_else(Event::PrepareFailed)).await;
        });
    }

    /// Handles the result of preparation.
    pub(super) fn finish_preparation(&mut self, result: Input) {
        let is_cleanup_due = self.preparing.take().is_some_and(|preparing| preparing.is_cleanup_due);
        self.dispatch(result);
        if is_cleanup_due {
            self.clean_up();
        }
    }

    /// Spawns the cleanup, or defers it until the preparation has ended.
    pub(super) fn clean_up(&mut self) {
        if let Some(preparing) = &mut self.preparing {
            preparing.is_cleanup_due = true;
            return;
        }
        let (steps, db, events) = (self.steps.clone(), self.components.db.clone(), self.mailbox.events.clone());
        let mut cleanup = Cleanup { alloc: self.alloc.id.clone(), tasks: task_names(&self.alloc), changes: Vec::new() };
        self.attachment = None;
        self.mailbox.cleaning_up.send_replace(true);
        floe_node::spawn(async move {
            crash::point("stop: before it is tidied up");
            for step in steps.iter().rev() {
                step.clean_up(&mut cleanup).await;
            }
            if let Err(error) = db.write(cleanup.changes).await {
                tracing::error!(alloc = %cleanup.alloc, %error, "failed to write the client state");
            }
            crash::point("stop: that is remembered");
            send(&events, Event::CleanedUp).await;
        });
    }
}

/// Prepares and persists the allocation. An error fails all its tasks, which triggers the cleanup.
async fn run_steps(steps: &Steps, mut preparation: Preparation, db: &Db) -> Result<Event, String> {
    for step in steps.iter() {
        step.prepare(&mut preparation).await?;
    }
    db.write(preparation.changes).await.map_err(|e| e.to_string())?;
    crash::point("start: remembered");
    Ok(Event::Prepared(preparation.attachment, preparation.messages))
}
