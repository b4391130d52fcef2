//! A server's scheduler workers.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use crate::core::worker::Pool;
use floe_api::types::{Worker, WorkerConfig, Workers};
use floe_model::JobType;
use std::sync::atomic::Ordering;

/// The name of Nomad's garbage collection scheduler, which its clients always list. In floe, the leader collects garbage itself.
const CORE_SCHEDULER: &str = "_core";
const MAX_WORKERS: usize = 1_024;

fn schedulers(pool: &Pool) -> Vec<String> {
    pool.types.iter().map(ToString::to_string).chain([CORE_SCHEDULER.to_owned()]).collect()
}

fn server_id(ctx: &Ctx) -> Result<String, Failure> {
    Ok(ctx.server()?.consensus().status().id.to_string())
}

pub(super) fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let pool = ctx.server()?.workers();
    let workers = pool.is_busy.iter().enumerate().map(|(number, is_busy)| Worker {
        id: number.to_string(),
        schedulers: schedulers(&pool),
        started: pool.started.to_string(),
        status: "Started".to_owned(),
        workload_status: if is_busy.load(Ordering::Relaxed) { "Scheduling" } else { "WaitingToDequeue" }.to_owned(),
    });
    Reply::plain(&Workers { server_id: server_id(ctx)?, workers: workers.collect() })
}

pub(super) fn config(ctx: &Ctx) -> Result<Reply, Failure> {
    let pool = ctx.server()?.workers();
    let count = i64::try_from(pool.is_busy.len()).unwrap_or(i64::MAX);
    Reply::plain(&WorkerConfig { server_id: server_id(ctx)?, count, schedulers: schedulers(&pool) })
}

pub(super) fn configure(ctx: &Ctx) -> Result<Reply, Failure> {
    let request = ctx.decode::<WorkerConfig>()?.value;
    // Nomad's clients match this exact message.
    let count = usize::try_from(request.count).map_err(|_| Failure::bad("Invalid request"))?;
    let is_known = |name: &String| name == CORE_SCHEDULER || JobType::NAMES.contains(&name.as_str());
    if count > MAX_WORKERS || request.schedulers.is_empty() || !request.schedulers.iter().all(is_known) {
        let types = JobType::NAMES.join(", ");
        return Err(Failure::bad(format!("set num_schedulers to at most {MAX_WORKERS}, and enabled_schedulers to some of {types}")));
    }
    let types = JobType::ALL.iter().copied().filter(|kind| request.schedulers.iter().any(|name| name == kind.as_str()));
    ctx.server()?.replace_workers(count, types.collect());
    config(ctx)
}
