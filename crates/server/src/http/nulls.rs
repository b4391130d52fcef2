//! Sends `null` for the empty lists, maps and times that are `null` in Nomad.
//!
//! Go programs tell the two apart: nomad-pack takes any `FailedTGAllocs` other than `null` for a failed placement. They also decode either
//! form without an error. Other clients may not: released versions of floe-api refuse `null`, as do those of `floe cluster apply`, which
//! uses curl. The form therefore depends on the `User-Agent`.

use axum::http::{HeaderMap, header};
use floe_api::{
    Route,
    route::{NULL_ON_SUCCESS, TYPED_USER_AGENT},
};
use serde::de::IgnoredAny;
use std::{collections::BTreeSet, sync::LazyLock};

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

/// Whether the caller may be a release of floe-api.
pub(super) fn is_typed_client(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_none_or(|agent| agent.is_empty() || agent == TYPED_USER_AGENT)
}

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
            _ if is_typed_client(headers) || route.spec().section.starts_with("Consul") => Self::None,
            Some(agent) if agent.as_bytes().starts_with(b"Go-http-client/") => Self::All,
            _ => Self::Outcomes,
        }
    }

    /// Converts a compact JSON value.
    pub(super) fn apply(self, json: Vec<u8>) -> Vec<u8> {
        let may_change = match self {
            Self::None => false,
            Self::Outcomes => str::from_utf8(&json).is_ok_and(|text| NULL_ON_SUCCESS.iter().any(|name| text.contains(name))),
            Self::All => true,
        };
        if may_change { self.rewrite(&json) } else { json }
    }

    fn covers(self, key: &[u8]) -> bool {
        static NAMES: LazyLock<BTreeSet<&[u8]>> = LazyLock::new(|| NULL_WHEN_EMPTY.split(' ').map(str::as_bytes).collect());
        contains(NULL_ON_SUCCESS, key) || self == Self::All && NAMES.contains(key)
    }

    /// Rewrites compact JSON in one pass. Parsing it into a tree would cost several times as much as producing it.
    fn rewrite(self, json: &[u8]) -> Vec<u8> {
        let (mut out, mut rest) = (Vec::with_capacity(json.len()), json);
        while let Some(colon) = rest.windows(3).position(|start| matches!(start, [b':', b'{' | b'[', _] | b":\"0")) {
            let (before, value) = rest.split_at(colon);
            out.extend_from_slice(before);
            let key = last_key(&out).unwrap_or_default();
            if let Some(after) = EMPTY_VALUES.into_iter().find_map(|empty| value.strip_prefix(empty)).filter(|_| self.covers(key)) {
                out.extend_from_slice(b":null");
                rest = after;
                continue;
            }
            let free_form = value.strip_prefix(b":").filter(|value| value.starts_with(b"{") && contains(FREE_FORM, key));
            let (unchanged, after) = value.split_at(1 + free_form.map_or(0, value_len));
            out.extend_from_slice(unchanged);
            rest = after;
        }
        out.extend_from_slice(rest);
        out
    }
}

fn contains(names: &[&str], key: &[u8]) -> bool {
    names.iter().any(|name| name.as_bytes() == key)
}

/// The alphabetic key with which `json` ends. Text inside a string cannot look like one, because its quotes follow a backslash.
fn last_key(json: &[u8]) -> Option<&[u8]> {
    let json = json.strip_suffix(b"\"")?;
    let (before, key) = json.split_at(json.iter().rposition(|byte| !byte.is_ascii_alphabetic())? + 1);
    matches!(before, [.., b'{' | b',', b'"']).then_some(key)
}

/// The length of the value at the start of `json`.
fn value_len(json: &[u8]) -> usize {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<IgnoredAny>();
    if matches!(values.next(), Some(Ok(_))) { values.byte_offset() } else { json.len() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_empty_fields_change() {
        let rewrite = |nulls: Nulls, json: &str| String::from_utf8_lossy(&nulls.apply(json.into())).into_owned();
        let plan = r#"{"A":"\\","Config":{"x":[{}]},"FailedTGAllocs":{},"CreatedEvals":[],"Other":[]}"#;
        let outcomes = plan.replace(r#"Allocs":{}"#, r#"Allocs":null"#);
        assert_eq!(rewrite(Nulls::Outcomes, plan), outcomes);
        assert_eq!(rewrite(Nulls::All, plan), outcomes.replace(r#"Evals":[]"#, r#"Evals":null"#));
        let times = r#"{"Items":[{"Meta":{},"StartedAt":"0001-01-01T00:00:00Z"}]}"#;
        assert_eq!(rewrite(Nulls::All, times), r#"{"Items":[{"Meta":null,"StartedAt":null}]}"#);
        for unchanged in [
            r#"{"a,\"Meta":{},"b":["Meta",":{}"]}"#,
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
