//! Serves the values that task templates read, to the node that runs the tasks.
//!
//! A node gets values only for its own non-terminal allocations: the variables that the task may read, and all services in its namespace.
//! Like a blocking query, a call waits until there is a value that the node does not have.

use super::{
    Failure, Members, REMOVED, decode, encode,
    nodes::speaks_for,
    unavailable,
    variables::{TaskView, key_of},
};
use crate::{
    Server,
    http::{self, AccessControl},
};
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{
    AskValues, MAX_WAIT_MS, MAX_WANTS, SERVICE, SERVICES, ServiceTags, VARIABLE, VARIABLES, Value, Values, VariableValue, Want,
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
const ANSWER_BYTES: usize = 3 << 20;
/// The version of a value that does not exist.
const ABSENT: u64 = 1;

pub(super) async fn ask(
    Shared(members): Shared<Members>,
    Extension(caller): Extension<Caller>,
    Extension(access): Extension<AccessControl>,
    body: Bytes,
) -> Result<Response, Failure> {
    let asked: AskValues = decode(&body)?;
    speaks_for(&caller, &asked.node_id)?;
    if asked.wants.len() > MAX_WANTS {
        let words = format!("a node requested {} values at once; the limit is {MAX_WANTS}", asked.wants.len());
        return Err((StatusCode::BAD_REQUEST, words));
    }
    Ok(encode(&wait(&members.server, &access, &asked).await?)?.into_response())
}

async fn wait(server: &Server, access: &AccessControl, asked: &AskValues) -> Result<Values, Failure> {
    let deadline = Instant::now() + Duration::from_millis(asked.wait_ms.min(MAX_WAIT_MS));
    let mut changes = server.consensus().subscribe(vec![Topic::Index]);
    let mut looked_at = None;
    loop {
        let view = server.view();
        if server.consensus().status().is_removed || view.is_agent_refused(asked.node_id.as_str()) {
            return Err(unavailable(REMOVED));
        }
        let is_over = Instant::now() >= deadline;
        if view.index() < asked.index {
            if is_over {
                return Err(unavailable(format!("this server is at index {}, but {} was requested", view.index(), asked.index)));
            }
        } else {
            changes.follow(topics(&view, asked));
            let standing = (view.table_index(Table::Variables), view.table_index(Table::Services), view.restored().index);
            let standing = (standing, view.table_index(Table::AclPolicies));
            let values = if looked_at == Some(standing) { Vec::new() } else { news(server, access, &view, asked).await };
            looked_at = Some(standing);
            if is_over || !values.is_empty() {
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

/// The parts of the state that the response depends on.
fn topics(view: &State, asked: &AskValues) -> Vec<Topic> {
    let mut topics = BTreeSet::from([Topic::AllocsOf(asked.node_id.clone())]);
    for want in &asked.wants {
        let Some(alloc) = view.alloc(&want.alloc) else { continue };
        let (namespace, name) = (alloc.namespace.clone(), want.name.clone());
        match want.kind.as_str() {
            VARIABLE => topics.extend([Topic::Row(Change::Variable(key_of(alloc, &name))), Topic::Table(Table::AclPolicies)]),
            VARIABLES => topics.extend([Topic::Table(Table::Variables), Topic::Table(Table::AclPolicies)]),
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
async fn news(server: &Server, access: &AccessControl, view: &State, asked: &AskValues) -> Vec<Value> {
    let (mut values, mut bytes) = (Vec::new(), 0);
    for (place, want) in (0..).zip(&asked.wants) {
        let found = Finding::of(view, access, &asked.node_id, want);
        if found.version() == want.known {
            continue;
        }
        let value = Value { want: place, ..found.value(server).await };
        bytes += rmp_serde::to_vec_named(&value).map_or(0, |encoded| encoded.len());
        values.push(value);
        if bytes > ANSWER_BYTES {
            break;
        }
    }
    values
}

/// The result of looking up one requested value.
enum Finding<'a> {
    Trouble(String),
    Denied(String),
    Absent,
    Variables(BTreeMap<String, VariableValue>),
    /// The variable, and the index of the last restore, which may have brought back an older one.
    Variable(&'a floe_model::Variable, u64),
    Service(Vec<ServiceRegistration>),
    Services(Vec<ServiceTags>),
}

impl<'a> Finding<'a> {
    fn of(view: &'a State, access: &AccessControl, node: &NodeId, want: &Want) -> Finding<'a> {
        let alloc = match placed(view, node, want) {
            Ok(alloc) => alloc,
            Err(why) => return Finding::Trouble(why),
        };
        let variables = || TaskView::new(view, access, Workload::of(alloc, &want.task));
        match want.kind.as_str() {
            VARIABLE => match variables().read(&key_of(alloc, &want.name)) {
                Ok(row) => row.map_or(Finding::Absent, |row| Finding::Variable(row, view.restored().index)),
                Err(why) => Finding::Denied(why),
            },
            VARIABLES => Finding::Variables(variables().list(&key_of(alloc, &want.name))),
            SERVICE => Finding::Service(view.resolve_service(&alloc.namespace, &want.name).iter().map(|s| (**s).clone()).collect()),
            SERVICES => {
                let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
                for service in view.services().filter(|s| s.namespace == alloc.namespace) {
                    names.entry(&service.service_name).or_default().extend(service.tags.iter().map(String::as_str));
                }
                let one = |(name, tags): (&str, BTreeSet<&str>)| ServiceTags {
                    name: name.to_owned(),
                    tags: tags.into_iter().map(str::to_owned).collect(),
                };
                Finding::Services(names.into_iter().map(one).collect())
            }
            other => Finding::Trouble(format!("not supported yet: {other:?} for templates; upgrade the servers")),
        }
    }

    /// The version that the node echoes once it has this value. It is opaque, so builds need not compute it alike.
    fn version(&self) -> u64 {
        match self {
            // Hashes the message, which may change without a state change.
            Finding::Trouble(why) => digest(&("trouble", why)),
            Finding::Denied(why) => digest(&("denied", why)),
            Finding::Absent => ABSENT,
            Finding::Variables(listed) => digest(&rmp_serde::to_vec(listed).unwrap_or_default()),
            Finding::Variable(row, restored) => digest(&("variable", row.create_index, row.modify_index, restored)),
            Finding::Service(instances) => digest(&rmp_serde::to_vec(instances).unwrap_or_default()),
            Finding::Services(names) => digest(&rmp_serde::to_vec(names).unwrap_or_default()),
        }
    }

    async fn value(self, server: &Server) -> Value {
        let value = Value { version: self.version(), ..Value::default() };
        match self {
            Finding::Trouble(trouble) => Value { trouble, ..value },
            Finding::Denied(trouble) => Value { trouble, denied: true, ..value },
            Finding::Absent => value,
            Finding::Variables(listed) => fits(Value { variables: Some(listed), ..value }),
            Finding::Service(instances) => fits(Value { service: Some(instances), ..value }),
            Finding::Services(names) => fits(Value { services: Some(names), ..value }),
            Finding::Variable(row, _) => match http::items_of(server, row).await {
                Ok(items) => {
                    let (namespace, create_index, modify_index) = (row.key.namespace.clone(), row.create_index, row.modify_index);
                    Value { variable: Some(VariableValue { namespace, create_index, modify_index, items }), ..value }
                }
                Err(trouble) => Value { trouble, ..value },
            },
        }
    }
}

/// Replaces a value that is too large for a frame with an error, so that it does not block the others.
fn fits(value: Value) -> Value {
    let bytes = rmp_serde::to_vec_named(&value).map_or(usize::MAX, |encoded| encoded.len());
    if bytes <= ANSWER_BYTES {
        return value;
    }
    let trouble = format!("the list that the template reads has {bytes} bytes; the limit is {ANSWER_BYTES}");
    Value { trouble, version: value.version, ..Value::default() }
}

/// Returns the requested allocation, if it runs on the node and has the task.
fn placed<'a>(view: &'a State, node: &NodeId, want: &Want) -> Result<&'a Allocation, String> {
    let alloc = view.alloc(&want.alloc).filter(|a| a.node_id == *node && !a.client_status.is_terminal());
    let alloc =
        alloc.ok_or_else(|| format!("allocation {:?} does not run on this node, as far as this server knows", want.alloc.as_str()))?;
    let group = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group));
    match group.and_then(|g| g.task(&want.task)) {
        Some(_) => Ok(alloc),
        None => Err(format!("allocation {:?} has no task {:?}", want.alloc.as_str(), want.task)),
    }
}

fn digest(what: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    // Avoid the reserved versions: zero (unknown) and `ABSENT`.
    hasher.finish().max(ABSENT + 1)
}
