//! Rolling change slots. When a change, such as re-rendered templates, affects a whole group, at most `update.max_parallel` allocations
//! apply it at a time. The servers grant the slots, and the holder reports its health until the slot is released. A slot is persisted on
//! the node before it is used, because a new leader learns of it only from the node.

use crate::{
    db::{Change, Db},
    events::{Event, TemplateEvent, send},
    task::render::RenderRecord,
};
use floe_api::rpc::TURN_EVERY_MS;
use floe_model::{AllocId, Allocation, JobType};
use floe_node::link::{Link, LinkError};
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

const POLL_INTERVAL: Duration = Duration::from_millis(TURN_EVERY_MS);

/// The slot is stored among the allocation's template records under this name, which no task can have. Older builds ignore it.
const SLOT_RECORD: &str = "";

fn slot_changes(alloc: &AllocId, is_held: bool) -> Vec<Change> {
    let record = is_held.then(|| ("turn".to_owned(), String::new())).into_iter().collect();
    vec![Change::Rendered(alloc.clone(), SLOT_RECORD.to_owned(), record)]
}

/// Durably records that the allocation holds a slot.
pub(crate) async fn store_slot(db: &Db, alloc: &AllocId) {
    if let Err(error) = db.write(slot_changes(alloc, true)).await {
        tracing::error!(%alloc, %error, "failed to persist a rolling change slot");
    }
}

/// Whether the previous agent stopped while the allocation held a slot.
pub(crate) fn had_slot(records: &BTreeMap<String, RenderRecord>) -> bool {
    records.get(SLOT_RECORD).is_some_and(|record| !record.is_empty())
}

/// Whether the allocation has to coordinate changes with others in its group.
pub(crate) fn needs_slot(alloc: &Allocation) -> bool {
    let Some(job) = alloc.job.as_deref() else { return false };
    let Some(group) = job.group(&alloc.task_group) else { return false };
    let max_parallel = group.update.as_ref().and_then(|update| update.max_parallel).unwrap_or(0);
    max_parallel > 0 && (job.job_type == JobType::System || i64::from(group.count()) > max_parallel)
}

/// Waits for a slot, and reports the reason for the wait as a task event. Keeps waiting while no server is reachable, because the change
/// came from the servers.
pub(crate) async fn wait_for_slot(link: Link, alloc: AllocId, task: String, events: mpsc::Sender<Event>) {
    let mut has_reported = false;
    loop {
        match link.rolling_slot(&alloc, None).await {
            Ok(slot) if slot.is_given => return,
            Ok(slot) if !has_reported && !slot.why.is_empty() => {
                has_reported = true;
                let message = format!("Waiting for its turn to apply a change: {}", slot.why);
                send(&events, Event::Templates(task.clone(), TemplateEvent::Message(message))).await;
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%alloc, %error, "failed to request a rolling change slot"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// An allocation's slot, and the health that is reported while it is held.
#[derive(Default)]
pub(crate) struct Slot {
    healthy: watch::Sender<bool>,
    held: Option<DropGuard>,
}

impl Slot {
    pub(crate) fn set_healthy(&self, is_healthy: bool) {
        self.healthy.send_replace(is_healthy);
    }

    /// Reports the allocation's health to the servers while it applies a change, until they release its slot.
    pub(crate) fn hold(&mut self, alloc: &Allocation, link: &Link, db: &Db) {
        if !needs_slot(alloc) {
            return;
        }
        let (link, alloc, healthy) = (link.clone(), alloc.id.clone(), self.healthy.subscribe());
        let (db, cancel) = (db.clone(), CancellationToken::new());
        // Record the slot again, because releasing the previous slot may just have cleared the record.
        db.write_deferred(slot_changes(&alloc, true));
        floe_node::spawn(cancel.clone().run_until_cancelled_owned(async move {
            loop {
                let is_healthy = *healthy.borrow();
                match link.rolling_slot(&alloc, Some(is_healthy)).await {
                    Ok(slot) if !slot.is_given => break,
                    Ok(_) => {}
                    Err(LinkError::NotSupportedYet { .. }) => break,
                    Err(error) => tracing::debug!(%alloc, %error, "failed to report rolling change progress"),
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            db.write_deferred(slot_changes(&alloc, false));
        }));
        self.held = Some(cancel.drop_guard());
    }
}
