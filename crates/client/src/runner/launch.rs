//! Starts a task and waits for it to exit.

use super::{
    Event, Runner, Shared, artifacts,
    credentials::Credentials,
    exit_of,
    followers::Attendants,
    image, packages,
    render::{Files, Record},
    send, spec,
    templates::{Templates, Turn},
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
const TOLD_EVERY: Duration = Duration::from_secs(30);

/// The result of a successful launch.
enum Launched {
    Running(TaskHandle, Arc<TaskProcess>),
    /// The task started at this time and has already exited.
    Ended(Timestamp, Exit),
}

/// Why a launch failed.
#[derive(Debug)]
pub(super) struct LaunchError {
    pub(super) words: String,
    /// Whether a retry would fail the same way.
    pub(super) fatal: bool,
}

/// Errors are fatal by default.
impl From<String> for LaunchError {
    fn from(words: String) -> Self {
        LaunchError { words, fatal: true }
    }
}

/// The stage at which a launch failed.
pub(super) enum Failed {
    /// An artifact download failed.
    Download(LaunchError),
    Start(LaunchError),
}

impl From<LaunchError> for Failed {
    fn from(error: LaunchError) -> Self {
        Failed::Start(error)
    }
}

/// Whether the other tasks' states must be durable before a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Records {
    /// Not needed: the shims' records lead a restarted agent to the same decision.
    MayLag,
    /// Flush first: an agent that recovers this task must not re-evaluate the other tasks' exits.
    AreWritten,
}

impl Runner {
    /// Spawns the launch of a task, which reports its result as an event.
    pub(super) fn launch(&mut self, task: String, records: Records) {
        let (shared, events) = (self.shared.clone(), self.events.clone());
        let given_up = CancellationToken::new();
        self.starting.insert(task.clone(), given_up.clone());
        let mut alloc = (*self.alloc).clone();
        alloc.network_status = self.network_status();
        // If no earlier start got as far as a process, files may be missing that the task did not delete.
        let files = Files::of(&alloc, &task, self.machine.restarts(&task) > 0 && self.machine.has_run(&task));
        let (record, turn) = self.followers.next(&task);
        let netns = self.attachment.as_ref().map(|a| a.netns.clone());
        tokio::spawn(async move {
            let id = alloc.id.clone();
            if records == Records::AreWritten
                && let Err(error) = shared.db.flush().await
            {
                tracing::error!(alloc = %id, %task, %error, "failed to write the client state before a poststop task");
            }
            if records == Records::AreWritten {
                crash::point("stop: ends are written before the task that runs after all");
            }
            let mut attendants = None;
            let result =
                match given_up.run_until_cancelled(bring(&shared, &alloc, &task, netns, (files, record, turn.clone()), &events)).await {
                    // From here on the launch cannot be cancelled; a stop has to signal the process.
                    Some(Ok((spec, read))) => {
                        let owner = alloc.clone();
                        attendants = Some(read);
                        blocking(move |shared, task| launch(shared, task, &owner, spec), &shared, &task).await.map_err(Failed::Start)
                    }
                    Some(Err(error)) => Err(error),
                    None => Err(Failed::Start(LaunchError { words: "it was stopped before it started".to_owned(), fatal: true })),
                };
            match result {
                Ok(Launched::Running(handle, process)) => {
                    crash::point("start: the process is found");
                    shared.db.write_soon(vec![Change::Handle(id, task.clone(), handle)]);
                    crash::point("start: the process is on its way to the disk");
                    let at = process.started().and_then(|s| i64::try_from(s.started_at_ns).ok()).map_or_else(clock::now, Timestamp);
                    send(&events, Event::Started(task, process, at)).await;
                    if let Some(attendants) = attendants {
                        // In a task of its own, so that the memory of the launch is freed.
                        tokio::spawn(turn.given_up.run_until_cancelled_owned(attendants.follow()));
                    }
                }
                Ok(Launched::Ended(at, exit)) => {
                    let exit = crate::drivers::wasm_error::explain(exit, &alloc, &task, shared.paths.alloc(&id)).await;
                    send(&events, Event::Ran(task, at, exit)).await;
                }
                Err(Failed::Start(LaunchError { words: error, fatal })) => send(&events, Event::StartFailed { task, error, fatal }).await,
                Err(Failed::Download(LaunchError { words: error, fatal })) => {
                    send(&events, Event::DownloadFailed { task, error, fatal }).await;
                }
            }
        });
    }
}

/// Prepares everything that a task needs to start. Cancel-safe.
async fn bring(
    shared: &Arc<Shared>,
    alloc: &Allocation,
    task: &str,
    netns: Option<PathBuf>,
    (files, record, turn): (Files, Record, Turn),
    events: &mpsc::Sender<Event>,
) -> Result<(TaskSpec, Attendants), Failed> {
    if netns.is_none() && super::prepare::has_own_network(alloc) {
        // Never fall back to the host network.
        return Err(LaunchError { words: "the allocation lost its network".to_owned(), fatal: true }.into());
    }
    let fatal = |words| LaunchError { words, fatal: true };
    let (credentials, injected) = Credentials::obtain(shared, alloc, task, (&turn, events)).await?.unzip();
    let (owner, injected) = (alloc.clone(), injected.unwrap_or_default());
    let mut draft = blocking(move |shared, task| spec::draft(shared, &owner, task, netns, injected).map_err(fatal), shared, task).await?;
    let api_socket = draft.api_socket.take();
    crash::point("start: the task is drafted");
    // Before the templates, which may read them.
    artifacts::bring(shared, alloc, &draft, events).await.map_err(Failed::Download)?;
    crash::point("start: artifacts are there");
    let record = draft.stencil.left_of(record);
    let mut templates = Templates::new(shared, alloc, task, (draft.stencil.clone(), record), (turn, events.clone()));
    draft.env = templates.ready(files).await?.env;
    crash::point("start: templates are rendered");
    let (declared, env) = (draft.task.clone(), draft.env.clone());
    super::services::check_names(shared, alloc, &declared, &env).map_err(fatal)?;
    let mut spec = match draft.spec.driver {
        Driver::Image => image::bring(shared, alloc, draft, events).await?,
        Driver::Exec if draft.task.driver == NIX => packages::bring(shared, alloc, draft, events).await?,
        Driver::Exec if draft.task.driver == WASM && draft.task.config.contains_key("image") => {
            image::bring_module(shared, &alloc.id, draft, events).await?
        }
        // Some drivers search the disk for their executable.
        Driver::Exec | Driver::RawExec | Driver::External => blocking(move |_, _| draft.complete().map_err(fatal), shared, task).await?,
    };
    crash::point("start: what it runs is there");
    super::container::apply(&mut spec, &declared, &env, &shared.node()).map_err(fatal)?;
    let selects_gpus = floe_model::container::uses_unreserved_gpus(&declared);
    let held = alloc.allocated_resources.tasks.get(task).map(|t| t.devices.clone()).unwrap_or_default();
    let mounting = Box::pin(crate::csi::mount_volumes(shared, alloc, (&declared, &env), &mut spec, events));
    mounting.await.map_err(|words| LaunchError { words, fatal: false })?;
    let id = alloc.id.clone();
    let give = move |shared: &Shared, _: &str| {
        crate::csi::prepare_plugin(shared, &id, &declared, &mut spec).map_err(fatal)?;
        secrets::filled(&spec.dirs.secrets);
        let held = if selects_gpus { devices::visible_gpus(&spec, &shared.config.cdi_folders) } else { held };
        // Retryable: the devices come back soon if their driver is just being replaced.
        devices::give(&held, &shared.config.cdi_folders, &mut spec).map_err(|words| LaunchError { words, fatal: false })?;
        // Retryable: the disk may just be being remounted.
        volumes::check(&spec.volumes).map_err(|words| LaunchError { words, fatal: false })?;
        let note =
            volumes::choose_user_ids(&mut spec, shared.config.host_namespaces).map_err(|words| LaunchError { words, fatal: false })?;
        Ok((spec, note))
    };
    let (spec, note) = blocking(give, shared, task).await?;
    if let Some(note) = note {
        send(events, Event::Told(task.to_owned(), note)).await;
    }
    packages::keep_host_view(shared, &spec).await;
    Ok((spec, Attendants { templates, credentials, api_socket }))
}

/// Awaits `work` and reports its progress as task events: `start_message` at the first update, then periodically the latest update.
pub(super) async fn follow<T>(
    work: impl Future<Output = T>,
    mut heard: watch::Receiver<Option<impl std::fmt::Display>>,
    (events, task): (&mpsc::Sender<Event>, &str),
    (begun, progress): (&str, &str),
) -> T {
    let tell = |message| send(events, Event::Told(task.to_owned(), message));
    tokio::pin!(work);
    // Work that finishes without an update is not reported.
    tokio::select! {
        done = &mut work => return done,
        _ = heard.changed() => tell(begun.to_owned()).await,
    }
    loop {
        if let Ok(done) = tokio::time::timeout(TOLD_EVERY, &mut work).await {
            return done;
        }
        let last = heard.borrow().as_ref().map(|words| format!("{progress}: {words}"));
        tell(last.unwrap_or_else(|| begun.to_owned())).await;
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
    result.unwrap_or_else(|e| Err(LaunchError { words: format!("start the task: {e}"), fatal: false }))
}

fn launch(shared: &Shared, task: &str, owner: &Allocation, mut spec: TaskSpec) -> Result<Launched, LaunchError> {
    let alloc = &owner.id;
    let cpus = shared.cores.enter(alloc, task, spec.resources.cpus);
    spec.resources.cpus = shared.cores.restrict(owner, task).unwrap_or(cpus);
    let launched = spawn(shared, task, alloc, &spec);
    match &launched {
        Ok(Launched::Running(_, process)) => shared.cores.runs(alloc, task, process.clone()),
        Ok(Launched::Ended(..)) | Err(_) if shared.cores.leave(alloc, task) => shared.cores.spread(),
        Ok(Launched::Ended(..)) | Err(_) => {}
    }
    launched
}

fn spawn(shared: &Shared, task: &str, alloc: &AllocId, spec: &TaskSpec) -> Result<Launched, LaunchError> {
    let dir = shared.paths.shim(alloc, task);
    crash::point("start: before the shim");
    let handle = floe_runtime::spawn(spec, &dir, &shared.zygote).map_err(|error| LaunchError {
        fatal: matches!(error, SpawnError::Spec(_) | SpawnError::Task(_)),
        words: floe_errors::chain(&error),
    })?;
    crash::point("start: the shim runs");
    match floe_runtime::reattach(&handle) {
        Ok(Attached::Running(process)) => Ok(Launched::Running(handle, Arc::new(process))),
        Ok(Attached::Exited(status)) => Ok(ended(exit_of(&status))),
        Ok(Attached::Lost { reason }) => Ok(ended(lost(reason))),
        Err(error) => Err(LaunchError { words: floe_errors::chain(&error), fatal: false }),
    }
}

/// `spawn` succeeded, so the task did start, shortly before now.
fn ended(exit: Exit) -> Launched {
    Launched::Ended(clock::now().min(exit.at), exit)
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
        Some(status) => exit_of(&status),
        None => match floe_runtime::reattach(process.handle()) {
            Ok(Attached::Exited(status)) => exit_of(&status),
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
