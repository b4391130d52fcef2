//! Runs each step of an operation once, one after the other, and remembers the results.

use floe_api::rpc::{STEP_WAIT_MS, StepProgress, StepRequest, StepResult, StepStatus, VolumeStep};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

/// How long the results of an operation are kept after the last request for it.
const RETENTION: Duration = Duration::from_secs(3_600);

/// A running step's link to the runner.
pub(super) struct Control {
    status: watch::Sender<StepStatus>,
    cancel: CancellationToken,
}

impl Control {
    pub(super) fn progress(&self) -> impl Fn(u64, u64) + Send + Sync + '_ {
        move |bytes_done, bytes_total| {
            self.status.send_modify(|status| *status = StepStatus::Running(StepProgress { bytes_done, bytes_total }))
        }
    }

    /// Runs work that may be dropped at any point. The rest of a step always runs to its end before the next step starts.
    pub(super) async fn cancellable<T>(&self, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        self.cancel.run_until_cancelled(work).await.unwrap_or_else(|| Err("the step was cancelled".to_owned()))
    }
}

struct Step {
    request: StepRequest,
    status: watch::Receiver<StepStatus>,
    cancel: CancellationToken,
}

impl Step {
    /// A step that panicked has dropped its sender.
    fn is_running(&self) -> bool {
        is_running(&self.status.borrow()) && self.status.has_changed().is_ok()
    }
}

struct Operation {
    steps: Vec<Step>,
    last_request: Instant,
}

#[derive(Default)]
pub(super) struct Runner(Mutex<BTreeMap<String, Operation>>);

type Work = BoxFuture<'static, Result<StepResult, String>>;

fn is_running(status: &StepStatus) -> bool {
    matches!(status, StepStatus::Running(_))
}

fn ends_operation(step: &VolumeStep) -> bool {
    matches!(step, VolumeStep::Undo | VolumeStep::Finish | VolumeStep::Keep)
}

/// A backup keeps the release that it began with, although the leader's later polls may name a newer one.
fn is_repetition(first: &StepRequest, request: &StepRequest) -> bool {
    let mut request = request.clone();
    if let (VolumeStep::Backup(old), VolumeStep::Backup(new)) = (&first.step, &mut request.step) {
        new.release.clone_from(&old.release);
        new.migrations.clone_from(&old.migrations);
        new.is_default = old.is_default;
    }
    *first == request
}

/// Measurements belong to no operation.
fn key(request: &StepRequest) -> String {
    if request.step == VolumeStep::Measure { format!("{:?}", request.volume) } else { request.operation.clone() }
}

impl Runner {
    /// Returns the step's state after a short wait. `work` is called if the step is new.
    pub(super) async fn poll(&self, request: StepRequest, work: impl FnOnce(StepRequest, Control) -> Work) -> StepStatus {
        let Some(mut status) = self.find_or_start(&request, work) else { return StepStatus::Failed("the operation has ended".to_owned()) };
        let ended = async { status.wait_for(|status| !is_running(status)).await.is_ok() };
        let has_panicked = tokio::time::timeout(Duration::from_millis(STEP_WAIT_MS), ended).await == Ok(false);
        let current =
            if has_panicked { StepStatus::Failed("the step panicked: see the agent's log".to_owned()) } else { status.borrow().clone() };
        let is_forgotten = match (&request.step, &current) {
            (VolumeStep::Measure, status) => !is_running(status),
            (VolumeStep::Undo | VolumeStep::Finish | VolumeStep::Keep | VolumeStep::Delete, StepStatus::Failed(_)) => true,
            _ => false,
        };
        if is_forgotten && let Some(operation) = self.0.lock().get_mut(&key(&request)) {
            operation.steps.retain(|step| !step.status.same_channel(&status));
        }
        current
    }

    /// Returns `None` for a delayed request that would leave something behind after the operation's clean-up.
    fn find_or_start(&self, request: &StepRequest, work: impl FnOnce(StepRequest, Control) -> Work) -> Option<watch::Receiver<StepStatus>> {
        let mut operations = self.0.lock();
        operations.retain(|_, operation| operation.last_request.elapsed() < RETENTION || operation.steps.iter().any(Step::is_running));
        let operation = operations.entry(key(request)).or_insert_with(|| Operation { steps: Vec::new(), last_request: Instant::now() });
        operation.last_request = Instant::now();
        if let Some(step) = operation.steps.iter().find(|step| is_repetition(&step.request, request)) {
            return Some(step.status.clone());
        }
        let may_follow_the_end = ends_operation(&request.step) || matches!(request.step, VolumeStep::Command(_) | VolumeStep::Delete);
        if !may_follow_the_end && operation.steps.iter().any(|step| ends_operation(&step.request.step)) {
            return None;
        }
        operation.steps.iter().for_each(|step| step.cancel.cancel());
        let previous = operation.steps.last().map(|step| step.status.clone());
        let ((sender, status), cancel) = (watch::channel(StepStatus::Running(StepProgress::default())), CancellationToken::new());
        let work = work(request.clone(), Control { status: sender.clone(), cancel: cancel.clone() });
        let (id, volume) = (request.operation.clone(), request.volume.to_string());
        let is_measurement = request.step == VolumeStep::Measure;
        floe_node::spawn(async move {
            if let Some(mut previous) = previous {
                drop(previous.wait_for(|status| !is_running(status)).await);
            }
            let result = work.await;
            // Only the fact is logged, because the error of a command has the task's output.
            if result.is_err() && !is_measurement {
                tracing::warn!(operation = %id, %volume, "a step of a volume operation failed");
            }
            sender.send_replace(result.map_or_else(StepStatus::Failed, StepStatus::Done));
        });
        operation.steps.push(Step { request: request.clone(), status: status.clone(), cancel });
        Some(status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_api::rpc::{StepVolume, StepVolumeKind};

    fn request(step: VolumeStep) -> StepRequest {
        let volume = StepVolume { namespace: "default".into(), name: "data".to_owned(), kind: StepVolumeKind::Static };
        StepRequest { operation: "1".to_owned(), volume, step }
    }

    fn done(bytes: u64) -> StepStatus {
        StepStatus::Done(StepResult { bytes, ..StepResult::default() })
    }

    async fn run(runner: &Runner, step: VolumeStep, result: Result<u64, &str>) -> StepStatus {
        let result = result.map(|bytes| StepResult { bytes, ..StepResult::default() }).map_err(str::to_owned);
        runner.poll(request(step), |_, _| Box::pin(async { result })).await
    }

    #[tokio::test]
    async fn a_step_runs_once_but_measurements_and_failed_clean_ups_repeat() {
        let runner = Runner::default();
        assert_eq!(run(&runner, VolumeStep::Swap, Ok(1)).await, done(1));
        assert_eq!(run(&runner, VolumeStep::Swap, Ok(2)).await, done(1));
        assert_eq!(run(&runner, VolumeStep::Measure, Ok(3)).await, done(3));
        assert_eq!(run(&runner, VolumeStep::Measure, Ok(4)).await, done(4));
        assert_eq!(run(&runner, VolumeStep::Undo, Err("busy")).await, StepStatus::Failed("busy".to_owned()));
        assert_eq!(run(&runner, VolumeStep::Undo, Ok(5)).await, done(5));
        assert_eq!(run(&runner, VolumeStep::Snapshot, Ok(6)).await, StepStatus::Failed("the operation has ended".to_owned()));
    }

    #[tokio::test]
    async fn the_next_step_cancels_the_running_one() {
        let runner = Runner::default();
        let endless = |_, control: Control| -> Work {
            Box::pin(async move {
                control.progress()(1, 2);
                control.cancellable(std::future::pending()).await
            })
        };
        let status = runner.poll(request(VolumeStep::CopyLive), endless).await;
        assert_eq!(status, StepStatus::Running(StepProgress { bytes_done: 1, bytes_total: 2 }));
        assert_eq!(run(&runner, VolumeStep::Undo, Ok(1)).await, done(1));
        assert_eq!(run(&runner, VolumeStep::CopyLive, Ok(2)).await, StepStatus::Failed("the step was cancelled".to_owned()));
    }
}
