//! Glob patterns for names: `*` matches any text, including the empty string.

use std::collections::BTreeMap;

/// Whether `name` matches `pattern`, in which `*` stands for any text. Runs in O(pattern length * name length) at worst.
pub fn matches_glob(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(head), Some(tail)) = (parts.next(), parts.next_back()) else { return pattern == name };
    // Taking the earliest match leaves the longest remainder for the following parts.
    name.strip_prefix(head)
        .and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some_and(|rest| rest.ends_with(tail))
}

/// Sort key for matching patterns: a pattern without wildcards ranks highest, then the one with the most literal characters.
pub(super) fn specificity(pattern: &str) -> (bool, usize) {
    (!pattern.contains('*'), pattern.chars().filter(|c| *c != '*').count())
}

/// Returns the value of the most specific pattern that matches `name`. Other matching patterns are ignored.
pub(super) fn closest_match<'r, V>(rules: &'r BTreeMap<String, V>, name: &str) -> Option<&'r V> {
    if let Some(exact) = rules.get(name) {
        return Some(exact);
    }
    rules.iter().filter(|(pattern, _)| matches_glob(pattern, name)).max_by_key(|(pattern, _)| specificity(pattern)).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Brute-force reference implementation.
    fn matches_naive(pattern: &[u8], name: &[u8]) -> bool {
        match (pattern, name) {
            ([], []) => true,
            ([b'*', rest @ ..], name) => (0..=name.len()).any(|n| matches_naive(rest, name.get(n..).unwrap_or_default())),
            ([p, pattern @ ..], [n, name @ ..]) => p == n && matches_naive(pattern, name),
            _ => false,
        }
    }

    proptest! {
        #[test]
        fn wildcards_match_any_text(pattern in "[ab*]{0,8}", name in "[ab]{0,10}") {
            prop_assert_eq!(matches_glob(&pattern, &name), matches_naive(pattern.as_bytes(), name.as_bytes()));
        }
    }

    #[test]
    fn most_specific_pattern_wins() {
        let rules: BTreeMap<String, u8> =
            [("*", 0), ("prod-*", 1), ("*-web", 2), ("prod-web", 3), ("prod-api-*", 4)].map(|(k, v)| (k.to_owned(), v)).into();
        let lookup = |name: &str| closest_match(&rules, name).copied();
        assert_eq!(["dev", "prod-db", "dev-web", "prod-web", "prod-api-1"].map(lookup), [Some(0), Some(1), Some(2), Some(3), Some(4)]);
        assert_eq!(closest_match(&BTreeMap::<String, u8>::new(), "dev"), None);
    }
}
