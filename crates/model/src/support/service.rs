//! What floe does not act on in a service.

use crate::{
    report::{Report, labelled},
    service::{PROVIDER_NATIVE, Service, ServiceCheck},
};

pub(super) fn service(r: &mut Report, s: &Service) {
    let Service {
        // Acted on.
        name: _,
        tags: _,
        port_label: _,
        address: _,
        task_name: _,
        canary_tags: _,
        // Looked at.
        enable_tag_override,
        address_mode,
        checks,
        // Otherwise merged into them.
        check_restart,
        connect,
        meta,
        canary_meta,
        tagged_addresses,
        on_update,
        identity,
        weights,
        provider,
        cluster,
        kind,
    } = s;
    let own = "services go to the cluster's own registry";
    r.refuse_if(provider != PROVIDER_NATIVE, &format!("provider {}", crate::report::quoted(provider)), "use \"nomad\"");
    let known_mode = matches!(address_mode.as_str(), "" | "auto" | "host" | "alloc");
    r.refuse_if(!known_mode, &format!("address_mode {}", crate::report::quoted(address_mode)), "use \"auto\", \"host\" or \"alloc\"");
    r.refuse_if(check_restart.is_some() && checks.is_empty(), "check_restart without a check", "add a check, or remove it");
    for (i, c) in checks.iter().enumerate() {
        r.within(labelled("check", &c.name, i), |r| check(r, c));
    }
    r.refuse_if(connect.is_some(), "connect", "remove it");
    r.refuse_if(!canary_meta.is_empty(), "canary_meta", "registrations carry none; use canary_tags");
    r.refuse_if(!meta.is_empty(), "meta", "registrations carry none; use tags");
    r.refuse_if(*enable_tag_override, "enable_tag_override", own);
    r.refuse_if(!tagged_addresses.is_empty(), "tagged_addresses", own);
    r.refuse_if(weights.is_some(), "weights", own);
    r.refuse_if(identity.is_some(), "identity", own);
    r.refuse_if(!kind.is_empty(), "kind", own);
    r.refuse_if(!matches!(cluster.as_str(), "" | "default"), "cluster", own);
    let waits = matches!(on_update.as_str(), "" | "require_healthy");
    r.refuse_if(!waits, &format!("on_update {}", crate::report::quoted(on_update)), "use \"require_healthy\" or remove it");
}

fn check(r: &mut Report, c: &ServiceCheck) {
    let ServiceCheck {
        // Acted on.
        name: _,
        path: _,
        port_label: _,
        interval: _,
        timeout: _,
        header: _,
        method: _,
        body: _,
        task_name: _,
        check_restart: _,
        // For people.
        notes: _,
        // Looked at.
        check_type,
        command,
        args,
        protocol,
        expose,
        address_mode,
        advertise,
        initial_status,
        tls_server_name,
        tls_skip_verify,
        grpc_service,
        grpc_use_tls,
        success_before_passing,
        failures_before_critical,
        failures_before_warning,
        on_update,
    } = c;
    let of_http_and_tcp = "checks are of type \"http\" or \"tcp\"";
    // None at all is refused as missing.
    let known_type = matches!(check_type.as_str(), "" | "http" | "tcp");
    r.refuse_if(!known_type, &format!("type {}", crate::report::quoted(check_type)), of_http_and_tcp);
    r.refuse_if(protocol == "https", "protocol \"https\"", "check by \"http\", or by type \"tcp\"");
    let known_mode = matches!(address_mode.as_str(), "" | "host" | "alloc");
    r.refuse_if(!known_mode, &format!("address_mode {}", crate::report::quoted(address_mode)), "use \"host\" or \"alloc\"");
    r.refuse_if(!command.is_empty() || !args.is_empty(), "command", of_http_and_tcp);
    r.refuse_if(!grpc_service.is_empty() || *grpc_use_tls, "grpc", of_http_and_tcp);
    r.refuse_if(*expose, "expose", "the check connects to the service directly; remove it");
    r.refuse_if(!advertise.is_empty(), "advertise", "the check connects to the service directly; remove it");
    r.refuse_if(!initial_status.is_empty(), "initial_status", "a check's status comes only from its results; remove it");
    r.refuse_if(!tls_server_name.is_empty() || *tls_skip_verify, "tls", "checks do not use TLS; remove it");
    for (field, n) in [
        ("success_before_passing", success_before_passing),
        ("failures_before_critical", failures_before_critical),
        ("failures_before_warning", failures_before_warning),
    ] {
        r.refuse_if(*n != 0, field, "use min_healthy_time and check_restart.limit as thresholds; remove it");
    }
    let waits = matches!(on_update.as_str(), "" | "require_healthy");
    r.refuse_if(!waits, &format!("on_update {}", crate::report::quoted(on_update)), "use \"require_healthy\" or remove it");
}
