//! Reads the labels of Traefik 2 and 3. Whatever might restrict access is carried over or refused.

use super::{Route, Rules, rule};
use crate::{
    Conversion, Entry, Error,
    directories::join,
    mount::{Mount, Origin},
    node::{Node, Value},
    outline::Keys,
    project::Project,
};
use std::{collections::BTreeMap, net::Ipv4Addr};

/// An entry point with another name may listen on a private address.
const PUBLIC_ENTRY_POINTS: [&str; 8] = ["web", "http", "insecure", "websecure", "web-secure", "web-secured", "https", "secure"];
/// Middlewares without which a site works and is as private.
const OPTIONAL_MIDDLEWARES: [&str; 9] =
    ["headers", "ratelimit", "inflightreq", "retry", "buffering", "circuitbreaker", "errors", "contenttype", "stripprefix"];
const SECRET: &str = "secret header";
/// Bounds chains that name each other.
const MAX_MIDDLEWARES: usize = 64;

/// The settings of routers, services or middlewares by name. Names and keys are in lower case.
type Objects = BTreeMap<String, BTreeMap<String, String>>;

fn objects<'a>(labels: impl Iterator<Item = &'a (String, Node)>, kind: &str) -> Objects {
    let mut all = Objects::new();
    for (key, value) in labels {
        if let Some((name, key)) =
            key.to_ascii_lowercase().strip_prefix(&format!("traefik.http.{kind}.")).and_then(|rest| rest.split_once('.'))
        {
            // No setting has this key, so a header with a secret is refused, and never shown in the job.
            let key = if key.starts_with("headers.") && value.text().is_ok_and(|text| text.is_secret) { SECRET } else { key };
            all.entry(name.to_owned()).or_default().insert(key.to_owned(), value.str().unwrap_or_default().to_owned());
        }
    }
    all
}

fn items(list: &str) -> impl DoubleEndedIterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn text_of(node: &Node) -> String {
    match &node.value {
        Value::Text(text) => text.value.to_ascii_lowercase(),
        Value::List(items) => items.iter().map(text_of).collect::<Vec<_>>().join("\n"),
        Value::Map(entries) => entries.iter().map(|(key, value)| format!("{}={}\n", key.to_ascii_lowercase(), text_of(value))).collect(),
        Value::Null => String::new(),
    }
}

fn setting(keys: &Keys, key: &str) -> String {
    keys.fields.clone().take(key).as_ref().map(text_of).unwrap_or_default()
}

/// What the project's own Traefik services mean for its labels.
#[derive(Default)]
pub(crate) struct Proxies {
    /// Those whose configuration may restrict access to all routes.
    pub(super) restricting: Vec<String>,
    /// Whether a service needs `traefik.enable`.
    pub(super) is_opt_in: bool,
}

impl Proxies {
    /// Returns whether the service is a Traefik that reads labels from Docker's socket, so that ingress takes its place.
    pub(crate) fn add(&mut self, project: &Project<'_>, keys: &Keys) -> Result<bool, Error> {
        self.is_opt_in |= is_enabled(&keys.labels) == Some(true);
        if keys.name != "traefik"
            && setting(keys, "image").rsplit('/').next().and_then(|name| name.split([':', '@']).next()) != Some("traefik")
        {
            return Ok(false);
        }
        let options = [setting(keys, "command"), setting(keys, "environment")].join("\n");
        let mut texts = configuration_files(project, keys)?;
        let is_hidden =
            ["env_file", "configs", "build"].iter().any(|key| keys.fields.has(key)) || (options.contains("configfile") && texts.is_empty());
        texts.push(Some(options));
        let has_address = |line: &str| {
            line.split(|c: char| !c.is_ascii_digit() && c != '.').any(|word| word.parse::<Ipv4Addr>().is_ok_and(|ip| !ip.is_unspecified()))
        };
        let restricts = |text: &String| {
            let is_private = text.lines().any(|line| line.contains("address") && has_address(line));
            text.contains("clientauth") || (text.contains("entrypoints") && (text.contains("middlewares") || is_private))
        };
        // Port 8080 is the dashboard.
        let is_private = setting(keys, "ports").lines().any(|port| has_address(port) && !port.ends_with(":8080"));
        if is_hidden || is_private || texts.iter().any(|text| text.as_ref().is_none_or(restricts)) {
            self.restricting.push(keys.fields.path.clone());
        }
        self.is_opt_in |=
            texts.iter().flatten().flat_map(|text| text.lines()).any(|line| line.contains("exposedbydefault") && line.contains("false"));
        Ok(setting(keys, "volumes").contains("docker.sock"))
    }
}

fn is_enabled(labels: &[(String, Node)]) -> Option<bool> {
    labels.iter().rfind(|(key, _)| key.eq_ignore_ascii_case("traefik.enable")).map(|(_, value)| value.bool() == Ok(true))
}

/// The lower-case text of each mounted configuration file; `None` for one that cannot be read here.
fn configuration_files(project: &Project<'_>, keys: &Keys) -> Result<Vec<Option<String>>, Error> {
    let is_configuration = |name: &str| [".yml", ".yaml", ".toml"].iter().any(|ending| name.ends_with(ending));
    let read = |path: &str| match project.input.files.read(path) {
        Ok(Entry::File { bytes, .. }) => Some(String::from_utf8_lossy(&bytes).to_lowercase()),
        _ => None,
    };
    let mut texts = Vec::new();
    for Mount { origin, target, .. } in Mount::take_all(&mut keys.fields.clone(), project, &mut Conversion::default())? {
        match origin {
            Origin::Project(path) => match project.input.files.read(&path) {
                Ok(Entry::Directory(names)) => {
                    texts.extend(names.iter().filter(|name| is_configuration(name)).map(|name| read(&join(&path, name))))
                }
                _ => texts.extend(is_configuration(&target).then(|| read(&path))),
            },
            _ => texts.extend((is_configuration(&target) || target == "/etc/traefik").then_some(None)),
        }
    }
    Ok(texts)
}

pub(super) struct Middlewares<'a> {
    labelled: Objects,
    replaced: &'a BTreeMap<String, Rules>,
}

impl<'a> Middlewares<'a> {
    pub(super) fn of<'k>(services: impl Iterator<Item = &'k Keys>, replaced: &'a BTreeMap<String, Rules>) -> Self {
        Self { labelled: objects(services.flat_map(|keys| &keys.labels), "middlewares"), replaced }
    }

    fn apply(&self, names: &str, route: &mut Route, out: &mut Conversion) -> Result<(), String> {
        let mut pending: Vec<&str> = items(names).rev().collect();
        for _ in 0..MAX_MIDDLEWARES {
            let Some(name) = pending.pop().map(str::to_ascii_lowercase) else { return Ok(()) };
            let unusable = |reason: &str| format!("the middleware {name:?} {reason}; say under x-floe.middlewares what stands for it");
            if let Some(rules) = self.replaced.get(&name) {
                guard(&mut route.rules, rules.clone()).map_err(unusable)?;
                continue;
            }
            let settings = self.labelled.get(name.trim_end_matches("@docker")).ok_or_else(|| unusable("is defined outside the project"))?;
            if settings.keys().any(|key| key.starts_with("basicauth")) && !settings.contains_key("basicauth.users") {
                return Err(unusable("lists no users"));
            }
            for (key, value) in settings {
                if key == "chain.middlewares" {
                    pending.extend(items(value).rev());
                } else if !apply_setting(key, value, route).map_err(unusable)? {
                    out.note(&route.place, format!("{key} of the middleware {name:?} is not applied"));
                }
            }
        }
        Err(format!("it has more than {MAX_MIDDLEWARES} middlewares"))
    }
}

fn guard(rules: &mut Rules, added: Rules) -> Result<(), &'static str> {
    let before = rules.clone();
    if !added.allow.is_empty() {
        rules.allow = added.allow;
    }
    if !added.basic_auth.is_empty() {
        rules.basic_auth = added.basic_auth;
    }
    if before.guards_more_than(rules) { Err("is the route's second of its kind") } else { Ok(()) }
}

/// Returns false for an optional setting that has no counterpart.
fn apply_setting(key: &str, value: &str, route: &mut Route) -> Result<bool, &'static str> {
    let (path, rules) = (route.path(), &mut route.rules);
    let mut header = |name: &str, value: &str| drop(rules.response_headers.insert(name.to_owned(), value.to_owned()));
    match key.splitn(3, '.').collect::<Vec<_>>()[..] {
        ["basicauth", "users"] | ["ipallowlist" | "ipwhitelist", "sourcerange"] if items(value).next().is_none() => return Err("is empty"),
        ["basicauth", "users"] => {
            let user = |entry: &str| {
                entry.split_once(':').filter(|(_, hash)| hash.starts_with("$2")).map(|(user, hash)| (user.to_owned(), hash.to_owned()))
            };
            let basic_auth = items(value).map(user).collect::<Option<_>>().ok_or("has a hash that is not bcrypt (htpasswd -nB)")?;
            guard(rules, Rules { basic_auth, ..Rules::default() })?;
        }
        ["ipallowlist" | "ipwhitelist", "sourcerange"] => {
            guard(rules, Rules { allow: items(value).map(str::to_owned).collect(), ..Rules::default() })?
        }
        [SECRET] => return Err("has a secret, which the job would show"),
        ["redirectscheme", ..] => route.redirects_to_https = true,
        ["compress", ..] => rules.compress = true,
        ["stripprefix", "prefixes"] if items(value).any(|prefix| prefix.trim_end_matches('/').eq_ignore_ascii_case(&path)) => {
            rules.strip_path = !path.is_empty()
        }
        ["stripprefix", "prefixes"] => return Err("strips another prefix than the route's"),
        ["headers", "customrequestheaders", name] => drop(rules.request_headers.insert(name.to_owned(), value.to_owned())),
        ["headers", "customresponseheaders", name] => header(name, value),
        ["headers", "stsseconds"] => header("strict-transport-security", &format!("max-age={value}")),
        ["headers", "contentsecuritypolicy"] => header("content-security-policy", value),
        ["headers", "referrerpolicy"] => header("referrer-policy", value),
        ["headers", "framedeny"] if value == "true" => header("x-frame-options", "DENY"),
        ["headers", "contenttypenosniff"] if value == "true" => header("x-content-type-options", "nosniff"),
        ["basicauth", "realm" | "removeheader"] => return Ok(false),
        [kind, ..] if OPTIONAL_MIDDLEWARES.contains(&kind) => return Ok(false),
        _ => return Err("has a setting that ingress lacks"),
    }
    Ok(true)
}

/// Takes the service's Traefik labels, and returns one route for each host name and path.
pub(super) fn take(
    keys: &mut Keys,
    is_opt_in: bool,
    middlewares: &Middlewares<'_>,
    refusals: &mut Vec<Error>,
    out: &mut Conversion,
) -> Vec<Route> {
    let labels: Vec<_> = keys.labels.extract_if(.., |(key, _)| key.to_ascii_lowercase().starts_with("traefik.")).collect();
    match is_enabled(&labels) {
        _ if labels.is_empty() => return Vec::new(),
        Some(false) => return Vec::new(),
        None if is_opt_in => {
            out.skip(&format!("{}.labels", keys.fields.path), "they lack traefik.enable=true, which this project uses");
            return Vec::new();
        }
        _ => {}
    }
    let known = ["enable", "docker.", "http.routers.", "http.services.", "http.middlewares."].map(|rest| format!("traefik.{rest}"));
    let unknown = labels.iter().filter(|(key, _)| !known.iter().any(|prefix| key.to_ascii_lowercase().starts_with(prefix)));
    refusals.extend(unknown.map(|(key, node)| node.error(format!("{key} is not an HTTP label of Traefik 2 or 3"))));
    let (routers, backends, mut all) = (objects(labels.iter(), "routers"), objects(labels.iter(), "services"), Vec::new());
    if routers.is_empty() {
        out.skip(&format!("{}.labels", keys.fields.path), "they have no Host rule; x-floe.hostnames gives the service a name");
    }
    for (name, settings) in routers {
        let route = Route { place: format!("{}.labels (router {name})", keys.fields.path), service: keys.name.clone(), ..Route::default() };
        match router(route.clone(), settings, &backends, middlewares, out) {
            Ok(routes) => all.extend(routes),
            Err(reason) => refusals.push(Error::new(route.place, reason)),
        }
    }
    all
}

fn router(
    mut route: Route,
    mut settings: BTreeMap<String, String>,
    backends: &Objects,
    middlewares: &Middlewares<'_>,
    out: &mut Conversion,
) -> Result<Vec<Route>, String> {
    let [rule, entry_points, names, backend, priority] =
        ["rule", "entrypoints", "middlewares", "service", "priority"].map(|key| settings.remove(key).unwrap_or_default());
    let is_about_certificates = |key: &str| ["tls", "tls.certresolver"].contains(&key) || key.starts_with("tls.domains");
    if let Some(key) = settings.keys().find(|key| !is_about_certificates(key)) {
        return Err(format!("ingress has nothing like {key}"));
    }
    if !entry_points.is_empty() && !items(&entry_points).any(|name| PUBLIC_ENTRY_POINTS.contains(&name.to_ascii_lowercase().as_str())) {
        return Err(format!("the entry point {entry_points:?} may be private; if it is public, call it websecure"));
    }
    let has_tls = !settings.is_empty() || items(&entry_points).any(|name| !["web", "http", "insecure"].contains(&name));
    route.priority = priority.parse().ok().filter(|number| *number != 0).or(i64::try_from(rule.len()).ok());
    let found = match backends.get(backend.to_ascii_lowercase().trim_end_matches("@docker")) {
        None if (backend.is_empty() && backends.len() < 2) || backend == "noop@internal" => backends.values().next(),
        None => return Err("its service must be one that this container's labels define".to_owned()),
        found => found,
    };
    for (key, value) in found.into_iter().flatten() {
        match (key.trim_start_matches("loadbalancer."), value.as_str()) {
            ("server.port", _) => route.port = Some(value.parse().map_err(|_| format!("{value:?} is not a port"))?),
            ("server.scheme", "http") | ("passhostheader", "true") => {}
            ("server.scheme", "h2c") => route.rules.is_http2 = true,
            ("server.scheme" | "server.url", _) => return Err("ingress sends only plain HTTP, to the container itself".to_owned()),
            _ => out.note(&route.place, format!("{key} is not applied")),
        }
    }
    let (matches, mut all) = (rule::parse(&rule), Vec::new());
    for (host, prefix) in matches.clone().unwrap_or_else(|| vec![("", "")]) {
        let mut route = Route { hosts: vec![host.to_ascii_lowercase()], prefix: prefix.to_owned(), ..route.clone() };
        middlewares.apply(&names, &mut route, out)?;
        // Ingress redirects to HTTPS by itself.
        if route.redirects_to_https && !has_tls && !entry_points.is_empty() {
            continue;
        }
        matches.as_ref().ok_or("its rule must consist of Host, and optionally PathPrefix")?;
        all.push(route);
    }
    Ok(all)
}
