//! `floe var lock`: runs a command while holding a variable's lock.

use crate::{args::VarLockArgs, output};
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError,
    route::endpoint::PutVariable,
    types::{Variable, VariableLock},
};
use floe_model::{Nanos, acl::TextDuration};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    io::IsTerminal,
    os::unix::process::ExitStatusExt,
    process::{ExitCode, ExitStatus},
    time::Duration,
};
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep, timeout, timeout_at},
};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The TTL and the delay of floe's own locks.
const SHORT_TTL: Nanos = Nanos::from_secs(10);

struct Lock<'a> {
    client: &'a ApiClient,
    path: &'a str,
    ttl: Nanos,
    body: Variable,
}

fn is_conflict(error: &ApiError) -> bool {
    matches!(error, ApiError::Refused { status: 409, .. })
}

impl<'a> Lock<'a> {
    fn new(client: &'a ApiClient, path: &'a str, ttl: Nanos, delay: Nanos) -> anyhow::Result<Self> {
        let lease = VariableLock { id: uuid::Uuid::new_v4().to_string(), ttl: TextDuration(ttl), delay: TextDuration(delay) };
        Ok(Lock { client, path, ttl, body: Variable { lock: Some(serde_json::to_value(lease)?), ..Variable::default() } })
    }

    /// Returns when the lock expires; `None` if it is held and `waits` is false.
    async fn acquire(&self, waits: bool) -> Result<Option<Instant>, ApiError> {
        let mut is_waiting = false;
        loop {
            match self.send("lock-acquire").await {
                // Acquire again if a slow response left less than half of the TTL.
                Ok(expires) if expires < Instant::now() + self.ttl.to_std() / 2 => continue,
                Ok(expires) => return Ok(Some(expires)),
                Err(error) if is_conflict(&error) && !waits => return Ok(None),
                Err(error) if is_conflict(&error) && !is_waiting => output::note(&format!("Waiting for the lock on {:?}", self.path)),
                Err(ApiError::Unreachable { .. } | ApiError::Refused { status: 409 | 500.., .. }) if is_waiting => {}
                Err(error) => return Err(error),
            }
            is_waiting = true;
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn release_after<T>(&self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        if let (Err(error), Ok(_)) = (self.send("lock-release").await, &result) {
            output::warning(&format!("failed to release the lock, which will expire by itself: {error}"));
        }
        result
    }

    /// Sends a lock operation. After an acquisition or renewal, the lock is guaranteed to be held until the returned time.
    async fn send(&self, operation: &str) -> Result<Instant, ApiError> {
        let sent = Instant::now();
        self.client.call(PutVariable(self.path.to_owned()), &[(operation, "true".to_owned())], &self.body).await?;
        Ok(sent + self.ttl.to_std())
    }

    /// Renews the lock periodically, and returns only when it is lost.
    async fn renew_until_lost(&self, mut expires: Instant) {
        let period = self.ttl.to_std() / 3;
        let mut pause = period;
        while let Ok(result) = timeout_at(expires, async {
            sleep(pause).await;
            self.send("lock-renew").await
        })
        .await
        {
            match result {
                Ok(until) => (expires, pause) = (until, period),
                Err(error) if is_conflict(&error) => return,
                Err(_) => pause = RETRY_INTERVAL / 2,
            }
        }
    }

    async fn run(&self, args: &VarLockArgs, expires: Instant) -> anyhow::Result<ExitStatus> {
        let argv = if args.shell { vec!["/bin/sh".to_owned(), "-c".to_owned(), args.command.join(" ")] } else { args.command.clone() };
        let (program, arguments) = argv.split_first().context("the command is missing")?;
        let mut command = Command::new(program);
        // Run the command in its own process group, so that signals also reach its children. Skip this on a terminal, from which it would
        // detach the command.
        let has_group = !std::io::stdin().is_terminal();
        if has_group {
            command.process_group(0);
        }
        let (mut interrupt, mut terminate, mut hangup) =
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?);
        let mut child = command.args(arguments).spawn().with_context(|| format!("run {program}"))?;
        let pid = child.id().context("the command has no process ID")?.cast_signed();
        // Ignore errors: the command may just have exited.
        let send = |signal: Signal| _ = kill(Pid::from_raw(if has_group { -pid } else { pid }), signal);
        let mut lost = std::pin::pin!(self.renew_until_lost(expires));
        loop {
            tokio::select! {
                status = child.wait() => return Ok(status?),
                _ = interrupt.recv() => send(Signal::SIGINT),
                _ = terminate.recv() => send(Signal::SIGTERM),
                _ = hangup.recv() => send(Signal::SIGHUP),
                () = &mut lost => break,
            }
        }
        send(Signal::SIGTERM);
        if timeout(args.delay.to_std() / 2, child.wait()).await.is_err() || has_group {
            send(Signal::SIGKILL);
        }
        anyhow::bail!("lost the lock on {:?}, and stopped the command", args.path)
    }
}

/// Does `work` under a variable's lock, and abandons it if the lock is lost.
pub(super) async fn while_holding<T>(client: &ApiClient, path: &str, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let lock = Lock::new(client, path, SHORT_TTL, SHORT_TTL)?;
    let expires = lock.acquire(true).await?.context("invariant: waiting ends with the lock")?;
    let result = tokio::select! {
        result = work => result,
        () = lock.renew_until_lost(expires) => Err(anyhow::anyhow!("lost the lock on {path:?}")),
    };
    lock.release_after(result).await
}

pub(super) async fn command(client: &ApiClient, args: &VarLockArgs) -> anyhow::Result<ExitCode> {
    let lock = Lock::new(client, &args.path, args.ttl, args.delay)?;
    let Some(expires) = lock.acquire(!args.early_return).await? else {
        output::note(&format!("The lock on {:?} is held; the command was not run", args.path));
        return Ok(ExitCode::SUCCESS);
    };
    let status = lock.release_after(lock.run(args, expires).await).await?;
    let code = status.code().or(status.signal().map(|signal| 128 + signal)).and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}
