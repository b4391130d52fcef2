//! Ingress proxies, the floating IP, and the certificates of host names.

use super::machines::{node_object, status_command};
use crate::{Finding, FloatingIpStatus, Kind, Observations, finding::Object};
use floe_model::{
    Nanos, Node, NodeStatus, Timestamp,
    problem::{Hostname, ObjectType, Severity},
    service::ingress::{INGRESS_PORT, INGRESS_PROBLEM, INGRESS_WARNING, certificate_key},
};
use floe_state::State;
use std::collections::BTreeSet;

/// How long ordering a certificate may take.
const ORDER_TIME: Nanos = Nanos::from_mins(10);
const WARNING_GRACE: Nanos = Nanos::from_hours(1);
/// A renewal is due when a third of the lifetime is left, and overdue at this fraction.
const OVERDUE_FRACTION: i64 = 6;
/// No certificate is reported earlier than this before it expires.
const MAX_NOTICE: Nanos = Nanos::from_hours(30 * 24);

pub(super) fn check(state: &State, observed: &Observations, now: Timestamp) -> Vec<Finding> {
    let is_ingress = |node: &&Node| node.status == NodeStatus::Ready && node.attributes.contains_key(INGRESS_PORT);
    let nodes: Vec<&Node> = state.nodes().map(|node| &**node).filter(is_ingress).collect();
    let has_working_proxy = nodes.iter().any(|node| !node.attributes.contains_key(INGRESS_PROBLEM));
    let mut found: Vec<_> = nodes.iter().flat_map(|node| [proxy_down(node, has_working_proxy), proxy_warning(node)]).flatten().collect();
    found.extend(floating_ip(&observed.floating_ip));
    let mut seen = BTreeSet::new();
    for host in observed.hostnames.iter().filter(|host| !nodes.is_empty() && seen.insert(&host.hostname)) {
        // A certificate is ordered once the service has an instance and a proxy runs.
        let can_order = has_working_proxy && state.service(&host.namespace, &host.service).next().is_some();
        found.extend(certificate(state, host, can_order, now).map(|mut finding| {
            finding.problem.job_id = host.job_id.clone();
            finding
        }));
    }
    found
}

fn proxy_down(node: &Node, has_working_proxy: bool) -> Option<Finding> {
    let severity = if has_working_proxy { Severity::Warning } else { Severity::Critical };
    let problem = node.attributes.get(INGRESS_PROBLEM)?;
    let finding = Finding::new(node_object(node), Kind::IngressDown, severity, &format!("Ingress on node {} is down", node.name))
        .cause(problem)
        .causes((!has_working_proxy).then_some("No other ingress node works."));
    Some(finding.next("Check Caddy on that node.", "journalctl -u floe-ingress -u floe"))
}

fn proxy_warning(node: &Node) -> Option<Finding> {
    let warning = node.attributes.get(INGRESS_WARNING)?;
    let summary = format!("Caddy on node {} needs attention", node.name);
    let finding = Finding::new(node_object(node), Kind::IngressWarning, Severity::Warning, &summary).cause(warning);
    Some(finding.next("Restart Caddy on that node after the change.", status_command(node)).grace(WARNING_GRACE))
}

fn floating_ip(status: &FloatingIpStatus) -> Option<Finding> {
    let parts = || status.warnings().map(|warning| warning.split_once("; ").unwrap_or((warning, "see the leader's log")));
    let (_, fix) = parts().next()?;
    let (severity, summary) = match &status.error {
        Some(_) if status.is_down => (Severity::Critical, "The floating IP reaches no working ingress node"),
        Some(_) => (Severity::Warning, "The floating IP is not under control"),
        None => (Severity::Warning, "The floating IP may not fail over"),
    };
    let finding = Finding::new(Object::named(ObjectType::Cluster, "ingress"), Kind::FloatingIp, severity, summary);
    Some(finding.causes(parts().map(|(cause, _)| cause)).next(fix, ""))
}

fn certificate(state: &State, host: &Hostname, can_order: bool, now: Timestamp) -> Option<Finding> {
    let name = &host.hostname;
    let object = Object { namespace: host.namespace.as_str(), ..Object::named(ObjectType::Hostname, name) };
    let see_caddy = (
        "Verify that the name resolves to the ingress nodes, and that ports 80 and 443 are open. Caddy's log has the reason; on NixOS, that \
         is journalctl -u floe-ingress.",
        format!("curl -I {}", crate::text::shell_word(&format!("http://{name}/"))),
    );
    let Some(certificate) = &host.certificate else {
        let finding = |severity| Finding::new(object, Kind::CertificateMissing, severity, &format!("{name} has no usable certificate"));
        if !host.error.is_empty() {
            let next = format!("Replace or delete the variable {}.", certificate_key(name).path);
            return Some(finding(Severity::Critical).cause(&host.error).next(&next, ""));
        }
        let open = object.open_problem(state, Kind::CertificateMissing);
        let is_overdue = open.is_some_and(|open| now.since(open.start_time) > ORDER_TIME);
        let finding = if is_overdue { finding(Severity::Critical) } else { finding(Severity::Warning).grace(WARNING_GRACE) };
        return (can_order || open.is_some()).then(|| finding.cause("None has been issued yet.").next(see_caddy.0, see_caddy.1));
    };
    let (left, lifetime) = (certificate.not_after.since(now), certificate.not_after.since(certificate.not_before));
    let notice = Nanos(lifetime.0 / OVERDUE_FRACTION).min(MAX_NOTICE);
    if left > notice {
        return None;
    }
    let severity = if left.0 <= notice.0 / 4 { Severity::Critical } else { Severity::Warning };
    let summary = format!("The certificate of {name} {}", if left.0 < 0 { "has expired" } else { "expires soon" });
    let finding = Finding::new(object, Kind::CertificateExpiring, severity, &summary)
        .cause(format!("It is valid until {}, and has not been renewed.", certificate.not_after));
    Some(match certificate.automatic {
        true => finding.next(see_caddy.0, see_caddy.1),
        false => finding.next(&format!("Store a new one in the variable {}.", certificate_key(name).path), ""),
    })
}
