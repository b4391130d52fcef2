//! Allocations that their node holds back, because another allocation is stopping or is the single writer of their volume.

use crate::{Finding, Kind, finding::Object, text::job_command};
use floe_model::{AllocClientStatus, Allocation, Job, Nanos, Timestamp, alloc::event, problem::Severity};
use floe_tasks::events::{WAITING_FOR_EXIT, WAITING_FOR_WRITER};

/// How long a wait for a stopping allocation is part of a normal update.
const EXIT_TIME: Nanos = Nanos::from_mins(5);

/// Why the allocation is held back, and from when that is a problem.
pub(super) fn wait(alloc: &Allocation) -> Option<(String, Timestamp)> {
    if alloc.client_status != AllocClientStatus::Pending || alloc.is_terminal() || alloc.was_prepared() {
        return None;
    }
    let states = alloc.task_states.unpack();
    let message = &states.values().next()?.events.iter().rfind(|e| e.event_type == event::DRIVER)?.driver_message;
    let (_, normal) =
        [(WAITING_FOR_EXIT, EXIT_TIME), (WAITING_FOR_WRITER, Nanos::ZERO)].into_iter().find(|(start, _)| message.starts_with(start))?;
    Some((format!("{} on node {}: {message}.", alloc.name, alloc.node_name), Timestamp(alloc.create_time).plus(normal)))
}

pub(super) fn check(job: &Job, mut waits: Vec<(String, Timestamp)>, now: Timestamp) -> Option<Finding> {
    waits.retain(|(_, due)| *due <= now);
    (!waits.is_empty()).then(|| {
        Finding::new(Object::job(job), Kind::PlacementBlocked, Severity::Warning, &format!("Job {:?} waits for another allocation", job.id))
            .causes(waits.iter().map(|(cause, _)| cause))
            .next("Stop that allocation's job, or find out why its tasks do not exit.", job_command("job status", job))
    })
}
