//! Checks that product code uses the shared helpers, by looking for the usual spellings of hand-written copies.

/// The text to look for, the files that may contain it, and what to use instead.
const RULES: &[(&str, &[&str], &str)] = &[
    ("PoisonError", &[], "parking_lot"),
    ("{byte:02x}", &[], "hex::encode"),
    ("{b:02x}", &[], "hex::encode"),
    ("backoff * 2", &[], "floe_errors::Backoff"),
    ("backoff *= 2", &[], "floe_errors::Backoff"),
    ("delay * 2", &[], "floe_errors::Backoff"),
    ("retry * 2", &[], "floe_errors::Backoff"),
    ("SystemTime::now().duration_since(UNIX_EPOCH", &[], "floe_os::unix_time"),
    ("extension(\"new\")", &["crates/os/src/files.rs", "crates/forward/src/table.rs"], "floe_os::write_atomic"),
    ("::handshake(Tokio", &["crates/https/src/direct.rs"], "floe_https::direct"),
];

/// Reports the copies in one file. `path` is relative to the workspace.
pub(crate) fn check(path: &str, text: &str) -> Vec<String> {
    let is_product = path.starts_with("crates/") && path.contains("/src/") && !path.starts_with("crates/sim/");
    if !is_product || path.contains("/tests/") || path.ends_with("tests.rs") {
        return Vec::new();
    }
    let mut violations = Vec::new();
    for (line, number) in text.lines().take_while(|line| !line.ends_with("mod tests {")).zip(1..) {
        let broken = RULES.iter().filter(|(pattern, owners, _)| line.contains(pattern) && !owners.contains(&path));
        violations.extend(broken.map(|(pattern, _, helper)| format!("{path}:{number}: `{pattern}`: use {helper}")));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_reported_outside_owners_and_tests() {
        let text = "path.with_extension(\"new\");\nmod tests {\nPoisonError";
        assert_eq!(check("crates/a/src/b.rs", text), ["crates/a/src/b.rs:1: `extension(\"new\")`: use floe_os::write_atomic"]);
        for path in ["crates/os/src/files.rs", "crates/a/tests/b.rs", "crates/a/examples/b.rs", "crates/a/src/tests.rs"] {
            assert_eq!(check(path, text), Vec::<String>::new(), "{path}");
        }
    }
}
