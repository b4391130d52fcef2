//! Checks that every source file starts with a `//!` comment that states its purpose and constraints.

/// Returns a violation unless the file's first line is a non-empty inner doc comment.
pub(crate) fn check(path: &str, text: &str) -> Option<String> {
    let first = text.lines().next().unwrap_or_default();
    let has_header = first.strip_prefix("//!").is_some_and(|rest| rest.starts_with(' ') && !rest.trim().is_empty());
    (!has_header).then(|| format!("{path}:1: the file does not open with `//! what it is for`"))
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn a_doc_comment_on_the_first_line_passes() {
        assert_eq!(check("a.rs", "//! Adds numbers.\nfn main() {}"), None);
    }

    #[test]
    fn anything_else_is_reported() {
        for text in ["", "//!\n", "//! \n", "// plain\n", "use std::fs;\n", "\n//! too late\n", "/// outer\n"] {
            let violation = check("a.rs", text);
            assert!(violation.is_some_and(|text| text.starts_with("a.rs:1:")), "{text:?} passed");
        }
    }
}
