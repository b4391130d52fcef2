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
        .map(|candidate| (edit_distance(name.as_bytes(), candidate.as_bytes()), candidate))
        .filter(|&(distance, _)| distance <= allowed);
    matches.min().map(|(_, candidate)| candidate)
}

/// The optimal string alignment distance: insertions, deletions, substitutions and adjacent transpositions.
fn edit_distance(a: &[u8], b: &[u8]) -> usize {
    let mut two_rows_up: Vec<usize> = Vec::new();
    let mut previous_row: Vec<usize> = (0..=b.len()).collect();
    let mut prev_a = None;
    for (row, &x) in a.iter().enumerate() {
        let mut current = Vec::with_capacity(previous_row.len());
        current.push(row + 1);
        let mut prev_b = None;
        for (column, &y) in b.iter().enumerate() {
            let at = |line: &[usize], index: usize| line.get(index).copied().unwrap_or(usize::MAX - 1);
            let replaced = at(&previous_row, column) + usize::from(x != y);
            let mut best = replaced.min(at(&previous_row, column + 1) + 1).min(at(&current, column) + 1);
            if prev_a == Some(y) && prev_b == Some(x) && column > 0 {
                best = best.min(at(&two_rows_up, column - 1) + 1);
            }
            current.push(best);
            prev_b = Some(y);
        }
        two_rows_up = std::mem::replace(&mut previous_row, current);
        prev_a = Some(x);
    }
    previous_row.last().copied().unwrap_or(0)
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

    #[test]
    fn edit_distance_counts_edits() {
        assert_eq!(edit_distance(b"", b"abc"), 3);
        assert_eq!(edit_distance(b"abc", b"abc"), 0);
        assert_eq!(edit_distance(b"abcd", b"acbd"), 1);
        assert_eq!(edit_distance(b"kitten", b"sitting"), 3);
    }
}
