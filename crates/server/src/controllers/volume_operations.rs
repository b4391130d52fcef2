//! Performs the actions that `floe_control::volumes::operation` chooses, for all running operations at once.

use super::{Controller, DAY, NEVER, Next, Pass, Term};
use crate::core::{
    Environment, Server, ServerError,
    host_volumes::{self, dynamic_row, specification},
    volume_operations::{Activity, propose, repository, steps},
};
use floe_api::{
    rpc::{Guarded, Method, StepBackup, StepCommand, StepStatus, VolumeStep},
    types::VolumeProgress,
};
use floe_consensus::fault_injection::{self, Bug};
use floe_control::{
    apps::migrations,
    volumes::{
        facts::{Facts, MAX_SFTP_CONNECTIONS, worked_on},
        inspection::{PossibleDump, is_inspected},
        operation::{Action, Response, Results, Run, Step},
        presets, scratch, scratch_job,
    },
};
use floe_errors::Backoff;
use floe_model::{
    AllocId, HostVolume, Nanos,
    disconnect::group_of,
    stage::TEMPORARY_BACKUPS_KEY,
    volume_operation::{DataOperation, OperationKind, OperationPhase},
};
use floe_state::{
    Command, State, Table,
    command::Refusal,
    volume_operations::{Advance, DataChange, DataRefusal, HoldAction},
};
use std::{sync::Arc, time::Duration};
use tokio::{sync::OwnedRwLockReadGuard, time::Instant};

/// The pause before an action is repeated.
const PAUSE: Duration = Duration::from_millis(500);
/// The same while an operation keeps tasks stopped or locked, or measures their downtime.
const SHORT_PAUSE: Duration = Duration::from_millis(25);

/// How long a preset's probe may take before the backup stops the tasks instead.
const PROBE_TIMEOUT: Nanos = Nanos::from_mins(1);

/// Drives one operation, one action per pass.
pub(crate) struct Driver {
    server: Server,
    env: Arc<dyn Environment>,
    id: String,
    run: Run,
    response: Option<Response>,
    started: Instant,
    access: Option<OwnedRwLockReadGuard<()>>,
}

impl Controller for Driver {
    type Context = Term;
    const NAME: &str = "volume-operations";
    const PERIOD: Duration = NEVER;
    const BACKOFF: Backoff = Backoff::new(PAUSE, PAUSE);
    const TOPICS: &[Table] = &[Table::DataOperations];
    const DEADLINE: Duration = DAY;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        // Use a linearizable read, so that a deposed leader cannot repeat a step that its successor has left behind.
        let state = server.consensus().linearizable().await.map_err(|error| error.to_string())?;
        let Some(op) = state.data_operation(&self.id).filter(|op| op.is_running()) else { return Ok(Next::Done) };
        let is_sftp = server.backups().repository().is_some_and(|repository| repository.location().starts_with("sftp:"));
        let facts = Facts::of(&state, op, if is_sftp { MAX_SFTP_CONNECTIONS } else { usize::MAX });
        let action = self.run.step(op, &facts, self.response.take(), Nanos::from_std(self.started.elapsed()));
        self.response = self.perform(&state, op, action).await;
        Ok(Next::Now)
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.server.backups().activities.lock().remove(&self.id);
    }
}

impl Driver {
    pub(crate) fn operations(term: &Term) -> Vec<String> {
        term.server.view().running_data_operations().map(|operation| operation.id.clone()).collect()
    }

    pub(crate) fn new(term: &Term, id: String) -> Self {
        let Term { server, env } = term.clone();
        Self { server, env, id, run: Run::default(), response: None, started: Instant::now(), access: None }
    }

    async fn perform(&mut self, state: &State, op: &DataOperation, action: Action) -> Option<Response> {
        match action {
            Action::Wait(reason) => {
                self.report(op, Activity { waiting: reason, progress: None });
                let is_urgent = match op.phase {
                    OperationPhase::Undo | OperationPhase::Cleanup => false,
                    OperationPhase::Snapshot => true,
                    _ => !op.hold_time.is_never(),
                };
                tokio::time::sleep(if is_urgent { SHORT_PAUSE } else { PAUSE }).await;
                None
            }
            Action::Advance(advance) => {
                // The cluster may have changed while the data was copied.
                if advance.action == HoldAction::Hold
                    && let Err(error) = floe_scheduler::volumes::check_restart(state, std::slice::from_ref(op), self.server.now())
                {
                    return Some(Response::Failed(error));
                }
                self.advance(op, *advance).await
            }
            Action::Call(step) => Some(self.call(state, op, step).await),
            Action::StartScratch => self.write(Command::OpenConsole(Box::new(scratch_job::child(state, op)?))).await,
            Action::StopScratch => {
                self.write(Command::DeregisterJob { key: scratch::key(op)?, purge: false, no_shutdown_delay: true }).await
            }
            Action::Fetch(commands) => {
                for command in commands {
                    if let Some(failure) = self.write(command).await {
                        return Some(failure);
                    }
                }
                None
            }
            Action::Cancel => self.write(Command::VolumeData(Box::new(DataChange::Cancel { id: op.id.clone() }))).await,
            Action::OpenRepository => {
                let server = &self.server.clone();
                tokio::select! {
                    biased;
                    response = self.open(op) => Some(response),
                    () = canceled(server, &op.id) => None,
                }
            }
            Action::CreateTarget => Some(self.create_target(state, op).await),
            Action::DeleteTarget => {
                let Some(row) = dynamic_row(state, worked_on(op)) else { return Some(Response::Done(Results::default())) };
                let removed = host_volumes::remove(&self.server, &*self.env, &row.id, false).await;
                Some(removed.map_or_else(|failure| Response::Unreachable(failure.into_message()), |_| Response::Done(Results::default())))
            }
        }
    }

    async fn write(&self, command: Command) -> Option<Response> {
        self.server.propose(command).await.err().map(|error| Response::Failed(error.to_string()))
    }

    fn report(&self, op: &DataOperation, activity: Activity) {
        self.server.backups().activities.lock().insert(op.id.clone(), activity);
    }

    async fn advance(&self, op: &DataOperation, advance: Advance) -> Option<Response> {
        let (operation, volume, phase) = (op.id.as_str(), worked_on(op), advance.to);
        if let Some(error) = &advance.error {
            tracing::warn!(operation, %volume, error, "{} failed", op.kind);
            self.server.backups().distrust();
        }
        self.report(op, Activity::default());
        let error = match propose(&self.server, DataChange::Advance(advance)).await {
            Ok(_) => {
                tracing::info!(operation, %volume, %phase, "{} advanced", op.kind);
                return None;
            }
            Err(error) => error,
        };
        tracing::warn!(operation, %error, "failed to advance a {}", op.kind);
        tokio::time::sleep(PAUSE).await;
        match error {
            // The row tells whether the change was applied.
            ServerError::Propose(_) | ServerError::Refused(Refusal::VolumeData(DataRefusal::Stale(_))) => None,
            ServerError::Refused(refusal) => Some(Response::Failed(refusal.to_string())),
        }
    }

    async fn open(&mut self, op: &DataOperation) -> Response {
        if self.access.is_none() {
            self.report(op, Activity { waiting: "waiting for the repository's maintenance".to_owned(), progress: None });
            self.access = Some(self.server.backups().shared().await);
            self.report(op, Activity::default());
        }
        let opened = if op.kind == OperationKind::Backup { repository::prepare_for_backup(&self.server).await } else { Ok(()) };
        opened.map_or_else(Response::Failed, |()| Response::Done(Results::default()))
    }

    async fn call(&mut self, state: &State, op: &DataOperation, step: Step) -> Response {
        let volume = worked_on(op);
        let Some(node) = state.node(&volume.node_id) else { return Response::Unreachable("it is not in the cluster".to_owned()) };
        match steps::poll(&*self.env, node, &op.id, volume, node_step(&self.server, op, step)).await {
            Ok(StepStatus::Running(p)) => {
                self.run.record_progress((p.bytes_done, p.bytes_total), Nanos::from_std(self.started.elapsed()));
                let progress =
                    (p.bytes_done > 0 || p.bytes_total > 0).then_some(VolumeProgress { bytes: p.bytes_done, total_bytes: p.bytes_total });
                self.report(op, Activity { waiting: String::new(), progress });
                Response::Running
            }
            Ok(StepStatus::Done(r)) => Response::Done(Results {
                bytes: r.bytes,
                bytes_added: r.bytes_added,
                snapshot: r.snapshot,
                warning: r.warning,
                is_staged_inside: r.is_staged_inside,
                reached: r.reached,
                has_database: r.method != Method::Live,
                preset: if let Method::Dump(preset) = r.method { Some(preset) } else { None },
                ..Results::default()
            }),
            Ok(StepStatus::Failed(error)) => Response::Failed(format!("node {}: {error}", node.name)),
            Err(error) => Response::Unreachable(error),
        }
    }

    async fn create_target(&self, state: &State, op: &DataOperation) -> Response {
        let target = worked_on(op);
        // An earlier leader may have begun to create it.
        let id = dynamic_row(state, target).map(|row| row.id.clone()).unwrap_or_default();
        match host_volumes::make(&self.server, &*self.env, HostVolume { id, ..specification(state, &op.volume, target) }).await {
            Ok((_, volume)) => Response::Done(Results { volume: volume.id, ..Results::default() }),
            Err(failure) => Response::Failed(failure.into_message()),
        }
    }
}

/// Returns when the operation has been cancelled, or has ended.
async fn canceled(server: &Server, id: &str) {
    while server.view().data_operation(id).is_some_and(|op| op.is_running() && !op.is_cancel_requested) {
        tokio::time::sleep(PAUSE).await;
    }
}

fn node_step(server: &Server, op: &DataOperation, step: Step) -> VolumeStep {
    let policy = op.policy.clone().unwrap_or_default();
    let state = server.view();
    let command = |name: &str, alloc, command: &[String]| StepCommand {
        name: name.to_owned(),
        alloc,
        task: policy.task.clone(),
        command: command.to_vec(),
        timeout: policy.command_timeout(),
    };
    let scratch_command = |name: &str, alloc, words: &[String]| {
        let own = command(name, alloc, words);
        op.scratch.as_ref().map_or(own.clone(), |scratch| StepCommand { task: scratch.setup.task.clone(), timeout: scratch.timeout, ..own })
    };
    let group = |alloc: &AllocId| state.alloc(alloc).and_then(|alloc| group_of(alloc));
    let backup = || StepBackup {
        job: op.job_id.to_string(),
        consistency: op.consistency.to_string(),
        cluster: server.consensus().cluster().map(|id| id.to_string()).unwrap_or_default(),
        set: op.set.clone(),
        release: migrations::release_of(&state, &op.volume.namespace, &op.job_id).unwrap_or_default(),
        migrations: migrations::of_backup(&state, &op.volume),
        is_temporary: state.namespace(&op.volume.namespace).is_some_and(|own| own.meta.contains_key(TEMPORARY_BACKUPS_KEY)),
        external_id: state.data_id(&op.volume.key()).filter(|_| op.volume.is_csi()).unwrap_or_default().to_owned(),
        is_default: !op.scheduled_for.is_never()
            && state.known_volume(&op.volume.key()).and_then(|known| known.policy).is_some_and(|own| own.is_default),
        ..StepBackup::default()
    };
    let guarded = match is_inspected(&state, op) {
        true if policy.before.is_empty() => Guarded::All,
        true => Guarded::Sqlite,
        // A writer that its job does not show has not been stopped.
        false if op.phase == OperationPhase::FinalCopy => Guarded::All,
        false => Guarded::Nothing,
    };
    let dump =
        |command: StepCommand| StepBackup { consistency: "dump".to_owned(), dump: Some((op.dump.clone(), command.into())), ..backup() };
    match step {
        Step::Inspect(dumps) => {
            let probe = |PossibleDump { preset, policy, alloc, probe }| {
                (preset, StepCommand { task: policy.task, timeout: PROBE_TIMEOUT, ..command("probe", alloc, &probe) })
            };
            VolumeStep::Inspect { guarded, presets: dumps.into_iter().map(probe).collect() }
        }
        Step::Before(alloc) => VolumeStep::Command(command("before", alloc, &policy.before)),
        Step::After(alloc) => VolumeStep::Command(command("after", alloc, &policy.after)),
        Step::Snapshot => VolumeStep::Snapshot,
        Step::Backup { is_preliminary } => VolumeStep::Backup(StepBackup { is_preliminary, guarded, ..backup() }),
        Step::Dump(alloc) => {
            let words = group(&alloc).map(|group| presets::dump(&policy, group)).unwrap_or_default();
            let salvage = group(&alloc).and_then(|group| presets::salvage(&policy, group));
            let salvage = salvage.map(|words| command("salvage", alloc.clone(), &words).into());
            VolumeStep::Backup(StepBackup { salvage, ..dump(command("dump", alloc, &words)) })
        }
        Step::RemoteDump { tools, database } => {
            let words = group(&database).and_then(|group| presets::remote_dump(&policy, group)).unwrap_or_default();
            let (consistency, network_of) = (floe_restic::UPGRADE_DUMP.to_owned(), Some((database, policy.task.clone())));
            VolumeStep::Backup(StepBackup { consistency, network_of, ..dump(scratch_command("dump", tools, &words)) })
        }
        Step::Load(alloc) => {
            let if_any = |name, words: &[String]| (!words.is_empty()).then(|| scratch_command(name, alloc.clone(), words).into());
            let scratch = op.scratch.as_ref();
            VolumeStep::Load {
                load: scratch.and_then(|own| if_any("load", &own.load)),
                check: scratch.and_then(|own| if_any("check", &own.check)),
            }
        }
        Step::Restore if op.kind == OperationKind::Drill => VolumeStep::StageDrill { snapshot: op.snapshot_id.clone() },
        Step::Restore if !op.undoes.is_empty() => VolumeStep::Reclaim { operation: op.undoes.clone() },
        Step::Restore => VolumeStep::Restore { snapshot: op.snapshot_id.clone() },
        Step::Swap => VolumeStep::Swap,
        Step::CopyLive => VolumeStep::CopyLive,
        Step::CopyFinal if fault_injection::is_on(Bug::FinalCopySkipped) => VolumeStep::CopyLive,
        Step::CopyFinal => VolumeStep::CopyFinal,
        Step::Undo => VolumeStep::Undo,
        Step::Finish if op.replaced.is_some() && op.is_committed => VolumeStep::Keep,
        Step::Finish => VolumeStep::Finish,
    }
}
