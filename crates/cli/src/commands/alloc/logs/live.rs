//! Shows a job's output between the steps of a command that follows it.

use super::{
    merge::NODE_TIMEOUT,
    reader::{Options, Reader, Source},
};
use crate::output::{self, Progress};
use floe_api::{ApiClient, ApiError, node::LogKind, types::AllocationListStub};
use floe_model::{AllocClientStatus, AllocId, Nanos};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) struct LiveOutput<'a> {
    client: &'a ApiClient,
    /// By allocation and task. A reader skips what it has returned before.
    readers: BTreeMap<(AllocId, String), [Reader<'a>; 2]>,
    /// The allocations whose output could not be read. They are asked again only when they have ended, because each attempt may take long.
    unreadable: BTreeSet<AllocId>,
}

impl<'a> LiveOutput<'a> {
    pub(crate) fn new(client: &'a ApiClient) -> Self {
        Self { client, readers: BTreeMap::new(), unreadable: BTreeSet::new() }
    }

    /// Prints the new lines of the job's selected allocations.
    pub(crate) async fn show(
        &mut self,
        progress: &mut Progress,
        job: &str,
        select: impl Fn(&AllocationListStub) -> bool,
    ) -> Result<(), ApiError> {
        let options = Options { whole_lines: true, timeout: Some(NODE_TIMEOUT), ..Options::default() };
        let mut lines = Vec::new();
        for alloc in self.client.job_allocations(job, 0, Nanos::ZERO).await?.value.iter().filter(|alloc| select(alloc)) {
            let has_ended = matches!(alloc.client_status, AllocClientStatus::Complete | AllocClientStatus::Failed);
            for (task, _) in alloc.task_states.iter().filter(|(_, state)| !state.started_at.is_never()) {
                let open =
                    || [LogKind::Stdout, LogKind::Stderr].map(|kind| Reader::new(self.client, Source::new(alloc, task, kind), options));
                for reader in self.readers.entry((alloc.id.clone(), task.clone())).or_insert_with(open) {
                    let keep = |line| {
                        lines.push(line);
                        Ok(())
                    };
                    if (has_ended || !self.unreadable.contains(&alloc.id))
                        && let Err(error) = reader.backlog(keep).await
                        && self.unreadable.insert(alloc.id.clone())
                    {
                        progress.println(&format!("  cannot read the output of job {job:?}: {error}"));
                    }
                }
            }
        }
        lines.sort_by_key(|line| line.time);
        for line in lines {
            progress.println(&format!("  {} {}", output::dim(&format!("{job} |")), String::from_utf8_lossy(&line.bytes).trim_end()));
        }
        Ok(())
    }
}
