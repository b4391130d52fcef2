//! Derives events by comparing the changed rows before and after an entry.

use super::{Event, Payload, Subject};
use floe_api::types::{AclPolicy, AclToken, NodeDetails};
use floe_model::{Allocation, Deployment, Namespace, Node, ServiceRegistration, acl::Token};
use floe_state::{Change, State};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

/// The events of one entry, in an order that all servers share.
pub(super) fn events(changes: &[Change], before: &State, after: &State) -> Vec<Event> {
    let mut collector = EventCollector { before, after, events: Vec::with_capacity(changes.len()), services: BTreeMap::new() };
    for (row, exists) in after.service_changes_since(before) {
        collector.services.entry((row.namespace.clone(), row.service_name.clone())).or_default().push((row, exists));
    }
    for change in changes.iter().collect::<BTreeSet<_>>() {
        collector.push_namespaced(change);
        collector.push_global(change);
    }
    collector.events
}

struct EventCollector<'s> {
    before: &'s State,
    after: &'s State,
    events: Vec<Event>,
    services: BTreeMap<(Namespace, String), ChangedInstances<'s>>,
}

/// The changed instances of a service, each with whether it still exists.
type ChangedInstances<'s> = Vec<(&'s Arc<ServiceRegistration>, bool)>;

impl<'s> EventCollector<'s> {
    /// Returns the last version of a row, and whether the entry deleted it.
    fn row<T: 's>(&self, find: impl Fn(&'s State) -> Option<&'s Arc<T>>) -> Option<(Arc<T>, bool)> {
        find(self.after).map(|row| (row.clone(), false)).or_else(|| Some((find(self.before)?.clone(), true)))
    }

    /// Appends an event. The first of `keys` is the event's key, and the others are its filter keys.
    fn push(&mut self, (topic, kind): (&'static str, &str), namespace: &Namespace, keys: &[&str], payload: Payload) {
        let (kind, keys) = (kind.to_owned(), keys.iter().map(ToString::to_string).collect());
        self.push_subject(Subject::Other(Box::new(super::Other { topic, kind, namespace: namespace.clone(), keys, payload })));
    }

    fn push_subject(&mut self, subject: Subject) {
        self.events.push(Event { index: self.after.index(), subject, json: OnceLock::new() });
    }

    /// Appends the events for a change to a namespaced object. Garbage collection of allocations, evaluations and deployments produces no
    /// events.
    fn push_namespaced(&mut self, change: &Change) -> Option<()> {
        match change {
            Change::Job(key) => {
                let (job, deleted) = self.row(|state| state.job(key))?;
                let kind = match self.before.job(key) {
                    _ if deleted => "JobDeregistered",
                    Some(old) if job.stop && !old.stop => "JobDeregistered",
                    Some(old) if old.job_modify_index == job.job_modify_index => "AllocationUpdated",
                    _ => "JobRegistered",
                };
                let payload = move || if deleted { json!({"Job": *job, "Deleted": true}) } else { json!({"Job": *job}) };
                self.push(("Job", kind), &key.namespace, &[key.id.as_str()], Box::new(payload));
            }
            Change::Alloc(id) => {
                let alloc = self.after.alloc(id)?;
                let kind = self.before.alloc(id).map_or("PlanResult", |old| alloc_kind(old, alloc));
                self.push_subject(Subject::Alloc(kind, alloc.clone()));
            }
            Change::Eval(id) => {
                let eval = self.after.eval(id)?;
                let keys = [id.as_str(), eval.job_id.as_str(), eval.deployment_id.as_str()];
                self.push(("Evaluation", "EvaluationUpdated"), &eval.namespace, &keys, row_payload("Evaluation", eval));
            }
            Change::Deployment(id) => {
                let new = self.after.deployment(id)?;
                let kind = self.before.deployment(id).map_or("PlanResult", |old| deployment_kind(old, new));
                self.push(("Deployment", kind), &new.namespace, &[id.as_str(), new.job_id.as_str()], row_payload("Deployment", new));
            }
            Change::Service { namespace, name } => self.push_services(namespace, name),
            Change::Problem(id) => {
                let (problem, _) = self.row(|state| state.problem(id))?;
                let kind = match [self.before, self.after].map(|state| state.problem(id).is_some_and(|problem| problem.is_open())) {
                    [false, true] => "ProblemOpened",
                    [true, true] => "ProblemUpdated",
                    [true, false] => "ProblemEnded",
                    [false, false] => return None,
                };
                self.push(
                    ("Problem", kind),
                    &problem.namespace,
                    &[id, &problem.object_id, &problem.kind],
                    row_payload("Problem", &problem),
                );
            }
            Change::HostVolume(id) => {
                let (volume, deleted) = self.row(|state| state.host_volume(id))?;
                let kind = if deleted { "HostVolumeDeleted" } else { "HostVolumeRegistered" };
                self.push(
                    ("HostVolume", kind),
                    &volume.namespace,
                    &[id.as_str(), &volume.name, &volume.plugin_id],
                    row_payload("Volume", &volume),
                );
            }
            // Variables without a namespace are internal.
            Change::Variable(key) if !key.namespace.is_empty() => {
                let (row, deleted) = self.row(|state| state.variable(key))?;
                // Copy the metadata, so that the event log does not keep the items alive.
                let (owned_key, created, modified) =
                    (key.clone(), (row.create_index, row.create_time), (row.modify_index, row.modify_time));
                let payload = move || {
                    json!({"Deleted": deleted, "Metadata": {
                        "Namespace": owned_key.namespace, "Path": owned_key.path,
                        "CreateIndex": created.0, "CreateTime": created.1, "ModifyIndex": modified.0, "ModifyTime": modified.1,
                    }})
                };
                self.push(("Variable", "VariableUpdated"), &key.namespace, &[&key.path], Box::new(payload));
            }
            _ => {}
        }
        Some(())
    }

    fn push_services(&mut self, namespace: &Namespace, name: &str) {
        let mut changed = self.services.remove(&(namespace.clone(), name.to_owned())).unwrap_or_default();
        changed.sort_by_key(|(_, exists)| *exists);
        for (row, exists) in changed {
            let kind = if exists { "ServiceRegistration" } else { "ServiceDeregistration" };
            self.push(("Service", kind), namespace, &[&row.id, row.job_id.as_str(), name], row_payload("Service", row));
        }
    }

    fn push_global(&mut self, change: &Change) -> Option<()> {
        match change {
            Change::Node(id) => {
                let (node, deleted) = self.row(|state| state.node(id))?;
                let kind = self.before.node(id).map_or("NodeRegistration", |old| node_kind(old, &node));
                let kind = if deleted { "NodeDeregistration" } else { kind };
                self.push(
                    ("Node", kind),
                    &Namespace::default(),
                    &[id.as_str()],
                    Box::new(move || json!({"Node": NodeDetails((*node).clone())})),
                );
            }
            Change::NodePool(name) => {
                let find = |state: &State| state.node_pools().remove(name.as_str());
                let new = find(self.after);
                let (deleted, pool) = (new.is_none(), new.or_else(|| find(self.before))?);
                self.push_upsert_or_delete("NodePool", deleted, &[name], row_payload("NodePool", &pool));
            }
            Change::Policy(name) => {
                let (policy, deleted) = self.row(|state| state.policy(name))?;
                self.push_upsert_or_delete(
                    "ACLPolicy",
                    deleted,
                    &[name],
                    Box::new(move || json!({"ACLPolicy": AclPolicy::from(&*policy)})),
                );
            }
            Change::Token(accessor) => {
                let (token, deleted) = self.row(|state| state.token(accessor))?;
                let token = Arc::new(to_api_token(self.after, &token));
                self.push_upsert_or_delete("ACLToken", deleted, &[accessor], row_payload("ACLToken", &token));
            }
            Change::Role(id) => {
                let (role, deleted) = self.row(|state| state.role(id))?;
                self.push_upsert_or_delete("ACLRole", deleted, &[id, &role.name], row_payload("ACLRole", &role));
            }
            Change::AuthMethod(name) => {
                let (method, deleted) = self.row(|state| state.auth_method(name))?;
                self.push_upsert_or_delete("ACLAuthMethod", deleted, &[name], row_payload("AuthMethod", &method));
            }
            Change::BindingRule(id) => {
                let (rule, deleted) = self.row(|state| state.binding_rule(id))?;
                self.push_upsert_or_delete("ACLBindingRule", deleted, &[id, &rule.auth_method], row_payload("ACLBindingRule", &rule));
            }
            _ => {}
        }
        Some(())
    }

    fn push_upsert_or_delete(&mut self, topic: &'static str, deleted: bool, keys: &[&str], payload: Payload) {
        let kind = format!("{topic}{}", if deleted { "Deleted" } else { "Upserted" });
        self.push((topic, &kind), &Namespace::default(), keys, payload);
    }
}

fn row_payload<T: serde::Serialize + Send + Sync + 'static>(name: &'static str, row: &Arc<T>) -> Payload {
    let row = row.clone();
    Box::new(move || json!({name: *row}))
}

fn alloc_kind(old: &Allocation, new: &Allocation) -> &'static str {
    if old.desired_status != new.desired_status || old.eval_id != new.eval_id {
        "PlanResult"
    } else if old.desired_transition != new.desired_transition {
        "AllocationUpdateDesiredStatus"
    } else {
        "AllocationUpdated"
    }
}

fn deployment_kind(old: &Deployment, new: &Deployment) -> &'static str {
    let groups = || old.task_groups.values().zip(new.task_groups.values());
    if groups().any(|(old, new)| new.promoted && !old.promoted) {
        "DeploymentPromotion"
    } else if old.status == new.status
        && groups().any(|(old, new)| (old.healthy_allocs, old.unhealthy_allocs) != (new.healthy_allocs, new.unhealthy_allocs))
    {
        "DeploymentAllocHealth"
    } else {
        "DeploymentStatusUpdate"
    }
}

fn node_kind(old: &Node, new: &Node) -> &'static str {
    if old.drain_strategy != new.drain_strategy {
        "NodeDrain"
    } else if old.scheduling_eligibility != new.scheduling_eligibility {
        "NodeEligibility"
    } else if old.status != new.status || old.events != new.events {
        "NodeStreamEvent"
    } else {
        "NodeRegistration"
    }
}

/// Converts a token to its API form, with the names of its roles. Deleted roles are left out.
pub(crate) fn to_api_token(state: &State, token: &Token) -> AclToken {
    let roles = token.roles.iter().filter_map(|id| state.role(id)).map(|role| serde_json::json!({"ID": role.id, "Name": role.name}));
    AclToken { roles: roles.collect(), ..AclToken::from(token) }
}
