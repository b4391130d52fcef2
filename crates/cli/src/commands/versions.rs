//! `floe job versions`: a job's retained versions and the diff of each.

use super::resolve;
use crate::{
    args::JobVersionsArgs,
    output::{self, View, diff, maybe, optional, pairs},
};
use anyhow::Context;
use floe_api::{ApiClient, types::JobVersionsResponse};
use floe_model::{Job, diff::JobDiff};

pub(super) async fn show(client: &ApiClient, args: &JobVersionsArgs) -> anyhow::Result<View> {
    let id = resolve::job(client, &args.job).await?;
    let mut query = vec![("diffs", args.diff.to_string())];
    query.extend(args.diff_version.map(|version| ("diff_version", version.to_string())));
    query.extend(args.diff_tag.clone().map(|tag| ("diff_tag", tag)));
    let mut found = client.call(floe_api::route::endpoint::JobVersions(id.clone()), &query, &()).await?.value;
    if let Some(version) = args.version {
        retain_version(&mut found, version).with_context(|| format!("job {id:?}"))?;
    }
    match (args.json, output::template::is_set(), args.version) {
        (false, ..) => Ok(found.versions.iter().enumerate().map(|(n, job)| describe(job, found.diffs.get(n), args)).collect()),
        (true, false, _) => View::json(&found),
        (true, true, Some(_)) => View::json(&found.versions.first()),
        (true, true, None) => View::json(&found.versions),
    }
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

/// A version. The oldest retained version has no diff, because its predecessor is gone.
fn describe(job: &Job, job_diff: Option<&JobDiff>, args: &JobVersionsArgs) -> View {
    let keys = pairs![
        ("Version", job.version),
        ("Stable", job.stable),
        ("Submit Date", output::time(job.submit_time)),
        ("Release", output::floe_only(maybe(job.release.as_ref().filter(|r| r.number > 0).map(|r| format!("{} of {}", r.number, r.app))))),
        ("Tag Name", maybe(job.version_tag.as_ref().map(|tag| &tag.name))),
        ("Tag Description", maybe(job.version_tag.as_ref().map(|tag| optional(&tag.description))))
    ];
    keys.then(View::line(maybe(job_diff.map(|job_diff| diff::job(job_diff, job.job_type, args.verbose)))).spaced())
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
