//! Registers a multiregion job in two steps: every region checks its copy, and only then does any store it.

use super::{
    check_links,
    fan_out::{self, call},
    is_stored_copy, localize, targets,
};
use crate::http::{
    Ctx, jobs,
    reply::{Failure, Reply},
};
use axum::http::Method;
use floe_api::{
    client::escape,
    types::{JobRegisterRequest, JobRegisterResponse, RegionRegistration},
};
use floe_model::{Job, multiregion::Progress};
use floe_state::{Command, Digest, Entry, Outcome, Stamp, requests::RequestId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The query parameter that names the step in a request from the coordinating server.
const STEP: &str = "multiregion_step";
/// Maximum length of the IDs in such a request.
const MAX_ID_BYTES: usize = 64;

/// A region's answer to the first step.
#[derive(Default, Serialize, Deserialize)]
struct Checked {
    /// Whether the job would get a new version.
    is_changed: bool,
    /// The stored job's version, if there is one.
    version: Option<u64>,
    /// The stored job's rollout, unless it was cancelled.
    rollout_id: Option<String>,
    /// The stored job's regions.
    regions: Vec<String>,
}

/// The second step.
#[derive(Debug, PartialEq, Eq)]
struct Commit {
    /// Identifies the submission, so that a region applies it once however often the caller retries.
    submission_id: String,
    /// Empty if each region deploys on its own.
    rollout_id: String,
    version: u64,
}

/// Handles the registration of a multiregion job. `request.job` has its namespace, and the caller may submit it there.
pub(in crate::http) async fn register(ctx: &Ctx, request: JobRegisterRequest, mut warnings: Vec<String>) -> Result<Reply, Failure> {
    if let Some(step) = ctx.query.get(STEP).filter(|_| ctx.from_region.is_some()) {
        return serve_step(ctx, step, &request).await;
    }
    let request = &JobRegisterRequest { region: String::new(), secret_id: String::new(), ..request };
    let job = request.job.as_ref().ok_or_else(|| Failure::bad("Job must be specified"))?;
    if request.enforce_index && request.job_modify_index != 0 && !is_stored_copy(job) {
        return Err(Failure::bad("a multiregion job cannot be submitted with a check index other than 0: each region has its own index"));
    }
    let (own, regions) = (ctx.server()?.config().region.as_str(), targets(job)?);
    let id = &submission_id(ctx);
    let path = &format!("/v1/jobs?namespace={}&submission={id}&{STEP}=", escape(job.namespace.as_str()));
    let checks = fan_out::each(&regions, |region| async move {
        if region == own {
            check(ctx, request, id).await
        } else {
            call(ctx, region, (Method::PUT, &format!("{path}check")), Some(request)).await
        }
    });
    let checks = checks.await.all("the job was not changed in any region")?;
    let step = &plan_commit(job, &checks, id.clone());
    let path = &format!("{path}commit&rollout={}&version={}", escape(&step.rollout_id), step.version);
    let commits = fan_out::each(&regions, |region| async move {
        if region == own { commit(ctx, request, step).await } else { call(ctx, region, (Method::PUT, path), Some(request)).await }
    });
    let responses = commits.await.all_written("registered", "run it again to complete the submission")?;
    warnings.extend(scope_warnings(job, &checks));
    respond(ctx, responses, warnings)
}

async fn serve_step(ctx: &Ctx, step: &str, request: &JobRegisterRequest) -> Result<Reply, Failure> {
    let id = |name: &str| match ctx.query.get(name).unwrap_or_default() {
        id if id.len() <= MAX_ID_BYTES => Ok(id.to_owned()),
        _ => Err(Failure::bad(format!("query parameter {name} is longer than {MAX_ID_BYTES} bytes"))),
    };
    match step {
        "check" => Reply::plain(&check(ctx, request, &id("submission")?).await?),
        "commit" => {
            // The bound leaves room for every later version.
            let version = ctx.query.number("version").map_err(Failure::bad)?.filter(|version| u32::try_from(*version).is_ok());
            let version = version.ok_or_else(|| Failure::bad("query parameter version is missing or too large"))?;
            Reply::plain(&commit(ctx, request, &Commit { submission_id: id("submission")?, rollout_id: id("rollout")?, version }).await?)
        }
        _ => Err(Failure::bad(format!("query parameter {STEP} must be check or commit"))),
    }
}

/// An ID that is the same for each retry of a request with an idempotency token.
fn submission_id(ctx: &Ctx) -> String {
    ctx.request_id.as_ref().map_or_else(
        || uuid::Uuid::new_v4().to_string(),
        |request| Digest::of_bytes(format!("{}\n{}", request.digest, request.id).as_bytes()).to_string(),
    )
}

/// Continues the stored rollout if every region has it and nothing changed. Otherwise all regions get a new version, with one number.
fn plan_commit(job: &Job, checks: &[(&str, Checked)], submission_id: String) -> Commit {
    if !job.rolls_out_by_region() || is_stored_copy(job) {
        return Commit { submission_id, rollout_id: String::new(), version: 0 };
    }
    let checks = || checks.iter().map(|(_, checked)| checked);
    let stored = checks().next().and_then(|first| first.rollout_id.as_ref());
    let stored = stored.filter(|id| checks().all(|checked| !checked.is_changed && checked.rollout_id.as_ref() == Some(*id)));
    let rollout_id = stored.unwrap_or(&submission_id).clone();
    let next = |c: &Checked| c.version.map_or(0, |version| version.saturating_add(u64::from(c.rollout_id.as_ref() != Some(&rollout_id))));
    let version = checks().map(next).max().unwrap_or(0);
    Commit { submission_id, rollout_id, version }
}

/// Admits this region's copy, and applies it to a clone of the state.
async fn check(ctx: &Ctx, request: &JobRegisterRequest, submission_id: &str) -> Result<Checked, Failure> {
    let (register, _) = jobs::admit_registration(ctx, localized(ctx, request)?, &[]).await?;
    // The coordinating server finds its own missing links when it calls the other regions.
    if ctx.from_region.is_some() {
        request.job.iter().try_for_each(|job| check_links(ctx, job))?;
    }
    let (key, state) = (register.job.key(), ctx.current_state().await?);
    let is_retry = state.request(&request_id(&register.job, submission_id).id).is_some();
    let command = Command::RegisterJob(register);
    let mut trial = state.clone();
    let entry = Entry { stamp: Stamp { now: ctx.server()?.now(), ..Stamp::default() }, command };
    let outcome = trial.apply(state.index() + 1, &entry).outcome;
    // The first attempt of a retried request may have created the job, which check index 0 would now refuse.
    if let Outcome::Refused(refusal) = outcome
        && !is_retry
    {
        return Err(crate::core::ServerError::Refused(refusal).into());
    }
    let Some(stored) = state.job(&key) else { return Ok(Checked { is_changed: true, ..Checked::default() }) };
    let now = ctx.server()?.now();
    let is_intact = |id: &&str| floe_control::multiregion::progress(&state, &key, id, &stored.region, now) != Progress::Cancelled;
    Ok(Checked {
        is_changed: trial.job(&key).is_none_or(|job| job.version != stored.version),
        version: Some(stored.version),
        rollout_id: stored.rollout_id().filter(is_intact).map(str::to_owned),
        regions: stored.regions().map(str::to_owned).collect(),
    })
}

async fn commit(ctx: &Ctx, request: &JobRegisterRequest, step: &Commit) -> Result<JobRegisterResponse, Failure> {
    let (mut register, warnings) = jobs::admit_registration(ctx, localized(ctx, request)?, &[]).await?;
    register.job.version = step.version;
    register.job.multiregion.iter_mut().for_each(|multiregion| multiregion.rollout_id.clone_from(&step.rollout_id));
    let job = (*register.job).clone();
    let command = Command::Once { request: request_id(&job, &step.submission_id), command: Box::new(Command::RegisterJob(register)) };
    let written = ctx.server()?.propose(command).await?;
    jobs::register_response(ctx, &job, written, warnings)
}

fn request_id(job: &Job, submission_id: &str) -> RequestId {
    RequestId { id: format!("{}\0{submission_id}", job.namespace), digest: Digest::of_bytes(job.id.as_str().as_bytes()) }
}

fn localized(ctx: &Ctx, request: &JobRegisterRequest) -> Result<JobRegisterRequest, Failure> {
    let mut request = request.clone();
    request.job.iter_mut().try_for_each(|job| localize(ctx, job))?;
    Ok(request)
}

/// Warns about regions that the submission leaves as they are.
fn scope_warnings(job: &Job, checks: &[(&str, Checked)]) -> Vec<String> {
    if is_stored_copy(job) {
        let warning = format!("this is region {:?}'s copy of a multiregion job, so only that region changes", job.region);
        return job.regions().nth(1).map(|_| warning).into_iter().collect();
    }
    let earlier: BTreeSet<&str> = checks.iter().flat_map(|(_, checked)| &checked.regions).map(String::as_str).collect();
    super::dropped_regions(job, earlier.into_iter()).chain(job.unused_region_count()).collect()
}

fn respond(ctx: &Ctx, responses: Vec<(&str, JobRegisterResponse)>, mut warnings: Vec<String>) -> Result<Reply, Failure> {
    warnings.extend(fan_out::merge_warnings(&responses.iter().map(|(region, r)| (*region, r.warnings.as_str())).collect::<Vec<_>>()));
    let requested = super::requested_region(ctx)?;
    let mut response = responses.iter().find(|(region, _)| *region == requested).map(|(_, r)| r.clone()).unwrap_or_default();
    response.warnings = warnings.join("\n");
    response.regions = responses
        .into_iter()
        .map(|(region, r)| RegionRegistration {
            region: region.to_owned(),
            eval_id: r.eval_id,
            eval_create_index: r.eval_create_index,
            job_modify_index: r.job_modify_index,
        })
        .collect();
    Reply::written(&response, response.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::job::Multiregion;

    fn planned(regions: &[(bool, Option<u64>, Option<&str>)]) -> (String, u64) {
        let checked = |&(is_changed, version, id): &(bool, Option<u64>, Option<&str>)| {
            ("", Checked { is_changed, version, rollout_id: id.map(str::to_owned), regions: Vec::new() })
        };
        let job = Job { multiregion: Some(Multiregion::default()), ..Job::default() };
        let commit = plan_commit(&job, &regions.iter().map(checked).collect::<Vec<_>>(), "new".to_owned());
        (commit.rollout_id, commit.version)
    }

    #[test]
    fn only_an_unchanged_job_keeps_its_rollout() {
        assert_eq!(planned(&[(false, Some(3), Some("old")), (false, Some(3), Some("old"))]), ("old".to_owned(), 3));
        assert_eq!(planned(&[(false, Some(3), Some("old")), (true, Some(3), Some("old"))]), ("new".to_owned(), 4));
        // One region was reverted, or an earlier submission reached only the other.
        assert_eq!(planned(&[(false, Some(3), Some("old")), (false, Some(7), None)]), ("new".to_owned(), 8));
        assert_eq!(planned(&[(true, None, None), (true, None, None)]), ("new".to_owned(), 0));
    }

    #[test]
    fn a_retry_completes_its_first_attempt() {
        assert_eq!(planned(&[(false, Some(4), Some("new")), (true, Some(3), Some("old"))]), ("new".to_owned(), 4));
    }
}
