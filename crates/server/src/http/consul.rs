//! The built-in catalog in the format of Consul's API, for Traefik, Prometheus and other readers.

use super::{
    Ctx,
    nulls::Nulls,
    reply::{Failure, Format, Meta, Reply},
};
use crate::core::agent_services;
use axum::http::Uri;
use floe_api::{
    INDEX_HEADER, KNOWN_LEADER_HEADER, LAST_CONTACT_HEADER, Route,
    types::consul::{ConsulCatalogEntry, ConsulCheck, ConsulHealthEntry, ConsulServices},
};
use floe_model::{ServiceRegistration, service::CheckStatus, service_name};
use floe_state::{Change, State, Table, Topic};
use serde::Serialize;
use std::{borrow::Cow, sync::Arc};

/// The header in which Consul clients send their token.
pub(super) const TOKEN_HEADER: &str = "x-consul-token";

/// Consul's default datacenter name. It is unrelated to the datacenters of nodes.
const DEFAULT_DATACENTER: &str = "dc1";

/// Consul query parameters that are rejected, because they would change the result or carry a token.
const UNSUPPORTED: [&str; 6] = ["node-meta", "near", "peer", "partition", "sameness-group", "token"];

/// Whether the route reads the catalog in Consul's format.
pub(super) fn is_catalog_route(route: &Route) -> bool {
    matches!(route, Route::ConsulServices | Route::ConsulCatalogService(_) | Route::ConsulHealthService(_) | Route::ConsulHealthState)
}

/// Returns a request's query string. On Consul routes, renames `ns` to `namespace`, so that access control sees it.
pub(super) fn query(uri: &Uri) -> Cow<'_, str> {
    let query = uri.query().unwrap_or_default();
    if !["/v1/catalog/", "/v1/health/"].iter().any(|prefix| uri.path().starts_with(prefix)) {
        return query.into();
    }
    let rename = |pair: &str| pair.strip_prefix("ns=").map_or_else(|| pair.to_owned(), |value| format!("namespace={value}"));
    query.split('&').map(rename).collect::<Vec<_>>().join("&").into()
}

pub(super) async fn services(ctx: &Ctx) -> Result<Reply, Failure> {
    let (instances, meta) = instances(ctx, None).await?;
    let mut services = ConsulServices::new();
    for instance in instances {
        services.entry(instance.service_name.clone()).or_default().extend(instance.tags.iter().cloned());
    }
    for tags in services.values_mut() {
        tags.sort();
        tags.dedup();
    }
    reply(ctx, &services, meta)
}

pub(super) async fn catalog(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let (instances, meta) = instances(ctx, Some(&name)).await?;
    reply(ctx, &instances.iter().map(|instance| ConsulCatalogEntry::from(&**instance)).collect::<Vec<_>>(), meta)
}

pub(super) async fn health(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let only_passing = ctx.query.flag("passing").map_err(Failure::bad)?;
    let (instances, meta) = instances(ctx, Some(&name)).await?;
    let selected = instances.iter().filter(|instance| !only_passing || instance.health() == CheckStatus::Passing);
    reply(ctx, &selected.map(|instance| ConsulHealthEntry::from(&**instance)).collect::<Vec<_>>(), meta)
}

pub(super) async fn checks(ctx: &Ctx) -> Result<Reply, Failure> {
    let (instances, meta) = instances(ctx, None).await?;
    reply(ctx, &instances.iter().map(|instance| ConsulCheck::from(&**instance)).collect::<Vec<_>>(), meta)
}

/// Returns the instances of one service or of all, filtered by the query and the caller's permissions.
async fn instances(ctx: &Ctx, name: Option<&str>) -> Result<(Vec<Arc<ServiceRegistration>>, Meta), Failure> {
    if let Some(parameter) = UNSUPPORTED.iter().find(|parameter| ctx.query.get(parameter).is_some_and(|value| !value.is_empty())) {
        return Err(Failure::bad(format!("not supported yet: query parameter {parameter}")));
    }
    let namespace = ctx.query.namespace();
    let single = name.filter(|_| namespace != "*");
    let row = |name| Topic::Row(Change::Service { namespace: namespace.clone(), name });
    let mut topics: Vec<Topic> = match single {
        Some(name) => service_name::aliases(name).chain([name.to_owned()]).map(row).collect(),
        None => vec![Topic::Table(Table::Services)],
    };
    // Lists have the agents only on request, so that an upgrade gives a proxy or scraper no new targets.
    let lists_agents = ctx.query.flag("agents").map_err(Failure::bad)?;
    let agents: Vec<&str> = agent_services::NAMES.into_iter().filter(|agent| name.map_or(lists_agents, |name| name == *agent)).collect();
    let agent_table = if agents.is_empty() { Table::Services } else { Table::Nodes };
    topics.extend((!agents.is_empty()).then_some(Topic::Table(Table::Nodes)));
    let index = |state: &State| state.table_index(Table::Services).max(state.table_index(agent_table));
    let (state, meta) = ctx.state_after(topics, index).await?;
    let mut found = match single {
        Some(name) => state.resolve_service(&namespace, name),
        None => state.services().filter(|instance| name.is_none_or(|name| instance.service_name == name)).cloned().collect(),
    };
    found.retain(|instance| ctx.selects_namespace(&instance.namespace));
    for agent in agents {
        if !found.iter().any(|instance| instance.service_name == agent) {
            found.extend(agent_services::instances(ctx.server()?, &state, agent).into_iter().map(Arc::new));
        }
    }
    let datacenter = datacenter(&state, ctx.query.get("dc"))?;
    found.retain(|instance| {
        let has_tags = ctx.query.all("tag").all(|tag| tag.is_empty() || instance.tags.iter().any(|own| own == tag));
        has_tags && datacenter.is_none_or(|name| instance.datacenter == name)
    });
    Ok((found, meta))
}

/// The datacenter that a query selects; `None` for the whole cluster. As in Consul, an unknown one is an error rather than empty.
fn datacenter<'a>(state: &State, requested: Option<&'a str>) -> Result<Option<&'a str>, Failure> {
    match requested {
        None | Some("") => Ok(None),
        Some(name) if state.nodes().any(|node| node.datacenter == name) => Ok(Some(name)),
        Some(DEFAULT_DATACENTER) => Ok(None),
        // Consul clients match on this text.
        Some(name) => Err(Failure::internal(format!("No path to datacenter: no node is in {name:?}"))),
    }
}

/// Builds the response, and repeats the index headers under Consul's names, which Consul clients require.
fn reply(ctx: &Ctx, value: &impl Serialize, meta: Meta) -> Result<Reply, Failure> {
    let format = Format { nulls: Nulls::None, is_pretty: ctx.query.flag("pretty").map_err(Failure::bad)? };
    let mut response = Reply::read(value, meta)?.into_response(format);
    let headers = response.headers_mut();
    for (name, consul_name) in
        [(INDEX_HEADER, "x-consul-index"), (KNOWN_LEADER_HEADER, "x-consul-knownleader"), (LAST_CONTACT_HEADER, "x-consul-lastcontact")]
    {
        if let Some(value) = headers.get(name).cloned() {
            headers.insert(consul_name, value);
        }
    }
    Ok(Reply::Raw(response))
}
