//! Glob patterns for names: `*` matches any text, including the empty string.

use std::collections::BTreeMap;

/// Whether `name` matches `pattern`. Runs in O(pattern length * name length) at worst.
pub(crate) fn fits(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let Some(mut left) = name.strip_prefix(first) else { return false };
    let mut parts = rest.split('*').peekable();
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return left.ends_with(part);
        }
        // Taking the earliest match leaves the longest remainder for the following parts.
        let Some((_, after)) = left.split_once(part).filter(|_| !part.is_empty()).or(part.is_empty().then_some(("", left))) else {
            return false;
        };
        left = after;
    }
    true
}

/// Sort key for matching patterns: a pattern without wildcards ranks highest, then the one with the most literal characters.
pub(super) fn closeness(pattern: &str) -> (bool, usize) {
    (!pattern.contains('*'), pattern.chars().filter(|c| *c != '*').count())
}

/// Returns the value of the most specific pattern that matches `name`. Other matching patterns are ignored.
pub(super) fn closest<'r, V>(said: &'r BTreeMap<String, V>, name: &str) -> Option<&'r V> {
    if let Some(exactly) = said.get(name) {
        return Some(exactly);
    }
    said.iter().filter(|(pattern, _)| fits(pattern, name)).max_by_key(|(pattern, _)| closeness(pattern)).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Brute-force reference implementation.
    fn fits_slowly(pattern: &[u8], name: &[u8]) -> bool {
        match (pattern, name) {
            ([], []) => true,
            ([b'*', rest @ ..], name) => (0..=name.len()).any(|n| fits_slowly(rest, name.get(n..).unwrap_or_default())),
            ([p, pattern @ ..], [n, name @ ..]) => p == n && fits_slowly(pattern, name),
            _ => false,
        }
    }

    proptest! {
        #[test]
        fn stars_stand_for_any_text(pattern in "[ab*]{0,8}", name in "[ab]{0,10}") {
            prop_assert_eq!(fits(&pattern, &name), fits_slowly(pattern.as_bytes(), name.as_bytes()));
        }
    }

    #[test]
    fn the_closest_pattern_counts_alone() {
        let said: BTreeMap<String, u8> =
            [("*", 0), ("prod-*", 1), ("*-web", 2), ("prod-web", 3), ("prod-api-*", 4)].map(|(k, v)| (k.to_owned(), v)).into();
        let of = |name: &str| closest(&said, name).copied();
        assert_eq!(["dev", "prod-db", "dev-web", "prod-web", "prod-api-1"].map(of), [Some(0), Some(1), Some(2), Some(3), Some(4)]);
        assert_eq!(closest(&BTreeMap::<String, u8>::new(), "dev"), None);
    }
}
