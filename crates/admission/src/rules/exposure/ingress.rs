//! Validates a service's `ingress` block. All services share one proxy configuration, so a valid block must never cause the proxy to reject
//! it.

use floe_model::{
    StringMap,
    report::{Report, labelled, quoted},
    service::{
        Service,
        routes::{Ingress, ROOT, Redirect, covers, is_address_range},
    },
};
use std::{collections::BTreeSet, ops::RangeInclusive};

/// Maximum number of routes per service: host names times paths.
pub(super) const MAX_ROUTES: usize = 1_000;
/// Maximum size of a service's settings in the proxy's configuration, which repeats them for each route, in bytes.
const MAX_SETTINGS_BYTES: usize = 1 << 20;
/// Allowed bcrypt costs. Each step doubles the time that a password check takes on the ingress node.
const BCRYPT_COSTS: RangeInclusive<u8> = 4..=14;
/// Headers that delimit messages or belong to one connection.
const FRAMING_HEADERS: [&str; 4] = ["connection", "content-length", "transfer-encoding", "upgrade"];

/// Validates the block. Returns false if it is too large to validate.
pub(super) fn block(report: &mut Report, s: &Service, ingress: &Ingress) -> bool {
    let Ingress {
        paths,
        strip_path,
        protocol,
        allow,
        basic_auth,
        request_headers,
        response_headers,
        redirects,
        canary_traffic: _,
        canary_hostnames: _,
        compress: _,
        maintenance: _,
        maintenance_page: _,
        tolerated_error_rate,
        tolerated_latency,
    } = ingress;
    report.between("tolerated_error_rate", tolerated_error_rate.unwrap_or(0), 0, 100, "");
    if let Some(limit) = tolerated_latency.filter(|limit| limit.0 != 0) {
        match floe_model::traffic::latency_bound(limit) {
            Some(bound) if bound == limit => {}
            Some(bound) if limit.0 > 0 => report.warn(format!("tolerated_latency counts as {bound}, the next step that ingress measures")),
            _ => report.error("tolerated_latency must be from 0s to 30s; 0s tolerates any latency"),
        }
    }
    if s.all_hostnames().next().is_none() {
        report.error("the service has no host name; set hostnames");
    }
    if !check_size(report, s, ingress) {
        return false;
    }
    paths.iter().for_each(|text| path(report, text));
    if *strip_path && ingress.prefixes().all(|prefix| prefix == ROOT) {
        report.error("strip_path needs paths; set them, or remove it");
    }
    report.one_of("protocol", protocol, &["http", "http2", "grpc"]);
    for range in allow.iter().filter(|range| !is_address_range(range)) {
        report.error(format_args!("allow: {} must be an IP address, or a range such as 192.0.2.0/24", quoted(range)));
    }
    users(report, basic_auth);
    report.within("request_headers", |r| headers(r, request_headers));
    report.within("response_headers", |r| headers(r, response_headers));
    for (i, rule) in redirects.iter().enumerate() {
        report.within(labelled("redirect", &rule.to, i), |r| redirect(r, s, ingress, rule));
    }
    true
}

fn check_size(report: &mut Report, s: &Service, ingress: &Ingress) -> bool {
    let routes = s.all_hostnames().count().saturating_mul(ingress.prefixes().count());
    let bytes = serde_json::to_vec(&Ingress { paths: Vec::new(), ..s.request_settings() })
        .map_or(usize::MAX, |json| json.len())
        .saturating_mul(routes.max(1));
    if routes > MAX_ROUTES {
        report.error(format_args!("at most {MAX_ROUTES} routes are allowed (host names times paths are {routes}); split the service"));
    } else if bytes > MAX_SETTINGS_BYTES {
        report.error(format_args!(
            "the block's size times its {routes} routes must be at most {MAX_SETTINGS_BYTES} bytes (it is {bytes}); split the service"
        ));
    }
    routes <= MAX_ROUTES && bytes <= MAX_SETTINGS_BYTES
}

fn path(report: &mut Report, text: &str) {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-._~@:+=,".contains(&b);
    let is_segment = |segment: &str| !matches!(segment, "" | "." | "..") && segment.bytes().all(is_allowed);
    if text != ROOT && !text.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_segment)) {
        report
            .error(format_args!("path {} must be a prefix such as /api, of letters, digits and -._~@:+=, without wildcards", quoted(text)));
    }
}

fn users(report: &mut Report, users: &StringMap) {
    for (user, hash) in users {
        if user.is_empty() || user.contains(|c: char| c == ':' || c.is_control()) {
            report.error(format_args!("basic_auth: user name {} must not be empty or contain colons or control characters", quoted(user)));
        }
        // Omit the value from the message, because it may be a plaintext password.
        if !is_bcrypt(hash) {
            report.error(format_args!(
                "basic_auth: the value of {} must be a bcrypt hash of cost {} to {}; make one with `caddy hash-password`",
                quoted(user),
                BCRYPT_COSTS.start(),
                BCRYPT_COSTS.end()
            ));
        }
    }
}

fn is_bcrypt(hash: &str) -> bool {
    let parts: Vec<_> = hash.splitn(4, '$').collect();
    let ["", "2a" | "2b" | "2y", cost, rest] = parts.as_slice() else { return false };
    let has_cost = cost.len() == 2 && !cost.starts_with('+') && cost.parse().is_ok_and(|cost: u8| BCRYPT_COSTS.contains(&cost));
    has_cost && rest.len() == 53 && rest.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.' || b == b'/')
}

fn headers(report: &mut Report, headers: &StringMap) {
    let mut seen = BTreeSet::new();
    for (name, value) in headers {
        let lower = name.to_ascii_lowercase();
        if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_') {
            report.error(format_args!("header name {} must be letters, digits, dashes and underscores", quoted(name)));
        } else if FRAMING_HEADERS.contains(&lower.as_str()) {
            report.error(format_args!("header {} is managed by the proxy; remove it", quoted(name)));
        } else if !seen.insert(lower) {
            report.error(format_args!("header {} is set twice; remove one", quoted(name)));
        }
        if value.contains(char::is_control) {
            report.error(format_args!("the value of {} must not contain line breaks or other control characters", quoted(name)));
        }
    }
}

fn redirect(report: &mut Report, s: &Service, ingress: &Ingress, redirect: &Redirect) {
    let Redirect { host, path: from, exact, to, status } = redirect;
    if !host.is_empty() && s.all_hostnames().all(|own| own != host) {
        report.error(format_args!("host {} is not a host name of the service; add it to hostnames", quoted(host)));
    }
    path(report, from);
    if !ingress.prefixes().any(|prefix| covers(prefix, from) || (!exact && covers(from, prefix))) {
        report.error(format_args!("path {} is outside the service's paths; add it there", quoted(from)));
    }
    if ![301, 302, 303, 307, 308].contains(status) {
        report.error(format_args!("status must be 301, 302, 303, 307 or 308 (it is {status})"));
    }
    let url = to.strip_prefix("https://").or_else(|| to.strip_prefix("http://"));
    let (to_host, to_path) = url.map_or(("", to.as_str()), |url| url.split_at(url.find('/').unwrap_or(url.len())));
    let has_start = if url.is_some() { !to_host.is_empty() } else { to.starts_with('/') && !to.starts_with("//") };
    if !has_start || !to.bytes().all(|b| b.is_ascii_graphic() && !b"?#\\".contains(&b)) {
        report.error("to must be a URL or a path, without spaces, a query or a fragment");
    }
    let is_same_host = url.is_none() || if host.is_empty() { s.all_hostnames().any(|own| own == to_host) } else { host == to_host };
    let to_path = to_path.to_ascii_lowercase();
    let is_same_path = if *exact { to_path.trim_end_matches('/') == from.trim_end_matches('/') } else { covers(from, &to_path) };
    if is_same_host && is_same_path {
        report.error("it would redirect its own target; set host, path or exact");
    }
}
