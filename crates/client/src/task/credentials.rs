//! A task's tokens and secrets. They are obtained before the task starts and kept valid while it runs. A replaced token triggers its
//! `change_mode`.
//!
//! They are saved in memory-backed storage, so a restarted task or agent continues with the same tokens and leases.

mod precheck;
mod renewer;
mod secret_blocks;
mod storage;

use super::{
    error::{LaunchError, blocking},
    permit::WritePermit,
    spec,
};
use crate::{
    events::{Event, TemplateEvent, send},
    host::Host,
    redactor::Redactor,
};
use floe_inputs::values::{Subscription, Values};
use floe_model::{Allocation, Task, task::ChangeMode};
use floe_node::link::Link;
use floe_tasks::env::{Injected, TaskEnv};
pub(crate) use precheck::{Sources, check_restart, wait_for_secrets};
use renewer::{Renewer, Tokens};
use secret_blocks::InUse;
use std::{collections::BTreeSet, sync::Arc};
use storage::Storage;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The credentials of one process of a task. Dropping it stops their renewal.
pub(crate) struct Credentials {
    task: Task,
    events: mpsc::Sender<Event>,
    redactor: Redactor,
    /// The tokens that the process has been given.
    applied: Tokens,
    current: watch::Receiver<Tokens>,
    /// Keeps the leases of `secret` blocks renewed.
    secrets: Subscription,
    _renewal_guard: DropGuard,
}

/// The handles needed to obtain credentials.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) host: &'a Arc<Host>,
    pub(crate) link: &'a Link,
    pub(crate) values: &'a Values,
    /// The permit to write the task's files.
    pub(crate) permit: &'a WritePermit,
    pub(crate) events: &'a mpsc::Sender<Event>,
    pub(crate) redactor: &'a Redactor,
}

impl Credentials {
    /// Waits for the task's tokens and secrets before it starts. Returns `None` at once if it needs none.
    pub(crate) async fn obtain(
        alloc: &Allocation,
        task: &str,
        context: Context<'_>,
    ) -> Result<Option<(Credentials, Injected)>, LaunchError> {
        let Some((mut renewer, storage, env)) = open(alloc, task, context).await? else { return Ok(None) };
        renewer.obtain().await?;
        let (vars, in_use) = (renewer.variables(), renewer.in_use.clone());
        let mut credentials = Credentials::start(alloc, renewer, context);
        let secrets = secret_blocks::resolve(alloc, &credentials.task, &env, &mut credentials.secrets, context.events).await?;
        let resolved = InUse::new(&credentials.task, &env, secrets.clone())?;
        in_use.get_or_init(|| resolved);
        context.redactor.add_injected(task, &vars, &secrets);
        let injected = Injected { vars, secrets };
        storage.save_injected(injected.clone()).await?;
        Ok(Some((credentials, injected)))
    }

    /// Takes over from an earlier agent, without contacting a server or Vault. Returns the values that the process was started with.
    pub(crate) async fn resume(
        alloc: &Allocation,
        task: &str,
        context: Context<'_>,
    ) -> Result<Option<(Credentials, Injected)>, LaunchError> {
        let Some((renewer, storage, env)) = open(alloc, task, context).await? else { return Ok(None) };
        let injected = storage.load_injected().await?;
        let resolved = InUse::new(&renewer.task, &env, injected.secrets.clone())?;
        renewer.in_use.get_or_init(|| resolved);
        let mut credentials = Credentials::start(alloc, renewer, context);
        secret_blocks::keep_leases(&credentials.task, &env, &mut credentials.secrets)?;
        Ok(Some((credentials, injected)))
    }

    fn start(alloc: &Allocation, renewer: Renewer, context: Context<'_>) -> Credentials {
        let (task, applied, stop) = (renewer.task.clone(), renewer.tokens(), CancellationToken::new());
        let (sender, current) = watch::channel(applied.clone());
        floe_node::spawn(stop.clone().run_until_cancelled_owned(renewer.run(sender)));
        let secrets = context.values.subscribe(alloc, &task.name);
        let redactor = context.redactor.clone();
        let credentials =
            Credentials { task, events: context.events.clone(), redactor, applied, current, secrets, _renewal_guard: stop.drop_guard() };
        credentials.redact_tokens();
        credentials
    }

    fn redact_tokens(&self) {
        self.redactor.add(&self.task.name, "tokens", self.applied.identities.values().chain(&self.applied.vault).cloned());
    }

    /// Keeps the credentials valid, and applies replaced tokens. Runs until it is dropped.
    pub(crate) async fn maintain(mut self) {
        self.watch_tokens().await;
        std::future::pending().await
    }

    /// Restarts or signals the running task when a token is replaced.
    async fn watch_tokens(&mut self) {
        while self.current.changed().await.is_ok() {
            let current = self.current.borrow_and_update().clone();
            let ChangeActions { restart, signals, replaced } = ChangeActions::new(&self.task, &self.applied, &current);
            self.applied = current;
            self.redact_tokens();
            if restart || !signals.is_empty() {
                let (reason, done) = (format!("new token: {}", replaced.join(", ")), CancellationToken::new().drop_guard());
                let event = TemplateEvent::Changed { restart, reads_services: false, signals, scripts: Vec::new(), reason, done };
                send(&self.events, Event::Templates(self.task.name.clone(), event)).await;
            }
        }
    }
}

/// Mounts the task's credential storage and loads the saved tokens.
async fn open(alloc: &Allocation, task: &str, context: Context<'_>) -> Result<Option<(Renewer, Storage, TaskEnv)>, LaunchError> {
    let declared = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group)?.task(task));
    let Some(declared) = declared.filter(|task| task.needs_credentials()) else { return Ok(None) };
    let (host, owner, task, permit) = (context.host.clone(), alloc.clone(), task.to_owned(), context.permit.clone());
    let mount = move || {
        let resolved = spec::resolve(&host, &owner, &task)?;
        Ok((Storage::mount(&host, &owner, &resolved, permit)?, resolved.env))
    };
    let (storage, env) = blocking(mount).await?;
    Ok(Some((Renewer::load(alloc, declared, storage.clone(), context).await?, storage, env)))
}

/// The restart or signals that replaced tokens trigger.
#[derive(Debug, Default, PartialEq)]
struct ChangeActions {
    restart: bool,
    signals: BTreeSet<String>,
    /// The names of the replaced tokens, for the task's events.
    replaced: Vec<String>,
}

impl ChangeActions {
    fn new(task: &Task, before: &Tokens, now: &Tokens) -> ChangeActions {
        let mut actions = ChangeActions::default();
        for identity in task.exposed_identities().filter(|i| before.identities.get(&i.name) != now.identities.get(&i.name)) {
            actions.add(format!("identity {:?}", identity.name), &identity.change_mode, &identity.change_signal);
        }
        if let Some(vault) = task.vault_login().filter(|_| before.vault != now.vault) {
            actions.add("Vault".to_owned(), vault.change_mode.unwrap_or(ChangeMode::Restart).as_str(), &vault.change_signal);
        }
        actions
    }

    fn add(&mut self, name: String, mode: &str, signal: &str) {
        match mode {
            "restart" => self.restart = true,
            "signal" => _ = self.signals.insert(signal.to_owned()),
            _ => return,
        }
        self.replaced.push(name);
    }
}
