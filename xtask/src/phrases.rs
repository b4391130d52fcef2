//! Checks that the crates which make decisions do not search a message for literal words.

const DECIDING: [&str; 5] = ["control", "problems", "scheduler", "state", "tasks"];
const SEARCHES: [&str; 5] = [".contains(\"", ".starts_with(\"", ".ends_with(\"", ".strip_prefix(\"", ".split_once(\""];
/// These only choose how a message is shown.
const COSMETIC: [&str; 5] = ["Connection refused", "missing ", "not supported yet", "ports: ", "service: "];

/// Names the first such search. `path` is relative to the workspace.
pub(crate) fn check(path: &str, text: &str) -> Option<String> {
    let (package, _) = path.strip_prefix("crates/")?.split_once("/src/")?;
    if !DECIDING.contains(&package) || path.contains("/tests/") || path.ends_with("tests.rs") {
        return None;
    }
    let product = text.split("mod tests {").next()?;
    let mut literals = SEARCHES.iter().flat_map(|call| product.split(call).skip(1)).filter_map(|rest| rest.split('"').next());
    let words = literals.find(|literal| literal.contains(' ') && literal.contains(char::is_alphabetic) && !COSMETIC.contains(literal))?;
    Some(format!("{path}: searches a message for {words:?}; use a field, or floe_model::phrase::Phrase"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn words_are_refused_and_names_are_not() {
        assert!(super::check("crates/control/src/a.rs", r#"text.contains("rolling back")"#).is_some());
        assert!(super::check("crates/control/src/a.rs", r#"key.starts_with("unique.")"#).is_none());
    }
}
