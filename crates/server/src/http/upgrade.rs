//! The state of an upgrade, and the request that finalizes it.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use crate::core::ServerConfig;
use axum::http::StatusCode;
use floe_api::upgrade::{JoiningVolume, RefusedConnection, UpgradeStatus};
use floe_control::network_policy::refusals;
use floe_model::{CLOSED_APPS_SINCE, DATA_SAFETY_SINCE, Namespace, Node, acl::Capability, node::REVISION_ATTRIBUTE};
use floe_state::State;

pub(super) async fn status(ctx: &Ctx) -> Result<Reply, Failure> {
    Reply::plain(&read_status(ctx).await?)
}

pub(super) async fn finalize(ctx: &Ctx) -> Result<Reply, Failure> {
    let status = read_status(ctx).await?;
    if !status.outdated_servers.is_empty() {
        let names = status.outdated_servers.join(", ");
        return Err(Failure::text(StatusCode::CONFLICT, format!("these servers run an older floe: {names}; upgrade or remove them first")));
    }
    if status.can_finalize() {
        ctx.server()?.consensus().finalize_upgrade(status.target_version).await.map_err(Failure::internal)?;
    }
    Reply::plain(&read_status(ctx).await?)
}

async fn read_status(ctx: &Ctx) -> Result<UpgradeStatus, Failure> {
    let state = ctx.current_state().await?;
    let cluster_version = state.cluster_version();
    let members = ctx.server()?.consensus().members();
    let target_version = members.iter().map(|member| member.address.supported_version()).fold(cluster_version, u32::max);
    let outdated = members.into_iter().filter(|member| member.address.supported_version() < target_version);
    let mut status = UpgradeStatus::default();
    status.cluster_version = cluster_version;
    status.target_version = target_version;
    status.outdated_servers = outdated.map(|member| member.address.name).collect();
    let config = ctx.server()?.config();
    let nodes = state.nodes().filter(|node| !state.is_agent_revoked(node.id.as_str()));
    status.outdated_clients = nodes.filter(|node| is_behind(node, config)).map(|node| node.name.clone()).collect();
    status.outdated_clients.sort();
    status.warnings.extend(ctx.server()?.warning_of_trusted_clients(&state));
    if cluster_version < DATA_SAFETY_SINCE && ctx.server()?.backups().repository().is_some() {
        status.joining_volumes = joining_volumes(ctx, &state);
    }
    if cluster_version < CLOSED_APPS_SINCE {
        status.refused_connections = refused_connections(ctx, &state);
    }
    Ok(status)
}

fn refused_connections(ctx: &Ctx, state: &State) -> Vec<RefusedConnection> {
    let row = |refusal: refusals::Refusal| {
        let mut row = RefusedConnection::default();
        (row.namespace, row.job_id) = refusal.job.map(|job| (job.namespace, job.id)).unwrap_or_default();
        (row.from, row.destination, row.remedy) = (refusal.from.unwrap_or_default(), refusal.destination, refusal.remedy);
        row
    };
    let may_read = |name: &Namespace| name.as_str().is_empty() || ctx.check_capability(name, Capability::ReadJob).is_ok();
    refusals::expected(state).into_iter().map(row).filter(|row| may_read(&row.from) && may_read(&row.namespace)).collect()
}

fn joining_volumes(ctx: &Ctx, state: &State) -> Vec<JoiningVolume> {
    let mut joining = Vec::new();
    for (volume, policy) in state.default_policies() {
        if policy.is_scheduled() && ctx.check_capability(&policy.job.namespace, Capability::HostVolumeRead).is_ok() {
            let mut row = JoiningVolume::default();
            (row.namespace, row.job_id) = (policy.job.namespace.clone(), policy.job.id.clone());
            row.volume = super::volume_backups::views::location(&volume.lasting());
            row.size_bytes =
                state.volume_status(&volume.key()).filter(|status| !status.size_time.is_never()).map(|status| status.size_bytes);
            joining.push(row);
        }
    }
    joining
}

/// Whether the node runs an earlier release than this server.
fn is_behind(node: &Node, server: &ServerConfig) -> bool {
    fn numbers(version: &str) -> Vec<u64> {
        version.split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect()
    }
    // With `client.reported_version`, a node of this very build states an earlier version.
    let is_same_build = node.attributes.get(REVISION_ATTRIBUTE).is_some_and(|revision| revision == server.revision);
    !is_same_build && numbers(node.attributes.get("nomad.version").map_or("", String::as_str)) < numbers(server.version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_behind_if_another_build_has_an_earlier_version() {
        let server = ServerConfig { version: "0.5.0", revision: "own", ..ServerConfig::default() };
        for (version, revision, expected) in [
            ("0.1.0", None, true),
            ("0.4.0", Some("other"), true),
            ("0.1.0", Some("own"), false),
            ("0.5.0", Some("other"), false),
            ("0.10.0", Some("other"), false),
        ] {
            let mut node = Node::default();
            node.attributes.insert("nomad.version".to_owned(), version.to_owned());
            node.attributes.extend(revision.map(|revision| (REVISION_ATTRIBUTE.to_owned(), revision.to_owned())));
            assert_eq!(is_behind(&node, &server), expected, "{version} {revision:?}");
        }
    }
}
