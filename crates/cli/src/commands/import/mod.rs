//! `floe import`: copies objects from a Nomad cluster and keys from Consul. It sends them only GET requests.

mod consul;
mod job;

use crate::{args::import::ImportArgs, output};
use anyhow::{Context, anyhow, ensure};
use floe_admission::Pending;
use floe_api::{
    ApiClient, ApiError,
    client::escape,
    types::{AclPolicy, JobRegisterResponse, JobValidateResponse, Variable},
};
use floe_jobspec::{Format, ParseInput};
use floe_model::{
    Job, VariableKey,
    phrase::Phrase,
    tenancy::{self, NamespaceSpec, NodePool},
    variable, wire,
};
use serde_json::{Value, json};
use std::{path::PathBuf, process::ExitCode};

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    NodePool,
    Namespace,
    Policy,
    Variable,
    Job,
}

impl Kind {
    /// In dependency order: each kind may refer to earlier ones.
    const ALL: [Kind; 5] = [Kind::NodePool, Kind::Namespace, Kind::Policy, Kind::Variable, Kind::Job];

    /// The kind's display name, list route, item route prefix and identifying field.
    fn parts(self) -> [&'static str; 4] {
        match self {
            Kind::NodePool => ["node pool", "/v1/node/pools", "/v1/node/pool/", "Name"],
            Kind::Namespace => ["namespace", "/v1/namespaces", "/v1/namespace/", "Name"],
            Kind::Policy => ["ACL policy", "/v1/acl/policies", "/v1/acl/policy/", "Name"],
            Kind::Variable => ["variable", "/v1/vars", "/v1/var/", "Path"],
            Kind::Job => ["job", "/v1/jobs", "/v1/job/", "ID"],
        }
    }
}

fn str_field<'v>(value: &'v Value, field: &str) -> &'v str {
    value.get(field).and_then(Value::as_str).unwrap_or_default()
}

struct Import<'a> {
    source: ApiClient,
    target: &'a ApiClient,
    args: &'a ImportArgs,
    pending: Pending,
}

/// Exits with 2 if an object could not be copied.
pub(super) async fn command(target: &ApiClient, args: &ImportArgs) -> anyhow::Result<ExitCode> {
    let agent = target.agent_self().await.context("reach floe")?;
    ensure!(agent.stats.contains_key("floe"), "{} is not a floe agent: set -address or FLOE_ADDR to the new cluster", target.address());
    let mut nomad =
        args.from.as_deref().map(source_client).transpose()?.map(|source| Import { source, target, args, pending: Pending::default() });
    ensure!(nomad.as_ref().is_none_or(|nomad| nomad.source.address() != target.address()), "-from and -address name the same agent");
    let mut failures = 0;
    for kind in Kind::ALL {
        // Copy the keys after their namespace, and before the jobs that read them.
        if let (Kind::Job, Some(address)) = (kind, &args.consul) {
            failures += consul::copy_keys(address, target, args).await?;
        }
        let Some(import) = &mut nomad else { continue };
        let entries = import.list(kind).await?;
        if kind == Kind::Job {
            import.preview_jobs(&entries).await;
        }
        for entry in entries {
            let [noun, _, _, key] = kind.parts();
            let namespace = Some(str_field(&entry, "Namespace")).filter(|namespace| !namespace.is_empty());
            let label =
                format!("{noun} {:?}{}", str_field(&entry, key), namespace.map(|n| format!(" in namespace {n:?}")).unwrap_or_default());
            failures += report(&label, import.copy(kind, &entry).await);
        }
    }
    if let Some(import) = &nomad
        && import.has_limited_token().await
    {
        output::warning("NOMAD_TOKEN is not a management token: Nomad hides the objects that it may not list, so those are not copied");
    }
    if failures > 0 {
        output::warning(&format!("{failures} objects {} copied", if args.dry_run { "cannot be" } else { "were not" }));
    }
    Ok(ExitCode::from(if failures > 0 { 2 } else { 0 }))
}

/// Prints what happened to one object. Returns the number of failures.
fn report(label: &str, outcome: anyhow::Result<String>) -> usize {
    match &outcome {
        Ok(outcome) => output::line(format!("{label}: {outcome}")),
        Err(error) => output::line(format!("{label}: FAILED: {error:#}")),
    }
    usize::from(outcome.is_err())
}

fn source_client(address: &str) -> anyhow::Result<ApiClient> {
    let env = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let ca_cert = env("NOMAD_CACERT").map(PathBuf::from);
    let tls = address.starts_with("https://").then(|| floe_https::client_config(ca_cert.as_deref())).transpose()?;
    ApiClient::with_tls(address, (None, env("NOMAD_TOKEN")), tls).map_err(|error| anyhow!(error))
}

impl Import<'_> {
    /// Whether Nomad may have filtered its lists. A cluster without ACLs refuses this request, or returns a placeholder token.
    async fn has_limited_token(&self) -> bool {
        let token = self.source.get::<Value>("/v1/acl/token/self", &[]).await;
        token.is_ok_and(|token| str_field(&token.value, "Type") == "client" && str_field(&token.value, "AccessorID") != "acls-disabled")
    }

    /// Lists Nomad's objects of one kind, except child jobs and the built-in node pools.
    async fn list(&self, kind: Kind) -> anyhow::Result<Vec<Value>> {
        let [_, path, ..] = kind.parts();
        let entries = match self.source.get::<Option<Vec<Value>>>(path, &[("namespace", "*".to_owned())]).await {
            // Nomad before 1.6 has no node pools.
            Err(error) if error.is_not_found() && kind == Kind::NodePool => None,
            Err(error) if kind == Kind::Policy && Phrase::AclDisabled.is_in(&error.to_string()) => None,
            other => other.with_context(|| format!("read {path} from {}", self.source.address()))?.value,
        };
        let is_built_in = |entry: &Value| kind == Kind::NodePool && matches!(str_field(entry, "Name"), "all" | "default");
        Ok(entries.into_iter().flatten().filter(|entry| str_field(entry, "ParentID").is_empty() && !is_built_in(entry)).collect())
    }

    /// Records the jobs that will be copied, because a service may come before its callers. `copy` reports any that cannot be read.
    async fn preview_jobs(&mut self, entries: &[Value]) {
        for entry in entries {
            let Ok(Some(mut job)) = self.read(Kind::Job, entry).await else { continue };
            job::prepare(&mut job, self.args.start);
            if let Some(job) = canonical(job) {
                self.pending.add_job(&job);
            }
        }
    }

    /// Reads one object from Nomad; `None` if floe keeps its own.
    async fn read(&self, kind: Kind, entry: &Value) -> anyhow::Result<Option<Value>> {
        let (path, query) = route(kind, entry);
        let exists = self.target.get::<Value>(&path, &query).await.map(|_| true).or_else(false_if_not_found)?;
        if exists && !self.args.overwrite {
            return Ok(None);
        }
        Ok(Some(self.source.get::<Value>(&path, &query).await.context("read it from Nomad")?.value))
    }

    /// Copies one object to floe. Returns a description of the outcome.
    async fn copy(&mut self, kind: Kind, entry: &Value) -> anyhow::Result<String> {
        let Some(mut object) = self.read(kind, entry).await? else { return Ok("kept, because floe already has it".to_owned()) };
        let (path, query) = route(kind, entry);
        if kind == Kind::Job {
            return self.copy_job(&path, &query, object).await;
        }
        if let Some(fields) = object.as_object_mut() {
            // Drop this field, which Nomad sets on every node pool. floe's nodes have certificates instead of identity tokens.
            fields.remove("NodeIdentityTTL");
        }
        let object = validate(kind, object)?;
        if self.args.dry_run {
            if let (Kind::Variable, Some(Value::Object(items))) = (kind, object.get("Items")) {
                let key = VariableKey { namespace: str_field(entry, "Namespace").into(), path: str_field(entry, "Path").to_owned() };
                self.pending.add_variable(key, items.keys().cloned().collect());
            }
            return Ok("would be copied".to_owned());
        }
        self.target.put::<Value>(&path, &query, &object).await?;
        Ok("copied".to_owned())
    }

    async fn copy_job(&self, path: &str, query: &[(&str, String)], mut job: Value) -> anyhow::Result<String> {
        let differences = job::prepare(&mut job, self.args.start);
        let state = if job.get("Stop").is_some_and(|stop| stop == true) { "stopped" } else { "started" };
        let request = json!({ "Job": job });
        let (verb, warnings) = if self.args.dry_run {
            let response: JobValidateResponse = self.target.put("/v1/validate/job", query, &request).await?.value;
            ensure!(response.error.is_empty(), response.error);
            ("would be copied", response.warnings)
        } else {
            ("copied", self.target.put::<JobRegisterResponse>(path, query, &request).await?.value.warnings)
        };
        let mut warnings: Vec<String> = warnings.lines().map(str::to_owned).collect();
        if let Some(job) = canonical(job) {
            self.pending.revise_upstreams(&job, &mut warnings);
            if self.args.dry_run {
                self.pending.revise_secrets(&job, &mut warnings).map_err(|error| anyhow!(error))?;
            }
        }
        let warnings = differences.into_iter().chain(warnings);
        Ok(warnings.fold(format!("{verb}, {state}"), |text, warning| format!("{text}\n  warning: {warning}")))
    }
}

/// The path and query of a listed object, in both clusters.
fn route(kind: Kind, entry: &Value) -> (String, [(&'static str, String); 1]) {
    let [_, _, prefix, key] = kind.parts();
    let name = str_field(entry, key);
    let name = if kind == Kind::Variable { name.split('/').map(escape).collect::<Vec<_>>().join("/") } else { escape(name) };
    (format!("{prefix}{name}"), [("namespace", str_field(entry, "Namespace").to_owned())])
}

/// A prepared job with its defaults; `None` if it is invalid, which the server reports.
fn canonical(job: Value) -> Option<Job> {
    let mut job: Job = wire::from_value(job).ok()?.value;
    floe_admission::clear_unstated(&mut job);
    floe_admission::validate(&mut job, &[]).is_ok().then_some(job)
}

fn false_if_not_found(error: ApiError) -> Result<bool, ApiError> {
    if error.is_not_found() { Ok(false) } else { Err(error) }
}

/// Applies the server's checks, so that a dry run finds the same problems. Returns the body to write.
fn validate(kind: Kind, object: Value) -> anyhow::Result<Value> {
    let bytes = object.to_string().into_bytes();
    match kind {
        Kind::NodePool => tenancy::decode::<NodePool>(&bytes).and_then(|pool| pool.check()).map_err(|error| anyhow!(error))?,
        Kind::Namespace => tenancy::decode::<NamespaceSpec>(&bytes).and_then(|spec| spec.check()).map_err(|error| anyhow!(error))?,
        Kind::Policy => {
            let rules = wire::from_slice::<AclPolicy>(&bytes)?.value.rules;
            let format = if Format::sniff(&rules) == Format::Json { Format::Json } else { Format::Hcl2 };
            let parsed = floe_jobspec::parse_policy(&ParseInput::text(&rules, "policy", format)).map_err(|error| anyhow!("{error}"))?;
            if !rules.trim().is_empty() {
                parsed.check()?;
            }
        }
        Kind::Variable => {
            // Copy only the items: a lock belongs to its holder in the old cluster.
            let Variable { path, items, .. } = wire::from_slice::<Variable>(&bytes)?.value;
            variable::check_path(&path).map_err(|error| anyhow!("{error}"))?;
            variable::check_items(&items).map_err(|error| anyhow!("{error}"))?;
            return Ok(json!({ "Items": items }));
        }
        Kind::Job => {}
    }
    Ok(object)
}
