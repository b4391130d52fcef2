//! The consul-template functions `service` and `services`. They read floe's built-in service catalog, and also Consul if the node is
//! configured for it.

use crate::{
    lookup::{env_var, expect_args, expect_args_between, fail, lookup, map, stores, string_arg, tags},
    values::{Dependency, Found, Store},
};
use floe_model::{ServiceRegistration, service::CheckStatus};
use gtmpl_ng::{FuncError, Value};
use std::collections::{BTreeMap, BTreeSet};

type FuncResult = Result<Value, FuncError>;

/// A parsed service query: `TAG.NAME@DATACENTER|STATUS,STATUS`. Only the name is required.
struct Selector<'a> {
    tag: Option<&'a str>,
    name: &'a str,
    datacenter: Option<&'a str>,
    statuses: Vec<CheckStatus>,
}

impl<'a> Selector<'a> {
    fn parse(text: &'a str) -> Result<Self, FuncError> {
        let (text, filter) = text.split_once('|').unwrap_or((text, "passing"));
        let (text, datacenter) = text.split_once('@').map_or((text, None), |(text, datacenter)| (text, Some(datacenter)));
        let (tag, name) = text.rsplit_once('.').map_or((None, text), |(tag, name)| (Some(tag), name));
        let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
        if !is_name(name) || !datacenter.is_none_or(is_name) {
            return fail("service: write NAME, TAG.NAME or NAME@DATACENTER; ~NEAR and ?PARAMETERS are not supported");
        }
        let mut statuses = Vec::new();
        for word in filter.split(',').map(str::trim) {
            match (word, word.parse::<CheckStatus>()) {
                ("any", _) => statuses.extend(CheckStatus::ALL),
                ("", _) => statuses.push(CheckStatus::Passing),
                // Accept this filter but match nothing: a service in Consul's maintenance mode counts as critical here.
                ("maintenance", _) => {}
                (_, Ok(status)) => statuses.push(status),
                (_, Err(_)) => return fail("service: the filter must list passing, warning, critical or any"),
            }
        }
        Ok(Self { tag, name, datacenter, statuses })
    }

    fn matches(&self, instance: &ServiceRegistration) -> bool {
        self.statuses.contains(&instance.health())
            && self.tag.is_none_or(|tag| instance.tags.iter().any(|candidate| candidate == tag))
            && self.datacenter.is_none_or(|datacenter| instance.datacenter == datacenter)
    }
}

/// `service SELECTOR [FILTER]`: the passing instances, unless a filter names other statuses.
pub(crate) fn service(args: &[Value]) -> FuncResult {
    expect_args_between("service", args, 1, 2)?;
    let query = (0..args.len()).map(|index| string_arg("service", args, index)).collect::<Result<Vec<_>, _>>()?.join("|");
    if query.is_empty() {
        return Ok(Value::Array(Vec::new()));
    }
    let selector = Selector::parse(&query)?;
    let read = |dependency| match lookup(dependency) {
        Some(Found::Service(instances)) => instances.to_vec(),
        _ => Vec::new(),
    };
    let mut instances = read(Dependency::Service(selector.name.to_owned()));
    if stores().contains_key(&Store::Consul) {
        let name = selector.datacenter.map_or_else(|| selector.name.to_owned(), |datacenter| format!("{}@{datacenter}", selector.name));
        // Skip Consul's instances from the job's namespace: the built-in catalog already has them, and is more current.
        let namespace = env_var("NOMAD_NAMESPACE");
        let is_foreign = |instance: &ServiceRegistration| namespace.as_deref() != Some(instance.namespace.as_str());
        instances.extend(read(Dependency::ConsulService(name)).into_iter().filter(is_foreign));
    }
    instances.retain(|instance| selector.matches(instance));
    instances.sort_by(|a, b| (&a.node_name, &a.id).cmp(&(&b.node_name, &b.id)));
    Ok(Value::Array(instances.iter().map(instance_value).collect()))
}

/// `services`: the names of all services, with their tags.
pub(crate) fn services(args: &[Value]) -> FuncResult {
    expect_args("services", args, 0)?;
    let mut all = BTreeMap::<String, BTreeSet<String>>::new();
    let in_consul = stores().contains_key(&Store::Consul).then_some(Dependency::ConsulServices);
    for dependency in [Dependency::Services].into_iter().chain(in_consul) {
        if let Some(Found::Services(names)) = lookup(dependency) {
            names.iter().for_each(|service| all.entry(service.name.clone()).or_default().extend(service.tags.iter().cloned()));
        }
    }
    let entry =
        |(name, tag_set): (String, BTreeSet<String>)| object([("Name", Value::from(name)), ("Tags", tags(&Vec::from_iter(tag_set)))]);
    Ok(Value::Array(all.into_iter().map(entry).collect()))
}

fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    map(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn instance_value(s: &ServiceRegistration) -> Value {
    let weights = s.effective_weights();
    let tagged = |(name, host, port)| (name, object([("Address", Value::from(host)), ("Port", Value::from(port))]));
    object([
        ("ID", Value::from(&s.id)),
        ("Name", Value::from(&s.service_name)),
        ("Node", Value::from(&s.node_name)),
        ("NodeID", Value::from(s.node_id.as_str())),
        ("NodeAddress", Value::from(&s.node_address)),
        ("Address", Value::from(&s.address)),
        ("Port", Value::from(s.port)),
        ("Tags", tags(&s.tags)),
        ("Status", Value::from(s.health().as_str())),
        ("ServiceMeta", object(s.meta.iter().map(|(key, value)| (key.as_str(), Value::from(value))))),
        ("ServiceTaggedAddresses", object(s.tagged_endpoints().map(tagged))),
        ("Weights", object([("Passing", Value::from(weights.passing)), ("Warning", Value::from(weights.warning))])),
    ])
}
