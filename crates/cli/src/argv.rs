//! Command-line preprocessing: accepts long flags with one dash or two, and expands command aliases.

use std::ffi::{OsStr, OsString};

/// Top-level command aliases and their expansions.
pub(crate) const ALIASES: &[(&str, &[&str])] = &[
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
const VALUE_FLAGS: &[&str] =
    &["task", "e", "context", "address", "namespace", "stage", "region", "token", "token-file", "ca-cert", "ttl", "delay"];

/// Rewrites `-json` to `--json`, and `run` to `job run`. Arguments after `--` and those of a nested command are left unchanged.
pub(crate) fn normalise(raw: Vec<OsString>) -> Vec<OsString> {
    let mut out = Vec::with_capacity(raw.len() + 1);
    let mut args = raw.into_iter();
    out.extend(args.next());
    let mut command_seen = false;
    for arg in args.by_ref() {
        if arg == "--" {
            out.push(arg);
            break;
        }
        match arg.to_str() {
            Some(text) if is_long_flag(text) => out.push(OsString::from(format!("-{text}"))),
            Some(text) if !command_seen && !text.starts_with('-') && !out.last().is_some_and(|flag| takes_value(flag)) => {
                command_seen = true;
                match ALIASES.iter().find(|(short, _)| *short == text) {
                    Some((_, long)) => out.extend(long.iter().map(|w| OsStr::new(w).to_owned())),
                    None => out.push(arg),
                }
            }
            _ => out.push(arg),
        }
        if at_nested_command(&out) {
            break;
        }
    }
    out.extend(args);
    out
}

/// Whether `arg` is a flag whose value is the next argument.
fn takes_value(arg: &OsStr) -> bool {
    arg.to_str().is_some_and(|arg| arg.starts_with('-') && VALUE_FLAGS.contains(&arg.trim_start_matches('-')))
}

/// Whether `line` already includes the allocation of `alloc exec` or the path of `var lock`. The remaining arguments are then a nested
/// command with its own flags.
fn at_nested_command(line: &[OsString]) -> bool {
    let Some(start) = line.windows(2).position(|args| args == ["alloc", "exec"] || args == ["var", "lock"]) else { return false };
    let mut expects_value = false;
    let mut args = line.iter().skip(start + 2).filter(|arg| {
        let is_value = std::mem::replace(&mut expects_value, takes_value(arg));
        !is_value && !arg.to_string_lossy().starts_with('-')
    });
    args.next().is_some()
}

/// Whether the command is `job plan` or `job reconcile -dry-run`, for which exit code 1 means "changes found" rather than failure.
pub(crate) fn is_plan(line: &[OsString]) -> bool {
    let reconciles = line.windows(2).any(|args| args == ["job", "reconcile"]);
    line.windows(2).any(|args| args == ["job", "plan"]) || (reconciles && line.iter().any(|arg| arg == "--dry-run"))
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

    fn normalised(text: &str) -> String {
        let args = normalise(text.split(' ').map(OsString::from).collect());
        args.iter().map(|w| w.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn single_dash_long_flags_are_accepted() {
        assert_eq!(normalised("floe job status -json=true -t x web"), "floe job status --json=true -t x web");
        assert_eq!(normalised("floe alloc logs -f -tail abc -- -json"), "floe alloc logs -f --tail abc -- -json");
        assert_eq!(normalised("floe agent --dev -5 -"), "floe agent --dev -5 -");
    }

    #[test]
    fn nested_command_keeps_its_flags() {
        assert_eq!(normalised("floe alloc exec -task web -i=false abc ls -la"), "floe alloc exec --task web -i=false abc ls -la");
        assert_eq!(normalised("floe exec -e none abc find / -name x"), "floe alloc exec -e none abc find / -name x");
        assert_eq!(normalised("floe alloc exec -task=web abc -- sh -lc"), "floe alloc exec --task=web abc -- sh -lc");
        assert_eq!(normalised("floe var lock -ttl 10s a/b ls -la"), "floe var lock --ttl 10s a/b ls -la");
    }

    #[test]
    fn aliases_are_expanded() {
        assert_eq!(normalised("floe run -detach x.hcl"), "floe job run --detach x.hcl");
        assert_eq!(normalised("floe logs -f abc run"), "floe alloc logs -f abc run");
        assert_eq!(normalised("floe -namespace run logs web"), "floe --namespace run alloc logs web");
        assert_eq!(normalised("floe job run run"), "floe job run run");
        assert!(is_plan(&normalise(["floe", "-address", "x", "job", "plan"].map(OsString::from).to_vec())));
        assert!(is_plan(&normalise(["floe", "plan", "x.hcl"].map(OsString::from).to_vec())));
        assert!(is_plan(&normalise(["floe", "job", "reconcile", "-dry-run"].map(OsString::from).to_vec())));
        assert!(!is_plan(&normalise(["floe", "job", "reconcile", "x"].map(OsString::from).to_vec())));
        assert!(!is_plan(&normalise(["floe", "run", "plan"].map(OsString::from).to_vec())));
    }
}
