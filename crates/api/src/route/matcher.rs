//! Finds the route of a request.
//!
//! The most specific path wins, whatever the method: the one with the most literal segments, then the one whose literals come first. To
//! address a job whose ID ends in an action's name, such as `a/plan`, the caller must therefore escape the slash.

use super::{Method, Route, RouteError, endpoint::ENTRIES, spec::Constructor};
use percent_encoding::percent_decode_str;
use std::{cmp::Reverse, collections::BTreeMap, sync::LazyLock};

/// Unsupported Nomad routes that would otherwise match a different route. A table entry with the same method and path takes precedence.
const UNSUPPORTED: &[(Method, &str)] =
    &[(Method::Put, "/v1/volumes"), (Method::Put, "/v1/agent/servers"), (Method::Put, "/v1/operator/autopilot/configuration")];

/// First path segments under which Nomad has more routes than floe. An unknown path under one of them is reported as unsupported.
const NOMAD_PREFIXES: &str = "acl event namespace namespaces operator plugin plugins quota quotas quota-usages recommendation \
                              recommendations scaling search sentinel system validate volume volumes";
/// As [`NOMAD_PREFIXES`], but applies only to paths with more than one segment.
const NOMAD_PARENTS: &str = "agent allocation client deployment evaluations jobs node service";

struct Pattern {
    method: Method,
    segments: Vec<&'static str>,
    /// Lower is more specific: the number of literals, then the kind of each segment.
    rank: (Reverse<usize>, Vec<Kind>),
    constructor: Option<Constructor>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Literal,
    One,
    Many,
}

impl Pattern {
    fn new(method: Method, path: &'static str, constructor: Option<Constructor>) -> Self {
        let segments: Vec<_> = split(path);
        let kind = |segment: &&str| match segment.strip_suffix('}') {
            None => Kind::Literal,
            Some(name) if name.ends_with('*') => Kind::Many,
            Some(_) => Kind::One,
        };
        let kinds: Vec<_> = segments.iter().map(kind).collect();
        let literals = kinds.iter().filter(|kind| **kind == Kind::Literal).count();
        Self { method, segments, rank: (Reverse(literals), kinds), constructor }
    }

    /// Returns the path segments captured by each parameter, or `None` if the path does not match.
    fn capture<'p>(&self, mut path: &'p [&'p str]) -> Option<Vec<&'p [&'p str]>> {
        let extra_segments = path.len().checked_sub(self.segments.len())?;
        // Most patterns differ only in their last segment, and are ruled out here without an allocation.
        if self.rank.1.last() == Some(&Kind::Literal) && path.last() != self.segments.last() {
            return None;
        }
        let mut parameters = Vec::new();
        for (segment, kind) in self.segments.iter().zip(&self.rank.1) {
            let taken = path.split_off(..if *kind == Kind::Many { extra_segments + 1 } else { 1 })?;
            if *kind != Kind::Literal {
                parameters.push(taken);
            } else if taken != [*segment] {
                return None;
            }
        }
        path.is_empty().then_some(parameters)
    }
}

/// Splits a path into the segments after `/v1`. For a path outside `/v1`, the first segment is empty.
fn split(path: &str) -> Vec<&str> {
    let rest = path.strip_prefix("/v1/").filter(|rest| !rest.starts_with('/')).unwrap_or(path);
    rest.strip_suffix('/').unwrap_or(rest).split('/').collect()
}

/// Patterns by their first segment, the most specific first.
static PATTERNS: LazyLock<BTreeMap<&str, Vec<Pattern>>> = LazyLock::new(|| {
    let declared = ENTRIES.iter().flat_map(|(spec, constructor)| {
        let paths = std::iter::once((spec.method, spec.path)).chain(spec.options.aliases.iter().copied());
        paths.map(|(method, path)| Pattern::new(method, path, Some(*constructor)))
    });
    let mut all: Vec<_> = declared.chain(UNSUPPORTED.iter().map(|(method, path)| Pattern::new(*method, path, None))).collect();
    all.sort_by(|a, b| a.rank.cmp(&b.rank));
    let mut index = BTreeMap::<_, Vec<_>>::new();
    for pattern in all {
        index.entry(pattern.segments.first().copied().unwrap_or_default()).or_default().push(pattern);
    }
    index
});

pub(super) fn find(method: Method, path: &str) -> Result<Route, RouteError> {
    // Escape the name so that writes reach a policy named "self" instead of the GET-only `/v1/acl/policy/self` route.
    let path = if method != Method::Get && path == "/v1/acl/policy/self" { "/v1/acl/policy/%73elf" } else { path };
    let segments = split(path);
    let head = *segments.first().filter(|_| path.starts_with('/')).ok_or(RouteError::NotFound)?;
    let candidates = PATTERNS.get(head).into_iter().flatten();
    let mut matches = candidates.filter_map(|pattern| Some((pattern, pattern.capture(&segments)?))).peekable();
    let Some(&(best, _)) = matches.peek() else {
        let is_in = |list: &str| list.split(' ').any(|known| known == head);
        // If the path lacks only its ID, report "not found" rather than "not supported".
        let lacks_id = path.ends_with('/') && find(method, &format!("{path}-")).is_ok();
        let is_known = !lacks_id && (is_in(NOMAD_PREFIXES) || segments.len() > 1 && is_in(NOMAD_PARENTS));
        return Err(if is_known { RouteError::NotSupportedYet } else { RouteError::NotFound });
    };
    let found = matches.take_while(|(pattern, _)| pattern.rank == best.rank).find(|(pattern, _)| pattern.method == method);
    let (pattern, parameters) = found.ok_or(RouteError::MethodNotAllowed)?;
    let constructor = pattern.constructor.ok_or(RouteError::NotSupportedYet)?;
    let mut values = parameters.iter().map(|parts| percent_decode_str(&parts.join("/")).decode_utf8_lossy().into_owned());
    Ok(constructor(&mut || values.next().unwrap_or_default()))
}
