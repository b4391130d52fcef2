//! Deploys the regions of an inventory one after another, and then checks the links that they declare.

use super::{POLL_INTERVAL, preflight::Survey, report::Reporter, unattended};
use crate::{
    args::ApplyArgs,
    commands::cluster::{
        EXIT_DIFFERENT,
        init::EXAMPLE_KEY,
        notify,
        project::{Project, check_host_names, stopped_at},
        remote::RemoteApi,
        secrets::SecretStore,
    },
    output,
};
use anyhow::{bail, ensure};
use floe_api::regions::RegionStatus;
use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

/// How long to wait for a link whose other end is not deployed in this run, and so may not declare it yet.
const OUTSIDE_LINK_TIMEOUT: Duration = Duration::from_secs(10);

pub(in crate::commands::cluster) fn command(args: &ApplyArgs, region: Option<&str>) -> anyhow::Result<ExitCode> {
    let report = Reporter::new(args);
    let projects = Project::open(&args.project.path, region).inspect_err(|error| report.error(error))?;
    let result = apply_all(args, &projects, &report).inspect_err(|error| report.error(error));
    if args.unattended
        && !args.dry_run
        && let Err(error) =
            notify::send(&projects, &args.skip, &unattended::outcome(&report.done.borrow(), &args.skip, result.as_ref().err()))
    {
        output::warning(&format!("{error:#}"));
    }
    result
}

fn apply_all(args: &ApplyArgs, projects: &[Project], report: &Reporter) -> anyhow::Result<ExitCode> {
    let store = |project| if args.unattended { SecretStore::empty(project) } else { SecretStore::for_project(project, &args.project) };
    let stores = projects.iter().map(store).collect::<anyhow::Result<Vec<_>>>()?;
    check_arguments(projects, args)?;
    let survey = Survey::take(projects, args, report)?;
    let mut has_changes = false;
    for (project, store) in projects.iter().zip(&stores) {
        if project.is_one_of_several {
            report.region(project.region());
        }
        has_changes |= super::apply(args, project, store, &survey, report).map_err(|error| stopped_at(project, projects, error))?;
    }
    if args.dry_run {
        return Ok(if has_changes { ExitCode::from(EXIT_DIFFERENT) } else { ExitCode::SUCCESS });
    }
    check_links(projects, args, report)?;
    if has_changes {
        report.finished(&projects.iter().map(|project| project.declared.cluster.name.as_str()).collect::<Vec<_>>());
    }
    Ok(ExitCode::SUCCESS)
}

fn check_arguments(projects: &[Project], args: &ApplyArgs) -> anyhow::Result<()> {
    check_host_names(projects, "-skip", &args.skip)?;
    check_host_names(projects, "-erase", &args.erase)?;
    check_host_names(projects, "-build-host", &args.build_host)?;
    if let Some(host) = args.build_host.iter().find(|host| args.skip.contains(host)) {
        bail!("-build-host {host}: a skipped host is not contacted");
    }
    if let Some(host) = args.abandon_volumes.iter().find(|host| projects.iter().any(|project| project.declared.hosts.contains_key(*host))) {
        bail!("-abandon-volumes {host}: the flag is for removed hosts, and this one is in the inventory");
    }
    ensure!(args.timeout > args.min_healthy_time, "-timeout must be longer than -min-healthy-time, or every host would be rolled back");
    ensure!(args.drain_deadline > floe_model::Nanos::ZERO, "-drain-deadline must be above zero");
    let has_example = projects.iter().flat_map(|project| &project.declared.cluster.ssh_keys).any(|key| key.contains(EXAMPLE_KEY));
    ensure!(!has_example, "cluster.sshKeys has the template's placeholder, which would lock you out: replace it with your public key");
    Ok(())
}

/// Reports each declared link. One that is down is an error if this run deployed both ends, and otherwise a warning.
fn check_links(projects: &[Project], args: &ApplyArgs, report: &Reporter) -> anyhow::Result<()> {
    let (started, mut down) = (Instant::now(), Vec::new());
    for project in projects {
        let (region, declared) = (project.region(), &project.declared);
        let api = RemoteApi::new(declared.servers().filter(|host| !args.skip.contains(&host.name)).collect());
        for (peer, _) in declared.cluster.peers() {
            let has_both_ends = projects.iter().any(|other| other.region() == peer);
            let limit = if has_both_ends { args.timeout.to_std() } else { OUTSIDE_LINK_TIMEOUT };
            let problem = loop {
                let problem = api.regions().map_or_else(|error| Some(format!("{error:#}")), |linked| link_problem(&linked, peer));
                if problem.is_none() || started.elapsed() >= limit {
                    break problem;
                }
                std::thread::sleep(POLL_INTERVAL);
            };
            report.link(region, peer, problem.as_deref());
            match problem {
                Some(_) if has_both_ends => down.push(format!("{region} to {peer}")),
                Some(_) => {
                    output::warning(&format!("region {region} has no working link to {peer}: deploy {peer} with its entry for {region}"))
                }
                None => {}
            }
        }
    }
    ensure!(
        down.is_empty(),
        "the hosts are up to date, but these links did not come up: {}. Check that the servers reach each other's federation port and \
         have the same secret; floe region list on a server shows the state",
        down.join(", ")
    );
    Ok(())
}

fn link_problem(linked: &[RegionStatus], peer: &str) -> Option<String> {
    match linked.iter().find(|status| status.name == peer) {
        Some(status) if status.reachable => None,
        Some(status) if !status.error.is_empty() => Some(status.error.clone()),
        Some(_) => Some("it does not respond".to_owned()),
        None => Some("it has not joined".to_owned()),
    }
}
