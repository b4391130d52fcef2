//! Command-line preprocessing: accepts long flags with one dash or two, and expands command aliases.

use std::ffi::{OsStr, OsString};

/// Top-level command aliases and their expansions.
pub(crate) const SHORT: &[(&str, &[&str])] = &[
    ("run", &["job", "run"]),
    ("init", &["job", "init"]),
    ("plan", &["job", "plan"]),
    ("stop", &["job", "stop"]),
    ("validate", &["job", "validate"]),
    ("inspect", &["job", "inspect"]),
    ("logs", &["alloc", "logs"]),
    ("exec", &["alloc", "exec"]),
    ("alloc-status", &["alloc", "status"]),
    ("node-status", &["node", "status"]),
    ("action", &["job", "action"]),
    ("start", &["job", "start"]),
    ("fs", &["alloc", "fs"]),
    ("eval-status", &["eval", "status"]),
    ("node-drain", &["node", "drain"]),
    ("server-members", &["server", "members"]),
];

/// Global, `alloc exec` and `var lock` flags that take the next argument as their value.
const TAKE_A_WORD: &[&str] = &["task", "e", "address", "namespace", "region", "token", "token-file", "ca-cert", "ttl", "delay"];

/// Rewrites `-json` to `--json`, and `run` to `job run`. Arguments after `--` and those of a nested command are left unchanged.
pub(crate) fn normalise(raw: Vec<OsString>) -> Vec<OsString> {
    let mut out = Vec::with_capacity(raw.len() + 1);
    let mut words = raw.into_iter();
    out.extend(words.next());
    let mut command_seen = false;
    for word in words.by_ref() {
        if word == "--" {
            out.push(word);
            break;
        }
        match word.to_str() {
            Some(text) if is_long_flag(text) => out.push(OsString::from(format!("-{text}"))),
            Some(text) if !command_seen && !text.starts_with('-') => {
                command_seen = true;
                match SHORT.iter().find(|(short, _)| *short == text) {
                    Some((_, long)) => out.extend(long.iter().map(|w| OsStr::new(w).to_owned())),
                    None => out.push(word),
                }
            }
            _ => out.push(word),
        }
        if is_someone_elses(&out) {
            break;
        }
    }
    out.extend(words);
    out
}

/// Whether `line` already includes the allocation of `alloc exec` or the path of `var lock`. The remaining arguments are then a nested
/// command with its own flags.
fn is_someone_elses(line: &[OsString]) -> bool {
    let Some(begin) = line.windows(2).position(|words| words == ["alloc", "exec"] || words == ["var", "lock"]) else { return false };
    let mut belongs = false;
    let mut words = line.iter().skip(begin + 2).filter(|word| {
        let word = word.to_string_lossy();
        let is_value = std::mem::replace(&mut belongs, word.starts_with('-') && TAKE_A_WORD.contains(&word.trim_start_matches('-')));
        !is_value && !word.starts_with('-')
    });
    words.next().is_some()
}

/// Whether the command is a dry run, for which exit code 1 means "changes found" rather than failure.
pub(crate) fn is_plan(line: &[OsString]) -> bool {
    let reconciles = line.windows(2).any(|words| words == ["job", "reconcile"]);
    line.windows(2).any(|words| words == ["job", "plan"]) || (reconciles && line.iter().any(|word| word == "--dry-run"))
}

/// Whether `text` is a single dash followed by a name of at least two characters that starts with a letter.
fn is_long_flag(text: &str) -> bool {
    let Some(name) = text.strip_prefix('-') else { return false };
    let name = name.split('=').next().unwrap_or("");
    name.len() > 1 && name.starts_with(|c: char| c.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> String {
        let words = normalise(text.split(' ').map(OsString::from).collect());
        words.iter().map(|w| w.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn one_dash_is_as_good_as_two() {
        assert_eq!(line("floe job status -json=true -t x web"), "floe job status --json=true -t x web");
        assert_eq!(line("floe alloc logs -f -tail abc -- -json"), "floe alloc logs -f --tail abc -- -json");
        assert_eq!(line("floe agent --dev -5 -"), "floe agent --dev -5 -");
    }

    #[test]
    fn a_command_for_elsewhere_keeps_its_flags() {
        assert_eq!(line("floe alloc exec -task web -i=false abc ls -la"), "floe alloc exec --task web -i=false abc ls -la");
        assert_eq!(line("floe exec -e none abc find / -name x"), "floe alloc exec -e none abc find / -name x");
        assert_eq!(line("floe alloc exec -task=web abc -- sh -lc"), "floe alloc exec --task=web abc -- sh -lc");
        assert_eq!(line("floe var lock -ttl 10s a/b ls -la"), "floe var lock --ttl 10s a/b ls -la");
    }

    #[test]
    fn common_commands_have_short_names() {
        assert_eq!(line("floe run -detach x.hcl"), "floe job run --detach x.hcl");
        assert_eq!(line("floe logs -f abc run"), "floe alloc logs -f abc run");
        assert_eq!(line("floe job run run"), "floe job run run");
        assert!(is_plan(&normalise(["floe", "-address", "x", "job", "plan"].map(OsString::from).to_vec())));
        assert!(is_plan(&normalise(["floe", "plan", "x.hcl"].map(OsString::from).to_vec())));
        assert!(is_plan(&normalise(["floe", "job", "reconcile", "-dry-run"].map(OsString::from).to_vec())));
        assert!(!is_plan(&normalise(["floe", "job", "reconcile", "x"].map(OsString::from).to_vec())));
        assert!(!is_plan(&normalise(["floe", "run", "plan"].map(OsString::from).to_vec())));
    }
}
