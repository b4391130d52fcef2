//! `floe job versions`: a job's retained versions and the diff of each.

use super::resolve;
use crate::{
    args::JobVersionsArgs,
    output::{self, diff, pairs},
};
use anyhow::Context;
use floe_api::{ApiClient, types::JobVersionsResponse};
use floe_model::{Job, diff::JobDiff};
use std::process::ExitCode;

pub(super) async fn show(client: &ApiClient, args: &JobVersionsArgs) -> anyhow::Result<ExitCode> {
    let id = resolve::job(client, &args.job).await?;
    let mut query = vec![("diffs", args.diff.to_string())];
    query.extend(args.diff_version.map(|version| ("diff_version", version.to_string())));
    query.extend(args.diff_tag.clone().map(|tag| ("diff_tag", tag)));
    let mut found = client.call(floe_api::route::endpoint::JobVersions(id.clone()), &query, &()).await?.value;
    if let Some(version) = args.version {
        retain_version(&mut found, version).with_context(|| format!("job {id:?}"))?;
    }
    if args.json {
        match (output::template::is_set(), args.version) {
            (false, _) => output::json(&found)?,
            (true, Some(_)) => output::json(&found.versions.first())?,
            (true, None) => output::json(&found.versions)?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    let shown: Vec<String> = found.versions.iter().enumerate().map(|(n, job)| format_version(job, found.diffs.get(n), args)).collect();
    output::line(shown.join("\n"));
    Ok(ExitCode::SUCCESS)
}

/// Keeps only the given version and its diff.
fn retain_version(found: &mut JobVersionsResponse, version: u64) -> anyhow::Result<()> {
    let index = found.versions.iter().position(|job| job.version == version).with_context(|| {
        let available: Vec<String> = found.versions.iter().map(|job| job.version.to_string()).collect();
        format!("version {version} not found; available versions: {}", available.join(", "))
    })?;
    found.versions = found.versions.drain(index..=index).collect();
    found.diffs = found.diffs.drain(..).skip(index).take(1).collect();
    Ok(())
}

/// Formats a version. The oldest retained version has no diff, because its predecessor is gone.
fn format_version(job: &Job, job_diff: Option<&JobDiff>, args: &JobVersionsArgs) -> String {
    let mut lines =
        vec![("Version", job.version.to_string()), ("Stable", job.stable.to_string()), ("Submit Date", output::timestamp(job.submit_time))];
    if let Some(tag) = &job.version_tag {
        lines.push(("Tag Name", tag.name.clone()));
        lines.extend((!tag.description.is_empty()).then(|| ("Tag Description", tag.description.clone())));
    }
    let header = format!("{}\n", pairs(&lines));
    match job_diff {
        Some(job_diff) => format!("{header}\n{}", diff::job(job_diff, job.job_type, args.verbose)),
        None => header,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    fn response(versions: &[u64]) -> JobVersionsResponse {
        let job = |version: &u64| Job { version: *version, ..Job::default() };
        let diff = |version: &u64| JobDiff { id: format!("to {version}"), ..JobDiff::default() };
        let (_, changes) = versions.split_last().unwrap();
        JobVersionsResponse { versions: versions.iter().map(job).collect(), diffs: changes.iter().map(diff).collect() }
    }

    #[test]
    fn single_version_keeps_its_diff() {
        let mut found = response(&[7, 5, 4]);
        retain_version(&mut found, 5).unwrap();
        assert_eq!((found.versions.len(), found.versions[0].version, found.diffs[0].id.as_str()), (1, 5, "to 5"));
        let mut oldest = response(&[7, 5, 4]);
        retain_version(&mut oldest, 4).unwrap();
        assert_eq!((oldest.versions[0].version, oldest.diffs.len()), (4, 0));
        assert_eq!(retain_version(&mut response(&[7, 5]), 6).unwrap_err().to_string(), "version 6 not found; available versions: 7, 5");
    }
}
