//! The consul-template functions `node`, `nodes` and `datacenters`, which list the cluster's nodes.

use crate::{
    lookup::{env_var, expect_args, expect_args_between, fail, lookup, string_arg},
    values::{Dependency, Found},
};
use floe_model::ServiceRegistration;
use gtmpl_ng::{FuncError, Value};
use std::collections::BTreeSet;

/// The nodes by name; none until they are fetched.
fn all(function: &str) -> Result<Vec<ServiceRegistration>, FuncError> {
    // Servers list the nodes under this name, which no job's service can have.
    let Some(Found::Service(found)) = lookup(Dependency::Service("_nodes".to_owned())) else { return Ok(Vec::new()) };
    // A server that knows the name lists at least the task's own node.
    if found.is_empty() {
        return fail(format!("{function}: the servers do not list nodes for templates; upgrade them"));
    }
    let mut nodes = found.to_vec();
    nodes.sort_by(|a, b| a.node_name.cmp(&b.node_name));
    Ok(nodes)
}

/// An object, so that a field which only Consul has is an error.
fn node_value(node: &ServiceRegistration) -> Value {
    let fields = [
        ("ID", node.node_id.as_str()),
        ("Node", node.node_name.as_str()),
        ("Address", node.node_address.as_str()),
        ("Datacenter", node.datacenter.as_str()),
    ];
    Value::Object(fields.into_iter().map(|(name, text)| (name.to_owned(), Value::from(text))).collect())
}

/// `nodes ["@DATACENTER"]`.
pub(crate) fn nodes(args: &[Value]) -> Result<Value, FuncError> {
    expect_args_between("nodes", args, 0, 1)?;
    let query = if args.is_empty() { String::new() } else { string_arg("nodes", args, 0)? };
    if query.contains(['~', '?']) || !(query.is_empty() || query.starts_with('@')) {
        return fail("nodes: write no argument, or \"@DATACENTER\"");
    }
    let is_selected = |node: &&ServiceRegistration| query.strip_prefix('@').is_none_or(|datacenter| node.datacenter == datacenter);
    Ok(Value::Array(all("nodes")?.iter().filter(is_selected).map(node_value).collect()))
}

/// `node [NAME]`: the task's node or the named one, as `.Node`; nil if there is none.
pub(crate) fn node(args: &[Value]) -> Result<Value, FuncError> {
    expect_args_between("node", args, 0, 1)?;
    let name = if args.is_empty() { env_var("node.unique.id").unwrap_or_default() } else { string_arg("node", args, 0)? };
    if name.contains(['@', '?']) {
        return fail("node: write no argument, or a node's name");
    }
    let found = all("node")?.into_iter().find(|node| node.node_id.as_str() == name || node.node_name == name);
    Ok(found.map_or(Value::Nil, |node| Value::Object([("Node".to_owned(), node_value(&node))].into())))
}

/// `datacenters`: those that have a node.
pub(crate) fn datacenters(args: &[Value]) -> Result<Value, FuncError> {
    expect_args("datacenters", args, 0)?;
    let names: BTreeSet<String> = all("datacenters")?.into_iter().map(|node| node.datacenter).collect();
    Ok(Value::Array(names.into_iter().map(Value::from).collect()))
}
