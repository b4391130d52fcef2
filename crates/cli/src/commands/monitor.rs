//! Monitors a job submission: its evaluation, allocations and deployment.

use super::{
    alloc::{CrashOutput, Run},
    batch_outcome,
    outage::patiently,
    reasons,
};
use crate::output::{self, Layout, Progress, View};
use floe_api::{ApiClient, ApiError, types::AllocationListStub};
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, Deployment, EvalStatus, EvalTrigger, Evaluation, Job, JobType, Nanos,
    alloc::{TaskEvent, TaskPhase, event},
    crash_loop::{self, Observer, is_crash_loop},
    deployment::DeploymentStatus,
    health::Asker,
    ids,
    phrase::Phrase,
    service::CheckStatus,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};

/// Maximum wait of each blocking query.
pub(super) const QUERY_WAIT: Nanos = Nanos::from_secs(2);
/// For how long after the start of its tasks a brief monitor says nothing of the checks that it waits for.
const START_TIME: Nanos = Nanos::from_secs(30);
/// How many different outputs of a failing check are printed. The first is often from before the task listened.
const MAX_CHECK_OUTPUTS: usize = 3;
/// How often a monitor begins again after a server's error. That ends one whose read always fails.
const MAX_OUTAGES: usize = 20;

/// The outcome of a submission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// All requested allocations are running (or, for a batch job, were placed).
    Success,
    /// Some requested allocations are not running; the reason has already been printed.
    Failure,
}

impl From<Outcome> for ExitCode {
    fn from(outcome: Outcome) -> Self {
        exit_code(outcome == Outcome::Success)
    }
}

/// The exit code of an accepted change: 2 if the job then failed to start or to succeed.
pub(super) fn exit_code(has_succeeded: bool) -> ExitCode {
    if has_succeeded { ExitCode::SUCCESS } else { ExitCode::from(2) }
}

/// What a monitor has printed.
#[derive(Default)]
pub(super) struct Seen {
    /// Keys of the messages, by allocation or deployment ID.
    printed: BTreeMap<String, BTreeSet<String>>,
    crashes: CrashOutput,
}

/// Monitors one submission.
pub(super) struct Monitor<'a> {
    client: &'a ApiClient,
    job: String,
    verbose: bool,
    progress: &'a mut Progress,
    pub(super) seen: Seen,
    /// Whether only the failures of allocations are printed, and a crash loop ends the wait.
    pub(super) is_brief: bool,
    /// Put in front of reported lines.
    prefix: String,
}

impl<'a> Monitor<'a> {
    pub(super) fn new(client: &'a ApiClient, job: &str, verbose: bool, progress: &'a mut Progress) -> Self {
        Self { client, job: job.to_owned(), verbose, progress, seen: Seen::default(), is_brief: false, prefix: String::new() }
    }

    pub(super) fn with_prefix(self, prefix: String) -> Self {
        Self { prefix, ..self }
    }

    /// Prints a successful or a failed step.
    pub(super) fn report(&mut self, is_ok: bool, message: &str) {
        let message = format!("{}{message}", self.prefix);
        if is_ok { self.progress.done(&message) } else { self.progress.failed(&message) }
    }

    /// Prints what is new about a deployment's placements and allocations, without waiting.
    pub(super) async fn print_deployment_updates(&mut self, deployment: &Deployment, submit_index: u64) -> Result<(), ApiError> {
        if deployment.is_unstarted() {
            return Ok(());
        }
        let evals = self.client.job_evaluations(&self.job).await?;
        for eval in evals.iter().filter(|eval| eval.deployment_id == deployment.id) {
            for (group, metric) in &eval.failed_tg_allocs {
                if self.seen.printed.entry(deployment.id.to_string()).or_default().insert(format!("unplaced {group}")) {
                    self.report(false, &format!("group {group:?}: allocations could not be placed:"));
                    self.progress.show(reasons::unplaced(metric, group, "    "));
                }
            }
        }
        self.print_alloc_updates(deployment.job_version, submit_index).await?;
        self.print_next_step(deployment);
        Ok(())
    }

    /// Prints what is new about a job version, without waiting.
    pub(super) async fn print_version_updates(&mut self, version: u64, submit_index: u64) -> Result<(), ApiError> {
        self.print_alloc_updates(version, submit_index).await?;
        let deployment = self.client.job_deployment(&self.job).await?;
        deployment.iter().filter(|deployment| deployment.is_active()).for_each(|deployment| self.print_next_step(deployment));
        Ok(())
    }

    async fn print_alloc_updates(&mut self, version: u64, submit_index: u64) -> Result<(), ApiError> {
        let mut allocs = self.client.job_allocations(&self.job, 0, QUERY_WAIT).await?.value;
        for alloc in allocs.iter_mut().filter(|alloc| alloc.job_version == version && alloc.modify_index >= submit_index) {
            refresh_failing_checks(self.client, alloc).await;
            for (task, run) in self.print_updates(alloc, submit_index) {
                self.seen.crashes.show(self.client, self.progress, alloc, &task, run).await;
            }
        }
        Ok(())
    }

    /// Follows the evaluation until it completes, and then its allocations until they run. The job goes on through an election, so the
    /// monitor waits for the new leader, and reads everything again.
    pub(super) async fn follow(&mut self, eval_id: &str) -> anyhow::Result<Outcome> {
        let (client, id) = (self.client, self.job.clone());
        let read = async || patiently(async || client.job(&id).await, |_| {}).await;
        let (job, mut outages) = (read().await?, 0);
        loop {
            match self.follow_version(&job, eval_id).await {
                Err(error)
                    if outages < MAX_OUTAGES && matches!(error.downcast_ref(), Some(ApiError::Refused { status: 500 | 502.., .. })) =>
                {
                    outages += 1;
                    self.progress.println(&format!("  waiting for the cluster: {error}"));
                    read().await?;
                }
                outcome => return outcome,
            }
        }
    }

    async fn follow_version(&mut self, job: &Job, eval_id: &str) -> anyhow::Result<Outcome> {
        let mut eval = self.wait_for_eval(eval_id).await?;
        let submit_index = eval.create_index;
        // If the evaluation was canceled, follow its successor: the leader cancels an evaluation when a newer one for the same job will do
        // its work.
        while eval.status == EvalStatus::Canceled {
            let evals = self.client.job_evaluations(&self.job).await?;
            let newer = evals.iter().filter(|e| e.create_index > eval.create_index && e.wait_until.is_never());
            let Some(next) = newer.min_by_key(|e| (e.status == EvalStatus::Canceled, e.create_index)) else { break };
            eval = self.wait_for_eval(next.id.as_str()).await?;
        }
        let ids = Layout::Nomad.fetch(self.nomad_lines(&eval)).await.transpose()?;
        self.progress.show(ids.unwrap_or_default());
        if eval.status == EvalStatus::Failed {
            self.progress.failed(&format!("evaluation {} failed: {}", self.id(eval_id), eval.status_description));
            return Ok(Outcome::Failure);
        }
        let mut outcome = Outcome::Success;
        for (group, metric) in &eval.failed_tg_allocs {
            outcome = Outcome::Failure;
            let missing = eval.queued_allocations.get(group).copied().unwrap_or(1);
            self.progress
                .failed(&format!("group {group:?}: {missing} allocation{} could not be placed:", if missing == 1 { "" } else { "s" }));
            self.progress.show(reasons::unplaced(metric, group, "    "));
        }
        for unmet in super::rollout::job::dependencies(self.client, job).await?.iter().filter(|d| d.blocking) {
            self.progress.println(&format!("  group {:?} waits for {} ({})", unmet.task_group, unmet.depends_on, unmet.description));
        }
        if !eval.blocked_eval.is_empty() && !eval.failed_tg_allocs.is_empty() {
            self.progress.println(&format!("  evaluation {} is waiting for capacity", self.id(eval.blocked_eval.as_str())));
        }
        super::unreachable::warn_for_job(self.client, &self.job).await?;
        let alloc_outcome = self.follow_allocs(job, submit_index, &eval).await?;
        Ok(if outcome == Outcome::Success { alloc_outcome } else { outcome })
    }

    /// The lines from which scripts written for Nomad take the IDs of the evaluation, its deployment and its allocations.
    async fn nomad_lines(&self, eval: &Evaluation) -> anyhow::Result<View> {
        let allocs = self.client.call(floe_api::route::endpoint::EvaluationAllocations(eval.id.to_string()), &[], &()).await?.value;
        let (id, time) = (self.id(eval.id.as_str()), output::timestamp(output::now_nanos()));
        let mut lines = vec![format!("==> {time}: Monitoring evaluation {id:?}")];
        if !eval.deployment_id.is_empty() {
            lines.push(format!("    {time}: Evaluation within deployment: {:?}", self.id(eval.deployment_id.as_str())));
        }
        for alloc in &allocs {
            let change = if alloc.create_index < eval.create_index { "modified" } else { "created" };
            let (alloc_id, node) = (self.id(alloc.id.as_str()), self.id(alloc.node_id.as_str()));
            lines.push(format!("    {time}: Allocation {alloc_id:?} {change}: node {node:?}, group {:?}", alloc.task_group));
        }
        let failure = if eval.failed_tg_allocs.is_empty() { "" } else { " but failed to place all allocations:" };
        lines.push(format!("==> {time}: Evaluation {id:?} finished with status {:?}{failure}", eval.status.as_str()));
        Ok(lines.iter().map(View::line).collect())
    }

    async fn wait_for_eval(&mut self, id: &str) -> anyhow::Result<Evaluation> {
        let mut index = 0;
        loop {
            self.progress.waiting(format!("evaluation {} is being processed", self.id(id)));
            let response = self.client.evaluation(id, index, QUERY_WAIT).await?;
            if response.value.is_terminal() || response.value.status == EvalStatus::Blocked {
                return Ok(response.value);
            }
            index = response.index;
        }
    }

    /// Follows the allocations of this job version until all are running (and healthy, in a deployment) or the submission fails.
    /// `submit_index` is the Raft index of the submission.
    async fn follow_allocs(&mut self, job: &Job, submit_index: u64, eval: &Evaluation) -> anyhow::Result<Outcome> {
        let (mut index, mut has_ended) = (0, false);
        loop {
            let has_next_batch = self.has_next_batch(job).await?;
            let response = self.client.job_allocations(&self.job, index, QUERY_WAIT).await?;
            index = response.index;
            let (current, others): (Vec<_>, Vec<_>) =
                response.value.iter().partition(|a| a.job_version == job.version && a.create_index >= job.create_index);
            for alloc in current.iter().filter(|a| a.create_index >= submit_index || a.eval_id == eval.id) {
                for (task, run) in self.print_updates(alloc, submit_index) {
                    self.seen.crashes.show(self.client, self.progress, alloc, &task, run).await;
                }
            }
            // Ignore a deployment that had already succeeded before this submission.
            let is_earlier = |d: &Deployment| d.status == DeploymentStatus::Successful && d.modify_index < submit_index;
            let is_current = |d: &Deployment| d.job_version == job.version && d.job_create_index == job.create_index;
            let mut deployment = self.client.job_deployment(&self.job).await?;
            // If the latest deployment is for a newer version, look for this version's failed one: a rollback starts its own deployment as
            // soon as the previous one fails.
            if deployment.as_ref().is_some_and(|latest| latest.job_version > job.version) {
                let all = self.client.call(floe_api::route::endpoint::JobDeployments(self.job.clone()), &[], &()).await?.value;
                deployment = all.into_iter().find(|d| is_current(d) && d.status == DeploymentStatus::Failed);
            }
            let deployment = deployment.filter(|d| is_current(d) && !is_earlier(d));
            if deployment.is_none() && self.is_superseded(job).await? {
                return Ok(Outcome::Failure);
            }
            // The allocations were read first, so they may lack the events that ended the deployment.
            if !has_ended && deployment.as_ref().is_some_and(|d| d.status == DeploymentStatus::Failed) {
                (index, has_ended) = (0, true);
                continue;
            }
            if self.is_brief && deployment.as_ref().is_some_and(Deployment::is_active) && keeps_crashing(job, &current, submit_index) {
                self.report(false, "the new instances keep crashing");
                return Ok(Outcome::Failure);
            }
            match self.final_outcome(&current, deployment.as_ref()) {
                Some(Outcome::Success) if deployment.is_none() && has_next_batch => {}
                Some(Outcome::Success) if deployment.is_none() => return Ok(self.summarize(&current, &others)),
                Some(outcome) => return Ok(outcome),
                None => {}
            }
        }
    }

    /// Prints, once, the command that the operator must run for a deployment to continue.
    fn print_next_step(&mut self, deployment: &Deployment) {
        let (id, region) = (self.id(deployment.id.as_str()), output::region_flag(self.client.region()));
        let is_ready = deployment.task_groups.values().any(|g| g.needs_promotion() && g.healthy_allocs >= g.desired_canaries);
        let hint = match deployment.status {
            DeploymentStatus::Paused => format!("  the deployment is paused; continue with: floe deployment resume{region} {id}"),
            _ if is_ready && deployment.needs_manual_promotion() => {
                format!("  canaries await promotion: floe deployment promote{region} {id}")
            }
            _ => return,
        };
        if self.seen.printed.entry(id).or_default().insert(hint.clone()) {
            self.progress.println(&hint);
        }
    }

    /// Whether the job has changed again since the submission; prints a failure if so.
    async fn is_superseded(&mut self, job: &Job) -> anyhow::Result<bool> {
        let latest = self.client.job(&self.job).await?;
        let is_superseded = (latest.create_index, latest.version) != (job.create_index, job.version);
        if is_superseded {
            self.progress.failed(&format!("job version {} was superseded by version {}", job.version, latest.version));
        }
        Ok(is_superseded)
    }

    /// Whether another batch of a system job's rolling update is pending. Servers that do not support deployments for system jobs start
    /// each batch on a timer.
    async fn has_next_batch(&self, job: &Job) -> anyhow::Result<bool> {
        let is_next = |e: &Evaluation| e.triggered_by == EvalTrigger::RollingUpdate && !e.is_terminal();
        Ok(job.job_type == JobType::System && self.client.job_evaluations(&self.job).await?.iter().any(is_next))
    }

    /// Reports the allocations that a submission without a deployment left unchanged. The submission failed if only older versions are
    /// running.
    fn summarize(&mut self, current: &[&AllocationListStub], others: &[&AllocationListStub]) -> Outcome {
        let outdated = others.iter().filter(|a| a.desired_status == AllocDesiredStatus::Run && !a.client_status.is_terminal()).count();
        if outdated > 0 {
            let region = output::region_flag(self.client.region());
            self.progress.failed(&format!("allocations still on an older version: {outdated}; see floe job status{region} {}", self.job));
        } else if self.seen.printed.is_empty() {
            self.progress.println("  no allocation was placed or updated");
        }
        if outdated > 0 && current.is_empty() { Outcome::Failure } else { Outcome::Success }
    }

    fn final_outcome(&mut self, allocs: &[&AllocationListStub], deployment: Option<&Deployment>) -> Option<Outcome> {
        if let Some(deployment) = deployment.filter(|d| !d.is_active()) {
            let id = self.id(deployment.id.as_str());
            let keys = super::rollout::deployment::describe(deployment, self.verbose);
            self.progress.show(keys.spaced().then(View::line("")).only(Layout::Nomad));
            return Some(if deployment.status == DeploymentStatus::Successful {
                self.report(true, &format!("healthy: deployment {id} is successful"));
                Outcome::Success
            } else {
                self.report(false, &format!("deployment {id} is {}: {}", deployment.status, deployment.status_description));
                Outcome::Failure
            });
        }
        // Only `job run` follows all regions. Other commands have done their part when this region waits for the rest.
        if let Some(deployment) = deployment.filter(|d| d.awaits_regions()) {
            let id = self.id(deployment.id.as_str());
            self.progress.done(&format!("deployment {id} is {}: {}", deployment.status, deployment.status_description));
            return Some(Outcome::Success);
        }
        if let Some(deployment) = deployment {
            self.print_next_step(deployment);
            self.progress.waiting("waiting for allocations to become healthy");
            return None;
        }
        // A failed allocation fails the submission until it is replaced. That includes an allocation that this submission placed and that
        // is now stopped and waiting for its replacement.
        let is_wanted =
            |a: &AllocationListStub| a.desired_status == AllocDesiredStatus::Run || self.seen.printed.contains_key(a.id.as_str());
        let wanted: Vec<_> = allocs.iter().filter(|a| is_wanted(a) && a.next_allocation.is_empty()).collect();
        if let Some(failed) = wanted.iter().find(|a| a.client_status == AllocClientStatus::Failed) {
            self.progress.failed(&format!("allocation {} failed: {}", self.id(failed.id.as_str()), failed.client_description));
            return Some(Outcome::Failure);
        }
        if let Some(held) = wanted.iter().find(|a| a.task_states.values().any(|task| task.secret_error().is_some())) {
            let error = held.task_states.values().find_map(|task| task.secret_error()).unwrap_or_default();
            self.progress.failed(&format!("allocation {} does not start: {error}", self.id(held.id.as_str())));
            return Some(Outcome::Failure);
        }
        for alloc in batch_outcome::last_attempts(wanted.iter().map(|alloc| **alloc)) {
            let is_lost = alloc.job_type.is_batch() && alloc.client_status == AllocClientStatus::Lost;
            if let Some(reason) = batch_outcome::unfinished_reason(alloc).or_else(|| is_lost.then(|| alloc.desired_description.clone())) {
                self.progress.failed(&format!("allocation {} did not finish: {reason}", self.id(alloc.id.as_str())));
                return Some(Outcome::Failure);
            }
        }
        self.progress.waiting("waiting for allocations to start");
        wanted.iter().all(|a| Asker::JobRun.accepts(a.instance().assess().condition)).then_some(Outcome::Success)
    }

    /// Prints an allocation's new events: placement, setup, task starts, failures and check results. Returns the tasks that have newly
    /// crashed or become unhealthy, with the runs in which they did.
    fn print_updates(&mut self, alloc: &AllocationListStub, submit_index: u64) -> BTreeSet<(String, Run)> {
        let id = self.id(alloc.id.as_str());
        let printed = self.seen.printed.entry(alloc.id.to_string()).or_default();
        let (mut updates, mut failures) = (Vec::new(), BTreeSet::new());
        let is_new = printed.insert("placed".to_owned());
        if is_new {
            updates.push((true, format!("placed: allocation {id} ({}) on node {}", alloc.name, alloc.node_name)));
        }
        for (task, state) in &alloc.task_states {
            // Do not report an exit after the stop request as a success: a task may exit with 0 because it was asked to stop.
            let stopped_at = state.events.iter().find(|e| e.event_type == event::KILLING).map_or(i64::MAX, |e| e.time);
            for (position, task_event) in state.events.iter().enumerate() {
                let key = format!("{task} {} {}", task_event.event_type, task_event.time);
                let (is_ok, message) = match task_event.event_type.as_str() {
                    event::RECEIVED => continue,
                    event::TERMINATED | event::RESTARTING if is_part_of_pause(&state.events, position) => continue,
                    event::RESTART_SIGNALED if is_part_of_pause(&state.events, position) => {
                        (true, format!("{} (task {task:?} of {id})", task_event.restart_reason))
                    }
                    event::TASK_SETUP => (true, format!("ready: {} (task {task:?} of {id})", task_event.display_message.to_lowercase())),
                    event::STARTED => (true, format!("started: task {task:?} of {id}")),
                    event::TERMINATED if task_event.exit_code == 0 && task_event.signal == 0 && task_event.time < stopped_at => {
                        (true, format!("ended: task {task:?} of {id}, successfully"))
                    }
                    event::DRIVER | event::DOWNLOADING_ARTIFACTS | event::FETCHED | event::HOOK_MESSAGE => {
                        (true, format!("{} (task {task:?} of {id})", task_event.display_message))
                    }
                    kind => (false, format!("{kind}: {} (task {task:?} of {id})", task_event.display_message)),
                };
                if printed.insert(key) {
                    let has_crashed = task_event.event_type == event::TERMINATED && task_event.time < stopped_at;
                    // A service's main task that exits with 0 has failed too, which shows in its restart.
                    let is_restarted = task_event.event_type == event::RESTARTING && !alloc.job_type.is_batch();
                    if (has_crashed && !is_ok) || is_restarted || task_event.event_type == event::ALLOC_UNHEALTHY {
                        failures.insert((task.clone(), Run::of(&state.events, position)));
                    }
                    updates.push((is_ok, message));
                }
            }
        }
        // Report an in-place update without the allocation's existing events, which belong to an earlier submission.
        if is_new && alloc.create_index < submit_index {
            failures.clear();
            updates = vec![(true, format!("updated in place: allocation {id} ({}) on node {}", alloc.name, alloc.node_name))];
        }
        let is_starting = alloc.instance().assess().is_starting;
        let is_early = self.is_brief && alloc.task_states.values().all(|task| task.started_at.plus(START_TIME).0 > output::now_nanos());
        let mut awaited = Vec::new();
        // A check with a role fails in the other role, and during each handover.
        let checks = floe_model::role::health_checks(&alloc.checks).filter(|(_, check)| check.role.is_none() || is_starting);
        for (key, check) in checks.filter(|(_, check)| !is_early || check.status == CheckStatus::Passing) {
            let passes = check.status == CheckStatus::Passing;
            // Skip checks that have no result yet: they are critical and have no output.
            let (result, reason) = (
                format!("check {key} {} {}", check.status, is_starting && !passes),
                if passes { String::new() } else { format!(": {}", check.output) },
            );
            let has_room = printed.iter().filter(|line| line.starts_with(&result)).count() < MAX_CHECK_OUTPUTS;
            if (passes || !check.output.is_empty()) && has_room && printed.insert(result + &reason) {
                let text = format!("check {:?} of service {:?} in {id}{reason}", check.name, check.service);
                // A slow start is no error.
                if is_starting && !passes { awaited.push(text) } else { updates.push((passes, format!("{}: {text}", check.status))) }
            }
        }
        updates.retain(|(is_ok, _)| !is_ok || !self.is_brief);
        for (is_ok, message) in updates {
            self.report(is_ok, &message);
        }
        awaited.iter().for_each(|text| self.progress.println(&format!("  {}starting: waiting for {text}", self.prefix)));
        failures
    }

    fn id(&self, full: &str) -> String {
        output::id(full, self.verbose)
    }
}

/// The servers have only the output from when a check began to fail. That stays if the node does not respond.
pub(super) async fn refresh_failing_checks(client: &ApiClient, alloc: &mut AllocationListStub) {
    if !is_running(alloc)
        || floe_model::role::health_checks(&alloc.checks).all(|(_, check)| check.status == CheckStatus::Passing || check.output.is_empty())
    {
        return;
    }
    let request = client.call(floe_api::route::endpoint::AllocationChecks(alloc.id.to_string()), &[], &());
    let Ok(Ok(latest)) = tokio::time::timeout(std::time::Duration::from_secs(1), request).await else { return };
    for check in alloc.checks.values_mut() {
        let same =
            latest.value.values().find(|new| (&new.check, &new.service, new.health) == (&check.name, &check.service, Some(check.status)));
        if let Some(new) = same {
            let text = new.output.chars().filter(|c| !c.is_control()).take(200);
            check.output = if new.status_code > 0 { format!("HTTP status {}", new.status_code) } else { text.collect() };
        }
    }
}

/// Whether the main tasks of one new instance have crashed three times, counting its replacements.
fn keeps_crashing(job: &Job, allocs: &[&AllocationListStub], submit_index: u64) -> bool {
    let mut crashes = BTreeMap::<_, u64>::new();
    for alloc in allocs.iter().filter(|alloc| alloc.create_index >= submit_index) {
        let main = job.group(&alloc.task_group).into_iter().flat_map(|group| &group.tasks).filter(|task| task.lifecycle.is_none());
        let down = main.filter_map(|task| alloc.task_states.get(&task.name)).filter(|task| task.state != TaskPhase::Running);
        let instance = (&alloc.name, job.job_type.is_system().then_some(&alloc.node_id));
        *crashes.entry(instance).or_default() += down.map(crash_loop::crashes).max().unwrap_or(0);
    }
    crashes.values().any(|count| is_crash_loop(Observer::Command, *count))
}

/// Whether the event at `position` lies between a volume operation's request to restart the task and that restart.
fn is_part_of_pause(events: &[TaskEvent], position: usize) -> bool {
    let earlier = events.iter().take(position).rev().take_while(|e| ![event::STARTED, event::RESTARTING].contains(&e.event_type.as_str()));
    let request = events.get(position).into_iter().chain(earlier).find(|e| e.event_type == event::RESTART_SIGNALED);
    request.is_some_and(|e| Phrase::Paused.starts(&e.restart_reason) || Phrase::Resumed.starts(&e.restart_reason))
}

/// Waits until all of a job's allocations are terminal.
pub(super) async fn wait_until_stopped(client: &ApiClient, job: &str, progress: &mut Progress) -> anyhow::Result<()> {
    let mut index = 0;
    loop {
        let response = patiently(async || client.job_allocations(job, index, QUERY_WAIT).await, |_| {}).await?;
        let running: Vec<String> =
            response.value.iter().filter(|a| !a.client_status.is_terminal()).map(|a| ids::short(a.id.as_str()).to_owned()).collect();
        if running.is_empty() {
            return Ok(());
        }
        progress.waiting(format!("waiting for {} to stop", running.join(", ")));
        index = response.index;
    }
}

/// Whether the job is a batch job whose allocations are all terminal.
pub(super) fn is_finished(job_type: JobType, allocs: &[AllocationListStub]) -> bool {
    job_type.is_batch() && !allocs.is_empty() && allocs.iter().all(|a| a.client_status.is_terminal())
}

/// Whether any task of the allocation is running.
pub(super) fn is_running(alloc: &AllocationListStub) -> bool {
    alloc.task_states.values().any(|s| s.state == TaskPhase::Running)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_covers_its_own_exit_but_not_a_later_crash() {
        let kinds = [event::RESTART_SIGNALED, event::TERMINATED, event::RESTARTING, event::STARTED, event::TERMINATED, event::RESTARTING];
        for (reason, expected) in [("Paused for backup 8ac678fa", vec![0, 1, 2]), ("the check is unhealthy", vec![])] {
            let events =
                kinds.map(|kind| TaskEvent { event_type: kind.to_owned(), restart_reason: reason.to_owned(), ..TaskEvent::default() });
            let paused: Vec<usize> = (0..events.len()).filter(|position| is_part_of_pause(&events, *position)).collect();
            assert_eq!(paused, expected);
        }
    }
}
