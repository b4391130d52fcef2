//! Starts a task and waits for it to exit.

use super::{
    Event, Runner, Shared, artifacts,
    credentials::Credentials,
    image, packages,
    render::{FilePolicy, RenderRecord},
    send, spec,
    templates::{Templates, WritePermit},
    to_exit,
    watchers::TaskHooks,
};
use crate::{clock, crash, db::Change, devices, drivers::wasm::NAME as WASM, fingerprint::NIX, secrets, volumes};
use floe_model::{AllocId, Allocation, Timestamp};
use floe_runtime::{Attached, Driver, SpawnError, TaskHandle, TaskProcess, TaskSpec};
use floe_tasks::Exit;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::{mpsc, watch},
};
use tokio_util::sync::CancellationToken;

/// How often the progress of a slow download is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// The result of a successful launch.
enum Launched {
    Running(TaskHandle, Arc<TaskProcess>),
    /// The task started at this time and has already exited.
    Exited(Timestamp, Exit),
}

/// Why a launch failed.
#[derive(Debug)]
pub(super) struct LaunchError {
    pub(super) message: String,
    /// Whether a retry would fail the same way.
    pub(super) fatal: bool,
}

/// Errors are fatal by default.
impl From<String> for LaunchError {
    fn from(message: String) -> Self {
        LaunchError { message, fatal: true }
    }
}

/// The stage at which a launch failed.
pub(super) enum LaunchFailure {
    /// An artifact download failed.
    Download(LaunchError),
    Start(LaunchError),
}

impl From<LaunchError> for LaunchFailure {
    fn from(error: LaunchError) -> Self {
        LaunchFailure::Start(error)
    }
}

/// Whether the other tasks' states must be durable before a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flush {
    /// Not needed: the shims' records lead a restarted agent to the same decision.
    NotNeeded,
    /// Flush first: an agent that recovers this task must not re-evaluate the other tasks' exits.
    BeforeStart,
}

impl Runner {
    /// Spawns the launch of a task, which reports its result as an event.
    pub(super) fn launch(&mut self, task: String, flush: Flush) {
        let (shared, events) = (self.shared.clone(), self.events.clone());
        let cancel = CancellationToken::new();
        self.starting.insert(task.clone(), cancel.clone());
        let mut alloc = (*self.alloc).clone();
        alloc.network_status = self.network_status();
        // If no earlier start got as far as a process, files may be missing that the task did not delete.
        let file_policy = FilePolicy::for_task(&alloc, &task, self.machine.restarts(&task) > 0 && self.machine.has_run(&task));
        let (record, permit) = self.watchers.replace(&task);
        let netns = self.attachment.as_ref().map(|a| a.netns.clone());
        tokio::spawn(async move {
            let id = alloc.id.clone();
            if flush == Flush::BeforeStart
                && let Err(error) = shared.db.flush().await
            {
                tracing::error!(alloc = %id, %task, %error, "failed to write the client state before a poststop task");
            }
            if flush == Flush::BeforeStart {
                crash::point("stop: ends are written before the task that runs after all");
            }
            let mut hooks = None;
            let result = match cancel
                .run_until_cancelled(prepare(&shared, &alloc, &task, netns, (file_policy, record, permit.clone()), &events))
                .await
            {
                // From here on the launch cannot be cancelled; a stop has to signal the process.
                Some(Ok((spec, task_hooks))) => {
                    let owner = alloc.clone();
                    hooks = Some(task_hooks);
                    blocking(move |shared, task| launch(shared, task, &owner, spec), &shared, &task).await.map_err(LaunchFailure::Start)
                }
                Some(Err(error)) => Err(error),
                None => Err(LaunchFailure::Start(LaunchError { message: "it was stopped before it started".to_owned(), fatal: true })),
            };
            match result {
                Ok(Launched::Running(handle, process)) => {
                    crash::point("start: the process is found");
                    shared.db.write_deferred(vec![Change::Handle(id, task.clone(), handle)]);
                    crash::point("start: the process is on its way to the disk");
                    let at = process.started().and_then(|s| i64::try_from(s.started_at_ns).ok()).map_or_else(clock::now, Timestamp);
                    send(&events, Event::Started(task, process, at)).await;
                    if let Some(hooks) = hooks {
                        // In a task of its own, so that the memory of the launch is freed.
                        tokio::spawn(permit.cancel.run_until_cancelled_owned(hooks.run()));
                    }
                }
                Ok(Launched::Exited(at, exit)) => {
                    let exit = crate::drivers::wasm_error::explain(exit, &alloc, &task, shared.paths.alloc(&id)).await;
                    send(&events, Event::ExitedEarly(task, at, exit)).await;
                }
                Err(LaunchFailure::Start(LaunchError { message: error, fatal })) => {
                    send(&events, Event::StartFailed { task, error, fatal }).await
                }
                Err(LaunchFailure::Download(LaunchError { message: error, fatal })) => {
                    send(&events, Event::DownloadFailed { task, error, fatal }).await;
                }
            }
        });
    }
}

/// Prepares everything that a task needs to start. Cancel-safe.
async fn prepare(
    shared: &Arc<Shared>,
    alloc: &Allocation,
    task: &str,
    netns: Option<PathBuf>,
    (file_policy, record, permit): (FilePolicy, RenderRecord, WritePermit),
    events: &mpsc::Sender<Event>,
) -> Result<(TaskSpec, TaskHooks), LaunchFailure> {
    if netns.is_none() && super::prepare::has_own_network(alloc) {
        // Never fall back to the host network.
        return Err(LaunchError { message: "the allocation lost its network".to_owned(), fatal: true }.into());
    }
    let fatal = |message| LaunchError { message, fatal: true };
    let (credentials, injected) = Credentials::obtain(shared, alloc, task, (&permit, events)).await?.unzip();
    let (owner, injected) = (alloc.clone(), injected.unwrap_or_default());
    let mut draft = blocking(move |shared, task| spec::draft(shared, &owner, task, netns, injected).map_err(fatal), shared, task).await?;
    let api_socket = draft.api_socket.take();
    crash::point("start: the task is drafted");
    // Before the templates, which may read them.
    artifacts::provide(shared, alloc, &draft, events).await.map_err(LaunchFailure::Download)?;
    crash::point("start: artifacts are there");
    let record = draft.renderer.without_lost(record);
    let mut templates = Templates::new(shared, alloc, task, (draft.renderer.clone(), record), (permit, events.clone()));
    draft.env = templates.render_for_start(file_policy).await?.env;
    crash::point("start: templates are rendered");
    let (declared, env) = (draft.task.clone(), draft.env.clone());
    super::services::check_names(shared, alloc, &declared, &env).map_err(fatal)?;
    let mut spec = match draft.spec.driver {
        Driver::Image => image::prepare(shared, alloc, draft, events).await?,
        Driver::Exec if draft.task.driver == NIX => packages::prepare(shared, alloc, draft, events).await?,
        Driver::Exec if draft.task.driver == WASM && draft.task.config.contains_key("image") => {
            image::prepare_module(shared, &alloc.id, draft, events).await?
        }
        // Some drivers search the disk for their executable.
        Driver::Exec | Driver::RawExec | Driver::External => blocking(move |_, _| draft.complete().map_err(fatal), shared, task).await?,
    };
    crash::point("start: what it runs is there");
    super::container::apply(&mut spec, &declared, &env, &shared.node()).map_err(fatal)?;
    let selects_gpus = floe_model::container::uses_unreserved_gpus(&declared);
    let assigned = alloc.allocated_resources.tasks.get(task).map(|t| t.devices.clone()).unwrap_or_default();
    let mounting = Box::pin(crate::csi::mount_volumes(shared, alloc, (&declared, &env), &mut spec, events));
    mounting.await.map_err(|message| LaunchError { message, fatal: false })?;
    let id = alloc.id.clone();
    let finish_spec = move |shared: &Shared, _: &str| {
        crate::csi::prepare_plugin(shared, &id, &declared, &mut spec).map_err(fatal)?;
        secrets::mark_populated(&spec.dirs.secrets);
        let assigned = if selects_gpus { devices::visible_gpus(&spec, &shared.config.cdi_dirs) } else { assigned };
        // Retryable: the devices come back soon if their driver is just being replaced.
        devices::assign(&assigned, &shared.config.cdi_dirs, &mut spec).map_err(|message| LaunchError { message, fatal: false })?;
        // Retryable: the disk may just be being remounted.
        volumes::check(&spec.volumes).map_err(|message| LaunchError { message, fatal: false })?;
        let note =
            volumes::choose_user_ids(&mut spec, shared.config.host_namespaces).map_err(|message| LaunchError { message, fatal: false })?;
        Ok((spec, note))
    };
    let (spec, note) = blocking(finish_spec, shared, task).await?;
    if let Some(note) = note {
        send(events, Event::DriverMessage(task.to_owned(), note)).await;
    }
    packages::pin_host_view(shared, &spec).await;
    Ok((spec, TaskHooks { templates, credentials, api_socket }))
}

/// Awaits `work` and reports its progress as task events: `start_message` at the first update, then periodically the latest update.
pub(super) async fn with_progress<T>(
    work: impl Future<Output = T>,
    mut updates: watch::Receiver<Option<impl std::fmt::Display>>,
    (events, task): (&mpsc::Sender<Event>, &str),
    (start_message, label): (&str, &str),
) -> T {
    let report = |message| send(events, Event::DriverMessage(task.to_owned(), message));
    tokio::pin!(work);
    // Work that finishes without an update is not reported.
    tokio::select! {
        done = &mut work => return done,
        _ = updates.changed() => report(start_message.to_owned()).await,
    }
    loop {
        if let Ok(done) = tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
            return done;
        }
        let last = updates.borrow().as_ref().map(|update| format!("{label}: {update}"));
        report(last.unwrap_or_else(|| start_message.to_owned())).await;
    }
}

/// Runs disk I/O on a blocking thread.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce(&Shared, &str) -> Result<T, LaunchError> + Send + 'static,
    shared: &Arc<Shared>,
    task: &str,
) -> Result<T, LaunchError> {
    let (shared, task) = (shared.clone(), task.to_owned());
    let result = tokio::task::spawn_blocking(move || work(&shared, &task)).await;
    result.unwrap_or_else(|e| Err(LaunchError { message: format!("start the task: {e}"), fatal: false }))
}

fn launch(shared: &Shared, task: &str, owner: &Allocation, mut spec: TaskSpec) -> Result<Launched, LaunchError> {
    let alloc = &owner.id;
    let cpus = shared.cores.add(alloc, task, spec.resources.cpus);
    spec.resources.cpus = shared.cores.restrict(owner, task).unwrap_or(cpus);
    let launched = spawn(shared, task, alloc, &spec);
    match &launched {
        Ok(Launched::Running(_, process)) => shared.cores.set_process(alloc, task, process.clone()),
        Ok(Launched::Exited(..)) | Err(_) if shared.cores.remove(alloc, task) => shared.cores.rebalance(),
        Ok(Launched::Exited(..)) | Err(_) => {}
    }
    launched
}

fn spawn(shared: &Shared, task: &str, alloc: &AllocId, spec: &TaskSpec) -> Result<Launched, LaunchError> {
    let dir = shared.paths.shim(alloc, task);
    crash::point("start: before the shim");
    let handle = floe_runtime::spawn(spec, &dir, &shared.zygote).map_err(|error| LaunchError {
        fatal: matches!(error, SpawnError::Spec(_) | SpawnError::Task(_)),
        message: floe_errors::chain(&error),
    })?;
    crash::point("start: the shim runs");
    match floe_runtime::reattach(&handle) {
        Ok(Attached::Running(process)) => Ok(Launched::Running(handle, Arc::new(process))),
        Ok(Attached::Exited(status)) => Ok(exited(to_exit(&status))),
        Ok(Attached::Lost { reason }) => Ok(exited(lost(reason))),
        Err(error) => Err(LaunchError { message: floe_errors::chain(&error), fatal: false }),
    }
}

/// `spawn` succeeded, so the task did start, shortly before now.
fn exited(exit: Exit) -> Launched {
    Launched::Exited(clock::now().min(exit.at), exit)
}

fn lost(reason: String) -> Exit {
    Exit { code: -1, at: clock::now(), error: Some(reason), ..Exit::default() }
}

/// Waits for a task's shim to exit, at which point all of the task's processes are gone.
pub(super) async fn wait(process: Arc<TaskProcess>) -> Exit {
    let readable = async {
        #[expect(
            deprecated,
            reason = "its replacement is unsafe because a caller may close the descriptor early; an OwnedFd cannot be closed early"
        )]
        let fd = AsyncFd::with_interest(process.shim_pidfd().try_clone_to_owned()?, Interest::READABLE)?;
        fd.readable().await.map(drop)
    };
    if let Err(error) = readable.await {
        tracing::warn!(%error, "falling back to polling for the task's exit");
        while let Ok(false) = blocking_wait(process.clone()).await {}
    }
    crash::point("stop: the shim has ended");
    let status = tokio::task::spawn_blocking(move || match process.try_exit() {
        Some(status) => to_exit(&status),
        None => match floe_runtime::reattach(process.handle()) {
            Ok(Attached::Exited(status)) => to_exit(&status),
            Ok(Attached::Lost { reason }) => lost(reason),
            Ok(Attached::Running(_)) => lost("the shim was reported as exited but is still running".to_owned()),
            Err(error) => lost(floe_errors::chain(&error)),
        },
    });
    status.await.unwrap_or_else(|e| lost(format!("read the task's exit status: {e}")))
}

/// Waits up to five seconds. Returns false if the shim is still running.
async fn blocking_wait(process: Arc<TaskProcess>) -> Result<bool, ()> {
    let wait = move || process.wait(Duration::from_secs(5)).map_err(|_| ());
    tokio::task::spawn_blocking(wait).await.map_err(|_| ())?
}
