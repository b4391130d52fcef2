//! Validates the `multiregion` block.

use super::{MAX_JOB_COUNT, names};
use floe_model::{
    JobType,
    job::{Multiregion, MultiregionRegion, MultiregionStrategy},
    multiregion::MAX_JOB_REGIONS,
    report::{Report, labelled},
};

pub(super) fn multiregion(report: &mut Report, job_type: JobType, block: &Multiregion) {
    let Multiregion { strategy, regions, rollout_id: _ } = block;
    if regions.is_empty() {
        report.error("at least one region is required; add a region block, or remove multiregion");
    }
    if let Some(MultiregionStrategy { max_parallel, on_failure }) = strategy {
        report.within("strategy", |r| {
            r.between("max_parallel", max_parallel.unwrap_or(0), 0, MAX_JOB_COUNT, "");
            r.one_of("on_failure", on_failure, &["fail_all", "fail_local"]);
            let is_limited = block.max_parallel().is_some_and(|max| max < regions.len());
            for (field, is_set) in [("max_parallel", is_limited), ("on_failure", !on_failure.is_empty())] {
                if is_set && job_type != JobType::Service {
                    r.error(format_args!(
                        "{field} is only for jobs of type service: a {job_type} job starts in all regions at once; remove it"
                    ));
                }
            }
        });
    }
    if report.check_max_len("regions", regions.len(), MAX_JOB_REGIONS) {
        names::unique(report, "region", block.names());
        for (i, listed) in regions.iter().enumerate() {
            report.within(labelled("region", &listed.name, i), |r| region(r, listed));
        }
    }
}

fn region(report: &mut Report, region: &MultiregionRegion) {
    let MultiregionRegion { name, count, datacenters, node_pool, meta } = region;
    names::identifier(report, "name", name);
    report.between("count", count.unwrap_or(1), 0, MAX_JOB_COUNT, "");
    if report.check_len("datacenters", datacenters.len()) {
        datacenters.iter().for_each(|datacenter| names::name(report, "a datacenter", datacenter));
    }
    if !node_pool.is_empty() {
        names::identifier(report, "node_pool", node_pool);
    }
    names::environment(report, "meta", meta);
}
