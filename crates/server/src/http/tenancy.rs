//! Namespaces and node pools.

use super::{
    Ctx,
    page::{Key, Order, Row},
    reply::{Failure, Reply},
    shared_objects::listed,
};
use floe_api::types::{JobListStub, NodeListStub};
use floe_model::{
    Job, Namespace, Node,
    acl::{Area, Capability, Level, PoolCapability},
    ids::ALL_NODE_POOL,
    tenancy::{NamespaceSpec, NodePool, decode},
};
use floe_state::{Command, State, Table, replication::Kind, tenancy::TenancyChange};
use std::sync::Arc;

/// The tables that node pools are derived from. Includes nodes, because a node creates its pool implicitly by naming it.
const POOL_TABLES: &[Table] = &[Table::NodePools, Table::Nodes];

impl Row for Arc<NamespaceSpec> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: self.name.as_str() }
    }
}

impl Row for Arc<NodePool> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: &self.name }
    }
}

async fn write(ctx: &Ctx, change: TenancyChange) -> Result<Reply, Failure> {
    let (index, _) = ctx.write(Command::Tenancy(Box::new(change))).await?;
    Reply::written(&serde_json::json!({}), index)
}

/// The name in the path or the body, which must agree.
fn name_of(path: String, body: &str) -> Result<String, Failure> {
    if path.is_empty() {
        return Ok(body.to_owned());
    }
    if body.is_empty() || body == path { Ok(path) } else { Err(Failure::bad(format!("Name does not match {path:?} in the path"))) }
}

fn sees_namespace(ctx: &Ctx, name: &Namespace) -> bool {
    ctx.principal.has_permission(|permissions| permissions.sees_namespace(name.as_str()))
}

pub(super) async fn namespaces(ctx: &Ctx) -> Result<Reply, Failure> {
    let rows =
        |state: &State| Ok(state.namespaces().filter(|n| ctx.matches_prefix(n.name.as_str()) && sees_namespace(ctx, &n.name)).collect());
    ctx.list(&[Table::Namespaces], Order::Id, rows, |state, row: &Arc<NamespaceSpec>| {
        listed(state, Kind::Namespace, row.name.as_str(), row.clone())
    })
    .await
}

pub(super) async fn namespace(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let name = Namespace::from(name);
    if !sees_namespace(ctx, &name) {
        return Err(ctx.principal.denied(&format!("a capability in namespace {name:?}")));
    }
    ctx.read_across(&[Table::Namespaces], "Namespace", |state| state.namespace(&name).map(|n| (n.modify_index, n))).await
}

pub(super) async fn put_namespace(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let mut namespace: NamespaceSpec = decode(&ctx.body).map_err(Failure::bad)?;
    namespace.name = name_of(name, namespace.name.as_str())?.into();
    namespace.check().map_err(Failure::bad)?;
    write(ctx, TenancyChange::PutNamespace(namespace)).await
}

pub(super) async fn delete_namespace(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    write(ctx, TenancyChange::DeleteNamespace(name.into())).await
}

fn check_pool(ctx: &Ctx, name: &str, capability: PoolCapability) -> Result<(), Failure> {
    if ctx.principal.has_permission(|permissions| permissions.allows_pool(name, capability)) {
        Ok(())
    } else {
        Err(ctx.principal.denied(&format!("{capability} on node pool {name:?}")))
    }
}

fn find_pool(state: &State, name: &str) -> Result<Arc<NodePool>, Failure> {
    state.node_pools().get(name).cloned().ok_or_else(|| Failure::not_found("node pool"))
}

pub(super) async fn pools(ctx: &Ctx) -> Result<Reply, Failure> {
    let is_visible = |pool: &Arc<NodePool>| ctx.matches_prefix(&pool.name) && check_pool(ctx, &pool.name, PoolCapability::Read).is_ok();
    let rows = |state: &State| Ok(state.node_pools().into_values().filter(is_visible).collect());
    ctx.list(POOL_TABLES, Order::Id, rows, |state, pool: &Arc<NodePool>| listed(state, Kind::NodePool, &pool.name, pool.clone())).await
}

pub(super) async fn pool(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    check_pool(ctx, &name, PoolCapability::Read)?;
    let index = |state: &State| state.table_index(Table::NodePools).max(state.table_index(Table::Nodes));
    ctx.read_across(POOL_TABLES, "node pool", |state| Some((index(state), find_pool(state, &name).ok()?))).await
}

pub(super) async fn put_pool(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let mut pool: NodePool = decode(&ctx.body).map_err(Failure::bad)?;
    pool.name = name_of(name, &pool.name)?;
    check_pool(ctx, &pool.name, PoolCapability::Write)?;
    pool.check().map_err(Failure::bad)?;
    write(ctx, TenancyChange::PutNodePool(pool)).await
}

pub(super) async fn delete_pool(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    check_pool(ctx, &name, PoolCapability::Delete)?;
    write(ctx, TenancyChange::DeleteNodePool(name)).await
}

pub(super) async fn pool_nodes(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    if !ctx.principal.has_permission(|permissions| permissions.allows_area(Area::Node, Level::Read)) {
        return Err(ctx.principal.denied("node:read"));
    }
    check_pool(ctx, &name, PoolCapability::Read)?;
    let rows = |state: &State| {
        find_pool(state, &name)?;
        Ok(state.nodes().filter(|node| name == ALL_NODE_POOL || node.node_pool == name).cloned().collect())
    };
    ctx.list(POOL_TABLES, Order::Id, rows, |_, node: &Arc<Node>| NodeListStub::from(&**node)).await
}

pub(super) async fn pool_jobs(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    check_pool(ctx, &name, PoolCapability::Read)?;
    let is_visible =
        |job: &Job| ctx.matches_namespace(&job.namespace) && ctx.check_capability(&job.namespace, Capability::ListJobs).is_ok();
    let rows = |state: &State| {
        find_pool(state, &name)?;
        Ok(state.jobs().filter(|job| job.node_pool == name && is_visible(job)).cloned().collect())
    };
    ctx.list(&[Table::Jobs, Table::Allocs], Order::Id, rows, |state, job: &Arc<Job>| {
        JobListStub::new(job, state.job_summary(&Job::key(job)))
    })
    .await
}
