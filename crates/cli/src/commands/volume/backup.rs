//! `floe volume backup`, `backups`, `restore` and `accept`.

use super::{
    operation::{self, start_error},
    overview::{self, Query},
    text::{ago, describe, node_name, time_and_age},
};
use crate::{
    args::{VolumeBackupArgs, VolumeBackupsArgs, VolumeRestoreArgs, VolumeSelectArgs, VolumeWaitArgs},
    commands::connect::namespace_column,
    output::{self, View, or_dash, row, table},
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{VolumeAcceptRequest, VolumeBackupRequest, VolumeOperationDetails, VolumeRestorePart, VolumeRestoreRequest, VolumeSelector},
};
use std::{
    io::{IsTerminal, Write},
    process::ExitCode,
};

pub(super) fn selector(name: &str, select: &VolumeSelectArgs) -> VolumeSelector {
    VolumeSelector { name: name.to_owned(), kind: select.kind.clone().unwrap_or_default(), node: select.node.clone().unwrap_or_default() }
}

pub(super) async fn backup(client: &ApiClient, args: &VolumeBackupArgs) -> anyhow::Result<ExitCode> {
    let mut started: Vec<VolumeOperationDetails> = Vec::new();
    for name in &args.volumes {
        let is_named = |member: &VolumeOperationDetails| member.source.as_ref().is_some_and(|source| source.name == *name);
        if let Some(member) = operation::with_sets(&started).into_iter().find(is_named) {
            started.push(member);
            continue;
        }
        let request =
            VolumeBackupRequest { volume: selector(name, &args.select), consistency: args.consistency.clone().unwrap_or_default() };
        match client.call(endpoint::BackUpVolume, &[], &request).await {
            Ok(response) => started.push(response.value),
            Err(error) => {
                let _detached = operation::started(client, &started, VolumeWaitArgs { detach: true, ..args.wait }).await?;
                return Err(start_error(error));
            }
        }
    }
    operation::started(client, &started, args.wait).await
}

pub(super) async fn list(client: &ApiClient, args: &VolumeBackupsArgs) -> anyhow::Result<View> {
    // The repository knows volumes and nodes by name, also those that no longer exist.
    let volumes = overview::list(client).await?;
    let name = args.volume.as_deref().map(|typed| match (Query { name: typed, node: None, kind: None }).matches(&volumes).as_slice() {
        [only] if typed.len() >= output::id(&only.volume.volume_id, false).len() => only.volume.name.clone(),
        _ => typed.to_owned(),
    });
    let filters = [("name", name), ("kind", args.select.kind.clone()), ("all", args.all.then(|| true.to_string()))];
    let filters: Vec<_> = filters.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
    let mut all = client.call(endpoint::VolumeBackups, &filters, &()).await?.value;
    if let Some(node) = args.select.node.as_deref() {
        let is_name = all.iter().any(|backup| backup.node_name == node) || volumes.iter().any(|found| found.volume.node_name == node);
        let by_id = volumes.iter().find(|found| !is_name && found.volume.node_id.as_str().starts_with(node));
        all.retain(|backup| backup.node_name == by_id.map_or(node, |found| &found.volume.node_name));
    }
    if args.json {
        return View::json(&all);
    }
    let header = row!["ID", namespace_column(client), "Volume", "Type", "Node", "Job", "Time", "Age", "Size", "Consistency", "Data"];
    let view = table(header, &all, |b| {
        let size = if b.size_bytes == 0 { "-".to_owned() } else { output::bytes(b.size_bytes) };
        let (id, data) = (output::id(&b.id, args.verbose), or_dash(&output::id(&b.data_id, args.verbose)));
        let (node, job) = (or_dash(&b.node_name), or_dash(b.job_id.as_str()));
        row![id, b.namespace, b.name, b.kind, node, job, output::time(b.time.0), ago(b.time), size, b.consistency, data]
    });
    Ok(view.or("No backups found"))
}

pub(super) async fn restore(client: &ApiClient, args: &VolumeRestoreArgs) -> anyhow::Result<ExitCode> {
    let (first, rest) = args.volumes.split_first().context("name a volume")?;
    let snapshot_id = match &args.file {
        Some(file) => {
            ensure!(rest.is_empty(), "-file is the dump of one volume: name only that");
            let can_ask = std::io::stdin().is_terminal() && file != "-";
            ensure!(args.yes || can_ask, "nothing was restored: this replaces the content of volume {first:?}. Add -yes to confirm that");
            super::database::import(client, &selector(first, &args.select), file).await?
        }
        None => args.backup.clone().unwrap_or_default(),
    };
    let query = operation::load_query(args.ignore_errors);
    let mut request = VolumeRestoreRequest {
        volume: selector(first, &args.select),
        together: rest.iter().map(|name| VolumeRestorePart { volume: selector(name, &args.select), snapshot_id: String::new() }).collect(),
        only: args.only,
        undo: args.undo,
        at: args.at.clone(),
        snapshot_id,
        in_place: true,
        target_name: args.to.clone().unwrap_or_default(),
        target_node: args.to_node.clone().unwrap_or_default(),
        dry_run: true,
        ..VolumeRestoreRequest::default()
    };
    let offers_set = !args.yes && !args.undo && !request.only && args.to.is_none() && args.at.is_none() && std::io::stdin().is_terminal();
    if offers_set {
        name_whole_set(client, &mut request).await?;
    }
    let planned = client.call(endpoint::RestoreVolume, &query, &request).await?.value;
    let effects: Vec<String> = operation::with_sets(std::slice::from_ref(&planned)).iter().filter_map(replacement).collect();
    if request.together.len() > rest.len() && !effects.is_empty() {
        output::note("These volumes were saved together. To restore only those that you name, add -only.");
    }
    match effects.is_empty() {
        _ if args.yes => {}
        true => request.in_place = false,
        false if planned.warning.is_empty() => confirm(&effects.join(". It also "))?,
        false => confirm(&format!("{}. Note that {}", effects.join(". It also "), planned.warning))?,
    }
    // Restore the backup that was confirmed, even if a newer one has been made since.
    for part in request.together.iter_mut().filter(|part| part.snapshot_id.is_empty()) {
        let name = &part.volume.name;
        let by_name = planned.together.iter().find(|other| other.target.as_ref().is_some_and(|target| target.name == *name));
        let by_id = || planned.together.iter().find(|other| other.source.as_ref().is_some_and(|s| s.volume_id.as_str().starts_with(name)));
        part.snapshot_id = by_name.or_else(by_id).map(|other| other.snapshot_id.clone()).unwrap_or_default();
    }
    // An age names a later time once the user has answered.
    if planned.is_from_archive && !planned.snapshot_time.is_never() {
        request.at = Some(planned.snapshot_time.to_string());
    }
    request.newest = args.at.is_none() && operation::reads_archive(&planned);
    (request.snapshot_id, request.dry_run) = (planned.snapshot_id, false);
    let started = client.call(endpoint::RestoreVolume, &query, &request).await.map_err(start_error)?.value;
    let named = if rest.is_empty() { vec![started] } else { operation::with_sets(&[started]) };
    operation::started(client, &named, args.wait).await
}

/// Adds the volumes that were saved with those of a dry run's `request`. The server overwrites only those that are named.
async fn name_whole_set(client: &ApiClient, request: &mut VolumeRestoreRequest) -> anyhow::Result<()> {
    let mut backups = client.call(endpoint::VolumeBackups, &[], &()).await?.value;
    backups.retain(|backup| backup.set.is_some());
    if backups.is_empty() {
        return Ok(());
    }
    // On another node, a part of a set could not run, and the rest comes along unnamed.
    if !request.target_node.is_empty() && client.call(endpoint::RestoreVolume, &[], &*request).await.is_ok_and(|plan| plan.value.takes_over)
    {
        return Ok(());
    }
    let alone = VolumeRestoreRequest { only: true, ..request.clone() };
    let planned = operation::with_sets(&[client.call(endpoint::RestoreVolume, &[], &alone).await?.value]);
    let mut chosen: Vec<_> = backups.iter().filter(|backup| planned.iter().any(|part| part.snapshot_id == backup.id)).collect();
    for other in &backups {
        if chosen.iter().any(|b| b.set == other.set) && chosen.iter().all(|b| (&b.kind, &b.name) != (&other.kind, &other.name)) {
            let volume = VolumeSelector { name: other.name.clone(), kind: other.kind.clone(), node: request.volume.node.clone() };
            request.together.push(VolumeRestorePart { volume, snapshot_id: String::new() });
            chosen.push(other);
        }
    }
    Ok(())
}

/// What a restore does to an existing volume; `None` if it replaces none.
fn replacement(planned: &VolumeOperationDetails) -> Option<String> {
    let (source, target) = operation::replaced(planned).zip(planned.target.as_ref())?;
    let backup = match planned.is_from_archive {
        true if planned.snapshot_time.is_never() => operation::archives_end(planned.reaches, planned.backup_time),
        true => format!("its state at {}", time_and_age(planned.snapshot_time)),
        false => format!("backup {} of {}", output::id(&planned.snapshot_id, false), time_and_age(planned.snapshot_time)),
    };
    let effect = match operation::is_in_place(planned) {
        true if planned.snapshot_id.is_empty() && !planned.is_from_archive => {
            "replaces its content with what it had before the last restore".to_owned()
        }
        true => format!("replaces its content with {backup}. What was written since then is lost"),
        false => format!("starts them on node {} with {backup}. The present content stays behind as a stale copy", node_name(target)),
    };
    Some(format!("stops the allocations that use {}, and {effect}", describe(source)))
}

pub(super) async fn accept(client: &ApiClient, name: &str, select: &VolumeSelectArgs, yes: bool) -> anyhow::Result<View> {
    if !yes {
        let volumes = overview::list(client).await?;
        let found = Query { name, node: select.node.as_deref(), kind: select.kind.as_deref() }.matches(&volumes);
        let effect = match found.as_slice() {
            [only] if only.moved => format!(
                "stops the jobs that use the live copy, and starts them on the old {} and the old copies of their other volumes. What they \
                 wrote since then stays behind",
                describe(&only.volume)
            ),
            _ => format!("lets jobs start on what volume {name:?} holds now, even if it is empty, instead of the data that they had"),
        };
        ensure!(std::io::stdin().is_terminal(), "nothing was accepted: this {effect}. Add -yes to confirm that without a terminal");
        ask(&effect, "Accept", "accepted")?;
    }
    let accepted = client.call(endpoint::AcceptVolume, &[], &VolumeAcceptRequest { volume: selector(name, select) }).await?.value;
    let view: View = accepted.volumes.iter().map(|volume| View::line(format!("Accepted {} as it is", describe(volume)))).collect();
    Ok(view.warnings(accepted.warnings.lines()))
}

fn confirm(effect: &str) -> anyhow::Result<()> {
    ensure!(
        std::io::stdin().is_terminal(),
        "nothing was restored: this {effect}. Add -yes to confirm that without a terminal, or restore to a new volume with -to NAME"
    );
    ask(effect, "Restore", "restored")
}

fn ask(effect: &str, verb: &str, participle: &str) -> anyhow::Result<()> {
    output::note(&format!("This {effect}."));
    write!(anstream::stderr(), "{verb}? [y/N] ").context("ask for confirmation")?;
    ensure!(output::read_yes().context("read the confirmation")?, "cancelled; nothing was {participle}");
    Ok(())
}
