//! Reads the objects that a flake declares, as modules/cluster-jobs.nix writes them. The file has the paths of secrets, and no values.

use anyhow::{Context, anyhow, bail, ensure};
use floe_api::types::AclPolicy;
use floe_control::declared_objects::{Kind, ObjectKey};
use floe_jobspec::{Format, ParseErrors, ParseInput};
use floe_model::{
    HostVolume, Nanos, StringMap,
    acl::{AclRole, AuthMethod, BindingRule, JobAcl, MAX_RULES_BYTES, PolicyLink, TextDuration, check_policy_name, check_text_length},
    host_volume::VolumeOperation,
    ids::{ALL_NODE_POOL, DEFAULT_NAMESPACE, DEFAULT_NODE_POOL},
    service::ingress::certificate_host,
    tenancy::{NamespaceSpec, NodePool},
    variable, wire,
};
use floe_pki::Fingerprint;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, path::PathBuf};

type Specs = BTreeMap<String, Map<String, Value>>;

/// The contents of the file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(in crate::commands::cluster) struct ObjectsFile {
    node_pools: Specs,
    namespaces: Specs,
    policies: Specs,
    roles: Specs,
    auth_methods: Specs,
    binding_rules: Specs,
    volumes: Specs,
    /// By the variable's name, and then by key.
    variables: BTreeMap<String, Specs>,
    /// The systemd credential as which a unit gets each secret file.
    pub(super) credentials: StringMap,
}

/// An object as the API takes it, without its secret.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::commands::cluster) enum Object {
    NodePool(NodePool),
    Namespace(NamespaceSpec),
    Policy(AclPolicy),
    Role(AclRole),
    AuthMethod(Box<AuthMethod>),
    BindingRule(BindingRule),
    /// With the name of the host on which it is created.
    Volume(Box<HostVolume>, String),
    Key {
        path: String,
        key: String,
    },
}

/// One declared object.
#[derive(Clone, Debug)]
pub(in crate::commands::cluster) struct Entry {
    pub(in crate::commands::cluster) object: Object,
    /// A digest of what the inventory says.
    pub(super) spec: String,
    pub(super) secret_file: Option<PathBuf>,
    pub(super) is_generated: bool,
}

pub(in crate::commands::cluster) type Entries = BTreeMap<ObjectKey, Entry>;

pub(super) fn digest(bytes: &[u8]) -> String {
    Fingerprint::of(bytes).to_string().chars().take(16).collect()
}

impl ObjectsFile {
    /// Parses all objects. The error has a line for each invalid one.
    pub(in crate::commands::cluster) fn entries(&self) -> anyhow::Result<Entries> {
        let global = [
            (Kind::NodePool, &self.node_pools),
            (Kind::Namespace, &self.namespaces),
            (Kind::Policy, &self.policies),
            (Kind::Role, &self.roles),
            (Kind::AuthMethod, &self.auth_methods),
            (Kind::BindingRule, &self.binding_rules),
        ];
        let global = global.into_iter().flat_map(|(kind, all)| all.iter().map(move |(name, spec)| (ObjectKey::global(kind, name), spec)));
        let volumes = self.volumes.iter().map(|(name, spec)| (namespaced(Kind::Volume, name, ""), spec));
        let keys = self
            .variables
            .iter()
            .flat_map(|(name, keys)| keys.iter().map(move |(key, spec)| (namespaced(Kind::Key, name, &format!(":{key}")), spec)));
        let (mut entries, mut errors) = (Entries::new(), Vec::new());
        for (key, spec) in global.chain(volumes).chain(keys) {
            match entry(&key, spec) {
                Ok(_) if entries.contains_key(&key) => {
                    errors.push(format!("{key}: is declared twice, with and without @{DEFAULT_NAMESPACE}"))
                }
                Ok(entry) => drop(entries.insert(key, entry)),
                Err(error) => errors.push(format!("{key}: {error:#}")),
            }
        }
        let defaults = entries.values().filter(|entry| matches!(&entry.object, Object::AuthMethod(method) if method.is_default));
        errors.extend((defaults.count() > 1).then(|| "only one auth method can be the default".to_owned()));
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(entries)
    }
}

/// Reads `NAME` or `NAME@NAMESPACE`.
fn namespaced(kind: Kind, text: &str, suffix: &str) -> ObjectKey {
    let (name, namespace) = text.rsplit_once('@').unwrap_or((text, DEFAULT_NAMESPACE));
    ObjectKey { kind, namespace: namespace.into(), name: format!("{name}{suffix}") }
}

fn entry(key: &ObjectKey, spec: &Map<String, Value>) -> anyhow::Result<Entry> {
    let name = key.name.as_str();
    let (mut secret_file, mut is_generated) = (None, false);
    let object = match key.kind {
        Kind::NodePool => Object::NodePool(node_pool(name, spec)?),
        Kind::Namespace => {
            let namespace = parse(&with(spec, [("name", name)])?, floe_jobspec::parse_namespace)?;
            namespace.check().map_err(anyhow::Error::msg)?;
            Object::Namespace(namespace)
        }
        Kind::Policy => Object::Policy(decode::<Policy>(spec)?.named(name)?),
        Kind::Role => Object::Role(decode::<Role>(spec)?.named(name)?),
        Kind::AuthMethod => {
            let method = decode::<Method>(spec)?;
            secret_file.clone_from(&method.client_secret_file);
            Object::AuthMethod(Box::new(method.named(name)?))
        }
        Kind::BindingRule => Object::BindingRule(decode::<Rule>(spec)?.checked()?),
        Kind::Volume => volume(key, spec)?,
        Kind::Key => {
            let source = decode::<KeySource>(spec)?;
            (secret_file, is_generated) = (Some(source.file), source.generate);
            variable_key(name)?
        }
    };
    Ok(Entry { object, spec: digest(json!(spec).to_string().as_bytes()), secret_file, is_generated })
}

fn decode<T: DeserializeOwned>(spec: &Map<String, Value>) -> anyhow::Result<T> {
    Ok(serde_json::from_value(json!(spec))?)
}

/// Adds the attributes that the object's name gives.
fn with<const N: usize>(spec: &Map<String, Value>, attributes: [(&str, &str); N]) -> anyhow::Result<Value> {
    let mut spec = spec.clone();
    for (attribute, value) in attributes {
        ensure!(spec.insert(attribute.to_owned(), json!(value)).is_none(), "remove {attribute}: it follows from the declaration's name");
    }
    Ok(Value::Object(spec))
}

/// Parses a specification as `floe namespace apply` and its like do.
fn parse<T>(spec: &Value, parser: fn(&ParseInput<'_>) -> Result<T, ParseErrors>) -> anyhow::Result<T> {
    parser(&ParseInput::text(&format!("{spec:#}"), "as JSON", Format::Json)).map_err(|errors| anyhow!("{errors}"))
}

fn node_pool(name: &str, spec: &Map<String, Value>) -> anyhow::Result<NodePool> {
    ensure!(![ALL_NODE_POOL, DEFAULT_NODE_POOL].contains(&name), "is built in, and cannot be changed");
    let pool = parse(&json!({ "node_pool": { name: spec } }), floe_jobspec::parse_node_pools)?.pop().context("is empty")?;
    pool.check().map_err(anyhow::Error::msg)?;
    Ok(pool)
}

fn volume(key: &ObjectKey, spec: &Map<String, Value>) -> anyhow::Result<Object> {
    let mut spec = spec.clone();
    let Some(Value::String(host)) = spec.remove("host") else { bail!("host is missing: name the host that gets the volume") };
    if let Some(attribute) = ["id", "node_id", "node_pool", "constraint"].into_iter().find(|attribute| spec.contains_key(*attribute)) {
        bail!("remove {attribute}: host chooses the node");
    }
    let spec = with(&spec, [("name", &key.name), ("namespace", key.namespace.as_str())])?;
    let mut volume = parse(&spec, floe_jobspec::parse_volume)?;
    volume.canonicalize(VolumeOperation::Create);
    volume.check(VolumeOperation::Create).map_err(anyhow::Error::msg)?;
    Ok(Object::Volume(Box::new(volume), host))
}

fn variable_key(name: &str) -> anyhow::Result<Object> {
    let (path, key) = name.split_once(':').context("invariant: the name of a key has a colon")?;
    variable::check_path(path)?;
    variable::check_items(&StringMap::from([(key.to_owned(), String::new())]))?;
    ensure!(!path.starts_with("floe/declared-"), "floe keeps its own records at this path: choose another");
    ensure!(certificate_host(path).is_none(), "a certificate and its key are checked together: store both with floe var put");
    Ok(Object::Key { path: path.to_owned(), key: key.to_owned() })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeySource {
    file: PathBuf,
    #[serde(default)]
    generate: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Policy {
    #[serde(default)]
    description: String,
    /// HCL or JSON text, or the same as a set.
    rules: Value,
    attach: Option<Attachment>,
}

/// The tasks that get a policy.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Attachment {
    namespace: String,
    job: String,
    group: String,
    task: String,
}

impl Policy {
    fn named(self, name: &str) -> anyhow::Result<AclPolicy> {
        check_policy_name(name).and(check_text_length("description", &self.description)).map_err(anyhow::Error::msg)?;
        let rules = self.rules.as_str().map_or_else(|| format!("{:#}", self.rules), str::to_owned);
        check_rules(&rules)?;
        let job_acl = self.attach.map(|Attachment { namespace, job, group, task }| JobAcl { namespace, job_id: job, group, task });
        if let Some(job_acl) = &job_acl {
            ensure!(!job_acl.namespace.is_empty(), "attach.namespace is missing");
            job_acl.check().map_err(anyhow::Error::msg)?;
        }
        let job_acl = job_acl.map(|job_acl| json!(job_acl));
        Ok(AclPolicy { name: name.to_owned(), description: self.description, rules, job_acl, ..AclPolicy::default() })
    }
}

/// Parses a policy's rules as the servers do.
fn check_rules(text: &str) -> anyhow::Result<()> {
    ensure!(text.len() <= MAX_RULES_BYTES, "the rules have {} bytes, and at most {MAX_RULES_BYTES} are allowed", text.len());
    let format = if Format::sniff(text) == Format::Json { Format::Json } else { Format::Hcl2 };
    let rules = floe_jobspec::parse_policy(&ParseInput::text(text, "rules", format)).map_err(|errors| anyhow!("{errors}"))?;
    rules.check().map_err(anyhow::Error::msg)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Role {
    #[serde(default)]
    description: String,
    policies: std::collections::BTreeSet<String>,
}

impl Role {
    fn named(self, name: &str) -> anyhow::Result<AclRole> {
        let policies = self.policies.into_iter().map(|name| PolicyLink { name }).collect();
        let role = AclRole { name: name.to_owned(), description: self.description, policies, ..AclRole::default() };
        role.check().map_err(anyhow::Error::msg)?;
        Ok(role)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Method {
    #[serde(rename = "type")]
    kind: String,
    max_token_ttl: String,
    token_locality: Option<String>,
    token_name_format: Option<String>,
    #[serde(default, rename = "default")]
    is_default: bool,
    config: Value,
    client_secret_file: Option<PathBuf>,
}

impl Method {
    fn named(self, name: &str) -> anyhow::Result<AuthMethod> {
        let config = wire::from_value(self.config.clone()).context("config")?;
        ensure!(config.unknown.is_empty(), "config has an unknown field: {}", config.unknown.join(", "));
        let method = AuthMethod {
            name: name.to_owned(),
            kind: self.kind.to_uppercase(),
            token_locality: self.token_locality.unwrap_or_else(|| "local".to_owned()),
            token_name_format: self.token_name_format.unwrap_or_default(),
            max_token_ttl: TextDuration(Nanos::parse(&self.max_token_ttl).context("maxTokenTtl")?),
            is_default: self.is_default,
            config: config.value,
            ..AuthMethod::default()
        };
        ensure!(method.config.client_secret.is_empty(), "config.OIDCClientSecret would be in the Nix store: use clientSecretFile");
        method.check().map_err(anyhow::Error::msg)?;
        crate::commands::auth::require_audiences(&method, &self.config)?;
        Ok(method)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    #[serde(default)]
    description: String,
    auth_method: String,
    /// Required, because a rule without one applies to everyone who can get a token from the provider.
    selector: String,
    bind_type: String,
    #[serde(default)]
    bind_name: String,
}

impl Rule {
    fn checked(self) -> anyhow::Result<BindingRule> {
        let Rule { description, auth_method, selector, bind_type, bind_name } = self;
        let rule = BindingRule { description, auth_method, selector, bind_type, bind_name, ..BindingRule::default() };
        rule.check().map_err(anyhow::Error::msg)?;
        Ok(rule)
    }
}
