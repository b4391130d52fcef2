//! Defaults for services and checks, and service name expansion.

use super::{connect, default_if_empty};
use crate::{
    Nanos,
    service::{CheckRestart, PROVIDER_NATIVE, Service, ServiceCheck, ServiceWeights, routes::Ingress},
};

/// Default `check_restart` grace period after a task restarts.
const DEFAULT_GRACE: Nanos = Nanos::from_secs(1);

/// A permanent redirect that preserves the request method.
const DEFAULT_REDIRECT_STATUS: i64 = 308;

/// The values of the placeholders in a service name.
pub(super) struct PlaceholderValues<'a> {
    pub job: &'a str,
    pub group: &'a str,
    pub task: &'a str,
}

pub(super) fn service(s: &mut Service, names: &PlaceholderValues<'_>) {
    default_if_empty(&mut s.name, "${BASE}");
    s.name = expand(&s.name, names);
    default_if_empty(&mut s.provider, PROVIDER_NATIVE);
    default_if_empty(&mut s.address_mode, "auto");
    default_if_empty(&mut s.on_update, "require_healthy");
    s.hostnames.iter_mut().for_each(|host| host.make_ascii_lowercase());
    s.ingress.iter_mut().for_each(|block| ingress(block));
    s.check_restart.iter_mut().for_each(check_restart);
    if let Some(ServiceWeights { passing, warning }) = &mut s.weights {
        for weight in [passing, warning] {
            *weight = if *weight == 0 { 1 } else { *weight };
        }
    }
    s.identity.iter_mut().for_each(super::block::identity);
    for c in &mut s.checks {
        fill_check_defaults(c, &s.name, &s.on_update, s.check_restart.as_ref());
    }
    s.connect.iter_mut().for_each(connect::connect);
}

/// Normalizes host names and paths, which match case-insensitively; paths also match with or without a trailing slash.
fn ingress(block: &mut Ingress) {
    let path = |path: &mut String| {
        path.make_ascii_lowercase();
        while path.len() > 1 && path.ends_with('/') {
            path.pop();
        }
    };
    block.paths.iter_mut().for_each(path);
    block.canary_hostnames.iter_mut().for_each(|host| host.make_ascii_lowercase());
    for redirect in &mut block.redirects {
        redirect.host.make_ascii_lowercase();
        default_if_empty(&mut redirect.path, "/");
        path(&mut redirect.path);
        if redirect.status == 0 {
            redirect.status = DEFAULT_REDIRECT_STATUS;
        }
    }
}

fn fill_check_defaults(c: &mut ServiceCheck, service: &str, on_update: &str, restart: Option<&CheckRestart>) {
    if c.name.is_empty() {
        c.name = format!("service: {service:?} check");
    }
    default_if_empty(&mut c.on_update, on_update);
    if c.check_type == "http" {
        default_if_empty(&mut c.method, "GET");
        default_if_empty(&mut c.protocol, "http");
    }
    c.check_restart = c.check_restart.take().or_else(|| restart.filter(|_| c.role.is_none()).cloned());
    c.check_restart.iter_mut().for_each(check_restart);
}

fn check_restart(r: &mut CheckRestart) {
    r.grace.get_or_insert(DEFAULT_GRACE);
}

/// Replaces `${JOB}`, `${TASKGROUP}`, `${TASK}` and `${BASE}` (all three, joined by dashes). Other placeholders are left for the client.
///
/// Names that could themselves form a placeholder are not substituted, which keeps the expansion idempotent.
fn expand(text: &str, names: &PlaceholderValues<'_>) -> String {
    let is_literal = |s: &str| !s.is_empty() && !s.contains(['$', '{', '}']);
    let all_literal = is_literal(names.job) && is_literal(names.group) && is_literal(names.task);
    let base = format!("{}-{}-{}", names.job, names.group, names.task);
    let mut out = String::with_capacity(text.len() + base.len());
    let mut rest = text;
    while let Some(start) = rest.find("${") {
        let (before, tail) = rest.split_at(start);
        out.push_str(before);
        let Some(end) = tail.find('}') else {
            out.push_str(tail);
            return out;
        };
        let (placeholder, after) = tail.split_at(end + 1);
        out.push_str(match placeholder {
            "${BASE}" if all_literal => &base,
            "${JOB}" if is_literal(names.job) => names.job,
            "${TASKGROUP}" if is_literal(names.group) => names.group,
            "${TASK}" if is_literal(names.task) => names.task,
            other => other,
        });
        rest = after;
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_once() {
        let names = PlaceholderValues { job: "shop", group: "web", task: "nginx" };
        for (text, want) in [
            ("${BASE}", "shop-web-nginx"),
            ("${JOB}-x", "shop-x"),
            ("a-${TASKGROUP}.${TASK}", "a-web.nginx"),
            ("${NOMAD_DC}-${JOB}", "${NOMAD_DC}-shop"),
            ("${JOB", "${JOB"),
            ("plain", "plain"),
            ("", ""),
        ] {
            assert_eq!(expand(text, &names), want);
        }
        let with_placeholder = PlaceholderValues { job: "${TASK}", group: "", task: "t" };
        assert_eq!(expand("${JOB}/${TASKGROUP}/${TASK}/${BASE}", &with_placeholder), "${JOB}/${TASKGROUP}/t/${BASE}");
    }
}
