//! Validates a task's `identity`, `vault` and `secret` blocks.

use super::{MAX_NAME_BYTES, names};
use floe_model::{
    Nanos, Task,
    identity::{API_AUDIENCE, DEFAULT_NAME, MAX_PER_TASK, MAX_TTL, MIN_TTL, VAULT_NAME},
    report::{Report, labelled, quoted},
    task::{ChangeMode, Secret, Vault, WorkloadIdentity},
    task_path::RESERVED_ENTRIES,
};

/// Maximum total size of an identity's audiences, in bytes: a token must fit into an HTTP header.
const MAX_AUDIENCE_BYTES: usize = 2_048;

pub(super) fn credentials(report: &mut Report, task: &Task) {
    for (block, count) in [("identity", task.declared_identities().count()), ("secret", task.secrets.len())] {
        if count > MAX_PER_TASK {
            report.error(format_args!("at most {MAX_PER_TASK} {block} blocks are allowed (there are {count})"));
        }
    }
    names::unique(report, "identity", task.declared_identities().map(|identity| identity.name.as_str()));
    names::unique(report, "secret", task.secrets.iter().map(|secret| secret.name.as_str()));
    for (i, declared) in task.declared_identities().enumerate() {
        report.within(labelled("identity", &declared.name, i), |r| identity(r, task, declared));
    }
    for (i, declared) in task.secrets.iter().enumerate() {
        report.within(labelled("secret", &declared.name, i), |r| secret(r, task, declared));
    }
    task.vault.iter().for_each(|block| report.within("vault", |r| vault(r, block)));
}

fn name(report: &mut Report, name: &str) {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)) {
        report.error(format_args!("name {} must have 1 to {MAX_NAME_BYTES} letters, digits, - and _", quoted(name)));
    }
}

fn identity(report: &mut Report, task: &Task, identity: &WorkloadIdentity) {
    let WorkloadIdentity { audience, change_mode, change_signal, ttl, .. } = identity;
    name(report, &identity.name);
    if audience.iter().any(String::is_empty) || audience.iter().map(String::len).sum::<usize>() > MAX_AUDIENCE_BYTES {
        report.error(format_args!("aud must list non-empty names of at most {MAX_AUDIENCE_BYTES} bytes together"));
    }
    match (change_mode.as_str(), change_signal.is_empty()) {
        ("noop" | "restart", true) => {}
        ("noop" | "restart", false) => report.error("change_signal needs change_mode = \"signal\""),
        ("signal", true) => report.error("change_mode \"signal\" needs a change_signal, such as \"SIGHUP\""),
        ("signal", false) => names::signal(report, "change_signal", change_signal),
        (other, _) => report.error(format_args!("change_mode {} must be \"noop\", \"restart\" or \"signal\"", quoted(other))),
    }
    if *ttl != Nanos::ZERO && identity.name == DEFAULT_NAME {
        report.error("the default identity is valid as long as its allocation; remove ttl, or give the identity a name");
    } else if *ttl != Nanos::ZERO && !(MIN_TTL..=MAX_TTL).contains(ttl) {
        report.error(format_args!("ttl must be between {MIN_TTL} and {MAX_TTL} (it is {ttl})"));
    }
    file_path(report, identity);
    for warning in warnings(task, identity) {
        report.warn(warning);
    }
}

fn warnings(task: &Task, identity: &WorkloadIdentity) -> impl Iterator<Item = &'static str> {
    let (is_named, expires) = (identity.name != DEFAULT_NAME, identity.ttl != Nanos::ZERO);
    [
        (!is_named && identity.audience.iter().any(|aud| aud != API_AUDIENCE), "aud has no effect on the default identity; give it a name"),
        (is_named && identity.audience.is_empty(), "a token without an audience can be replayed to any service; set aud"),
        (is_named && !expires, "the token never expires; set ttl"),
        (
            identity.env && expires && identity.change_mode != "restart",
            "the token in the environment expires; set change_mode = \"restart\"",
        ),
        (identity.name == VAULT_NAME && task.vault.is_none(), "the task has no vault block, so it does not log in to Vault"),
    ]
    .into_iter()
    .filter_map(|(applies, warning)| applies.then_some(warning))
}

fn file_path(report: &mut Report, identity: &WorkloadIdentity) {
    let path = identity.filepath.as_str();
    if path.is_empty() {
        return;
    }
    if !identity.file {
        report.error("filepath needs file = true");
    }
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if path.contains('\0')
        || path.ends_with('/')
        || parts.contains(&"..")
        || parts.first().is_none_or(|first| RESERVED_ENTRIES.contains(first))
    {
        report.error(format_args!("filepath {} must name a file in the task's directory, such as \"secrets/token.jwt\"", quoted(path)));
    }
}

fn vault(report: &mut Report, vault: &Vault) {
    if vault.change_mode == Some(ChangeMode::Script) {
        report.error("change_mode must be \"noop\", \"restart\" or \"signal\"");
    }
    names::signal(report, "change_signal", &vault.change_signal);
    // The namespace is sent as an HTTP header.
    if !vault.namespace.bytes().all(|b| b.is_ascii_graphic()) {
        report.error(format_args!("namespace {} must be ASCII without spaces", quoted(&vault.namespace)));
    }
    if !vault.policies.is_empty() {
        report.warn("policies has no effect, as in Nomad since 1.10: the token has the policies of its Vault role; set role");
    }
}

fn secret(report: &mut Report, task: &Task, secret: &Secret) {
    name(report, &secret.name);
    report.required("path", &secret.path, "name a variable, or a path in Vault");
    let option = match secret.provider.as_str() {
        "nomad" => "namespace",
        "vault" => "engine",
        // `support` refuses plugins.
        _ => return,
    };
    if secret.provider == "vault" && task.vault_login().is_none() {
        report.error("provider \"vault\" reads with the task's Vault token; add vault {} to the task");
    }
    if !secret.env.is_empty() {
        report.error("env is for provider plugins; remove it");
    }
    for (key, value) in &secret.config {
        match value.as_str() {
            _ if key != option => report.error(format_args!("config {} is unknown; this provider has only {option}", quoted(key))),
            Some(engine) if key == "engine" && !["kv", "kv_v2"].contains(&engine) => report.error("engine must be \"kv\" or \"kv_v2\""),
            Some(_) => {}
            None => report.error(format_args!("config {option} must be a string")),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::rules::validate;
    use floe_model::{Job, canonical::canonicalize, identity::MAX_PER_TASK, wire};
    use serde_json::{Value, json};

    /// Validates a task with this field, and returns its warnings or errors.
    fn check(field: &str, value: Value) -> Result<String, String> {
        let task = json!({ "Name": "t", "Driver": "exec", "Config": { "command": "/bin/true" }, field: value });
        let mut job: Job = wire::from_value(json!({ "ID": "j", "TaskGroups": [{ "Name": "g", "Tasks": [task] }] })).unwrap().value;
        canonicalize(&mut job);
        validate(&job).map(|warnings| warnings.0.concat()).map_err(|problems| problems.to_string())
    }

    #[test]
    fn invalid_fields_are_rejected_by_name() {
        for (field, value, problem) in [
            ("Identity", json!({ "TTL": "1h" }), "remove ttl"),
            ("Identity", json!({ "ChangeMode": "signal" }), "needs a change_signal"),
            ("Identity", json!({ "ChangeSignal": "SIGHUP" }), "needs change_mode"),
            ("Identity", json!({ "ChangeMode": "script" }), "must be \"noop\""),
            ("Identity", json!({ "Filepath": "local/a" }), "needs file = true"),
            ("Identity", json!({ "File": true, "Filepath": "local/../../a" }), "must name a file"),
            ("Identity", json!({ "File": true, "Filepath": "./private/a" }), "must name a file"),
            ("Identities", json!([{ "Name": "a/b" }]), "letters, digits"),
            ("Identities", json!([{ "Name": "a", "TTL": "1s" }]), "ttl must be between"),
            ("Identities", json!([{ "Name": "a", "Audience": ["x".repeat(2_049)] }]), "aud must list"),
            ("Vault", json!({ "Namespace": "a\nb" }), "ASCII without spaces"),
            ("Secrets", json!([{ "Name": "a", "Provider": "vault", "Path": "a" }]), "add vault {}"),
            ("Secrets", json!([{ "Name": "a", "Path": "a", "Config": { "engine": "kv" } }]), "has only namespace"),
            ("Secrets", json!([{ "Name": "a" }]), "path"),
        ] {
            let error = check(field, value).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
        let named = |count| (0..count).map(|n| json!({ "Name": format!("i{n}"), "TTL": "2s", "Audience": ["x".repeat(2_048)] })).collect();
        assert_eq!(check("Identities", named(MAX_PER_TASK)), Ok(String::new()));
        assert!(check("Identities", named(MAX_PER_TASK + 1)).unwrap_err().contains("at most 32"));
    }

    #[test]
    fn ineffective_fields_cause_warnings() {
        assert_eq!(check("Identity", json!({ "Env": true, "Audience": ["nomadproject.io"] })), Ok(String::new()));
        assert!(check("Identity", json!({ "Audience": ["a"] })).unwrap().contains("aud has no effect"));
        assert!(check("Vault", json!({ "Policies": ["a"] })).unwrap().contains("policies has no effect"));
    }
}
