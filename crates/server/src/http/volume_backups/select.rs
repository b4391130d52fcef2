//! The checks of a request's volumes that need its caller or a node. `floe_control::volumes::select` finds the volumes.

pub(super) use floe_control::volumes::select::{check_pool, counterpart, is_incomplete, is_kind, is_new, node};

use crate::{
    core::volume_operations::steps::{capable_node, run_once},
    http::{Ctx, page::run_blocking, reply::Failure},
};
use axum::http::StatusCode;
use floe_api::{
    rpc::{StepResult, VolumeStep},
    types::VolumeSelector,
};
use floe_control::volumes::select::{self, PlanError, Selector};
use floe_model::{Namespace, acl::Capability, volume_operation::VolumeRef};
use floe_state::{State, command::Refusal, known_volumes::KnownVolume, volume_operations::DataRefusal};
use std::time::Duration;

/// How long a node may take to find that a volume is empty.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(15);

impl From<PlanError> for Failure {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::Invalid(text) => Failure::bad(text),
            PlanError::NotFound(text) => Failure::text(StatusCode::NOT_FOUND, text),
            PlanError::Refused(refusal) => refused(refusal),
        }
    }
}

pub(super) fn selector(VolumeSelector { name, kind, node }: &VolumeSelector) -> Selector {
    Selector { name: name.clone(), kind: kind.clone(), node: node.clone() }
}

/// The one volume that a request means. With `stale`, the old copy of a moved volume is preferred.
pub(super) fn volume(state: &State, namespace: &Namespace, given: &VolumeSelector, stale: bool) -> Result<KnownVolume, Failure> {
    Ok(run_blocking(|| select::volume(state, namespace, &selector(given), stale))?)
}

pub(super) fn refused(refusal: DataRefusal) -> Failure {
    crate::core::ServerError::Refused(Refusal::VolumeData(refusal)).into()
}

/// The request's namespace, which must be a single one.
pub(super) fn namespace(ctx: &Ctx) -> Result<Namespace, Failure> {
    let namespace = ctx.query.namespace();
    if namespace == "*" {
        return Err(Failure::bad("name one namespace instead of \"*\""));
    }
    ctx.check_namespace(&namespace)?;
    Ok(namespace)
}

/// Checks the permission that a job needs to mount the volume, so that a backup gives no access that a job would not.
pub(in crate::http) fn check_mount(ctx: &Ctx, volume: &VolumeRef, read_only: bool) -> Result<(), Failure> {
    // Policies name the volumes of `per_alloc` without their index.
    let source = volume.name.strip_suffix(']').and_then(|name| name.rsplit_once('[')).map_or(volume.name.as_str(), |(source, _)| source);
    if volume.is_csi() {
        return ctx.check_capability(&volume.namespace, Capability::CsiMountVolume);
    }
    if volume.is_named() || ctx.principal.has_permission(|permissions| permissions.allows_mount(source, read_only)) {
        return Ok(());
    }
    let mode = if read_only { "mount-readonly" } else { "mount-readwrite" };
    Err(ctx.principal.denied(&format!("{mode} on the host volume {source:?}")))
}

/// Asks the volume's node whether it has no files.
pub(in crate::http) async fn is_empty(ctx: &Ctx, state: &State, volume: &VolumeRef) -> Result<bool, Failure> {
    if is_new(volume) {
        return Ok(true);
    }
    // Only an operation can mount it.
    if volume.is_csi() {
        return Ok(false);
    }
    Ok(measure(ctx, state, volume).await?.is_some_and(|result| result.files == 0))
}

/// Asks the volume's node what the volume has. `None` means that it has too many files to count them in time.
pub(super) async fn measure(ctx: &Ctx, state: &State, volume: &VolumeRef) -> Result<Option<StepResult>, Failure> {
    let node = capable_node(state, volume, false).map_err(Failure::bad)?;
    let measured = run_once(&*ctx.agent, node, volume, VolumeStep::Measure, MEASURE_TIMEOUT).await;
    measured.map_err(|error| Failure::text(StatusCode::FAILED_DEPENDENCY, format!("examine {volume}: {error}")))
}

/// Refuses what applies only to a volume on a node.
pub(super) fn refuse_csi(volume: &VolumeRef, reason: &str) -> Result<(), Failure> {
    if volume.is_csi() { Err(Failure::bad(format!("{volume} {reason}"))) } else { Ok(()) }
}
