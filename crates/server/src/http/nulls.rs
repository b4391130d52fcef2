//! Sends `null` for the empty lists, maps and times that are `null` in Nomad.
//!
//! Go programs tell the two apart: nomad-pack takes any `FailedTGAllocs` other than `null` for a failed placement. They also decode either
//! form without an error. Other clients may not: released versions of floe-api refuse `null`, as do those of `floe cluster apply`, which
//! uses curl. The form therefore depends on the `User-Agent`.

use super::reply::Reply;
use axum::http::{HeaderMap, header};
use floe_api::{
    Route,
    route::{NULL_ON_SUCCESS, TYPED_USER_AGENT},
};

/// Further fields that are `null` in Nomad when they are empty.
const NULL_WHEN_EMPTY: &str = "\
    Actions Affinities Allocs Annotations Args Artifacts CanaryMeta CanaryTags ClassEligibility ClassExhausted ClassFiltered \
    ConstraintFiltered Constraints CreatedEvals Datacenters Devices Diffs DimensionExhausted DynamicPorts Env EvalIDs Events Fields \
    FinishedAt Header HostNetworks Identities LastRestart Meta MetaOptional MetaRequired Networks NextPeriodicLaunch Objects \
    PlacedCanaries Policies Policy Ports PreemptedAllocations QuotaExhausted RelatedEvals RequireProgressBy ReservedPorts \
    ResourcesExhausted Roles ScalingPolicies ScoreMetaData Scores Secrets Services Spreads StartedAt TaggedAddresses Target TaskStates \
    Templates Updates VariableFlags VolumeMounts Volumes WaitUntil";

/// An empty list, an empty map and an unset time, each with the colon before it.
const EMPTY_VALUES: [&[u8]; 3] = [b":[]", b":{}", b":\"0001-01-01T00:00:00Z\""];

/// Fields with content of the user's own, whose keys are not field names.
const FREE_FORM: &[&str] = &["Config", "Env", "Header", "Items", "Meta", "Policy"];

/// Which empty fields of a response are `null`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Nulls {
    None,
    /// Those whose `null` means success.
    Outcomes,
    All,
}

impl Nulls {
    pub(super) fn for_request(headers: &HeaderMap, route: &Route) -> Self {
        match headers.get(header::USER_AGENT) {
            None => Self::None,
            Some(agent) if agent.is_empty() || agent == TYPED_USER_AGENT => Self::None,
            Some(_) if route.spec().section.starts_with("Consul") => Self::None,
            Some(agent) if agent.as_bytes().starts_with(b"Go-http-client/") => Self::All,
            Some(_) => Self::Outcomes,
        }
    }

    pub(super) fn apply(self, mut reply: Reply) -> Reply {
        if let Reply::Json { body, .. } = &mut reply
            && self != Self::None
        {
            *body = self.rewrite(body);
        }
        reply
    }

    fn covers(self, key: &[u8]) -> bool {
        contains(NULL_ON_SUCCESS, key) || self == Self::All && NULL_WHEN_EMPTY.split(' ').any(|name| name.as_bytes() == key)
    }

    /// Rewrites compact JSON in one pass. Parsing it into a tree would cost several times as much as producing it.
    fn rewrite(self, json: &[u8]) -> Vec<u8> {
        let (mut out, mut rest) = (Vec::with_capacity(json.len()), json);
        // The nesting depth inside a free-form value, or zero outside one.
        let mut free_depth = 0_usize;
        while let Some(token) = rest.split_off(..token_len(rest)).filter(|token| !token.is_empty()) {
            out.extend_from_slice(token);
            match token {
                [b'{' | b'['] if free_depth > 0 => free_depth += 1,
                [b'}' | b']'] => free_depth = free_depth.saturating_sub(1),
                [b'"', key @ .., b'"'] if free_depth == 0 => {
                    if let Some(after) = EMPTY_VALUES.into_iter().find_map(|empty| rest.strip_prefix(empty)).filter(|_| self.covers(key)) {
                        out.extend_from_slice(b":null");
                        rest = after;
                    } else if let Some(after) = rest.strip_prefix(b":{").filter(|_| contains(FREE_FORM, key)) {
                        out.extend_from_slice(b":{");
                        (rest, free_depth) = (after, 1);
                    }
                }
                _ => {}
            }
        }
        out
    }
}

fn contains(names: &[&str], key: &[u8]) -> bool {
    names.iter().any(|name| name.as_bytes() == key)
}

/// The length of the string at the start of `json`, with its quotes, or else 1.
fn token_len(json: &[u8]) -> usize {
    let [b'"', content @ ..] = json else { return 1 };
    let mut is_escaped = false;
    let is_end = |byte: &u8| {
        let is_end = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_end
    };
    content.iter().position(is_end).map_or(json.len(), |end| end + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_empty_fields_change() {
        let rewrite = |nulls: Nulls, json: &str| String::from_utf8_lossy(&nulls.rewrite(json.as_bytes())).into_owned();
        let plan = r#"{"A":"\\","Config":{"x":[{}]},"FailedTGAllocs":{},"CreatedEvals":[],"Other":[]}"#;
        let outcomes = plan.replace(r#"Allocs":{}"#, r#"Allocs":null"#);
        assert_eq!(rewrite(Nulls::Outcomes, plan), outcomes);
        assert_eq!(rewrite(Nulls::All, plan), outcomes.replace(r#"Evals":[]"#, r#"Evals":null"#));
        for unchanged in [
            "",
            "[]",
            r#"{"FailedTGAllocs":{"g":{}}}"#,
            r#"{"Text":"{\"FailedTGAllocs\":{}}"}"#,
            r#"{"Config":{"a":[{"b":"}"}],"FailedTGAllocs":{}}}"#,
        ] {
            assert_eq!(rewrite(Nulls::All, unchanged), unchanged);
        }
    }
}
