//! Converts a job read from Nomad's API into the job that its file gives in floe. `tests/clients/routes` compares the two.

use super::str_field;
use floe_model::{group::DEFAULT_EPHEMERAL_DISK_MB, identity::API_AUDIENCE};
use serde_json::{Value, json};

/// Constraints that Nomad adds to jobs by itself, as (`LTarget` prefix, `Operand`, `RTarget`). floe's nodes would fail most of them.
const IMPLICIT_CONSTRAINTS: &[(&str, &str, &str)] = &[
    ("${attr.vault.version}", "semver", ">= 0.6.1"),
    ("${attr.consul.version}", "semver", ">= 1.8.0"),
    ("${attr.nomad.version}", "semver", ">= 1.4.0"),
    ("${attr.nomad.version}", "semver", ">= 1.6.3-dev"),
    ("${attr.nomad.version}", "semver", ">= 1.7.0-a"),
    ("${attr.nomad.version}", "semver", ">= 1.8.0-dev"),
    ("${attr.nomad.service_discovery}", "=", "true"),
    ("${attr.plugins.cni.version.", "semver", ">= 0.4.0"),
    ("${attr.plugins.secrets.", "is_set", ""),
];

/// Removes what Nomad derived, and returns warnings. Marks the job as stopped unless `start` is set and the job is active in Nomad.
pub(super) fn prepare(job: &mut Value, start: bool) -> Vec<String> {
    let Some(fields) = job.as_object_mut() else { return Vec::new() };
    // The target cluster has its own region.
    fields.remove("Region");
    if !start || fields.get("Status").is_some_and(|status| status == "dead") {
        fields.insert("Stop".to_owned(), true.into());
    }
    items(job, "TaskGroups").for_each(strip_group);
    items(job, "TaskGroups").filter_map(|group| disk_limit_warning(group)).collect()
}

fn disk_limit_warning(group: &Value) -> Option<String> {
    let size_mb = group.pointer("/EphemeralDisk/SizeMB")?;
    Some(format!(
        "group {:?} fails if it uses more than its ephemeral_disk.size of {size_mb} MiB, which Nomad did not enforce",
        str_field(group, "Name")
    ))
}

fn strip_group(group: &mut Value) {
    remove_items(group, "Constraints", is_implicit);
    remove_if(group, "PreventRescheduleOnLost", is_blank);
    if let Some(disk) = group.get_mut("EphemeralDisk") {
        remove_if(disk, "SizeMB", |size| *size == DEFAULT_EPHEMERAL_DISK_MB);
    }
    let added_ports: Vec<String> = items(group, "Services").flat_map(strip_sidecar).collect();
    for network in items(group, "Networks") {
        remove_items(network, "DynamicPorts", |port| added_ports.iter().any(|label| label == str_field(port, "Label")));
    }
    items(group, "Services").for_each(strip_service);
    items(group, "Tasks").for_each(strip_task);
    // These are the Envoy tasks of sidecars and gateways.
    remove_items(group, "Tasks", |task| str_field(task, "Kind").starts_with("connect-"));
}

fn strip_task(task: &mut Value) {
    remove_items(task, "Constraints", is_implicit);
    remove_if(task, "Kind", |kind| kind.as_str().is_some_and(|kind| kind.starts_with("connect-native:")));
    let is_unused = |identity: &Value| ["Env", "File"].iter().all(|field| identity.get(*field).is_none_or(is_blank));
    remove_if(task, "Identity", is_unused);
    if let Some(identity) = task.get_mut("Identity") {
        remove_if(identity, "Audience", |audience| *audience == json!([API_AUDIENCE]));
    }
    // The identity for Vault stays, because Vault's role expects its audience.
    remove_items(task, "Identities", |identity| str_field(identity, "Name") == "consul_default" && is_unused(identity));
    if let Some(vault) = task.get_mut("Vault").filter(|vault| str_field(vault, "ChangeMode") != "signal") {
        remove(vault, "ChangeSignal");
    }
    let name = str_field(task, "Name").to_owned();
    for service in items(task, "Services") {
        strip_service(service);
        remove_if(service, "TaskName", |task| *task == name);
        items(service, "Checks").for_each(|check| remove_if(check, "TaskName", |task| *task == name));
    }
}

fn strip_service(service: &mut Value) {
    remove(service, "Namespace");
    remove(service, "Identity");
    remove_if(service, "Cluster", |cluster| cluster == "default");
}

/// Removes the listeners that Nomad made for exposed checks. Returns the labels of the ports that it added for them and for the proxy.
fn strip_sidecar(service: &mut Value) -> Vec<String> {
    let name = str_field(service, "Name").to_owned();
    let (mut ports, mut listeners) = (vec![format!("connect-proxy-{name}")], Vec::new());
    let listener = |value: &Value, port: &str| [port, "Path"].map(|field| str_field(value, field).to_owned());
    for check in items(service, "Checks").filter(|check| check.get("Expose").is_some_and(|expose| expose == true)) {
        listeners.push(listener(check, "PortLabel"));
        if str_field(check, "PortLabel").starts_with(&format!("svc_{name}_ck_")) {
            ports.push(str_field(check, "PortLabel").to_owned());
            remove(check, "PortLabel");
        }
    }
    let Some(sidecar) = service.pointer_mut("/Connect/SidecarService").filter(|sidecar| sidecar.is_object()) else { return Vec::new() };
    if let Some(proxy) = sidecar.get_mut("Proxy") {
        for field in ["Expose", "ExposeConfig"] {
            if let Some(expose) = proxy.get_mut(field) {
                remove_items(expose, "Paths", |path| listeners.contains(&listener(path, "ListenerPort")));
            }
            remove_if(proxy, field, is_blank);
        }
        items(proxy, "Upstreams").for_each(|upstream| remove_if(upstream, "MeshGateway", is_blank));
    }
    // An empty `transparent_proxy` block has a meaning.
    remove_if(sidecar, "Proxy", |proxy| is_blank(proxy) && proxy.get("TransparentProxy").is_none_or(Value::is_null));
    ports
}

fn is_implicit(constraint: &Value) -> bool {
    let [left, operand, right] = ["LTarget", "Operand", "RTarget"].map(|field| str_field(constraint, field));
    left == "${attr.os.signals}"
        || IMPLICIT_CONSTRAINTS.iter().any(|&(prefix, operator, value)| left.starts_with(prefix) && (operand, right) == (operator, value))
}

/// Whether a value has only Go's zero values.
fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_blank),
    }
}

fn items<'v>(value: &'v mut Value, field: &str) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    value.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
}

fn remove(owner: &mut Value, field: &str) {
    if let Some(fields) = owner.as_object_mut() {
        fields.remove(field);
    }
}

fn remove_if(owner: &mut Value, field: &str, is_derived: impl Fn(&Value) -> bool) {
    if owner.get(field).is_some_and(is_derived) {
        remove(owner, field);
    }
}

fn remove_items(owner: &mut Value, field: &str, is_derived: impl Fn(&Value) -> bool) {
    if let Some(Value::Array(items)) = owner.get_mut(field) {
        items.retain(|item| !is_derived(item));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stripped(mut group: Value) -> Value {
        strip_group(&mut group);
        group
    }

    #[test]
    fn only_implicit_constraints_are_removed() {
        let constraint = |target: &str, value: &str| json!({"LTarget": target, "RTarget": value, "Operand": "semver"});
        let explicit = constraint("${attr.consul.version}", ">= 1.15.0");
        let implicit = [constraint("${attr.nomad.version}", ">= 1.7.0-a"), constraint("${attr.plugins.cni.version.bridge}", ">= 0.4.0")];
        assert_eq!(
            stripped(json!({"Constraints": [explicit], "Tasks": [{"Constraints": implicit}]})),
            json!({"Constraints": [explicit], "Tasks": [{"Constraints": []}]})
        );
    }

    #[test]
    fn default_disk_size_is_dropped_and_another_gets_a_warning() {
        let sized = json!({"Name": "sized", "EphemeralDisk": {"SizeMB": 500}});
        let mut job = json!({"TaskGroups": [{"EphemeralDisk": {"SizeMB": 300}}, sized]});
        let warnings = prepare(&mut job, true);
        assert!(matches!(warnings.as_slice(), [only] if only.contains("\"sized\"") && only.contains("500 MiB")), "{warnings:?}");
        assert_eq!(job, json!({"TaskGroups": [{"EphemeralDisk": {}}, sized]}));
    }

    #[test]
    fn proxy_is_removed_but_unsupported_settings_stay_to_be_refused() {
        for proxy in [json!({"TransparentProxy": {"UID": ""}}), json!({"Expose": {"Paths": [{"Path": "/", "ListenerPort": "own"}]}})] {
            let connect = json!({"SidecarService": {"Proxy": proxy}});
            let group = json!({
                "Networks": [{"DynamicPorts": [{"Label": "own"}, {"Label": "connect-proxy-s"}]}],
                "Services": [{"Name": "s", "Namespace": "default", "Connect": connect}],
                "Tasks": [{"Name": "t", "Kind": "connect-native:n"}, {"Name": "envoy", "Kind": "connect-proxy:s"}],
            });
            let expected = json!({
                "Networks": [{"DynamicPorts": [{"Label": "own"}]}],
                "Services": [{"Name": "s", "Connect": connect}],
                "Tasks": [{"Name": "t"}],
            });
            assert_eq!(stripped(group), expected);
        }
    }

    #[test]
    fn dead_job_is_imported_stopped() {
        let mut job = json!({"Status": "dead", "Stop": false});
        prepare(&mut job, true);
        assert_eq!(job, json!({"Status": "dead", "Stop": true}));
    }
}
