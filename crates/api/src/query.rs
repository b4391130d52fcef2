//! Query parameters shared by all routes, parsed the way Nomad clients write them.

use floe_model::{Namespace, Nanos, ids::DEFAULT_NAMESPACE};
use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

/// Maximum wait time of a blocking query: 300 s, as the protocol specifies.
pub const MAX_WAIT: Nanos = Nanos::from_mins(5);
/// Maximum query string length in bytes.
pub const MAX_QUERY_BYTES: usize = 8 * 1024;

/// Flags that an empty value sets: those that Nomad and Consul only test for presence, and floe's own. Go's clients add `=` to a bare name.
const SET_WHEN_EMPTY: &[&str] =
    &["cancel", "check", "full", "gzip", "live", "lock-acquire", "lock-release", "lock-renew", "passing", "pretty", "stale", "timestamps"];

/// A parsed query string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    params: BTreeMap<String, String>,
    /// The second and later values of repeated parameters.
    repeated: Vec<(String, String)>,
    /// The parameters that have no `=`.
    bare: BTreeSet<String>,
}

/// An invalid query parameter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid query parameter {name}: {reason}")]
pub struct QueryError {
    name: String,
    reason: String,
}

impl Query {
    /// Parses the part after `?`. As in Go, the first value of a repeated parameter wins.
    ///
    /// # Errors
    /// If the query is longer than [`MAX_QUERY_BYTES`].
    pub fn parse(text: &str) -> Result<Query, QueryError> {
        if text.len() > MAX_QUERY_BYTES {
            return Err(QueryError { name: "*".to_owned(), reason: format!("the query is longer than {MAX_QUERY_BYTES} bytes") });
        }
        let (mut params, mut repeated, mut bare) = (BTreeMap::new(), Vec::new(), BTreeSet::new());
        for pair in text.split('&').filter(|p| !p.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decode = |s: &str| percent_encoding::percent_decode_str(&s.replace('+', " ")).decode_utf8_lossy().into_owned();
            if let Entry::Vacant(first) = params.entry(decode(key)) {
                bare.extend((!pair.contains('=')).then(|| first.key().clone()));
                first.insert(decode(value));
            } else {
                repeated.push((decode(key), decode(value)));
            }
        }
        Ok(Query { params, repeated, bare })
    }

    /// All parameters, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.params.iter().map(|(k, v)| (k.as_str(), v.as_str()))
    }

    /// Encodes the query for a URI, including the leading `?`. Empty if there are no parameters.
    pub fn to_uri(&self) -> String {
        let encode = |text: &str| percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string();
        let pair = |(name, value): (&str, &str)| {
            if self.bare.contains(name) { encode(name) } else { format!("{}={}", encode(name), encode(value)) }
        };
        let pairs: Vec<String> = self.iter().map(pair).collect();
        if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
    }

    /// Every value of a parameter that may be repeated.
    pub fn all<'q>(&'q self, name: &'q str) -> impl Iterator<Item = &'q str> {
        self.get(name).into_iter().chain(self.repeated.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str()))
    }

    /// A parameter's value.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.params.get(name).map(String::as_str)
    }

    /// Parses a boolean parameter in Go's syntax. `name` alone is true. `name=` counts as missing, so that a script's unset variable
    /// does not turn on `purge`; it is true only for a few flags, such as `stale=` and `lock-acquire=`.
    ///
    /// # Errors
    /// If the value is not a boolean.
    pub fn flag(&self, name: &str) -> Result<bool, QueryError> {
        self.flag_or(name, false)
    }

    /// As [`Query::flag`], with the value of a missing parameter.
    ///
    /// # Errors
    /// If the value is not a boolean.
    pub fn flag_or(&self, name: &str, default: bool) -> Result<bool, QueryError> {
        match self.get(name) {
            None => Ok(default),
            Some("") => Ok(default || self.bare.contains(name) || SET_WHEN_EMPTY.contains(&name)),
            Some(value) => parse_bool(value).ok_or_else(|| invalid(name, format!("{value:?} is not a boolean"))),
        }
    }

    /// Parses a numeric parameter.
    ///
    /// # Errors
    /// If the value is not a number.
    pub fn number(&self, name: &str) -> Result<Option<u64>, QueryError> {
        self.get(name).filter(|v| !v.is_empty()).map(|v| v.parse().map_err(|_| invalid(name, format!("{v:?} is not a number")))).transpose()
    }

    /// The `wait` time of a blocking query, capped at [`MAX_WAIT`], which is also the default. Go's duration syntax requires a unit, so a
    /// bare number is rejected.
    ///
    /// # Errors
    /// If the value is not a duration.
    pub fn wait(&self) -> Result<Nanos, QueryError> {
        let Some(text) = self.get("wait").filter(|t| !t.is_empty()) else { return Ok(MAX_WAIT) };
        let wait = Nanos::parse(text).map_err(|e| invalid("wait", e.to_string()))?;
        Ok(if wait.0 <= 0 { MAX_WAIT } else { wait.min(MAX_WAIT) })
    }

    /// The requested namespace; `*` means all namespaces.
    pub fn namespace(&self) -> Namespace {
        self.get("namespace").filter(|n| !n.is_empty()).unwrap_or(DEFAULT_NAMESPACE).into()
    }
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub(crate) fn parse_bool(value: &str) -> Option<bool> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

fn invalid(name: &str, reason: String) -> QueryError {
    QueryError { name: name.to_owned(), reason }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn flags_parse_like_go_booleans() {
        let q = Query::parse("stale&pretty=&a=t&b=False&c=maybe").unwrap();
        assert_eq!(
            [q.flag("stale"), q.flag("pretty"), q.flag("a"), q.flag("b"), q.flag("none")],
            [Ok(true), Ok(true), Ok(true), Ok(false), Ok(false)]
        );
        assert_eq!(q.flag("c").unwrap_err().to_string(), "invalid query parameter c: \"maybe\" is not a boolean");
    }

    #[test]
    fn an_empty_flag_counts_as_missing() {
        let q = Query::parse("purge=&reverse&follow=").unwrap();
        assert_eq!([q.flag("purge"), q.flag("reverse"), q.flag_or("follow", true)], [Ok(false), Ok(true), Ok(true)]);
        assert_eq!(q.to_uri(), "?follow=&purge=&reverse");
        let q = Query::parse("lock-release=&full=&cancel=").unwrap();
        assert_eq!([q.flag("lock-release"), q.flag("full"), q.flag("cancel")], [Ok(true), Ok(true), Ok(true)]);
    }

    #[test]
    fn waits_are_bounded() {
        let wait = |q: &str| Query::parse(q).unwrap().wait().map(|n| n.as_millis());
        assert_eq!(wait(""), Ok(300_000));
        assert_eq!(wait("wait=1500ms"), Ok(1_500));
        assert_eq!(wait("wait=1h"), Ok(300_000));
        assert!(wait("wait=5").is_err());
    }

    #[test]
    fn values_are_decoded_and_length_is_bounded() {
        let q = Query::parse("filter=Tags+contains+%22a%22&namespace=*").unwrap();
        assert_eq!(q.get("filter"), Some("Tags contains \"a\""));
        assert_eq!(q.namespace().as_str(), "*");
        assert!(Query::parse(&"x".repeat(MAX_QUERY_BYTES)).is_ok());
        assert!(Query::parse(&"x".repeat(MAX_QUERY_BYTES + 1)).is_err());
    }
}
