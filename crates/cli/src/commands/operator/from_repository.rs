//! Recovery when every machine is lost: a new, running cluster takes over the state, uploads and volumes in the old one's repository.
//!
//! The server restores the state with all nodes ineligible. This command then restores the volumes, and makes the nodes eligible only if
//! all of that succeeded. It plans from the cluster's state, so running it again continues an interrupted run.

use crate::{
    args::RecoverArgs,
    commands::volume::operation,
    output::{self, View, row, table},
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient,
    recovery::{LostVolume, RecoveryPlan, RecoveryRequest},
    route::endpoint,
    types::{NodeEligibilityRequest, VolumeOperationDetails, VolumeRestoreRequest, VolumeSelector},
};
use floe_model::{
    ids::short,
    node::SchedulingEligibility,
    volume_operation::{OperationStatus, VolumeRef},
};
use futures::StreamExt;
use std::{
    collections::BTreeMap,
    process::ExitCode,
    time::{Duration, Instant},
};

/// How many volumes are restored at once.
const CONCURRENCY: usize = 8;
/// How many of the other snapshots a dry run lists.
const LISTED_SNAPSHOTS: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);
/// How long the cluster may fail to respond before the command stops waiting for a restore.
const OUTAGE_LIMIT: Duration = Duration::from_secs(60);

/// The operations that were started for the rest of a volume's set, by the snapshot that they restore.
type Started = tokio::sync::Mutex<BTreeMap<String, String>>;

pub(in crate::commands) async fn command(client: &ApiClient, args: &RecoverArgs) -> anyhow::Result<ExitCode> {
    let request = RecoveryRequest {
        snapshot_id: args.snapshot.clone().unwrap_or_default(),
        force: args.force,
        keep_state: args.keep_state,
        dry_run: !args.confirm,
    };
    let plan = client.recover(&request).await?;
    show(&plan, &request);
    if !args.confirm {
        output::line("Nothing was changed. To do it, run the same command with -confirm.");
        return Ok(ExitCode::SUCCESS);
    }
    let restorable = plan.volumes.iter().filter(|lost| obstacle(lost).is_none());
    let started = Started::default();
    let restores = futures::stream::iter(restorable).map(|lost| restore_and_report(client, lost, &started)).buffer_unordered(CONCURRENCY);
    let failures = restores.collect::<Vec<bool>>().await.iter().filter(|is_restored| !**is_restored).count();
    ensure!(
        failures == 0,
        "{failures} of the volumes could not be restored, so the nodes stay ineligible. Fix the cause, and run `floe operator recover \
         -from-repository -confirm`; to go on without those volumes, use `floe node eligibility -enable NODE`"
    );
    for node in &plan.nodes {
        let request = NodeEligibilityRequest { node_id: node.id.clone(), eligibility: SchedulingEligibility::Eligible.as_str().to_owned() };
        let made_eligible = client.call(endpoint::NodeEligibility(node.id.to_string()), &[], &request).await;
        made_eligible.with_context(|| format!("make node {} eligible", node.name))?;
    }
    let left_out: Vec<_> = plan.volumes.iter().filter_map(|lost| Some((lost, obstacle(lost)?))).collect();
    for (lost, remedy) in &left_out {
        output::warning(&format!(
            "{} was not restored, so jobs that claim it wait: {remedy} (namespace {})",
            lost.volume, lost.volume.namespace
        ));
    }
    let except = if left_out.is_empty() { String::new() } else { format!(", except for {} of the volumes", left_out.len()) };
    output::line(format!("Done{except}. See `floe job status` and `floe problems`."));
    Ok(ExitCode::SUCCESS)
}

/// Why a volume cannot be restored without the operator, and what to do.
fn obstacle(lost: &LostVolume) -> Option<String> {
    let volume = &lost.volume;
    if lost.snapshot_id.is_empty() && !lost.has_archive {
        Some("it has no backup; to start without its data, run `floe volume claim delete`".to_owned())
    } else if lost.target_node_id.is_empty() {
        // A backup's ID would rule the archive out.
        let backup = if lost.has_archive { String::new() } else { format!(" -backup {}", short(&lost.snapshot_id)) };
        Some(format!(
            "no node has that name; run `floe volume restore -namespace {} -node {}{backup} -to-node NODE {}`, which also restores \
             the volumes that were saved with it",
            volume.namespace, volume.node_name, volume.name
        ))
    } else {
        None
    }
}

fn show(plan: &RecoveryPlan, request: &RecoveryRequest) {
    let (state, repository) = if request.dry_run { ("will be", "will belong") } else { ("were", "now belongs") };
    output::line(match &plan.snapshot {
        Some(snapshot) => format!(
            "The state and the uploads {state} restored from snapshot {} of {}. The repository {repository} to this cluster.\n",
            short(&snapshot.id),
            output::timestamp(snapshot.time.0)
        ),
        None if request.keep_state => {
            format!("The state is kept. The repository {repository} to this cluster, which expires none of the old backups.\n")
        }
        None => "The state was restored by an earlier run.\n".to_owned(),
    });
    if request.dry_run && plan.snapshot.is_some() && plan.snapshots.len() > 1 {
        let newest = plan.snapshots.iter().rev().take(LISTED_SNAPSHOTS);
        let snapshots =
            table(["Snapshot", "Time", "Cluster"], newest, |s| row![short(&s.id), output::time(s.time.0), short(&s.cluster_id)]);
        snapshots.then(View::line("")).print();
    }
    let volumes = table(["Namespace", "Volume", "Node", "Backup"], &plan.volumes, |lost| {
        let volume = &lost.volume;
        let node = format!("{}{}", volume.node_name, if lost.target_node_id.is_empty() { " (missing)" } else { "" });
        let backup = match (!lost.snapshot_id.is_empty()).then_some(lost.snapshot_time) {
            time if lost.has_archive => operation::archives_end(None, time),
            Some(time) => output::timestamp(time.0),
            None => "none".to_owned(),
        };
        row![volume.namespace, volume.name, node, backup]
    });
    volumes.then(View::line("")).when(!plan.volumes.is_empty()).print();
    if !plan.nodes.is_empty() {
        let names: Vec<&str> = plan.nodes.iter().map(|node| node.name.as_str()).collect();
        output::line(format!("These nodes become eligible once the volumes are restored: {}\n", names.join(", ")));
    }
    plan.warnings.lines().for_each(output::warning);
}

/// Returns whether the volume was restored.
async fn restore_and_report(client: &ApiClient, lost: &LostVolume, started: &Started) -> bool {
    let client = client.in_namespace(lost.volume.namespace.as_str());
    match restore(&client, lost, started).await.with_context(|| format!("restore {}", lost.volume)) {
        Ok(done) => {
            let source = if lost.has_archive { format!(" from {}", operation::restored(&done)) } else { String::new() };
            output::line(format!("Restored {}{source}", lost.volume));
            if !done.warning.is_empty() {
                output::warning(&done.warning);
            }
            true
        }
        Err(error) => {
            output::error(&error);
            if lost.has_archive && !lost.snapshot_id.is_empty() {
                let (VolumeRef { namespace, name, node_name, .. }, id) = (&lost.volume, short(&lost.snapshot_id));
                output::note(&format!(
                    "If its archive is lost, floe volume restore -namespace {namespace} -backup {id} -to-node {node_name} {name} restores \
                     its last dump."
                ));
            }
            false
        }
    }
}

/// Returns the ID of the operation that restores the volume, which is started if there is none.
async fn start(client: &ApiClient, lost: &LostVolume, started: &mut BTreeMap<String, String>) -> anyhow::Result<String> {
    if let Some(id) = Some(&lost.operation_id).filter(|id| !id.is_empty()).or(started.get(&lost.snapshot_id)) {
        return Ok(id.clone());
    }
    let volume = &lost.volume;
    let request = VolumeRestoreRequest {
        volume: VolumeSelector { name: volume.name.clone(), kind: volume.kind.to_string(), node: volume.node_id.to_string() },
        snapshot_id: lost.snapshot_id.clone(),
        newest: true,
        target_node: lost.target_node_id.to_string(),
        ..VolumeRestoreRequest::default()
    };
    let first = client.call(endpoint::RestoreVolume, &[], &request).await?.value;
    started.extend(
        first.together.into_iter().filter(|other| !other.snapshot_id.is_empty()).map(|other| (other.snapshot_id, other.operation_id)),
    );
    Ok(first.id)
}

async fn restore(client: &ApiClient, lost: &LostVolume, started: &Started) -> anyhow::Result<VolumeOperationDetails> {
    let (volume, id) = (&lost.volume, start(client, lost, &mut *started.lock().await).await?);
    let (mut responded, mut reported) = (Instant::now(), Instant::now());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let operation = match client.call(endpoint::VolumeOperation(id.clone()), &[], &()).await {
            Err(_) if responded.elapsed() < OUTAGE_LIMIT => continue,
            response => response?.value,
        };
        responded = Instant::now();
        if operation.status != OperationStatus::Running.as_str() {
            ensure!(operation.status == OperationStatus::Complete.as_str(), "{}: {}", operation.status, operation.error);
            return Ok(operation);
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            let progress = operation.progress.filter(|progress| progress.total_bytes > 0);
            let amount = progress.map(|p| format!(", {} of {}", output::bytes(p.bytes), output::bytes(p.total_bytes)));
            output::line(format!("{volume}: {}{}", operation.description, amount.unwrap_or_default()));
        }
    }
}
