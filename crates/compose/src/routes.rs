//! Ingress routes, from `x-floe` and from Traefik's labels.
//!
//! One route's protection can depend on another, such as `/admin` beside `/`. So if any cannot be carried over, none is published.

mod rule;
mod traefik;

pub(crate) use traefik::Proxies;

use crate::{
    Conversion, Error,
    hcl::{Block, list, string},
    node::{Fields, Node},
    outline::Keys,
    project::Project,
};
use floe_model::{StringMap, service::ingress::is_hostname};

/// What happens to a route's requests.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    allow: Vec<String>,
    basic_auth: StringMap,
    strip_path: bool,
    compress: bool,
    is_http2: bool,
    request_headers: StringMap,
    response_headers: StringMap,
}

#[derive(Clone, Default)]
pub(crate) struct Route {
    /// The key's path, for messages.
    pub(crate) place: String,
    pub(crate) service: String,
    pub(crate) hosts: Vec<String>,
    /// As it is written; empty for all paths.
    prefix: String,
    pub(crate) port: Option<u16>,
    pub(crate) rules: Rules,
    /// Traefik's priority, if it comes from labels.
    priority: Option<i64>,
    redirects_to_https: bool,
}

impl Rules {
    /// Takes `allow` and `basic_auth`.
    pub(crate) fn take(fields: &mut Fields) -> Result<Self, Error> {
        let is_guarded = fields.has("allow") || fields.has("basic_auth");
        let users = fields.map("basic_auth")?.into_entries().map(|(user, hash)| Ok((user, hash.str()?.to_owned())));
        let rules = Self { basic_auth: users.collect::<Result<_, Error>>()?, allow: fields.strings("allow")?, ..Self::default() };
        if is_guarded == rules.is_guarded() { Ok(rules) } else { Err(Error::new(&fields.path, "allow and basic_auth must not be empty")) }
    }

    pub(crate) fn is_guarded(&self) -> bool {
        !self.allow.is_empty() || !self.basic_auth.is_empty()
    }

    fn guards_more_than(&self, other: &Self) -> bool {
        (!self.allow.is_empty() && self.allow != other.allow) || (!self.basic_auth.is_empty() && self.basic_auth != other.basic_auth)
    }
}

impl Route {
    fn path(&self) -> String {
        self.prefix.trim_end_matches('/').to_ascii_lowercase()
    }

    fn has_same_target(&self, other: &Self) -> bool {
        (&self.service, self.path(), self.port, &self.rules) == (&other.service, other.path(), other.port, &other.rules)
    }

    pub(crate) fn ingress_block(&self) -> Block {
        let (rules, mut block) = (&self.rules, Block::new("ingress"));
        if !self.path().is_empty() {
            block.set("paths", list([string(&self.path())]));
        }
        if !rules.allow.is_empty() {
            block.set("allow", list(rules.allow.iter().map(|range| string(range))));
        }
        for (key, is_set, value) in
            [("strip_path", rules.strip_path, "true"), ("compress", rules.compress, "true"), ("protocol", rules.is_http2, "\"http2\"")]
        {
            if is_set {
                block.set(key, value);
            }
        }
        for (key, map) in
            [("basic_auth", &rules.basic_auth), ("request_headers", &rules.request_headers), ("response_headers", &rules.response_headers)]
        {
            block.push(Block::map(key, map.iter().map(|(name, value)| (name.clone(), string(value))).collect()));
        }
        block
    }

    /// Why ingress would let `other` take requests that this route protects under Traefik.
    fn conflict(&self, other: &Self) -> Option<String> {
        let (own, theirs) = (self.path(), other.path());
        match () {
            () if self.hosts != other.hosts || self.has_same_target(other) => None,
            () if own == theirs => Some(format!("{} has the same host and path, with other settings", other.place)),
            () if !self.rules.guards_more_than(&other.rules) || self.priority.is_none() => None,
            () if theirs.starts_with(&own) && self.priority > other.priority => {
                Some(format!("the longer path of {} would win, without this protection", other.place))
            }
            () if own.starts_with(&theirs) && !self.prefix.ends_with('/') => {
                Some(format!("floe would protect {own} and {own}/..., but not {own}.php; if that is enough, write PathPrefix(`{own}/`)"))
            }
            () => None,
        }
    }
}

/// The routes of all services. Those that are `left_out` can still define middlewares.
pub(crate) fn take_all(
    project: &Project<'_>,
    services: &mut [Keys],
    (left_out, proxies): (&[Keys], &Proxies),
    out: &mut Conversion,
) -> Result<Vec<Route>, Error> {
    let (mut all, mut refusals) = (Vec::new(), Vec::new());
    let middlewares = traefik::Middlewares::of(services.iter().chain(left_out), &project.extension.middlewares);
    for keys in services {
        let (own, labelled) = (from_extension(keys)?, traefik::take(keys, proxies.is_opt_in, &middlewares, &mut refusals, out));
        if let Some(route) = own.iter().find(|route| labelled.iter().any(|other| other.rules.guards_more_than(&route.rules))) {
            refusals.push(Error::new(
                &route.place,
                "it would bypass the protection of the Traefik labels; remove them, or set traefik.enable=false",
            ));
        }
        all.extend(own.into_iter().chain(labelled));
    }
    let reason = "Traefik's ports or configuration may restrict access; once the labels say all that matters, set x-floe.skip here";
    refusals.extend(
        proxies.restricting.iter().filter(|_| all.iter().any(|route| route.priority.is_some())).map(|place| Error::new(place, reason)),
    );
    let mut merged = Vec::<Route>::new();
    for route in &all {
        let invalid = route.hosts.iter().find(|host| !is_hostname(host)).map(|host| format!("{host:?} is not a host name with a domain"));
        refusals
            .extend(invalid.or_else(|| all.iter().find_map(|other| route.conflict(other))).map(|reason| Error::new(&route.place, reason)));
        match merged.iter_mut().find(|other| other.has_same_target(route)) {
            Some(other) => other.hosts.extend(route.hosts.iter().filter(|host| !other.hosts.contains(host)).cloned().collect::<Vec<_>>()),
            None => merged.push(route.clone()),
        }
    }
    refusals.iter().for_each(|error| out.refuse(&error.place, format!("no route is published: {}", error.reason)));
    Ok(if refusals.is_empty() { merged } else { Vec::new() })
}

/// One route for each host name and path.
fn from_extension(Keys { name, extension, .. }: &mut Keys) -> Result<Vec<Route>, Error> {
    let (hosts, mut paths) = (extension.strings("hostnames")?, extension.strings("paths")?);
    let route = Route {
        place: extension.path.clone(),
        service: name.clone(),
        port: extension.parse("port", Node::number)?,
        rules: Rules::take(extension)?,
        ..Route::default()
    };
    if hosts.is_empty() && (route.port.is_some() || route.rules.is_guarded() || !paths.is_empty()) {
        return Err(Error::new(route.place, "hostnames is missing"));
    }
    paths.extend(paths.is_empty().then(String::new));
    let pairs = hosts.iter().flat_map(|host| paths.iter().map(move |path| (host, path)));
    Ok(pairs.map(|(host, path)| Route { hosts: vec![host.to_ascii_lowercase()], prefix: path.clone(), ..route.clone() }).collect())
}
