//! Recognizes Docker Compose and other YAML files, which would otherwise be reported as HCL syntax errors.

/// The error for a job file that is YAML. The content decides, because input from a pipe or the API has no file name.
pub(crate) fn refusal(name: &str, source: &str) -> Option<String> {
    let first = source.lines().find(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'))?;
    // Nix is the only job syntax that can start like a YAML key, with a function such as `args: { ... }`.
    let starts_like_yaml = first.starts_with("---") || key(first).is_some();
    let has_key = |wanted: &str| source.lines().any(|line| key(line) == Some(wanted));
    let has_extension = name.rsplit_once('.').is_some_and(|(_, end)| ["yaml", "yml"].iter().any(|yaml| end.eq_ignore_ascii_case(yaml)));
    if starts_like_yaml && source.lines().any(|line| line.split('#').next().is_some_and(|code| code.trim_end() == "services:")) {
        Some(
            "this command does not read Docker Compose files: `floe deploy` runs one, and `floe job convert` turns it into job files"
                .to_owned(),
        )
    } else if starts_like_yaml && (has_extension || has_key("apiVersion")) {
        Some("floe does not read YAML: write the job in HCL, JSON or Nix; `floe job init` creates an example".to_owned())
    } else {
        None
    }
}

/// The key of a top-level YAML entry.
fn key(line: &str) -> Option<&str> {
    let (key, _) = line.split_once(':')?;
    (!key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))).then_some(key)
}
