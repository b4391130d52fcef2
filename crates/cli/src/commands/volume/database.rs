//! `floe volume drill` and `dump`, the file of `restore -file`, and the probe of a job's backups.

use super::{backup::selector, operation};
use crate::{
    args::{OneBackupArgs, VolumeWaitArgs},
    commands::upload::{self, LocalBlob},
    output::{self, View},
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{VolumeRestorePart, VolumeSelector},
};
use floe_model::{Job, upload::MAX_UPLOAD_BYTES};
use futures::TryStreamExt;
use std::{
    fs::File,
    io::{self, IsTerminal, Read, Seek, Write},
    path::Path,
};

fn part(args: &OneBackupArgs) -> VolumeRestorePart {
    VolumeRestorePart { volume: selector(&args.volume, &args.select), snapshot_id: args.backup.clone().unwrap_or_default() }
}

pub(super) async fn drill(client: &ApiClient, args: &OneBackupArgs, wait: VolumeWaitArgs) -> anyhow::Result<View> {
    let started = client.call(endpoint::DrillVolume, &[], &part(args)).await.map_err(operation::start_error)?.value;
    Ok(View::default().exit(operation::started(client, &[started], wait).await?))
}

pub(super) async fn dump(client: &ApiClient, args: &OneBackupArgs) -> anyhow::Result<View> {
    let mut out = std::io::stdout();
    ensure!(!out.is_terminal(), "a dump may have control characters: redirect it to a file or a pager");
    let VolumeRestorePart { volume, snapshot_id } = part(args);
    let query = [("name", volume.name), ("kind", volume.kind), ("node", volume.node), ("backup", snapshot_id)];
    let mut chunks = client.stream(endpoint::VolumeDump, &query).await?;
    while let Some(chunk) = chunks.try_next().await.context("the dump is incomplete; see the server's log")? {
        out.write_all(&chunk).and_then(|()| out.flush()).context("write the dump")?;
    }
    Ok(View::default())
}

/// Opens a dump so that it can be read twice, for its digest and then to send it. A pipe is copied to a private file without a name.
fn open_dump(path: &Path) -> io::Result<File> {
    let mut source: Box<dyn Read> = if path == "-" {
        Box::new(io::stdin())
    } else {
        let file = File::open(path)?;
        if file.metadata()?.is_file() {
            return Ok(file);
        }
        Box::new(file)
    };
    let mut copy = tempfile::tempfile()?;
    io::copy(&mut source.by_ref().take(MAX_UPLOAD_BYTES + 1), &mut copy)?;
    Ok(copy)
}

fn rewound(file: &File) -> io::Result<File> {
    let mut file = file.try_clone()?;
    file.rewind().map(|()| file)
}

/// Stores a file as a dump of the volume, and returns its ID.
pub(super) async fn import(client: &ApiClient, volume: &VolumeSelector, path: &Path) -> anyhow::Result<String> {
    let label = if path == "-" { "standard input".to_owned() } else { path.display().to_string() };
    // Without a digest, the servers only check that they could load it.
    client.import_dump(volume, "").await?;
    let file = open_dump(path).with_context(|| format!("read {label}"))?;
    let blob = rewound(&file).and_then(upload::blob_of).with_context(|| format!("read {label}"))?;
    ensure!(blob.size > 0, "{label} is empty, so nothing was restored");
    ensure!(blob.size <= MAX_UPLOAD_BYTES, "{label} is larger than {}: load it with floe exec -i", output::bytes(MAX_UPLOAD_BYTES));
    let digest = blob.digest.clone();
    let local = LocalBlob { blob, label: label.clone(), open: Box::new(move || Ok(Box::new(rewound(&file)?))) };
    upload::send_alone(client, local).await.with_context(|| format!("send {label}"))?;
    let id = client.import_dump(volume, &digest).await.with_context(|| format!("store {label}"))?.id;
    output::note(&format!("Stored {label} as backup {}", output::id(&id, false)));
    Ok(id)
}

/// Warns of what would keep the backups of jobs that run from holding their data. That is advice, and so changes no exit code.
pub(in crate::commands) async fn probe_backups(client: &ApiClient, jobs: impl IntoIterator<Item = &Job>) {
    let probe = async |job: &Job| {
        let client = crate::commands::source::job_client(client, job);
        match client.call(endpoint::ProbeBackups, &[("job", job.id.to_string())], &()).await {
            Ok(probe) => probe.value.warnings,
            Err(error) => vec![format!("the backups of job {:?} were not probed: {error}", job.id)],
        }
    };
    let saved = jobs.into_iter().filter(|job| !job.stop && job.task_groups.iter().any(|group| group.backup.is_some()));
    futures::future::join_all(saved.map(probe)).await.iter().flatten().for_each(|warning| output::warning(warning));
}
