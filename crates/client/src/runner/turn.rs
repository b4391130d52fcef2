//! Holds a new allocation back while it would overlap with one that it must not, and says why in its task events.

use crate::{
    components::Components,
    events::{Event, send},
};
use floe_api::rpc::{AskPredecessor, PREDECESSOR};
use floe_model::Allocation;
use floe_node::{
    link::{LinkError, RESPONSE_TIMEOUT},
    task_names,
};
use floe_tasks::events::WAITING_FOR_EXIT;
use std::time::Duration;
use tokio::sync::mpsc;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Waits for the predecessors that only the servers know: those on other nodes, and writers whose stop has not reached this node yet.
pub(super) async fn wait_for_predecessors(components: &Components, alloc: &Allocation, events: &mpsc::Sender<Event>) {
    let Components { link, writers, .. } = components;
    let mut request = AskPredecessor { node_id: link.node_id().clone(), alloc: alloc.id.clone(), ..AskPredecessor::default() };
    loop {
        request.writers = writers.others(&alloc.id);
        let predecessor = match link.call::<Option<String>>("ask for a predecessor", PREDECESSOR, &request, RESPONSE_TIMEOUT).await {
            Ok(None) | Err(LinkError::NotSupportedYet { .. }) => return,
            Ok(Some(predecessor)) => predecessor,
            Err(error) => {
                tracing::debug!(alloc = %alloc.id, %error, "cannot tell whether the allocation may start; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
                request.known.clone().unwrap_or_else(|| "any predecessor, which no server has confirmed yet".to_owned())
            }
        };
        if request.known.as_ref() != Some(&predecessor) {
            report(alloc, &format!("{WAITING_FOR_EXIT} {predecessor}"), events).await;
        }
        request.known = Some(predecessor);
    }
}

/// Waits until the allocation may write its volumes.
pub(super) async fn acquire_volumes(components: &Components, alloc: &Allocation, events: &mpsc::Sender<Event>) {
    let mut known = None::<String>;
    while let Some(reason) = components.writers.acquire(&alloc.id, known.as_deref()).await {
        report(alloc, &reason, events).await;
        known = Some(reason);
    }
}

/// Sends driver messages, because a setup message would tell the servers that the allocation is prepared.
async fn report(alloc: &Allocation, message: &str, events: &mpsc::Sender<Event>) {
    for task in task_names(alloc) {
        send(events, Event::DriverMessage(task, message.to_owned())).await;
    }
}
