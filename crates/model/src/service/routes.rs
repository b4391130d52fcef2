//! A service's `ingress` block, and the routes that it declares. A route is a host name and a path prefix.

use super::{Service, requirements::group_services};
use crate::{Job, StringMap};
use std::net::IpAddr;

/// Node attribute set by ingress nodes that support `ingress` blocks and wildcard host names.
pub const SERVES_ROUTES: &str = "floe.ingress_routes";
/// The path prefix that covers every request.
pub const ROOT: &str = "/";

wire! {
    /// How ingress nodes treat the requests for a service's host names.
    pub struct Ingress {
        /// Path prefixes, in lower case and without a final slash. Empty means [`ROOT`].
        "Paths" paths: Vec<String>,
        "StripPath" strip_path: bool,
        /// `http`, `http2` or `grpc`.
        "Protocol" protocol: String,
        /// The client IP addresses and CIDR ranges that may connect. Empty allows all.
        "Allow" allow: Vec<String>,
        /// User names and bcrypt hashes.
        "BasicAuth" basic_auth: StringMap,
        /// Headers to set on requests. An empty value removes the header.
        "RequestHeaders" request_headers: StringMap,
        /// Headers to set on responses. An empty value removes the header.
        "ResponseHeaders" response_headers: StringMap,
        "Redirects" redirects: Vec<Redirect>,
        /// Whether canaries receive a share of the requests for `hostnames`.
        "CanaryTraffic" canary_traffic: bool,
        /// Host names that are routed only to canaries.
        "CanaryHostnames" canary_hostnames: Vec<String>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Compress" compress: bool,
        /// Whether ingress responds with 503 and the maintenance page, in place of the instances.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Maintenance" maintenance: bool,
        /// HTML. Empty selects a plain page.
        #[serde(skip_serializing_if = "String::is_empty")]
        "MaintenancePage" maintenance_page: String,
        /// The percentage of failed requests that is no problem.
        #[serde(skip_serializing_if = "Option::is_none")]
        "ToleratedErrorRate" tolerated_error_rate: Option<i64>,
        /// The median latency that is no problem. Zero tolerates any.
        #[serde(skip_serializing_if = "Option::is_none")]
        "ToleratedLatency" tolerated_latency: Option<crate::Nanos>,
    }

    /// A rule that makes ingress nodes respond to matching requests with a redirect.
    pub struct Redirect {
        /// One of the service's host names. Empty means all.
        "Host" host: String,
        "Path" path: String,
        /// Whether paths below `path` are excluded.
        "Exact" exact: bool,
        /// A URL, or a path on the same host.
        "To" to: String,
        "Status" status: i64,
    }

    /// An instance's host names and ingress settings. Present only if they need features that an ingress node of cluster version 13 lacks.
    pub struct Exposure {
        "Hostnames" hostnames: Vec<String>,
        /// The `ingress` block without its canary fields, which `hostnames` already reflects.
        "Settings" settings: Ingress,
        /// The modify index of the instance's job. If instances have different settings for one route, the highest revision wins.
        "Revision" revision: u64,
    }
}

impl Ingress {
    /// The path prefixes; at least one.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.paths.iter().map(String::as_str).chain(self.paths.is_empty().then_some(ROOT))
    }
}

impl Service {
    /// The service's host names, including those of its canaries.
    pub fn all_hostnames(&self) -> impl Iterator<Item = &str> {
        self.hostnames.iter().chain(self.ingress.iter().flat_map(|ingress| &ingress.canary_hostnames)).map(String::as_str)
    }

    /// The service's routes: every combination of host name and path prefix.
    pub fn routes(&self) -> impl Iterator<Item = (&str, &str)> {
        let prefixes = || self.ingress.iter().flat_map(|ingress| ingress.prefixes()).chain(self.ingress.is_none().then_some(ROOT));
        self.all_hostnames().flat_map(move |host| prefixes().map(move |path| (host, path)))
    }

    /// The part of the `ingress` block that applies to each request.
    pub fn request_settings(&self) -> Ingress {
        Ingress {
            canary_traffic: false,
            canary_hostnames: Vec::new(),
            tolerated_error_rate: None,
            tolerated_latency: None,
            ..self.ingress.as_deref().cloned().unwrap_or_default()
        }
    }

    /// Whether both services handle the requests of a shared route identically.
    pub fn has_same_settings(&self, other: &Self) -> bool {
        let settings_of = |service: &Self| Ingress { paths: Vec::new(), ..service.request_settings() };
        self.ingress == other.ingress || settings_of(self) == settings_of(other)
    }

    /// The host names that are routed to an instance, and their settings. Without an `ingress` block, canaries are treated like other
    /// instances.
    pub fn exposure(&self, role: Role, revision: u64) -> (Vec<String>, Option<Box<Exposure>>) {
        let Some(ingress) = &self.ingress else { return (self.hostnames.clone(), None) };
        let public = self.hostnames.iter().filter(|_| role == Role::Regular || ingress.canary_traffic);
        let hostnames: Vec<String> = public.chain(ingress.canary_hostnames.iter().filter(|_| role == Role::Canary)).cloned().collect();
        let settings = self.request_settings();
        let is_plain = settings == Ingress::default() && (role == Role::Regular || ingress.canary_hostnames.is_empty());
        let exposure =
            (!is_plain && !hostnames.is_empty()).then(|| Box::new(Exposure { hostnames: hostnames.clone(), settings, revision }));
        (hostnames, exposure)
    }
}

/// Whether an instance is a canary that has not been promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A regular or promoted instance.
    Regular,
    /// An unpromoted canary.
    Canary,
}

/// The services of all groups and tasks.
pub fn services(job: &Job) -> impl Iterator<Item = &Service> {
    job.task_groups.iter().flat_map(group_services)
}

/// Whether `path` is `prefix` or lies below it.
pub fn covers(prefix: &str, path: &str) -> bool {
    prefix == ROOT || path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Formats a route for messages.
pub fn route_name(host: &str, path: &str) -> String {
    format!("{host}{}", path.trim_end_matches('/'))
}

/// Whether this is an IP address or a CIDR range.
pub fn is_address_range(text: &str) -> bool {
    let (address, length) = text.split_once('/').unwrap_or((text, "0"));
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    length.parse::<u8>().is_ok_and(|bits| bits <= if address.is_ipv4() { 32 } else { 128 } && bits.to_string() == length)
}

/// Keeps public traffic away from the canaries of a canonical job by giving their services an empty `ingress` block.
pub fn apply_canary_default(job: &mut Job) {
    let lacks_ingress_block = |service: &Service| service.ingress.is_none() && !service.hostnames.is_empty();
    for group in job.task_groups.iter_mut().filter(|group| group.canaries() > 0) {
        let all = group.services.iter_mut().chain(group.tasks.iter_mut().flat_map(|task| &mut task.services));
        all.filter(|service| lacks_ingress_block(service)).for_each(|service| service.ingress = Some(Box::default()));
    }
}
