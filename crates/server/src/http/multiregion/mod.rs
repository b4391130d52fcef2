//! Requests for multiregion jobs. The server that receives one sends it to each of the job's regions, with the caller's credentials.

mod fan_out;
mod register;

pub(super) use register::register;

use super::{
    Ctx, jobs, plan,
    reply::{Failure, Reply},
};
use axum::http::Method;
use fan_out::call;
use floe_api::{
    client::escape,
    types::{JobDeregisterResponse, JobPlanRequest, JobPlanResponse, RegionPlan},
};
use floe_model::{Job, multiregion::MAX_JOB_REGIONS};
use std::collections::BTreeSet;

/// Whether a submitted job was read from one of its regions, as by `job start` or `job inspect`. It has that region's counts and metadata,
/// so it must not spread to the others.
fn is_stored_copy(job: &Job) -> bool {
    job.create_index != 0 && job.regions().any(|region| region == job.region)
}

/// Turns a submitted job into this region's copy.
fn localize(ctx: &Ctx, job: &mut Job) -> Result<(), Failure> {
    if is_stored_copy(job) { Ok(()) } else { job.localize(&ctx.server()?.config().region).map_err(Failure::bad) }
}

/// Refuses a rollout in which this region could not read another region's progress.
fn check_links(ctx: &Ctx, job: &Job) -> Result<(), Failure> {
    if !job.rolls_out_by_region() || is_stored_copy(job) {
        return Ok(());
    }
    let server = ctx.server()?;
    let (own, view) = (server.config().region.as_str(), server.view());
    let Some(other) = job.regions().find(|region| *region != own && view.region_link(region).is_none()) else { return Ok(()) };
    Err(Failure::bad(format!("region {own:?} has no link to region {other:?}, which the rollout needs: link them with floe region join")))
}

/// The regions that a submitted job goes to.
fn targets(job: &Job) -> Result<Vec<&str>, Failure> {
    let regions: Vec<&str> = if is_stored_copy(job) { vec![&job.region] } else { job.regions().collect() };
    let distinct: BTreeSet<&str> = regions.iter().copied().filter(|region| !region.is_empty()).collect();
    if regions.len() > MAX_JOB_REGIONS || distinct.len() < regions.len() {
        // Validation has the message, and must refuse such a list before any request is sent.
        floe_admission::validate(&mut job.clone(), &[]).map_err(Failure::bad)?;
    }
    Ok(regions)
}

/// The region that the caller addressed.
fn requested_region(ctx: &Ctx) -> Result<&str, Failure> {
    Ok(ctx.query.get("region").filter(|region| !region.is_empty()).unwrap_or(&ctx.server()?.config().region))
}

/// Warnings about a job without a `multiregion` block that replaces one with it.
pub(super) fn removed_block(job: &Job, stored: &Job) -> Vec<String> {
    let took_region_count = |name: &str| stored.multiregion.is_some() && stored.group(name).is_some_and(|group| group.count() > 0);
    let emptied = job.task_groups.iter().filter(|group| group.count == Some(0) && took_region_count(&group.name));
    let counts = emptied.map(|group| {
        format!("group {:?} has count = 0 and no multiregion block to replace it, so all of its allocations stop: set a count", group.name)
    });
    counts.chain(dropped_regions(job, stored.regions())).collect()
}

/// Warnings about the `earlier` regions of a job that its new version does not list.
fn dropped_regions<'a>(job: &'a Job, earlier: impl Iterator<Item = &'a str>) -> impl Iterator<Item = String> {
    let is_kept = |region: &str| if job.multiregion.is_some() { job.regions().any(|kept| kept == region) } else { job.region == region };
    earlier.filter(move |region| !is_kept(region)).map(move |region| {
        format!("the job no longer lists region {region:?}, where it stays as it is: floe job stop -region {region} {} stops it", job.id)
    })
}

/// Plans a multiregion job in the region that the query names, or else in all of its regions.
pub(super) async fn plan(ctx: &Ctx, job: Job, diff: bool, mut warnings: Vec<String>) -> Result<Reply, Failure> {
    let request = &JobPlanRequest { job: Some(job.clone()), diff, ..JobPlanRequest::default() };
    let (job, own) = (&job, ctx.server()?.config().region.as_str());
    let mut regions = targets(job)?;
    let named = ctx.query.get("region").filter(|named| regions.contains(named));
    let only = if ctx.from_region.is_some() { Some(own) } else { named };
    if let Some(only) = only {
        regions = vec![only];
    }
    let path = &format!("/v1/job/{}/plan?namespace={}", escape(job.id.as_str()), escape(job.namespace.as_str()));
    let plans = fan_out::each(&regions, |region| async move {
        if region != own {
            return call::<JobPlanResponse>(ctx, region, (Method::PUT, path), Some(request)).await;
        }
        let mut copy = job.clone();
        localize(ctx, &mut copy)?;
        let planned = plan::plan_here(ctx, copy, diff, &[]).await?;
        // A server that plans in all regions finds its own missing links when it calls them.
        if only.is_some() {
            check_links(ctx, job)?;
        }
        Ok(planned)
    });
    let plans = plans.await.all("")?;
    let mut response = plans.first().map(|(_, first)| first.clone()).unwrap_or_default();
    warnings.extend(fan_out::merge_warnings(&plans.iter().map(|(region, plan)| (*region, plan.warnings.as_str())).collect::<Vec<_>>()));
    warnings.extend(job.unused_region_count().filter(|_| ctx.from_region.is_none() && !is_stored_copy(job)));
    response.warnings = warnings.join("\n");
    if only.is_none() {
        response.regions = plans.into_iter().map(|(region, plan)| RegionPlan { region: region.to_owned(), plan }).collect();
    }
    Reply::read(&response, ctx.meta(response.index)?)
}

/// Stops a job in all of its regions. One that cannot be reached does not keep the others running.
pub(super) async fn stop(ctx: &Ctx, job: &Job, options: jobs::StopOptions) -> Result<Reply, Failure> {
    let own = ctx.server()?.config().region.as_str();
    let others: Vec<&str> = job.regions().filter(|region| *region != own).collect();
    if let Some(origin) = ctx.from_region.as_ref().filter(|_| !others.is_empty()) {
        let problem = format!("region {origin:?} does not have this multiregion job: send a global stop to a server of one of its regions");
        return Err(Failure::bad(problem));
    }
    let jobs::StopOptions { purge, no_shutdown_delay, eval_priority } = options;
    let (id, namespace) = (escape(job.id.as_str()), escape(job.namespace.as_str()));
    let path =
        &format!("/v1/job/{id}?namespace={namespace}&purge={purge}&no_shutdown_delay={no_shutdown_delay}&eval_priority={eval_priority}");
    let mut results =
        fan_out::each(&others, |region| call::<JobDeregisterResponse>(ctx, region, (Method::DELETE, path), None::<&()>)).await;
    // After a failure the job stays stored here, so that a second attempt still finds its regions.
    let purge = purge && !results.has_failed();
    let here = jobs::stop_here(ctx, job.key(), jobs::StopOptions { purge, ..options }).await;
    results.push(own, here);
    let requested = requested_region(ctx)?;
    let responses = results.all_written("stopped", "stop it again to include the others")?;
    let response = responses.into_iter().find(|(region, _)| *region == requested).map(|(_, response)| response).unwrap_or_default();
    Reply::written(&response, response.index)
}
