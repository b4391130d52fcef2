//! Spelling suggestions for "did you mean" hints.

/// Maximum name length in bytes. Longer names get no suggestion, because a comparison costs the product of the two lengths.
const MAX_NAME_BYTES: usize = 48;
/// Maximum number of candidates compared.
const MAX_CANDIDATES: usize = 500;

/// Returns the candidate closest to `name` if it is a likely typo: one edit away, or two for a name longer than four bytes.
pub(crate) fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > MAX_NAME_BYTES {
        return None;
    }
    let allowed = if name.len() > 4 { 2 } else { 1 };
    let matches = candidates
        .take(MAX_CANDIDATES)
        .filter(|candidate| candidate.len().abs_diff(name.len()) <= allowed)
        .map(|candidate| (strsim::osa_distance(name, candidate), candidate))
        .filter(|&(distance, _)| distance <= allowed);
    matches.min().map(|(_, candidate)| candidate)
}

/// Advice for an undefined name that looks like a variable of the task or the node, which Nix must not interpolate.
pub(crate) fn escape_hint(name: &str) -> Option<String> {
    let is_environment =
        name.starts_with("NOMAD_") || name.len() > 1 && name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'));
    let rest = if matches!(name, "attr" | "node" | "meta" | "device" | "secret") { ".NAME" } else { "" };
    (is_environment || !rest.is_empty()).then(|| {
        format!("; if it is set at run time, write \\${{{name}{rest}}} in a \"string\", or ''${{{name}{rest}}} in an ''indented string''")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_likely_typos() {
        let names = ["count", "driver", "config", "env"];
        assert_eq!(nearest("cuont", names.into_iter()), Some("count"));
        assert_eq!(nearest("drivers", names.into_iter()), Some("driver"));
        assert_eq!(nearest("evn", names.into_iter()), Some("env"));
        assert_eq!(nearest("resources", names.into_iter()), None);
        assert_eq!(nearest(&"x".repeat(49), names.into_iter()), None);
    }
}
