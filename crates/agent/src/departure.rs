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
    inhibitor::{Logind, Shutdown},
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
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{process::Command, sync::watch, time::Instant};

/// How often drain progress is polled and failed requests are retried.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// Delay between attempts to make the node eligible again.
const TRY_AGAIN: Duration = Duration::from_secs(5);
/// Delay between attempts to get an inhibitor lock from logind.
const ASK_LOGIND_AGAIN: Duration = Duration::from_secs(60);
/// How long the servers may be unreachable before the shutdown proceeds anyway.
const SILENCE: Duration = Duration::from_secs(15);
/// How long tasks have to exit after the drain deadline.
const LAST_TASKS: Duration = Duration::from_secs(60);
/// How long systemd may take to report its state.
const ANSWER: Duration = Duration::from_secs(5);
/// The drain metadata key that holds the marker's drain ID.
const MARK: &str = "shutdown";
/// The marker's file name in the data directory.
const NOTE: &str = "drained-at-shutdown";
const MAX_NOTE_BYTES: usize = 4096;

/// The on-disk marker of a drain that this agent started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Note {
    /// A unique ID for the drain.
    drain: String,
    /// Whether the node was eligible for scheduling before the drain.
    was_eligible: bool,
}

/// Drains this agent's own node through the HTTP API.
pub(super) struct Departure {
    api: ApiClient,
    node: NodeId,
    note: PathBuf,
}

impl Departure {
    /// `http` is the agent's API address, and `data_dir` its data directory.
    pub(super) fn of(node: NodeId, http: std::net::SocketAddr, data: &Path) -> anyhow::Result<Self> {
        let api = ApiClient::new(&format!("http://{http}"), None, None).map_err(anyhow::Error::msg)?;
        Ok(Self { api, node, note: data.join(NOTE) })
    }

    /// Drains the node if the machine is shutting down. Waits until the drain ends, its deadline passes or a signal arrives.
    pub(super) async fn begin(&self, terms: &DrainSpec, supervisor: &Supervisor, hurry: &mut Interrupts) {
        if !machine_goes_down().await {
            return;
        }
        tokio::select! {
            () = self.move_work(terms, |status| supervisor.departing(status, SILENCE * 2)) => {}
            () = hurry.next() => tracing::warn!("the machine is shutting down; not waiting for its allocations to migrate"),
        }
    }

    /// Restores eligibility after the previous shutdown, then delays each shutdown that logind announces while `spec` is set. The node must
    /// be registered. `report` receives the drain's progress, and `None` when the drain is over.
    pub(super) async fn attend(self, mut terms: watch::Receiver<Option<DrainSpec>>, show: impl Fn(Option<&str>)) {
        self.end().await;
        let mut is_told = false;
        while terms.wait_for(Option::is_some).await.is_ok() {
            let Err(error) = self.hold_up(&mut terms, &show).await else { continue };
            if !std::mem::replace(&mut is_told, true) {
                tracing::info!(
                    error = format!("{error:#}"),
                    "no logind shutdown inhibitor: allocations will migrate while other units stop"
                );
            }
            tokio::time::sleep(ASK_LOGIND_AGAIN).await;
        }
    }

    /// Delays one shutdown. Returns when the shutdown is cancelled or `spec` is unset.
    async fn hold_up(&self, terms: &mut watch::Receiver<Option<DrainSpec>>, show: &impl Fn(Option<&str>)) -> anyhow::Result<()> {
        let mut logind = Logind::connect().await?;
        let lock = logind.inhibit().await?;
        tokio::select! {
            announced = logind.wait_for(Shutdown::Announced) => announced?,
            _ = terms.wait_for(Option::is_none) => return Ok(()),
        }
        let Some(terms) = terms.borrow().clone() else { return Ok(()) };
        self.move_work(&terms, |status| show(Some(status))).await;
        show(None);
        drop(lock);
        logind.wait_for(Shutdown::CalledOff).await?;
        self.end().await;
        Ok(())
    }

    async fn move_work(&self, terms: &DrainSpec, show: impl Fn(&str)) {
        match self.drain(terms, show).await {
            Ok(words) => tracing::info!("the machine is shutting down: {words}"),
            Err(error) => tracing::warn!(error = format!("{error:#}"), "the machine is shutting down; failed to drain the node"),
        }
    }

    async fn drain(&self, terms: &DrainSpec, show: impl Fn(&str)) -> anyhow::Result<String> {
        let node = self.patiently(|| self.api.node(self.node.as_str())).await?;
        let was_eligible = node.scheduling_eligibility == SchedulingEligibility::Eligible;
        // A second marker would lose the fact that the node was eligible before the first drain.
        let is_drained = !was_eligible && self.read_note().ok().flatten().is_some_and(|note| is_of(&note, node.last_drain.as_ref()));
        // A drain started by another caller keeps its own deadline, and this agent does not end it.
        if !node.drain && !is_drained {
            let note = Note { drain: format!("{}-{}", floe_runtime::boot_id()?, node.modify_index), was_eligible };
            files::write_whole(&self.note, &serde_json::to_vec(&note)?, true)?;
            let meta = [("message", "the machine is shutting down"), (MARK, &note.drain)];
            let request = NodeDrainRequest {
                drain_spec: Some(terms.clone()),
                meta: meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                ..NodeDrainRequest::default()
            };
            self.patiently(|| self.put(&request)).await?;
        }
        self.wait(terms, show).await
    }

    /// Waits until no allocations remain, or none of the remaining ones can be placed elsewhere.
    async fn wait(&self, terms: &DrainSpec, show: impl Fn(&str)) -> anyhow::Result<String> {
        let end = Instant::now() + terms.deadline.to_std() + LAST_TASKS;
        while Instant::now() < end {
            let left = self.patiently(|| self.look()).await?;
            if left.moving == 0 {
                return left.outcome();
            }
            show(&format!("the machine is shutting down: {} allocations must migrate first", left.moving));
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        bail!("timed out after {} plus {} s", terms.deadline, LAST_TASKS.as_secs())
    }

    async fn look(&self) -> anyhow::Result<Left> {
        let node = self.api.node(self.node.as_str()).await?;
        let allocs = self.api.node_allocations(self.node.as_str()).await?;
        let lost = node.last_drain.as_ref().map_or(0, |drain| lost_during(drain, &allocs));
        if !node.drain {
            // A cancelled drain leaves allocations behind.
            let staying = allocs.iter().filter(|a| !a.is_terminal() && !is_system(a)).count();
            return Ok(Left { moving: 0, staying, lost });
        }
        let mut evals = BTreeMap::new();
        for job in allocs.iter().filter(|a| !a.is_terminal()).map(Allocation::job_key).collect::<BTreeSet<_>>() {
            evals.insert(job.clone(), self.api.in_namespace(job.namespace.as_str()).job_evaluations(job.id.as_str()).await?);
        }
        Ok(Left { lost, ..Left::of(&allocs, |alloc| evals.get(&alloc.job_key()).map_or(&[], Vec::as_slice)) })
    }

    /// Undoes the drain of the previous shutdown, retrying until that succeeds. The node must be registered.
    async fn end(&self) {
        while let Err(error) = self.take_back().await {
            tracing::warn!(error = format!("{error:#}"), "this node was drained at shutdown and is not eligible again yet");
            tokio::time::sleep(TRY_AGAIN).await;
        }
    }

    fn read_note(&self) -> anyhow::Result<Option<Note>> {
        match files::read_bounded(&self.note, MAX_NOTE_BYTES) {
            Ok(bytes) => serde_json::from_slice(&bytes).with_context(|| format!("read {}", self.note.display())),
            Err(_) if !self.note.exists() => Ok(None),
            Err(error) => Err(error).with_context(|| format!("read {}", self.note.display())),
        }
    }

    async fn take_back(&self) -> anyhow::Result<()> {
        let Some(note) = self.read_note()? else { return Ok(()) };
        let node = self.api.node(self.node.as_str()).await?;
        if is_of(&note, node.last_drain.as_ref()) {
            self.put(&NodeDrainRequest { mark_eligible: note.was_eligible, ..NodeDrainRequest::default() }).await?;
            tracing::info!("this node is eligible again after its machine restarted");
        }
        match fs::remove_file(&self.note) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error).with_context(|| format!("remove {}", self.note.display())),
            _ => Ok(()),
        }
    }

    async fn put(&self, request: &NodeDrainRequest) -> anyhow::Result<()> {
        let _: NodeUpdateResponse = self.api.put(&format!("/v1/node/{}/drain", self.node), &[], request).await?.value;
        Ok(())
    }

    /// Retries a failing request for up to [`SERVER_TIMEOUT`].
    async fn patiently<T, E: Into<anyhow::Error>, F: Future<Output = Result<T, E>>>(&self, ask: impl Fn() -> F) -> anyhow::Result<T> {
        let end = Instant::now() + SILENCE;
        loop {
            match tokio::time::timeout_at(end, ask()).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(_)) if Instant::now() + LOOK_AGAIN < end => tokio::time::sleep(LOOK_AGAIN).await,
                Ok(Err(error)) => return Err(error.into()),
                Err(_) => bail!("no server is reachable"),
            }
        }
    }
}

fn is_of(note: &Note, last: Option<&DrainMetadata>) -> bool {
    last.is_some_and(|last| last.meta.get(MARK) == Some(&note.drain))
}

/// Allocation counts on a draining node.
#[derive(Debug, Default, PartialEq, Eq)]
struct Left {
    /// Allocations that will migrate or stop.
    moving: usize,
    /// Allocations that cannot be placed elsewhere, and the system allocations that wait for them.
    staying: usize,
    /// Allocations that the servers marked lost during the drain, which also completes a drain.
    lost: usize,
}

fn lost_during(drain: &DrainMetadata, allocs: &[Allocation]) -> usize {
    allocs.iter().filter(|a| a.client_status == AllocClientStatus::Lost && a.modify_time >= drain.started_at.0).count()
}

impl Left {
    /// The result of a drain that has nothing left to migrate.
    fn outcome(&self) -> anyhow::Result<String> {
        match (self.lost, self.staying) {
            (0, 0) => Ok("its allocations have migrated".to_owned()),
            (0, staying) => Ok(format!("{staying} of its allocations cannot be placed elsewhere and will stop")),
            (lost, _) => bail!(
                "{lost} of its allocations were lost instead of migrated, because the node missed its heartbeats; \
                 order floe.service after the units that provide its network"
            ),
        }
    }

    /// `evals` returns the evaluations of an allocation's job.
    fn of<'a>(allocs: &'a [Allocation], evals: impl Fn(&Allocation) -> &'a [Evaluation]) -> Self {
        let left: Vec<&Allocation> = allocs.iter().filter(|a| !a.client_status.is_terminal()).collect();
        let is_marked = |job: &Allocation| left.iter().any(|a| a.job_key() == job.job_key() && a.desired_transition.migrate == Some(true));
        let has = |alloc: &Allocation, status: EvalStatus| evals(alloc).iter().any(|eval| eval.status == status);
        let waits =
            |a: &&&Allocation| !a.is_server_terminal() && is_marked(a) && has(a, EvalStatus::Blocked) && !has(a, EvalStatus::Pending);
        let staying = left.iter().filter(waits).count();
        // System allocations stop last, so they stay as long as any other allocation does.
        let last = left.iter().filter(|a| staying > 0 && !a.is_server_terminal() && is_system(a)).count();
        Self { moving: left.len() - staying - last, staying: staying + last, lost: 0 }
    }
}

fn is_system(alloc: &Allocation) -> bool {
    alloc.job.as_ref().is_some_and(|job| matches!(job.job_type, JobType::System | JobType::Sysbatch))
}

/// Whether systemd is powering off or rebooting the machine. Always false without systemd.
pub(super) async fn machine_goes_down() -> bool {
    let mut ask = Command::new("systemctl");
    ask.arg("is-system-running").kill_on_drop(true);
    match tokio::time::timeout(ANSWER, ask.output()).await {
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

    fn left(allocs: &[Allocation], statuses: &[EvalStatus]) -> (usize, usize) {
        let evals: Vec<Evaluation> = statuses.iter().map(|status| Evaluation { status: *status, ..Evaluation::default() }).collect();
        let Left { moving, staying, .. } = Left::of(allocs, |_| &evals);
        (moving, staying)
    }

    #[test]
    fn who_has_no_other_place_is_not_waited_for() {
        let web = |migrate| alloc("web", JobType::Service, migrate);
        let (complete, blocked, pending) = (EvalStatus::Complete, EvalStatus::Blocked, EvalStatus::Pending);
        assert_eq!(left(&[web(false)], &[complete]), (1, 0), "its turn comes");
        assert_eq!(left(&[web(false)], &[blocked]), (1, 0), "something else of its job waits");
        assert_eq!(left(&[web(true)], &[complete, pending]), (1, 0), "the scheduler looks for a place");
        assert_eq!(left(&[web(true)], &[blocked, pending]), (1, 0), "and again");
        assert_eq!(left(&[web(true), web(false)], &[complete, blocked]), (0, 2), "nor does the next one find any");
        let (mut moved, mut over) = (web(true), web(true));
        moved.desired_status = AllocDesiredStatus::Stop;
        over.client_status = AllocClientStatus::Complete;
        assert_eq!(left(&[moved, over], &[blocked]), (1, 0), "the first is ending, the second has");
    }

    #[test]
    fn system_jobs_go_last_or_stay_with_the_others() {
        let allocs = [alloc("web", JobType::Service, true), alloc("logs", JobType::System, false)];
        assert_eq!(left(&allocs, &[EvalStatus::Blocked]), (0, 2));
        assert_eq!(left(&allocs, &[EvalStatus::Complete]), (2, 0));
        assert_eq!(left(&allocs[1..], &[EvalStatus::Complete]), (1, 0));
    }

    #[test]
    fn allocations_lost_during_the_drain_have_not_migrated() {
        let drain = DrainMetadata { started_at: Timestamp(100), ..DrainMetadata::default() };
        let outcome = |client_status, modify_time| {
            let allocs = [Allocation { client_status, modify_time, ..alloc("web", JobType::Service, true) }];
            Left { lost: lost_during(&drain, &allocs), ..Left::of(&allocs, |_| &[]) }.outcome().map_err(|error| error.to_string())
        };
        assert!(outcome(AllocClientStatus::Lost, 101).unwrap_err().starts_with("1 of its allocations were lost instead of migrated"));
        assert_eq!(outcome(AllocClientStatus::Lost, 99).unwrap(), "its allocations have migrated", "lost before the drain");
        assert_eq!(outcome(AllocClientStatus::Complete, 101).unwrap(), "its allocations have migrated");
    }

    #[test]
    fn only_the_drain_of_the_note_is_ended() {
        let note = Note { drain: "boot-7".to_owned(), was_eligible: true };
        let last = |mark: &str| DrainMetadata { meta: [(MARK.to_owned(), mark.to_owned())].into(), ..DrainMetadata::default() };
        assert!(is_of(&note, Some(&last("boot-7"))));
        assert!(!is_of(&note, Some(&last("boot-6"))) && !is_of(&note, Some(&DrainMetadata::default())) && !is_of(&note, None));
    }
}
