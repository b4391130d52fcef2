//! What Caddy logs about each request, and how a line is read.
//!
//! Caddy's own request and header fields are removed, and single fields are added, so no cookie, credential or query reaches the disk.
//! Caddy writes and rotates a file: unlike a socket, that never waits for the agent. A response waits for its line, so the file is best in
//! memory, in the spool.

use crate::ingress::Route;
use floe_model::{
    Nanos, Timestamp,
    service::ingress::is_wildcard,
    traffic::{LoggedRequest, Site},
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{borrow::Cow, net::SocketAddr, time::Duration};

/// The current file, in Caddy's directory.
pub const FILE: &str = "requests.log";
/// The log of health checks, which nothing reads.
pub const PROBE_FILE: &str = "probes.log";
/// The start of the name of a rotated file. The time of its rotation follows.
pub const ROTATED_PREFIX: &str = "requests-";
/// The size at which the file is rotated.
pub const FILE_MIB: u64 = 4;
/// How many rotated files are kept.
pub const ROTATED_FILES: usize = 24;
/// How long a rotated file is kept.
pub const KEPT_DAYS: u64 = 14;
/// The spool, relative to Caddy's directory. A Caddy that resumes its configuration after a rollback of its unit can write there too.
const SPOOL: &str = "spool";
/// How many rotated files wait in the spool while the agent is stopped.
const SPOOLED_FILES: usize = 3;
pub(super) const LOGGER: &str = "http.log.access";
pub(super) const PROBE_LOGGER: &str = "http.log.access.probe";
/// A client's text is cut to this length.
const MAX_TEXT_CHARS: usize = 500;

/// How much is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Logging {
    /// Nothing, because Caddy cannot.
    #[default]
    Nothing,
    /// What the counts need, and nothing about the client or the page.
    Outcomes,
    /// The request log.
    Requests,
}

fn path(file: &str, has_spool: bool) -> String {
    if has_spool { format!("{SPOOL}/{file}") } else { file.to_owned() }
}

pub(super) fn log(has_spool: bool) -> Value {
    let (file, kept) = (path(FILE, has_spool), if has_spool { SPOOLED_FILES } else { ROTATED_FILES });
    let delete = json!({ "filter": "delete" });
    json!({
        "include": [LOGGER],
        "exclude": [PROBE_LOGGER],
        "writer": {
            "output": "file", "filename": file, "roll_size_mb": FILE_MIB, "roll_keep": kept, "roll_keep_days": KEPT_DAYS, "roll_gzip": false,
        },
        "encoder": {
            "format": "filter",
            "wrap": { "format": "json", "message_key": "", "level_key": "", "name_key": "" },
            "fields": {
                "request": delete, "resp_headers": delete, "user_id": delete, "bytes_read": delete,
                // Some servers put a session ID after a semicolon.
                "path": { "filter": "regexp", "regexp": ";[^/]*", "value": "" },
            },
        },
    })
}

/// The log of the floating IP's probes. It is beside the visitors', so that a disk which holds up their responses holds up the probe too.
pub(super) fn probe_log(has_spool: bool) -> Value {
    let writer =
        json!({ "output": "file", "filename": path(PROBE_FILE, has_spool), "roll_size_mb": 1, "roll_keep": 1, "roll_gzip": false });
    json!({ "include": [PROBE_LOGGER], "writer": writer, "encoder": { "format": "filter", "wrap": { "format": "json" }, "fields": { "request": { "filter": "delete" } } } })
}

impl Logging {
    /// A handler that adds a constant or a placeholder to the request's line.
    pub(super) fn field(self, key: &str, value: &str) -> Option<Value> {
        (self != Self::Nothing).then(|| json!({ "handler": "log_append", "key": key, "value": value }))
    }

    /// The first handlers of a route.
    pub(super) fn fields(self, host: &str, route: &Route) -> Vec<Value> {
        let (site, has_details) = (format!("{} {host} {}", route.namespace, route.service), self == Self::Requests);
        let fields = [
            (true, "site", site.as_str()),
            (true, "upstream", "{http.reverse_proxy.upstream.hostport}"),
            (true, "latency", "{http.reverse_proxy.upstream.latency}"),
            (has_details, "method", "{http.request.method}"),
            (has_details, "path", "{http.request.orig_uri.path}"),
            (has_details, "client", "{http.vars.client_ip}"),
            (has_details, "agent", "{http.request.header.User-Agent}"),
            (has_details && is_wildcard(host), "host", "{http.request.host}"),
        ];
        fields.into_iter().filter(|(is_logged, ..)| *is_logged).filter_map(|(_, key, value)| self.field(key, value)).collect()
    }
}

/// A line of the file. Times are in seconds.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Line<'a> {
    ts: f64,
    duration: f64,
    latency: Option<f64>,
    size: u64,
    status: u16,
    site: &'a str,
    upstream: Option<&'a str>,
    maintenance: Option<&'a str>,
    #[serde(borrow)]
    method: Cow<'a, str>,
    #[serde(borrow)]
    path: Cow<'a, str>,
    #[serde(borrow)]
    agent: Cow<'a, str>,
    client: Option<&'a str>,
    host: Option<String>,
    error: Option<String>,
}

fn nanos(seconds: f64) -> Nanos {
    Nanos::from_std(Duration::try_from_secs_f64(seconds).unwrap_or_default())
}

impl<'a> Line<'a> {
    /// `None` for a torn line, and for a request that matched no route.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().filter(|line: &Self| !line.site.is_empty())
    }

    /// Equal for lines with the same site and instance.
    pub fn target(&self) -> (&'a str, Option<&'a str>) {
        (self.site, self.upstream)
    }

    /// The site of the route.
    pub fn site(&self) -> Site {
        let mut words = self.site.splitn(3, ' ');
        let [namespace, hostname, service] = std::array::from_fn(|_| words.next().unwrap_or_default());
        Site { namespace: namespace.into(), hostname: hostname.to_owned(), service: service.to_owned() }
    }

    /// The last instance that was tried. Caddy names it by the target of its SRV record.
    pub fn upstream(&self) -> Option<SocketAddr> {
        let (name, port) = self.upstream?.rsplit_once(':')?;
        Some(SocketAddr::new(crate::name::parse_hex(name.split('.').next()?)?, port.parse().ok()?))
    }

    /// The request without its texts.
    pub fn outcome(&self) -> LoggedRequest {
        LoggedRequest {
            time: Timestamp(nanos(self.ts).0),
            // Caddy uses both for a client that has left.
            status: if self.status == 499 { 0 } else { self.status },
            latency: nanos(self.latency.unwrap_or(self.duration)),
            bytes: self.size,
            is_maintenance: self.maintenance.is_some(),
            ..LoggedRequest::default()
        }
    }

    /// The whole request.
    pub fn request(&self) -> LoggedRequest {
        let cut = |text: &str| text.chars().take(MAX_TEXT_CHARS).collect::<String>();
        LoggedRequest {
            hostname: self.host.as_deref().map_or_else(|| self.site().hostname, cut),
            method: cut(&self.method),
            path: cut(&self.path),
            client: cut(self.client.unwrap_or_default()),
            user_agent: cut(&self.agent),
            upstream: self.upstream().map(|address| address.to_string()).unwrap_or_default(),
            error: cut(self.error.as_deref().unwrap_or_default()),
            ..self.outcome()
        }
    }
}
