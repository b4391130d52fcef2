//! Drains the node before its machine shuts down, and makes it eligible again after the reboot (`client.drain_on_shutdown`).
//!
//! | Event | Effect on allocations |
//! |---|---|
//! | the agent restarts or stops | none: tasks keep running |
//! | the machine shuts down | they migrate as in any drain; those that cannot be placed elsewhere stop with the machine, without delaying it |
//! | the machine is back | the node accepts allocations again, unless another caller has drained it |
//!
//! logind announces a shutdown while all units still run, and waits. Without logind, or once it stops waiting, the agent delays its own
//! stop instead. A marker file in the data directory distinguishes this agent's drain from any other.

use super::{
    inhibitor::{Logind, ShutdownEvent},
    notify::Supervisor,
    run::Interrupts,
};
use crate::files;
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    types::{DrainSpec, NodeDrainRequest, NodeUpdateResponse},
};
use floe_model::{
    AllocClientStatus, Allocation, EvalStatus, Evaluation, JobType, NodeId,
    node::{DrainMetadata, SchedulingEligibility},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{process::Command, sync::watch, time::Instant};

/// How often drain progress is polled and failed requests are retried.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Delay between attempts to make the node eligible again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Delay between attempts to get an inhibitor lock from logind.
const LOGIND_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// How long the servers may be unreachable before the shutdown proceeds anyway.
const SERVER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long tasks have to exit after the drain deadline.
const EXIT_GRACE: Duration = Duration::from_secs(60);
/// How long systemd may take to report its state.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(15);
/// The drain metadata key that holds the marker's drain ID.
const META_KEY: &str = "shutdown";
/// The marker's file name in the data directory.
const MARKER_FILE: &str = "drained-at-shutdown";
const MAX_MARKER_BYTES: usize = 4096;

/// The on-disk marker of a drain that this agent started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DrainMarker {
    /// A unique ID for the drain.
    drain: String,
    /// Whether the node was eligible for scheduling before the drain.
    was_eligible: bool,
}

/// Drains this agent's own node through the HTTP API.
pub(super) struct ShutdownDrain {
    api: ApiClient,
    node: NodeId,
    marker_path: PathBuf,
}

impl ShutdownDrain {
    /// `http` is the agent's API address, and `data_dir` its data directory.
    pub(super) fn new(node: NodeId, http: std::net::SocketAddr, data_dir: &Path) -> anyhow::Result<Self> {
        let api = ApiClient::new(&format!("http://{http}"), None, None).map_err(anyhow::Error::msg)?;
        Ok(Self { api, node, marker_path: data_dir.join(MARKER_FILE) })
    }

    /// Drains the node if the machine is shutting down. Waits until the drain ends, its deadline passes or a signal arrives.
    pub(super) async fn drain_if_shutting_down(&self, spec: &DrainSpec, supervisor: &Supervisor, interrupts: &mut Interrupts) {
        if !is_machine_shutting_down().await {
            return;
        }
        tokio::select! {
            () = self.drain_and_log(spec, |status| supervisor.extend_stop(status, SERVER_TIMEOUT * 2)) => {}
            () = interrupts.next() => tracing::warn!("the machine is shutting down; not waiting for its allocations to migrate"),
        }
    }

    /// Restores eligibility after the previous shutdown, then delays each shutdown that logind announces while `spec` is set. The node must
    /// be registered. `report` receives the drain's progress, and `None` when the drain is over.
    pub(super) async fn run(self, mut spec: watch::Receiver<Option<DrainSpec>>, report: impl Fn(Option<&str>)) {
        self.restore_eligibility().await;
        let mut is_logged = false;
        while spec.wait_for(Option::is_some).await.is_ok() {
            let Err(error) = self.delay_shutdown(&mut spec, &report).await else { continue };
            if !std::mem::replace(&mut is_logged, true) {
                tracing::info!(
                    error = format!("{error:#}"),
                    "no logind shutdown inhibitor: allocations will migrate while other units stop"
                );
            }
            tokio::time::sleep(LOGIND_RETRY_INTERVAL).await;
        }
    }

    /// Delays one shutdown. Returns when the shutdown is cancelled or `spec` is unset.
    async fn delay_shutdown(&self, spec: &mut watch::Receiver<Option<DrainSpec>>, report: &impl Fn(Option<&str>)) -> anyhow::Result<()> {
        let mut logind = Logind::connect().await?;
        let lock = logind.inhibit().await?;
        tokio::select! {
            announced = logind.wait_for(ShutdownEvent::Announced) => announced?,
            _ = spec.wait_for(Option::is_none) => return Ok(()),
        }
        let Some(spec) = spec.borrow().clone() else { return Ok(()) };
        self.drain_and_log(&spec, |status| report(Some(status))).await;
        report(None);
        drop(lock);
        logind.wait_for(ShutdownEvent::Cancelled).await?;
        self.restore_eligibility().await;
        Ok(())
    }

    async fn drain_and_log(&self, spec: &DrainSpec, report: impl Fn(&str)) {
        match self.drain(spec, report).await {
            Ok(outcome) => tracing::info!("the machine is shutting down: {outcome}"),
            Err(error) => tracing::warn!(error = format!("{error:#}"), "the machine is shutting down; failed to drain the node"),
        }
    }

    async fn drain(&self, spec: &DrainSpec, report: impl Fn(&str)) -> anyhow::Result<String> {
        let node = self.with_retries(|| self.api.node(self.node.as_str())).await?;
        let was_eligible = node.scheduling_eligibility == SchedulingEligibility::Eligible;
        // Keep the marker if this agent has already drained the node: a second marker would lose the fact that the node was eligible before
        // the first drain.
        let is_drained =
            !was_eligible && self.read_marker().ok().flatten().is_some_and(|marker| is_own_drain(&marker, node.last_drain.as_ref()));
        // A drain started by another caller keeps its own deadline, and this agent does not end it.
        if !node.drain && !is_drained {
            let marker = DrainMarker { drain: format!("{}-{}", floe_runtime::boot_id()?, node.modify_index), was_eligible };
            files::write_atomic(&self.marker_path, &serde_json::to_vec(&marker)?, true)?;
            // The machine goes down in any case, and a refusal for one task's files would keep all others from moving first.
            let meta = [("message", "the machine is shutting down"), (META_KEY, &marker.drain), (floe_model::app::LEAVE_KEY, "*")];
            let request = NodeDrainRequest {
                drain_spec: Some(spec.clone()),
                meta: meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                ..NodeDrainRequest::default()
            };
            self.with_retries(|| self.put_drain(&request)).await?;
        }
        self.wait(spec, report).await
    }

    /// Waits until no allocations remain, or none of the remaining ones can be placed elsewhere.
    async fn wait(&self, spec: &DrainSpec, report: impl Fn(&str)) -> anyhow::Result<String> {
        let deadline = Instant::now() + spec.deadline.to_std() + EXIT_GRACE;
        while Instant::now() < deadline {
            let remaining = self.with_retries(|| self.poll()).await?;
            if remaining.migrating == 0 {
                return remaining.outcome();
            }
            report(&format!("the machine is shutting down: {} allocations must migrate first", remaining.migrating));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("timed out after {} plus {} s", spec.deadline, EXIT_GRACE.as_secs())
    }

    async fn poll(&self) -> anyhow::Result<Remaining> {
        let node = self.api.node(self.node.as_str()).await?;
        let allocs = self.api.node_allocations(self.node.as_str()).await?;
        let lost = node.last_drain.as_ref().map_or(0, |drain| lost_during(drain, &allocs));
        if !node.drain {
            // A cancelled drain leaves allocations behind.
            let stuck = allocs.iter().filter(|a| !a.is_terminal() && !is_system(a)).count();
            return Ok(Remaining { migrating: 0, stuck, lost });
        }
        let mut evals = BTreeMap::new();
        for job in allocs.iter().filter(|a| !a.is_terminal()).map(Allocation::job_key).collect::<BTreeSet<_>>() {
            evals.insert(job.clone(), self.api.in_namespace(job.namespace.as_str()).job_evaluations(job.id.as_str()).await?);
        }
        Ok(Remaining { lost, ..Remaining::count(&allocs, |alloc| evals.get(&alloc.job_key()).map_or(&[], Vec::as_slice)) })
    }

    /// Undoes the drain of the previous shutdown, retrying until that succeeds. The node must be registered.
    async fn restore_eligibility(&self) {
        while let Err(error) = self.try_restore_eligibility().await {
            tracing::warn!(error = format!("{error:#}"), "this node was drained at shutdown and is not eligible again yet");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    fn read_marker(&self) -> anyhow::Result<Option<DrainMarker>> {
        match files::read_bounded(&self.marker_path, MAX_MARKER_BYTES) {
            Ok(bytes) => serde_json::from_slice(&bytes).with_context(|| format!("read {}", self.marker_path.display())),
            Err(_) if !self.marker_path.exists() => Ok(None),
            Err(error) => Err(error).with_context(|| format!("read {}", self.marker_path.display())),
        }
    }

    async fn try_restore_eligibility(&self) -> anyhow::Result<()> {
        let Some(marker) = self.read_marker()? else { return Ok(()) };
        let node = self.api.node(self.node.as_str()).await?;
        if is_own_drain(&marker, node.last_drain.as_ref()) {
            self.put_drain(&NodeDrainRequest { mark_eligible: marker.was_eligible, ..NodeDrainRequest::default() }).await?;
            tracing::info!("this node is eligible again after its machine restarted");
        }
        floe_os::remove_file(&self.marker_path).with_context(|| format!("remove {}", self.marker_path.display()))
    }

    async fn put_drain(&self, request: &NodeDrainRequest) -> anyhow::Result<()> {
        let _: NodeUpdateResponse = self.api.put(&format!("/v1/node/{}/drain", self.node), &[], request).await?.value;
        Ok(())
    }

    /// Retries a failing request for up to [`SERVER_TIMEOUT`].
    async fn with_retries<T, E: Into<anyhow::Error>, F: Future<Output = Result<T, E>>>(
        &self,
        request: impl Fn() -> F,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + SERVER_TIMEOUT;
        loop {
            match tokio::time::timeout_at(deadline, request()).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(_)) if Instant::now() + POLL_INTERVAL < deadline => tokio::time::sleep(POLL_INTERVAL).await,
                Ok(Err(error)) => return Err(error.into()),
                Err(_) => bail!("no server is reachable"),
            }
        }
    }
}

fn is_own_drain(marker: &DrainMarker, last: Option<&DrainMetadata>) -> bool {
    last.is_some_and(|last| last.meta.get(META_KEY) == Some(&marker.drain))
}

/// Allocation counts on a draining node.
#[derive(Debug, Default, PartialEq, Eq)]
struct Remaining {
    /// Allocations that will migrate or stop.
    migrating: usize,
    /// Allocations that cannot be placed elsewhere, and the system allocations that wait for them.
    stuck: usize,
    /// Allocations that the servers marked lost during the drain. Losing allocations also completes a drain.
    lost: usize,
}

fn lost_during(drain: &DrainMetadata, allocs: &[Allocation]) -> usize {
    allocs.iter().filter(|a| a.client_status == AllocClientStatus::Lost && a.modify_time >= drain.started_at.0).count()
}

impl Remaining {
    /// The result of a drain that has nothing left to migrate.
    fn outcome(&self) -> anyhow::Result<String> {
        match (self.lost, self.stuck) {
            (0, 0) => Ok("its allocations have migrated".to_owned()),
            (0, stuck) => Ok(format!("{stuck} of its allocations cannot be placed elsewhere and will stop")),
            (lost, _) => bail!(
                "{lost} of its allocations were lost instead of migrated, because the node missed its heartbeats; \
                 order floe.service after the units that provide its network"
            ),
        }
    }

    /// Counts the migrating and stuck allocations. `evals` returns the evaluations of an allocation's job.
    fn count<'a>(allocs: &'a [Allocation], evals: impl Fn(&Allocation) -> &'a [Evaluation]) -> Self {
        let remaining: Vec<&Allocation> = allocs.iter().filter(|a| !a.client_status.is_terminal()).collect();
        let job_is_migrating = |candidate: &Allocation| {
            remaining.iter().any(|a| a.job_key() == candidate.job_key() && a.desired_transition.migrate == Some(true))
        };
        let has_eval = |alloc: &Allocation, status: EvalStatus| evals(alloc).iter().any(|eval| eval.status == status);
        let is_blocked = |a: &&&Allocation| {
            !a.is_server_terminal() && job_is_migrating(a) && has_eval(a, EvalStatus::Blocked) && !has_eval(a, EvalStatus::Pending)
        };
        let stuck = remaining.iter().filter(is_blocked).count();
        // System allocations stop last, so they stay as long as any other allocation does.
        let system = remaining.iter().filter(|a| stuck > 0 && !a.is_server_terminal() && is_system(a)).count();
        Self { migrating: remaining.len() - stuck - system, stuck: stuck + system, lost: 0 }
    }
}

fn is_system(alloc: &Allocation) -> bool {
    alloc.job.as_ref().is_some_and(|job| matches!(job.job_type, JobType::System | JobType::Sysbatch))
}

/// Whether systemd is powering off or rebooting the machine. Always false without systemd.
pub(super) async fn is_machine_shutting_down() -> bool {
    let mut command = Command::new("systemctl");
    command.arg("is-system-running").kill_on_drop(true);
    match tokio::time::timeout(SYSTEMCTL_TIMEOUT, command.output()).await {
        Ok(Ok(output)) => output.stdout.trim_ascii() == b"stopping",
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => false,
        Ok(Err(error)) => {
            tracing::warn!(%error, "systemctl did not report whether the machine is shutting down; not draining");
            false
        }
        Err(_) => {
            tracing::warn!("systemd did not report whether the machine is shutting down; not draining");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{AllocDesiredStatus, Job, Timestamp};
    use std::sync::Arc;

    fn alloc(job: &str, job_type: JobType, migrate: bool) -> Allocation {
        let mut alloc = Allocation {
            job_id: job.into(),
            job: Some(Arc::new(Job { job_type, ..Job::default() })),
            client_status: AllocClientStatus::Running,
            ..Allocation::default()
        };
        alloc.desired_transition.migrate = migrate.then_some(true);
        alloc
    }

    fn remaining(allocs: &[Allocation], statuses: &[EvalStatus]) -> (usize, usize) {
        let evals: Vec<Evaluation> = statuses.iter().map(|status| Evaluation { status: *status, ..Evaluation::default() }).collect();
        let Remaining { migrating, stuck, .. } = Remaining::count(allocs, |_| &evals);
        (migrating, stuck)
    }

    #[test]
    fn unplaceable_allocations_are_not_waited_for() {
        let web = |migrate| alloc("web", JobType::Service, migrate);
        let (complete, blocked, pending) = (EvalStatus::Complete, EvalStatus::Blocked, EvalStatus::Pending);
        assert_eq!(remaining(&[web(false)], &[complete]), (1, 0), "not marked for migration yet");
        assert_eq!(remaining(&[web(false)], &[blocked]), (1, 0), "another allocation of the job is blocked");
        assert_eq!(remaining(&[web(true)], &[complete, pending]), (1, 0), "an evaluation is pending");
        assert_eq!(remaining(&[web(true)], &[blocked, pending]), (1, 0), "a new evaluation is pending");
        assert_eq!(remaining(&[web(true), web(false)], &[complete, blocked]), (0, 2), "the next allocation cannot be placed either");
        let (mut moved, mut finished) = (web(true), web(true));
        moved.desired_status = AllocDesiredStatus::Stop;
        finished.client_status = AllocClientStatus::Complete;
        assert_eq!(remaining(&[moved, finished], &[blocked]), (1, 0), "the first is stopping, the second has stopped");
    }

    #[test]
    fn system_jobs_go_last_or_stay_with_the_others() {
        let allocs = [alloc("web", JobType::Service, true), alloc("logs", JobType::System, false)];
        assert_eq!(remaining(&allocs, &[EvalStatus::Blocked]), (0, 2));
        assert_eq!(remaining(&allocs, &[EvalStatus::Complete]), (2, 0));
        assert_eq!(remaining(&allocs[1..], &[EvalStatus::Complete]), (1, 0));
    }

    #[test]
    fn allocations_lost_during_the_drain_have_not_migrated() {
        let drain = DrainMetadata { started_at: Timestamp(100), ..DrainMetadata::default() };
        let outcome = |client_status, modify_time| {
            let allocs = [Allocation { client_status, modify_time, ..alloc("web", JobType::Service, true) }];
            Remaining { lost: lost_during(&drain, &allocs), ..Remaining::count(&allocs, |_| &[]) }
                .outcome()
                .map_err(|error| error.to_string())
        };
        assert!(outcome(AllocClientStatus::Lost, 101).unwrap_err().starts_with("1 of its allocations were lost instead of migrated"));
        assert_eq!(outcome(AllocClientStatus::Lost, 99).unwrap(), "its allocations have migrated", "lost before the drain");
        assert_eq!(outcome(AllocClientStatus::Complete, 101).unwrap(), "its allocations have migrated");
    }

    #[test]
    fn only_the_drain_in_the_marker_is_undone() {
        let marker = DrainMarker { drain: "boot-7".to_owned(), was_eligible: true };
        let last = |id: &str| DrainMetadata { meta: [(META_KEY.to_owned(), id.to_owned())].into(), ..DrainMetadata::default() };
        assert!(is_own_drain(&marker, Some(&last("boot-7"))));
        assert!(
            !is_own_drain(&marker, Some(&last("boot-6")))
                && !is_own_drain(&marker, Some(&DrainMetadata::default()))
                && !is_own_drain(&marker, None)
        );
    }
}
