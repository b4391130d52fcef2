//! Serves the values that task templates read, to the node that runs the tasks.
//!
//! A node gets values only for its own non-terminal allocations: the variables that the task may read, and all services in its namespace.
//! Like a blocking query, a call waits until there is a value that the node does not have.

use super::{
    Failure, REMOVED, RpcCtx, decode, encode,
    nodes::authorize_node,
    unavailable,
    variables::{TaskView, key_of},
};
use crate::{
    core::{Server, agent_services, variables::read_items},
    http::AccessControl,
};
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{
    AskValues, MAX_WAIT_MS, MAX_WANTS, SERVICE, SERVICES, ServiceTags, VARIABLE, VARIABLE_TREE, VARIABLES, Value, Values, VariableValue,
    Want,
};
use floe_model::{Allocation, NodeId, ServiceRegistration, acl::Workload};
use floe_rpc::Caller;
use floe_state::{Change, State, Table, Topic};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};
use tokio::time::Instant;

/// Size limit of one response; the remaining values follow in the next. The last value may exceed the limit by up to the same amount.
const MAX_RESPONSE_BYTES: usize = 3 << 20;
/// The service name under which the template function `nodes` requests all nodes.
const NODES: &str = "_nodes";
/// The version of a value that does not exist.
const ABSENT: u64 = 1;

pub(super) async fn handle(
    Shared(ctx): Shared<RpcCtx>,
    Extension(caller): Extension<Caller>,
    Extension(access): Extension<AccessControl>,
    body: Bytes,
) -> Result<Response, Failure> {
    let request: AskValues = decode(&body)?;
    authorize_node(&caller, &request.node_id)?;
    if request.wants.len() > MAX_WANTS {
        let message = format!("a node requested {} values at once; the limit is {MAX_WANTS}", request.wants.len());
        return Err((StatusCode::BAD_REQUEST, message));
    }
    Ok(encode(&wait(&ctx.server, &access, &request).await?)?.into_response())
}

async fn wait(server: &Server, access: &AccessControl, request: &AskValues) -> Result<Values, Failure> {
    let deadline = Instant::now() + Duration::from_millis(request.wait_ms.min(MAX_WAIT_MS));
    let mut changes = server.consensus().subscribe(vec![Topic::Index]);
    let mut last_seen = None;
    loop {
        let view = server.view();
        if server.consensus().status().is_removed || view.is_agent_revoked(request.node_id.as_str()) {
            return Err(unavailable(REMOVED));
        }
        let timed_out = Instant::now() >= deadline;
        if view.index() < request.index {
            if timed_out {
                return Err(unavailable(format!("this server is at index {}, but {} was requested", view.index(), request.index)));
            }
        } else {
            changes.set_topics(topics(&view, request));
            let indexes = (view.table_index(Table::Variables), view.table_index(Table::Services), view.restored().index);
            let lists_agents = request.wants.iter().any(is_for_agents);
            let indexes = (indexes, view.table_index(Table::AclPolicies), lists_agents.then(|| view.table_index(Table::Nodes)));
            let values = if last_seen == Some(indexes) { Vec::new() } else { changed_values(server, access, &view, request).await };
            last_seen = Some(indexes);
            if timed_out || !values.is_empty() {
                return Ok(Values { index: view.index(), values });
            }
        }
        tokio::select! {
            changed = changes.changed() => changed.map_err(|_| unavailable("this server is stopping"))?,
            () = tokio::time::sleep_until(deadline) => {}
            () = server.stopping().cancelled() => return Err(unavailable("this server is stopping")),
        }
    }
}

fn is_for_agents(want: &Want) -> bool {
    want.kind == SERVICE && (want.name == NODES || agent_services::NAMES.contains(&want.name.as_str()))
}

/// The parts of the state that the response depends on.
fn topics(view: &State, request: &AskValues) -> Vec<Topic> {
    let mut topics = BTreeSet::from([Topic::AllocsOf(request.node_id.clone())]);
    for want in &request.wants {
        let Some(alloc) = view.alloc(&want.alloc) else { continue };
        let (namespace, name) = (alloc.namespace.clone(), want.name.clone());
        topics.extend(is_for_agents(want).then_some(Topic::Table(Table::Nodes)));
        match want.kind.as_str() {
            VARIABLE => topics.extend([Topic::Row(Change::Variable(key_of(alloc, &name))), Topic::Table(Table::AclPolicies)]),
            VARIABLES | VARIABLE_TREE => topics.extend([Topic::Table(Table::Variables), Topic::Table(Table::AclPolicies)]),
            SERVICE => topics.extend(
                floe_model::service_name::aliases(&want.name)
                    .chain([name])
                    .map(|name| Topic::Row(Change::Service { namespace: namespace.clone(), name })),
            ),
            SERVICES => topics.extend([Topic::Table(Table::Services)]),
            _ => topics.extend([Topic::Table(Table::Variables), Topic::Table(Table::Services)]),
        }
    }
    topics.into_iter().collect()
}

/// Returns the values that have changed for the node, up to the response size limit.
async fn changed_values(server: &Server, access: &AccessControl, view: &State, request: &AskValues) -> Vec<Value> {
    let (mut values, mut bytes) = (Vec::new(), 0);
    for (position, want) in (0..).zip(&request.wants) {
        let found = Lookup::new(server, view, access, &request.node_id, want);
        if found.version() == want.known {
            continue;
        }
        let value = Value { want: position, ..found.value(server).await };
        bytes += floe_model::msgpack::to_vec(&value).map_or(0, |encoded| encoded.len());
        values.push(value);
        if bytes > MAX_RESPONSE_BYTES {
            break;
        }
    }
    values
}

/// The result of looking up one requested value.
enum Lookup<'a> {
    Error(String),
    Denied(String),
    Absent,
    Variables(BTreeMap<String, VariableValue>),
    /// The variable, and the index of the last snapshot restore, which may have brought back an older value.
    Variable(&'a floe_model::Variable, u64),
    /// Like `Variable`, for all that have a prefix.
    Tree(Vec<&'a floe_model::Variable>, u64),
    Service(Vec<ServiceRegistration>),
    Services(Vec<ServiceTags>),
}

impl<'a> Lookup<'a> {
    fn new(server: &Server, view: &'a State, access: &AccessControl, node: &NodeId, want: &Want) -> Lookup<'a> {
        let alloc = match local_alloc(view, node, want) {
            Ok(alloc) => alloc,
            Err(reason) => return Lookup::Error(reason),
        };
        let variables = || TaskView::new(view, access, Workload::of(alloc, &want.task));
        match want.kind.as_str() {
            VARIABLE => match variables().read(&key_of(alloc, &want.name)) {
                Ok(row) => row.map_or(Lookup::Absent, |row| Lookup::Variable(row, view.restored().index)),
                Err(reason) => Lookup::Denied(reason),
            },
            VARIABLES => Lookup::Variables(variables().list(&key_of(alloc, &want.name))),
            VARIABLE_TREE => Lookup::Tree(variables().readable(&key_of(alloc, &want.name)), view.restored().index),
            SERVICE if want.name == NODES => Lookup::Service(agent_services::instances(server, view, "nomad-client")),
            SERVICE => match view.resolve_service(&alloc.namespace, &want.name).as_slice() {
                [] => Lookup::Service(agent_services::for_templates(server, view, node, &want.name)),
                registered => Lookup::Service(registered.iter().map(|s| (**s).clone()).collect()),
            },
            SERVICES => {
                let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
                for service in view.services().filter(|s| s.namespace == alloc.namespace) {
                    names.entry(&service.service_name).or_default().extend(service.tags.iter().map(String::as_str));
                }
                let to_tags = |(name, tags): (&str, BTreeSet<&str>)| ServiceTags {
                    name: name.to_owned(),
                    tags: tags.into_iter().map(str::to_owned).collect(),
                };
                Lookup::Services(names.into_iter().map(to_tags).collect())
            }
            other => Lookup::Error(format!("not supported yet: {other:?} for templates; upgrade the servers")),
        }
    }

    /// An opaque version, which the node sends back once it has this value. Different builds need not compute the same one.
    fn version(&self) -> u64 {
        match self {
            // Hashes the message, which may change without a state change.
            Lookup::Error(reason) => digest(&("trouble", reason)),
            Lookup::Denied(reason) => digest(&("denied", reason)),
            Lookup::Absent => ABSENT,
            Lookup::Variables(listed) => digest(&rmp_serde::to_vec(listed).unwrap_or_default()),
            Lookup::Variable(row, restored) => digest(&("variable", row.create_index, row.modify_index, restored)),
            Lookup::Tree(rows, restored) => {
                digest(&("tree", rows.iter().map(|row| (&row.key.path, row.modify_index)).collect::<Vec<_>>(), restored))
            }
            Lookup::Service(instances) => digest(&rmp_serde::to_vec(instances).unwrap_or_default()),
            Lookup::Services(names) => digest(&rmp_serde::to_vec(names).unwrap_or_default()),
        }
    }

    async fn value(self, server: &Server) -> Value {
        let value = Value { version: self.version(), ..Value::default() };
        match self {
            Lookup::Error(message) => Value { trouble: message, ..value },
            Lookup::Denied(message) => Value { trouble: message, denied: true, ..value },
            Lookup::Absent => value,
            Lookup::Variables(listed) => limit_size(Value { variables: Some(listed), ..value }),
            Lookup::Service(instances) => limit_size(Value { service: Some(instances), ..value }),
            Lookup::Services(names) => limit_size(Value { services: Some(names), ..value }),
            Lookup::Variable(row, _) => match decrypt(server, row).await {
                Ok(variable) => Value { variable: Some(variable), ..value },
                Err(message) => Value { trouble: message, ..value },
            },
            Lookup::Tree(rows, _) => match decrypt_all(server, &rows).await {
                Ok(variables) => limit_size(Value { variables: Some(variables), ..value }),
                Err(message) => Value { trouble: message, ..value },
            },
        }
    }
}

async fn decrypt(server: &Server, row: &floe_model::Variable) -> Result<VariableValue, String> {
    let items = read_items(server, row).await?;
    Ok(VariableValue { namespace: row.key.namespace.clone(), create_index: row.create_index, modify_index: row.modify_index, items })
}

/// Decrypts the variables, but no more than fit into a response.
async fn decrypt_all(server: &Server, rows: &[&floe_model::Variable]) -> Result<BTreeMap<String, VariableValue>, String> {
    let (mut all, mut bytes) = (BTreeMap::new(), 0);
    for row in rows {
        let variable = decrypt(server, row).await?;
        bytes += row.key.path.len() + variable.items.values().map(String::len).sum::<usize>();
        if bytes > MAX_RESPONSE_BYTES {
            return Err(format!("the keys that the template lists have more than {MAX_RESPONSE_BYTES} bytes; list a longer prefix"));
        }
        all.insert(row.key.path.clone(), variable);
    }
    Ok(all)
}

/// Replaces a value that is too large for a frame with an error, so that it does not block the others.
fn limit_size(value: Value) -> Value {
    let bytes = floe_model::msgpack::to_vec(&value).map_or(usize::MAX, |encoded| encoded.len());
    if bytes <= MAX_RESPONSE_BYTES {
        return value;
    }
    let message = format!("the list that the template reads has {bytes} bytes; the limit is {MAX_RESPONSE_BYTES}");
    Value { trouble: message, version: value.version, ..Value::default() }
}

/// Returns the requested allocation, if it runs on the node and has the task.
fn local_alloc<'a>(view: &'a State, node: &NodeId, want: &Want) -> Result<&'a Allocation, String> {
    let alloc = view.alloc(&want.alloc).filter(|a| a.node_id == *node && !a.client_status.is_terminal());
    let alloc =
        alloc.ok_or_else(|| format!("allocation {:?} does not run on this node, as far as this server knows", want.alloc.as_str()))?;
    let group = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group));
    match group.and_then(|g| g.task(&want.task)) {
        Some(_) => Ok(alloc),
        None => Err(format!("allocation {:?} has no task {:?}", want.alloc.as_str(), want.task)),
    }
}

fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    // Avoid the reserved versions: zero (unknown) and `ABSENT`.
    hasher.finish().max(ABSENT + 1)
}
