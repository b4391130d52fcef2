//! `floe volume drill` and `dump`.

use super::{backup::selector, operation};
use crate::{
    args::{OneBackupArgs, VolumeWaitArgs},
    output::View,
};
use anyhow::{Context, ensure};
use floe_api::{ApiClient, route::endpoint, types::VolumeRestorePart};
use futures::TryStreamExt;
use std::io::{IsTerminal, Write};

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
