//! Validates services and their checks.

use super::names::{self, is_dns_label, is_interpolated, without_placeholders};
use floe_model::{
    Nanos, Task, TaskGroup,
    network_policy::{ALLOW_FROM_KEY, EVERYONE, allowed_callers},
    report::{Report, labelled, quoted},
    service::{PROVIDER_CONSUL, PROVIDER_NATIVE, Service, ServiceCheck},
};
use std::collections::BTreeSet;

/// Minimum interval and timeout of a check.
pub(super) const MIN_CHECK_TIME: Nanos = Nanos::from_secs(1);

const ON_UPDATE: &[&str] = &["require_healthy", "ignore_warnings", "ignore"];
/// Maximum weight: the field has 16 bits in SRV records.
const MAX_WEIGHT: i64 = 65_535;

/// Validates the services of a group, or of one of its tasks.
pub(super) fn services(report: &mut Report, group: &TaskGroup, task: Option<&Task>, services: &[Service]) {
    if !report.check_len("services", services.len()) {
        return;
    }
    let mut seen = BTreeSet::new();
    for (i, s) in services.iter().enumerate() {
        report.within(labelled("service", &s.name, i), |r| {
            service(r, group, task, s);
            if !seen.insert((&s.name, &s.port_label)) {
                r.error(format_args!("it is defined more than once with port {}; rename or remove one", quoted(&s.port_label)));
            }
        });
    }
}

fn service(report: &mut Report, group: &TaskGroup, task: Option<&Task>, s: &Service) {
    let Service {
        name,
        tags,
        canary_tags,
        enable_tag_override: _,
        port_label,
        address_mode,
        address,
        checks,
        check_restart: _,
        connect: _,
        meta,
        canary_meta,
        tagged_addresses,
        task_name,
        on_update,
        identity: _,
        weights,
        provider,
        cluster: _,
        kind: _,
        hostnames: _,
        ingress: _,
    } = s;
    if !is_dns_label(&without_placeholders(name)) {
        report.error(format_args!(
            "name {} must be letters, digits and inner dashes, at most {} (it names a host in DNS); rename it",
            quoted(name),
            names::MAX_DNS_LABEL
        ));
    }
    report.one_of("provider", provider, &[PROVIDER_NATIVE, PROVIDER_CONSUL]);
    super::exposure::connect(report, group, task, s);
    super::exposure::hostnames(report, group, s);
    report.one_of("address_mode", address_mode, &["auto", "alloc", "alloc_ipv6", "driver", "host"]);
    if !address.is_empty() && address_mode != "auto" {
        report.error(format_args!("address {} needs address_mode \"auto\" (it is {address_mode:?}); remove one", quoted(address)));
    }
    report.one_of("on_update", on_update, ON_UPDATE);
    for tag in tags.iter().chain(canary_tags).filter(|t| t.contains('\0')) {
        report.error(format_args!("tag {} must not contain NUL; remove it", quoted(tag)));
    }
    if report.check_len("tags", tags.len().saturating_add(canary_tags.len())) {
        names::environment(report, "meta", meta);
        names::environment(report, "canary_meta", canary_meta);
        names::environment(report, "tagged_addresses", tagged_addresses);
    }
    let is_namespace = |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    for name in allowed_callers(s).filter(|name| *name != EVERYONE && !is_namespace(name)) {
        report.error(format_args!("{ALLOW_FROM_KEY} has {}; list apps or namespaces with commas between them, or write *", quoted(name)));
    }
    if meta.contains_key(ALLOW_FROM_KEY) && s.port_label.is_empty() {
        report.error(format_args!("{ALLOW_FROM_KEY} opens the service's port; give the service one"));
    }
    if let Some(weights) = weights {
        report.between("weights passing", weights.passing, 1, MAX_WEIGHT, "");
        report.between("weights warning", weights.warning, 1, MAX_WEIGHT, "");
    }
    require_address(report, group, address_mode);
    port_exists(report, group, port_label);
    service_task(report, group, task, task_name);
    if report.check_len("checks", checks.len()) {
        for (i, c) in checks.iter().enumerate() {
            report.within(labelled("check", &c.name, i), |r| {
                check(r, group, s, c);
                script_check_task(r, group, task, s, c);
                check_combinations(r, c);
            });
        }
    }
}

/// A port must be a label in the group's network (or in a task's legacy network), or a number.
fn port_exists(report: &mut Report, group: &TaskGroup, label: &str) {
    if label.is_empty() || is_interpolated(label) {
        return;
    }
    let in_tasks = group.tasks.iter().filter_map(|t| t.resources.as_ref()).flat_map(|r| &r.networks);
    let labels: Vec<&str> = group.networks.iter().chain(in_tasks).flat_map(|n| n.ports()).map(|p| p.label.as_str()).collect();
    if labels.contains(&label) {
        return;
    }
    if let Ok(number) = label.parse::<i64>() {
        report.between("port", number, 1, super::network::MAX_PORT, "");
    } else {
        let suggestion = floe_model::wire::nearest(label, &labels).map(|n| format!("did you mean {n:?}? ")).unwrap_or_default();
        report.error(format_args!("port {} is not a port of the group; {suggestion}add it to the group's network", quoted(label)));
    }
}

fn service_task(report: &mut Report, group: &TaskGroup, task: Option<&Task>, name: &str) {
    if name.is_empty() {
        return;
    }
    match task {
        Some(own) if own.name != name => {
            report.error(format_args!("task {} is not the task that defines the service; remove task", quoted(name)));
        }
        None if group.task(name).is_none() => {
            report.error(format_args!("task {} is not in the group; name one of its tasks", quoted(name)))
        }
        _ => {}
    }
}

fn check(report: &mut Report, group: &TaskGroup, s: &Service, c: &ServiceCheck) {
    let ServiceCheck {
        role: _,
        name: _,
        check_type,
        command,
        args: _,
        path,
        protocol,
        port_label,
        expose: _,
        address_mode,
        advertise: _,
        interval,
        timeout,
        initial_status,
        notes: _,
        tls_server_name: _,
        tls_skip_verify: _,
        header: _,
        method: _,
        check_restart,
        grpc_service: _,
        grpc_use_tls: _,
        task_name: _,
        success_before_passing,
        failures_before_critical,
        failures_before_warning,
        body: _,
        on_update,
    } = c;
    report.required("type", check_type, "set it to \"http\", \"tcp\", \"grpc\" or \"script\"");
    report.one_of("type", check_type, &["http", "tcp", "grpc", "script"]);
    match check_type.as_str() {
        "http" => report.required("path", path, "write for example \"/health\""),
        "script" => report.required("command", command, "set the command to run"),
        _ => {}
    }
    if check_type == "http" {
        report.one_of("protocol", protocol, &["http", "https"]);
    }
    report.one_of("address_mode", address_mode, &["alloc", "alloc_ipv6", "driver", "host"]);
    report.one_of("initial_status", initial_status, &["passing", "warning", "critical"]);
    report.one_of("on_update", on_update, ON_UPDATE);
    report.min_duration("interval", Some(*interval), MIN_CHECK_TIME);
    report.min_duration("timeout", Some(*timeout), MIN_CHECK_TIME);
    for (field, n) in [
        ("success_before_passing", success_before_passing),
        ("failures_before_critical", failures_before_critical),
        ("failures_before_warning", failures_before_warning),
        ("check_restart limit", &check_restart.as_ref().map_or(0, |r| r.limit)),
    ] {
        report.between(field, *n, 0, super::policy::MAX_ATTEMPTS, "");
    }
    if check_type != "script" && port_label.is_empty() && s.port_label.is_empty() {
        report.error("port is missing; set it here or in the service");
    }
    port_exists(report, group, port_label);
    require_address(report, group, address_mode);
}

fn require_address(report: &mut Report, group: &TaskGroup, address_mode: &str) {
    if address_mode == "alloc_ipv6" && floe_model::container_network::namespace_mode(group) == floe_model::network::NetworkMode::Host {
        report.error("address_mode \"alloc_ipv6\" needs the allocation's own network; set the network's mode to \"bridge\"");
    }
}

/// Checks that a script check has a task to run in.
fn script_check_task(report: &mut Report, group: &TaskGroup, task: Option<&Task>, s: &Service, c: &ServiceCheck) {
    if c.check_type != "script" {
        return;
    }
    service_task(report, group, task, &c.task_name);
    if task.is_none() && group.tasks.len() > 1 && c.task_name.is_empty() && s.task_name.is_empty() {
        report.error("task is missing; name the task in which the script runs");
    }
}

/// Checks for settings that contradict each other, or do not apply to the check's type.
fn check_combinations(report: &mut Report, c: &ServiceCheck) {
    if c.failures_before_warning > c.failures_before_critical.max(1) {
        report.error("failures_before_warning must not be greater than failures_before_critical");
    }
    match (c.on_update.as_str(), c.check_restart.as_ref().filter(|restart| restart.limit > 0)) {
        ("ignore", Some(_)) => report.error("on_update \"ignore\" cannot be combined with check_restart; remove one"),
        ("ignore_warnings", Some(restart)) if !restart.ignore_warnings => {
            report.error("on_update \"ignore_warnings\" needs ignore_warnings in check_restart too");
        }
        _ => {}
    }
    let kind = c.check_type.as_str();
    if kind == "grpc" && c.protocol == "https" {
        report.error("protocol \"https\" is only for type \"http\"; for gRPC, set grpc_use_tls");
    } else if kind != "http" && !c.protocol.is_empty() {
        report.warn("protocol has no effect: only an http check has one; remove it");
    }
    let uses_tls = (kind == "http" && c.protocol == "https") || (kind == "grpc" && c.grpc_use_tls);
    for (is_unused, fields) in [
        (kind != "script" && !(c.command.is_empty() && c.args.is_empty()), "command and args"),
        (kind != "grpc" && (c.grpc_use_tls || !c.grpc_service.is_empty()), "grpc_service and grpc_use_tls"),
        (!uses_tls && (c.tls_skip_verify || !c.tls_server_name.is_empty()), "tls_server_name and tls_skip_verify"),
    ] {
        if is_unused {
            report.warn(format_args!("{fields} have no effect on this check; remove them"));
        }
    }
}
