//! `floe volume backup`, `backups` and `restore`.

use super::{
    operation::{self, start_error},
    overview::{self, Query},
    text::{ago, describe, header, node_name, or_dash, time_and_age},
};
use crate::{
    args::{VolumeBackupArgs, VolumeBackupsArgs, VolumeRestoreArgs, VolumeSelectArgs, VolumeWaitArgs},
    commands::tenancy::add_namespace_column,
    output::{self, columns},
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{VolumeBackupRequest, VolumeOperationDetails, VolumeRestorePart, VolumeRestoreRequest, VolumeSelector},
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
                operation::started(client, &started, VolumeWaitArgs { detach: true, ..args.wait }).await?;
                return Err(start_error(error));
            }
        }
    }
    operation::started(client, &started, args.wait).await
}

pub(super) async fn list(client: &ApiClient, args: &VolumeBackupsArgs) -> anyhow::Result<()> {
    // The repository knows volumes and nodes by name, also those that no longer exist.
    let volumes = overview::list(client).await?;
    let name = args.volume.as_deref().map(|typed| match (Query { name: typed, node: None, kind: None }).matches(&volumes).as_slice() {
        [only] if typed.len() >= output::id(only.volume.volume_id.as_str(), false).len() => only.volume.name.clone(),
        _ => typed.to_owned(),
    });
    let filters = [("name", name), ("kind", args.select.kind.clone())];
    let filters: Vec<_> = filters.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
    let mut all = client.call(endpoint::VolumeBackups, &filters, &()).await?.value;
    if let Some(node) = args.select.node.as_deref() {
        let is_name = all.iter().any(|backup| backup.node_name == node) || volumes.iter().any(|found| found.volume.node_name == node);
        let by_id = volumes.iter().find(|found| !is_name && found.volume.node_id.as_str().starts_with(node));
        all.retain(|backup| backup.node_name == by_id.map_or(node, |found| &found.volume.node_name));
    }
    if args.json {
        return output::json(&all);
    }
    let mut rows = header(["ID", "Volume", "Type", "Node", "Job", "Time", "Age", "Size", "Consistency"]);
    for b in &all {
        let size = if b.size_bytes == 0 { "-".to_owned() } else { output::bytes(b.size_bytes) };
        let volume = [output::id(&b.id, args.verbose), b.name.clone(), b.kind.clone(), or_dash(&b.node_name), or_dash(b.job_id.as_str())];
        rows.push(volume.into_iter().chain([output::timestamp(b.time.0), ago(b.time), size, b.consistency.clone()]).collect());
    }
    add_namespace_column(client, &mut rows, all.iter().map(|backup| &backup.namespace));
    output::line(if all.is_empty() { "No backups found".to_owned() } else { columns(&rows) });
    Ok(())
}

pub(super) async fn restore(client: &ApiClient, args: &VolumeRestoreArgs) -> anyhow::Result<ExitCode> {
    let (first, rest) = args.volumes.split_first().context("name a volume")?;
    let part =
        |name: &str, snapshot_id: &str| VolumeRestorePart { volume: selector(name, &args.select), snapshot_id: snapshot_id.to_owned() };
    let mut request = VolumeRestoreRequest {
        volume: selector(first, &args.select),
        together: rest.iter().map(|name| part(name, "")).collect(),
        only: args.only,
        snapshot_id: args.backup.clone().unwrap_or_default(),
        in_place: true,
        target_name: args.to.clone().unwrap_or_default(),
        target_node: args.to_node.clone().unwrap_or_default(),
        dry_run: true,
    };
    let planned = client.call(endpoint::RestoreVolume, &[], &request).await?.value;
    let effects: Vec<String> = operation::with_sets(std::slice::from_ref(&planned)).iter().filter_map(replacement).collect();
    match effects.is_empty() {
        _ if args.yes => {}
        true => request.in_place = false,
        false if planned.warning.is_empty() => confirm(&effects.join(". It also "))?,
        false => confirm(&format!("{}. Note that {}", effects.join(". It also "), planned.warning))?,
    }
    // Restore the backup that was confirmed, even if a newer one has been made since.
    if !rest.is_empty() {
        request.together =
            planned.together.iter().filter_map(|other| Some(part(&other.target.as_ref()?.name, &other.snapshot_id))).collect();
    }
    (request.snapshot_id, request.dry_run) = (planned.snapshot_id, false);
    let started = client.call(endpoint::RestoreVolume, &[], &request).await.map_err(start_error)?.value;
    let named = if rest.is_empty() { vec![started] } else { operation::with_sets(&[started]) };
    operation::started(client, &named, args.wait).await
}

/// What a restore does to an existing volume; `None` if it replaces none.
fn replacement(planned: &VolumeOperationDetails) -> Option<String> {
    let (source, target) = operation::replaced(planned).zip(planned.target.as_ref())?;
    let backup = format!("backup {} of {}", output::id(&planned.snapshot_id, false), time_and_age(planned.snapshot_time));
    let effect = match operation::is_in_place(planned) {
        true => format!("replaces its content with {backup}. What was written since then is lost"),
        false => format!("starts them on node {} with {backup}. The present content stays behind as a stale copy", node_name(target)),
    };
    Some(format!("stops the allocations that use {}, and {effect}", describe(source)))
}

fn confirm(effect: &str) -> anyhow::Result<()> {
    ensure!(
        std::io::stdin().is_terminal(),
        "nothing was restored: this {effect}. Add -yes to confirm that without a terminal, or restore to a new volume with -to NAME"
    );
    output::note(&format!("This {effect}."));
    write!(anstream::stderr(), "Restore? [y/N] ").context("ask for confirmation")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("read the confirmation")?;
    ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "cancelled; nothing was restored");
    Ok(())
}
