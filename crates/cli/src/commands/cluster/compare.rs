//! `floe cluster diff` and `plan`: compares each region of an inventory with its running cluster, through one agent.

use super::{EXIT_DIFFERENT, generations, jobs, query, show};
use crate::{
    args::{Global, InventoryArgs},
    commands, output,
};
use anyhow::{Context, bail};
use floe_api::{ApiClient, ApiError};
use floe_inventory::{
    DeclaredCluster, Difference, Plan,
    diff::{diff_federation, missing_link},
};
use serde_json::{Value, json};
use std::process::ExitCode;

/// The selected regions of an inventory.
struct Comparison<'a> {
    global: &'a Global,
    is_json: bool,
    file: String,
    regions: Vec<DeclaredCluster>,
    /// Whether the inventory has several regions, selected or not.
    has_several: bool,
}

/// The agent is neither in the wanted region nor linked to it.
#[derive(Debug)]
struct NoLink(String);

impl std::fmt::Display for NoLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NoLink {}

pub(super) async fn diff(global: &Global, args: &InventoryArgs, counts_jobs: bool) -> anyhow::Result<ExitCode> {
    let comparison = Comparison::load(global, args)?;
    let (mut reports, mut is_equal) = (Vec::new(), true);
    for declared in &comparison.regions {
        let subject = comparison.start(declared);
        let context = || format!("compare {subject} with the cluster");
        let mut differing_jobs = None;
        let (client, differences, generations) = match comparison.connect(declared).await {
            Ok((client, region)) => {
                let (running, attributes) = query::running_cluster(&client, region.clone()).await.with_context(context)?;
                let generations = generations::read(&client, &running, attributes).await.with_context(context)?;
                let mut differences = floe_inventory::diff(declared, &running);
                if let Some(federation) = &declared.cluster.federation {
                    let links = query::running_federation(&client, &region).await;
                    if links.is_err() && !args.json && !differences.is_empty() {
                        show::diff(&subject, client.address(), declared, &differences);
                    }
                    let links = links.with_context(|| format!("cannot compare the federation of {subject} with the cluster"))?;
                    differences.extend(diff_federation(federation, &links));
                }
                match jobs::diff::compare(&client, &args.path, declared).await.context("the declared jobs were not compared") {
                    Ok(None) if counts_jobs => bail!("-jobs: {} is not in a flake, and this machine declares no jobs", comparison.file),
                    Ok(found) => differing_jobs = found,
                    Err(error) if counts_jobs => return Err(error),
                    Err(error) => output::warning(&format!("{error:#}")),
                }
                (client, differences, generations)
            }
            Err(error) => {
                let client = commands::client(global).with_context(context)?.in_region(None);
                let difference = link_to_agent(&client, declared, error).await.with_context(context)?;
                (client, vec![difference], Vec::new())
            }
        };
        let has_differing_jobs = differing_jobs.as_ref().is_some_and(|jobs| !jobs.is_empty());
        let is_region_equal = differences.is_empty() && !(counts_jobs && has_differing_jobs);
        is_equal &= is_region_equal;
        if args.json {
            reports.push(json!({
                "File": comparison.file, "Address": client.address(), "Equal": is_region_equal, "Differences": differences,
                "Generations": generations, "Jobs": differing_jobs.as_ref().map(|differing| &differing.jobs),
                "Objects": differing_jobs.as_ref().map(|differing| &differing.objects),
            }));
        } else {
            if differences.is_empty() && has_differing_jobs {
                output::line(format!("The hosts of the cluster at {} are as in {subject}", client.address()));
            } else {
                show::diff(&subject, client.address(), declared, &differences);
            }
            generations::show(&generations);
            differing_jobs.unwrap_or_default().show();
        }
    }
    comparison.print_json(reports)?;
    Ok(if is_equal { ExitCode::SUCCESS } else { ExitCode::from(EXIT_DIFFERENT) })
}

/// Turns a failure to reach a region into a difference, if the cause is that its declared link to the agent's region is missing.
async fn link_to_agent(client: &ApiClient, declared: &DeclaredCluster, error: anyhow::Error) -> anyhow::Result<Difference> {
    if declared.cluster.federation.is_none() || !error.is::<NoLink>() {
        return Err(error);
    }
    let own = query::agent_region(client).await.with_context(|| error.to_string())?;
    if declared.cluster.peers().all(|(peer, _)| peer != own) {
        return Err(error);
    }
    output::warning(&format!("the hosts of region {} were not compared: {error}", declared.cluster.region));
    Ok(missing_link(&own))
}

pub(super) async fn plan(global: &Global, args: &InventoryArgs, fresh: bool) -> anyhow::Result<ExitCode> {
    let comparison = Comparison::load(global, args)?;
    let (mut reports, mut can_apply) = (Vec::new(), false);
    for declared in &comparison.regions {
        let subject = comparison.start(declared);
        let existing = if fresh { None } else { comparison.plan_from_running(&subject, declared).await? };
        let is_first_start = existing.is_none();
        let plan = existing.unwrap_or_else(|| floe_inventory::bootstrap_plan(declared));
        can_apply |= declared.cluster.secrets.is_some() && !plan.steps.is_empty();
        match args.json {
            true => reports.push(show::plan_json(&comparison.file, is_first_start, &plan)),
            false => show::plan(&subject, is_first_start, &plan),
        }
    }
    comparison.print_json(reports)?;
    if !args.json && can_apply {
        output::note("\nfloe cluster apply makes these changes for you, without join tokens");
    }
    Ok(ExitCode::SUCCESS)
}

impl<'a> Comparison<'a> {
    fn load(global: &'a Global, args: &InventoryArgs) -> anyhow::Result<Self> {
        let (file, regions) = super::load_single(&args.path)?;
        let has_several = regions.len() > 1;
        // With one region, the flag goes to the agent, as in other commands.
        let regions = super::select(regions, global.region.as_deref().filter(|_| has_several))?;
        Ok(Self { global, is_json: args.json, file, regions, has_several })
    }

    /// Prints a region's heading. Returns what messages call its part of the inventory.
    fn start(&self, declared: &DeclaredCluster) -> String {
        let region = &declared.cluster.region;
        if !self.has_several {
            return self.file.clone();
        }
        if !self.is_json {
            output::View::title(format!("Region {region}")).print();
        }
        format!("region {region} of {}", self.file)
    }

    /// Returns a client for the declared region, and the region that it queries. That differs if the agent is in an unrelated cluster.
    async fn connect(&self, declared: &DeclaredCluster) -> anyhow::Result<(ApiClient, String)> {
        let (client, wanted) = (commands::client(self.global)?, &declared.cluster.region);
        let client = if self.has_several { client.in_region(None) } else { client };
        let known: Vec<String> = client.get("/v1/regions", &[]).await?.value;
        match known.as_slice() {
            [only] if only == wanted || !self.has_several => Ok((client, only.clone())),
            _ if known.contains(wanted) => match self.global.region.as_ref().filter(|flag| *flag != wanted) {
                Some(flag) => bail!("-region {flag}: the inventory has no such region, only {wanted}"),
                None => Ok((client.in_region(Some(wanted.clone())), wanted.clone())),
            },
            _ => Err(NoLink(format!(
                "the agent at {} has no link to region {wanted}, and knows only {}: query a server of {wanted} (-address URL -region \
                 {wanted}), or use floe cluster apply -dry-run, which needs no link",
                client.address(),
                known.join(", ")
            ))
            .into()),
        }
    }

    /// Plans against the running cluster. Warns and returns `None` if no agent is reachable.
    async fn plan_from_running(&self, subject: &str, declared: &DeclaredCluster) -> anyhow::Result<Option<Plan>> {
        let context = || format!("plan from the cluster to {subject}");
        let (client, region) = match self.connect(declared).await {
            Err(error) if error.downcast_ref::<ApiError>().is_some_and(ApiError::is_nobody_there) => {
                output::warning(&format!(
                    "no agent is reachable at {}: this plan is for a NEW cluster. If the cluster is already running, do not follow it: \
                     query one of its agents (-address URL, or run this on one of its servers)",
                    commands::client(self.global)?.address()
                ));
                return Ok(None);
            }
            connected => connected.with_context(context)?,
        };
        let (running, _) = query::running_cluster(&client, region).await.with_context(context)?;
        floe_inventory::plan(declared, &running).map(Some).with_context(context)
    }

    /// Prints the only region's report, or `Regions` with one report for each. Text output has no reports.
    fn print_json(&self, mut reports: Vec<Value>) -> anyhow::Result<()> {
        if !self.is_json || !self.has_several {
            return reports.iter().try_for_each(output::json);
        }
        for (report, declared) in reports.iter_mut().filter_map(Value::as_object_mut).zip(&self.regions) {
            report.insert("Region".to_owned(), json!(declared.cluster.region));
        }
        output::json(&json!({ "Regions": reports }))
    }
}
