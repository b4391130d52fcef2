//! Rolling change slots: when a change affects a whole group, at most `update.max_parallel` allocations apply it at a time. The servers
//! grant the slots, and the holder reports its health until the slot is released. A slot is persisted on the node before it is used,
//! because a new leader only learns of it from there.

use super::{Event, Record, Runner, followers::News, send};
use crate::{
    db::{Change, Db},
    link::{Link, LinkError},
};
use floe_api::rpc::TURN_EVERY_MS;
use floe_model::{
    AllocId, Allocation, JobType,
    task::{ChangeMode, Template},
};
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

const EVERY: Duration = Duration::from_millis(TURN_EVERY_MS);

/// The slot is stored among the allocation's template records under this name, which no task can have. Older builds ignore it.
const TURN_RECORD: &str = "";

fn stored_turn(alloc: &AllocId, is_held: bool) -> Vec<Change> {
    let record = is_held.then(|| ("turn".to_owned(), String::new())).into_iter().collect();
    vec![Change::Rendered(alloc.clone(), TURN_RECORD.to_owned(), record)]
}

/// Durably records that the allocation holds a slot.
pub(super) async fn store_turn(db: &Db, alloc: &AllocId) {
    if let Err(error) = db.write(stored_turn(alloc, true)).await {
        tracing::error!(%alloc, %error, "failed to persist a rolling change slot");
    }
}

/// Whether the previous agent stopped while the allocation held a slot.
pub(super) fn had_turn(records: &BTreeMap<String, Record>) -> bool {
    records.get(TURN_RECORD).is_some_and(|record| !record.is_empty())
}

/// Whether a change of this template can stop its task. Reloads never wait for a slot: a proxy would keep dead upstreams meanwhile.
pub(super) fn is_disruptive(template: &Template) -> bool {
    match template.change_mode.unwrap_or_default() {
        ChangeMode::Restart => true,
        ChangeMode::Script => template.change_script.as_ref().is_some_and(|script| script.fail_on_error == Some(true)),
        ChangeMode::Signal | ChangeMode::Noop => false,
    }
}

/// Whether the allocation has to coordinate changes with others in its group.
pub(super) fn takes_turns(alloc: &Allocation) -> bool {
    let Some(job) = alloc.job.as_deref() else { return false };
    let Some(group) = job.group(&alloc.task_group) else { return false };
    let most = group.update.as_ref().and_then(|update| update.max_parallel).unwrap_or(0);
    most > 0 && (job.job_type == JobType::System || i64::from(group.count()) > most)
}

/// Waits for a slot, and reports the reason for the wait as a task event. It also waits while no server is reachable, because the change
/// came from the servers.
pub(super) async fn wait(link: Link, alloc: AllocId, task: String, events: mpsc::Sender<Event>) {
    let mut told = false;
    loop {
        match link.turn(&alloc, None).await {
            Ok(turn) if turn.is_given => return,
            Ok(turn) if !told && !turn.why.is_empty() => {
                told = true;
                let words = format!("Waiting for its turn to apply a change: {}", turn.why);
                send(&events, Event::Templates(task.clone(), News::Told(words))).await;
            }
            Ok(_) => {}
            // Older servers do not coordinate changes.
            Err(LinkError::NotSupportedYet { .. }) => return,
            Err(error) => tracing::debug!(%alloc, %error, "failed to request a rolling change slot"),
        }
        tokio::time::sleep(EVERY).await;
    }
}

impl Runner {
    /// Reports the allocation's health to the servers while it applies a change, until they release its slot.
    pub(super) fn keep_turn(&mut self) {
        if !takes_turns(&self.alloc) {
            return;
        }
        let (link, alloc, well) = (self.shared.link.clone(), self.alloc.id.clone(), self.well.subscribe());
        let (db, given_up) = (self.shared.db.clone(), CancellationToken::new());
        // The release of the previous slot may just have cleared the record.
        db.write_soon(stored_turn(&alloc, true));
        tokio::spawn(given_up.clone().run_until_cancelled_owned(async move {
            loop {
                let is_well = *well.borrow();
                match link.turn(&alloc, Some(is_well)).await {
                    Ok(turn) if !turn.is_given => break,
                    Ok(_) => {}
                    Err(LinkError::NotSupportedYet { .. }) => break,
                    Err(error) => tracing::debug!(%alloc, %error, "failed to report rolling change progress"),
                }
                tokio::time::sleep(EVERY).await;
            }
            db.write_soon(stored_turn(&alloc, false));
        }));
        self.turn = Some(given_up.drop_guard());
    }
}
