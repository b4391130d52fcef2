//! Accepts a volume's present content in place of data that is missing or elsewhere.

use super::{select, start::begin, views};
use crate::{
    core::{host_volumes::make, volume_operations::steps::capable_node},
    http::{
        Ctx,
        reply::{Failure, Reply},
    },
};
use floe_api::types::{VolumeAcceptRequest, VolumeAcceptResponse};
use floe_control::volumes::restore::unfenced;
use floe_model::{
    acl::Capability,
    volume_operation::{VolumeKind, VolumeRef},
};
use floe_state::{Command, State, volume_operations::DataChange};
use std::time::Duration;

/// How long the request waits for the node to mark the volume.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(in crate::http) async fn accept(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, state) = begin::<VolumeAcceptRequest>(ctx, |request| &request.volume).await?;
    let known = select::volume(&state, &namespace, &request.volume, false)?;
    let volume = &known.volume;
    select::refuse_csi(volume, "has no mark to accept: restore it, or deregister it and register it again")?;
    ctx.check_capability(&namespace, Capability::SubmitJob)?;
    select::check_mount(ctx, volume, false)?;
    let all = state.accepted_together(volume).map_err(select::refused)?;
    all.iter().try_for_each(|copy| select::check_mount(ctx, copy, false))?;
    let live: Vec<_> = all.iter().filter_map(|copy| state.live_successor(&copy.key())).collect();
    let is_foreign =
        all.iter().chain(&live).filter_map(|copy| state.known_volume(&copy.key())).any(|copy| copy.is_shared_beyond(&namespace));
    if (is_foreign || (volume.kind == VolumeKind::Static && known.owners.is_empty())) && !ctx.principal.is_operator() {
        return Err(ctx.principal.denied("a management token, because the volume is not this namespace's alone"));
    }
    if known.is_stale() && request.volume.node.is_empty() {
        return Err(Failure::bad(format!("{volume} is a stale or incomplete copy: give its node to accept it all the same")));
    }
    let node = capable_node(&state, volume, false).map_err(Failure::bad)?;
    if let Some(other) = all.iter().skip(1).find(|other| state.volume_mark(&other.key()).is_some_and(|row| row.is_missing())) {
        return Err(Failure::bad(format!("nothing was accepted: the job also needs {other}, which lacks its data; mount its disk first")));
    }
    if !volume.is_named() && !recreate(ctx, &state, volume).await? && !node.host_volumes.contains_key(&volume.name) {
        return Err(Failure::bad(format!("{volume} has no directory: create it first; `floe node status` shows the path")));
    }
    let (index, _) = ctx.write(Command::VolumeData(Box::new(DataChange::Accept(volume.clone())))).await?;
    let (server, started) = (ctx.server()?, tokio::time::Instant::now());
    while all.iter().any(|copy| server.view().volume_mark(&copy.key()).is_some_and(|row| row.order.is_some())) {
        if started.elapsed() > TIMEOUT {
            return Err(Failure::internal(format!("{volume} is accepted, but its node has not marked it yet: see the leader's log")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let warnings = live.iter().find_map(|copy| unfenced(&state, copy)).unwrap_or_default();
    Reply::written(&VolumeAcceptResponse { volumes: all.iter().map(views::location).collect(), warnings }, index)
}

/// Has the plugin create a dynamic volume again whose directory may have gone with its disk. Returns whether it did.
pub(super) async fn recreate(ctx: &Ctx, state: &State, volume: &VolumeRef) -> Result<bool, Failure> {
    let is_gone = state.volume_mark(&volume.key()).is_some_and(|row| row.is_missing() && row.record.found.is_none());
    let Some(row) = state.host_volume(&volume.id).filter(|row| is_gone && !row.plugin_id.is_empty()) else { return Ok(false) };
    make(ctx.server()?, &*ctx.agent, (**row).clone()).await.map(|_| true)
}
