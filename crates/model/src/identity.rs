//! Workload identity: which tokens a task has, and the claims in them.

use crate::{
    AllocId, Allocation, Job, Nanos, Node, StringMap, Task, Timestamp,
    task::{Vault, WorkloadIdentity},
};
use serde::{Deserialize, Serialize};

/// Node attribute set by clients that can provide tasks with identity tokens and secrets.
pub const NODE_ATTRIBUTE: &str = "floe.workload_identity";
/// The default name of an `identity` block.
pub const DEFAULT_NAME: &str = "default";
/// The name of the identity that logs in to Vault.
pub const VAULT_NAME: &str = "vault_default";
/// The audience of the default identity. The HTTP API rejects tokens without this audience.
pub const API_AUDIENCE: &str = "nomadproject.io";
/// Maximum number of `identity` blocks per task; the same limit applies to `secret` blocks.
pub const MAX_PER_TASK: usize = 32;
/// Minimum `ttl`. JWT times are whole seconds.
pub const MIN_TTL: Nanos = Nanos::from_secs(2);
/// Maximum `ttl`.
pub const MAX_TTL: Nanos = Nanos::from_hours(24 * 3660);

impl WorkloadIdentity {
    /// The fallback Vault identity, used when neither the job nor the server configuration defines one.
    pub fn for_vault() -> Self {
        Self { name: VAULT_NAME.to_owned(), audience: vec!["vault.io".to_owned()], ttl: Nanos::from_hours(1), ..Self::default() }
    }

    /// The environment variable for the token.
    pub fn env_name(&self) -> String {
        if self.name == DEFAULT_NAME { "NOMAD_TOKEN".to_owned() } else { format!("NOMAD_TOKEN_{}", self.name) }
    }

    /// The file for the token, relative to the task's directory.
    pub fn file_path(&self) -> String {
        match (self.filepath.as_str(), self.name.as_str()) {
            ("", DEFAULT_NAME) => "secrets/nomad_token".to_owned(),
            ("", name) => format!("secrets/nomad_{name}.jwt"),
            (path, _) => path.to_owned(),
        }
    }
}

impl Vault {
    /// Whether the block requests nothing that needs a per-task Vault token.
    fn is_for_templates_only(&self) -> bool {
        self.env == Some(false) && self.disable_file == Some(true) && self.role.is_empty() && self.namespace.is_empty()
    }
}

impl Task {
    /// The default identity, if it is declared, and the named ones.
    pub fn declared_identities(&self) -> impl Iterator<Item = &WorkloadIdentity> {
        self.identity.iter().chain(&self.identities)
    }

    /// The identities whose tokens the task receives.
    pub fn exposed_identities(&self) -> impl Iterator<Item = &WorkloadIdentity> {
        self.declared_identities().filter(|identity| identity.env || identity.file)
    }

    /// The `vault` block, if the task logs in to Vault itself. Otherwise its templates read Vault with the node's token.
    pub fn vault_login(&self) -> Option<&Vault> {
        self.vault.as_ref().filter(|vault| !vault.is_for_templates_only() || self.identities.iter().any(|i| i.name == VAULT_NAME))
    }

    /// The identity of this name, if a token can be signed for it.
    pub fn identity_named(&self, name: &str) -> Option<WorkloadIdentity> {
        let implicit = || self.vault_login().filter(|_| name == VAULT_NAME).map(|_| WorkloadIdentity::for_vault());
        self.declared_identities().find(|identity| identity.name == name).cloned().or_else(implicit)
    }

    /// Whether the servers sign tokens for the task.
    pub fn needs_signed_tokens(&self) -> bool {
        self.exposed_identities().next().is_some() || self.vault_login().is_some()
    }

    /// Whether the task needs tokens or secrets before it can start.
    pub fn needs_credentials(&self) -> bool {
        self.needs_signed_tokens() || !self.secrets.is_empty()
    }
}

impl Job {
    /// Whether any task matches.
    pub fn has_task(&self, matches: impl FnMut(&Task) -> bool) -> bool {
        self.task_groups.iter().flat_map(|group| &group.tasks).any(matches)
    }
}

/// The JWT payload, with Nomad's claim names. Times are seconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claims {
    /// `server.oidc_issuer`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub iss: String,
    /// `region:namespace:job:group:task:identity`.
    pub sub: String,
    /// A string for one audience, otherwise a list.
    #[serde(skip_serializing_if = "serde_json::Value::is_null")]
    pub aud: serde_json::Value,
    /// The token's unique ID.
    pub jti: String,
    /// Issue time.
    pub iat: i64,
    /// Start of the validity period.
    pub nbf: i64,
    /// Expiration time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exp: Option<i64>,
    /// The job's namespace.
    pub nomad_namespace: String,
    /// The job, or the parent of a periodic or dispatched job.
    pub nomad_job_id: String,
    /// The allocation.
    pub nomad_allocation_id: AllocId,
    /// The task.
    pub nomad_task: String,
    /// `namespace` of the `vault` block.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vault_namespace: String,
    /// `role` of the `vault` block.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vault_role: String,
    /// `vault.default_identity.extra_claims`, expanded.
    #[serde(skip_serializing_if = "StringMap::is_empty")]
    pub extra_claims: StringMap,
}

/// The server configuration for issuing identity tokens.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Issuer {
    /// The `iss` claim; empty for none.
    pub url: String,
    /// The identity that tasks with a `vault` block get unless they declare their own.
    pub vault_identity: Option<WorkloadIdentity>,
    /// Claims added to tokens for Vault. Values may have placeholders such as `${job.id}`.
    pub vault_claims: StringMap,
}

/// The task that a token identifies, with its allocation, job and node.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The node.
    pub node: &'a Node,
    /// The allocation.
    pub alloc: &'a Allocation,
    /// The allocation's job.
    pub job: &'a Job,
    /// The task.
    pub task: &'a Task,
}

impl Issuer {
    /// Adds the configured Vault identity to the tasks that lack one.
    pub fn add_vault_identities(&self, job: &mut Job) {
        let tasks = job.task_groups.iter_mut().flat_map(|group| &mut group.tasks);
        for task in tasks.filter(|task| task.vault.is_some() && task.identities.iter().all(|identity| identity.name != VAULT_NAME)) {
            task.identities.extend(self.vault_identity.clone());
        }
    }

    /// The claims of a new token.
    pub fn claims(&self, subject: Subject<'_>, identity: &WorkloadIdentity, now: Timestamp, jti: String) -> Claims {
        let Subject { alloc, job, task, .. } = subject;
        let job_id = job.submitted_id();
        let vault = task.vault.as_ref().filter(|_| identity.name == VAULT_NAME);
        let extra = self.vault_claims.iter().filter(|_| vault.is_some());
        Claims {
            iss: self.url.clone(),
            sub: [job.region.as_str(), alloc.namespace.as_str(), job_id, &alloc.task_group, &task.name, &identity.name].join(":"),
            aud: match identity.audience.as_slice() {
                _ if identity.name == DEFAULT_NAME => API_AUDIENCE.into(),
                [] => serde_json::Value::Null,
                [one] => one.as_str().into(),
                several => several.into(),
            },
            jti,
            iat: seconds(now),
            nbf: seconds(now),
            exp: (identity.ttl > Nanos::ZERO).then(|| seconds(now.plus(identity.ttl))),
            nomad_namespace: alloc.namespace.to_string(),
            nomad_job_id: job_id.to_owned(),
            nomad_allocation_id: alloc.id.clone(),
            nomad_task: task.name.clone(),
            vault_namespace: vault.map(|vault| vault.namespace.clone()).unwrap_or_default(),
            vault_role: vault.map(|vault| vault.role.clone()).unwrap_or_default(),
            extra_claims: extra.map(|(name, value)| (name.clone(), subject.expand(value))).collect(),
        }
    }
}

impl<'a> Subject<'a> {
    /// Replaces each known `${name}`, once.
    fn expand(self, text: &str) -> String {
        let mut parts = text.split("${");
        let start = parts.next().unwrap_or_default().to_owned();
        parts.fold(start, |out, part| match part.split_once('}').and_then(|(name, rest)| Some((self.placeholder(name)?, rest))) {
            Some((value, rest)) => out + value + rest,
            None => out + "${" + part,
        })
    }

    fn placeholder(self, name: &str) -> Option<&'a str> {
        let Subject { node, alloc, job, task } = self;
        Some(match name {
            "job.region" => job.region.as_str(),
            "job.namespace" => alloc.namespace.as_str(),
            "job.id" => job.submitted_id(),
            "job.node_pool" => job.node_pool.as_str(),
            "group.name" => alloc.task_group.as_str(),
            "alloc.id" => alloc.id.as_str(),
            "task.name" => task.name.as_str(),
            "node.id" => node.id.as_str(),
            "node.datacenter" => node.datacenter.as_str(),
            "node.pool" => node.node_pool.as_str(),
            "node.class" => node.node_class.as_str(),
            "vault.cluster" => task.vault.as_ref()?.cluster.as_str(),
            "vault.namespace" => task.vault.as_ref()?.namespace.as_str(),
            "vault.role" => task.vault.as_ref()?.role.as_str(),
            other => job.meta.get(other.strip_prefix("job.meta.")?)?.as_str(),
        })
    }
}

impl Claims {
    /// Checks that a token may be used with the HTTP API. The caller must have verified its signature.
    ///
    /// # Errors
    /// If the token has expired, or its audience is another service. That service must not be able to replay the token against this API.
    pub fn check_for_api(&self, now: Timestamp) -> Result<(), String> {
        if self.exp.is_some_and(|exp| exp <= seconds(now)) {
            return Err("ACL token expired".to_owned());
        }
        let audiences = self.aud.as_array().map_or(std::slice::from_ref(&self.aud), Vec::as_slice);
        if !audiences.iter().any(|audience| audience == API_AUDIENCE) {
            return Err(format!("Permission denied: this workload identity lacks the audience {API_AUDIENCE:?}"));
        }
        Ok(())
    }
}

/// Whether a token is a JWT rather than the secret of an ACL token, which is a UUID.
pub fn is_jwt(token: &str) -> bool {
    token.split('.').count() == 3
}

fn seconds(time: Timestamp) -> i64 {
    time.0 / 1_000_000_000
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    const NOW: Timestamp = Timestamp(100_000_000_000);

    fn claims(issuer: &Issuer, task: &Task, name: &str) -> Claims {
        let meta = [("team".to_owned(), "${job.id}".to_owned())].into();
        let job = Job { id: "cron/periodic-1".into(), parent_id: "cron".to_owned(), region: "eu".to_owned(), meta, ..Job::default() };
        let alloc = Allocation { id: "a1".into(), namespace: "prod".into(), task_group: "g".to_owned(), ..Allocation::default() };
        let subject = Subject { node: &Node::default(), alloc: &alloc, job: &job, task };
        issuer.claims(subject, &task.identity_named(name).unwrap(), NOW, "id".to_owned())
    }

    fn task(vault: Vault) -> Task {
        let identity = Some(WorkloadIdentity { name: DEFAULT_NAME.to_owned(), ..WorkloadIdentity::default() });
        Task { name: "t".to_owned(), vault: Some(vault), identity, ..Task::default() }
    }

    #[test]
    fn claims_use_nomad_names_and_parent_job_id() {
        let vault_claims = [("at".to_owned(), "${job.namespace}/${job.meta.team}/${other}".to_owned())].into();
        let issuer = Issuer { url: "https://floe.test".to_owned(), vault_claims, vault_identity: None };
        let task = task(Vault { role: "web".to_owned(), ..Vault::default() });
        let expected = json!({
            "iss": "https://floe.test", "sub": "eu:prod:cron:g:t:vault_default", "aud": "vault.io", "jti": "id", "iat": 100, "nbf": 100, "exp": 3700,
            "nomad_namespace": "prod", "nomad_job_id": "cron", "nomad_allocation_id": "a1", "nomad_task": "t", "vault_role": "web",
            "extra_claims": { "at": "prod/${job.id}/${other}" },
        });
        assert_eq!(serde_json::to_value(claims(&issuer, &task, VAULT_NAME)).unwrap(), expected);
        let default = claims(&issuer, &task, DEFAULT_NAME);
        assert_eq!((default.aud, default.exp, default.vault_role.as_str(), default.extra_claims.len()), (json!(API_AUDIENCE), None, "", 0));
    }

    #[test]
    fn api_accepts_only_unexpired_tokens_for_its_audience() {
        let check = |aud, exp| Claims { aud, exp, ..Claims::default() }.check_for_api(NOW);
        assert!(check(json!(API_AUDIENCE), None).is_ok() && check(json!(["a", API_AUDIENCE]), Some(101)).is_ok());
        assert!(check(json!(API_AUDIENCE), Some(100)).unwrap_err().contains("expired"));
        assert!(check(json!("vault.io"), None).is_err() && check(json!(null), None).is_err());
    }

    #[test]
    fn template_only_vault_block_uses_node_token_unless_task_has_identity() {
        let mut job = Job { task_groups: vec![crate::TaskGroup::default()], ..Job::default() };
        let template_only = task(Vault { env: Some(false), disable_file: Some(true), ..Vault::default() });
        job.task_groups.iter_mut().for_each(|group| group.tasks.push(template_only.clone()));
        Issuer::default().add_vault_identities(&mut job);
        assert!(!job.has_task(Task::needs_credentials) && template_only.identity_named(VAULT_NAME).is_none());
        let issuer = Issuer { vault_identity: Some(WorkloadIdentity::for_vault()), ..Issuer::default() };
        issuer.add_vault_identities(&mut job);
        issuer.add_vault_identities(&mut job);
        assert!(job.has_task(|task| task.vault_login().is_some() && task.identities.len() == 1));
    }
}
