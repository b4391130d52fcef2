//! Runs the steps that prepare a task, starts its process and watches it.

use super::Runner;
use crate::{
    components::Components,
    db::Change,
    events::{Event, send},
    networking,
    redactor::Redactor,
    revocation,
    steps::{Launch, Steps},
    task::{
        credentials::{Context, Credentials},
        error::{LaunchError, LaunchFailure, blocking},
        exit_cause,
        permit::WritePermit,
        process::{self, Launched},
        setuid, spec,
    },
};
use floe_model::{
    Allocation, Timestamp, container_network::namespace_mode, disconnect::group_of, endpoint::with_current_addresses, network::NetworkMode,
};
use floe_node::{clock, crash};
use floe_runtime::TaskProcess;
use floe_tasks::env::Injected;
use futures::{
    FutureExt,
    future::{join, join_all, pending},
};
use std::{path::PathBuf, sync::Arc};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Whether the other tasks' states must be durable before a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flush {
    /// No flush is needed: a restarted agent reaches the same decision from the shims' records.
    NotNeeded,
    /// Flush first: an agent that recovers this task must not re-evaluate the other tasks' exits.
    BeforeStart,
}

/// Launches or resumes one process of a task, outside the runner's loop.
struct Launcher {
    components: Arc<Components>,
    steps: Steps,
    alloc: Arc<Allocation>,
    task: String,
    events: mpsc::Sender<Event>,
    permit: WritePermit,
    redactor: Redactor,
    netns: Option<PathBuf>,
    is_restart: bool,
}

impl Runner {
    /// Spawns the launch of a task, which reports its result as an event.
    pub(super) fn launch(&mut self, task: String, flush: Flush) {
        let cancel = CancellationToken::new();
        self.tasks.starting.insert(task.clone(), cancel.clone());
        floe_node::spawn(self.launcher(task).run(flush, cancel));
    }

    /// Resumes the background work for a task that a previous agent started.
    pub(super) fn resume_task(&mut self, task: String) {
        let launcher = self.launcher(task);
        floe_node::spawn(launcher.permit.cancel.clone().run_until_cancelled_owned(async move {
            if let Err(error) = launcher.resume().await {
                let Launcher { alloc, task, redactor, .. } = launcher;
                tracing::error!(alloc = %alloc.id, %task, error = %redactor.redact(&error.message), "cannot watch the task's templates");
            }
        }));
    }

    fn launcher(&mut self, task: String) -> Launcher {
        Launcher {
            components: self.components.clone(),
            steps: self.steps.clone(),
            alloc: Arc::new(Allocation { network_status: self.network_status(), ..(*self.alloc).clone() }),
            events: self.mailbox.events.clone(),
            redactor: self.redactor.clone(),
            permit: self.tasks.next_permit(&task),
            netns: self.attachment.as_ref().map(|attachment| attachment.netns.clone()),
            is_restart: self.machine.restarts(&task) > 0 && self.machine.has_run(&task),
            task,
        }
    }

    /// Spawns an async task that runs the steps' `supervise` hooks until the process exits, then reports the exit.
    pub(super) fn watch_exit(&mut self, task: String, process: Arc<TaskProcess>) {
        self.tasks.running.insert(task.clone(), process.clone());
        let (alloc, events) = (self.alloc.clone(), self.mailbox.events.clone());
        let supervisors = join_all(self.steps.iter().filter_map(|step| step.supervise(&alloc, &task, &process, &events)));
        let mut oom_kills = self.components.oom_kills.watcher(alloc.clone(), task.clone(), process.clone());
        let (host, history) = (self.components.host.clone(), self.components.processes.history.clone());
        floe_node::spawn(async move {
            let exit = tokio::select! {
                exit = process::wait(process) => exit,
                never = join(supervisors, oom_kills.report(events.clone())).then(|_| pending()) => never,
            };
            let exit = oom_kills.explain(exit);
            history.finish(&alloc.id, &task);
            let exit = exit_cause::add(exit, &alloc, &task, host.paths.alloc(&alloc.id)).await;
            setuid::report_created(&host, &alloc, &task, &events).await;
            send(&events, Event::Exited(task, exit)).await;
        });
    }
}

fn replaces_failure(alloc: &Allocation) -> bool {
    alloc.reschedule_tracker.iter().flat_map(|tracker| &tracker.events).any(|event| event.prev_alloc_id == alloc.previous_allocation)
}

impl Launcher {
    async fn run(mut self, flush: Flush, cancel: CancellationToken) {
        if flush == Flush::BeforeStart {
            if let Err(error) = self.components.db.flush().await {
                tracing::error!(alloc = %self.alloc.id, task = %self.task, %error, "failed to write the client state before a poststop task");
            }
            crash::point("stop: ends are written before the task that runs after all");
        }
        let started = match cancel.run_until_cancelled(self.prepare()).await {
            // From here on the launch cannot be cancelled; a stop has to signal the process.
            Some(Ok(launch)) => self.start(launch).await.map_err(LaunchFailure::Start),
            Some(Err(failure)) => Err(failure),
            None => Err("it was stopped before it started".to_owned().into()),
        };
        let Launcher { task, events, .. } = self;
        match started {
            Ok(()) => {}
            Err(LaunchFailure::Start(LaunchError { message: error, fatal })) => {
                send(&events, Event::StartFailed { task, error, fatal }).await
            }
            Err(LaunchFailure::Download(LaunchError { message: error, fatal })) => {
                send(&events, Event::DownloadFailed { task, error, fatal }).await
            }
        }
    }

    /// Prepares everything that the task needs to start. Cancel-safe.
    async fn prepare(&mut self) -> Result<Launch, LaunchFailure> {
        revocation::check(&self.components.link, &self.components.writers, &self.alloc).await?;
        if self.netns.is_none() && group_of(&self.alloc).is_some_and(|group| namespace_mode(group) != NetworkMode::Host) {
            // Never fall back to the host network.
            return Err("the allocation lost its network".to_owned().into());
        }
        networking::wait_for_addresses(&self.components.host, &self.alloc, &self.task, &self.events).await;
        if let Some(moved) = with_current_addresses(&self.alloc, &self.components.host.node()) {
            self.alloc = Arc::new(moved);
        }
        let mut launch = self.draft(Credentials::obtain(&self.alloc, &self.task, self.context()).await?).await?;
        crash::point("start: the task is drafted");
        for step in self.steps.iter() {
            step.prepare_task(&mut launch).await?;
        }
        Ok(launch)
    }

    async fn resume(&self) -> Result<(), LaunchError> {
        let mut launch = self.draft(Credentials::resume(&self.alloc, &self.task, self.context()).await?).await?;
        for step in self.steps.iter() {
            step.restore_task(&mut launch).await;
        }
        floe_node::spawn(launch.permit.cancel.run_until_cancelled_owned(join_all(launch.background)));
        Ok(())
    }

    fn context(&self) -> Context<'_> {
        let Components { host, link, values, .. } = &*self.components;
        Context { host, link, values, permit: &self.permit, events: &self.events, redactor: &self.redactor }
    }

    /// Builds the task's initial spec. Credentials are obtained before any step runs, because any field of the task may refer to them.
    async fn draft(&self, credentials: Option<(Credentials, Injected)>) -> Result<Launch, LaunchError> {
        let (credentials, injected) = credentials.unzip();
        let (host, alloc, task, netns) = (self.components.host.clone(), self.alloc.clone(), self.task.clone(), self.netns.clone());
        Ok(Launch {
            draft: blocking(move || Ok(spec::draft(&host, &alloc, &task, netns, injected.unwrap_or_default())?)).await?,
            alloc: self.alloc.clone(),
            events: self.events.clone(),
            permit: self.permit.clone(),
            redactor: self.redactor.clone(),
            is_restart: self.is_restart,
            background: credentials.into_iter().map(|credentials| credentials.maintain().boxed()).collect(),
        })
    }

    /// Starts the process, and reports that to the runner.
    async fn start(&self, Launch { alloc, draft, events, permit, background, .. }: Launch) -> Result<(), LaunchError> {
        let (processes, task) = (self.components.processes.clone(), self.task.clone());
        if self.is_restart || replaces_failure(&alloc) {
            processes.history.count_restart(&alloc, &task);
        }
        match blocking(move || processes.spawn(&alloc, &draft.task.name, draft.spec)).await? {
            Launched::Running(handle, process) => {
                crash::point("start: the process is found");
                self.components.db.write_deferred(vec![Change::Handle(self.alloc.id.clone(), task.clone(), handle)]);
                crash::point("start: the process is on its way to the disk");
                let at = process.started().and_then(|s| i64::try_from(s.started_at_ns).ok()).map_or_else(clock::now, Timestamp);
                send(&events, Event::Started(task, process, at)).await;
                // Spawn the background work separately, so that the launch's memory is freed.
                floe_node::spawn(permit.cancel.run_until_cancelled_owned(join_all(background)));
            }
            Launched::Exited(at, exit) => {
                let exit = exit_cause::add(exit, &self.alloc, &task, self.components.host.paths.alloc(&self.alloc.id)).await;
                setuid::report_created(&self.components.host, &self.alloc, &task, &events).await;
                send(&events, Event::ExitedEarly(task, at, exit)).await;
            }
        }
        Ok(())
    }
}
